//! Answers a caller's queries about usage and quotas.
//!
//! A writer sees the limits and the usage of every quota above its files, because they explain why
//! a write is refused. It sees the name of a quota's directory only if it may list that directory,
//! or if the directory is on the way to one of its grants.

use super::Access;
use crate::inode::inodes;
use crate::table::{MetadataError, StateError};
use crate::tree::recount;
use crate::tree::usage::{self, WriteLimits};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileTarget, NameMatch, Right, SnapshotRefusal};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    CheckUsage, CheckedUsage, ListQuotas, ListUsage, QuotaPage, ShowUsage, TargetUsage, UsagePage,
};

impl Access<'_> {
    /// Returns the usage of a directory or file, and the quotas that apply to it.
    ///
    /// # Errors
    /// The caller may not list the target, or it does not exist.
    pub fn show_usage(&self, request: &ShowUsage) -> Result<TargetUsage, MetadataError> {
        // Usage is not available for paths inside snapshots.
        if let FileTarget::Path(path) = &request.target
            && self.snapshot_path(path.start, path.name.as_bytes(), NameMatch::Whole)?.is_some()
        {
            return Err(SnapshotRefusal::NoUsage.into());
        }
        self.require(&request.target, Right::List)?;

        let mut report = usage::show_usage(self.view, request)?;
        for quota in &mut report.quotas {
            self.conceal_name(quota.inode, &mut quota.directory)?;
        }
        Ok(report)
    }

    /// Returns one page of a directory's subdirectories, with their usage.
    ///
    /// # Errors
    /// The caller may not list the directory, or it does not exist.
    pub fn list_usage(&self, request: &ListUsage) -> Result<UsagePage, MetadataError> {
        self.require(&FileTarget::Inode(request.directory), Right::List)?;
        usage::list_usage(self.view, request)
    }

    /// Returns one page of the quotas of the directories that the caller may list.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn list_quotas(&self, request: &ListQuotas) -> Result<QuotaPage, MetadataError> {
        let may_list =
            |directory| Ok(self.requester.in_directory(self.view, directory)?.has(Right::List));
        Ok(usage::list_quotas(self.view, request, may_list)?)
    }

    /// Returns the limits on writes to a file or below a directory.
    ///
    /// Returns `None` if the inode does not exist, or if the caller has no rights on it.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn write_limits(&self, id: InodeId) -> Result<Option<WriteLimits>, MetadataError> {
        let is_hidden = self.permit(&FileTarget::Inode(id))?.rights.is_empty();
        if is_hidden { Ok(None) } else { usage::write_limits(self.view, id) }
    }

    /// Recounts the next entries, and returns the directories whose stored usage is wrong.
    ///
    /// # Errors
    /// The caller is not an administrator.
    pub fn check_usage(&self, request: &CheckUsage) -> Result<CheckedUsage, MetadataError> {
        self.require_admin()?;
        Ok(recount::check_usage(self.view, request)?)
    }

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
    fn conceal_name(&self, directory: InodeId, name: &mut NameBytes) -> Result<(), StateError> {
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
