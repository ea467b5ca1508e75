//! Chunk store operations for background tasks: deleting, listing and scrubbing chunks.

use super::allocator::Allocator;
use super::compaction::move_record;
use super::deletion::{BlobDeletion, ClaimedRecords, DeletionCounts, RECORDS_AT_ONCE};
use super::index::{ChunkIndex, IndexedRecord, Location};
use super::record::{Position, RecordKey};
use super::records::StoredRecords;
use super::{ChunkReader, ChunkStore, StoreError, scope_blocking};
use crate::key_value::KeyValueError;
use dfs_core::model::ScanKind;
use dfs_core::model::token::SignedPosition;
use dfs_core::types::id::BlobId;
use dfs_metadata::repair::scan::ScanRecord;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After each batch, a deletion pauses this many times as long as the batch took.
///
/// The pause leaves disk bandwidth for writes.
const PAUSE_FACTOR: u32 = 4;
/// Maximum pause between two batches of a deletion.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A chunk in the store, as its index describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredChunk {
    /// The chunk, and the epoch in which it was written.
    pub key: RecordKey,
    /// Where its record starts.
    pub position: Position,
    /// The space that the chunk uses on disk, in bytes.
    pub bytes: u64,
    /// True if the segment file of the chunk was missing or too short when the store was opened.
    pub is_lost: bool,
}

/// The outcomes of chunk reads since the process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckCounts {
    /// Number of chunks that were read completely and were intact.
    pub intact: u64,
    /// Number of chunks that reads have found damaged.
    pub damaged: u64,
    /// Number of reads for which the disk returned an error.
    pub read_errors: u64,
}

/// A chunk that is open for an integrity check.
pub struct ChunkCheck {
    /// Reads the payload, which the caller has to verify.
    pub reader: ChunkReader,
    /// False if the record's header is damaged or unreadable.
    ///
    /// Reads do not need the header. But without it, a rebuild of the index loses the chunk, and
    /// compaction cannot empty its segment. [`ChunkStore::rewrite`] repairs it.
    pub has_intact_header: bool,
}

/// Whether a read may get its bytes from the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageCache {
    /// Cached bytes are used.
    Use,
    /// Cached bytes are evicted first, so that the read tests the disk.
    Evict,
}

impl ChunkStore {
    /// Opens chunks like [`ChunkStore::read_cold`], and also checks the headers of their records.
    ///
    /// One blocking job opens them all. Each chunk can fail on its own, with
    /// [`StoreError::Missing`], [`StoreError::Damaged`] or [`StoreError::Unreadable`].
    ///
    /// # Errors
    /// [`StoreError::Stopping`].
    pub async fn begin_checks(
        &self,
        keys: Vec<RecordKey>,
        cache: PageCache,
    ) -> Result<Vec<Result<ChunkCheck, StoreError>>, StoreError> {
        if self.stored.health.closed.load(Ordering::Acquire) {
            return Err(StoreError::Stopping);
        }

        let stored = self.stored.clone();
        let open_all = move || {
            // Evict all records before the first read, which may then fetch its neighbours too.
            for key in keys.iter().filter(|_| cache == PageCache::Evict) {
                if let Ok(Some(Location { position, layout, .. })) = stored.index.get(key)
                    && let Ok(segment) = stored.segments.get(position.segment)
                {
                    segment.file.drop_cached(position.offset, layout.record_length);
                }
            }

            let open = |key| {
                let reader = ChunkReader::open(stored.clone(), key)?;
                Ok(ChunkCheck { has_intact_header: reader.has_intact_header(), reader })
            };
            Ok(keys.into_iter().map(open).collect())
        };
        scope_blocking(&self.stored.scope, open_all).await
    }

    /// Copies an open chunk into a new record, and frees the old one once the copy is durable.
    ///
    /// # Errors
    /// [`StoreError::Missing`] if the record was deleted or replaced since it was opened. Otherwise
    /// any error of a read or a write.
    pub async fn rewrite(&self, reader: &ChunkReader) -> Result<(), StoreError> {
        let health = &self.stored.health;
        health.check()?;

        let record = reader.indexed_record();
        health.unless_hanging(Box::pin(move_record(&self.workers, &record))).await?
    }

    /// Counts a chunk that was read completely and is intact.
    pub fn count_check(&self) {
        self.stored.reads.intact.fetch_add(1, Ordering::Relaxed);
    }

    /// Removes a chunk from the damaged list after it was read intact. Returns true if it was
    /// listed.
    #[must_use]
    pub fn found_intact(&self, key: &RecordKey) -> bool {
        self.stored.damaged.remove(key)
    }

    /// Returns true if chunks may have been lost since the store last ran.
    ///
    /// That is the case if a segment file is missing or too short, or if the index was rebuilt.
    #[must_use]
    pub fn may_have_lost_chunks(&self) -> bool {
        self.may_have_lost
    }

    /// Returns the outcomes of chunk reads since the process started.
    #[must_use]
    pub fn checks(&self) -> CheckCounts {
        CheckCounts {
            intact: self.stored.reads.intact.load(Ordering::Relaxed),
            damaged: self.stored.reads.damaged.load(Ordering::Relaxed),
            read_errors: self.stored.reads.errors.load(Ordering::Relaxed),
        }
    }

    /// Durably deletes all chunks of these blobs, and frees their disk space.
    ///
    /// # Errors
    /// [`StoreError::WriteInProgress`] if a chunk of these blobs is being written. Other chunks may
    /// already be deleted by then. [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn delete(&self, blobs: Vec<BlobId>) -> Result<DeletionCounts, StoreError> {
        self.stored.health.check()?;

        let mut deletion = BlobDeletion::new(blobs);
        let mut counts = DeletionCounts::default();
        while !deletion.is_done() {
            let start = Instant::now();
            let stored = self.stored.clone();
            // The cursor `deletion` moves to a blocking thread, and comes back with the next batch.
            let find = move || deletion.next(&stored).map(|records| (deletion, records));
            let (rest, records) = scope_blocking(&self.stored.scope, find).await?;
            counts += self.delete_claimed(records).await?;
            deletion = rest;

            // Pause in proportion to the batch's duration, to leave disk bandwidth for writes.
            sleep(PAUSE_MAX.min(start.elapsed() * PAUSE_FACTOR)).await;
        }

        Ok(counts)
    }

    /// Deletes these chunks, and frees their disk space.
    ///
    /// Skips chunks that do not exist or are being written.
    ///
    /// # Errors
    /// As for [`ChunkStore::delete`].
    pub async fn delete_records(&self, keys: Vec<RecordKey>) -> Result<DeletionCounts, StoreError> {
        self.stored.health.check()?;

        let mut counts = DeletionCounts::default();
        for keys in keys.chunks(RECORDS_AT_ONCE) {
            let records = self.claim(keys.to_vec()).await?;
            counts += self.delete_claimed(records).await?;
        }
        Ok(counts)
    }

    /// Locks these chunks against writers, in preparation for [`ChunkStore::delete_claimed`].
    ///
    /// Skips chunks that do not exist or are being written. The claimed chunks cannot be written
    /// until the result is dropped.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn claim(&self, keys: Vec<RecordKey>) -> Result<ClaimedRecords, StoreError> {
        self.stored.health.check()?;
        let stored = self.stored.clone();
        scope_blocking(&self.stored.scope, move || ClaimedRecords::find(&stored, &keys)).await
    }

    /// Deletes the chunks that [`ChunkStore::claim`] returned, and frees their disk space.
    ///
    /// # Errors
    /// As for [`ChunkStore::delete`].
    pub async fn delete_claimed(
        &self,
        mut records: ClaimedRecords,
    ) -> Result<DeletionCounts, StoreError> {
        let mut counts = DeletionCounts::default();
        loop {
            // Each batch is a job of its own, so that writes are flushed in between.
            let stored = self.stored.clone();
            let job = self.workers.flushes.run(move || (records.delete_batch(&stored), records));
            let (outcome, rest) = job.await.map_err(|_| StoreError::Stopping)?;
            counts += outcome?;

            if rest.is_empty() {
                return Ok(counts);
            }
            self.stored.health.check()?;
            records = rest;
        }
    }

    /// Returns up to `limit` stored chunks, ordered by key, beginning after the key `after`.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn list(
        &self,
        after: Option<RecordKey>,
        limit: usize,
    ) -> Result<Vec<StoredChunk>, StoreError> {
        let describe = |stored: &StoredRecords, record: &IndexedRecord| StoredChunk {
            key: record.key,
            position: record.location.position,
            bytes: record.location.layout.record_length,
            is_lost: stored.damaged.short_segments.has_lost(&record.location),
        };

        self.look_up(move |stored| {
            Ok(stored
                .index
                .list(after, limit)?
                .iter()
                .map(|record| describe(stored, record))
                .collect())
        })
        .await
    }

    /// Returns the `keys` for which the store has no record.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn absent(&self, keys: Vec<RecordKey>) -> Result<Vec<RecordKey>, StoreError> {
        self.look_up(move |stored| {
            let mut missing_keys = Vec::new();
            for key in keys {
                if stored.index.get(&key)?.is_none() {
                    missing_keys.push(key);
                }
            }
            Ok(missing_keys)
        })
        .await
    }

    /// Returns the chunk with the highest key, or `None` if the store is empty.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn last(&self) -> Result<Option<RecordKey>, StoreError> {
        self.look_up(|stored| stored.index.last()).await
    }

    /// Returns true if the disk can still read the store's identity file.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn can_read_identity(&self) -> Result<bool, StoreError> {
        self.look_up(|stored| Ok(super::identity::is_readable(&*stored.disk))).await
    }

    /// Marks an unreadable chunk as damaged, so that it is reported and can be replaced.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn mark_unreadable(&self, key: RecordKey) -> Result<(), StoreError> {
        self.look_up(move |stored| {
            if let Some(location) = stored.index.get(&key)? {
                stored.add_damaged(key, &location);
            }
            Ok(())
        })
        .await
    }

    /// Returns the saved progress of a scan. Rebuilding the index discards it.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn scan_record(&self, kind: ScanKind) -> Result<Option<ScanRecord>, StoreError> {
        self.look_up(move |stored| stored.index.scan_record(kind)).await
    }

    /// Saves the progress of a scan, so that it continues there after a restart.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Full`], [`StoreError::Failed`].
    pub async fn save_scan_record(
        &self,
        kind: ScanKind,
        record: ScanRecord,
    ) -> Result<(), StoreError> {
        self.save(Allocator::make_space_for_index, move |index| {
            index.save_scan_record(kind, &record)
        })
        .await
    }

    /// Returns the newest position in the metadata's Raft log that this store has saved.
    ///
    /// Rebuilding the index discards it.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn log_position(&self) -> Result<Option<SignedPosition>, StoreError> {
        self.look_up(|stored| stored.index.log_position()).await
    }

    /// Durably saves the newest committed position in the metadata's Raft log that this node has
    /// seen.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Full`], [`StoreError::Failed`].
    pub async fn save_log_position(&self, position: SignedPosition) -> Result<(), StoreError> {
        self.save(Allocator::make_space_for_index, move |index| index.save_log_position(position))
            .await
    }

    /// Runs `read` on a blocking thread. An index error marks the store as failed.
    async fn look_up<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StoredRecords) -> Result<T, KeyValueError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.stored.health.check()?;

        let stored = self.stored.clone();
        let read =
            move || read(&stored).map_err(|error| stored.health.fail(&error, "read the index"));
        scope_blocking(&self.stored.scope, read).await
    }

    /// Applies a small `change` to the index on the flush thread, after `make_space` has ensured
    /// that the disk has space for it.
    async fn save(
        &self,
        make_space: fn(&Allocator) -> Result<(), StoreError>,
        change: impl FnOnce(&ChunkIndex) -> Result<(), KeyValueError> + Send + 'static,
    ) -> Result<(), StoreError> {
        self.stored.health.check()?;

        let stored = self.stored.clone();
        let save = move || {
            make_space(&stored.allocator)?;
            change(&stored.index).map_err(|error| stored.health.fail(&error, "save the index"))
        };
        self.workers.flushes.run(save).await.map_err(|_| StoreError::Stopping)?
    }

    /// Returns this store's position in the cluster's numbered list of freed (deleted) blobs.
    ///
    /// The store has deleted the blobs of all earlier entries. The position can move back after a
    /// power failure, or when the index is rebuilt.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn freed(&self) -> Result<u64, StoreError> {
        self.look_up(|stored| stored.index.freed()).await
    }

    /// Saves this store's position in the cluster's numbered list of freed (deleted) blobs.
    ///
    /// The store has processed all entries with a number below `before`.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn save_freed(&self, before: u64) -> Result<(), StoreError> {
        self.save(Allocator::make_space_for_deletion, move |index| index.save_freed(before)).await
    }
}
