//! Reads one chunk, and checks every block that comes from the disk: its CRC, or else its tag.
//!
//! A block that fails its check is not returned, and its record is then known to be damaged. A
//! repeated read of some leaves checks only those, against CRCs from the verified block.

use super::StoreError;
use super::index::{IndexedRecord, Location};
use super::leaf_cache::{CacheGeneration, LeafSums};
use super::read_ahead::{ReadAhead, ReadTurn};
use super::record::{HEADER_BYTES, Header, Position, RecordKey, State};
use super::records::StoredRecords;
use super::sealed::OpenTrailer;
use super::segment::Segment;
use crate::disk::buffer::{DIRECT_BYTES_MIN, DiskBuffer};
use bytes::Bytes;
use dfs_core::limit::{BLOCK_BYTES, DISK_PIECE_BYTES, LEAF_BYTES};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_transport::lock::Mutex;
use quick_cache::unsync::Cache;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Chunks up to this size are read completely when they are opened, in a single disk read.
const SMALL_BYTES_MAX: u32 = BLOCK_BYTES;
/// Number of chunk ranges that [`RecentReads`] tracks. They cover up to 16 GiB, and need 3 MB of
/// memory.
const RECENT_READS_MAX: usize = 32 * 1024;

/// The recently read pieces, each identified by its record and its index in the chunk.
///
/// The first read of a piece bypasses the page cache, which saves a copy. A repeated read fills the
/// page cache.
pub struct RecentReads(Mutex<Cache<(RecordKey, u32), ()>>);

impl Default for RecentReads {
    fn default() -> RecentReads {
        RecentReads(Mutex::new(Cache::new(RECENT_READS_MAX)))
    }
}

impl RecentReads {
    /// Records a read of a chunk at offset `from`. Returns true if that part was read recently.
    fn is_repeated(&self, key: RecordKey, from: u32) -> bool {
        let mut pieces = self.0.lock();
        let piece = (key, from / DISK_PIECE_BYTES as u32);
        let is_known = pieces.get(&piece).is_some();
        pieces.insert(piece, ());
        is_known
    }
}

/// Consecutive leaves of a chunk, with the digests that a client needs to verify them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChunkLeaves {
    /// The bytes of the leaves.
    pub bytes: Bytes,
    /// The digests of the other leaves in the same blocks, in order.
    pub siblings: Vec<Digest>,
}

/// Reads one chunk from the chunk store.
pub struct ChunkReader {
    stored: Arc<StoredRecords>,
    record: Arc<Record>,
    mode: Mutex<ReadMode>,
    /// The leaf cache's generation before the record was looked up.
    generation: CacheGeneration,
}

/// How a reader gets its next piece.
enum ReadMode {
    /// From the disk. The disk is no HDD, or a long read has failed.
    Pieces,
    /// From the last long read if that has it, and otherwise from a new one.
    Long(Option<ReadAhead>),
}

/// An open record whose trailer was read and verified.
struct Record {
    key: RecordKey,
    segment: Arc<Segment>,
    location: Location,
    trailer: Arc<OpenTrailer>,
    /// The whole payload, if the chunk is small and was read together with its trailer.
    small_payload: Option<Bytes>,
}

impl ChunkReader {
    /// Opens the record with this key and reads its trailer. Blocks the thread.
    pub(super) fn open(
        stored: Arc<StoredRecords>,
        key: RecordKey,
    ) -> Result<ChunkReader, StoreError> {
        let generation = stored.leaf_cache.generation();
        stored.data_key()?;
        let look_up = || {
            let location = stored
                .index
                .get(&key)
                .map_err(|error| stored.health.fail(&error, "read the index"))?;
            location.ok_or(StoreError::Missing)
        };

        let mut location = look_up()?;
        let record = loop {
            match Record::open(&stored, key, location) {
                Ok(record) => break record,
                Err(error) => {
                    // The error is real only if the index still points to the same location.
                    let current_location = look_up()?;
                    if current_location == location {
                        stored.remember_if_damaged(error, key, &location);
                        return Err(error);
                    }
                    // The record moved after the lookup. Retry at its new location.
                    location = current_location;
                }
            }
        };

        Ok(ChunkReader::new(stored, record, generation))
    }

    /// Opens a record with a long read of `range`, which usually includes the trailer.
    ///
    /// Blocks the thread.
    pub(super) fn open_ahead(
        stored: Arc<StoredRecords>,
        key: RecordKey,
        range: Range<u32>,
        turn: &ReadTurn,
    ) -> Result<ChunkReader, StoreError> {
        let generation = stored.leaf_cache.generation();
        if let Some((record, ahead)) = Record::open_ahead(&stored, key, range, turn) {
            let reader = ChunkReader::new(stored, record, generation);
            *reader.mode.lock() = ReadMode::Long(Some(ahead));
            return Ok(reader);
        }

        let reader = ChunkReader::open(stored, key)?;
        *reader.mode.lock() = ReadMode::Pieces;
        Ok(reader)
    }

    /// Opens the record with this key if that needs no wait for the disk, and finds no damage.
    pub(super) fn open_cached(stored: &Arc<StoredRecords>, key: RecordKey) -> Option<ChunkReader> {
        if stored.health.closed.load(Ordering::Acquire) {
            return None;
        }

        let generation = stored.leaf_cache.generation();
        let location = stored.index.get_cached(&key).flatten()?;

        // Give up unless the segment file is already open, and the bytes are in the page cache.
        let segment = stored.segments.get_open(location.position.segment)?;
        let (offset, mut bytes) = Record::first_read(&location);
        if !segment.file.read_cached(offset, &mut bytes) {
            return None;
        }

        let record = Record::decode(key, segment, location, bytes, stored.data_key().ok()?).ok()?;
        Some(ChunkReader::new(stored.clone(), record, generation))
    }

    /// Reads the leaves of `range` again, if they are in one block that the leaf cache knows.
    ///
    /// Returns `None` if that needs a wait for the disk, or finds damage.
    pub(super) fn reread(
        stored: &Arc<StoredRecords>,
        key: RecordKey,
        range: &Range<u32>,
    ) -> Option<(ChunkReader, ChunkLeaves)> {
        let generation = stored.leaf_cache.generation();
        let cached = stored.leaf_cache.get(&key)?;
        let sums = cached.sums(block_start(range.start))?;

        let location = cached.location;
        let segment = stored.segments.get_open(location.position.segment)?;
        let trailer = cached.trailer.clone();
        let record = Record { key, segment, location, trailer, small_payload: None };

        let leaves = record.read_cached_leaves(range, sums)?;
        Some((ChunkReader::new(stored.clone(), record, generation), leaves))
    }

    fn new(stored: Arc<StoredRecords>, record: Record, generation: CacheGeneration) -> ChunkReader {
        stored.reads.open.fetch_add(1, Ordering::Relaxed);
        let mode =
            if stored.long_reads.is_some() { ReadMode::Long(None) } else { ReadMode::Pieces };
        ChunkReader { stored, record: Arc::new(record), mode: Mutex::new(mode), generation }
    }

    /// Returns the record's entry in the index, as of the time when it was opened.
    pub(super) fn indexed_record(&self) -> IndexedRecord {
        IndexedRecord { key: self.record.key, location: self.record.location }
    }

    /// Returns true if the record's header is readable and matches the index. Blocks the thread.
    pub(super) fn has_intact_header(&self) -> bool {
        let IndexedRecord { key, location } = self.indexed_record();
        let Location { position, layout, sequence, .. } = location;
        let owner = self.stored.owner;
        let expected = Header { state: State::Live, owner, key, layout, position, sequence };

        let mut bytes = [0; HEADER_BYTES];
        let result = self.record.segment.file.read_at(position.offset, &mut bytes);
        result.is_ok_and(|length| {
            Header::decode(&bytes[..length], &owner, position) == Some(expected)
        })
    }

    /// Returns the checksums that are stored with the chunk.
    #[must_use]
    pub fn sums(&self) -> &ChunkSums {
        &self.record.trailer.sums
    }

    /// Reads the chunk's bytes from `from` to `end`, but at most [`DISK_PIECE_BYTES`].
    ///
    /// `from` must be a multiple of 64 KiB. `end` is rounded up to a multiple of 64 KiB or to the
    /// end of the chunk. Returns no bytes if `from` is the end of the chunk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if the disk returns other bytes than were written.
    /// [`StoreError::Unreadable`] if the disk returns an error.
    pub async fn read(&self, from: u32, end: u32) -> Result<Bytes, StoreError> {
        let read_length = self.record.piece_length(from..end);
        if read_length == 0 {
            return Ok(Bytes::new());
        }

        // A chunk of at most one block was read and verified when it was opened.
        if let Some(payload) = &self.record.small_payload {
            return Ok(payload.clone());
        }

        let end = self.record.block_end(end);
        if let Some(piece) = self.read_ahead(from..end, read_length).await {
            return Ok(piece);
        }

        // Copying one block from the page cache costs less than waking another thread.
        if read_length <= BLOCK_BYTES as usize
            && let Some(block) = self.record.read_cached_block(from, read_length)
        {
            return Ok(block);
        }

        let record = self.record.clone();
        let stored = self.stored.clone();
        let read = move || record.read_piece(&stored, from, read_length);
        self.stored.scope.blocking(read).await.map_err(|_| StoreError::Stopping)?
    }

    /// Reads the leaves of `range`, as far as they are in its first piece.
    ///
    /// The range is rounded out to whole leaves. Returns no bytes if it is beyond the chunk's end.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub async fn read_leaves(&self, range: Range<u32>) -> Result<ChunkLeaves, StoreError> {
        let piece = self.read(block_start(range.start), range.end).await?;
        Ok(self.cut(&piece, &range))
    }

    /// Returns the leaves of `range` in a verified `piece`, which begins at their first block.
    pub(super) fn cut(&self, piece: &Bytes, range: &Range<u32>) -> ChunkLeaves {
        let Range { start, end } = self.record.leaf_span(range);
        let end = end.min(piece.len());
        if start >= end {
            return ChunkLeaves::default();
        }

        let mut siblings = Vec::new();
        for (number, block) in piece.chunks(BLOCK_BYTES as usize).enumerate() {
            let offset = number * BLOCK_BYTES as usize;
            let part = start.saturating_sub(offset)..block.len().min(end - offset);
            if part.len() < block.len() {
                let cache = &self.stored.leaf_cache;
                let trailer = &self.record.trailer;
                let cached = cache.get_or_insert(self.indexed_record(), trailer, self.generation);
                let sums = cached.hash_block(block_start(range.start) + offset as u32, block);
                siblings.extend(sums.siblings(&part));
            }
        }

        ChunkLeaves { bytes: part_of(piece, start..end), siblings }
    }

    /// Reads like [`read`](Self::read), but on this thread, which it blocks.
    pub(super) fn read_blocking(&self, range: Range<u32>) -> Result<Bytes, StoreError> {
        match (self.record.piece_length(range.clone()), &self.record.small_payload) {
            (0, _) => Ok(Bytes::new()),
            (_, Some(payload)) => Ok(payload.clone()),
            (length, None) => self.record.read_piece(&self.stored, range.start, length),
        }
    }

    /// Returns the first `length` bytes of `range` from a long read, if they are intact.
    async fn read_ahead(&self, range: Range<u32>, length: usize) -> Option<Bytes> {
        let long_reads = self.stored.long_reads.as_ref()?;
        let from = range.start;

        // A failure leaves the reader with pieces.
        let mode = std::mem::replace(&mut *self.mode.lock(), ReadMode::Pieces);
        let ReadMode::Long(ahead) = mode else { return None };

        let ahead = match ahead.filter(|ahead| ahead.get(from, length).is_some()) {
            Some(ahead) => ahead,
            None if range.len() <= DISK_PIECE_BYTES => {
                *self.mode.lock() = ReadMode::Long(None);
                return None;
            }
            None => {
                let turn = long_reads.turn().await;
                let record = self.record.clone();
                let is_repeated = self.stored.recent_reads.is_repeated(record.key, from);
                let read = move || {
                    (turn.read(&record.segment, &record.location, range, is_repeated), turn)
                };
                let (ahead, _turn) = self.stored.scope.blocking(read).await.ok()?;
                ahead?
            }
        };

        let piece = self.record.open_shared(from, ahead.get(from, length)?)?;
        *self.mode.lock() = ReadMode::Long(Some(ahead));
        Some(piece)
    }

    /// Marks the stored chunk as damaged, so that it is reported and can be replaced.
    ///
    /// Call this if the content does not match [`sums`](Self::sums), although every CRC is right.
    pub async fn found_damaged(&self) {
        let record = self.record.clone();
        let stored = self.stored.clone();
        let remember =
            move || stored.remember_if_damaged(StoreError::Damaged, record.key, &record.location);
        // Ignore the error: it means that the store is stopping, and sends no more reports.
        let _ = self.stored.scope.blocking(remember).await;
    }
}

impl Drop for ChunkReader {
    fn drop(&mut self) {
        self.stored.reads.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Rounds an offset in a chunk down to the start of a block.
pub(super) fn block_start(offset: u32) -> u32 {
    offset / BLOCK_BYTES * BLOCK_BYTES
}

/// Returns a part of a piece. Copies a small part, which would keep the whole piece in memory.
fn part_of(piece: &Bytes, part: Range<usize>) -> Bytes {
    if part.len() < piece.len() / 2 {
        Bytes::copy_from_slice(&piece[part])
    } else {
        piece.slice(part)
    }
}

/// Logs, counts and converts the IO error of a read.
///
/// A missing segment file means [`StoreError::Damaged`], because its records are lost. All other
/// errors mean [`StoreError::Unreadable`], because the data may be intact.
fn unreadable(
    stored: &StoredRecords,
    key: &RecordKey,
    position: Position,
    error: &io::Error,
) -> StoreError {
    tracing::error!(%key, ?position, %error, "a chunk cannot be read");
    stored.reads.errors.fetch_add(1, Ordering::Relaxed);

    match error.kind() {
        io::ErrorKind::NotFound => StoreError::Damaged,
        kind => StoreError::Unreadable(kind),
    }
}

impl Record {
    /// Reads the trailer of a record, and also the payload if the chunk is small.
    fn open(
        stored: &StoredRecords,
        key: RecordKey,
        location: Location,
    ) -> Result<Record, StoreError> {
        let damage_error = |why: &str| {
            // A record that was deleted during the read only looks damaged.
            if stored.is_deleted(&key) {
                return StoreError::Missing;
            }
            tracing::error!(%key, ?location.position, why, "a chunk is damaged");
            StoreError::Damaged
        };

        let segment = stored.segments.get(location.position.segment);
        let segment =
            segment.map_err(|error| unreadable(stored, &key, location.position, &error))?;

        let (offset, mut bytes) = Record::first_read(&location);
        match segment.file.read_at(offset, &mut bytes) {
            Ok(length) if length == bytes.len() => {
                Record::decode(key, segment, location, bytes, stored.data_key()?)
                    .map_err(damage_error)
            }
            Ok(_) => Err(damage_error("its segment is too short")),
            Err(error) => Err(unreadable(stored, &key, location.position, &error)),
        }
    }

    /// Makes a long read of a large record, and opens it. Returns `None` after any failure.
    fn open_ahead(
        stored: &StoredRecords,
        key: RecordKey,
        range: Range<u32>,
        turn: &ReadTurn,
    ) -> Option<(Record, ReadAhead)> {
        let location = stored.index.get(&key).ok()??;
        let length = location.layout.payload_length;
        let start = block_start(range.start);
        let range = start..range.end.min(length).next_multiple_of(BLOCK_BYTES);
        if range.len() <= DISK_PIECE_BYTES {
            return None;
        }

        let segment = stored.segments.get(location.position.segment).ok()?;
        let is_repeated = stored.recent_reads.is_repeated(key, start);
        let ahead = turn.read(&segment, &location, range, is_repeated)?;

        let record = match ahead.get(length, location.layout.trailer_bytes()) {
            Some(trailer) => {
                Record::decode(key, segment, location, trailer.to_vec(), stored.data_key().ok()?)
                    .ok()?
            }
            None => Record::open(stored, key, location).ok()?,
        };
        Some((record, ahead))
    }

    /// Rounds an offset up to the end of a block or of the chunk.
    fn block_end(&self, offset: u32) -> u32 {
        let length = self.trailer.sums.length;
        offset.min(length).next_multiple_of(BLOCK_BYTES).min(length)
    }

    /// Rounds `range` out to the chunk's leaves. The result counts from its first block.
    fn leaf_span(&self, range: &Range<u32>) -> Range<usize> {
        let length = self.trailer.sums.length;
        let start = range.start / LEAF_BYTES * LEAF_BYTES;
        let end = range.end.min(length).next_multiple_of(LEAF_BYTES).min(length);

        let from = block_start(start);
        (start - from) as usize..end.saturating_sub(from) as usize
    }

    /// Returns the length in bytes of the first piece of `range`, which begins at a block.
    fn piece_length(&self, range: Range<u32>) -> usize {
        (range.start..self.block_end(range.end)).len().min(DISK_PIECE_BYTES)
    }

    /// Reads and checks a piece, and remembers any damage. Blocks the thread.
    fn read_piece(
        &self,
        stored: &StoredRecords,
        from: u32,
        length: usize,
    ) -> Result<Bytes, StoreError> {
        let mut buffer = DiskBuffer::new(length);
        let result = self.read(stored, from, &mut buffer).map(|()| Bytes::from_owner(buffer));
        result.inspect_err(|error| stored.remember_if_damaged(*error, self.key, &self.location))
    }

    /// Returns the payload in stored `blocks`, which begin at the offset `from`, if it is intact.
    ///
    /// Encrypted blocks are copied, because other pieces share their buffer.
    fn open_shared(&self, from: u32, blocks: Bytes) -> Option<Bytes> {
        if !self.location.layout.is_encrypted {
            return self.trailer.has_crcs(from, &blocks).then_some(blocks);
        }

        let mut buffer = DiskBuffer::new(blocks.len());
        buffer.copy_from_slice(&blocks);
        self.trailer.open_blocks(from, &mut buffer).then(|| Bytes::from_owner(buffer))
    }

    /// Returns the segment offset and the buffer for the read that opens a record.
    ///
    /// That read covers the trailer, and also the payload if the chunk is small.
    fn first_read(Location { layout, position, .. }: &Location) -> (u64, Vec<u8>) {
        let payload_bytes =
            if layout.payload_length <= SMALL_BYTES_MAX { layout.payload_length } else { 0 };
        let offset = position.offset + layout.trailer_offset() - u64::from(payload_bytes);
        (offset, vec![0; payload_bytes as usize + layout.trailer_bytes()])
    }

    /// Verifies and decodes `bytes`: a record's trailer, preceded by the payload if the chunk is
    /// small.
    ///
    /// A small chunk is a single block. The error names the damaged part.
    fn decode(
        key: RecordKey,
        segment: Arc<Segment>,
        location: Location,
        mut bytes: Vec<u8>,
        data_key: Option<EncryptionKey>,
    ) -> Result<Record, &'static str> {
        let payload_bytes = bytes.len() - location.layout.trailer_bytes();
        let trailer = OpenTrailer::decode(&bytes[payload_bytes..], &location.layout, data_key)
            .filter(|trailer| trailer.key == key && trailer.sequence == location.sequence)
            .ok_or("its trailer is incomplete")?;

        bytes.truncate(payload_bytes);
        if !trailer.open_blocks(0, &mut bytes) {
            return Err("its payload fails its checksum");
        }

        let small_payload = if payload_bytes > 0 { Some(Bytes::from(bytes)) } else { None };
        Ok(Record { key, segment, location, trailer: Arc::new(trailer), small_payload })
    }

    /// Converts an offset in the chunk into one in the segment.
    fn segment_offset(&self, from: u32) -> u64 {
        self.location.position.offset
            + u64::from(self.location.layout.payload_offset)
            + u64::from(from)
    }

    /// Returns the block at `from` if it is in the page cache and intact.
    fn read_cached_block(&self, from: u32, length: usize) -> Option<Bytes> {
        let mut block = vec![0; length];
        let is_intact = self.segment.file.read_cached(self.segment_offset(from), &mut block)
            && self.trailer.open_blocks(from, &mut block);
        is_intact.then(|| block.into())
    }

    /// Returns the leaves of `range` if they are in one block, in the page cache, and intact.
    ///
    /// `sums` belong to the range's first block.
    fn read_cached_leaves(&self, range: &Range<u32>, sums: &LeafSums) -> Option<ChunkLeaves> {
        let from = block_start(range.start);
        let part = self.leaf_span(range);
        if part.is_empty() || part.end > BLOCK_BYTES as usize {
            return None;
        }

        // A tag covers a whole block, so an encrypted leaf cannot be opened alone.
        let bytes = if self.location.layout.is_encrypted {
            let block = self.read_cached_block(from, self.piece_length(from..range.end))?;
            part_of(&block, part.clone())
        } else {
            let mut leaves = vec![0; part.len()];
            let offset = self.segment_offset(from) + part.start as u64;
            let are_intact = self.segment.file.read_cached(offset, &mut leaves)
                && sums.has_crcs(part.start, &leaves);
            are_intact.then(|| Bytes::from(leaves))?
        };
        Some(ChunkLeaves { bytes, siblings: sums.siblings(&part).collect() })
    }

    /// Fills `buffer` with payload, and checks each block.
    ///
    /// `from` is an offset in the chunk, and must be the start of a block.
    fn read(&self, stored: &StoredRecords, from: u32, buffer: &mut [u8]) -> Result<(), StoreError> {
        let damage_error = |why: &str| {
            // A record that was deleted during the read only looks damaged.
            if stored.is_deleted(&self.key) {
                return StoreError::Missing;
            }
            tracing::error!(
                key = %self.key,
                position = ?self.location.position,
                from,
                why,
                "a chunk is damaged"
            );
            StoreError::Damaged
        };

        let offset = self.segment_offset(from);
        let file = &self.segment.file;

        // A large read bypasses the page cache to save a copy, unless this range was read recently.
        let bypass_cache =
            buffer.len() >= DIRECT_BYTES_MIN && !stored.recent_reads.is_repeated(self.key, from);
        let result = if bypass_cache {
            file.read_once(offset, buffer)
        } else {
            file.read_at(offset, buffer)
        };
        match result {
            Ok(length) if length == buffer.len() => {}
            Ok(_) => return Err(damage_error("its segment is too short")),
            Err(error) => {
                return Err(unreadable(stored, &self.key, self.location.position, &error));
            }
        }

        let is_intact = self.trailer.open_blocks(from, buffer);
        if is_intact { Ok(()) } else { Err(damage_error("its payload fails its checksum")) }
    }
}
