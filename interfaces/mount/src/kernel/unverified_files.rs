//! Tracks which open files must be checked when the mount wins a lock file.
//!
//! A file that was up to date under a lease stays so until a recall or the end of the term. So a
//! series of exclusive creates does not cost more with thousands of open files.

use dfs_client::InodeId;
use dfs_core::types::id::HolderId;
use std::collections::BTreeSet;
use tokio::sync::watch;

/// The open files that another client can have changed without a recall.
pub struct UnverifiedFiles {
    ids: BTreeSet<InodeId>,
    /// The epoch of the leases at the last check, if their term was valid.
    epoch: Option<HolderId>,
    /// Changes with each recall.
    recalls: watch::Receiver<()>,
}

impl UnverifiedFiles {
    pub fn new(recalls: watch::Receiver<()>) -> UnverifiedFiles {
        UnverifiedFiles { ids: BTreeSet::new(), epoch: None, recalls }
    }

    /// Adds a file that was opened, has failed a check, or may have left its lease.
    pub fn insert(&mut self, id: InodeId) {
        self.ids.insert(id);
    }

    pub fn remove(&mut self, id: InodeId) {
        self.ids.remove(&id);
    }

    /// Takes the files to check, or returns `None` for all. `epoch` is that of the valid leases.
    pub fn take(&mut self, epoch: Option<HolderId>) -> Option<BTreeSet<InodeId>> {
        let has_recalls = self.recalls.borrow_and_update().has_changed();
        let is_same_epoch = std::mem::replace(&mut self.epoch, epoch) == epoch && epoch.is_some();

        let ids = std::mem::take(&mut self.ids);
        (is_same_epoch && !has_recalls).then_some(ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_are_checked_after_a_recall_and_without_a_valid_term() {
        let (recalls, receiver) = watch::channel(());
        let mut files = UnverifiedFiles::new(receiver);
        let epoch = Some(HolderId(1));
        assert_eq!(files.take(epoch), None);

        files.insert(InodeId(7));
        assert_eq!(files.take(epoch), Some([InodeId(7)].into()));
        assert_eq!(files.take(epoch), Some([].into()));

        recalls.send_replace(());
        for epoch in [epoch, Some(HolderId(2)), None, None] {
            assert_eq!(files.take(epoch), None);
        }
    }
}
