//! Erasure coding: two parity chunks protect four chunks of a blob. See docs/internals/repair.md.
//!
//! Four consecutive chunks and their two parity chunks are the *shards* of a *stripe*. Any four
//! shards can rebuild the others. Shards past the end of the blob are zeros, and need no disk. The
//! parity of a group of chunks is another group of the same blob.
//!
//! This file defines the layout. [`rebuild`] and [`decode`] compute shards. [`margin`] and
//! [`SpreadLimit`] check their placement. [`Salvage`] recovers a chunk from damaged shards.

mod code;
mod salvage;
mod spread;

#[cfg(test)]
mod tests;

pub use code::{decode, rebuild};
pub use salvage::{BlockRead, ReadFault, Salvage, SalvageStep};
pub(crate) use spread::survived_failures;
pub use spread::{Holder, Margin, SpreadLimit, SpreadShortage, can_replace_stripe, margin};

use crate::limit::{BLOCK_BYTES, CHUNK_BYTES_DEFAULT, CHUNKS_PER_GROUP};
use crate::types::checksum::{Digest, block_count};
use crate::types::id::{ChunkIndex, Epoch, GroupIndex, NodeId};
use crate::types::mask::ChunkMask;
use crate::types::time::ClusterTime;
use crate::types::unit::ChunkSize;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use strum::IntoStaticStr;

/// The number of data chunks in a stripe.
pub const DATA_SHARDS: usize = 4;
/// The number of parity chunks in a stripe.
pub const PARITY_SHARDS: usize = 2;
/// The number of shards in a stripe. The data shards come first.
pub const SHARDS: usize = DATA_SHARDS + PARITY_SHARDS;
/// The replication factor that tolerates as many lost disks as a complete stripe.
pub const LIKE_COPIES: u8 = PARITY_SHARDS as u8 + 1;

/// Blobs of up to this many bytes are never erasure coded.
pub const UNCODED_BYTES_MAX: u64 = 1 << 20;
/// Maximum chunk size of an erasure-coded blob, in bytes.
///
/// A storage node must hold a whole stripe in memory.
const CODED_CHUNK_BYTES_MAX: u32 = 16 << 20;
/// An upload stream of up to this many bytes needs smaller than default chunks to fill its stripes.
pub const SHORT_STREAM_BYTES: u64 = 32 << 20;
/// The initial chunk size for a stream of unknown length, in bytes.
const STREAM_CHUNK_BYTES: u64 = 1 << 20;
/// The index of group 0's parity group. All data groups have lower indexes.
const FIRST_PARITY_GROUP: u32 = 1 << 27;
const DIGEST_BYTES: u32 = size_of::<Digest>() as u32;

/// The erasure coding stage of a group. A group without parity has no stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum CodingStage {
    /// The parity is being computed. The data chunks still have all their replicas.
    Building,
    /// Each shard needs one replica, on its own disk.
    Coded,
    /// The data chunks are being replicated again, after which the parity is deleted.
    Leaving,
}

/// A group's coding state, stored with both the data group and its parity group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coding {
    /// The stage.
    pub stage: CodingStage,
    /// The sizes of the shards.
    pub shape: GroupShape,
    /// The epoch of the parity chunks: the cluster time, in seconds, at which they were recorded.
    pub epoch: Epoch,
    /// The storage node that computed the parity chunks' checksums.
    pub encoder: NodeId,
    /// The parity chunks whose checksums a node on another host has confirmed.
    pub agreed: ChunkMask,
}

/// The sizes from which the layout of a group's stripes is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupShape {
    /// The numbers of data and parity shards in a stripe. Only (4, 2) is supported.
    code: (u8, u8),
    chunk_size: ChunkSize,
    /// The length of all data chunks, in bytes.
    bytes: u32,
}

/// The positions and lengths of the shards of one stripe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stripe {
    /// The index of the first data chunk.
    first: ChunkIndex,
    /// The lengths of the data chunks in bytes. The first is the longest.
    lengths: [u32; DATA_SHARDS],
}

/// Why a blob stays replicated instead of being erasure coded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
pub enum Unsuitable {
    /// It is no larger than [`UNCODED_BYTES_MAX`].
    #[display("written in pieces of at most 1 MiB")]
    Small,
    /// Its replication factor is 1, or more than 3.
    #[display("is set to one copy, or to more than three")]
    Copies,
    /// Its chunks are larger than 16 MiB.
    #[display("has chunks larger than 16 MiB")]
    LargeChunks,
    /// Erasure coding would save less than 20% of the disk space.
    #[display("has too few chunks to save 20% of its space")]
    LittleSaving,
}

/// Why no data is being erasure coded, although the settings enable it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum CodingObstacle {
    /// The cluster has too few disks or failure domains for a stripe; see [`SpreadShortage`].
    #[display("the cluster has too few disks, hosts, racks or zones for a stripe")]
    Disks,
    /// Too few live storage nodes have free space for a stripe.
    #[display("too few disks are in service with enough free space for a stripe")]
    Space,
    /// The bandwidth budget for rebalancing is zero.
    #[display("the setting rebalance_mib_per_s is 0")]
    NoBudget,
}

/// Byte totals of all groups that have parity, by coding stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodingTotals {
    /// The data in [`CodingStage::Building`].
    pub building_bytes: u64,
    /// The data in [`CodingStage::Coded`].
    pub coded_bytes: u64,
    /// The size of the parity for `coded_bytes`.
    pub parity_bytes: u64,
    /// The data in [`CodingStage::Leaving`].
    pub leaving_bytes: u64,
    /// How often two hosts have computed different parity.
    pub disagreements: u64,
}

impl GroupIndex {
    /// Returns true if the group consists of parity chunks.
    #[must_use]
    pub fn is_parity(self) -> bool {
        self.0 >= FIRST_PARITY_GROUP
    }

    /// Returns the data group that this parity group protects. A data group returns itself.
    #[must_use]
    pub fn data(self) -> GroupIndex {
        GroupIndex(self.0 % FIRST_PARITY_GROUP)
    }

    /// Returns the parity group that protects this data group. A parity group returns itself.
    #[must_use]
    pub fn parity(self) -> GroupIndex {
        GroupIndex(self.data().0 + FIRST_PARITY_GROUP)
    }
}

/// Returns the epoch for parity that is recorded at `time`: the cluster time in seconds.
///
/// Using the time ensures that an epoch is not reused after its parity is deleted. It also shows
/// whether a parity chunk predates a recovery or a backup.
#[must_use]
pub fn parity_epoch(time: ClusterTime) -> Epoch {
    Epoch(u32::try_from(time.skipped_s() + time.running_ms() / 1000).unwrap_or(u32::MAX))
}

/// Returns the disk space that a blob would take if it were erasure coded, in bytes.
///
/// # Errors
/// The blob is unsuitable for coding, and should keep its `copies` replicas.
pub fn coded_bytes(bytes: u64, chunk_size: ChunkSize, copies: u8) -> Result<u64, Unsuitable> {
    if bytes <= UNCODED_BYTES_MAX {
        return Err(Unsuitable::Small);
    } else if !(2..=LIKE_COPIES).contains(&copies) {
        return Err(Unsuitable::Copies);
    } else if chunk_size.bytes() > CODED_CHUNK_BYTES_MAX {
        return Err(Unsuitable::LargeChunks);
    }

    // A parity shard is as long as the first data chunk of its stripe.
    let chunk_bytes = u64::from(chunk_size.bytes());
    let stripe_bytes = DATA_SHARDS as u64 * chunk_bytes;
    let bytes_per_parity =
        bytes / stripe_bytes * chunk_bytes + (bytes % stripe_bytes).min(chunk_bytes);
    let total_bytes = bytes.saturating_add(PARITY_SHARDS as u64 * bytes_per_parity);

    let saves_a_fifth = u128::from(total_bytes) * 5 <= u128::from(bytes) * u128::from(copies) * 4;
    if saves_a_fifth { Ok(total_bytes) } else { Err(Unsuitable::LittleSaving) }
}

/// Returns the chunk size that best divides a blob of this size into full stripes.
///
/// The result is a whole number of blocks, and at most the default chunk size. A blob of unknown
/// size is treated as a short stream.
#[must_use]
pub fn fitting_chunk_size(bytes: Option<u64>) -> ChunkSize {
    let chunk = match bytes {
        None => STREAM_CHUNK_BYTES,
        Some(..=UNCODED_BYTES_MAX) => return ChunkSize::default(),
        Some(bytes) => {
            let stripes = bytes.div_ceil(DATA_SHARDS as u64 * u64::from(CHUNK_BYTES_DEFAULT));
            bytes.div_ceil(DATA_SHARDS as u64 * stripes).next_multiple_of(BLOCK_BYTES.into())
        }
    };
    ChunkSize::try_from(chunk).unwrap_or_default()
}

impl Coding {
    /// Returns how many replicas each chunk of the group `index` should have.
    ///
    /// `copies` is the blob's replication factor. Data keeps it until the group is fully coded.
    /// Parity needs one replica, or none while the group is returning to replication (`Leaving`).
    #[must_use]
    pub fn copies(&self, index: GroupIndex, copies: u8) -> u8 {
        match (self.stage, index.is_parity()) {
            (CodingStage::Coded, _) | (CodingStage::Building, true) => 1,
            (CodingStage::Leaving, true) => 0,
            (CodingStage::Building | CodingStage::Leaving, false) => copies,
        }
    }

    /// Returns true if a second host has confirmed the checksum of every parity chunk.
    #[must_use]
    pub fn is_agreed(&self) -> bool {
        self.agreed.count() == self.shape.parity_chunks()
    }
}

impl GroupShape {
    const CODE: (u8, u8) = (DATA_SHARDS as u8, PARITY_SHARDS as u8);

    /// Returns the sizes of one group of chunks, in a blob that is `bytes` long.
    #[must_use]
    pub fn of(bytes: u64, chunk_size: ChunkSize, group: GroupIndex) -> GroupShape {
        let full_group_bytes = chunk_size.bytes() * CHUNKS_PER_GROUP;
        let remaining_bytes =
            bytes.saturating_sub(u64::from(group.data().0) * u64::from(full_group_bytes));
        GroupShape {
            code: GroupShape::CODE,
            chunk_size,
            bytes: remaining_bytes.min(full_group_bytes.into()) as u32,
        }
    }

    /// Returns true if the shard counts (`code`) are supported, and the length fits one group.
    #[must_use]
    pub fn is_sound(self) -> bool {
        self.code == GroupShape::CODE
            && (1..=self.chunk_size.bytes() * CHUNKS_PER_GROUP).contains(&self.bytes)
    }

    /// Returns the length of the data chunks in bytes.
    #[must_use]
    pub fn bytes(self) -> u64 {
        self.bytes.into()
    }

    /// Returns the number of data chunks.
    #[must_use]
    pub fn data_chunks(self) -> u32 {
        self.bytes.div_ceil(self.chunk_size.bytes()).min(CHUNKS_PER_GROUP)
    }

    /// Returns the number of parity chunks.
    #[must_use]
    pub fn parity_chunks(self) -> u32 {
        self.data_chunks().div_ceil(DATA_SHARDS as u32) * PARITY_SHARDS as u32
    }

    /// Returns the length of the parity chunks in bytes.
    #[must_use]
    pub fn parity_bytes(self) -> u64 {
        // Lengths do not depend on the group's index. Shard `DATA_SHARDS` is the first parity
        // shard.
        self.stripes(GroupIndex(0))
            .map(|stripe| PARITY_SHARDS as u64 * u64::from(stripe.length(DATA_SHARDS)))
            .sum()
    }

    /// Returns the stripes of the group.
    pub fn stripes(self, group: GroupIndex) -> impl Iterator<Item = Stripe> {
        // Each stripe is identified by its first data chunk; `slot` is that chunk's place in the
        // group.
        (0..self.data_chunks())
            .step_by(DATA_SHARDS)
            .map(move |slot| self.stripe_of(group.data().chunk(slot)).0)
    }

    /// Returns the stripe that contains `chunk`, and the chunk's shard number in it.
    #[must_use]
    pub fn stripe_of(self, chunk: ChunkIndex) -> (Stripe, usize) {
        // `slot` is the chunk's position in its group. Each stripe occupies four consecutive slots
        // of the data group, and two of the parity group.
        let slot = chunk.slot() as usize;
        let (stripe_index, shard) = if chunk.group().is_parity() {
            (slot / PARITY_SHARDS, DATA_SHARDS + slot % PARITY_SHARDS)
        } else {
            (slot / DATA_SHARDS, slot % DATA_SHARDS)
        };

        let first_slot = stripe_index * DATA_SHARDS;
        let lengths = std::array::from_fn(|index| {
            self.chunk_size.chunk_length(self.bytes(), (first_slot + index) as u64)
        });
        (Stripe { first: chunk.group().data().chunk(first_slot as u32), lengths }, shard)
    }

    /// Returns the length of a data or parity chunk of the group in bytes.
    #[must_use]
    pub fn chunk_length(self, chunk: ChunkIndex) -> u32 {
        let (stripe, shard) = self.stripe_of(chunk);
        stripe.length(shard)
    }
}

impl Stripe {
    /// Returns a stripe whose only data shard, number 0, is this chunk of `length` bytes.
    ///
    /// It describes a chunk without parity to a [`Salvage`]. Its parity shards are never stored.
    #[must_use]
    pub fn of_one_chunk(chunk: ChunkIndex, length: u32) -> Stripe {
        Stripe { first: chunk, lengths: [length, 0, 0, 0] }
    }

    /// Returns the numbers of the shards that are not past the end of the blob.
    pub fn shards(self) -> impl Iterator<Item = usize> + Clone {
        (0..SHARDS).filter(move |shard| self.coded_length(*shard) > 0)
    }

    /// Returns how many shards are needed to rebuild the others.
    #[must_use]
    pub fn shards_needed(self) -> usize {
        // Shards past the end of the blob are known to be zeros, so a short stripe needs fewer.
        self.shards().count().saturating_sub(PARITY_SHARDS)
    }

    /// Returns the chunk index of a shard. Parity shards are in the blob's matching parity group.
    #[must_use]
    pub fn chunk(self, shard: usize) -> ChunkIndex {
        let group = self.first.group();
        let slot = self.first.slot() as usize;
        match shard.checked_sub(DATA_SHARDS) {
            // The data shards are consecutive chunks, starting at `first`.
            None => group.chunk((slot + shard) as u32),
            // Skip the parity chunks of the group's earlier stripes.
            Some(parity) => {
                group.parity().chunk((slot / DATA_SHARDS * PARITY_SHARDS + parity) as u32)
            }
        }
    }

    /// Returns the length of a shard in bytes.
    ///
    /// For a parity shard, this includes the data chunks' block digests at its end.
    #[must_use]
    pub fn length(self, shard: usize) -> u32 {
        // `lengths` covers only data shards. A parity shard ends where the digests of one more data
        // shard would start.
        self.lengths.get(shard).copied().unwrap_or_else(|| self.digests_of(DATA_SHARDS).start)
    }

    /// Returns a shard's length in bytes, without a parity shard's trailing digests.
    #[must_use]
    pub fn coded_length(self, shard: usize) -> u32 {
        // `lengths` covers only data shards. Parity is as long as the first, which is the longest.
        self.lengths.get(shard).copied().unwrap_or(self.lengths[0])
    }

    /// Returns where each parity chunk stores the block digests of the data chunk `shard`.
    ///
    /// A parity chunk holds `lengths[0]` parity bytes, followed by each data chunk's digests in
    /// order.
    #[must_use]
    pub fn digests_of(self, shard: usize) -> Range<u32> {
        let digest_bytes = |length: &u32| block_count(*length) as u32 * DIGEST_BYTES;
        let offset =
            self.lengths[0] + self.lengths.iter().take(shard).map(digest_bytes).sum::<u32>();
        offset..offset + self.lengths.get(shard).map_or(0, digest_bytes)
    }
}

impl CodingTotals {
    /// Returns true if any group has parity.
    #[must_use]
    pub fn has_parity(&self) -> bool {
        self.building_bytes + self.coded_bytes + self.leaving_bytes > 0
    }

    /// Updates the totals when the coding of one group changes from `old` to `new`.
    pub fn replace(&mut self, old: Option<Coding>, new: Option<Coding>) {
        // Add the new state's bytes, and subtract the old state's.
        for (coding, sign) in [(new, 1), (old, -1)] {
            let Some(Coding { stage, shape, .. }) = coding else { continue };
            let add = |total: &mut u64, bytes: u64| {
                *total = total.saturating_add_signed(sign * bytes.cast_signed())
            };
            match stage {
                CodingStage::Building => add(&mut self.building_bytes, shape.bytes()),
                CodingStage::Leaving => add(&mut self.leaving_bytes, shape.bytes()),
                CodingStage::Coded => {
                    add(&mut self.coded_bytes, shape.bytes());
                    add(&mut self.parity_bytes, shape.parity_bytes());
                }
            }
        }
    }
}

impl CodingStage {
    /// Returns the name of the stage in lower case.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
    }
}
