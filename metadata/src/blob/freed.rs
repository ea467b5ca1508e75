//! The list of freed blobs.
//!
//! A freed blob is appended to the list, and its group records are deleted. Then storage nodes
//! delete its chunks. When all nodes have done so, the blob leaves the list and its record is
//! deleted.

use crate::cluster::query;
use crate::record::{BlobRecord, BlobState, FreedBlob, OpenBlob};
use crate::state::{BLOBS, FREED, FREED_OFFSETS, GROUPS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{
    DISPLACED_BYTES_PER_BACKUP, DISPLACED_PART_PER_BACKUP, FREED_BLOBS_PER_HEARTBEAT_MAX,
    FREED_GROUPS_PER_ENTRY_MAX,
};
use dfs_core::placement::erasure::coded_bytes;
use dfs_core::types::id::{BlobNumber, GroupIndex};
use dfs_core::wire::membership::FreedBlobs;

/// Returns an aborted upload's entry in the list of freed blobs, sized by its reported chunks.
pub fn uploaded_so_far(number: BlobNumber, record: &BlobRecord, open: &OpenBlob) -> FreedBlob {
    let bytes = open.reported * u64::from(record.chunk_size.bytes());
    FreedBlob { blob: record.id(number), groups: open.groups, bytes }
}

/// Queues a blob so that storage nodes delete its chunks. A blob without any is deleted at once.
pub fn free(tx: &mut Transaction<'_>, freed: FreedBlob) -> Result<(), StateError> {
    let number = freed.blob.number;
    if freed.groups == 0 {
        tx.delete(BLOBS, number);
    } else {
        let record = BLOBS.referred(&tx.state, number)?;
        let position = FREED.bounds(&tx.state)?.next;
        let offset = tx.counters.trash.freed_offset;
        let bytes = disk_bytes(tx, number, &record, freed.bytes)?;
        tx.put(FREED_OFFSETS, position, &offset);
        tx.counters.trash.freed_offset = offset.wrapping_add(bytes);

        let state = BlobState::Freed { position };
        tx.put(BLOBS, number, &BlobRecord { state, ..record });
        FREED.push(&mut tx.state, &freed)?;
        tx.counters.freed_bytes += freed.bytes;
    }
    Ok(())
}

/// Estimates the disk space of a blob of `length` bytes, with its replicas or its parity.
///
/// Only the first and the last group are read. If either has parity, the whole blob counts as
/// erasure coded, which gives the lower estimate.
pub fn disk_bytes(
    tx: &Transaction<'_>,
    number: BlobNumber,
    record: &BlobRecord,
    length: u64,
) -> Result<u64, StateError> {
    if tx.counters.coding.has_parity()
        && let Ok(bytes) = coded_bytes(length, record.chunk_size, record.copies())
    {
        for index in [0, record.groups().saturating_sub(1)].map(GroupIndex) {
            if GROUPS.get(&tx.state, (number, index))?.is_some_and(|group| group.coding.is_some()) {
                return Ok(bytes);
            }
        }
    }

    let replicas = u64::from(record.copies()).min(tx.counters.storage_nodes);
    Ok(length.saturating_mul(replicas))
}

/// Marks all blobs freed so far as urgent, so that the leader has their chunks deleted soon.
pub fn hurry(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    tx.counters.urgent_before = FREED.bounds(&tx.state)?.next;
    // Restart the count of freed bytes that triggers the next urgent deletion.
    tx.counters.displaced_bytes = 0;
    Ok(())
}

/// Counts freed bytes, such as those of aborted uploads, that still occupy disks.
///
/// When their total (`displaced_bytes`) reaches a fraction of the size of all files, `hurry` makes
/// their deletion urgent.
pub fn count_waste(tx: &mut Transaction<'_>, bytes: u64) -> Result<(), StateError> {
    let (threshold_min, threshold_max) = DISPLACED_BYTES_PER_BACKUP.into_inner();
    let threshold =
        (tx.counters.file_bytes / DISPLACED_PART_PER_BACKUP).clamp(threshold_min, threshold_max);

    tx.counters.displaced_bytes += bytes;
    if tx.counters.displaced_bytes >= threshold { hurry(tx) } else { Ok(()) }
}

/// Returns one page of the freed blobs at queue positions `from..before`, for nodes to delete.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn freed_blobs(
    view: &dyn StateReader,
    from: u64,
    before: u64,
) -> Result<FreedBlobs, StateError> {
    let rows = FREED.rows(view, from..before, FREED_BLOBS_PER_HEARTBEAT_MAX)?;
    // After a full page, continue behind its last blob. Otherwise the whole range is done.
    let next = match rows.last() {
        Some((last_position, _)) if rows.len() == FREED_BLOBS_PER_HEARTBEAT_MAX => {
            last_position + 1
        }
        _ => before.max(from),
    };

    Ok(FreedBlobs { blobs: rows.iter().map(|(_, freed)| freed.blob).collect(), next })
}

/// Returns the disk space of the freed blobs from queue position `from` on, in bytes.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn listed_disk_bytes(view: &dyn StateReader, from: u64) -> Result<u64, StateError> {
    let end_offset = query::counters(view)?.trash.freed_offset;
    let position = from.max(FREED.bounds(view)?.first);
    let next_blob = FREED_OFFSETS.range(position..).rows(view, 1)?.pop();
    Ok(next_blob.map_or(0, |(_, offset)| end_offset.wrapping_sub(offset)))
}

/// Deletes the next group records of freed blobs. Returns false if there were none.
pub fn delete_groups(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    // `next_deletable` is the position of the first blob in the queue that still has group records.
    let mut group_budget = FREED_GROUPS_PER_ENTRY_MAX;
    let rows = FREED.rows(
        &tx.state,
        tx.counters.next_deletable..u64::MAX,
        FREED_GROUPS_PER_ENTRY_MAX as usize,
    )?;

    for (position, mut freed) in rows {
        let group_count = freed.groups.min(group_budget);
        let record = BLOBS.referred(&tx.state, freed.blob.number)?;
        for _ in 0..group_count {
            freed.groups -= 1;
            tx.delete_group(freed.blob.number, GroupIndex(freed.groups), record.copies())?;
        }
        group_budget -= group_count;
        FREED.replace(&mut tx.state, position, &freed);

        // The budget ran out in the middle of this blob. A later log entry continues with it.
        if freed.groups > 0 {
            break;
        }
        tx.counters.next_deletable = position + 1;
    }

    Ok(group_budget < FREED_GROUPS_PER_ENTRY_MAX)
}

/// Forgets the next blobs that all storage nodes have deleted. Returns false if there are none.
pub fn forget_deleted(
    tx: &mut Transaction<'_>,
    deleted_before: u64,
) -> Result<bool, MetadataError> {
    // Nodes have deleted the chunks of the blobs before queue position `deleted_before`. A blob's
    // group records must be gone too, which holds before `next_deletable`.
    let end = deleted_before.min(tx.counters.next_deletable);
    let rows = FREED.rows(&tx.state, 0..end, FREED_GROUPS_PER_ENTRY_MAX as usize)?;

    for (position, freed) in &rows {
        FREED.pop(&mut tx.state, *position)?;
        tx.delete(FREED_OFFSETS, *position);
        tx.delete(BLOBS, freed.blob.number);
        tx.counters.freed_bytes = tx.counters.freed_bytes.saturating_sub(freed.bytes);
    }

    Ok(!rows.is_empty())
}
