//! The format of a record: one chunk in a segment file. Every change needs a new version number.
//!
//! Numbers are little endian. A record starts at a multiple of [`PAGE_BYTES`], and padding makes
//! its length a multiple too. The record has a header of [`HEADER_BYTES`], the payload at
//! `payload_offset`, and the trailer directly after the payload:
//!
//! | header | bytes | | trailer | bytes |
//! |---|---|---|---|---|
//! | magic `DFS-REC\n` | 0..8 | | magic `DFS-END\n` | 0..8 |
//! | version | 8..10 | | payload length | 8..12 |
//! | state | 10 | | blocks | 12..16 |
//! | 1 if encrypted, then zeros | 11..16 | | blob number | 16..24 |
//! | store id | 16..32 | | random part of the blob id | 24..32 |
//! | store mark | 32..48 | | chunk index | 32..36 |
//! | blob number | 48..56 | | epoch | 36..40 |
//! | random part of the blob id | 56..64 | | sequence | 40..48 |
//! | chunk index | 64..68 | | chunk checksum | 48..80 |
//! | epoch | 68..72 | | CRC32C of each block | 80.. |
//! | payload length | 72..76 | | digest of each block | |
//! | payload offset | 76..80 | | CRC32C of all before | last 4 |
//! | record length | 80..88 | | | |
//! | segment, offset | 88..104 | | | |
//! | sequence | 104..112 | | | |
//! | zero | 112..124 | | | |
//! | CRC32C of 0..124 | 124..128 | | | |
//!
//! The epoch is the number of the placement under which the chunk was written. The store mark is a
//! secret random number of the store.
//!
//! Recovery searches segments for headers, and must not mistake a user's payload for a record, even
//! if the user imitates one. Therefore a record contains its own position and the store mark. The
//! sequence number matches a trailer to its header. A record is complete if header and trailer are
//! valid and agree. The CRCs of the blocks verify the payload.
//!
//! An encrypted record has the same header and payload length, and a longer trailer of its own
//! (see `sealed.rs`).
//!
//! Every version keeps the magic, the version, the store id, the store mark and the CRC of the
//! header in their places.
//!
//! This module does no IO. Its decoders accept arbitrary bytes.

use super::sealed::{self, SealedTrailer};
use derive_more::Display;
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use dfs_core::model::encryption::SealedValue;
use dfs_core::types::checksum::{ChunkSums, Digest, block_count, crc32c};
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch, StoreId};

/// Every record begins and ends at a multiple of this many bytes.
pub const PAGE_BYTES: u64 = 4096;
/// Size of a record's header in bytes.
pub const HEADER_BYTES: usize = 128;
/// Offset of the header's CRC, which covers all bytes before it.
const HEADER_CRC_OFFSET: usize = 124;
/// Size of the encoded key of a record in bytes.
const KEY_BYTES: usize = 24;
/// Size of a record's trailer in bytes, without the checksums of the blocks.
const TRAILER_FIXED_BYTES: usize = 84;
/// Bytes that each block (up to 64 KiB of payload) adds to a record's trailer: a CRC32C and a
/// SHA-256.
const TRAILER_BLOCK_BYTES: usize = 4 + 32;
/// Maximum size of a record's trailer in bytes.
pub const TRAILER_BYTES_MAX: usize =
    sealed::trailer_bytes(CHUNK_BYTES_MAX.div_ceil(BLOCK_BYTES) as usize);
/// Payloads up to this size directly follow the record's header.
///
/// Larger payloads start on the next page, so that they can be read and written with direct IO.
const SMALL_PAYLOAD_BYTES_MAX: u32 = 60 * 1024;
/// A page of zeros, for padding.
pub static ZERO_PAGE: [u8; PAGE_BYTES as usize] = [0; PAGE_BYTES as usize];
const VERSION: u16 = 2;
const HEADER_MAGIC: [u8; 8] = *b"DFS-REC\n";
const TRAILER_MAGIC: [u8; 8] = *b"DFS-END\n";

/// Identifies a record by its chunk and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{}@{}", self.chunk, self.epoch)]
pub struct RecordKey {
    /// The chunk that the record contains.
    pub chunk: ChunkId,
    /// The version of the chunk's placement when it was written. It rises whenever the chunk is
    /// assigned to other storage nodes.
    pub epoch: Epoch,
}

/// A position in the segment files of a chunk store. Newer records have higher positions.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct Position {
    /// The number of the segment file.
    pub segment: u32,
    /// The offset in the segment file, in bytes.
    pub offset: u64,
}

/// Identifies the chunk store that wrote a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The id of the chunk store.
    pub store: StoreId,
    /// The store mark: a secret random number that prevents user data from imitating a record.
    pub mark: u128,
}

/// Whether the store has marked a record as invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The record is valid if it is complete and undamaged.
    Live,
    /// The record must be ignored, even if it is complete.
    ///
    /// It was deleted or replaced, or its data may never have reached the disk.
    Dead,
}

/// Offsets and lengths of the parts of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Length of the payload in bytes.
    pub payload_length: u32,
    /// Offset of the payload from the start of the record, in bytes.
    pub payload_offset: u32,
    /// Length of the whole record in bytes, including padding.
    pub record_length: u64,
    /// True if the payload and its checksums are encrypted.
    pub is_encrypted: bool,
}

impl Layout {
    /// Returns the layout of a new plain record with `payload_length` bytes of payload.
    #[must_use]
    pub fn of(payload_length: u32) -> Layout {
        Layout::new(payload_length, false)
    }

    /// Returns the layout of a new record with `payload_length` bytes of payload.
    #[must_use]
    pub fn new(payload_length: u32, is_encrypted: bool) -> Layout {
        let is_small = payload_length <= SMALL_PAYLOAD_BYTES_MAX;
        let payload_offset = if is_small { HEADER_BYTES as u32 } else { PAGE_BYTES as u32 };
        let layout = Layout { payload_length, payload_offset, record_length: 0, is_encrypted };

        let end = layout.trailer_offset() + layout.trailer_bytes() as u64;
        Layout { record_length: end.next_multiple_of(PAGE_BYTES), ..layout }
    }

    /// Returns the offset of the trailer from the start of the record, in bytes.
    #[must_use]
    pub fn trailer_offset(&self) -> u64 {
        u64::from(self.payload_offset) + u64::from(self.payload_length)
    }

    /// Returns the length of the record's trailer in bytes.
    #[must_use]
    pub fn trailer_bytes(&self) -> usize {
        if self.is_encrypted {
            sealed::trailer_bytes(block_count(self.payload_length))
        } else {
            trailer_bytes(self.payload_length)
        }
    }

    /// Returns true if the chunk store could have created a record with this layout.
    #[must_use]
    pub fn is_possible(&self) -> bool {
        let end = self.trailer_offset() + self.trailer_bytes() as u64;
        (1..=CHUNK_BYTES_MAX).contains(&self.payload_length)
            && u64::from(self.payload_offset) <= PAGE_BYTES
            && self.payload_offset as usize >= HEADER_BYTES
            && self.record_length == end.next_multiple_of(PAGE_BYTES)
    }
}

/// Returns the size of a record's trailer, which holds checksums for each block of the payload.
fn trailer_bytes(payload_length: u32) -> usize {
    TRAILER_FIXED_BYTES + block_count(payload_length) * TRAILER_BLOCK_BYTES
}

/// The header of a record in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Whether the store has marked the record as invalid.
    pub state: State,
    /// The chunk store that wrote the record.
    pub owner: Owner,
    /// The chunk and the epoch of the record.
    pub key: RecordKey,
    /// Offsets and lengths of the parts of the record.
    pub layout: Layout,
    /// The position of the record in the segment files.
    pub position: Position,
    /// A number that the record's trailer repeats, so that header and trailer can be matched.
    pub sequence: u64,
}

impl Header {
    /// Encodes the header of a record. The byte offsets are listed at the top of this module.
    #[must_use]
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);

        put(0, &HEADER_MAGIC);
        put(8, &VERSION.to_le_bytes());
        put(10, &[if self.state == State::Live { 1 } else { 2 }]);
        put(11, &[self.layout.is_encrypted.into()]);
        put(16, &self.owner.store.0.to_le_bytes());
        put(32, &self.owner.mark.to_le_bytes());
        put(48, &encode_key(&self.key));
        put(72, &self.layout.payload_length.to_le_bytes());
        put(76, &self.layout.payload_offset.to_le_bytes());
        put(80, &self.layout.record_length.to_le_bytes());
        put(88, &u64::from(self.position.segment).to_le_bytes());
        put(96, &self.position.offset.to_le_bytes());
        put(104, &self.sequence.to_le_bytes());

        let crc = crc32c(&bytes[..HEADER_CRC_OFFSET]);
        bytes[HEADER_CRC_OFFSET..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the record header at the start of `bytes`.
    ///
    /// Returns `None` if the header is damaged, or has another format version, owner or position.
    #[must_use]
    pub fn decode(bytes: &[u8], owner: &Owner, position: Position) -> Option<Header> {
        let bytes = bytes.get(..HEADER_BYTES)?;
        if bytes[..8] != HEADER_MAGIC || !header_crc_matches(bytes) {
            return None;
        }

        let state = match bytes[10] {
            1 => State::Live,
            2 => State::Dead,
            _ => return None,
        };
        let header = Header {
            state,
            owner: Owner { store: StoreId(u128_at(bytes, 16)), mark: u128_at(bytes, 32) },
            key: key_at(bytes, 48),
            layout: Layout {
                payload_length: u32_at(bytes, 72),
                payload_offset: u32_at(bytes, 76),
                record_length: u64_at(bytes, 80),
                is_encrypted: bytes[11] == 1,
            },
            position: Position {
                segment: u32::try_from(u64_at(bytes, 88)).ok()?,
                offset: u64_at(bytes, 96),
            },
            sequence: u64_at(bytes, 104),
        };

        let is_valid = bytes[8..10] == VERSION.to_le_bytes()
            && header.owner == *owner
            && header.position == position
            && header.layout.is_possible();
        is_valid.then_some(header)
    }

    /// Returns the format version of the header in `bytes`, if this build does not support it.
    ///
    /// Returns `None` if the version is supported, or if `bytes` is not an intact header written by
    /// the store `owner`.
    #[must_use]
    pub fn unknown_version(bytes: &[u8], owner: &Owner) -> Option<u16> {
        let bytes = bytes.get(..HEADER_BYTES).filter(|bytes| bytes[..8] == HEADER_MAGIC)?;
        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        // Every version has the store's id at byte 16 and its secret random `mark` at byte 32.
        let is_own = u128_at(bytes, 16) == owner.store.0 && u128_at(bytes, 32) == owner.mark;

        if version != VERSION && is_own && header_crc_matches(bytes) { Some(version) } else { None }
    }
}

fn header_crc_matches(header: &[u8]) -> bool {
    crc32c(&header[..HEADER_CRC_OFFSET]) == u32_at(header, HEADER_CRC_OFFSET)
}

/// The trailer of a plain record in a segment file. A record without a valid trailer is incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trailer {
    /// The chunk and the epoch of the record, as in its header.
    pub key: RecordKey,
    /// The sequence number of the record, as in its header.
    pub sequence: u64,
    /// The checksums of each block of the payload.
    pub sums: ChunkSums,
    /// The checksum of the whole chunk, derived from `sums`.
    pub checksum: Digest,
}

impl Trailer {
    /// Encodes the trailer of a record. The number of checksums must match the length of the
    /// payload.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(trailer_bytes(self.sums.length));
        bytes.extend_from_slice(&TRAILER_MAGIC);
        bytes.extend_from_slice(&self.sums.length.to_le_bytes());
        let blocks = u32::try_from(self.sums.crcs.len()).unwrap_or(u32::MAX);
        bytes.extend_from_slice(&blocks.to_le_bytes());
        bytes.extend_from_slice(&encode_key(&self.key));
        bytes.extend_from_slice(&self.sequence.to_le_bytes());
        bytes.extend_from_slice(&self.checksum.0);

        for crc in &self.sums.crcs {
            bytes.extend_from_slice(&crc.to_le_bytes());
        }
        for digest in &self.sums.digests {
            bytes.extend_from_slice(&digest.0);
        }

        let crc = crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the trailer of a record with `payload_length` bytes of payload.
    ///
    /// Returns `None` if the trailer is damaged.
    #[must_use]
    pub fn decode(bytes: &[u8], payload_length: u32) -> Option<Trailer> {
        let blocks = block_count(payload_length);
        if bytes.len() != trailer_bytes(payload_length) {
            return None;
        }

        // The trailer starts with the magic, the payload length (at byte 8) and the block count (at
        // byte 12). It ends with a CRC of everything before.
        let (content, crc) = bytes.split_at(bytes.len() - 4);
        let is_valid = content[..8] == TRAILER_MAGIC
            && crc32c(content) == u32_at(crc, 0)
            && u32_at(content, 8) == payload_length
            && u32_at(content, 12) as usize == blocks;
        if !is_valid {
            return None;
        }

        // From byte 80, it has a 4-byte CRC for each block, and then a 32-byte digest for each.
        let (crcs, digests) = content[80..].split_at(4 * blocks);
        let sums = ChunkSums {
            length: payload_length,
            crcs: crcs.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
            digests: digests.as_chunks().0.iter().copied().map(Digest).collect(),
        };

        let checksum = Digest(array_at(content, 48));
        if sums.check_shape().is_err() || sums.checksum() != checksum {
            return None;
        }

        Some(Trailer { key: key_at(content, 16), sequence: u64_at(content, 40), sums, checksum })
    }
}

/// A chunk's checksum, as a trailer and the index store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredChecksum {
    /// The checksum of a plain record.
    Plain(Digest),
    /// The checksum of an encrypted record. In plain form, it would confirm a guessed content.
    Sealed(SealedValue),
}

/// What the trailer of a plain or an encrypted record says without any key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrailerSummary {
    /// The chunk and the epoch of the record, as in its header.
    pub key: RecordKey,
    /// The sequence number of the record, as in its header.
    pub sequence: u64,
    /// Length of the payload in bytes.
    pub length: u32,
    /// The checksum of the whole chunk.
    pub checksum: StoredChecksum,
    /// The CRC32C of each block as it is stored, so of the ciphertext in an encrypted record.
    pub crcs: Vec<u32>,
}

impl TrailerSummary {
    /// Decodes the trailer of a record with this layout. Returns `None` if it is damaged.
    #[must_use]
    pub fn decode(bytes: &[u8], layout: &Layout) -> Option<TrailerSummary> {
        let length = layout.payload_length;
        if layout.is_encrypted {
            return SealedTrailer::decode(bytes, length).map(|trailer| trailer.summary);
        }

        let Trailer { key, sequence, sums, checksum } = Trailer::decode(bytes, length)?;
        let checksum = StoredChecksum::Plain(checksum);
        Some(TrailerSummary { key, sequence, length, checksum, crcs: sums.crcs })
    }

    /// Returns all valid trailers in `bytes`, at any offset.
    pub fn find_all(bytes: &[u8]) -> impl Iterator<Item = TrailerSummary> {
        (0..bytes.len().saturating_sub(TRAILER_FIXED_BYTES)).filter_map(|offset| {
            let rest = &bytes[offset..];
            let is_encrypted = rest.starts_with(&sealed::TRAILER_MAGIC);
            if !is_encrypted && !rest.starts_with(&TRAILER_MAGIC) {
                return None;
            }

            // The payload length follows the 8-byte magic, and determines the trailer's size.
            let length = Some(u32_at(rest, 8)).filter(|length| *length <= CHUNK_BYTES_MAX)?;
            let layout = Layout::new(length, is_encrypted);
            TrailerSummary::decode(rest.get(..layout.trailer_bytes())?, &layout)
        })
    }
}

/// Encodes the key of a record for its header and trailer.
pub(super) fn encode_key(key: &RecordKey) -> [u8; KEY_BYTES] {
    let mut bytes = [0; KEY_BYTES];
    bytes[..8].copy_from_slice(&key.chunk.blob.number.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&key.chunk.blob.random.to_le_bytes());
    bytes[16..20].copy_from_slice(&key.chunk.index.0.to_le_bytes());
    bytes[20..].copy_from_slice(&key.epoch.0.to_le_bytes());
    bytes
}

/// Decodes the record key at offset `at`. The inverse of [`encode_key`].
pub(super) fn key_at(bytes: &[u8], at: usize) -> RecordKey {
    let blob = BlobId { number: BlobNumber(u64_at(bytes, at)), random: u64_at(bytes, at + 8) };
    let chunk = ChunkId { blob, index: ChunkIndex(u32_at(bytes, at + 16)) };
    RecordKey { chunk, epoch: Epoch(u32_at(bytes, at + 20)) }
}

/// Returns the `N` bytes at offset `at`. Callers have checked that `bytes` is long enough.
pub(super) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut array = [0; N];
    array.copy_from_slice(&bytes[at..at + N]);
    array
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, at))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, at))
}

pub(super) fn u128_at(bytes: &[u8], at: usize) -> u128 {
    u128::from_le_bytes(array_at(bytes, at))
}

#[cfg(test)]
mod tests;
