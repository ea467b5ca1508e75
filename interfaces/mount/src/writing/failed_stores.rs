//! Tracks failed write-backs: closed files that await a retry, and lost writes that `fsync` must
//! still report.

use crate::inode::Inode;
use crate::limit::{KEPT_FILES_MAX, UNREPORTED_LOSSES_MAX};
use dfs_client::InodeId;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The files whose write-backs have failed.
///
/// A file's entries remain after it is closed, and after the kernel forgets it.
#[derive(Default)]
pub struct FailedStores {
    /// Files that still had pending changes when a handle was closed.
    retry_queue: BTreeMap<InodeId, Arc<Inode>>,
    /// The errors for the next `fsync` of the files that have lost changes.
    unreported: BTreeMap<InodeId, Errno>,
    /// How often changes were lost.
    losses: u64,
}

impl FailedStores {
    /// Keeps a file that still has changes after a `close`, so that they are stored later.
    pub fn keep_if_changed(&mut self, inode: &Arc<Inode>) {
        if inode.has_changes() {
            self.retry_queue.insert(inode.id, Arc::clone(inode));
        }
    }

    /// Returns the files that still had pending changes when they were closed.
    pub fn kept_files(&self) -> Vec<Arc<Inode>> {
        self.retry_queue.values().cloned().collect()
    }

    /// Returns true if a closed file is queued for a write-back retry.
    ///
    /// Returns false for all files while the queue is over its limit.
    pub fn can_retry(&self, inode: &Inode) -> bool {
        self.retry_queue.contains_key(&inode.id) && self.retry_queue.len() <= KEPT_FILES_MAX
    }

    /// Removes the files that have nothing left to write back from the retry queue.
    pub fn prune(&mut self) {
        self.retry_queue.retain(|_, inode| inode.state.lock().has_reachable_changes());
    }

    /// Records that a file's buffered changes were lost, so that its next `fsync` fails with
    /// `error`.
    ///
    /// `id` is the file's id in the cluster. If the table is full, the lowest id is evicted.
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
