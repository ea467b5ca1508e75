//! Creates and removes explicit directories, which stay even when they are empty.

use super::path::NameLookup;
use super::{entries, kept_root, path, removal};
use crate::inode::facts;
use crate::inode::inodes::WhenEmpty;
use crate::inode::{description, fence, inodes, mark, reservation};
use crate::record::{DirectoryState, EntryTarget, InodeBody, InodePlace, InodeRecord};
use crate::state::{CLAIMS, Transaction};
use crate::table::{MetadataError, StateReader};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AttributeChange, DirectoryInfo, FileAttributes, InodeOrigin, MakeDirectory, NewAttributes,
    RemovalReason, RemoveDirectory,
};
use dfs_core::types::id::InodeId;

/// Creates a directory, or updates the attributes of an existing one.
///
/// An existing directory becomes explicit (`is_kept`), so it stays when it is empty. One that is
/// already explicit is left unchanged if the request has no mode.
pub fn make(
    tx: &mut Transaction<'_>,
    request: &MakeDirectory,
) -> Result<DirectoryInfo, MetadataError> {
    let MakeDirectory { ref path, attributes, is_exclusive } = *request;
    let attributes = if tx.request.only_adds { tx.request.time.into() } else { attributes };

    let (id, record) = match path::look(&tx.state, path)? {
        NameLookup::Free(_) => {
            let id = new_id(tx)?;
            let first = entries::add(tx, path, EntryTarget::Directory(id), None)?;
            let parent = first.directory;

            let empty = inodes::new_directory(
                InodePlace::Linked { first, count: 1 },
                attributes,
                tx.request.time,
                WhenEmpty::Keep,
            );
            // Inherit the attributes that the request leaves unset. `None` means that no inode is
            // replaced.
            let stated = NewAttributes::stated(empty.attributes);
            let complete = facts::complete(stated, tx, InodeOrigin::Directory, parent, None)?;
            (id, facts::assign(complete, empty))
        }
        NameLookup::Found(_, EntryTarget::Directory(id)) if !is_exclusive => {
            let (mut record, state) = inodes::referred_directory(&tx.state, id)?;
            if !state.is_kept || attributes.mode.is_some() {
                let FileAttributes { modified, accessed, mode, owner, .. } = attributes;
                let change = AttributeChange {
                    modified: Some(modified),
                    accessed,
                    mode,
                    owner,
                    clears_set_id: false,
                };
                facts::change(&mut record, change);
                record.body = InodeBody::Directory(DirectoryState { is_kept: true, ..state });
                record.touch(tx.request.time);
            }
            (id, record)
        }
        NameLookup::Found(..) => return Err(Refusal::NameExists.into()),
        NameLookup::BelowFile => return Err(Refusal::NameConflict.into()),
    };

    inodes::put(tx, id, &record)?;
    Ok(description::directory(&tx.state, id, path.name.clone(), record)?)
}

/// Returns the directory for a new grant, and [makes](make) it unless its tree is read-only.
///
/// Returns `None` if the directory is missing in a mirror's read-only tree.
pub fn make_for_grant(
    tx: &mut Transaction<'_>,
    request: &MakeDirectory,
) -> Result<Option<InodeId>, MetadataError> {
    if tx.counters.mirrors > 0 {
        let path = &request.path;
        let directory = path::directory_at(&tx.state, path.start, &path.name.prefix())?;
        let nearest_directory = directory.unwrap_or(path::last_directory(&tx.state, path)?);
        if fence::has_read_only(&tx.state, &mark::above(&tx.state, nearest_directory)?)? {
            return Ok(directory);
        }
    }

    Ok(Some(make(tx, request)?.inode))
}

/// Returns the id for a new directory: the reserved one that the request names, or a fresh one.
fn new_id(tx: &mut Transaction<'_>) -> Result<InodeId, MetadataError> {
    let reserved_id = tx.request.directory_id;

    // A session can claim a reserved id in advance, but only for a file.
    if let Some(id) = reserved_id
        && CLAIMS.contains(&tx.state, id)?
    {
        return Err(Refusal::InodeNotReserved.into());
    }
    reservation::use_id(tx, reserved_id)
}

/// Removes an empty directory.
///
/// With `when_empty`, a directory that still has entries is removed later, together with its last
/// entry. That does not apply to a bucket, or to a directory with grants, a quota or snapshots.
pub fn remove(tx: &mut Transaction<'_>, request: &RemoveDirectory) -> Result<(), MetadataError> {
    let (link, target @ EntryTarget::Directory(id)) =
        path::existing(&tx.state, &request.path, request.expected)?
    else {
        return Err(Refusal::NotFound.into());
    };

    let (record, state) = inodes::referred_directory(&tx.state, id)?;
    tx.state.note_summary(id);
    if state.entries > 0 && request.when_empty {
        let body = InodeBody::Directory(DirectoryState { is_kept: state.marks.any(), ..state });
        return Ok(inodes::put(tx, id, &InodeRecord { body, ..record })?);
    }

    if kept_root::keep(tx, &link, id)? {
        return Ok(());
    }

    removal::unlink(tx, &link, target, RemovalReason::Deleted, request.path.parents)?;
    removal::prune(tx, link.directory)
}
