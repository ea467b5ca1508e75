//! Removes from refusals the names that the caller may not see.

use super::Access;
use crate::inode::inodes;
use crate::table::{MetadataError, StateError};
use dfs_core::model::Right;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};

impl Access<'_> {
    /// Hides the directory's name in a quota refusal, unless the caller may see it.
    pub(crate) fn conceal_error(&self, mut error: MetadataError) -> MetadataError {
        if let MetadataError::Refused(Refusal::QuotaExceeded(excess)) = &mut error
            && let Err(read_error) = self.conceal_name(excess.inode, &mut excess.directory)
        {
            return read_error.into();
        }
        error
    }

    /// Replaces `name` with the directory's inode number, unless the caller may see the name.
    pub(crate) fn conceal_name(
        &self,
        directory: InodeId,
        name: &mut NameBytes,
    ) -> Result<(), StateError> {
        if self.requester.is_privileged {
            return Ok(());
        }

        let may_list = match inodes::get(self.view, directory)? {
            Some(record) => {
                self.requester.at_first_name(self.view, directory, &record)?.has(Right::List)
            }
            None => false,
        };
        // The caller may also see the names of the directories that lead to its grants.
        if !may_list && !self.grant_paths()?.contains(directory) {
            *name = (&FileName::of_nameless(directory)).into();
        }
        Ok(())
    }
}
