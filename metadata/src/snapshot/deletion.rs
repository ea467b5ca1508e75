//! Cleans up the past rows of deleted snapshots, one page at a time.
//!
//! A row's *home* is the snapshot under which it is stored. Each row moves to the newest older
//! snapshot that still reads it. If there is none, the row is deleted, and its blob is freed unless
//! it has other references.

use super::root;
use crate::blob::freed;
use crate::inode::past_view::Snapshot;
use crate::inode::{need, past};
use crate::record::{InodeRecord, PastKey, PastRow, RootRecord, VersionId};
use crate::state::{
    DELETED_SNAPSHOTS, DeletionCursor, PAST, PAST_ABANDONED, PAST_BY, ROOTS, Transaction,
};
use crate::table::{MetadataError, Record, StateError};
use dfs_core::limit::{REPLICATED_GROUPS_MAX, SNAPSHOT_ROWS_PER_ENTRY_MAX};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;

/// Cleans up one page of the first deleted snapshot. Returns false if there is no such snapshot.
pub fn advance(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    if tx.counters.snapshot_roots == 0 {
        return Ok(false);
    }
    let Some((root, number)) = DELETED_SNAPSHOTS.range(..).keys(&tx.state, 1)?.pop() else {
        return Ok(false);
    };

    advance_one(tx, root, number)?;
    Ok(true)
}

/// Cleans up one page of the rows that were saved for a deleted snapshot.
///
/// A row moves to an older snapshot that still reads it, or else is deleted.
pub fn advance_one(
    tx: &mut Transaction<'_>,
    root: InodeId,
    number: CommitNumber,
) -> Result<(), MetadataError> {
    let snapshot = Snapshot { root, number };
    if DeletionCursor::resume(tx, number, |tx, cursor| clean_up_page(tx, cursor, snapshot))? {
        tx.delete(DELETED_SNAPSHOTS, (root, number));
        root::release_if_unused(tx, root)?;
    }
    Ok(())
}

/// Moves or deletes the saved rows that follow `cursor`. Returns true after the last page.
fn clean_up_page(
    tx: &mut Transaction<'_>,
    cursor: &mut DeletionCursor,
    snapshot @ Snapshot { root, number }: Snapshot,
) -> Result<bool, MetadataError> {
    let record = ROOTS.referred(&tx.state, root)?;
    let freed_before = tx.counters.freed_bytes;

    let first_key_of = |number| (root, number, PastKey::Entry(InodeId(0), NameBytes::default()));
    let keys = first_key_of(number)..first_key_of(CommitNumber(number.0 + 1));
    let mut row_budget = SNAPSHOT_ROWS_PER_ENTRY_MAX;
    let rows = cursor.next_rows(tx, PAST_BY, keys, &mut row_budget)?;

    let mut group_budget = REPLICATED_GROUPS_MAX;
    for ((.., key), ()) in &rows {
        let row = PAST.referred(&tx.state, (key.clone(), root, number))?;
        let older_snapshot = next_reading_snapshot(tx, snapshot, &record, key, &row)?;
        if let Some(number) = older_snapshot {
            past::add_row(tx, key, Snapshot { root, number }, &row)?;
        }
        past::remove_row(tx, key, snapshot, &row)?;

        // If the row is gone, its blob may need fewer replicas.
        if older_snapshot.is_none() {
            if let Some(blob) = past::kept_blob(key, &row) {
                need::lower(tx, blob, &mut group_budget)?;
            }
            forget_abandoned(tx, root, &record, key, &row)?;
        }
    }
    freed::count_waste(tx, tx.counters.freed_bytes - freed_before)?;

    Ok(row_budget > 0)
}

/// Returns the newest older snapshot that still reads a row saved for the deleted snapshot.
fn next_reading_snapshot(
    tx: &Transaction<'_>,
    Snapshot { root, number }: Snapshot,
    record: &RootRecord,
    key: &PastKey,
    row: &PastRow,
) -> Result<Option<CommitNumber>, StateError> {
    // Find the candidate, `home`. Rows about a version's data matter only to snapshots that contain
    // that version.
    let home = match *key {
        PastKey::Entry(..) | PastKey::Inode(_) => record.newest_before(number),
        PastKey::Extent(created, _) | PastKey::Share(created, _) => past::home_of_extents(
            &tx.state,
            root,
            record,
            VersionId { inode: row.owner, created },
            number,
        )?,
    };
    let Some(home) = home else { return Ok(None) };

    // If the key has another saved value in between, the older snapshot reads that one instead.
    let is_shadowed = past::numbers(&tx.state, key, root)?.has_within(home..number);
    Ok(if is_shadowed { None } else { Some(home) })
}

/// Forgets that an administrator abandoned a version as lost, once no snapshot contains it.
///
/// `row` is a saved row that was just deleted. Only a file's inode has a version.
fn forget_abandoned(
    tx: &mut Transaction<'_>,
    root: InodeId,
    record: &RootRecord,
    key: &PastKey,
    row: &PastRow,
) -> Result<(), StateError> {
    let (PastKey::Inode(_), Some(value)) = (key, &row.value) else { return Ok(()) };
    let file = InodeRecord::from_bytes(value);

    if let Some(version) = file.as_ref().and_then(InodeRecord::version)
        && PAST_ABANDONED.contains(&tx.state, (root, version.created))?
        && past::newest_with(
            &tx.state,
            root,
            record,
            version.id(row.owner),
            CommitNumber::NOW,
            |_| true,
        )?
        .is_none()
    {
        tx.delete(PAST_ABANDONED, (root, version.created));
    }
    Ok(())
}
