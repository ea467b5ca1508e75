//! The index of chunk records: finds the record of a chunk and epoch.
//!
//! The index is a cache in a key-value store. A *checkpoint* is a position in the segments: the
//! persisted index has every finished record before that position, and a start scans only the
//! records after it. An index without a checkpoint of this store is rebuilt from the segments. The
//! totals, and the bytes that are used in each segment, change in the same batch as the records, so
//! that all agree after a crash.
//!
//! All methods block the thread, except [`ChunkIndex::get_cached`].

mod segment_use;

use super::newest::NewestRecords;
use super::record::{
    Layout, Position, RecordKey, StoredChecksum, array_at, u32_at, u64_at, u128_at,
};
use crate::disk::{Disk, if_exists};
use crate::key_value::{self, Batch, Durability, KeyValue, KeyValueError, KeyValueView, Pair};
use dfs_core::format::encoding;
use dfs_core::model::ScanKind;
use dfs_core::model::encryption::SealedValue;
use dfs_core::model::token::SignedPosition;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex as Index, Epoch, StoreId};
use dfs_metadata::repair::disk_scan::CleanStop;
use dfs_metadata::repair::scan::ScanRecord;
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use segment_use::UseChanges;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// Format version of the index's keys and values. An index with another version is rebuilt.
const FORMAT_VERSION: u32 = 6;

// The first byte of a key selects a single value or a table.
const CHECKPOINT_KEY: [u8; 1] = [0];
const TOTALS_KEY: [u8; 1] = [1];
const RECORD_TABLE: u8 = 2;
const HOLE_TABLE: u8 = 3;
const FREED_KEY: [u8; 1] = [4];
const SEGMENT_TABLE: u8 = 5;
const LOG_POSITION_KEY: [u8; 1] = [6];
const SCAN_TABLE: u8 = 7;
const STOP_KEY: [u8; 1] = [8];

// The sizes of encoded keys and values.
const KEY_BYTES: usize = 25;
const LOCATION_BYTES: usize = 68;
const ENCRYPTED_LOCATION_BYTES: usize = 36 + SealedValue::BYTES;
const TOTALS_BYTES: usize = 20;
const CHECKPOINT_BYTES: usize = 32;

/// A marker file that tells the next start to rebuild the index, because it is damaged.
const DAMAGED_PATH: &str = "INDEX-DAMAGED";

/// Durably creates the marker file that says that the index is damaged.
pub fn note_index_damage(disk: &dyn Disk) -> io::Result<()> {
    disk.open_or_create(DAMAGED_PATH)?;
    disk.sync_directory("")
}

/// Returns true if an earlier process found damage in the index.
///
/// The caller then replaces the index, and calls [`forget_index_damage`].
pub fn is_index_damaged(disk: &dyn Disk) -> io::Result<bool> {
    Ok(if_exists(disk.open(DAMAGED_PATH))?.is_some())
}

/// Records that a damaged index was replaced.
pub fn forget_index_damage(disk: &dyn Disk) -> io::Result<()> {
    disk.remove(DAMAGED_PATH)?;
    disk.sync_directory("")
}

/// The index entry of a record: its position, and copies of some of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// Position at which the record starts.
    pub position: Position,
    /// Offsets and lengths of the parts of the record.
    pub layout: Layout,
    /// The sequence number of the record. If the chunk is written again, the new record has another
    /// one.
    pub sequence: u64,
    /// The checksum of the whole chunk.
    pub checksum: StoredChecksum,
}

impl Location {
    /// Returns the offset in the segment file after the trailer of the record. Only padding
    /// follows.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.position.offset + self.layout.trailer_offset() + self.layout.trailer_bytes() as u64
    }
}

/// A record's key and location.
///
/// This type also describes a *hole*: a record that has left the index, but whose space may not be
/// free yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexedRecord {
    /// The chunk and the epoch of the record.
    pub key: RecordKey,
    /// Where the record is stored.
    pub location: Location,
}

/// The number and size of all records in a chunk store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of chunks in the store.
    pub chunks: u64,
    /// Total size of all records in bytes, including headers and padding.
    pub bytes: u64,
    /// One more than the highest segment number that ever had a record.
    ///
    /// New segments must not reuse lower numbers, even if their files were lost.
    pub next_segment: u32,
}

impl Totals {
    /// Adds a record to the totals.
    pub fn add(&mut self, position: Position, layout: &Layout) {
        self.chunks += 1;
        self.bytes += layout.record_length;
        self.next_segment = self.next_segment.max(position.segment + 1);
    }

    /// Subtracts a record with this layout from the totals.
    pub fn subtract(&mut self, layout: &Layout) {
        self.chunks = self.chunks.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(layout.record_length);
    }
}

/// The last write of a process that stopped cleanly.
#[derive(Serialize, Deserialize)]
pub struct StopRecord {
    /// What the next start needs to know to skip its disk check.
    pub stop: CleanStop,
    /// Where the data of the newest segment ended. An older copy of that file can be as long.
    pub blank_tail: Option<Position>,
}

/// A chunk store's index, which maps each chunk to its location in the segment files.
pub struct ChunkIndex {
    store: StoreId,
    pairs: Arc<dyn KeyValue>,
    /// Counts the running commits to `pairs`, which block if it cannot write its tables.
    pub commits: Gauge,
    /// A cache of the newest records, updated after each commit to `pairs`. `None` during recovery.
    newest: Option<Mutex<NewestRecords>>,
}

impl ChunkIndex {
    /// Creates the index of the chunk store `store` on the key-value store `pairs`.
    #[must_use]
    pub fn new(store: StoreId, pairs: Arc<dyn KeyValue>) -> ChunkIndex {
        ChunkIndex { store, pairs, commits: Gauge::default(), newest: None }
    }

    fn write(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        let _commit = self.commits.enter();
        self.pairs.commit(batch, durability)
    }

    /// Enables the cache of the newest records, unless the index's last key cannot be read.
    #[must_use]
    pub fn with_cache(self) -> ChunkIndex {
        let last = self
            .last()
            .inspect_err(|error| tracing::warn!(%error, "cannot read the end of the chunk index"));
        ChunkIndex { newest: last.ok().map(|last| Mutex::new(NewestRecords::new(last))), ..self }
    }

    /// Looks up a record's location in memory, without disk access.
    ///
    /// Returns `None` on a cache miss, and `Some(None)` if the record is known not to exist. The
    /// result may be outdated while the record is being written or deleted.
    pub fn get_cached(&self, key: &RecordKey) -> Option<Option<Location>> {
        self.newest.as_ref()?.lock().get(key)
    }

    /// Returns the location of the record with this key, or `None` if the index has no such record.
    pub fn get(&self, key: &RecordKey) -> Result<Option<Location>, KeyValueError> {
        self.pairs.get(&encode_key(key))?.map(|value| decode_location(&value)).transpose()
    }

    /// Returns up to `limit` records of a blob, ordered by key, beginning after the key `after`.
    pub fn records_of(
        &self,
        blob: BlobId,
        after: Option<RecordKey>,
        limit: usize,
    ) -> Result<Vec<IndexedRecord>, KeyValueError> {
        let bound = |index, epoch| encode_key(&RecordKey { chunk: ChunkId { blob, index }, epoch });
        let first = bound(Index(0), Epoch(0));
        let last = bound(Index(u32::MAX), Epoch(u32::MAX));

        let after = after.map(|after| encode_key(&after));
        let start =
            after.as_ref().map_or(Bound::Included(&first[..]), |after| Bound::Excluded(&after[..]));
        self.scan(start, Bound::Included(&last), limit)
    }

    /// Returns up to `limit` records, ordered by key, beginning after the key `after`.
    pub fn list(
        &self,
        after: Option<RecordKey>,
        limit: usize,
    ) -> Result<Vec<IndexedRecord>, KeyValueError> {
        let after = after.map(|after| encode_key(&after));
        let start = after
            .as_ref()
            .map_or(Bound::Included(&[RECORD_TABLE][..]), |after| Bound::Excluded(&after[..]));
        self.scan(start, Bound::Excluded(&[RECORD_TABLE + 1]), limit)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<IndexedRecord>, KeyValueError> {
        let record = |(key, value): &Pair| {
            Ok(IndexedRecord { key: decode_key(key)?, location: decode_location(value)? })
        };
        self.pairs.scan(start, end, limit)?.iter().map(record).collect()
    }

    /// Returns the highest key of all records.
    pub fn last(&self) -> Result<Option<RecordKey>, KeyValueError> {
        let last = self
            .pairs
            .last(Bound::Included(&[RECORD_TABLE]), Bound::Excluded(&[RECORD_TABLE + 1]))?;
        last.map(|(key, _)| decode_key(&key)).transpose()
    }

    /// Returns the progress of a scan, or `None` if this version cannot read any.
    pub fn scan_record(&self, kind: ScanKind) -> Result<Option<ScanRecord>, KeyValueError> {
        let value = self.pairs.get(&encoding::encode_after(&[SCAN_TABLE], &kind))?;
        Ok(value.and_then(|value| encoding::decode(&value).ok()))
    }

    /// Saves the progress of a scan. A power failure can restore an earlier record.
    pub fn save_scan_record(
        &self,
        kind: ScanKind,
        record: &ScanRecord,
    ) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        batch.put(encoding::encode_after(&[SCAN_TABLE], &kind), encoding::encode(record));
        self.write(batch, Durability::Buffered)
    }

    /// Durably records a clean stop.
    pub fn save_stop(&self, record: &StopRecord) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        batch.put(STOP_KEY, encoding::encode(record));
        self.write(batch, Durability::Synced)
    }

    /// Removes and returns the record of a clean stop.
    pub fn take_stop(&self) -> Result<Option<StopRecord>, KeyValueError> {
        let Some(value) = self.pairs.get(&STOP_KEY)? else { return Ok(None) };

        let mut batch = Batch::new();
        batch.delete(STOP_KEY);
        self.write(batch, Durability::Buffered)?;
        Ok(encoding::decode(&value).ok())
    }

    /// Atomically adds records to the index and sets its totals.
    ///
    /// `replaced` lists the earlier records of the same chunks. They are added to the holes: the
    /// records whose space is still to be freed. The changes survive a process crash, but not a
    /// power failure.
    pub fn commit(
        &self,
        records: impl IntoIterator<Item = (RecordKey, Location)>,
        replaced: &[IndexedRecord],
        totals: &Totals,
    ) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        let mut uses = UseChanges::default();
        let records: Vec<_> = records.into_iter().collect();
        for (key, location) in &records {
            batch.put(encode_key(key), encode_location(location));
            uses.add(location);
        }
        for record in replaced {
            uses.subtract(&record.location);
        }

        put_holes(&mut batch, replaced);
        self.put_segment_usage(&mut batch, uses)?;
        put_totals(&mut batch, totals);
        self.write(batch, Durability::Buffered)?;

        // Update the in-memory cache of the newest records.
        if let Some(mut newest) = self.newest.as_ref().map(Mutex::lock) {
            for (key, location) in records {
                newest.insert(key, location);
            }
        }
        Ok(())
    }

    /// Lists unusable records that recovery found, so that their disk space will be freed.
    pub fn add_holes(&self, holes: &[IndexedRecord]) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        put_holes(&mut batch, holes);
        self.write(batch, Durability::Buffered)
    }

    /// Atomically removes records from the index and sets the totals.
    ///
    /// The records are added to the holes: the records whose space is still to be freed. The
    /// changes survive a power failure.
    pub fn remove(&self, records: &[IndexedRecord], totals: &Totals) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        let mut uses = UseChanges::default();
        for IndexedRecord { key, location } in records {
            batch.delete(encode_key(key));
            uses.subtract(location);
        }

        put_holes(&mut batch, records);
        self.put_segment_usage(&mut batch, uses)?;
        put_totals(&mut batch, totals);
        self.write(batch, Durability::Synced)?;

        // Update the in-memory cache of the newest records.
        if let Some(mut newest) = self.newest.as_ref().map(Mutex::lock) {
            for record in records {
                newest.remove(&record.key);
            }
        }
        Ok(())
    }

    /// Returns the removed records whose space may not be free yet.
    pub fn holes(&self) -> Result<Vec<IndexedRecord>, KeyValueError> {
        let pairs = self.pairs.scan(
            Bound::Included(&[HOLE_TABLE]),
            Bound::Excluded(&[HOLE_TABLE + 1]),
            usize::MAX,
        )?;
        pairs.iter().map(|(_, value)| decode_hole(value)).collect()
    }

    /// Removes the entries of deleted records (`holes`) once their disk space has been freed.
    pub fn forget(&self, holes: &[IndexedRecord]) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        for hole in holes {
            batch.delete(hole_key(hole));
        }
        self.write(batch, Durability::Buffered)
    }

    /// Returns how far this store has processed the cluster's numbered list of freed (deleted)
    /// blobs.
    ///
    /// Returns zero if no position is saved.
    pub fn freed(&self) -> Result<u64, KeyValueError> {
        match self.pairs.get(&FREED_KEY)? {
            None => Ok(0),
            Some(value) if value.len() == 8 => Ok(u64_at(&value, 0)),
            Some(_) => Err(damaged()),
        }
    }

    /// Saves this store's position in the cluster's numbered list of freed (deleted) blobs.
    ///
    /// The store has processed all entries with a number below `before`.
    ///
    /// A power failure can restore an earlier number.
    pub fn save_freed(&self, before: u64) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        batch.put(FREED_KEY, before.to_le_bytes());
        self.write(batch, Durability::Buffered)
    }

    /// Returns the newest position in the metadata's Raft log that this store has saved, if any.
    pub fn log_position(&self) -> Result<Option<SignedPosition>, KeyValueError> {
        self.pairs
            .get(&LOG_POSITION_KEY)?
            .map(|value| encoding::decode(&value).map_err(|_| damaged()))
            .transpose()
    }

    /// Durably saves the newest committed position in the metadata's Raft log that this node has
    /// seen.
    pub fn save_log_position(&self, position: SignedPosition) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        batch.put(LOG_POSITION_KEY, encoding::encode(&position));
        self.write(batch, Durability::Synced)
    }

    /// Returns the number and size of all records in the chunk store.
    pub fn totals(&self) -> Result<Totals, KeyValueError> {
        match self.pairs.get(&TOTALS_KEY)? {
            None => Ok(Totals::default()),
            Some(value) if value.len() == TOTALS_BYTES => Ok(Totals {
                chunks: u64_at(&value, 0),
                bytes: u64_at(&value, 8),
                next_segment: u32_at(&value, 16),
            }),
            Some(_) => Err(damaged()),
        }
    }

    /// Returns the last checkpoint. The index contains all records before this position.
    ///
    /// Returns `None` if there is no checkpoint, or if it belongs to another store or has another
    /// format version.
    pub fn checkpoint(&self) -> Result<Option<Position>, KeyValueError> {
        let Some(value) = self.pairs.get(&CHECKPOINT_KEY)? else { return Ok(None) };

        // The value holds the format version, the store id, the segment number and the offset.
        let is_valid = value.len() == CHECKPOINT_BYTES
            && u32_at(&value, 0) == FORMAT_VERSION
            && u128_at(&value, 4) == self.store.0;
        if !is_valid {
            return Ok(None);
        }

        Ok(Some(Position { segment: u32_at(&value, 20), offset: u64_at(&value, 24) }))
    }

    /// Makes all earlier changes durable, and then saves `position` as the checkpoint.
    ///
    /// The caller guarantees that the index contains all records before this position.
    pub fn save_checkpoint(&self, position: Position) -> Result<(), KeyValueError> {
        self.pairs.persist()?;

        let mut value = Vec::with_capacity(CHECKPOINT_BYTES);
        value.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        value.extend_from_slice(&self.store.0.to_le_bytes());
        value.extend_from_slice(&position.segment.to_le_bytes());
        value.extend_from_slice(&position.offset.to_le_bytes());

        let mut batch = Batch::new();
        batch.put(CHECKPOINT_KEY, value);
        self.write(batch, Durability::Buffered)
    }

    /// Deletes the whole index.
    ///
    /// The checkpoint has the lowest key and is deleted first, so a crash cannot leave a partial
    /// index that looks complete.
    pub fn clear(&self) -> Result<(), KeyValueError> {
        // Recovery runs before the cache `newest` is enabled, so no cached entry can become stale.
        assert!(self.newest.is_none(), "only recovery clears the index");

        for page in key_value::pages(&*self.pairs, Bound::Unbounded, Bound::Unbounded) {
            let mut batch = Batch::new();
            for (key, _) in page? {
                batch.delete(key);
            }
            self.write(batch, Durability::Synced)?;
        }
        Ok(())
    }
}

/// Returns the keys of all records in the chunk index that is stored in the key-value store `view`.
pub fn indexed(view: &dyn KeyValueView) -> Result<BTreeSet<RecordKey>, KeyValueError> {
    let mut keys = BTreeSet::new();
    for page in key_value::pages(
        view,
        Bound::Included(&[RECORD_TABLE]),
        Bound::Excluded(&[RECORD_TABLE + 1]),
    ) {
        for (key, _) in page? {
            keys.insert(decode_key(&key)?);
        }
    }
    Ok(keys)
}

fn damaged() -> KeyValueError {
    KeyValueError::Damaged("a value of the chunk index is malformed".into())
}

fn put_totals(batch: &mut Batch, totals: &Totals) {
    let Totals { chunks, bytes, next_segment } = totals;
    batch.put(
        TOTALS_KEY,
        [&chunks.to_le_bytes()[..], &bytes.to_le_bytes(), &next_segment.to_le_bytes()].concat(),
    );
}

/// Adds a row to `batch` for each hole: a removed record whose disk space is still to be freed.
fn put_holes(batch: &mut Batch, holes: &[IndexedRecord]) {
    for hole in holes {
        batch.put(
            hole_key(hole),
            [&encode_key(&hole.key)[..], &encode_location(&hole.location)].concat(),
        );
    }
}

/// Returns the key under which a removed record is listed until its disk space is freed.
///
/// The key contains the record's position, which is unique.
fn hole_key(hole: &IndexedRecord) -> Vec<u8> {
    let Position { segment, offset } = hole.location.position;
    [&[HOLE_TABLE][..], &segment.to_be_bytes(), &offset.to_be_bytes()].concat()
}

/// Decodes the entry of a removed record whose space is still to be freed: its key and location.
fn decode_hole(value: &[u8]) -> Result<IndexedRecord, KeyValueError> {
    let (key, location) = value.split_at_checked(KEY_BYTES).ok_or_else(damaged)?;
    Ok(IndexedRecord { key: decode_key(key)?, location: decode_location(location)? })
}

/// Encodes a record's key in big-endian order, so that records sort by blob, chunk and epoch.
pub fn encode_key(key: &RecordKey) -> [u8; KEY_BYTES] {
    // The first byte keeps the table's prefix. All others are overwritten.
    let mut bytes = [RECORD_TABLE; KEY_BYTES];
    bytes[1..9].copy_from_slice(&key.chunk.blob.number.0.to_be_bytes());
    bytes[9..17].copy_from_slice(&key.chunk.blob.random.to_be_bytes());
    bytes[17..21].copy_from_slice(&key.chunk.index.0.to_be_bytes());
    bytes[21..].copy_from_slice(&key.epoch.0.to_be_bytes());
    bytes
}

/// Decodes a record's key: a one-byte table prefix, then the blob id, chunk index and epoch.
fn decode_key(bytes: &[u8]) -> Result<RecordKey, KeyValueError> {
    let bytes: [u8; KEY_BYTES] = bytes.try_into().map_err(|_| damaged())?;
    let read_u64 = |at| u64::from_be_bytes(array_at(&bytes, at));
    let read_u32 = |at| u32::from_be_bytes(array_at(&bytes, at));

    let blob = BlobId { number: BlobNumber(read_u64(1)), random: read_u64(9) };
    Ok(RecordKey {
        chunk: ChunkId { blob, index: Index(read_u32(17)) },
        epoch: Epoch(read_u32(21)),
    })
}

/// Encodes the value of a record's index entry.
pub fn encode_location(location: &Location) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(LOCATION_BYTES);
    bytes.extend_from_slice(&location.position.segment.to_le_bytes());
    bytes.extend_from_slice(&location.position.offset.to_le_bytes());
    bytes.extend_from_slice(&location.layout.payload_length.to_le_bytes());
    bytes.extend_from_slice(&location.layout.payload_offset.to_le_bytes());
    bytes.extend_from_slice(&location.layout.record_length.to_le_bytes());
    bytes.extend_from_slice(&location.sequence.to_le_bytes());

    // The value's length shows whether the record is encrypted.
    match location.checksum {
        StoredChecksum::Plain(checksum) => bytes.extend_from_slice(&checksum.0),
        StoredChecksum::Sealed(checksum) => bytes.extend(checksum.to_bytes()),
    }
    bytes
}

fn decode_location(value: &[u8]) -> Result<Location, KeyValueError> {
    let checksum = match value.len() {
        LOCATION_BYTES => StoredChecksum::Plain(Digest(array_at(value, 36))),
        ENCRYPTED_LOCATION_BYTES => {
            StoredChecksum::Sealed(SealedValue::from_bytes(&value[36..]).ok_or_else(damaged)?)
        }
        _ => return Err(damaged()),
    };

    let location = Location {
        position: Position { segment: u32_at(value, 0), offset: u64_at(value, 4) },
        layout: Layout {
            payload_length: u32_at(value, 12),
            payload_offset: u32_at(value, 16),
            record_length: u64_at(value, 20),
            is_encrypted: value.len() == ENCRYPTED_LOCATION_BYTES,
        },
        sequence: u64_at(value, 28),
        checksum,
    };

    if location.layout.is_possible() { Ok(location) } else { Err(damaged()) }
}
