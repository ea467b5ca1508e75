//! The checksum tree of a chunk.
//!
//! A chunk consists of blocks of 64 KiB, and a block of leaves of 4 KiB; the last ones may be
//! shorter. The tree has three levels (docs/internals/storage.md):
//!
//! - the digest of a leaf is the SHA-256 of its bytes;
//! - the digest of a block is the SHA-256 over the digests of its leaves;
//! - the checksum of the chunk is the SHA-256 over the digests of its blocks.
//!
//! Every chunk has all three levels, even if it is one byte long. So a verifier knows the level of
//! each input, and a list of digests cannot pass for data. The levels need no tags.
//!
//! Each block also has a CRC32C (Castagnoli, RFC 3720 appendix B.4). Leaf digests are not stored.
//!
//! The writing client and the primary (the node that receives a chunk from the client) compute the
//! whole tree. Every replica checks the CRCs, and so does every read from disk. The reading client
//! checks the tree against the checksum in the metadata.

use crate::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX, LEAF_BYTES};
use data_encoding::HEXLOWER;
use dfs_sha256::Kernel;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Returns the digest of each leaf of `bytes`, which must begin at a leaf.
pub fn leaf_digests(bytes: &[u8]) -> impl Iterator<Item = Digest> + use<> {
    hash_each(bytes, LEAF_BYTES as usize)
}

/// Returns the checksum of the chunk whose leaves have these digests.
#[must_use]
pub fn checksum_of_leaves(leaves: &[Digest]) -> Digest {
    let blocks: Vec<Digest> = block_digests(leaves).collect();
    Digest::of(concatenate(&blocks).as_flattened())
}

/// Returns the digests of the blocks whose leaves have these digests.
fn block_digests(leaves: &[Digest]) -> impl Iterator<Item = Digest> + use<> {
    const LIST_BYTES: usize = (BLOCK_BYTES / LEAF_BYTES) as usize * size_of::<Digest>();
    hash_each(concatenate(leaves).as_flattened(), LIST_BYTES)
}

/// Splits `bytes` into messages of `message_bytes`, and hashes them side by side.
fn hash_each(bytes: &[u8], message_bytes: usize) -> impl Iterator<Item = Digest> + use<> {
    let messages: Vec<&[u8]> = bytes.chunks(message_bytes).collect();
    Kernel::fastest().digests(&messages).into_iter().map(Digest)
}

fn concatenate(digests: &[Digest]) -> Vec<[u8; 32]> {
    digests.iter().map(|digest| digest.0).collect()
}

/// A SHA-256 digest (FIPS 180-4).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Stands for the checksum of a parity chunk that no node has found since a recovery.
    ///
    /// No data has this digest, so nothing passes a check against it.
    pub const UNKNOWN: Digest = Digest([0; 32]);

    /// Returns the SHA-256 of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Digest {
        Digest(dfs_sha256::digest(bytes))
    }
}

/// Returns the CRC32C of `bytes` (RFC 3720, section 12.1).
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Extends `crc`, the CRC32C of the preceding data, with `bytes`.
#[must_use]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    // A finished CRC is inverted, so invert it again to resume the calculation.
    let mut digest =
        crc_fast::Digest::new_with_init_state(crc_fast::CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, f)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({self})")
    }
}

/// The checksums of one chunk: a CRC32C and a digest for each 64 KiB block.
///
/// They are sent and stored together with the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkSums {
    /// Length of the chunk in bytes.
    pub length: u32,
    /// The CRC32C of each 64 KiB block, in order.
    pub crcs: Vec<u32>,
    /// The digest of each 64 KiB block, in order.
    pub digests: Vec<Digest>,
}

/// Error: the number of checksums does not match the length of the chunk, or the length is not
/// valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("checksums of {length} bytes have {crcs} CRCs and {digests} digests")]
pub struct MalformedSums {
    length: u32,
    crcs: usize,
    digests: usize,
}

/// Returns the number of 64 KiB blocks in a chunk of `length` bytes. The last block may be shorter.
#[must_use]
pub fn block_count(length: u32) -> usize {
    length.div_ceil(BLOCK_BYTES) as usize
}

impl ChunkSums {
    /// Computes the checksums of a whole chunk.
    #[must_use]
    pub fn of(chunk: &[u8]) -> ChunkSums {
        ChunkHasher::new().finish_with(chunk)
    }

    /// Returns the checksums for a reader, if the block `digests` match the chunk's `checksum`.
    ///
    /// `length` and `checksum` must come from the metadata. The result has no CRCs.
    #[must_use]
    pub fn verified(length: u32, checksum: Digest, digests: Vec<Digest>) -> Option<ChunkSums> {
        let sums = ChunkSums { length, crcs: Vec::new(), digests };
        (sums.digests.len() == block_count(length) && sums.checksum() == checksum).then_some(sums)
    }

    /// Checks that the length is valid for a chunk and matches the number of checksums.
    ///
    /// Call this before using checksums from another node.
    pub fn check_shape(&self) -> Result<(), MalformedSums> {
        let blocks = block_count(self.length);
        let is_length_valid = (1..=CHUNK_BYTES_MAX).contains(&self.length);
        if is_length_valid && self.crcs.len() == blocks && self.digests.len() == blocks {
            Ok(())
        } else {
            Err(MalformedSums {
                length: self.length,
                crcs: self.crcs.len(),
                digests: self.digests.len(),
            })
        }
    }

    /// Returns the checksum of the chunk: the SHA-256 over the digests of its blocks.
    #[must_use]
    pub fn checksum(&self) -> Digest {
        Digest::of(concatenate(&self.digests).as_flattened())
    }

    /// Returns true if `bytes` are the chunk's whole blocks at `offset`.
    #[must_use]
    pub fn are_blocks_at(&self, offset: u32, bytes: &[u8]) -> bool {
        self.are_leaves_at(offset, bytes, &[])
    }

    /// Returns true if `bytes` are the chunk's whole leaves at `offset`.
    ///
    /// `siblings` are the digests of the other leaves in the same blocks, in order. They need not
    /// be trusted, but the block digests must be: see [`ChunkSums::verified`].
    #[must_use]
    pub fn are_leaves_at(&self, offset: u32, bytes: &[u8], siblings: &[Digest]) -> bool {
        // Only the offset decides where the leaves go, so a leaf cannot pass for its neighbour.
        let leaves_before = (offset % BLOCK_BYTES / LEAF_BYTES) as usize;
        let Some((before, after)) = siblings.split_at_checked(leaves_before) else { return false };

        let mut leaves = before.to_vec();
        leaves.extend(leaf_digests(bytes));
        leaves.extend(after);

        let first_block = (offset / BLOCK_BYTES) as usize;
        let end_block = (offset as usize + bytes.len()).div_ceil(BLOCK_BYTES as usize);
        let expected_digests = self.digests.get(first_block..end_block);

        offset.is_multiple_of(LEAF_BYTES)
            && expected_digests
                .is_some_and(|expected| block_digests(&leaves).eq(expected.iter().copied()))
    }
}

/// Computes the checksums of a chunk whose bytes arrive in pieces of any size.
///
/// It collects small pieces until it has a whole block, whose leaves are hashed side by side.
#[derive(Clone, Debug, Default)]
pub struct ChunkHasher {
    crcs: BlockCrcs,
    /// The bytes of the incomplete block.
    block: Vec<u8>,
    /// The leaf digests of the complete blocks.
    leaves: Vec<Digest>,
}

impl ChunkHasher {
    /// Creates a hasher for a new chunk.
    #[must_use]
    pub fn new() -> ChunkHasher {
        ChunkHasher::default()
    }

    /// Adds the next bytes of the chunk.
    ///
    /// The total must not exceed [`CHUNK_BYTES_MAX`]. Whole blocks are hashed without a copy.
    pub fn update(&mut self, bytes: &[u8]) {
        let rest = self.hash_blocks(bytes);
        self.crcs.update(rest);
        self.block.extend_from_slice(rest);
    }

    /// Hashes each block that `bytes` complete, and returns the remaining bytes.
    fn hash_blocks<'b>(&mut self, mut bytes: &'b [u8]) -> &'b [u8] {
        while let Some((head, rest)) = bytes.split_at_checked(self.crcs.space_in_block()) {
            self.end_block(head);
            bytes = rest;
        }
        bytes
    }

    /// Hashes the current block, which ends with `bytes`.
    fn end_block(&mut self, bytes: &[u8]) {
        self.crcs.update(bytes);

        if self.block.is_empty() {
            self.leaves.extend(leaf_digests(bytes));
        } else {
            self.block.reserve_exact(bytes.len());
            self.block.extend_from_slice(bytes);
            self.leaves.extend(leaf_digests(&self.block));
            self.block.clear();
        }
    }

    /// Returns the number of bytes that were added so far.
    #[must_use]
    pub fn length(&self) -> u32 {
        self.crcs.length
    }

    /// Returns the checksums of all bytes that were added.
    #[must_use]
    pub fn finish(self) -> ChunkSums {
        self.finish_with(&[])
    }

    /// Adds the chunk's last bytes, and returns the checksums. This saves a copy of the last block.
    fn finish_with(mut self, bytes: &[u8]) -> ChunkSums {
        let rest = self.hash_blocks(bytes);
        self.end_block(rest);

        let (length, crcs) = self.crcs.finish();
        ChunkSums { length, crcs, digests: block_digests(&self.leaves).collect() }
    }
}

/// Computes the CRC32C of each block of a chunk, but no SHA-256. The bytes can arrive in pieces of
/// any size.
#[derive(Clone, Debug, Default)]
pub struct BlockCrcs {
    length: u32,
    /// The CRC of the incomplete block.
    current: u32,
    /// The CRCs of the complete blocks.
    done: Vec<u32>,
}

impl BlockCrcs {
    /// Creates a CRC calculator for a new chunk.
    #[must_use]
    pub fn new() -> BlockCrcs {
        BlockCrcs::default()
    }

    /// Adds the next bytes of the chunk.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (head, rest) = bytes.split_at(bytes.len().min(self.space_in_block()));
            self.update_block(head);
            bytes = rest;
        }
    }

    /// Returns the number of bytes that were added so far.
    #[must_use]
    pub fn length(&self) -> u32 {
        self.length
    }

    /// Returns the number of bytes that were added, and the CRC32C of each block.
    #[must_use]
    pub fn finish(mut self) -> (u32, Vec<u32>) {
        // Include the last block if it is only partly filled.
        if self.space_in_block() < BLOCK_BYTES as usize {
            self.done.push(self.current);
        }
        (self.length, self.done)
    }

    fn space_in_block(&self) -> usize {
        (BLOCK_BYTES - self.length % BLOCK_BYTES) as usize
    }

    /// Adds bytes that all belong to the current block.
    fn update_block(&mut self, bytes: &[u8]) {
        self.current = crc32c_append(self.current, bytes);
        self.length += u32::try_from(bytes.len()).unwrap_or(u32::MAX);

        if self.length.is_multiple_of(BLOCK_BYTES) {
            self.done.push(std::mem::take(&mut self.current));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use sha2::{Digest as _, Sha256};

    /// The reference implementation: computes the checksums one block at a time.
    fn naive(chunk: &[u8]) -> ChunkSums {
        let blocks = chunk.chunks(BLOCK_BYTES as usize);
        let block_digest = |block: &[u8]| {
            let leaves: Vec<u8> = block.chunks(4096).flat_map(Sha256::digest).collect();
            Digest(Sha256::digest(leaves).into())
        };
        ChunkSums {
            length: u32::try_from(chunk.len()).unwrap(),
            crcs: blocks.clone().map(crc32c).collect(),
            digests: blocks.map(block_digest).collect(),
        }
    }

    /// A known value: 32 ascending bytes (RFC 3720, appendix B.4).
    #[test]
    fn the_crc_is_crc32c_however_the_bytes_are_split() {
        let bytes: Vec<u8> = (0..32).collect();
        for (first, rest) in (0..=32).map(|at| bytes.split_at(at)) {
            assert_eq!(crc32c_append(crc32c(first), rest), 0x46dd_794e);
        }
    }

    #[test]
    fn known_bytes_have_the_published_checksums() {
        let sums = ChunkSums::of(b"abc");
        // "abc" is an example of FIPS 180-4; RFC 3720 B.4 has the CRC of 32 zero bytes.
        let leaf = leaf_digests(b"abc").next().unwrap();
        assert_eq!(
            leaf.to_string(),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        assert_eq!(sums.digests, [Digest::of(&leaf.0)]);
        assert_eq!(sums.checksum(), Digest::of(&sums.digests[0].0));
        assert_eq!(ChunkSums::of(&[0; 32]).crcs, [0x8a91_36aa]);
    }

    proptest! {
        #[test]
        fn checksums_do_not_depend_on_the_size_of_the_pieces(
            length in prop_oneof![0_usize..10, 65_530_usize..65_545, 131_060_usize..131_080, 0_usize..300_000],
            piece in 1_usize..100_000,
        ) {
            let chunk: Vec<u8> = (0..length).map(|i| (i * 31 % 251) as u8).collect();
            let mut hasher = ChunkHasher::new();
            let mut crcs = BlockCrcs::new();
            for bytes in chunk.chunks(piece) {
                hasher.update(bytes);
                crcs.update(bytes);
            }

            let sums = hasher.finish();
            prop_assert_eq!(&sums, &naive(&chunk));
            prop_assert_eq!(crcs.finish(), (sums.length, sums.crcs.clone()));
            prop_assert_eq!(sums.check_shape().is_ok(), length > 0);
        }
    }

    #[test]
    fn a_hasher_holds_less_than_a_block() {
        let chunk: Vec<u8> = (0..1_248_576).map(|i| (i * 31 % 251) as u8).collect();
        let expected_sums = naive(&chunk);
        assert_eq!(ChunkSums::of(&chunk), expected_sums);
        assert!(expected_sums.are_blocks_at(0, &chunk));

        for piece_bytes in [1_400, BLOCK_BYTES as usize, 8 * BLOCK_BYTES as usize + 1] {
            let mut hasher = ChunkHasher::new();
            for piece in chunk.chunks(piece_bytes) {
                hasher.update(piece);
                assert!(hasher.block.len() < BLOCK_BYTES as usize);
            }
            assert_eq!(hasher.finish(), expected_sums, "{piece_bytes}");
        }
    }

    #[test]
    fn leaves_match_only_at_their_own_offset_and_with_their_own_siblings() {
        // The last block has three leaves, and the last of them is short.
        let chunk: Vec<u8> = (0..140_000_u32).map(|i| (i * 31 % 251) as u8).collect();
        let sums = ChunkSums::of(&chunk);
        let leaves: Vec<&[u8]> = chunk.chunks(LEAF_BYTES as usize).collect();
        let digests: Vec<Digest> = leaf_digests(&chunk).collect();

        for (first, end) in [(0, 1), (5, 6), (15, 17), (3, 33), (33, 34), (34, 35), (16, 35)] {
            let offset = u32::try_from(first).unwrap() * LEAF_BYTES;
            let bytes = leaves[first..end].concat();
            let blocks_end = end.next_multiple_of(16).min(leaves.len());
            let siblings = [&digests[first / 16 * 16..first], &digests[end..blocks_end]].concat();
            assert!(sums.are_leaves_at(offset, &bytes, &siblings), "{first}..{end}");

            // Another offset, too few or too many bytes, and a changed byte.
            for wrong_offset in [offset + 1, offset + LEAF_BYTES, offset + BLOCK_BYTES] {
                assert!(!sums.are_leaves_at(wrong_offset, &bytes, &siblings));
            }
            let mut changed_bytes = bytes.clone();
            changed_bytes[0] ^= 1;
            for wrong_bytes in [&bytes[1..], &[&bytes[..], &[0]].concat(), &changed_bytes] {
                assert!(!sums.are_leaves_at(offset, wrong_bytes, &siblings));
            }

            // An additional, a missing and a changed sibling.
            assert!(!sums.are_leaves_at(offset, &bytes, &[&siblings[..], &digests[..1]].concat()));
            for index in 0..siblings.len() {
                let mut changed_siblings = siblings.clone();
                changed_siblings[index].0[0] ^= 1;
                assert!(!sums.are_leaves_at(offset, &bytes, &changed_siblings));
                assert!(!sums.are_leaves_at(offset, &bytes, &siblings[..index]));
            }
        }
    }

    #[test]
    fn a_list_of_digests_does_not_pass_for_data_or_for_another_level() {
        let chunk = vec![7; BLOCK_BYTES as usize];
        let sums = ChunkSums::of(&chunk);
        let leaves: Vec<Digest> = leaf_digests(&chunk).collect();

        for list in [concatenate(&leaves), concatenate(&sums.digests)] {
            assert!(!sums.are_blocks_at(0, list.as_flattened()));
            assert_ne!(ChunkSums::of(list.as_flattened()).checksum(), sums.checksum());
        }

        let verified = |length, digests| ChunkSums::verified(length, sums.checksum(), digests);
        assert!(verified(BLOCK_BYTES, sums.digests.clone()).is_some());
        assert!(verified(BLOCK_BYTES + 1, sums.digests.clone()).is_none());
        assert!(verified(16 * BLOCK_BYTES, leaves).is_none());
    }

    #[test]
    fn blocks_match_only_at_their_own_offset_and_unchanged() {
        let chunk: Vec<u8> = (0..200_000_u32).map(|i| (i * 31 % 251) as u8).collect();
        let sums = ChunkSums::of(&chunk);
        let block = BLOCK_BYTES as usize;

        // Each range of whole blocks matches, but not with its first or last byte changed.
        for (from, to) in
            [(0, 200_000), (0, block), (block, 3 * block), (3 * block, 200_000), (block, block)]
        {
            let offset = u32::try_from(from).unwrap();
            assert!(sums.are_blocks_at(offset, &chunk[from..to]), "{from}..{to}");
            for place in
                [from, to.saturating_sub(1)].into_iter().filter(|place| (from..to).contains(place))
            {
                let mut flipped = chunk[from..to].to_vec();
                flipped[place - from] ^= 1;
                assert!(!sums.are_blocks_at(offset, &flipped), "{from}..{to}, byte {place}");
            }
        }

        // Blocks at the wrong offset, incomplete blocks, and bytes beyond the end.
        assert!(!sums.are_blocks_at(0, &chunk[block..2 * block]));
        assert!(!sums.are_blocks_at(0, &chunk[..block - 1]));
        assert!(!sums.are_blocks_at(1, &chunk[1..block]));
        assert!(!sums.are_blocks_at(3 * BLOCK_BYTES, &chunk[3 * block..199_999]));
        assert!(!sums.are_blocks_at(4 * BLOCK_BYTES, &chunk[..1]));
        assert!(!sums.are_blocks_at(u32::MAX, &chunk));
    }

    #[test]
    fn checksums_that_do_not_match_their_length_are_refused() {
        let good = ChunkSums::of(&[1; 70_000]);
        assert!(good.check_shape().is_ok());
        assert!(ChunkSums { length: 65_536, ..good.clone() }.check_shape().is_err());
        assert!(ChunkSums { digests: vec![], ..good.clone() }.check_shape().is_err());
        assert!(ChunkSums { length: 0, crcs: vec![], digests: vec![] }.check_shape().is_err());
    }
}
