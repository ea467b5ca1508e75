//! Copies directories. The storage nodes transfer nothing: the copies use the same chunks.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use crate::files::writer::Replace;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{AttributeChange, DirectoryInfo, FileInfo, FileTarget, ListEntry};
use dfs_core::wire::metadata::{ExtendedAttributes, ExtendedChange};
use futures_util::stream::{FuturesUnordered, StreamExt};

/// What [`Tree::copy_directory`] has copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopiedFiles {
    /// Number of copied files.
    pub files: u64,
    /// Total size of the copied files in bytes.
    pub bytes: u64,
    /// Number of created directories, except ones that exist only because they have entries.
    pub directories: u64,
}

impl CopiedFiles {
    /// Counts a finished file copy, or passes its error on.
    fn record(&mut self, result: Result<FileInfo, ClientError>) -> Result<(), ClientError> {
        match result {
            Ok(file) => {
                self.files += 1;
                self.bytes += file.size;
                Ok(())
            }
            // Skip a file that was permanently deleted after it was listed.
            Err(ClientError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Tree {
    /// Copies everything in a directory, as one operation.
    ///
    /// Each file is copied atomically, but the directory as a whole is not. Hard links become
    /// separate files. Stops at the first error.
    ///
    /// # Errors
    /// The same as those of [`Tree::copy`]. [`Refusal::NameConflict`] if `to` is in the directory.
    pub async fn copy_directory(
        &self,
        from: &FileName,
        to: &FileName,
        replace: Replace,
    ) -> Result<CopiedFiles, ClientError> {
        copy_directory(&self.in_operation(self.operation()), from, to, replace).await
    }

    /// Restores the modification times of directories after entries were added to them.
    pub(crate) async fn set_directory_times(
        &self,
        directories: &[DirectoryInfo],
    ) -> Result<(), ClientError> {
        for batch in directories.chunks(CHANGES_IN_FLIGHT_MAX) {
            let mut changes = FuturesUnordered::new();
            for directory in batch {
                let change = AttributeChange {
                    modified: Some(directory.attributes.modified),
                    ..AttributeChange::default()
                };
                changes.push(self.set_attributes(FileTarget::Inode(directory.inode), change, None));
            }

            while let Some(result) = changes.next().await {
                // Ignore a directory that another client has removed.
                if let Err(error) = result
                    && error.kind() != ErrorKind::NotFound
                {
                    return Err(error);
                }
            }
        }

        Ok(())
    }
}

/// Copies everything in a directory, several files at once. Implements [`Tree::copy_directory`].
async fn copy_directory(
    tree: &Tree,
    from: &FileName,
    to: &FileName,
    replace: Replace,
) -> Result<CopiedFiles, ClientError> {
    // Refuse to copy a directory into itself.
    if to.prefix().starts_with(&from.prefix()) {
        return Err(ClientError::Refused(Refusal::NameConflict));
    }

    let mut totals = CopiedFiles::default();
    let mut listing = tree.list(from.prefix());
    let mut copies = FuturesUnordered::new();
    let mut nonempty_directories = Vec::new();

    while let Some(entry) = listing.next_entry().await? {
        let path = entry.text();
        let Some(suffix) = path.without_slash().strip_prefix(from.as_bytes()) else {
            return Err(ClientError::InvalidReply("a listed name lacks the prefix"));
        };
        let name = FileName::new([to.as_bytes(), suffix].concat())?;

        match entry {
            ListEntry::File(file) => {
                copies.push(async move { tree.copy_revision(&file, name, replace).await })
            }
            // This directory was created explicitly, so it exists even without entries.
            ListEntry::Directory(directory) if directory.is_kept => {
                let DirectoryInfo { inode, extended, .. } =
                    tree.make_directory(name, directory.attributes).await?;
                tree.set_extended(FileTarget::Inode(inode), &extended, &directory.extended).await?;
                if directory.entries > 0 {
                    nonempty_directories.push(DirectoryInfo { inode, ..directory });
                }
                totals.directories += 1;
            }
            // Any other directory is created implicitly, along with its first entry.
            ListEntry::Directory(_) => {}
        }

        if copies.len() >= CHANGES_IN_FLIGHT_MAX
            && let Some(result) = copies.next().await
        {
            totals.record(result)?;
        }
    }

    while let Some(result) = copies.next().await {
        totals.record(result)?;
    }

    // Adding entries changed these directories' mtimes, so set them again.
    tree.set_directory_times(&nonempty_directories).await?;
    Ok(totals)
}

impl Tree {
    /// Changes the extended attributes of a file or directory from `old_set` to `new_set`.
    pub async fn set_extended(
        &self,
        target: FileTarget,
        old_set: &ExtendedAttributes,
        new_set: &ExtendedAttributes,
    ) -> Result<(), ClientError> {
        let removals =
            old_set.0.keys().filter(|name| !new_set.0.contains_key(*name)).map(|name| (name, None));
        let updates = new_set.0.iter().filter(|(name, value)| old_set.0.get(*name) != Some(value));

        // Remove attributes first, because their total size is limited.
        for (name, value) in
            removals.chain(updates.map(|(name, value)| (name, Some(value.clone()))))
        {
            let change = ExtendedChange { name: name.clone(), value };
            self.set_attributes(target.clone(), AttributeChange::default(), Some(change)).await?;
        }

        Ok(())
    }
}
