//! The chunk store: keeps a storage node's chunks in append-only segment files.
//!
//! The store owns one locked data directory. The file `STORE` identifies the store, the files in
//! `segments/` contain the records, and a key-value store contains the index, which can be rebuilt
//! from the segments. A record is one chunk with its checksums (see [`record`] for the format).
//! Each record has an *epoch*: the number of the placement, the choice of storage nodes, under
//! which the chunk was written.
//!
//! **Guarantees.** When [`ChunkWriter::finish`] succeeds, the record is durable and complete. There
//! is at most one valid record per (file, chunk index, epoch), and its content never changes. A
//! damaged record is not reported as stored, and can be replaced by the same content. Payload that
//! fails its checksum is never returned. After a crash, an unfinished record is absent or complete.
//!
//! **Writes.** [`ChunkStore::begin_write`] claims the chunk for one writer and reserves a region at
//! the end of the last segment. Two *workers*, threads that run jobs one after the other, do the
//! disk work. The *write worker* writes each writer's payload into its region. Finishing passes the
//! record's last piece to the *flush worker*. That worker writes the last pieces of all waiting
//! records, makes them durable with one fdatasync per segment, adds the records to the index, and
//! then reports success to the writers. While such syncs are small, the write worker writes zeros
//! ahead of the last region, so that a sync need not commit the file system's journal.
//!
//! **Failures.** A write that fails for lack of space affects only the records in it. After an IO
//! error of a write, or a failed fdatasync or index write, the store accepts no more work
//! ([`ChunkStore::failed`]), and the node must exit. When the disk is full, the store refuses new
//! chunks and loses nothing. It also refuses them while the disk does not respond.
//!
//! **Bounds.** A writer has up to two pieces of
//! [`DISK_PIECE_BYTES`], and at most 64 jobs wait for the write
//! worker. Callers limit the number of writers and readers.
//!
//! **Space.** The region of a deleted record is freed at once, and a segment without records is
//! removed. File systems that cannot free parts of a file keep the space until the other records of
//! the segment have moved.
//!
//! **Encryption.** In an encrypted cluster, all records are sealed with the store's data
//! key, which `STORE` has only in wrapped form. Recovery, listing and deletion need no key. Until
//! [`ChunkStore::unlock`], reads and writes fail with [`StoreError::WaitingForKey`].
//!
//! **Deliberately absent**: the store does not compare received payload with its SHA-256 checksums;
//! callers do that.

mod allocator;
mod compaction;
#[cfg(test)]
#[path = "../tests/conformance/chunk_store.rs"]
mod conformance;
mod damaged;
mod deletion;
mod flush;
mod hang;
mod health;
mod holes;
mod identity;
pub mod index;
pub mod inspect;
mod leaf_cache;
mod lost;
mod maintenance;
mod newest;
mod piece;
mod read_ahead;
mod reader;
pub mod record;
mod records;
mod recovery;
mod scan;
mod sealed;
mod segment;
mod space;
mod tail;
#[cfg(test)]
pub(crate) mod tests;
mod write_claims;
mod writer;
mod zero_fill;

pub use allocator::release_for_index;
pub use deletion::{ClaimedRecords, DeletionCounts};
pub use identity::{Identity, SavedKey, StoreMembership};
pub use index::{forget_index_damage, is_index_damaged};
pub use maintenance::{CheckCounts, ChunkCheck, PageCache, StoredChunk};
pub use reader::{ChunkLeaves, ChunkReader};
pub use record::{Position, RecordKey};
pub use segment::{DIRECTORY, path as segment_path};
pub use space::WritePurpose;
pub use writer::ChunkWriter;

use crate::disk::Disk;
use crate::key_value::KeyValue;
use crate::report_outbox::ReportOutbox;
use dfs_core::limit::{CHUNK_BYTES_MAX, DISK_PIECE_BYTES};
use dfs_core::model::encryption::{EncryptionKey, WrappedKey};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::StoreKey;
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::placement::class::DiskClass;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobId, ChunkId, ClusterIdentity, Epoch, GroupIndex, StoreId};
use dfs_core::types::task::TaskName;
use dfs_core::wire::chunk::HeldChunk;
use dfs_metadata::repair::disk_scan::CleanStop;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Entropy, OwnedTask, Scope};
use flush::WriteWorkers;
use records::StoredRecords;
use sealed::DataKeyState;
use std::future::pending;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;
use write_claims::WriteClaim;

/// Default maximum size of a segment file, in bytes.
pub const SEGMENT_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;
/// How often the store refreshes its free space and checks whether an index checkpoint is due.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(2);
/// The store saves an index checkpoint after this many bytes of new records.
///
/// A restart scans only the records after the last checkpoint, so a lower value makes restarts
/// faster.
const CHECKPOINT_BYTES: u64 = 64 * 1024 * 1024;
/// The store also saves a checkpoint this long after the last one, if anything has changed.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

/// Why a request to the chunk store failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store has no record of this chunk and epoch.
    #[error("the store does not hold this chunk")]
    Missing,
    /// The stored record of the chunk differs from what was written.
    #[error("the store's copy of this chunk is damaged")]
    Damaged,
    /// The disk returned an error when the record was read. The record may be intact.
    #[error("the disk cannot read the store's copy of this chunk ({0})")]
    Unreadable(io::ErrorKind),
    /// Another writer is writing the same chunk and epoch.
    #[error("another writer is writing this chunk")]
    WriteInProgress,
    /// The announced chunk length is invalid, or the payload does not have that length.
    #[error("the chunk's length differs from the declared length")]
    WrongLength,
    /// The number of checksums does not match the length of the chunk.
    #[error("the checksums do not match the chunk")]
    BadSums,
    /// A damaged record can only be replaced by its original content, but the new payload has
    /// another checksum.
    #[error("the store's copy of this chunk is damaged and had different content")]
    OtherBytes,
    /// The disk has no space for the chunk.
    #[error("the disk is full")]
    Full,
    /// Writing to the disk failed. Records that were acknowledged earlier are not affected.
    #[error("the disk refused a write ({0})")]
    WriteFailed(io::ErrorKind),
    /// The disk has failed, and the chunk store accepts no more work until the node restarts.
    #[error("the disk has failed; the node must restart")]
    Failed,
    /// The disk does not respond. A record that was being written may still become durable.
    #[error("the disk does not respond")]
    Hangs,
    /// The chunk store was closed, or the node is stopping or has not registered since it stopped.
    #[error("the store is stopping")]
    Stopping,
    /// The chunk store belongs to another cluster.
    #[error("the data directory belongs to another cluster")]
    WrongCluster,
    /// The store is encrypted, and has not received its key yet.
    #[error("the store is waiting for its key")]
    WaitingForKey,
    /// The store has been used without encryption, so it cannot join an encrypted cluster.
    #[error("the cluster is encrypted, but this data directory is not; use an empty one")]
    NotEncrypted,
    /// Another process has locked the data directory.
    #[error("another process is using this data directory")]
    Locked,
    /// The data directory has segments, but its identity file `STORE` is missing or damaged.
    #[error(
        "the data directory has segments, but its STORE file is missing or damaged; restore it \
         from a backup"
    )]
    IdentityLost,
    /// The disk cannot read the file `STORE`, and its copy cannot be used either.
    #[error(
        "the disk cannot read the file STORE at byte 0, and its copy STORE.copy cannot be used; \
         check the disk"
    )]
    IdentityUnreadable,
    /// The disk cannot read a segment file, and the damage goes beyond a few bad sectors.
    #[error(
        "the disk returns errors for the file {} at byte {}; check the disk",
        segment::path(.0.segment),
        .0.offset
    )]
    SegmentUnreadable(Position),
    /// The data directory has a format that this version cannot read.
    #[error(
        "the data directory was written by another version of this program, and this version \
         cannot read it"
    )]
    OtherFormat,
    /// The data directory cannot be read or written.
    #[error("the data directory cannot be opened ({0})")]
    OpenFailed(io::ErrorKind),
    /// The chunk index is damaged. The next start rebuilds it.
    #[error("the chunk index is damaged; it will be rebuilt at the next start")]
    IndexDamaged,
    /// The chunk index cannot be read or written.
    #[error(
        "the chunk index cannot be opened; if it is damaged, remove it and the store will rebuild \
         it"
    )]
    IndexFailed,
}

impl StoreError {
    /// Converts the IO error of a failed write.
    fn of_write(error: &io::Error) -> StoreError {
        match error.kind() {
            io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded
            | io::ErrorKind::WriteZero => StoreError::Full,
            kind => StoreError::WriteFailed(kind),
        }
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Refusal {
        match error {
            StoreError::Missing => Refusal::ChunkMissing,
            StoreError::Damaged => Refusal::ChunkDamaged,
            StoreError::Unreadable(_) => Refusal::ChunkUnreadable,
            StoreError::WriteInProgress => Refusal::WriteInProgress,
            StoreError::WrongLength | StoreError::BadSums => Refusal::Malformed,
            StoreError::OtherBytes => Refusal::ConflictingContent,
            StoreError::Full => Refusal::StoreFull,
            StoreError::Stopping => Refusal::Stopping,
            StoreError::WrongCluster | StoreError::NotEncrypted => Refusal::WrongCluster,
            StoreError::WaitingForKey => Refusal::WaitingForKey,
            StoreError::WriteFailed(_)
            | StoreError::Failed
            | StoreError::Hangs
            | StoreError::Locked
            | StoreError::IdentityLost
            | StoreError::IdentityUnreadable
            | StoreError::SegmentUnreadable(_)
            | StoreError::OtherFormat
            | StoreError::OpenFailed(_)
            | StoreError::IndexDamaged
            | StoreError::IndexFailed => Refusal::StoreFailed,
        }
    }
}

/// Settings of a chunk store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// Bytes of the file system that the store keeps free.
    ///
    /// `None` means 1 GiB or 5 % of the file system, whichever is larger.
    pub reserve_bytes: Option<u64>,
    /// Maximum size of a segment file in bytes. A chunk that exceeds it gets its own file.
    pub segment_bytes: u64,
    /// Whether to read as suits an HDD. `None` asks the disk.
    pub disk_class: Option<DiskClass>,
}

impl Default for StoreSettings {
    fn default() -> StoreSettings {
        StoreSettings {
            reserve_bytes: None,
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            disk_class: None,
        }
    }
}

/// Arguments of [`ChunkStore::open`].
pub struct OpenStore<'s> {
    /// Owner of the store's threads and tasks. They end with this scope.
    pub scope: &'s Scope,
    /// The data directory of the chunk store.
    pub disk: Arc<dyn Disk>,
    /// The key-value store for the index of chunks. It must not contain anything else.
    pub index: Arc<dyn KeyValue>,
    /// Source of random numbers, for example for the id of a new store.
    pub entropy: Entropy,
    /// Queue for reports of damaged records, which the heartbeats send to the metadata leader.
    pub reports: ReportOutbox,
    /// Segment size and reserved disk space of the chunk store.
    pub settings: StoreSettings,
}

/// Whether a chunk can be written now or is already stored. Returned by
/// [`ChunkStore::begin_write`].
#[allow(
    clippy::large_enum_variant,
    reason = "it is matched at once; a box would cost an allocation per write"
)]
pub enum BeginWrite {
    /// The chunk can be written with this writer.
    Write(ChunkWriter),
    /// The chunk is already stored durably and has this checksum.
    Held {
        /// The checksum of the stored chunk.
        checksum: Digest,
        /// Its length in bytes.
        length: u32,
    },
}

/// A handle to the chunk store, which keeps the chunks of a storage node on its disk. Clones refer
/// to the same store.
#[derive(Clone)]
pub struct ChunkStore {
    stored: Arc<StoredRecords>,
    workers: Arc<WriteWorkers>,
    membership: Arc<Mutex<Option<StoreMembership>>>,
    /// The key for tokens. An encrypted store has it only from [`ChunkStore::join`] on.
    token_key: Arc<Mutex<Option<StoreKey>>>,
    /// True if recovery found that chunks may have been lost since the store last ran.
    may_have_lost: bool,
    /// The background tasks, which stop when the last handle is dropped.
    _tasks: Arc<[OwnedTask<()>; 3]>,
}

impl ChunkStore {
    /// Opens a chunk store, or creates one in an empty data directory.
    ///
    /// Scans the records after the last index checkpoint, or all records if the index is lost.
    ///
    /// # Errors
    /// [`StoreError::Locked`], [`StoreError::IdentityLost`], [`StoreError::IdentityUnreadable`],
    /// [`StoreError::SegmentUnreadable`], [`StoreError::OtherFormat`], [`StoreError::OpenFailed`],
    /// [`StoreError::IndexDamaged`], [`StoreError::IndexFailed`].
    pub async fn open(open: OpenStore<'_>) -> Result<ChunkStore, StoreError> {
        let OpenStore { scope, disk, index, entropy, reports, settings } = open;

        // Draw the random values: an identity (`new_owner`), used only if the store is new, and the
        // sequence number of the first record.
        let new_owner = recovery::draw_owner(&entropy);
        let first_sequence = entropy.number();
        let store_scope = scope.clone();
        let now = Instant::now();

        // Recovery reads the disk, so it runs on a blocking thread.
        let recover = move || {
            let recovered = recovery::recover(&store_scope, &disk, index, new_owner, reports);
            if recovered.as_ref().is_err_and(|error| *error == StoreError::IndexDamaged) {
                // Leave a marker, so that the next start rebuilds the index.
                index::note_index_damage(&*disk)?;
            }
            let recovered = recovered?;

            let membership = recovered.identity.membership;
            let may_have_lost = recovered.may_have_lost;
            let stored =
                Arc::new(StoredRecords::new(store_scope, disk, entropy, recovered, &settings, now));
            Ok((Arc::new(WriteWorkers::new(stored, first_sequence)), membership, may_have_lost))
        };
        let (workers, membership, may_have_lost) = scope_blocking(scope, recover).await?;

        let housekeeping = scope
            .spawn_permanent(TaskName::Housekeeping, run_housekeeping(Arc::downgrade(&workers)));
        let compaction = scope
            .spawn_permanent(TaskName::Compaction, compaction::compact(Arc::downgrade(&workers)));
        let hang_detector =
            scope.spawn_permanent(TaskName::HangDetector, hang::watch(Arc::downgrade(&workers)));

        Ok(ChunkStore {
            stored: workers.stored.clone(),
            workers,
            membership: Arc::new(Mutex::new(membership)),
            token_key: Arc::new(Mutex::new(membership.and_then(|saved| saved.key.token_key()))),
            may_have_lost,
            _tasks: Arc::new([housekeeping, compaction, hang_detector]),
        })
    }

    /// Starts to write a chunk of an upload.
    ///
    /// # Errors
    /// See [`ChunkStore::begin_write_for`].
    pub async fn begin_write(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        length: u32,
    ) -> Result<BeginWrite, StoreError> {
        self.begin_write_for(WritePurpose::Upload, chunk, epoch, length).await
    }

    /// Starts to write a chunk of `length` bytes, unless the chunk is already stored.
    ///
    /// `epoch` is the version of the chunk's placement. It increases when the chunk is assigned to
    /// other storage nodes.
    ///
    /// # Errors
    /// [`StoreError::WriteInProgress`], [`StoreError::Full`], [`StoreError::Hangs`],
    /// [`StoreError::WrongLength`] if a chunk cannot have this length.
    pub async fn begin_write_for(
        &self,
        purpose: WritePurpose,
        chunk: ChunkId,
        epoch: Epoch,
        length: u32,
    ) -> Result<BeginWrite, StoreError> {
        let claim = self.claim_write(RecordKey { chunk, epoch }, length)?;
        let workers = self.workers.clone();
        let now = Instant::now();

        // Most writes can begin without disk access. Otherwise `try_begin` hands the claim back,
        // and the write begins on a blocking thread.
        match ChunkWriter::try_begin(&workers, claim, length, purpose, now) {
            Ok(writer) => writer.map(BeginWrite::Write),
            Err(claim) => {
                let begin = scope_blocking(&self.stored.scope, move || {
                    ChunkWriter::begin(&workers, claim, length, purpose, now)
                });
                self.stored.health.unless_hanging(begin).await?
            }
        }
    }

    /// Starts to write the chunks of a repair order, each given with its length in bytes.
    ///
    /// Their records are adjacent, so that one write and one sync can store them if they are
    /// finished together. Each chunk can fail on its own, as in [`ChunkStore::begin_write_for`].
    ///
    /// # Errors
    /// [`StoreError::Hangs`], [`StoreError::Stopping`].
    pub async fn begin_ordered_writes(
        &self,
        chunks: Vec<(RecordKey, u32)>,
    ) -> Result<Vec<Result<BeginWrite, StoreError>>, StoreError> {
        let claims: Vec<_> = chunks
            .into_iter()
            .map(|(key, length)| (self.claim_write(key, length), length))
            .collect();
        let workers = self.workers.clone();
        let now = Instant::now();

        let begin_all = scope_blocking(&self.stored.scope, move || {
            let writes = claims.into_iter().map(|(claim, length)| {
                ChunkWriter::begin(&workers, claim?, length, WritePurpose::Order, now)
            });
            Ok(writes.collect())
        });
        self.stored.health.unless_hanging(begin_all).await?
    }

    /// Checks that the store accepts a chunk of `length` bytes, and locks it against other writers.
    fn claim_write(&self, key: RecordKey, length: u32) -> Result<WriteClaim, StoreError> {
        self.stored.health.check()?;
        self.stored.data_key()?;
        if self.stored.health.is_hanging() {
            return Err(StoreError::Hangs);
        }
        // A copy of the stopped disk must not lack chunks unless the leader knows of a new process.
        if self.stored.clean_stop.lock().is_some() {
            return Err(StoreError::Stopping);
        }
        (1..=CHUNK_BYTES_MAX).contains(&length).ok_or(StoreError::WrongLength)?;

        self.stored.claims.claim(key).ok_or(StoreError::WriteInProgress)
    }

    /// Opens a chunk for reading. `epoch` must be the epoch in which the chunk was written.
    ///
    /// # Errors
    /// [`StoreError::Missing`], [`StoreError::Damaged`], [`StoreError::Unreadable`].
    pub async fn read(&self, chunk: ChunkId, epoch: Epoch) -> Result<ChunkReader, StoreError> {
        match ChunkReader::open_cached(&self.stored, RecordKey { chunk, epoch }) {
            Some(reader) => Ok(reader),
            None => self.read_cold(chunk, epoch).await,
        }
    }

    /// Opens a chunk and [reads leaves](ChunkReader::read_leaves), with at most one thread switch.
    ///
    /// On an HDD, this waits for a turn if the range is long, and saves the seek to the trailer.
    ///
    /// # Errors
    /// [`StoreError::Missing`], [`StoreError::Damaged`], [`StoreError::Unreadable`].
    pub async fn read_range(
        &self,
        key: RecordKey,
        range: Range<u32>,
    ) -> Result<(ChunkReader, ChunkLeaves), StoreError> {
        let blocks = reader::block_start(range.start)..range.end;
        let turn = match &self.stored.long_reads {
            Some(long_reads) if blocks.len() > DISK_PIECE_BYTES => Some(long_reads.turn().await),
            _ => None,
        };
        if self.stored.health.closed.load(Ordering::Acquire) {
            return Err(StoreError::Stopping);
        }

        if let Some(found) = ChunkReader::reread(&self.stored, key, &range) {
            return Ok(found);
        }

        let scope = &self.stored.scope;
        let stored = self.stored.clone();
        let reader = if let Some(turn) = turn {
            // The job owns the turn, which therefore lasts even if the caller stops waiting.
            let open = move || Ok((ChunkReader::open_ahead(stored, key, blocks, &turn)?, turn));
            scope_blocking(scope, open).await?.0
        } else if let Some(reader) = ChunkReader::open_cached(&stored, key) {
            reader
        } else {
            let open_and_read = move || {
                let reader = ChunkReader::open(stored, key)?;
                let leaves = reader.cut(&reader.read_blocking(blocks)?, &range);
                Ok((reader, leaves))
            };
            return scope_blocking(scope, open_and_read).await;
        };

        reader.read_leaves(range).await.map(|leaves| (reader, leaves))
    }

    /// Returns the kind of disk for which the store arranges its reads.
    #[must_use]
    pub fn disk_class(&self) -> DiskClass {
        if self.stored.long_reads.is_some() { DiskClass::Hdd } else { DiskClass::Ssd }
    }

    /// Opens a chunk for reading on a blocking thread, without first trying the in-memory path.
    ///
    /// Use this for a chunk that is probably not cached.
    ///
    /// # Errors
    /// [`StoreError::Missing`], [`StoreError::Damaged`], [`StoreError::Unreadable`].
    pub async fn read_cold(&self, chunk: ChunkId, epoch: Epoch) -> Result<ChunkReader, StoreError> {
        if self.stored.health.closed.load(Ordering::Acquire) {
            return Err(StoreError::Stopping);
        }

        let stored = self.stored.clone();
        scope_blocking(&self.stored.scope, move || {
            ChunkReader::open(stored, RecordKey { chunk, epoch })
        })
        .await
    }

    /// Returns the durable chunks of a group, in ascending order.
    ///
    /// A group is up to 16 consecutive chunks of a blob. Chunks that are known to be damaged are
    /// omitted. Reads only the index.
    ///
    /// # Errors
    /// [`StoreError::Stopping`], [`StoreError::Failed`].
    pub async fn held(
        &self,
        blob: BlobId,
        group: GroupIndex,
        epoch: Epoch,
    ) -> Result<Vec<HeldChunk>, StoreError> {
        self.stored.health.check()?;
        let stored = self.stored.clone();
        scope_blocking(&self.stored.scope, move || stored.held(blob, group, epoch)).await
    }

    /// Returns true if the stored record of this chunk and epoch is known to be damaged.
    #[must_use]
    pub fn is_damaged(&self, chunk: ChunkId, epoch: Epoch) -> bool {
        self.stored.damaged.contains_key(&RecordKey { chunk, epoch })
    }

    /// Returns the random id that this chunk store got when its data directory was created.
    #[must_use]
    pub fn id(&self) -> StoreId {
        self.stored.owner.store
    }

    /// Returns the cluster that this chunk store belongs to, or `None` if the store has not joined
    /// one.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterIdentity> {
        self.membership.lock().map(|membership| membership.cluster)
    }

    /// Returns the key with which the node checks tokens, or `None` if the store has none yet.
    #[must_use]
    pub fn key(&self) -> Option<StoreKey> {
        *self.token_key.lock()
    }

    /// Returns the wrapped data key, or `None` unless the store has joined an encrypted cluster.
    #[must_use]
    pub fn wrapped_key(&self) -> Option<WrappedKey> {
        self.membership.lock().and_then(|membership| membership.key.wrapped_key())
    }

    /// Returns true if the store is encrypted, and [`ChunkStore::unlock`] has not been called.
    #[must_use]
    pub fn is_waiting_for_key(&self) -> bool {
        self.stored.data_key().is_err()
    }

    /// Waits until the store is not [waiting for its key](ChunkStore::is_waiting_for_key).
    pub async fn until_unlocked(&self) {
        let mut key = self.stored.key.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = key.wait_for(|key| *key != DataKeyState::Waiting).await;
    }

    /// Gives an encrypted store its data key, which it keeps only in memory.
    ///
    /// `key` must be the result of unwrapping [`ChunkStore::wrapped_key`]. That authenticates it.
    ///
    /// # Panics
    /// The store is not encrypted.
    pub fn unlock(&self, key: EncryptionKey) {
        let old_state = self.stored.key.send_replace(DataKeyState::Unlocked(key));
        assert!(old_state != DataKeyState::Plain, "only an encrypted store has a data key");

        // Cached trailers contain keys that were derived from the previous one.
        self.stored.leaf_cache.clear();
    }

    /// Records on disk which cluster this chunk store belongs to.
    ///
    /// An encrypted cluster offers a `new_data_key`. A new store saves it, and then waits for
    /// [`ChunkStore::unlock`]. A store that has a data key always keeps it.
    ///
    /// After a disaster recovery of the cluster's metadata, a later call stores the recovered
    /// cluster's identity and new token key. Such an update takes effect in memory even if the disk
    /// is full.
    ///
    /// # Errors
    /// [`StoreError::WrongCluster`] if the store already belongs to another cluster.
    /// [`StoreError::NotEncrypted`]. Other errors if the store is stopping or cannot write to its
    /// disk.
    pub async fn join(
        &self,
        cluster: ClusterIdentity,
        token_key: StoreKey,
        new_data_key: Option<WrappedKey>,
    ) -> Result<(), StoreError> {
        self.stored.health.check()?;

        let ChunkStore { stored, membership, token_key: current_token_key, .. } = self.clone();
        let save = move || {
            // Refuse a different cluster identity, unless it is our cluster after a recovery.
            let current = *membership.lock();
            if current.is_some_and(|old| old.cluster != cluster && !cluster.replaces(&old.cluster))
            {
                return Err(StoreError::WrongCluster);
            }

            let is_unused = stored.totals.lock().next_segment == 0;
            let key = match (current.map(|old| old.key), new_data_key) {
                (Some(SavedKey::Wrapped(key)), _) => SavedKey::Wrapped(key),
                (None, Some(key)) if is_unused => SavedKey::Wrapped(key),
                (_, Some(_)) => return Err(StoreError::NotEncrypted),
                (_, None) => SavedKey::Token(token_key),
            };

            let new = Some(StoreMembership { cluster, key });
            let identity = Identity { owner: stored.owner, membership: new };
            let result = if new == current { Ok(()) } else { identity.save(&*stored.disk) };

            // A first join counts only once it is on disk. An update applies even if saving failed.
            if result.is_ok() || current.is_some() {
                if current.is_none() && new_data_key.is_some() {
                    stored.key.send_replace(DataKeyState::Waiting);
                }
                *membership.lock() = new;
                *current_token_key.lock() = Some(token_key);
            }
            result.map_err(|error| StoreError::of_write(&error))
        };

        self.workers.flushes.run(save).await.map_err(|_| StoreError::Stopping)?
    }

    /// Sets how much disk space is held for a metadata backup: `backup_bytes` plus a margin.
    pub fn hold_space_for_backup(&self, backup_bytes: u64) {
        self.stored.allocator.hold_space_for_backup(backup_bytes);
    }

    /// Frees disk space for the next `bytes` of a metadata backup.
    ///
    /// Keeps enough space for the index writes that deleting chunks needs. Blocks the thread.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`], or another error of the disk.
    pub fn make_space_for_backup(&self, bytes: u64) -> io::Result<()> {
        self.stored.allocator.make_space_for_backup(bytes)
    }

    /// Returns the name and the queue length of each worker thread.
    #[must_use]
    pub fn queues(&self) -> [(&'static str, usize); 2] {
        [
            ("chunk-writes", self.workers.writes.waiting()),
            ("chunk-flushes", self.workers.flushes.waiting()),
        ]
    }

    /// Returns the chunk store's load: its disk space, chunks, reads and writes. Does not access
    /// the disk.
    #[must_use]
    pub fn load(&self) -> StorageLoad {
        self.stored.load()
    }

    /// Returns the free bytes that only [ordered](WritePurpose::Order) replicas may use.
    ///
    /// A disk that has failed or hangs has none.
    #[must_use]
    pub fn working_bytes(&self) -> u64 {
        let is_writable = self.stored.health.check().is_ok() && !self.stored.health.is_hanging();
        let takes_chunks = is_writable && !self.is_waiting_for_key();
        if takes_chunks { self.stored.allocator.space.working_bytes() } else { 0 }
    }

    /// Returns true if the disk has failed. The chunk store then accepts no more work.
    #[must_use]
    pub fn is_failed(&self) -> bool {
        self.stored.health.is_failed()
    }

    /// Waits until the disk of the chunk store fails. Never returns otherwise.
    pub async fn failed(&self) {
        let mut failed = self.stored.health.failed.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = failed.wait_for(|failed| *failed).await;
    }

    /// Flushes the finished chunks, saves the index and unlocks the data directory.
    ///
    /// Writes that have not called [`ChunkWriter::finish`] are abandoned. Does nothing if the store
    /// is already closed.
    pub async fn close(&self) {
        self.close_with(None).await;
    }

    /// Returns what the previous process left with [`ChunkStore::close_with`], unless files have
    /// lost records since. Call this once the node has registered.
    #[must_use]
    pub fn take_clean_stop(&self) -> Option<CleanStop> {
        self.stored.clean_stop.lock().take()
    }

    /// Closes the store like [`ChunkStore::close`], and then records `clean_stop` if it can.
    ///
    /// The next process then accepts no chunks until it calls [`ChunkStore::take_clean_stop`].
    pub async fn close_with(&self, clean_stop: Option<CleanStop>) {
        if self.stored.health.closed.swap(true, Ordering::AcqRel) {
            return;
        }

        // Let the finished records reach the disk, and then refuse all further writes.
        self.workers.finished.idle().await;
        let stored = self.stored.clone();
        let _ = self
            .workers
            .writes
            .run(move || stored.health.writes_closed.store(true, Ordering::Release))
            .await;

        // Save the index and unlock the directory, after all jobs that are queued for the flush
        // worker.
        let stored = self.stored.clone();
        let _ = self.workers.flushes.run(move || stored.finish(clean_stop)).await;
    }
}

/// Background task that refreshes the free space and saves index checkpoints when they are due.
async fn run_housekeeping(workers: Weak<WriteWorkers>) -> ! {
    let mut last_checkpoint = Instant::now();

    loop {
        tokio::time::sleep(HOUSEKEEPING_INTERVAL).await;
        // If the store was dropped, wait to be aborted: this task must never return.
        let Some(workers) = workers.upgrade() else { pending().await };
        let stored = &workers.stored;
        let now = Instant::now();

        // Refresh the free space. Only a healthy store also tops up its reserve for backups.
        let stored_for_job = stored.clone();
        let refresh = move || {
            stored_for_job.allocator.refresh_space(now, stored_for_job.health.check().is_ok())
        };
        let _ = stored.scope.blocking(refresh).await;

        let unsaved_bytes = stored.unsaved_bytes.load(Ordering::Acquire);
        let has_changed = unsaved_bytes > 0 || !stored.shrunk_segments.lock().is_empty();
        let is_checkpoint_old =
            now.saturating_duration_since(last_checkpoint) >= CHECKPOINT_INTERVAL;
        if unsaved_bytes >= CHECKPOINT_BYTES || (has_changed && is_checkpoint_old) {
            let stored = stored.clone();
            // The result can be ignored: an error marks the store as failed, and the node exits.
            let _ = workers.flushes.run(move || stored.save_checkpoint()).await;
            last_checkpoint = now;
        }
    }
}

/// Runs `work` on a blocking thread. Fails with [`StoreError::Stopping`] if the scope is killed.
async fn scope_blocking<T: Send + 'static>(
    scope: &Scope,
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    scope.blocking(work).await.unwrap_or(Err(StoreError::Stopping))
}
