//! Moves records out of segments that are mostly unused, on file systems that cannot free parts of
//! a file.
//!
//! A record moves by being written again, like a record that replaces a damaged one. When the last
//! record has left a segment, its file is removed.

use super::flush::WriteWorkers;
use super::index::IndexedRecord;
use super::reader::ChunkReader;
use super::record::Position;
use super::records::StoredRecords;
use super::scan::{Scan, ScanItem};
use super::writer::ChunkWriter;
use super::{StoreError, WritePurpose, scope_blocking};
use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval at which the store looks for a segment that is mostly unused.
const INTERVAL: Duration = Duration::from_secs(30);
/// Maximum speed at which records are moved, in bytes per second.
const BYTES_PER_SECOND: u64 = 32 * 1024 * 1024;

/// Compaction closes a mostly unused last segment only if it has at least this many bytes.
const TAIL_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// A disk counts as full if uploads have fewer free bytes than this.
const FULL_BELOW_BYTES: u64 = 16 * 1024 * 1024;

/// The used bytes of each segment that cannot be emptied now, by segment number.
///
/// Compaction retries such a segment when its used bytes change.
pub type StuckSegments = BTreeMap<u32, u64>;

/// A mostly unused segment. Candidates are ordered by their used bytes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    used_bytes: u64,
    number: u32,
}

/// Background task of a chunk store: moves the records out of segments that are mostly unused.
pub async fn compact(workers: Weak<WriteWorkers>) -> ! {
    let mut stuck = StuckSegments::new();
    let mut has_probed = false;

    loop {
        sleep(INTERVAL).await;
        // If the store was dropped, wait to be aborted: this task must never return.
        let Some(workers) = workers.upgrade() else { pending().await };
        let stored = &workers.stored;

        // Find out once whether the file system can punch holes into files.
        if !has_probed {
            let stored_for_job = stored.clone();
            let probe = scope_blocking(&stored.scope, move || {
                stored_for_job.segments.probe_holes().map_err(unreadable)
            });
            has_probed = probe.await.is_ok();
        }

        // `keeps_holes` means that the file system cannot free parts of a file. Only then do
        // deleted records still use space, and need compaction.
        if stored.segments.keeps_holes()
            && stored.data_key().is_ok()
            && let Err(error) = compact_next(&workers, &mut stuck).await
        {
            tracing::warn!(%error, "cannot move the records of a segment that is mostly unused");
        }
    }
}

/// Moves the records out of the least used segment, if that frees enough space.
///
/// Returns false if there is no such segment. A segment that cannot be emptied is added to `stuck`,
/// so that later calls skip it. Fails if the disk has no free space for the records.
pub async fn compact_next(
    workers: &Arc<WriteWorkers>,
    stuck: &mut StuckSegments,
) -> Result<bool, StoreError> {
    let stored = &workers.stored;
    let stored_for_job = stored.clone();
    let stuck_segments = stuck.clone();
    let find = move || least_used_segment(&stored_for_job, &stuck_segments);
    let Some(Candidate { used_bytes, number }) = scope_blocking(&stored.scope, find).await? else {
        return Ok(false);
    };

    // Assume that the segment is stuck, so that it is not picked again unless its used bytes
    // change. A lack of space or a failed move undoes this below, to allow a retry.
    stuck.insert(number, used_bytes);
    let stored_for_job = stored.clone();
    let records =
        scope_blocking(&stored.scope, move || records_in(&stored_for_job, number)).await?;
    let movable_bytes: u64 =
        records.iter().map(|record| record.location.layout.record_length).sum();

    // A damaged record cannot move and keeps the file alive, so moving the rest would free nothing.
    if movable_bytes < used_bytes {
        return Ok(true);
    }

    // All records must fit at once, because the old file is removed only after the last has moved.
    if !stored.allocator.space.has_space(movable_bytes, WritePurpose::Compaction) {
        stuck.remove(&number);
        return Err(StoreError::Full);
    }

    tracing::info!(
        segment = number,
        records = records.len(),
        "moving the records of a segment that is mostly unused"
    );
    for record in records {
        match move_record(workers, &record).await {
            // A deleted record needs no move.
            Ok(()) | Err(StoreError::Missing) => {}
            Err(error) => {
                stuck.remove(&number);
                return Err(error);
            }
        }

        // Limit the rate, to leave disk bandwidth for clients.
        sleep(Duration::from_secs(record.location.layout.record_length) / BYTES_PER_SECOND as u32)
            .await;
    }

    Ok(true)
}

/// Copies a record (a stored chunk) to the end of the last segment. The copy replaces the original.
pub async fn move_record(
    workers: &Arc<WriteWorkers>,
    record: &IndexedRecord,
) -> Result<(), StoreError> {
    let stored = &workers.stored;
    let IndexedRecord { key, location } = *record;
    let claim = stored.claims.claim(key).ok_or(StoreError::WriteInProgress)?;

    // On a blocking thread, open the original and reserve space for the copy.
    let stored_for_job = stored.clone();
    let workers = workers.clone();
    let now = Instant::now();
    let open = move || {
        let reader = ChunkReader::open(stored_for_job.clone(), key)?;

        // The record may have been deleted, replaced or found damaged since the scan.
        let current_location = stored_for_job
            .index
            .get(&key)
            .map_err(|error| stored_for_job.health.fail(&error, "read the index"))?;
        if current_location != Some(location) {
            return Err(StoreError::Missing);
        }
        if stored_for_job.damaged.contains(&key, &location) {
            return Err(StoreError::Damaged);
        }

        let length = location.layout.payload_length;
        let writer = ChunkWriter::reserve(
            &workers,
            claim,
            length,
            current_location,
            WritePurpose::Compaction,
            now,
        )?;
        Ok((reader, writer))
    };
    let (reader, mut writer) = scope_blocking(&stored.scope, open).await?;

    let mut offset = 0;
    let length = location.layout.payload_length;
    while offset < length {
        let piece = reader.read(offset, length).await?;
        offset += piece.len() as u32;
        writer.write(piece).await?;
    }

    writer.finish(reader.sums()).await
}

fn unreadable(error: io::Error) -> StoreError {
    StoreError::Unreadable(error.kind())
}

/// Returns true if more than half of a segment is unused, or more than a quarter on a full disk.
fn is_worth_compacting(used: u64, length: u64, is_disk_full: bool) -> bool {
    let unused_part = if is_disk_full { 4 } else { 2 };
    length.saturating_sub(used).saturating_mul(unused_part) > length
}

/// Returns the segment with the fewest used bytes among those that are worth compacting.
///
/// Skips `stuck` segments, which compaction failed to empty, until their usage changes. Also skips
/// segments that may have writes in progress. Blocks the thread.
fn least_used_segment(
    stored: &StoredRecords,
    stuck: &StuckSegments,
) -> Result<Option<Candidate>, StoreError> {
    // All writes before the `settled` position have finished.
    let first_active_segment = stored.settled().segment;
    let uses = stored
        .index
        .segment_uses()
        .map_err(|error| stored.health.fail(&error, "read the index"))?;

    let is_disk_full = !stored.allocator.space.has_space(FULL_BELOW_BYTES, WritePurpose::Upload);
    let mut candidates = Vec::new();
    for (&number, usage) in &uses {
        if number >= first_active_segment || stuck.get(&number) == Some(&usage.bytes) {
            continue;
        }

        // If the file is missing, its chunks are lost and cannot move.
        let length = stored.segments.final_length(number).unwrap_or(0);
        if is_worth_compacting(usage.bytes, length, is_disk_full) {
            candidates.push(Candidate { used_bytes: usage.bytes, number });
        }
    }

    // Close the last segment if it is worth compacting, so that a later round can do so.
    let mut tail = stored.allocator.tail.lock();
    let Position { segment, offset } = tail.position();
    if offset >= TAIL_BYTES_MIN
        && uses
            .get(&segment)
            .is_some_and(|usage| is_worth_compacting(usage.bytes, offset, is_disk_full))
    {
        tail.end_segment();
    }

    Ok(candidates.into_iter().min())
}

/// Returns a segment's records that are indexed and undamaged. Blocks the thread.
fn records_in(stored: &StoredRecords, number: u32) -> Result<Vec<IndexedRecord>, StoreError> {
    let segment = stored.segments.get(number).map_err(unreadable)?;
    let mut scan = Scan::new(&*segment.file, stored.owner, Position { segment: number, offset: 0 })
        .map_err(unreadable)?;

    let mut records = Vec::new();
    loop {
        match scan.step().map_err(unreadable)? {
            ScanItem::Record(key, location) => {
                let indexed_location = stored
                    .index
                    .get(&key)
                    .map_err(|error| stored.health.fail(&error, "read the index"))?;
                if indexed_location == Some(location) && !stored.damaged.contains(&key, &location) {
                    records.push(IndexedRecord { key, location });
                }
            }
            ScanItem::End { .. } => return Ok(records),
            // Skip broken records, and records that are marked as invalid.
            ScanItem::Broken(..) | ScanItem::Dead(_) => {}
        }
    }
}
