//! Moves records out of segments that are mostly unused, on file systems that cannot free parts of a file.
//!
//! A record moves by being written again, like a record that replaces a damaged one. When the last record has left a
//! segment, its file is removed.

use super::flush::WriteWorkers;
use super::index::IndexedRecord;
use super::reader::ChunkReader;
use super::record::Position;
use super::records::StoredRecords;
use super::scan::{Found, Scan};
use super::writer::ChunkWriter;
use super::{StoreError, scope_blocking};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval at which the store looks for a segment that is mostly unused.
const INTERVAL: Duration = Duration::from_secs(30);
/// Maximum speed at which records are moved, in bytes per second.
const BYTES_PER_SECOND: u64 = 32 * 1024 * 1024;

/// Minimum size of the last segment at which it can end early, in bytes.
const TAIL_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// Segments that cannot be emptied now, each with its used bytes. They are looked at again when that number changes.
pub type StuckSegments = BTreeMap<u32, u64>;

/// Background task of a chunk store: moves the records out of segments that are mostly unused.
pub async fn compact(workers: Weak<WriteWorkers>) -> Infallible {
    let mut stuck = StuckSegments::new();
    let mut has_probed = false;
    loop {
        sleep(INTERVAL).await;
        let Some(workers) = workers.upgrade() else { return pending().await };
        let stored = &workers.stored;
        if !has_probed {
            let probing = stored.clone();
            let probed = scope_blocking(&stored.scope, move || probing.segments.probe_holes().map_err(unreadable));
            has_probed = probed.await.is_ok();
        }
        if stored.segments.keeps_holes()
            && let Err(error) = compact_next(&workers, &mut stuck).await
        {
            tracing::warn!(%error, "cannot move the records of a segment that is mostly unused");
        }
    }
}

/// Moves the records out of the least used segment, if they use less than half of it and there is room for them. Returns
/// false if there is no such segment.
pub async fn compact_next(workers: &Arc<WriteWorkers>, stuck: &mut StuckSegments) -> Result<bool, StoreError> {
    let stored = &workers.stored;
    let (finding, skipped) = (stored.clone(), stuck.clone());
    let find = move || least_used_segment(&finding, &skipped);
    let Some((number, used)) = scope_blocking(&stored.scope, find).await? else { return Ok(false) };
    // Until the records have moved, the segment is not tried again.
    stuck.insert(number, used);
    let reading = stored.clone();
    let records = scope_blocking(&stored.scope, move || records_in(&reading, number)).await?;
    let bytes: u64 = records.iter().map(|record| record.location.layout.record_length).sum();
    // Moving the others frees nothing if one record is damaged and has to stay.
    if bytes < used {
        return Ok(true);
    }
    // The old place becomes free only when all records have moved.
    if !stored.allocator.space.has_space(bytes, true) {
        stuck.remove(&number);
        return Err(StoreError::Full);
    }
    tracing::info!(segment = number, records = records.len(), "moving the records of a segment that is mostly unused");
    for record in records {
        match move_record(workers, &record).await {
            // A deleted record needs no move.
            Ok(()) | Err(StoreError::Missing) => {}
            Err(error) => {
                stuck.remove(&number);
                return Err(error);
            }
        }
        sleep(Duration::from_secs(record.location.layout.record_length) / BYTES_PER_SECOND as u32).await;
    }
    Ok(true)
}

/// Writes a record again.
async fn move_record(workers: &Arc<WriteWorkers>, record: &IndexedRecord) -> Result<(), StoreError> {
    let stored = &workers.stored;
    let IndexedRecord { key, location } = *record;
    let Some(claim) = stored.claims.claim(key) else { return Err(StoreError::WriteInProgress) };
    let (opening, workers, now) = (stored.clone(), workers.clone(), Instant::now());
    let open = move || {
        let reader = ChunkReader::open(opening.clone(), key)?;
        let present = opening.index.get(&key).map_err(|error| opening.health.fail(&error, "read the index"))?;
        if present != Some(location) {
            return Err(StoreError::Missing);
        }
        if opening.damaged.contains(&key, &location) {
            return Err(StoreError::Damaged);
        }
        Ok((reader, ChunkWriter::reserve(&workers, claim, location.layout.payload_length, present, true, now)?))
    };
    let (reader, mut writer) = scope_blocking(&stored.scope, open).await?;
    let (mut from, length) = (0, location.layout.payload_length);
    while from < length {
        let piece = reader.read(from, length).await?;
        from += piece.len() as u32;
        writer.write(piece).await?;
    }
    writer.seal(reader.sums()).await
}

fn unreadable(error: io::Error) -> StoreError {
    StoreError::Unreadable(error.kind())
}

fn is_mostly_unused(used: u64, length: u64) -> bool {
    used.saturating_mul(2) < length
}

/// Returns the segment with the fewest used bytes, if they are less than half of it, and the number of these bytes.
/// Leaves out segments with unfinished records, and those in `stuck`. Blocks the thread.
fn least_used_segment(stored: &StoredRecords, stuck: &StuckSegments) -> Result<Option<(u32, u64)>, StoreError> {
    let end = stored.settled().segment;
    let uses = stored.index.segment_uses().map_err(|error| stored.health.fail(&error, "read the index"))?;
    let uses: BTreeMap<u32, u64> = uses.into_iter().map(|(number, used)| (number, used.bytes)).collect();
    let mut candidates = Vec::new();
    for (number, used) in uses.iter().filter(|(number, used)| **number < end && stuck.get(number) != Some(*used)) {
        // If the file is missing, its chunks are lost and cannot move.
        let length = stored.segments.get(*number).and_then(|segment| segment.file.length()).unwrap_or(0);
        if is_mostly_unused(*used, length) {
            candidates.push((*used, *number));
        }
    }
    // The last segment is next once it has ended.
    let mut tail = stored.allocator.tail.lock();
    let Position { segment, offset } = tail.position();
    if offset >= TAIL_BYTES_MIN && uses.get(&segment).is_some_and(|used| is_mostly_unused(*used, offset)) {
        tail.end_segment();
    }
    Ok(candidates.into_iter().min().map(|(used, number)| (number, used)))
}

/// Returns the indexed records of a segment. Blocks the thread.
fn records_in(stored: &StoredRecords, number: u32) -> Result<Vec<IndexedRecord>, StoreError> {
    let segment = stored.segments.get(number).map_err(unreadable)?;
    let mut scan =
        Scan::new(&*segment.file, stored.owner, Position { segment: number, offset: 0 }).map_err(unreadable)?;
    let mut records = Vec::new();
    loop {
        match scan.step().map_err(unreadable)? {
            Found::Record(key, location) => {
                let present = stored.index.get(&key).map_err(|error| stored.health.fail(&error, "read the index"))?;
                if present == Some(location) && !stored.damaged.contains(&key, &location) {
                    records.push(IndexedRecord { key, location });
                }
            }
            Found::End { .. } => return Ok(records),
            Found::Broken(..) | Found::Dead(_) => {}
        }
    }
}
