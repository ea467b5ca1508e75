//! Remembers the closed files that wait for a retry, and the losses that no `fsync` has reported yet.

use crate::inode::Inode;
use crate::limit::{KEPT_FILES_MAX, UNREPORTED_LOSSES_MAX};
use dfs_client::InodeId;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What failed stores have left. It outlasts the handles of a file, and the kernel's knowledge of it.
#[derive(Default)]
pub struct FailedStores {
    /// Files whose changes have outlasted a handle.
    kept: BTreeMap<InodeId, Arc<Inode>>,
    /// The errors for the next `fsync` of the files that have lost changes.
    unreported: BTreeMap<InodeId, Errno>,
    /// How often changes were lost.
    losses: u64,
}

impl FailedStores {
    /// Keeps a file if changes remain after a `close`, so that they are stored although it may have no handle.
    pub fn keep_if_changed(&mut self, inode: &Arc<Inode>) {
        if inode.has_changes() {
            self.kept.insert(inode.id, Arc::clone(inode));
        }
    }

    pub fn kept_files(&self) -> Vec<Arc<Inode>> {
        self.kept.values().cloned().collect()
    }

    /// Returns true if a file is kept, and there are few enough of them to retry it.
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
        self.unreported.remove(&id).map_or(Ok(()), Err)
    }

    /// Returns how often any file has lost changes.
    pub fn loss_count(&self) -> u64 {
        self.losses
    }
}
