//! Group commit: records that were completed while the disk was busy become durable together.
//!
//! A flush takes all waiting records, writes their last pieces, syncs each of their segments once (and the directory, if a
//! segment is new), adds the records to the index, and then replies to their writers. After a failed fdatasync the content of
//! the disk is unknown, so the store accepts no more work.

use super::StoreError;
use super::index::{IndexedRecord, Location};
use super::piece::Piece;
use super::record::Header;
use super::records::StoredRecords;
use super::segment::Segment;
use super::write_claims::WriteClaim;
use crate::batcher::{BatchWaits, Batcher};
use crate::disk::buffer::DIRECT_BYTES_MIN;
use crate::disk::is_unreadable;
use dfs_core::checksum::Digest;
use dfs_core::task::TaskName;
use dfs_transport::gauge::Gauge;
use dfs_transport::world::Worker;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Semaphore, oneshot};

/// Maximum number of write jobs that wait for the disk. This limits memory: each job contains a few hundred KiB of
/// payload.
const WRITE_JOBS_MAX: usize = 64;

/// The two *workers* of a chunk store, threads that run jobs one after the other, and the work that waits for them.
pub struct WriteWorkers {
    pub stored: Arc<StoredRecords>,
    /// Writes payload into segments.
    pub writes: Worker,
    pub write_permits: Arc<Semaphore>,
    /// Makes payload durable, and changes the index.
    pub flushes: Worker,
    /// Complete records that wait for the next flush.
    pub sealed: Batcher<Sealed>,
    /// The sequence number of the next record, which its header and trailer both contain. Starts at a random number.
    pub next_sequence: AtomicU64,
    /// The jobs that begin a write, and have not ended.
    pub beginnings: Gauge,
}

/// A record that is written except for its last piece, and not durable yet.
pub struct Sealed {
    pub region: Region,
    pub claim: WriteClaim,
    pub last: Piece,
    pub header: Header,
    /// The damaged record of the same chunk that this record replaces, if there is one.
    pub replaces: Option<Location>,
    pub checksum: Digest,
    pub done: oneshot::Sender<Result<(), StoreError>>,
}

impl Sealed {
    /// Ends the write of a record: lets other writers write the same chunk, and then reports `outcome` to the writer.
    fn complete(self, outcome: Result<(), StoreError>) {
        drop((self.region, self.claim));
        let _ = self.done.send(outcome);
    }
}

impl WriteWorkers {
    pub fn new(stored: Arc<StoredRecords>, first_sequence: u64) -> WriteWorkers {
        WriteWorkers {
            writes: stored.scope.worker(TaskName::ChunkWrites),
            write_permits: Arc::new(Semaphore::new(WRITE_JOBS_MAX)),
            flushes: stored.scope.worker(TaskName::ChunkFlushes),
            sealed: Batcher::new(&stored.scope, BatchWaits::BACK_TO_BACK),
            next_sequence: AtomicU64::new(first_sequence),
            beginnings: Gauge::default(),
            stored,
        }
    }

    /// Writes pieces of records one after the other, starting at `offset`. Blocks the thread.
    pub fn write(&self, segment: &Segment, offset: u64, pieces: &[IoSlice<'_>]) -> Result<(), StoreError> {
        if self.stored.health.writes_closed.load(Ordering::Acquire) {
            return Err(StoreError::Stopping);
        }
        segment.file.write_at(offset, pieces).map_err(|error| {
            if is_unreadable(&error) {
                return self.stored.health.fail(&error, "write a chunk");
            }
            tracing::warn!(%error, segment = segment.number, "a chunk could not be written");
            StoreError::of_write(&error)
        })
    }

    /// Queues a record for the next flush.
    pub fn enqueue(self: &Arc<Self>, sealed: Sealed) {
        let workers = self.clone();
        self.sealed.add(sealed, async move |batch| {
            let outcomes = workers.flushes.clone().run(move || workers.write_and_flush(batch)).await;
            outcomes.into_iter().flatten().for_each(|(sealed, outcome)| sealed.complete(outcome));
        });
    }

    fn write_and_flush(&self, mut batch: Vec<Sealed>) -> Vec<(Sealed, Result<(), StoreError>)> {
        batch.sort_by_key(|sealed| sealed.header.position);
        let write = |run: &[Sealed]| {
            let pieces: Vec<IoSlice<'_>> = run.iter().map(|sealed| IoSlice::new(&sealed.last.buffer)).collect();
            vec![self.write(&run[0].region.segment, run[0].last.offset, &pieces); run.len()]
        };
        let writes: Vec<_> = batch.chunk_by(Sealed::shares_write_with).flat_map(write).collect();
        let (written, mut outcomes): (Vec<_>, Vec<_>) =
            batch.into_iter().zip(writes).partition(|(_, write)| write.is_ok());
        let mut written: Vec<Sealed> = written.into_iter().map(|(sealed, _)| sealed).collect();
        if !written.is_empty() {
            written.iter_mut().for_each(|sealed| sealed.region.keep());
            let flushed = self.flush(&written);
            outcomes.extend(written.into_iter().map(|sealed| (sealed, flushed)));
        }
        outcomes
    }

    fn flush(&self, batch: &[Sealed]) -> Result<(), StoreError> {
        let synced = if self.stored.health.is_failed() {
            Err(StoreError::Failed)
        } else {
            self.sync(batch).map_err(|error| self.stored.health.fail(&error, "make chunks durable"))
        };
        if synced.is_err() {
            batch.iter().for_each(Sealed::disown);
            return synced;
        }
        let replaced =
            |sealed: &Sealed| sealed.replaces.map(|location| IndexedRecord { key: sealed.header.key, location });
        let replaced: Vec<IndexedRecord> = batch.iter().filter_map(replaced).collect();
        let mut totals = *self.stored.totals.lock();
        replaced.iter().for_each(|damaged| totals.subtract(&damaged.location.layout));
        batch.iter().for_each(|sealed| totals.add(sealed.header.position, &sealed.header.layout));
        self.stored
            .index
            .commit(batch.iter().map(|sealed| (sealed.header.key, sealed.location())), &replaced, &totals)
            .map_err(|error| self.stored.health.fail(&error, "enter chunks into the index"))?;
        *self.stored.totals.lock() = totals;
        for sealed in batch {
            self.stored.damaged.remove(&sealed.header.key);
        }
        let bytes = batch.iter().map(|sealed| sealed.header.layout.record_length).sum();
        self.stored.unsaved_bytes.fetch_add(bytes, Ordering::AcqRel);
        if replaced.is_empty() { Ok(()) } else { self.stored.close_holes(replaced) }
    }

    fn sync(&self, batch: &[Sealed]) -> io::Result<()> {
        let segments: BTreeMap<u32, _> =
            batch.iter().map(|sealed| (sealed.region.segment.number, &sealed.region.segment)).collect();
        segments.values().try_for_each(|segment| segment.file.sync_data())?;
        self.stored.segments.sync_names(segments.values().copied())
    }
}

impl Sealed {
    /// Returns true if the last pieces of two records are side by side, and too small for direct IO.
    fn shares_write_with(&self, next: &Sealed) -> bool {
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

    /// Marks a record as invalid on the disk, if possible, because its fdatasync failed. Its data may be only in the
    /// page cache, where the next process would find it and consider it durable.
    fn disown(&self) {
        let _ = self.region.segment.invalidate(&self.header);
    }
}

/// The region of a segment that is reserved for a record. If the record is abandoned, frees the space of the region.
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
    /// Returns the region of the record that has this header.
    pub fn new(workers: Arc<WriteWorkers>, segment: Arc<Segment>, header: &Header) -> Region {
        let (offset, length) = (header.position.offset, header.layout.record_length);
        Region { workers, segment, offset, length, is_abandoned: true }
    }

    /// Keeps the region, because it contains a complete record.
    pub fn keep(&mut self) {
        self.is_abandoned = false;
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        if !self.is_abandoned {
            return;
        }
        // The next checkpoint lets a restart skip the region, like a region with a record.
        self.workers.stored.unsaved_bytes.fetch_add(self.length, Ordering::AcqRel);
        let (workers, segment) = (self.workers.clone(), self.segment.clone());
        let range = self.offset..self.offset + self.length;
        // The writes worker may still have writes of the record. The flushes worker can wait for the disk: file systems
        // write what is cached of a range before they free it.
        self.workers.writes.post(
            || (),
            move |()| {
                let freeing = workers.stored.clone();
                workers.flushes.post(move || freeing.free_region(&segment, range), drop);
            },
        );
    }
}
