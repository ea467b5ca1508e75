//! Answers queries about single files.

use super::location::{self, NOT_FOUND};
use super::past;
use crate::access::Access;
use crate::cluster::query;
use crate::inode::history::Use;
use crate::inode::{bucket, content, fence, inodes, mark};
use crate::table::{MetadataError, StateError};
use crate::tree::{attribute, class, path, replication};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    FileInfo, FilePath, FileTarget, ListEntry, NameMatch, Replication, Right, Rights,
};
use dfs_core::placement::class::ClassPreference;
use dfs_core::wire::metadata::{ExtentList, FoundEntry, GroupLocations, ListExtents};

/// Restrictions on writing to a file or directory, regardless of the caller's rights.
#[derive(Default)]
struct WriteRestrictions {
    /// The target is in a bucket with versioning.
    is_sealed: bool,
    /// The target is below a mirror's read-only root.
    is_read_only: bool,
}

/// Looks up a file or directory, and the caller's rights on it.
///
/// # Errors
/// The caller has no right on the name, or the start of the path is gone.
pub fn find_entry(access: &Access<'_>, target: &FileTarget) -> Result<FoundEntry, MetadataError> {
    if let Some(reply) = find_in_snapshot(access, target)? {
        return Ok(reply);
    }

    let Some(permit) = access.check_visible(target)? else {
        return Ok(NOT_FOUND);
    };

    let mut entry = attribute::find_entry(access.view, target)?;
    if let Some(entry) = &mut entry {
        permit.conceal(entry);
    }

    // Report no rights for an expired inode, as if it had never existed.
    let is_known = entry.is_some() || matches!(target, FileTarget::Path(_));
    let rights = if is_known { permit.rights } else { Rights::NONE };

    // `is_sealed` means inside a versioned bucket, and `is_read_only` inside a read-only
    // mirror.
    let WriteRestrictions { is_sealed, is_read_only } = write_restrictions(access, target, rights)?;
    let is_unaccepted = rights.has(Right::Add) && access.must_accept(target)?;
    let rights =
        if is_read_only || is_unaccepted { rights.without(Right::Write.broad()) } else { rights };
    Ok(FoundEntry { entry, rights, is_sealed, is_read_only })
}

/// Returns the restrictions on writing to `target`, which need not exist.
///
/// A mount buffers writes, so it must know in advance that they would be refused.
fn write_restrictions(
    access: &Access<'_>,
    target: &FileTarget,
    rights: Rights,
) -> Result<WriteRestrictions, StateError> {
    // Skip the lookups in a cluster without versioned buckets and mirrors.
    let counters = query::counters(access.view)?;
    let may_be_write_once = counters.versioned_buckets > 0 && !rights.is_empty();
    let may_be_read_only = counters.mirrors > 0 && rights.has(Right::Write);
    if !may_be_write_once && !may_be_read_only {
        return Ok(WriteRestrictions::default());
    }

    // For a path, check the directory that it names, or else its deepest existing ancestor.
    let id = match target {
        FileTarget::Path(path) => {
            match path::directory_at(access.view, path.start, &path.name.prefix())? {
                Some(directory) => directory,
                None => path::last_directory(access.view, path)?,
            }
        }
        FileTarget::Inode(id) => *id,
        FileTarget::Revision(revision) => revision.inode,
    };
    let Some(record) = inodes::get(access.view, id)? else {
        return Ok(WriteRestrictions::default());
    };

    // Look for a bucket with versioning, or a read-only mirror, among the inode's ancestors.
    let marks = mark::of_inode(access.view, id, &record)?;
    Ok(WriteRestrictions {
        is_sealed: may_be_write_once && bucket::versioned_among(access.view, &marks)?.is_some(),
        is_read_only: may_be_read_only
            && record.links() > 0
            && fence::has_read_only(access.view, &marks)?,
    })
}

/// Looks up a path that leads into snapshots. Returns `None` for any other target.
fn find_in_snapshot(
    access: &Access<'_>,
    target: &FileTarget,
) -> Result<Option<FoundEntry>, MetadataError> {
    let FileTarget::Path(FilePath { start, name, .. }) = target else { return Ok(None) };
    let Some(path) = past::snapshot_path(access, *start, name.as_bytes(), NameMatch::Whole)? else {
        return Ok(None);
    };
    past::find_in_snapshots(access, &path, name).map(Some)
}

/// Returns the metadata of a file.
///
/// # Errors
/// The caller has no right on the path, or [`Refusal::NotFound`] if there is no such file.
pub fn stat(access: &Access<'_>, target: &FileTarget) -> Result<FileInfo, MetadataError> {
    if let Some(reply) = find_in_snapshot(access, target)? {
        return match reply.entry {
            Some(ListEntry::File(info)) => Ok(info),
            _ => Err(Refusal::NotFound.into()),
        };
    }

    let permit = access.check_visible(target)?.ok_or(Refusal::NotFound)?;
    let mut info = attribute::stat(access.view, target)?;
    permit.conceal_file(&mut info);
    Ok(info)
}

/// Looks up a file or directory, and locates the chunks of a readable file with one chunk
/// group.
///
/// # Errors
/// The caller has no right on the path, or the directory where it starts is gone.
pub fn open_entry(
    access: &Access<'_>,
    target: &FileTarget,
) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
    location::with_locations(access, find_entry(access, target)?)
}

/// Returns the replication factor of a file, or of new files below a directory.
///
/// # Errors
/// The caller has no right on the path, or [`Refusal::NotFound`] if the target does not exist.
pub fn show_replication(
    access: &Access<'_>,
    target: &FileTarget,
) -> Result<Replication, MetadataError> {
    access.check_visible(target)?.ok_or(Refusal::NotFound)?;
    replication::show_replication(access.view, target)
}

/// Returns the class of disks that a directory has or inherits.
///
/// # Errors
/// The caller has no right on the path, or the target is not an existing directory.
pub fn show_class(
    access: &Access<'_>,
    target: &FileTarget,
) -> Result<ClassPreference, MetadataError> {
    access.check_visible(target)?.ok_or(Refusal::NotFound)?;
    class::show(access.view, target)
}

/// Returns the first page of a revision's extents in a span.
///
/// # Errors
/// The caller may not read the revision, or it cannot be read any more.
pub fn list_extents(
    access: &Access<'_>,
    request: &ListExtents,
) -> Result<ExtentList, MetadataError> {
    access.require_for(Use::Begun, &FileTarget::Revision(request.revision), Right::Read.into())?;
    content::list_extents(access.view, request)
}
