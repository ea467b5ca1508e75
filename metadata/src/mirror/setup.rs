//! Stores a target's record of its source's setup, and notes when a source's setup changes.
//!
//! Nothing here changes a user, grant, quota or bucket.

use crate::inode::past_view::{PastView, Snapshot};
use crate::inode::{inodes, level_4, mark};
use crate::record::{SetupEntryRecord, SetupRecord};
use crate::state::{
    BUCKET_SETTINGS, BUCKETS, ENTRIES, GRANTS, PREPARED_ITEMS, QUOTAS, REVOKED, ROOTS,
    SETUP_ENTRIES, SETUP_STAMP, SETUPS, SUBDIRECTORIES, Transaction, USER_KEYS, USERS,
};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::path;
use dfs_core::limit::{SETUP_BYTES_MAX, SETUP_CHANGES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{MirrorRefusal, RecordPrepared, RecordSetup, SetupEntry};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use std::ops::RangeInclusive;

/// Runs after each command, and updates the stamp if the command may have changed a setup.
pub fn update_stamp(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    if tx.counters.mirrors == 0 {
        // The last mirror may just have been removed, and later changes will go unnoticed.
        if ROOTS.is_changed_in(&tx.state) && SETUP_STAMP.contains(&tx.state, ())? {
            tx.delete(SETUP_STAMP, ());
        }
        return Ok(());
    }

    let state = &tx.state;
    let mut is_changed = USERS.is_changed_in(state)
        || REVOKED.is_changed_in(state)
        || USER_KEYS.is_changed_in(state)
        || GRANTS.is_changed_in(state)
        || QUOTAS.is_changed_in(state)
        || BUCKETS.is_changed_in(state)
        || BUCKET_SETTINGS.is_changed_in(state)
        || (ROOTS.is_changed_in(state) && !SETUP_STAMP.contains(state, ())?);

    // Look for marked directories that have left their parent, or have a new name.
    let mut directories: Vec<_> =
        SUBDIRECTORIES.changed_keys(state)?.into_iter().map(|(_, directory)| directory).collect();
    for key in ENTRIES.changed_keys(state)?.into_iter().filter(|(_, name)| name.ends_with(b"/")) {
        directories.extend(ENTRIES.get(state, key)?.map(|target| target.inode()));
    }
    for directory in directories {
        if let Some(record) = inodes::get(state, directory)? {
            is_changed |= mark::contains_marked(state, directory, &record)?;
        }
    }

    if is_changed {
        let stamp = tx.counters.next_commit;
        tx.put(SETUP_STAMP, (), &stamp);
    }
    Ok(())
}

/// Executes [`RecordSetup`].
pub fn record(tx: &mut Transaction<'_>, request: &RecordSetup) -> Result<(), MetadataError> {
    let root = request.root;
    if request.removed.len() + request.entries.len() > SETUP_CHANGES_MAX {
        return Err(Refusal::TooLarge.into());
    }
    let is_valid =
        |entry: &SetupEntry| entry.is_valid() && level_4::can_store(tx, entry.item.rights());
    request.entries.iter().all(is_valid).ok_or(Refusal::Malformed)?;

    let root_record = tx.get(ROOTS, root)?.ok_or(MirrorRefusal::NotTarget)?;
    let target = root_record.target().ok_or(MirrorRefusal::NotTarget)?;
    let checkpoint = target
        .base()
        .filter(|base| base.goal.id == request.snapshot && target.source == request.version.source)
        .ok_or(MirrorRefusal::Superseded)?;
    let snapshot = Snapshot { root, number: checkpoint.number };

    let mut bytes = tx.get(SETUPS, root)?.map_or(0, |setup| setup.bytes);
    for id in &request.removed {
        bytes -= delete_entry(tx, root, *id)?;
    }
    for entry in &request.entries {
        let id = entry.item.id();
        bytes -= delete_entry(tx, root, id)?;
        bytes += entry.bytes() as u64;

        // Use the checkpoint, because the live tree can show half of the next round.
        let directory = find_directory(&PastView::new(&tx.state, snapshot), root, entry)?;
        tx.put(SETUP_ENTRIES, (root, id), &SetupEntryRecord { entry: entry.clone(), directory });
    }

    // While a record is being replaced, it can have the large entries of both versions.
    if bytes > 2 * SETUP_BYTES_MAX as u64 {
        return Err(Refusal::TooLarge.into());
    }
    tx.put(SETUPS, root, &SetupRecord { version: request.version, bytes });
    Ok(delete_orphaned_rows(tx)?)
}

/// Marks the record of a new or resyncing target as incomplete, so that a round replaces all of it.
///
/// Its directories may become the copies of other ones. And a preparation before that round could
/// otherwise withdraw all rights that were granted since an earlier mirror.
pub fn mark_outdated(tx: &mut Transaction<'_>, root: InodeId) -> Result<(), StateError> {
    if let Some(mut record) = SETUPS.get(&tx.state, root)? {
        record.version.stamp = None;
        record.version.is_complete = false;
        tx.put(SETUPS, root, &record);
    }
    Ok(())
}

/// Executes [`RecordPrepared`].
pub fn record_prepared(
    tx: &mut Transaction<'_>,
    request: &RecordPrepared,
) -> Result<(), MetadataError> {
    tx.get(SETUPS, request.root)?.ok_or(MirrorRefusal::NotTarget)?;

    let key = (request.root, request.item.id());
    if request.is_prepared {
        tx.put(PREPARED_ITEMS, key, &request.item);
    } else {
        tx.delete(PREPARED_ITEMS, key);
    }
    Ok(())
}

/// Returns the directory at an entry's path. It follows no symbolic links, so it stays in the tree.
pub fn find_directory(
    view: &dyn StateReader,
    root: InodeId,
    entry: &SetupEntry,
) -> Result<Option<InodeId>, StateError> {
    path::directory_at(view, root, entry.path.as_ref().map_or(&[][..], FileName::as_bytes))
}

/// Returns the keys of a target's rows in [`SETUP_ENTRIES`] and [`PREPARED_ITEMS`].
pub fn keys_of(root: InodeId) -> RangeInclusive<(InodeId, u128)> {
    (root, 0)..=(root, u128::MAX)
}

/// Deletes an entry if it exists, and returns the bytes that it counted.
fn delete_entry(tx: &mut Transaction<'_>, root: InodeId, id: u128) -> Result<u64, StateError> {
    let Some(row) = SETUP_ENTRIES.get(&tx.state, (root, id))? else { return Ok(0) };
    tx.delete(SETUP_ENTRIES, (root, id));
    Ok(row.entry.bytes() as u64)
}

/// Deletes some rows of a former target that no longer exists, not even in the trash.
fn delete_orphaned_rows(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for root in SETUPS.range(..).keys(&tx.state, SETUP_CHANGES_MAX)? {
        if inodes::get(&tx.state, root)?.is_some() {
            continue;
        }

        let entries = SETUP_ENTRIES.range(keys_of(root)).keys(&tx.state, SETUP_CHANGES_MAX)?;
        let items = PREPARED_ITEMS.range(keys_of(root)).keys(&tx.state, SETUP_CHANGES_MAX)?;
        if entries.len().max(items.len()) < SETUP_CHANGES_MAX {
            tx.delete(SETUPS, root);
        }
        entries.into_iter().for_each(|key| tx.delete(SETUP_ENTRIES, key));
        items.into_iter().for_each(|key| tx.delete(PREPARED_ITEMS, key));
        break;
    }
    Ok(())
}
