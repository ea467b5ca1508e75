//! Removes the rows of expired versions and changes, and frees blobs that nothing else uses.
//!
//! A file can have any number of extents. So each function removes at most `row_budget` rows, and
//! subtracts them from the budget. It returns false if a later log entry has to call it again.

use super::need;
use super::past::VersionWriter;
use crate::blob::uses;
use crate::cluster::allotment;
use crate::record::{BlobShare, ChangeId, Resource, VersionId, VersionLayout, VersionRecord};
use crate::state::{
    ABANDONED_VERSIONS, CHANGES, DISPLACED, DeletionCursor, EXTENTS, RANGES, SHARES, Transaction,
    VERSION_PARTS,
};
use crate::table::{Key, MetadataError, Record, StateError, Table};
use dfs_core::limit::REPLICATED_GROUPS_MAX;
use dfs_core::types::id::{BlobNumber, CommitNumber};
use std::ops::RangeInclusive;

/// Removes the rows of a version that is no longer readable. Returns false if rows may remain.
pub fn remove_version(
    tx: &mut Transaction<'_>,
    id: VersionId,
    version: &VersionRecord,
    row_budget: &mut usize,
) -> Result<bool, MetadataError> {
    DeletionCursor::resume(tx, id.created, |tx, cursor| {
        remove_next_rows(tx, cursor, id, version, row_budget)
    })
}

/// Removes the rows of a version that follow `cursor`. Returns false if rows may remain.
fn remove_next_rows(
    tx: &mut Transaction<'_>,
    cursor: &mut DeletionCursor,
    id: VersionId,
    version: &VersionRecord,
    row_budget: &mut usize,
) -> Result<bool, MetadataError> {
    // Drop the row that marks the version as lost, if an administrator abandoned it.
    if ABANDONED_VERSIONS.contains(&tx.state, id.created)? {
        tx.delete(ABANDONED_VERSIONS, id.created);
    }

    // Delete the rows that list the object's parts. An edit clears the object record but leaves
    // these rows, so any edited version may have some.
    let was_edited = version.commit != version.created;
    let is_multipart = version.object.as_ref().is_some_and(|object| object.upload.is_some());
    if was_edited || is_multipart {
        take(tx, cursor, VERSION_PARTS, (id.created, 0)..=(id.created, u32::MAX), row_budget)?;
        if *row_budget == 0 {
            return Ok(false);
        }
    }

    // A single-blob version has no extent rows. Neither has an empty one that was never edited.
    match version.layout {
        VersionLayout::Whole(blob) => {
            return release(tx, vec![blob], id, row_budget).map(|()| true);
        }
        VersionLayout::Extents(totals) if totals.count == 0 && !was_edited => return Ok(true),
        VersionLayout::Extents(_) => {}
    }

    // Delete the overwritten extents, the current extents and their counts, then release the blobs.
    let created = id.created;
    let last = u64::MAX;
    take(
        tx,
        cursor,
        DISPLACED,
        (created, 0, CommitNumber(0), 0)..=(created, last, CommitNumber(last), last),
        row_budget,
    )?;

    let rows = VersionWriter::of(tx, id)?;
    for ((_, end), _) in
        cursor.next_rows(tx, EXTENTS, (created, 0)..=(created, last), row_budget)?
    {
        rows.set_extent(tx, end, None)?;
    }
    take(tx, cursor, RANGES, (created, 0)..=(created, last), row_budget)?;

    let keys = (created, BlobNumber(0))..=(created, BlobNumber(last));
    let mut blobs = Vec::new();
    for ((_, blob), _) in cursor.next_rows(tx, SHARES, keys, row_budget)? {
        rows.set_share(tx, blob, None)?;
        blobs.push(blob);
    }
    release(tx, blobs, id, row_budget)?;

    Ok(*row_budget > 0)
}

/// Removes the rows of an extent map that no file has ever had. Returns false if rows may remain.
pub fn remove_map(
    tx: &mut Transaction<'_>,
    version: CommitNumber,
    row_budget: &mut usize,
) -> Result<bool, StateError> {
    DeletionCursor::resume(tx, version, |tx, cursor| {
        take(tx, cursor, EXTENTS, (version, 0)..=(version, u64::MAX), row_budget)?;
        take(tx, cursor, RANGES, (version, 0)..=(version, u64::MAX), row_budget)?;
        Ok(*row_budget > 0)
    })
}

/// Removes an expired edit's record, and the overwritten extents that it saved for readers.
///
/// If the version was removed first, the extents are already gone. Returns false if rows may
/// remain.
pub fn remove_change(
    tx: &mut Transaction<'_>,
    id: ChangeId,
    row_budget: &mut usize,
) -> Result<bool, MetadataError> {
    let mut change = CHANGES.referred(&tx.state, id)?;
    let created = change.version;
    let commit = id.commit.0;

    // Work through the file ranges that the edit overwrote. A `share` counts the bytes of a blob
    // that the version uses, so the blob is released when it drops to zero.
    while let Some(&range) = change.ranges.last() {
        let mut unused_blobs = Vec::new();
        let keys = (created, range, commit, 0)..=(created, range, commit, u64::MAX);
        // A file range has so few extents that the next entry can start at its front again.
        for (_, extent) in take(tx, &mut DeletionCursor::default(), DISPLACED, keys, row_budget)? {
            let key = (created, extent.blob);
            let mut share = SHARES.referred(&tx.state, key)?;
            share.displaced = share
                .displaced
                .checked_sub(extent.span.length)
                .ok_or_else(|| SHARES.damaged(key))?;

            // Write the row directly, without saving its old value: snapshots do not read the count
            // of displaced bytes.
            if share == BlobShare::default() {
                tx.delete(SHARES, key);
                unused_blobs.push(extent.blob);
            } else {
                tx.put(SHARES, key, &share);
            }
        }
        release(tx, unused_blobs, VersionId { inode: id.inode, created }, row_budget)?;

        // Save the remaining ranges for the next call.
        if *row_budget == 0 {
            tx.put(CHANGES, id, &change);
            return Ok(false);
        }
        change.ranges.pop();
    }

    allotment::add(tx, &change.user, Resource::DisplacedBytes, -change.unused_bytes.cast_signed())?;
    tx.delete(CHANGES, id);
    Ok(true)
}

/// Records that a version no longer uses these blobs.
///
/// Each blob is freed, or its replica count drops to the highest that its other versions need.
/// Every chunk group that changes costs one row of `row_budget`.
fn release(
    tx: &mut Transaction<'_>,
    blobs: Vec<BlobNumber>,
    version: VersionId,
    row_budget: &mut usize,
) -> Result<(), MetadataError> {
    let mut group_budget = REPLICATED_GROUPS_MAX;
    for blob in blobs {
        uses::remove(tx, blob, version)?;
        need::lower(tx, blob, &mut group_budget)?;
    }

    *row_budget = row_budget.saturating_sub((REPLICATED_GROUPS_MAX - group_budget) as usize);
    Ok(())
}

/// Deletes up to `row_budget` rows in a key range, and returns them.
///
/// The range is empty afterwards, unless the budget has dropped to zero.
fn take<K: Key + Copy, V: Record>(
    tx: &mut Transaction<'_>,
    cursor: &mut DeletionCursor,
    table: Table<K, V>,
    keys: RangeInclusive<K>,
    row_budget: &mut usize,
) -> Result<Vec<(K, V)>, StateError> {
    let rows = cursor.next_rows(tx, table, keys, row_budget)?;
    for (key, _) in &rows {
        tx.delete(table, *key);
    }
    Ok(rows)
}
