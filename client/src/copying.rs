//! Copies directories. The storage nodes transfer nothing: the copies use the same chunks.

use crate::error::ClientError;
use crate::tree::Tree;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{FileTarget, ListEntry, Replace};
use futures_util::stream::{FuturesUnordered, StreamExt};

/// What [`Tree::copy_directory`] has copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopiedFiles {
    /// Number of copied files.
    pub files: u64,
    /// Total size of the copied files in bytes.
    pub bytes: u64,
    /// Number of created directories. Those that exist only because of their files are not counted.
    pub directories: u64,
}

impl Tree {
    /// Copies everything in a directory. Each file is copied atomically, but not the directory as a whole. Stops at the
    /// first error.
    ///
    /// # Errors
    /// The same as those of [`Tree::copy`]. [`Refusal::NameConflict`] if `to` is in the directory.
    pub async fn copy_directory(
        &self,
        from: &FileName,
        to: &FileName,
        replace: Replace,
    ) -> Result<CopiedFiles, ClientError> {
        copy_directory(self, from, to, replace).await
    }
}

/// Copies everything in a directory, several files at once. Implements [`Tree::copy_directory`].
async fn copy_directory(
    tree: &Tree,
    from: &FileName,
    to: &FileName,
    replace: Replace,
) -> Result<CopiedFiles, ClientError> {
    if to.as_str().strip_prefix(from.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
        return Err(ClientError::Refused(Refusal::NameConflict));
    }
    let mut copied = CopiedFiles::default();
    let mut listing = tree.list(format!("{from}/"));
    let mut copies = FuturesUnordered::new();
    loop {
        let entry = listing.next_entry().await?;
        let is_last = entry.is_none();
        if let Some(entry) = entry {
            let rest = entry.text().split_off(from.as_str().len());
            let name = FileName::new(format!("{to}{}", rest.trim_end_matches('/')))?;
            match entry {
                ListEntry::File(file) => copies.push(tree.copy(FileTarget::Id(file.file), name, replace)),
                ListEntry::Directory(directory) => {
                    if let Some(attributes) = directory.attributes {
                        tree.make_directory(name, attributes).await?;
                        copied.directories += 1;
                    }
                }
            }
        }
        while is_last && !copies.is_empty() || copies.len() >= CHANGES_IN_FLIGHT_MAX {
            match copies.next().await {
                Some(Ok(file)) => {
                    copied.files += 1;
                    copied.bytes += file.size;
                }
                // The file was deleted after it was listed, and can no longer be restored.
                Some(Err(ClientError::NotFound { .. })) | None => {}
                Some(Err(error)) => return Err(error),
            }
        }
        if is_last {
            return Ok(copied);
        }
    }
}
