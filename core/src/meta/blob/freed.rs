//! The list of freed blobs. A blob gets the next number in it, and loses its groups. Then storage nodes delete its chunks. When
//! all have done so, it leaves the list and loses its record.

use crate::id::{BlobNumber, GroupIndex};
use crate::limit::{
    DISPLACED_BYTES_PER_BACKUP, DISPLACED_PART_PER_BACKUP, FREED_BLOBS_PER_HEARTBEAT_MAX, FREED_GROUPS_PER_ENTRY_MAX,
};
use crate::meta::record::{BlobRecord, BlobState, FreedBlob, OpenBlob};
use crate::meta::state::{BLOBS, FREED, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::wire::membership::FreedBlobs;

/// Returns what an open upload has reported, for the list.
pub fn uploaded_so_far(number: BlobNumber, record: &BlobRecord, open: &OpenBlob) -> FreedBlob {
    let bytes = open.reported * u64::from(record.chunk_size.bytes());
    FreedBlob { blob: record.id(number), groups: open.groups, bytes }
}

/// Adds a blob to the list. Without groups, it only loses its record.
pub fn free(tx: &mut Transaction<'_>, freed: FreedBlob) -> Result<(), StateError> {
    let number = freed.blob.number;
    if freed.groups == 0 {
        tx.delete(BLOBS, number);
    } else {
        let record = BLOBS.referred(&tx.state, number)?;
        let state = BlobState::Freed { position: FREED.bounds(&tx.state)?.next };
        tx.put(BLOBS, number, &BlobRecord { state, ..record });
        FREED.push(&mut tx.state, &freed)?;
        tx.counters.freed_bytes += freed.bytes;
    }
    Ok(())
}

/// Asks the leader to have the listed blobs deleted soon.
pub fn hurry(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    tx.counters.urgent_before = FREED.bounds(&tx.state)?.next;
    tx.counters.displaced_bytes = 0;
    Ok(())
}

/// Counts freed bytes that no user has deleted, and calls [`hurry`] when they are many.
pub fn count_waste(tx: &mut Transaction<'_>, bytes: u64) -> Result<(), StateError> {
    let (least, most) = DISPLACED_BYTES_PER_BACKUP.into_inner();
    tx.counters.displaced_bytes += bytes;
    let is_much =
        tx.counters.displaced_bytes >= (tx.counters.file_bytes / DISPLACED_PART_PER_BACKUP).clamp(least, most);
    if is_much { hurry(tx) } else { Ok(()) }
}

/// Returns the next blobs in the list of freed blobs that storage nodes can delete: those with numbers from `from` to
/// below `before`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn freed_blobs(view: &dyn StateReader, from: u64, before: u64) -> Result<FreedBlobs, StateError> {
    let rows = FREED.rows(view, from..before, FREED_BLOBS_PER_HEARTBEAT_MAX)?;
    let last = rows.last().filter(|_| rows.len() == FREED_BLOBS_PER_HEARTBEAT_MAX);
    let next = last.map_or(before.max(from), |(number, _)| number + 1);
    Ok(FreedBlobs { blobs: rows.iter().map(|(_, freed)| freed.blob).collect(), next })
}

/// Returns the number of bytes in the list of freed blobs from the number `from`, which storage nodes still have to delete.
/// Counts at most [`FREED_BLOBS_PER_HEARTBEAT_MAX`] blobs.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn listed_bytes(view: &dyn StateReader, from: u64) -> Result<u64, StateError> {
    let rows = FREED.rows(view, from..u64::MAX, FREED_BLOBS_PER_HEARTBEAT_MAX)?;
    Ok(rows.iter().map(|(_, freed)| freed.bytes).sum())
}

/// Deletes the groups of freed blobs, in the order of the list.
pub fn delete_groups(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    let mut room = FREED_GROUPS_PER_ENTRY_MAX;
    for (number, mut freed) in
        FREED.rows(&tx.state, tx.counters.next_deletable..u64::MAX, FREED_GROUPS_PER_ENTRY_MAX as usize)?
    {
        let deleted = freed.groups.min(room);
        let record = BLOBS.referred(&tx.state, freed.blob.number)?;
        for _ in 0..deleted {
            freed.groups -= 1;
            tx.delete_group(freed.blob.number, GroupIndex(freed.groups), record.copies())?;
        }
        room -= deleted;
        FREED.replace(&mut tx.state, number, &freed);
        if freed.groups > 0 {
            break;
        }
        tx.counters.next_deletable = number + 1;
    }
    Ok(room < FREED_GROUPS_PER_ENTRY_MAX)
}

/// Removes blobs from the list that all storage nodes have deleted.
pub fn forget_deleted(tx: &mut Transaction<'_>, deleted_before: u64) -> Result<bool, MetadataError> {
    let end = deleted_before.min(tx.counters.next_deletable);
    let rows = FREED.rows(&tx.state, 0..end, FREED_GROUPS_PER_ENTRY_MAX as usize)?;
    for (number, freed) in &rows {
        FREED.pop(&mut tx.state, *number)?;
        tx.delete(BLOBS, freed.blob.number);
        tx.counters.freed_bytes = tx.counters.freed_bytes.saturating_sub(freed.bytes);
    }
    Ok(!rows.is_empty())
}
