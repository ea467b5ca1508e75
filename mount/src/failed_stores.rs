//! Remembers the closed files that wait for a retry, and the losses that no `fsync` has reported
//! yet.

use crate::inode::Inode;
use crate::limit::{KEPT_FILES_MAX, UNREPORTED_LOSSES_MAX};
use dfs_client::InodeId;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The files whose stores have failed.
///
/// A file's entries remain after it is closed, and after the kernel forgets it.
#[derive(Default)]
pub struct FailedStores {
    /// Files that still had pending changes when a handle was closed.
    kept: BTreeMap<InodeId, Arc<Inode>>,
    /// The errors for the next `fsync` of the files that have lost changes.
    unreported: BTreeMap<InodeId, Errno>,
    /// How often changes were lost.
    losses: u64,
}

impl FailedStores {
    /// Keeps a file that still has changes after a `close`, so that they are stored later.
    pub fn keep_if_changed(&mut self, inode: &Arc<Inode>) {
        if inode.has_changes() {
            self.kept.insert(inode.id, Arc::clone(inode));
        }
    }

    pub fn kept_files(&self) -> Vec<Arc<Inode>> {
        self.kept.values().cloned().collect()
    }

    /// Returns true if a file is kept, and the number of kept files is within its limit.
    pub fn can_retry(&self, inode: &Inode) -> bool {
        self.kept.contains_key(&inode.id) && self.kept.len() <= KEPT_FILES_MAX
    }

    /// Drops the files that have nothing left to store.
    pub fn prune(&mut self) {
        self.kept.retain(|_, inode| inode.state.lock().has_reachable_changes());
    }

    /// Records lost changes for the file's next `fsync`. `id` is its id in the cluster.
    pub fn record_loss(&mut self, id: InodeId, error: Errno) {
        if self.unreported.len() >= UNREPORTED_LOSSES_MAX {
            self.unreported.pop_first();
        }

        self.unreported.insert(id, error);
        self.losses += 1;
    }

    /// Fails if changes of a file were lost since the last call.
    pub fn report_loss(&mut self, id: InodeId) -> Result<(), Errno> {
        match self.unreported.remove(&id) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Returns how often any file has lost changes.
    pub fn loss_count(&self) -> u64 {
        self.losses
    }
}
