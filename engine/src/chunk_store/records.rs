//! The records of a chunk store: where they are, which are damaged, and which are being written.
//!
//! Readers, writers and background tasks share this state. Its own locks are held only for memory
//! access.

use super::allocator::Allocator;
use super::damaged::DamagedRecords;
use super::health::StoreHealth;
use super::holes::close_holes;
use super::index::{ChunkIndex as RecordIndex, IndexedRecord, Location, StopRecord, Totals};
use super::leaf_cache::LeafCache;
use super::lost::blank_tail;
use super::read_ahead::LongReads;
use super::reader::RecentReads;
use super::record::{Owner, Position, RecordKey};
use super::recovery::Recovered;
use super::sealed::DataKeyState;
use super::segment::{Segment, Segments};
use super::write_claims::WriteClaims;
use super::{StoreError, StoreSettings};
use crate::disk::{Disk, DiskLock, DiskSpace};
use crate::key_value::KeyValueError;
use dfs_core::limit::{CHUNK_BYTES_DEFAULT, CHUNKS_PER_GROUP};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::placement::class::DiskClass;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobId, ChunkId, ChunkIndex, Epoch, GroupIndex};
use dfs_core::wire::chunk::HeldChunk;
use dfs_metadata::repair::disk_scan::CleanStop;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Entropy, Scope};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use tokio::sync::watch;
use tokio::time::Instant;

/// The shared state of a chunk store: its segments, its index and the status of its records.
pub struct StoredRecords {
    pub scope: Scope,
    pub disk: Arc<dyn Disk>,
    pub owner: Owner,
    /// Whether records are encrypted, and with which key.
    pub key: watch::Sender<DataKeyState>,
    /// The source of the salts of encrypted records.
    pub entropy: Entropy,
    pub health: StoreHealth,
    pub allocator: Allocator,
    pub segments: Segments,
    pub index: RecordIndex,
    pub damaged: DamagedRecords,
    pub claims: WriteClaims,
    pub reads: ReadCounters,
    pub recent_reads: RecentReads,
    pub leaf_cache: LeafCache,
    /// The number and size of all records. Only the flush worker changes them.
    pub totals: Mutex<Totals>,
    /// Deleted records whose space could not be freed yet.
    pub open_holes: Mutex<Vec<IndexedRecord>>,
    /// The segments that may have become empty since the last checkpoint.
    pub shrunk_segments: Mutex<BTreeSet<u32>>,
    /// Present if the disk is an HDD.
    pub long_reads: Option<LongReads>,
    /// How the previous process stopped, until this one has registered.
    pub clean_stop: Mutex<Option<CleanStop>>,
    /// Bytes of records that were written since the last checkpoint of the index.
    pub unsaved_bytes: AtomicU64,
    /// The lock on the data directory. `None` once the store is closed.
    lock: Mutex<Option<DiskLock>>,
}

/// Counts a chunk store's reads and their outcomes.
#[derive(Default)]
pub struct ReadCounters {
    /// Number of chunks that are open for reading.
    pub open: AtomicU32,
    /// Number of chunks that were read completely and were intact.
    pub intact: AtomicU64,
    /// Number of chunks that reads have found damaged.
    pub damaged: AtomicU64,
    /// Number of reads for which the disk returned an error.
    pub errors: AtomicU64,
}

impl StoredRecords {
    /// Builds the chunk store's shared state from the result of its startup recovery.
    pub fn new(
        scope: Scope,
        disk: Arc<dyn Disk>,
        entropy: Entropy,
        recovered: Recovered,
        settings: &StoreSettings,
        now: Instant,
    ) -> StoredRecords {
        let Recovered {
            lock,
            identity,
            index,
            damaged,
            totals,
            open_holes,
            next_segment,
            empty_segments,
            clean_stop,
            ..
        } = recovered;
        let disk_class = settings.disk_class.unwrap_or_else(|| disk.class());
        let wrapped_key = identity.membership.and_then(|membership| membership.key.wrapped_key());
        let key = if wrapped_key.is_some() { DataKeyState::Waiting } else { DataKeyState::Plain };

        StoredRecords {
            owner: identity.owner,
            key: watch::Sender::new(key),
            entropy,
            health: StoreHealth::new(disk.clone()),
            allocator: Allocator::new(disk.clone(), settings, next_segment, now),
            segments: Segments::new(disk.clone()),
            index: index.with_cache(),
            damaged,
            claims: WriteClaims::default(),
            reads: ReadCounters::default(),
            recent_reads: RecentReads::default(),
            leaf_cache: LeafCache::default(),
            totals: Mutex::new(totals),
            open_holes: Mutex::new(open_holes),
            shrunk_segments: Mutex::new(empty_segments),
            long_reads: (disk_class == DiskClass::Hdd).then(LongReads::default),
            clean_stop: Mutex::new(clean_stop),
            unsaved_bytes: AtomicU64::new(0),
            lock: Mutex::new(Some(lock)),
            disk,
            scope,
        }
    }

    /// Returns the data key, or `None` if the store is not encrypted.
    ///
    /// # Errors
    /// [`StoreError::WaitingForKey`].
    pub fn data_key(&self) -> Result<Option<EncryptionKey>, StoreError> {
        match *self.key.borrow() {
            DataKeyState::Plain => Ok(None),
            DataKeyState::Waiting => Err(StoreError::WaitingForKey),
            DataKeyState::Unlocked(key) => Ok(Some(key)),
        }
    }

    /// Returns the checksum in a record's index entry.
    ///
    /// If its tag does not match, marks the record as damaged and returns `None`.
    pub fn checksum(
        &self,
        key: RecordKey,
        location: &Location,
    ) -> Result<Option<Digest>, StoreError> {
        let length = location.layout.payload_length;
        let checksum = location.checksum.open(&key, length, self.data_key()?);
        if checksum.is_none() {
            self.add_damaged(key, location);
        }
        Ok(checksum)
    }

    /// Returns the chunks of a placement group that this store holds durably, in ascending order.
    ///
    /// Omits chunks that are known to be damaged. Blocks the thread.
    pub fn held(
        &self,
        blob: BlobId,
        group: GroupIndex,
        epoch: Epoch,
    ) -> Result<Vec<HeldChunk>, StoreError> {
        let mut chunks = Vec::new();
        for slot in 0..CHUNKS_PER_GROUP {
            // A group whose chunk indexes would overflow cannot contain any chunks.
            let Some(first_index) = group.0.checked_mul(CHUNKS_PER_GROUP) else { break };
            let index = ChunkIndex(first_index + slot);
            let key = RecordKey { chunk: ChunkId { blob, index }, epoch };

            let location =
                self.index.get(&key).map_err(|error| self.health.fail(&error, "read the index"))?;
            if let Some(location) = location
                && !self.damaged.contains(&key, &location)
                && let Some(checksum) = self.checksum(key, &location)?
            {
                chunks.push(HeldChunk { index, length: location.layout.payload_length, checksum });
            }
        }
        Ok(chunks)
    }

    /// Returns true if the store has no record with this key, because it was deleted. Blocks the
    /// thread.
    pub fn is_deleted(&self, key: &RecordKey) -> bool {
        matches!(self.index.get(key), Ok(None))
    }

    /// Marks the record at `location` as damaged if `error` is [`StoreError::Damaged`].
    ///
    /// Does nothing if the record was replaced meanwhile. Blocks the thread.
    pub fn remember_if_damaged(&self, error: StoreError, key: RecordKey, location: &Location) {
        let is_current =
            || self.index.get(&key).is_ok_and(|entry| entry.as_ref() == Some(location));
        if error == StoreError::Damaged && is_current() {
            self.add_damaged(key, location);
        }
    }

    /// Marks the record at `location` as damaged. If that is news, increments `reads.damaged`, the
    /// number of damaged chunks that reads have found.
    pub fn add_damaged(&self, key: RecordKey, location: &Location) {
        self.leaf_cache.remove(&key);
        let is_new = self.damaged.add(key, location.sequence);
        self.reads.damaged.fetch_add(u64::from(is_new), Ordering::Relaxed);
    }

    /// Frees the disk space of `holes`, which are deleted or replaced records.
    ///
    /// Records that cannot be freed now are kept in `open_holes`, and the next deletion retries
    /// them.
    pub fn close_holes(&self, holes: Vec<IndexedRecord>) -> Result<(), StoreError> {
        for hole in &holes {
            self.leaf_cache.remove(&hole.key);
        }
        self.shrunk_segments.lock().extend(holes.iter().map(|hole| hole.location.position.segment));

        let remaining_holes = close_holes(&self.segments, &self.index, self.owner, holes)
            .map_err(|error| self.health.fail(&error, "free the space of deleted chunks"))?;
        self.open_holes.lock().extend(remaining_holes);
        Ok(())
    }

    /// Frees the region of a record that was never finished.
    pub fn free_region(&self, segment: &Segment, range: Range<u64>) {
        self.segments.free(segment, range);
        self.shrunk_segments.lock().insert(segment.number);
    }

    /// Returns the position before which all writes have finished.
    ///
    /// This is the start of the first region that is still being written, or else the end of the
    /// last segment. An index checkpoint may advance this far.
    pub fn settled(&self) -> Position {
        let tail = self.allocator.tail.lock();
        let end = tail.position();
        self.claims.first_region().map_or(end, |region| region.min(end))
    }

    /// Saves an index checkpoint, so that a restart scans only later records.
    ///
    /// Must run on the flush worker, which also adds records to the index.
    pub fn save_checkpoint(&self) -> Result<(), StoreError> {
        if self.health.is_failed() {
            return Err(StoreError::Failed);
        }

        let unsaved_bytes = self.unsaved_bytes.swap(0, Ordering::AcqRel);
        let checkpoint = self.settled();
        let last_segment = self.allocator.tail.lock().segment();

        // Sync the last segment, so that a power failure cannot leave it shorter than the
        // checkpoint. It may end with abandoned records, which no flush has synced.
        let sync_result = last_segment.iter().try_for_each(|segment| segment.file.sync_data());
        sync_result
            .and_then(|()| self.segments.sync_names(last_segment.iter()))
            .map_err(|error| self.health.fail(&error, "sync a segment"))?;

        // `save_checkpoint` syncs the index and then writes the new checkpoint without a sync. Only
        // the previous checkpoint is therefore durable, so remove empty segments only up to that
        // one.
        let save_result = self.index.checkpoint().and_then(|previous| {
            self.index.save_checkpoint(checkpoint)?;
            self.remove_empty_segments(previous.map_or(0, |previous| previous.segment))
        });
        save_result.map_err(|error| {
            self.unsaved_bytes.fetch_add(unsaved_bytes, Ordering::AcqRel);
            self.health.fail(&error, "save the index")
        })
    }

    /// Removes the empty segments whose number is below `checkpoint_segment`.
    ///
    /// The checkpoint must be durable, so that recovery does not expect these files after a power
    /// failure. Must run on the flush worker.
    fn remove_empty_segments(&self, checkpoint_segment: u32) -> Result<(), KeyValueError> {
        let candidates = std::mem::take(&mut *self.shrunk_segments.lock());
        let segments_with_holes: BTreeSet<u32> =
            self.open_holes.lock().iter().map(|hole| hole.location.position.segment).collect();

        // A segment with open holes becomes a candidate again when they are closed.
        for &number in candidates.difference(&segments_with_holes) {
            if self.index.segment_use(number)?.bytes > 0 {
                continue;
            }

            // Close the last segment if no write is running, so that a later call can remove it.
            let mut tail = self.allocator.tail.lock();
            let is_last = tail.segment().is_some_and(|last| last.number == number);
            if is_last && self.claims.first_region().is_none() {
                tail.end_segment();
            }
            drop(tail);

            if number >= checkpoint_segment {
                // Recovery may still expect this segment. Remove it after a later checkpoint.
                self.shrunk_segments.lock().insert(number);
            } else if let Err(error) = self.segments.remove(number)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(%error, segment = number, "cannot remove an empty segment");
                self.shrunk_segments.lock().insert(number);
            }
        }

        Ok(())
    }

    /// Saves the index and unlocks the data directory. Called once, when a closing store has
    /// finished all other work.
    pub fn finish(&self, clean_stop: Option<CleanStop>) {
        if self.save_checkpoint().is_ok() {
            // Release the last segment's preallocated space.
            self.allocator.tail.lock().trim();

            if let Some(stop) = clean_stop
                && let Err(error) = self.save_clean_stop(stop)
            {
                tracing::warn!(
                    %error,
                    "cannot record the shutdown; the next start will check the disk"
                );
            }
        }
        self.lock.lock().take();
    }

    fn save_clean_stop(&self, stop: CleanStop) -> Result<(), StoreError> {
        self.allocator.make_space_for_index()?;
        let blank_tail = blank_tail(&*self.disk, &self.index)?;
        Ok(self.index.save_stop(&StopRecord { stop, blank_tail })?)
    }

    /// Returns the load of the chunk store, which heartbeats report to the metadata leader.
    pub fn load(&self) -> StorageLoad {
        let totals = *self.totals.lock();
        let DiskSpace { capacity_bytes, available_bytes } = self.allocator.space.for_chunks();
        let disk_hangs = self.health.is_hanging();
        let is_waiting_for_key = self.data_key().is_err();

        StorageLoad {
            file_system: self.disk.file_system(),
            capacity_bytes,
            available_bytes,
            chunk_bytes: totals.bytes,
            chunk_count: totals.chunks,
            writes: u32::try_from(self.claims.writers()).unwrap_or(u32::MAX),
            reads: self.reads.open.load(Ordering::Relaxed),
            refuses_chunks: self.health.check().is_err()
                || disk_hangs
                || is_waiting_for_key
                || available_bytes < u64::from(CHUNK_BYTES_DEFAULT),
            disk_hangs,
            is_waiting_for_key,
            ..StorageLoad::default()
        }
    }
}
