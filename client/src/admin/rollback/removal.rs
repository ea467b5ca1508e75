//! Moves the entries that are in a rollback's way to the trash.

use super::RollbackRun;
use crate::admin::former_access::check_grants;
use crate::admin::mirror::kept_roots::{candidates_above, is_kept_roots};
use crate::files::error::ClientError;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::model::IfNotEmpty;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{BucketRefusal, DirectoryInfo, FileInfo, FileTarget, ListEntry};
use futures_util::future::join_all;

impl RollbackRun {
    /// Moves another user's directory to the trash, so that `past` is restored into new inodes.
    ///
    /// If it were reused, a program that waits inside it could read the restored files. And its
    /// own files could return from the trash into a directory that no longer protects them.
    pub(super) async fn remove_foreign(
        &mut self,
        name: &[u8],
        live: &DirectoryInfo,
        past: &DirectoryInfo,
    ) -> Result<(), ClientError> {
        check_grants(&self.tree, live, past.inode.original()).await?;
        self.remove(ListEntry::Directory(live.clone())).await?;

        // Implicit directories above the restored part may have vanished with it.
        if name.is_empty() {
            self.restore_parents(name).await?;
        }
        Ok(())
    }

    /// Moves a file or a tree to the trash.
    ///
    /// The entry may already be gone, together with a directory above it.
    pub(super) async fn remove(&mut self, entry: ListEntry) -> Result<(), ClientError> {
        // A mirror leaves the directories alone that it has kept for their snapshots.
        if self.is_exact()
            && let ListEntry::Directory(directory) = &entry
        {
            for path in candidates_above(directory.name.as_bytes()) {
                if self.tree.find(path).await?.as_ref().is_some_and(is_kept_roots) {
                    return Ok(());
                }
            }
        }

        let result = match entry {
            ListEntry::File(file) => self.tree.delete(file.name, Some(file.inode)).await.map(drop),
            ListEntry::Directory(DirectoryInfo { name, inode, .. }) => {
                let mut files = Vec::new();
                for child in self.entries(name.as_bytes()).await? {
                    match child {
                        ListEntry::File(file) => files.push(file),
                        directory => Box::pin(self.remove(directory)).await?,
                    }
                }
                for batch in files.chunks(CHANGES_IN_FLIGHT_MAX) {
                    let results = self.remove_files(batch).await;
                    results.into_iter().collect::<Result<(), _>>()?;
                }

                match self.tree.usage(FileTarget::Inode(inode)).await {
                    // Keep a directory that has grants, a quota or snapshots. Only these report
                    // `unnamed` usage.
                    Ok(reply) if reply.usage.unnamed.is_some() && !self.is_exact() => {
                        self.report.kept_directories.insert(NameBytes::from(&name));
                        return Ok(());
                    }
                    _ => self.tree.remove_directory(name, IfNotEmpty::Fail, Some(inode)).await,
                }
            }
        };
        self.count_removal(result)
    }

    /// Moves files to the trash concurrently, and returns a result for each.
    pub(super) async fn remove_files(
        &mut self,
        files: &[FileInfo],
    ) -> Vec<Result<(), ClientError>> {
        let deletions: Vec<_> = files
            .iter()
            .map(|file| self.tree.delete(file.name.clone(), Some(file.inode)))
            .collect();
        let results = join_all(deletions).await;
        results.into_iter().map(|result| self.count_removal(result.map(drop))).collect()
    }

    /// Counts a successful removal, and ignores the refusals that are expected.
    fn count_removal(&mut self, result: Result<(), ClientError>) -> Result<(), ClientError> {
        match result {
            Ok(()) => self.report.removed += 1,
            Err(ClientError::NotFound { .. }) => {}
            // A bucket with versioning stays at a mirror's target, with its older versions.
            Err(ClientError::Refused(Refusal::Bucket(BucketRefusal::WrongState)))
                if self.is_exact() => {}
            // The directory stays, because a directory below it has grants, a quota or snapshots.
            Err(ClientError::Refused(Refusal::DirectoryNotEmpty)) if !self.is_exact() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
