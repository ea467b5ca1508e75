//! Detects that a directory was moved or removed while a file was uploaded into it.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::ListEntry;

/// A directory above a file, as it was when the upload began.
#[derive(Debug)]
pub(crate) struct PinnedParent {
    name: FileName,
    inode: InodeId,
}

impl PinnedParent {
    /// Looks up the nearest explicit directory above `file`. Returns `None` if none is visible.
    ///
    /// An implicit directory may disappear at any time, and has only inherited permissions.
    pub(crate) async fn find(
        tree: &Tree,
        file: &FileName,
    ) -> Result<Option<PinnedParent>, ClientError> {
        for name in std::iter::successors(file.parent(), FileName::parent) {
            match tree.find(name.clone()).await {
                Ok(Some(ListEntry::Directory(directory))) if directory.is_kept => {
                    return Ok(Some(PinnedParent { name, inode: directory.inode }));
                }
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                // The upload itself reports a path that cannot be used.
                _ => {}
            }
        }
        Ok(None)
    }

    /// Looks up the directory of `file`, which must exist. Returns `None` if it is not visible.
    pub(crate) async fn direct(
        tree: &Tree,
        file: &FileName,
    ) -> Result<Option<PinnedParent>, ClientError> {
        let Some(name) = file.parent() else { return Ok(None) };
        match tree.find(name.clone()).await {
            Ok(Some(entry)) => Ok(Some(PinnedParent { name, inode: entry.inode() })),
            Ok(None) => Err(ClientError::Refused(Refusal::DirectoryGone)),
            Err(error) if error.kind() == ErrorKind::Denied => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fails if the directory's name no longer leads to it.
    pub(super) async fn check(&self, tree: &Tree) -> Result<(), ClientError> {
        let entry = tree.find(self.name.clone()).await?;
        entry
            .is_some_and(|entry| entry.inode() == self.inode)
            .ok_or(ClientError::Refused(Refusal::DirectoryGone))
    }
}
