//! The state that the handles, writers, readers and worker threads of a chunk store share.
//!
//! The store has two *lanes*, threads that run jobs one after the other. The *writes* lane writes payload into
//! segments. The *flushes* lane makes the payload durable and adds it to the index. Locks are held only for memory
//! access, except the lock of `tail`: code that holds it may wait for the disk, so only blocking code waits for it.

use super::damaged::DamagedRecords;
use super::flush::Sealed;
use super::identity::StoreMembership;
use super::index::{self, IndexedRecord, Location, Totals};
use super::record::{Header, Layout, Owner, Position, RecordKey, State};
use super::recovery::Recovered;
use super::segment::Segments;
use super::space::Space;
use super::tail::Tail;
use super::write_claims::{WriteClaim, WriteClaims};
use super::writer::ChunkWriter;
use super::{BeginWrite, StoreError, StoreSettings};
use crate::batcher::{BatchWaits, Batcher};
use crate::disk::{Disk, DiskLock};
use crate::key_value::KeyValueError;
use dfs_core::id::{BlobId, ChunkId, ChunkIndex, Epoch, GroupIndex};
use dfs_core::limit::{CHUNK_BYTES_DEFAULT, CHUNKS_PER_GROUP};
use dfs_core::wire::chunk::HeldChunk;
use dfs_core::wire::metadata::StorageLoad;
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::{Mutex, MutexGuard};
use dfs_transport::world::{Lane, Scope};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// Maximum number of write jobs that wait for the disk. This limits memory: each job contains a few hundred KiB of
/// payload.
pub const WRITE_JOBS_MAX: usize = 64;

/// The state that the handles, writers, readers and worker threads of a chunk store share.
pub struct SharedStore {
    pub scope: Scope,
    pub disk: Arc<dyn Disk>,
    pub owner: Owner,
    pub membership: Mutex<Option<StoreMembership>>,
    pub segment_bytes: u64,
    pub segments: Segments,
    pub index: index::ChunkIndex,
    pub damaged: DamagedRecords,
    /// Only the flushes lane changes the totals.
    pub totals: Mutex<Totals>,
    /// Deleted records whose space could not be freed yet.
    pub open_holes: Mutex<Vec<IndexedRecord>>,
    /// True if the records of a segment may have been deleted since empty segments were looked for.
    pub may_have_empty_segments: AtomicBool,
    pub tail: Mutex<Tail>,
    pub claims: WriteClaims,
    pub space: Space,
    pub writes: Lane,
    pub write_permits: Arc<Semaphore>,
    pub flushes: Lane,
    /// Complete records that wait for the next flush.
    pub sealed: Batcher<Sealed>,
    pub reads: AtomicU32,
    /// Number of chunks that were read completely and were intact.
    pub intact: AtomicU64,
    /// Number of chunks that reads have found damaged.
    pub found_damaged: AtomicU64,
    /// Number of reads of chunks for which the disk returned an error.
    pub read_errors: AtomicU64,
    /// The sequence number of the next record, which its header and trailer both contain. Starts at a random number.
    pub next_sequence: AtomicU64,
    /// Bytes of records that were written since the last checkpoint of the index.
    pub unsaved_bytes: AtomicU64,
    /// The size that the file `SPARE` should have, in bytes.
    pub spare_bytes: AtomicU64,
    /// True if the start has found that the store may lack chunks that it had before.
    pub may_have_lost: bool,
    /// The jobs that begin a write, and have not ended.
    pub beginnings: Gauge,
    /// The jobs that look at the free space, and have not ended.
    pub space_checks: Gauge,
    /// True while the disk does not respond.
    pub hangs: watch::Sender<bool>,
    pub failed: watch::Sender<bool>,
    /// True once the store accepts no more requests.
    pub closed: AtomicBool,
    /// True once waiting writes to the disk are refused instead of executed, because the store is closing.
    pub writes_closed: AtomicBool,
    pub lock: Mutex<Option<DiskLock>>,
}

impl SharedStore {
    pub fn new(
        scope: Scope,
        disk: Arc<dyn Disk>,
        recovered: Recovered,
        settings: StoreSettings,
        first_sequence: u64,
        now: Instant,
    ) -> SharedStore {
        let Recovered { lock, identity, index, damaged, totals, open_holes, next_segment, may_have_lost } = recovered;
        let space = Space::new(settings.reserve_bytes);
        space.refresh(now, &*disk, 0);
        SharedStore {
            owner: identity.owner,
            membership: Mutex::new(identity.membership),
            segment_bytes: settings.segment_bytes,
            segments: Segments::new(disk.clone()),
            index: index.with_cache(),
            damaged,
            totals: Mutex::new(totals),
            open_holes: Mutex::new(open_holes),
            may_have_empty_segments: AtomicBool::new(true),
            tail: Mutex::new(Tail::new(next_segment)),
            claims: WriteClaims::default(),
            space,
            writes: scope.lane("chunk-writes"),
            write_permits: Arc::new(Semaphore::new(WRITE_JOBS_MAX)),
            flushes: scope.lane("chunk-flushes"),
            sealed: Batcher::new(&scope, BatchWaits::BACK_TO_BACK),
            reads: AtomicU32::new(0),
            intact: AtomicU64::new(0),
            found_damaged: AtomicU64::new(0),
            read_errors: AtomicU64::new(0),
            next_sequence: AtomicU64::new(first_sequence),
            unsaved_bytes: AtomicU64::new(0),
            spare_bytes: AtomicU64::new(0),
            may_have_lost,
            beginnings: Gauge::default(),
            space_checks: Gauge::default(),
            hangs: watch::Sender::new(false),
            failed: watch::Sender::new(false),
            closed: AtomicBool::new(false),
            writes_closed: AtomicBool::new(false),
            lock: Mutex::new(Some(lock)),
            disk,
            scope,
        }
    }

    /// Returns an error if the store is stopping or has failed.
    pub fn check(&self) -> Result<(), StoreError> {
        if self.is_failed() {
            Err(StoreError::Failed)
        } else if self.closed.load(Ordering::Acquire) {
            Err(StoreError::Stopping)
        } else {
            Ok(())
        }
    }

    pub fn is_failed(&self) -> bool {
        *self.failed.borrow()
    }

    /// Marks the store as failed, so that it accepts no more work. Logs `error` and `what`, the action that failed. If the
    /// index is damaged, the next start builds it again. Always returns [`StoreError::Failed`]. Blocks the thread.
    pub fn fail(&self, error: &(dyn std::error::Error + 'static), what: &'static str) -> StoreError {
        tracing::error!(error, what, "the chunk store has failed and accepts no more work");
        if let Some(KeyValueError::Damaged(_)) = error.downcast_ref()
            && let Err(error) = index::note_index_damage(&*self.disk)
        {
            tracing::error!(%error, "cannot note that the index is damaged");
        }
        self.failed.send_replace(true);
        StoreError::Failed
    }

    /// Returns a writer with its own region of a segment, or the chunk's checksum if the chunk is already stored. If
    /// the stored record is damaged, the writer replaces it, and accepts only the same content. Blocks the thread.
    pub fn begin(self: &Arc<Self>, claim: WriteClaim, length: u32, now: Instant) -> Result<BeginWrite, StoreError> {
        let (key, _unfinished) = (claim.key(), self.beginnings.enter());
        // The claim was made before this lookup, so the index has the record of any earlier writer.
        let present = self.index.get(&key).map_err(|error| self.fail(&error, "read the index"))?;
        if let Some(held) = present
            && !(self.damaged.contains(&key, &held) && held.layout.payload_length == length)
        {
            return Ok(BeginWrite::Held(held.checksum));
        }
        self.reserve(claim, length, present, false, now).map(BeginWrite::Write)
    }

    /// Returns a writer with its own region of a segment. Its record replaces the record `present`, which must have the
    /// same content. `moves` is true if this record only moves to another place. Blocks the thread.
    pub fn reserve(
        self: &Arc<Self>,
        claim: WriteClaim,
        length: u32,
        present: Option<Location>,
        moves: bool,
        now: Instant,
    ) -> Result<ChunkWriter, StoreError> {
        let tail = self.tail.lock();
        self.space.refresh(now, &*self.disk, tail.unused_bytes());
        self.reserve_in(tail, claim, length, present, moves)
    }

    /// Like [`SharedStore::begin`], but does not block. Gives the claim back unless the chunk is new and gets its region without
    /// access to the disk.
    pub fn try_begin(
        self: &Arc<Self>,
        claim: WriteClaim,
        length: u32,
        now: Instant,
    ) -> Result<Result<ChunkWriter, StoreError>, WriteClaim> {
        let is_ready = self.index.get_cached(&claim.key()) == Some(None) && self.space.is_fresh(now);
        match self.tail.try_lock() {
            Some(tail) if is_ready && tail.has_room(self.segment_bytes, Layout::of(length).record_length) => {
                Ok(self.reserve_in(tail, claim, length, None, false))
            }
            _ => Err(claim),
        }
    }

    /// Like [`SharedStore::reserve`], with the locked tail. Blocks the thread if the tail has to grow.
    fn reserve_in(
        self: &Arc<Self>,
        mut tail: MutexGuard<'_, Tail>,
        mut claim: WriteClaim,
        length: u32,
        present: Option<Location>,
        moves: bool,
    ) -> Result<ChunkWriter, StoreError> {
        let (key, layout) = (claim.key(), Layout::of(length));
        if !self.space.take(layout.record_length, moves) {
            return Err(StoreError::Full);
        }
        let (segment, position) = tail
            .reserve(&self.segments, self.segment_bytes, layout.record_length)
            .map_err(|error| StoreError::of_write(&error))?;
        claim.add_region(position);
        drop(tail);
        let sequence = self.next_sequence.fetch_add(1, Ordering::Relaxed);
        let header = Header { state: State::Live, owner: self.owner, key, layout, position, sequence };
        Ok(ChunkWriter::new(self.clone(), claim, segment, header, present))
    }

    /// Returns the durable chunks of a group (up to 16 consecutive chunks of a file) in ascending order, without those
    /// that are known to be damaged. Blocks the thread.
    pub fn held(&self, blob: BlobId, group: GroupIndex, epoch: Epoch) -> Result<Vec<HeldChunk>, StoreError> {
        let mut held = Vec::new();
        for slot in 0..CHUNKS_PER_GROUP {
            let Some(first) = group.0.checked_mul(CHUNKS_PER_GROUP) else { break };
            let index = ChunkIndex(first + slot);
            let key = RecordKey { chunk: ChunkId { blob, index }, epoch };
            let found = self.index.get(&key).map_err(|error| self.fail(&error, "read the index"))?;
            let sound = found.filter(|location| !self.damaged.contains(&key, location));
            held.extend(sound.map(|location| HeldChunk {
                index,
                length: location.layout.payload_length,
                checksum: location.checksum,
            }));
        }
        Ok(held)
    }

    /// Returns true if the store has no record with this key, because it was deleted. Blocks the thread.
    pub fn is_deleted(&self, key: &RecordKey) -> bool {
        matches!(self.index.get(key), Ok(None))
    }

    /// Marks the record at `location` as damaged if `found` is [`StoreError::Damaged`] and the record was not replaced
    /// meanwhile. Blocks the thread.
    pub fn remember_if_damaged(&self, found: StoreError, key: RecordKey, location: &Location) {
        let is_present = || self.index.get(&key).is_ok_and(|present| present.as_ref() == Some(location));
        if found == StoreError::Damaged && is_present() {
            self.add_damaged(key, location);
        }
    }

    /// Marks the record at `location` as damaged, and counts it if this was not known.
    pub fn add_damaged(&self, key: RecordKey, location: &Location) {
        let is_new = self.damaged.add(key, location.sequence);
        self.found_damaged.fetch_add(u64::from(is_new), Ordering::Relaxed);
    }

    /// Returns the position for the next checkpoint of the index: no record before it is still being written.
    pub fn settled(&self) -> Position {
        let tail = self.tail.lock();
        let end = tail.position();
        self.claims.first_region().map_or(end, |region| region.min(end))
    }

    /// Saves a checkpoint of the index, so that a restart scans only later records. Must run on the flushes lane, the
    /// worker that also adds records to the index.
    pub fn save_checkpoint(&self) -> Result<(), StoreError> {
        if self.is_failed() {
            return Err(StoreError::Failed);
        }
        let unsaved = self.unsaved_bytes.swap(0, Ordering::AcqRel);
        let (settled, last) = (self.settled(), self.tail.lock().segment());
        // The last records before the checkpoint may be unfinished ones that were never synced. After a power failure,
        // the segment must not be shorter than the checkpoint says.
        let synced = last.iter().try_for_each(|segment| segment.file.sync_data());
        synced
            .and_then(|()| self.segments.sync_names(last.iter()))
            .map_err(|error| self.fail(&error, "sync a segment"))?;
        // Saving the new checkpoint makes the earlier one durable.
        let saved = self.index.checkpoint().and_then(|earlier| {
            self.index.save_checkpoint(settled)?;
            self.remove_empty_segments(earlier.map_or(0, |earlier| earlier.segment))
        });
        saved.map_err(|error| {
            self.unsaved_bytes.fetch_add(unsaved, Ordering::AcqRel);
            self.fail(&error, "save the index")
        })
    }

    /// Removes the segments before the number `checkpoint` that have no records. A start does not look for them, whatever a
    /// power failure undoes. Must run on the flushes lane.
    fn remove_empty_segments(&self, checkpoint: u32) -> Result<(), KeyValueError> {
        if !self.may_have_empty_segments.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let mut used: BTreeSet<u32> = self.index.segment_uses()?.into_keys().collect();
        used.extend(self.open_holes.lock().iter().map(|hole| hole.location.position.segment));
        let mut tail = self.tail.lock();
        if tail.segment().is_some_and(|last| !used.contains(&last.number)) && self.claims.first_region().is_none() {
            tail.end_segment();
        }
        drop(tail);
        let numbers = Segments::numbers(&*self.disk).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the segments");
            self.may_have_empty_segments.store(true, Ordering::Release);
            Vec::new()
        });
        for number in numbers.into_iter().filter(|number| !used.contains(number)) {
            let removed = if number < checkpoint { self.segments.remove(number) } else { Ok(()) };
            if let Err(error) = &removed {
                tracing::warn!(%error, segment = number, "cannot remove an empty segment");
            }
            if number >= checkpoint || removed.is_err() {
                self.may_have_empty_segments.store(true, Ordering::Release);
            }
        }
        Ok(())
    }

    /// Updates the known free space of the file system. Blocks the thread.
    pub fn look_at_space(&self, now: Instant) {
        let _unfinished = self.space_checks.enter();
        if self.check().is_ok()
            && let Err(error) = self.refill_spare()
        {
            tracing::debug!(%error, "cannot hold space for the next backup; trying again later");
        }
        let tail = self.tail.lock();
        self.space.refresh(now, &*self.disk, tail.unused_bytes());
    }

    /// Saves the index and unlocks the data directory. Called once, when a closing store has finished all other work.
    pub fn finish(&self) {
        if self.save_checkpoint().is_ok() {
            self.tail.lock().trim();
        }
        self.lock.lock().take();
    }

    /// Returns the load of the chunk store, which heartbeats report to the metadata leader.
    pub fn load(&self) -> StorageLoad {
        let totals = *self.totals.lock();
        let (capacity_bytes, available_bytes) = self.space.capacity_and_available();
        let disk_hangs = self.is_hanging();
        StorageLoad {
            file_system: self.disk.file_system(),
            capacity_bytes,
            available_bytes,
            chunk_bytes: totals.bytes,
            chunk_count: totals.chunks,
            writes: u32::try_from(self.claims.writers()).unwrap_or(u32::MAX),
            reads: self.reads.load(Ordering::Relaxed),
            refuses_chunks: self.check().is_err() || disk_hangs || available_bytes < u64::from(CHUNK_BYTES_DEFAULT),
            disk_hangs,
            ..StorageLoad::default()
        }
    }
}
