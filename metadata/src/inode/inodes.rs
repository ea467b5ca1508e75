//! Reads and writes inodes, and keeps the cluster's totals and the usage sums up to date.

use super::{acceptance, arrival, grants, hold, past, reclaimable, unfinished, usage};
use crate::record::{Counters, DirectoryState, InodeBody, InodePlace, InodeRecord, NameTime};
use crate::state::{INODES, KEPT_AS, ORIGINALS, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::model::{ExtendedAttributes, FileAttributes, FileType};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::{ClusterTime, FileTime};

/// Returns an inode, whether it has a name or not. The root exists even before its first write.
pub fn get(view: &dyn StateReader, id: InodeId) -> Result<Option<InodeRecord>, StateError> {
    let record = INODES.get(view, id)?;
    if record.is_none() && id == InodeId::ROOT {
        // The root stays even when it is empty.
        let epoch = FileTime::default();
        return Ok(Some(new_directory(InodePlace::Root, epoch.into(), epoch, WhenEmpty::Keep)));
    }
    Ok(record)
}

/// Returns an inode that another record refers to. If it is missing, the state is damaged.
pub fn referred(view: &dyn StateReader, id: InodeId) -> Result<InodeRecord, StateError> {
    Ok(get(view, id)?.ok_or_else(|| INODES.damaged(id))?)
}

/// Returns a directory that another record refers to.
pub fn referred_directory(
    view: &dyn StateReader,
    id: InodeId,
) -> Result<(InodeRecord, DirectoryState), StateError> {
    let record = referred(view, id)?;
    let state = record.directory().ok_or_else(|| INODES.damaged(id))?;
    Ok((record, state))
}

/// Returns true if a directory that another record refers to is not empty.
pub fn has_entries(view: &dyn StateReader, directory: InodeId) -> Result<bool, StateError> {
    view.note_summary(directory);
    Ok(referred_directory(view, directory)?.1.entries > 0)
}

/// Returns the directory `id`, even from the trash, or the root if there is no such directory.
///
/// This chooses the directory that a new file without a name is accounted to.
pub fn directory_or_root(
    view: &dyn StateReader,
    id: InodeId,
) -> Result<(InodeId, InodeRecord), StateError> {
    match get(view, id)?.filter(|record| record.directory().is_some()) {
        Some(record) => Ok((id, record)),
        None => Ok((InodeId::ROOT, referred(view, InodeId::ROOT)?)),
    }
}

/// Returns an inode if requests can still use it.
///
/// In the trash, only files are usable: until they expire, or while a session holds them open.
/// `now` is the cluster time while a log entry is applied, and `None` otherwise.
pub fn usable(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    id: InodeId,
) -> Result<Option<InodeRecord>, StateError> {
    let Some(record) = get(view, id)? else { return Ok(None) };
    let InodePlace::Trash(key) = record.place else { return Ok(Some(record)) };

    // Only files have a version.
    let is_usable = record.version().is_some() && !hold::is_gone(view, now, id, key)?;
    Ok(is_usable.then_some(record))
}

/// What happens to a directory when its last entry is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenEmpty {
    /// The directory stays.
    Keep,
    /// The directory is removed too.
    Remove,
}

/// Returns the record of an empty directory that is created at the time `now`.
///
/// With `WhenEmpty::Remove`, the directory is removed together with its last entry.
pub fn new_directory(
    place: InodePlace,
    attributes: FileAttributes,
    now: FileTime,
    when_empty: WhenEmpty,
) -> InodeRecord {
    InodeRecord {
        attributes: FileAttributes { file_type: FileType::Regular, ..attributes },
        created: now,
        changed: now,
        extended: ExtendedAttributes::default(),
        place,
        body: InodeBody::Directory(DirectoryState {
            is_kept: when_empty == WhenEmpty::Keep,
            ..DirectoryState::default()
        }),
        named: None,
        unfinished: None.into(),
    }
}

/// Records the time at which an existing inode gets a new name.
///
/// For S3, that counts as a change of the object, or of all objects below a directory.
pub fn stamp_name(tx: &Transaction<'_>, record: &mut InodeRecord) {
    let next_commit = tx.counters.next_commit.into();
    record.named = Some(NameTime { since: tx.counters.time, at: tx.request.time, next_commit });
    // The old contents of an unfinished file never had this name, which may have other readers.
    if let Some(unfinished) = &mut *record.unfinished {
        unfinished.served = None;
    }
    record.touch(tx.request.time);
}

/// Writes an inode. All writes of inodes go through this function.
pub fn put(tx: &mut Transaction<'_>, id: InodeId, record: &InodeRecord) -> Result<(), StateError> {
    recount(tx, id, Some(record))?;
    tx.put(INODES, id, record);
    Ok(())
}

/// Deletes an inode. The caller has removed its names and its extents.
pub fn delete(tx: &mut Transaction<'_>, id: InodeId) -> Result<(), StateError> {
    let record = INODES.get(&tx.state, id)?;
    let is_directory = record.as_ref().is_some_and(|record| record.directory().is_some());
    if is_directory && ORIGINALS.contains(&tx.state, id)? {
        tx.delete(ORIGINALS, id);
    }
    if is_directory {
        arrival::forget(tx, id)?;
        acceptance::forget(tx, id)?;
    }

    // Only a marked directory (one with settings of its own) can have grants.
    if record.is_some_and(|record| record.is_marked()) {
        grants::delete_all(tx, id)?;
    }

    recount(tx, id, None)?;
    tx.delete(INODES, id);
    Ok(())
}

/// Updates the totals before an inode changes to `new`, and saves the old record for snapshots.
fn recount(
    tx: &mut Transaction<'_>,
    id: InodeId,
    new: Option<&InodeRecord>,
) -> Result<(), StateError> {
    let old = INODES.get(&tx.state, id)?;
    past::save_inode(tx, id, old.as_ref(), new)?;
    if let (Some(old), Some(new)) = (&old, new) {
        reclaimable::handle_inode(tx, id, old, new);
        unfinished::handle_inode(tx, id, old, new)?;
    }

    if let Some(old) = &old {
        count(&mut tx.counters, old, u64::wrapping_sub);
    }
    if let Some(new) = new {
        count(&mut tx.counters, new, u64::wrapping_add);
    }

    // Drop the index row of a file that stops being an older S3 version or a multipart part.
    let is_kept = |record: &InodeRecord| matches!(record.place, InodePlace::Kept(_));
    if old.as_ref().is_some_and(is_kept) && !new.is_some_and(is_kept) {
        tx.delete(KEPT_AS, id);
    }

    usage::handle_inode(tx, id, old.as_ref(), new)
}

/// Adds a file to the cluster's totals or subtracts it, depending on `change`.
///
/// The totals wrap on overflow, so that they are correct again once huge sparse files are gone.
fn count(counters: &mut Counters, record: &InodeRecord, change: fn(u64, u64) -> u64) {
    match record.version() {
        // An older S3 version or a multipart part counts only with its bytes.
        Some(version) if matches!(record.place, InodePlace::Kept(_)) => {
            counters.file_bytes = change(counters.file_bytes, version.size);
        }
        // A file without a name has been deleted.
        Some(version) if record.links() == 0 => {
            counters.removed_bytes = change(counters.removed_bytes, version.removed_bytes())
        }
        Some(version) => {
            counters.files = change(counters.files, 1);
            counters.file_bytes = change(counters.file_bytes, version.size);
        }
        // Directories are not counted.
        None => {}
    }
}
