//! Decides which bytes of a blob a caller gets tokens for.
//!
//! A blob can contain bytes that were overwritten or cut off. A token for the whole blob goes only
//! to a caller who may read all of it through the file, or may write the file. Other readers get
//! [concealed](GroupLocations::conceal) locations, and ask for a [permit](PermitRead) for each read.
//!
//! Storage nodes of format level 4 know no permits, so at that level all tokens cover whole blobs.

use crate::access::Access;
use crate::blob::locations;
use crate::blob::uses::BlobUsers;
use crate::cluster::upgrade;
use crate::inode::content::{self, VisibleChunks};
use crate::inode::history::Use;
use crate::inode::past_file::{self, PastFile};
use crate::inode::reference::FoundReference;
use crate::inode::{extent, inodes};
use crate::record::{BlobRecord, ChangeId, VersionId};
use crate::reference::query;
use crate::state::{BLOBS, CHANGES};
use crate::table::{MetadataError, StateError};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{CHUNKS_PER_GROUP, LOCATE_BLOBS_MAX, SNAPSHOTS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FileInfo, FileTarget, ListEntry, ReferenceId, Right, Rights};
use dfs_core::types::id::{CommitNumber, GroupIndex, InodeId};
use dfs_core::wire::metadata::{
    FileBlob, FoundEntry, GroupLocations, LocateBlobs, LocateGroups, PermitRead,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The reply for a target that does not exist, or an id that the caller may not see.
pub const NOT_FOUND: FoundEntry =
    FoundEntry { entry: None, rights: Rights::NONE, is_sealed: false, is_read_only: false };

/// Maximum number of a file's versions that are examined for one blob.
const VERSIONS_MAX: usize = 64;

/// Maximum number of a file's recent changes that are examined for one blob.
const CHANGES_MAX: usize = 256;

/// How much of a blob a caller may read, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Visibility {
    Hidden,
    /// Only a permit for a revision can tell.
    Partial,
    Whole,
}

/// Returns the storage nodes that hold consecutive groups of a blob.
///
/// # Errors
/// The caller may not read the file, or none of the versions that it may read uses the blob.
pub fn locate(
    access: &Access<'_>,
    request: &LocateGroups,
) -> Result<Vec<GroupLocations>, MetadataError> {
    locate_counting(access, request, &mut 0)
}

/// Implements [`locate`], and adds the number of snapshots that it searches to `searched_count`.
fn locate_counting(
    access: &Access<'_>,
    request: &LocateGroups,
    searched_count: &mut usize,
) -> Result<Vec<GroupLocations>, MetadataError> {
    let LocateGroups { inode, blob, .. } = *request;
    if access.requester.is_privileged && !inode.is_in_snapshots() {
        return content::locate(access.view, request);
    }

    let record = BLOBS.get(access.view, blob)?;
    let visibility = match &record {
        Some(_) if inode.is_in_snapshots() => {
            visibility_in_snapshots(access, request, searched_count)?
        }
        Some(record) => visibility_in_versions(access, request, record)?,
        None => Visibility::Hidden,
    };
    let Some(record) = record.filter(|_| visibility != Visibility::Hidden) else {
        // Name the missing right, if that is the reason.
        if inodes::get(access.view, inode)?.is_some() {
            access.require(&FileTarget::Inode(inode), Right::Read)?;
        }
        return Err(Refusal::NotFound.into());
    };

    let mut groups = locations::of_groups(access.view, request, &record)?;
    if visibility == Visibility::Partial
        && upgrade::format_level(access.view)? >= FormatLevel::RELEASE_0_5
    {
        groups.iter_mut().for_each(GroupLocations::conceal);
    }
    Ok(groups)
}

/// Locates the first group of each requested blob that the caller may read.
///
/// The check of one blob in a snapshot can search all snapshots. So once a request has searched
/// [`SNAPSHOTS_MAX`] of them, it skips its other blobs in snapshots.
///
/// # Errors
/// The request has too many blobs.
pub fn locate_blobs(
    access: &Access<'_>,
    request: &LocateBlobs,
) -> Result<BTreeMap<FileBlob, Vec<GroupLocations>>, MetadataError> {
    if request.blobs.len() > LOCATE_BLOBS_MAX {
        return Err(Refusal::TooLarge.into());
    }

    let mut locations = BTreeMap::new();
    let mut searched_count = 0;
    for &FileBlob { inode, blob } in &request.blobs {
        if inode.is_in_snapshots() && searched_count >= SNAPSHOTS_MAX {
            continue;
        }

        let first_group = LocateGroups { inode, blob, first: GroupIndex(0), limit: 1 };
        let groups = match locate_counting(access, &first_group, &mut searched_count) {
            Err(MetadataError::Refused(_)) => continue,
            groups => groups?,
        };
        locations.insert(FileBlob { inode, blob }, groups);
    }
    Ok(locations)
}

/// Returns the ranges of chunks that contain the first page of a revision's spans.
///
/// # Errors
/// The caller may not read the revision, or it cannot be read any more.
pub fn permit_read(
    access: &Access<'_>,
    request: &PermitRead,
) -> Result<VisibleChunks, MetadataError> {
    access.require_for(Use::Begun, &FileTarget::Revision(request.revision), Right::Read.into())?;
    content::visible_chunks(access.view, request)
}

/// Returns the most that any unexpired version of the file shows the caller of the blob.
fn visibility_in_versions(
    access: &Access<'_>,
    &LocateGroups { inode, blob, .. }: &LocateGroups,
    record: &BlobRecord,
) -> Result<Visibility, MetadataError> {
    let grace = query::grace(access)?;
    let mut users = BlobUsers::among(blob, record, inode..=inode);
    let mut best = Visibility::Hidden;

    for _ in 0..VERSIONS_MAX {
        let Some(id) = users.next(access.view)? else { break };
        let reference = ReferenceId::Version(inode, id.created);
        let Some(reference) = FoundReference::read(access.view, &grace, reference)? else {
            continue;
        };
        let (Some(target), Some(version)) = (reference.record.target(), reference.record.version())
        else {
            continue;
        };
        let rights = access.permit_for(Use::Begun, &target)?.rights;
        if !rights.has(Right::Read) {
            continue;
        }

        // A gateway keeps its tokens, and serves only the bytes of a revision.
        let is_trusted = rights.has(Right::Write) || access.requester.is_signed();
        let visibility = if !reference.keeps(access.view, blob)? {
            let limit = if is_trusted { Visibility::Whole } else { Visibility::Partial };
            visibility_of_displaced(access, id)?.min(limit)
        } else if is_trusted || extent::covers_blob(access.view, version, blob)? {
            Visibility::Whole
        } else {
            Visibility::Partial
        };

        best = best.max(visibility);
        if best == Visibility::Whole {
            break;
        }
    }
    Ok(best)
}

/// Judges a blob that only earlier revisions of a version use, by where these were replaced.
///
/// No index tells which change has displaced the blob, so all of them must agree.
fn visibility_of_displaced(
    access: &Access<'_>,
    version: VersionId,
) -> Result<Visibility, StateError> {
    let key = |before, commit| ChangeId {
        inode: version.inode,
        before,
        commit: Reverse(CommitNumber(commit)),
    };
    let keys = key(version.created, u64::MAX)..=key(CommitNumber(u64::MAX), 0);
    let mut changes = CHANGES.range(keys).rows(access.view, CHANGES_MAX)?;
    let is_complete = changes.len() < CHANGES_MAX;
    changes.retain(|(_, change)| change.version == version.created);
    changes.dedup_by(|(_, change), (_, earlier)| change.marked == earlier.marked);

    let mut readable_count = 0;
    for (id, change) in &changes {
        let rights = access.requester.at_change(access.view, *id, change)?;
        readable_count += usize::from(rights.is_none_or(|rights| rights.has(Right::Read)));
    }

    Ok(match readable_count {
        0 if is_complete => Visibility::Hidden,
        _ if is_complete && readable_count == changes.len() => Visibility::Whole,
        _ => Visibility::Partial,
    })
}

/// Returns the most that any snapshot of the file shows the caller of the blob.
fn visibility_in_snapshots(
    access: &Access<'_>,
    &LocateGroups { inode, blob, .. }: &LocateGroups,
    searched_count: &mut usize,
) -> Result<Visibility, MetadataError> {
    if !access.requester.scope_on(access.view, &FileTarget::Inode(inode))?.has(Right::Read) {
        return Ok(Visibility::Hidden);
    }

    let mut best = Visibility::Hidden;
    for snapshot in past_file::snapshots_of(access.view, inode.original())? {
        *searched_count += 1;
        let Some(file) = PastFile::read(access.view, snapshot, inode.original())? else {
            continue;
        };
        let Some(version) = file.record.version() else { continue };
        if !file.keeps(access.view, blob)? {
            continue;
        }

        let is_covered = extent::covers_blob(&file.view(access.view), version, blob)?;
        let can_improve = is_covered || best == Visibility::Hidden;
        if can_improve && file.rights(access.view, &access.requester)?.has(Right::Read) {
            if is_covered || is_trusted_with(access, file.inode)? {
                return Ok(Visibility::Whole);
            }
            best = Visibility::Partial;
        }
    }
    Ok(best)
}

/// Returns true for a gateway, and for a caller who may write the live file.
fn is_trusted_with(access: &Access<'_>, file: InodeId) -> Result<bool, MetadataError> {
    Ok(access.requester.is_signed()
        || access.permit(&FileTarget::Inode(file))?.rights.has(Right::Write))
}

/// Adds the chunk locations to a reply about a readable file that fits in one group.
pub fn with_locations(
    access: &Access<'_>,
    reply: FoundEntry,
) -> Result<(FoundEntry, Vec<GroupLocations>), MetadataError> {
    let groups = match &reply.entry {
        Some(ListEntry::File(info)) if reply.rights.has(Right::Read) => {
            locate_single_group(access, info)?
        }
        _ => Vec::new(),
    };
    Ok((reply, groups))
}

/// Returns the chunk locations of a file that is a single blob with a single group of chunks.
///
/// Returns nothing for any other file. Does not check rights.
pub fn locate_single_group(
    access: &Access<'_>,
    file: &FileInfo,
) -> Result<Vec<GroupLocations>, MetadataError> {
    let Some(blob) = file.blob else { return Ok(Vec::new()) };
    if file.chunk_size.chunk_count(file.size) > CHUNKS_PER_GROUP.into() {
        return Ok(Vec::new());
    }

    let request = LocateGroups { inode: file.inode, blob, first: GroupIndex(0), limit: 1 };
    if file.inode.is_in_snapshots() {
        Ok(locations::of_groups(access.view, &request, &BLOBS.referred(access.view, blob)?)?)
    } else {
        content::locate(access.view, &request)
    }
}
