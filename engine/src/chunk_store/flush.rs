//! Group commit: records that were completed while the disk was busy become durable together.
//!
//! A flush takes all waiting records, writes their last pieces, syncs each of their segments once
//! (and the directory, if a segment is new), adds the records to the index, and then replies to
//! their writers. After a failed fdatasync the content of the disk is unknown, so the store accepts
//! no more work.

use super::StoreError;
use super::index::{IndexedRecord, Location};
use super::piece::Piece;
use super::record::Header;
use super::record::StoredChecksum;
use super::records::StoredRecords;
use super::segment::Segment;
use super::write_claims::WriteClaim;
use crate::batcher::{BatchWaits, Batcher};
use crate::disk::buffer::DIRECT_BYTES_MIN;
use crate::disk::is_unreadable;
use dfs_core::types::task::TaskName;
use dfs_transport::gauge::Gauge;
use dfs_transport::world::Worker;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Semaphore, oneshot};

/// Maximum number of write jobs that wait for the disk.
///
/// This bounds memory use, because each job holds a few hundred KiB of payload.
const WRITE_JOBS_MAX: usize = 64;

/// A chunk store's two worker threads, and the work that is queued for them.
pub struct WriteWorkers {
    pub stored: Arc<StoredRecords>,
    /// Writes payload into segments.
    pub writes: Worker,
    /// Limits the jobs of the write worker to [`WRITE_JOBS_MAX`].
    pub write_permits: Arc<Semaphore>,
    /// Makes payload durable, and changes the index.
    pub flushes: Worker,
    /// Complete records that wait for the next flush.
    pub finished: Batcher<FinishedRecord>,
    /// The sequence number of the next record, which its header and trailer both contain. Starts at
    /// a random number.
    pub next_sequence: AtomicU64,
    /// Counts the running calls of `ChunkWriter::begin`, for the hang detector.
    pub starting_writes: Gauge,
    /// Bytes that small syncs have made durable since the last large sync or zero fill.
    pub small_sync_bytes: AtomicU64,
}

/// A record that is written except for its last piece, and not durable yet.
pub struct FinishedRecord {
    pub region: Region,
    pub claim: WriteClaim,
    /// The record's last buffer, which is still to be written and contains the trailer.
    pub last: Piece,
    pub header: Header,
    /// The damaged record of the same chunk that this record replaces, if there is one.
    pub replaces: Option<Location>,
    pub checksum: StoredChecksum,
    /// Reports the outcome of the flush to the writer.
    pub done: oneshot::Sender<Result<(), StoreError>>,
}

impl FinishedRecord {
    /// Releases the record's segment region and write lock, and then reports `outcome` to the
    /// writer.
    fn complete(self, outcome: Result<(), StoreError>) {
        drop(self.region);
        drop(self.claim);
        let _ = self.done.send(outcome);
    }
}

impl WriteWorkers {
    pub fn new(stored: Arc<StoredRecords>, first_sequence: u64) -> WriteWorkers {
        WriteWorkers {
            writes: stored.scope.worker(TaskName::ChunkWrites),
            write_permits: Arc::new(Semaphore::new(WRITE_JOBS_MAX)),
            flushes: stored.scope.worker(TaskName::ChunkFlushes),
            finished: Batcher::new(&stored.scope, BatchWaits::BACK_TO_BACK),
            next_sequence: AtomicU64::new(first_sequence),
            starting_writes: Gauge::default(),
            small_sync_bytes: AtomicU64::new(0),
            stored,
        }
    }

    /// Writes the buffers `pieces` contiguously into a segment file at `offset`. Blocks the thread.
    pub fn write(
        &self,
        segment: &Segment,
        offset: u64,
        pieces: &[IoSlice<'_>],
    ) -> Result<(), StoreError> {
        if self.stored.health.writes_closed.load(Ordering::Acquire) {
            return Err(StoreError::Stopping);
        }

        segment.file.write_at(offset, pieces).map_err(|error| {
            // `EIO` stops the whole store. Other errors, such as a full disk, fail only this write.
            if is_unreadable(&error) {
                return self.stored.health.fail(&error, "write a chunk");
            }
            tracing::warn!(%error, segment = segment.number, "a chunk could not be written");
            StoreError::of_write(&error)
        })
    }

    /// Queues a record for the next group commit, which reports the outcome to the record's writer.
    pub fn enqueue(self: &Arc<Self>, record: FinishedRecord) {
        let workers = self.clone();
        self.finished.add(record, async move |batch: Vec<FinishedRecord>| {
            let bytes = batch.iter().map(|record| record.region.length).sum();
            let workers_for_job = workers.clone();
            let outcomes =
                workers.flushes.run(move || workers_for_job.write_and_flush(batch)).await;

            // A fill starts now, while a lone writer is busy with its commit.
            workers.count_sync(bytes);

            // If the worker was killed, there are no outcomes, and the writers see their channels
            // close.
            for (record, outcome) in outcomes.into_iter().flatten() {
                record.complete(outcome);
            }
        });
    }

    /// Writes each record's final buffer, and makes the whole batch durable.
    ///
    /// Returns each record with its outcome.
    fn write_and_flush(
        &self,
        mut batch: Vec<FinishedRecord>,
    ) -> Vec<(FinishedRecord, Result<(), StoreError>)> {
        // Sort by position, so that adjacent small pieces can share one write.
        batch.sort_by_key(|record| record.header.position);
        let mut write_results = Vec::with_capacity(batch.len());
        for run in batch.chunk_by(FinishedRecord::shares_write_with) {
            let pieces: Vec<IoSlice<'_>> =
                run.iter().map(|record| IoSlice::new(&record.last.buffer)).collect();
            let result = self.write(&run[0].region.segment, run[0].last.offset, &pieces);
            write_results.extend(std::iter::repeat_n(result, run.len()));
        }

        // A failed write affects only its own records. The others are still flushed.
        let mut outcomes = Vec::new();
        let mut written_records = Vec::new();
        for (mut record, result) in batch.into_iter().zip(write_results) {
            if result.is_ok() {
                // Keep the record's disk space, which dropping the region would otherwise free.
                record.region.keep();
                written_records.push(record);
            } else {
                outcomes.push((record, result));
            }
        }

        if !written_records.is_empty() {
            let result = self.flush(&written_records);
            outcomes.extend(written_records.into_iter().map(|record| (record, result)));
        }
        outcomes
    }

    /// Makes fully written records durable, and then adds them to the index.
    fn flush(&self, batch: &[FinishedRecord]) -> Result<(), StoreError> {
        let sync_result = if self.stored.health.is_failed() {
            Err(StoreError::Failed)
        } else {
            self.sync(batch).map_err(|error| self.stored.health.fail(&error, "make chunks durable"))
        };
        if sync_result.is_err() {
            // Mark the records as invalid. Otherwise a restarted process could find them in the
            // page cache, and mistake them for durable ones.
            for record in batch {
                record.invalidate();
            }
            return sync_result;
        }

        self.add_to_index(batch)
    }

    /// Adds durable records to the index, and frees the records that they replace.
    fn add_to_index(&self, batch: &[FinishedRecord]) -> Result<(), StoreError> {
        let old_records: Vec<IndexedRecord> = batch
            .iter()
            .filter_map(|record| {
                record.replaces.map(|location| IndexedRecord { key: record.header.key, location })
            })
            .collect();

        let mut totals = *self.stored.totals.lock();
        for record in &old_records {
            totals.subtract(&record.location.layout);
        }
        for record in batch {
            totals.add(record.header.position, &record.header.layout);
        }

        self.stored
            .index
            .commit(
                batch.iter().map(|record| (record.header.key, record.location())),
                &old_records,
                &totals,
            )
            .map_err(|error| self.stored.health.fail(&error, "add chunks to the index"))?;
        *self.stored.totals.lock() = totals;

        // A new record supersedes any damaged one, and its bytes count towards the next checkpoint.
        for record in batch {
            self.stored.damaged.remove(&record.header.key);
        }
        let bytes = batch.iter().map(|record| record.header.layout.record_length).sum();
        self.stored.unsaved_bytes.fetch_add(bytes, Ordering::AcqRel);

        // Free the disk space of the replaced records.
        if old_records.is_empty() { Ok(()) } else { self.stored.close_holes(old_records) }
    }

    /// Syncs each segment of the batch once, and the directory if a segment is new.
    fn sync(&self, batch: &[FinishedRecord]) -> io::Result<()> {
        let segments: BTreeMap<u32, _> = batch
            .iter()
            .map(|record| (record.region.segment.number, &record.region.segment))
            .collect();
        for segment in segments.values() {
            segment.file.sync_data()?;
        }

        self.stored.segments.sync_names(segments.values().copied())
    }
}

impl FinishedRecord {
    /// Returns true if the final buffers of two records can be written with one system call.
    ///
    /// The buffers must be adjacent in the same segment, and both too small for direct IO.
    fn shares_write_with(&self, next: &FinishedRecord) -> bool {
        self.region.segment.number == next.region.segment.number
            && self.last.offset + self.last.buffer.len() as u64 == next.last.offset
            && self.last.buffer.len().max(next.last.buffer.len()) < DIRECT_BYTES_MIN
    }

    fn location(&self) -> Location {
        Location {
            position: self.header.position,
            layout: self.header.layout,
            sequence: self.header.sequence,
            checksum: self.checksum,
        }
    }

    /// Tries to mark the record as invalid on disk, after its fdatasync failed.
    ///
    /// The data may be only in the page cache, where the next process would find it and consider it
    /// durable.
    fn invalidate(&self) {
        let _ = self.region.segment.invalidate(&self.header);
    }
}

/// The part of a segment that is reserved for one record.
///
/// Dropping the region frees its disk space, unless [`Region::keep`] was called.
pub struct Region {
    workers: Arc<WriteWorkers>,
    pub segment: Arc<Segment>,
    /// Offset of the region in the segment file, in bytes.
    offset: u64,
    /// Length of the region in bytes.
    length: u64,
    is_abandoned: bool,
}

impl Region {
    /// Returns a guard for the part of `segment` that is reserved for the record with this header.
    ///
    /// It counts as abandoned, and is freed on drop, until [`Region::keep`] is called.
    pub fn new(workers: Arc<WriteWorkers>, segment: Arc<Segment>, header: &Header) -> Region {
        let offset = header.position.offset;
        let length = header.layout.record_length;
        workers.stored.allocator.space.region_bytes.fetch_add(length, Ordering::Relaxed);
        Region { workers, segment, offset, length, is_abandoned: true }
    }

    /// Prevents the region's disk space from being freed on drop, because its record is complete.
    pub fn keep(&mut self) {
        self.is_abandoned = false;
    }
}

impl Drop for Region {
    /// Frees the disk space that was reserved for a record, if its write was abandoned.
    fn drop(&mut self) {
        self.workers.stored.allocator.space.region_bytes.fetch_sub(self.length, Ordering::Relaxed);
        if !self.is_abandoned {
            return;
        }

        // Add the region to the bytes that trigger the next index checkpoint. After that
        // checkpoint, a restart no longer scans it.
        self.workers.stored.unsaved_bytes.fetch_add(self.length, Ordering::AcqRel);

        let workers = self.workers.clone();
        let segment = self.segment.clone();
        let range = self.offset..self.offset + self.length;
        // Pass an empty job through the write worker first, because it may still have writes queued
        // for this region. Then free the region on the flush worker, which may block: file systems
        // write out a range's cached pages before they free it.
        self.workers.writes.post(
            || (),
            move |()| {
                let stored = workers.stored.clone();
                workers.flushes.post(move || stored.free_region(&segment, range), drop);
            },
        );
    }
}
