//! Deletes the useless files of an abandoned first round or resync, which no rollback undoes.
//!
//! A round deletes files last. These must go first, because they may have filled the target. The
//! next round compares all names, so it is correct whatever is deleted here.

use super::region::is_versioned_bucket;
use super::walk::{Walk, first_page};
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::IfNotEmpty;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    Difference, DifferenceKind, FilePath, FileTarget, ListEntry, MirrorGoal, SnapshotInfo,
};
use std::collections::BTreeSet;

impl Walk<'_> {
    /// Deletes the unfinished files of the goal `abandoned`, and the names that `changes` remove.
    pub(super) async fn delete_leftovers(
        &self,
        abandoned: &SnapshotInfo,
        changes: &[Difference],
    ) -> Result<(), ClientError> {
        // In reverse order, a directory comes after its entries.
        for change in changes.iter().rev().filter(|change| change.kind == DifferenceKind::Removed) {
            let Ok(name) = FileName::new(change.name.without_slash()) else { continue };
            let path = FilePath::in_directory(self.plan.target_root, name);

            if change.name.ends_with(b"/") {
                ignore_refusal(self.target.remove_directory(path, IfNotEmpty::Fail, None).await)?;
            } else {
                ignore_refusal(self.target.delete(path, None).await)?;
            }
        }

        let goal = MirrorGoal { id: abandoned.id, time: abandoned.time, is_last: false };
        let work_name = FileName::new(goal.work_directory())?;
        for root in self.list_regions().await? {
            let path = FileTarget::Path(FilePath::in_directory(root, work_name.clone()));
            if let Some(ListEntry::Directory(directory)) = self.target.find(path).await? {
                delete_files_in(&self.target, directory.inode).await?;
            }
        }
        Ok(())
    }

    /// Returns the top directories of all the target's regions.
    async fn list_regions(&self) -> Result<BTreeSet<InodeId>, ClientError> {
        let mut roots = self.nested_roots().await?.clone();
        roots.insert(self.plan.target_root);
        if self.plan.target_root != InodeId::ROOT {
            return Ok(roots);
        }

        let mut request = first_page(InodeId::ROOT, LIST_PAGE_MAX as u32);
        loop {
            let page = self.target.list_level_page(&request).await?;
            request.after = page.entries.last().map(ListEntry::text);

            for entry in &page.entries {
                if is_versioned_bucket(&self.target, InodeId::ROOT, entry).await? {
                    roots.insert(entry.inode());
                }
            }
            if !page.more {
                return Ok(roots);
            }
        }
    }
}

/// Deletes a work directory's files. Its directories stay, because a resync may move them back.
async fn delete_files_in(target: &Tree, directory: InodeId) -> Result<(), ClientError> {
    let mut request = first_page(directory, LIST_PAGE_MAX as u32);
    loop {
        let page = target.list_level_page(&request).await?;
        request.after = page.entries.last().map(ListEntry::text);

        for entry in page.entries {
            if let ListEntry::File(file) = entry {
                let path = FilePath::in_directory(directory, file.name);
                ignore_refusal(target.delete(path, None).await)?;
            }
        }
        if !page.more {
            return Ok(());
        }
    }
}

/// Ignores a refused deletion, because the abandoned round may not have copied that name.
fn ignore_refusal<T>(outcome: Result<T, ClientError>) -> Result<(), ClientError> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::Unavailable => Err(error),
        _ => Ok(()),
    }
}
