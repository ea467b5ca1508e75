//! Copies directories. The storage nodes transfer nothing: the copies use the same chunks.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use crate::files::writer::Replace;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{AttributeChange, DirectoryInfo, FileTarget, ListEntry};
use dfs_core::wire::metadata::{ExtendedAttributes, ExtendedChange, is_acl};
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
    /// Copies everything in a directory, as one operation. Each file is copied atomically, but not the directory as a whole.
    /// Hard links become separate files. Stops at the first error.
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

    /// Gives these directories their modification times again, after entries were added to them.
    pub(crate) async fn set_directory_times(&self, directories: &[DirectoryInfo]) -> Result<(), ClientError> {
        for batch in directories.chunks(CHANGES_IN_FLIGHT_MAX) {
            let mut changes = FuturesUnordered::new();
            for directory in batch {
                let change =
                    AttributeChange { modified: Some(directory.attributes.modified), ..AttributeChange::default() };
                changes.push(self.set_attributes(FileTarget::Inode(directory.inode), change, None));
            }
            while let Some(changed) = changes.next().await {
                match changed {
                    // Another client may have removed the directory.
                    Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                    _ => {}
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
    if to.prefix().starts_with(&from.prefix()) {
        return Err(ClientError::Refused(Refusal::NameConflict));
    }
    let mut copied = CopiedFiles::default();
    let mut listing = tree.list(from.prefix());
    let (mut copies, mut filled) = (FuturesUnordered::new(), Vec::new());
    loop {
        let entry = listing.next_entry().await?;
        let is_last = entry.is_none();
        if let Some(entry) = entry {
            let text = entry.text();
            let rest = text
                .without_slash()
                .strip_prefix(from.as_bytes())
                .ok_or(ClientError::InvalidReply("a listed name lacks the prefix"))?;
            let name = FileName::new([to.as_bytes(), rest].concat())?;
            match entry {
                ListEntry::File(file) => copies.push(async move { tree.copy_revision(&file, name, replace).await }),
                ListEntry::Directory(directory) if directory.is_kept => {
                    let DirectoryInfo { inode, extended, .. } = tree.make_directory(name, directory.attributes).await?;
                    tree.set_extended(FileTarget::Inode(inode), &extended, &directory.extended).await?;
                    filled.extend((directory.entries > 0).then_some(DirectoryInfo { inode, ..directory }));
                    copied.directories += 1;
                }
                ListEntry::Directory(_) => {}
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
            return tree.set_directory_times(&filled).await.map(|()| copied);
        }
    }
}

impl Tree {
    /// Changes the extended attributes of a file or directory from `found` to `wanted`.
    pub async fn set_extended(
        &self,
        target: FileTarget,
        found: &ExtendedAttributes,
        wanted: &ExtendedAttributes,
    ) -> Result<(), ClientError> {
        let surplus = found.0.keys().filter(|name| !wanted.0.contains_key(*name)).map(|name| (name, None));
        let differing = wanted.0.iter().filter(|(name, value)| found.0.get(*name) != Some(value));
        // Removals come first, because the total size has a limit.
        for (name, value) in surplus.chain(differing.map(|(name, value)| (name, Some(value.clone())))) {
            let change = ExtendedChange { name: name.clone(), value };
            match self.set_attributes(target.clone(), AttributeChange::default(), Some(change)).await {
                // Skip an ACL that the format level cannot store. The mode alone gives nobody more rights than the ACL would.
                Err(ClientError::Refused(Refusal::LevelTooLow { .. })) if is_acl(name) => {}
                changed => _ = changed?,
            }
        }
        Ok(())
    }
}
