//! Encrypts and decrypts records. docs/internals/storage.md describes the cryptography.
//!
//! Each record has its own one-time key. Its messages are the blocks of the payload, numbered from
//! zero, then the chunk's checksum, and then the checksums of the blocks. Every tag also covers the
//! chunk, the epoch and the payload's length. The ciphertext replaces the payload byte for byte,
//! and the trailer has the rest:
//!
//! | trailer | bytes |
//! |---|---|
//! | magic `DFS-ENC\n` | 0..8 |
//! | payload length | 8..12 |
//! | chunk and epoch, as in the header | 12..36 |
//! | sequence | 36..44 |
//! | sealed chunk checksum: salt, number, tag, ciphertext | 44..112 |
//! | for each block, the CRC32C of its ciphertext | 4 each |
//! | for each block, its tag | 16 each |
//! | sealed block checksums: salt, number, tag, then each block's CRC32C and digest | 36, 36 each |
//! | CRC32C of all before | last 4 |
//!
//! The CRCs of the ciphertext let recovery tell complete records from torn ones without the key.
//! Reads check only the tags. They need no header, as with a plain record.
//!
//! This module does no IO. Its decoders accept arbitrary bytes.

use super::record::{
    Header, Layout, RecordKey, StoredChecksum, Trailer, TrailerSummary, array_at, encode_key,
    key_at, u32_at, u64_at,
};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::model::encryption::{EncryptionKey, Seal, SealedValue, Tag};
use dfs_core::types::checksum::{ChunkSums, Digest, block_count, crc32c};
use dfs_transport::cipher::{Opener, Purpose, Sealer, open_value};
use dfs_transport::world::Entropy;

pub const TRAILER_MAGIC: [u8; 8] = *b"DFS-ENC\n";
/// Offset of the sealed chunk checksum in the trailer.
const CHECKSUM_OFFSET: usize = 44;
/// Offset of the first CRC in the trailer.
const CRCS_OFFSET: usize = CHECKSUM_OFFSET + SealedValue::BYTES;
/// Size of one block's CRC32C and digest.
const BLOCK_SUMS_BYTES: usize = 4 + 32;

/// Whether a chunk store encrypts its records, and with which key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataKeyState {
    /// The store is not encrypted.
    Plain,
    /// The store is encrypted, and the leader has not unwrapped its data key yet.
    Waiting,
    /// The store has its data key.
    Unlocked(EncryptionKey),
}

/// Returns the size of the trailer of an encrypted record with this many blocks.
pub const fn trailer_bytes(blocks: usize) -> usize {
    CRCS_OFFSET + blocks * (4 + size_of::<Tag>() + BLOCK_SUMS_BYTES) + Seal::BYTES + 4
}

/// Returns the bytes that each tag of a record covers, besides its message.
fn context(key: &RecordKey, length: u32) -> Vec<u8> {
    [&encode_key(key)[..], &length.to_le_bytes()].concat()
}

/// Encrypts one record.
pub struct RecordSealer {
    sealer: Sealer,
    context: Vec<u8>,
    /// The encoded CRCs of the ciphertext so far.
    crcs: Vec<u8>,
    tags: Vec<Tag>,
}

impl RecordSealer {
    /// Derives a new one-time key for the record with this header.
    pub fn new(data_key: &EncryptionKey, header: &Header, entropy: &Entropy) -> RecordSealer {
        RecordSealer {
            sealer: Sealer::new(data_key, Purpose::Record, entropy),
            context: context(&header.key, header.layout.payload_length),
            crcs: Vec::new(),
            tags: Vec::new(),
        }
    }

    /// Encrypts the next block in place.
    pub fn seal_block(&mut self, block: &mut [u8]) {
        self.tags.push(self.sealer.seal(&self.context, block).tag);
        self.crcs.extend(crc32c(block).to_le_bytes());
    }

    /// Returns the encoded trailer that replaces the plain `trailer`, and the index's checksum.
    pub fn finish(mut self, trailer: &Trailer) -> (Vec<u8>, StoredChecksum) {
        let Trailer { key, sequence, sums, checksum } = trailer;
        assert_eq!(self.tags.len(), block_count(sums.length), "every block is encrypted");

        let mut block_sums = Vec::new();
        for (crc, digest) in sums.crcs.iter().zip(&sums.digests) {
            block_sums.extend(crc.to_le_bytes());
            block_sums.extend(digest.0);
        }
        let checksum = self.sealer.seal_value(&self.context, checksum.0);
        let block_sums = self.sealer.seal_message(&self.context, block_sums);

        let mut bytes = [
            &TRAILER_MAGIC[..],
            &sums.length.to_le_bytes(),
            &encode_key(key),
            &sequence.to_le_bytes(),
            &checksum.to_bytes(),
            &self.crcs,
            self.tags.as_flattened(),
            &block_sums,
        ]
        .concat();
        let crc = crc32c(&bytes);
        bytes.extend(crc.to_le_bytes());
        (bytes, StoredChecksum::Sealed(checksum))
    }
}

/// The trailer of an encrypted record.
pub struct SealedTrailer<'b> {
    pub summary: TrailerSummary,
    tags: &'b [Tag],
    /// The seal of the block checksums, and their ciphertext.
    block_sums: &'b [u8],
}

impl SealedTrailer<'_> {
    /// Decodes the trailer of a record with `length` bytes of payload. `None` if it is damaged.
    pub fn decode(bytes: &[u8], length: u32) -> Option<SealedTrailer<'_>> {
        let blocks = block_count(length);
        let (content, crc) = bytes.split_last_chunk()?;
        let is_valid = bytes.len() == trailer_bytes(blocks)
            && content[..8] == TRAILER_MAGIC
            && crc32c(content) == u32::from_le_bytes(*crc)
            && u32_at(content, 8) == length;
        if !is_valid {
            return None;
        }

        let (crcs, rest) = content[CRCS_OFFSET..].split_at(4 * blocks);
        let (tags, block_sums) = rest.split_at(size_of::<Tag>() * blocks);
        let summary = TrailerSummary {
            key: key_at(content, 12),
            sequence: u64_at(content, 36),
            length,
            checksum: StoredChecksum::Sealed(SealedValue::from_bytes(&content[CHECKSUM_OFFSET..])?),
            crcs: crcs.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
        };
        Some(SealedTrailer { summary, tags: tags.as_chunks().0, block_sums })
    }

    /// Decrypts the block checksums. Returns `None` if their tag does not match.
    fn open(self, data_key: &EncryptionKey) -> Option<OpenTrailer> {
        let TrailerSummary { key, sequence, length, .. } = self.summary;
        let (seal, ciphertext) = Seal::split(self.block_sums)?;
        let opener = Opener::new(data_key, Purpose::Record, seal.salt);
        let context = context(&key, length);

        let mut block_sums = ciphertext.to_vec();
        if !opener.open(seal.number, seal.tag, &context, &mut block_sums) {
            return None;
        }

        let (blocks, _) = block_sums.as_chunks::<BLOCK_SUMS_BYTES>();
        let sums = ChunkSums {
            length,
            crcs: blocks.iter().map(|block| u32_at(block, 0)).collect(),
            digests: blocks.iter().map(|block| Digest(array_at(block, 4))).collect(),
        };
        let blocks = Some(Box::new(BlockOpener { opener, context, tags: self.tags.to_vec() }));
        Some(OpenTrailer { key, sequence, sums, blocks })
    }
}

/// Decrypts the blocks of one record.
struct BlockOpener {
    opener: Opener,
    context: Vec<u8>,
    tags: Vec<Tag>,
}

/// The verified trailer of a plain or an encrypted record, with which its payload can be read.
pub struct OpenTrailer {
    pub key: RecordKey,
    pub sequence: u64,
    /// The checksums of the chunk's plain bytes.
    pub sums: ChunkSums,
    /// `None` in a plain record.
    blocks: Option<Box<BlockOpener>>,
}

impl OpenTrailer {
    /// Verifies and decodes the trailer of a record. Returns `None` if it is damaged.
    ///
    /// `data_key` is `None` in a plain store. A record of the other kind counts as damaged.
    pub fn decode(
        bytes: &[u8],
        layout: &Layout,
        data_key: Option<EncryptionKey>,
    ) -> Option<OpenTrailer> {
        if let Some(data_key) = data_key {
            return SealedTrailer::decode(bytes, layout.payload_length)?.open(&data_key);
        }

        let Trailer { key, sequence, sums, .. } = Trailer::decode(bytes, layout.payload_length)?;
        Some(OpenTrailer { key, sequence, sums, blocks: None })
    }

    /// Verifies stored `blocks`, which begin at the offset `from`, and decrypts them in place.
    ///
    /// Returns false if one is damaged. Their bytes are useless then.
    pub fn open_blocks(&self, from: u32, blocks: &mut [u8]) -> bool {
        let Some(BlockOpener { opener, context, tags }) = self.blocks.as_deref() else {
            return self.has_crcs(from, blocks);
        };

        let mut blocks = (from / BLOCK_BYTES..).zip(blocks.chunks_mut(BLOCK_BYTES as usize));
        blocks.all(|(number, block)| opener.open(number, tags[number as usize], context, block))
    }

    /// Returns true if plain `blocks`, which begin at the offset `from`, match their CRCs.
    pub fn has_crcs(&self, from: u32, blocks: &[u8]) -> bool {
        let crcs = &self.sums.crcs[(from / BLOCK_BYTES) as usize..];
        blocks.chunks(BLOCK_BYTES as usize).zip(crcs).all(|(block, crc)| crc32c(block) == *crc)
    }
}

impl StoredChecksum {
    /// Returns the checksum of the chunk `key`, which has `length` bytes.
    ///
    /// Returns `None` if it is sealed, and `data_key` does not open it.
    #[must_use]
    pub fn open(
        self,
        key: &RecordKey,
        length: u32,
        data_key: Option<EncryptionKey>,
    ) -> Option<Digest> {
        match self {
            StoredChecksum::Plain(checksum) => Some(checksum),
            StoredChecksum::Sealed(value) => {
                open_value(&data_key?, Purpose::Record, &context(key, length), value).map(Digest)
            }
        }
    }
}
