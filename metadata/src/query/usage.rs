//! Answers a caller's queries about usage and quotas.
//!
//! A writer sees the limits and the usage of every quota above its files, because they explain why
//! a write is refused. It sees the name of a quota's directory only if it may list that directory,
//! or if the directory is on the way to one of its grants.

use super::past;
use crate::access::Access;
use crate::table::MetadataError;
use crate::tree::recount;
use crate::tree::usage::{self, WriteLimits};
use dfs_core::model::{FileTarget, NameMatch, Right, SnapshotRefusal};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    CheckUsage, CheckedUsage, ListQuotas, ListUsage, QuotaPage, ShowUsage, TargetUsage, UsagePage,
};

/// Returns the usage of a directory or file, and the quotas that apply to it.
///
/// # Errors
/// The caller may not list the target, or it does not exist.
pub fn show_usage(access: &Access<'_>, request: &ShowUsage) -> Result<TargetUsage, MetadataError> {
    // Usage is not available for paths inside snapshots.
    if let FileTarget::Path(path) = &request.target
        && past::snapshot_path(access, path.start, path.name.as_bytes(), NameMatch::Whole)?
            .is_some()
    {
        return Err(SnapshotRefusal::NoUsage.into());
    }
    access.require(&request.target, Right::List)?;

    let mut report = usage::show_usage(access.view, request)?;
    for quota in &mut report.quotas {
        access.conceal_name(quota.inode, &mut quota.directory)?;
    }
    Ok(report)
}

/// Returns one page of a directory's subdirectories, with their usage.
///
/// # Errors
/// The caller may not list the directory, or it does not exist.
pub fn list_usage(access: &Access<'_>, request: &ListUsage) -> Result<UsagePage, MetadataError> {
    access.require(&FileTarget::Inode(request.directory), Right::List)?;
    usage::list_usage(access.view, request)
}

/// Returns one page of the quotas of the directories that the caller may list.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_quotas(access: &Access<'_>, request: &ListQuotas) -> Result<QuotaPage, MetadataError> {
    let may_list =
        |directory| Ok(access.requester.in_directory(access.view, directory)?.has(Right::List));
    Ok(usage::list_quotas(access.view, request, may_list)?)
}

/// Returns the limits on writes to a file or below a directory.
///
/// Returns `None` if the inode does not exist, or if the caller has no rights on it.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn write_limits(
    access: &Access<'_>,
    id: InodeId,
) -> Result<Option<WriteLimits>, MetadataError> {
    let is_hidden = access.permit(&FileTarget::Inode(id))?.rights.is_empty();
    if is_hidden { Ok(None) } else { usage::write_limits(access.view, id) }
}

/// Recounts the next entries, and returns the directories whose stored usage is wrong.
///
/// # Errors
/// The caller is not an administrator.
pub fn check_usage(
    access: &Access<'_>,
    request: &CheckUsage,
) -> Result<CheckedUsage, MetadataError> {
    access.require_admin()?;
    Ok(recount::check_usage(access.view, request)?)
}
