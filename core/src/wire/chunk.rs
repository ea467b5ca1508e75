//! Chunk transfers between clients and storage nodes, and between storage nodes.
//!
//! **A write** is one stream. The sender starts with [`WriteChunk`] or [`WriteReplica`] and
//! receives a [`WriteAnswer`]. If the answer asks for the data, the sender sends `length` bytes and
//! a [`WriteTrailer`], and receives the reply to its request. If a stream ends before its trailer,
//! the write has failed and no data is kept.
//!
//! **A read** is one stream. The storage node answers each read of a [`ReadChunks`] in order, with
//! a [`ReadAnswer`], the data and a [`ReadTrailer`]. If a stream ends before a read's trailer, that
//! read has failed. [`ReadLocal`] gets the same messages, but its data crosses a Unix socket.
//!
//! **A read of ranges** ([`ReadRanges`]) gets a [`ReadAnswer`] and the bytes of all its ranges. The
//! reader may not see the rest of the chunk, so the storage node verifies the bytes for it.
//!
//! **An ordered copy** is one stream for all chunks of an order. The target answers [`CopyChunks`]
//! with [`WantedChunks`], receives the data of those chunks, and replies with [`CopiedChunks`].
//!
//! **A check** ([`CheckCopies`]) transfers no data: the storage node reads its replicas itself.
//!
//! While a storage node waits for a free slot, its disk or other nodes, it sends `Waiting` every
//! [`STILL_WORKING_INTERVAL_MS`](crate::limit::STILL_WORKING_INTERVAL_MS), so that the other side
//! can distinguish a slow node from a dead one.

use super::membership::StripeSources;
use super::metadata::GroupPlacement;
use crate::format::encoding;
use crate::model::encryption::EncryptionKey;
use crate::model::refusal::Refusal;
use crate::model::token::{CopyProof, Permission, StoreKey, Token};
use crate::types::checksum::{ChunkSums, Digest};
use crate::types::id::{BlobId, ChunkId, ChunkIndex, Epoch, NodeId};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Writes a chunk to its primary, the storage node that forwards the chunk to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteChunk {
    /// The storage nodes of the chunk's group, as signed by the metadata leader.
    pub placement: GroupPlacement,
    /// The position of the chunk in its file, from zero.
    pub index: ChunkIndex,
    /// Number of data bytes that follow this message.
    pub length: u32,
    /// How long the primary waits for a silent node, in milliseconds. The write then fails if the
    /// quorum needs that node.
    pub patience_ms: u32,
}

impl WriteChunk {
    /// Returns the id of the chunk to write.
    #[must_use]
    pub fn chunk(&self) -> ChunkId {
        ChunkId { blob: self.placement.blob, index: self.index }
    }
}

/// Sends a replica of an uploaded chunk from its primary to another storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteReplica {
    /// The id of the chunk to write.
    pub chunk: ChunkId,
    /// The epoch in which the chunk is written. Each new assignment of storage nodes starts an
    /// epoch.
    pub epoch: Epoch,
    /// Number of data bytes that follow this message.
    pub length: u32,
    /// Proves that the sender may store the replica on this node.
    pub permit: CopyPermit,
}

/// Proves that the sender is a chunk's primary, and that both nodes are assigned to its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPermit {
    /// The name in the certificate of the client that uploads the chunk.
    pub client: String,
    /// The storage nodes of the chunk's group, as signed by the metadata leader.
    pub placement: GroupPlacement,
}

/// Sends the chunks of one repair order from one storage node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyChunks {
    /// The chunks. They must fit one [order](super::membership::OrderSize).
    pub chunks: Vec<OfferedChunk>,
}

/// A chunk that a storage node copies on the leader's order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedChunk {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written.
    pub epoch: Epoch,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The chunk's checksum in the metadata.
    ///
    /// The target checks the data against it, then reads its replica back and checks it again.
    pub checksum: Digest,
    /// The token from the order.
    pub token: Token,
}

/// The first response to [`CopyChunks`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedChunks {
    /// For each offered chunk, true if its data must follow.
    pub is_wanted: Vec<bool>,
}

/// The last response to [`CopyChunks`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedChunks {
    /// For each offered chunk, the proof that it is durable and was read back, or why it is not.
    pub outcomes: Vec<Result<CopyProof, Refusal>>,
}

/// The first response of a storage node to a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteAnswer {
    /// The sender must send the data, then the trailer.
    Send,
    /// The node already has a durable replica, so the sender must not send the data.
    ///
    /// A primary then forwards the chunk to other nodes until enough replicas are durable.
    Held {
        /// The checksum of the replica that the node has.
        checksum: Digest,
    },
    /// The node is still working on the request. Another response follows.
    Waiting,
}

/// The message after the data of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteTrailer {
    /// The checksums of the data that was sent.
    pub sums: ChunkSums,
}

/// The response of a primary after the data of a write, or after [`WriteAnswer::Held`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteReply {
    /// The chunk is durable on enough nodes. This is the last message.
    Written(ChunkWritten),
    /// The node is still working on the request. Another response follows.
    Waiting,
}

/// Confirms that a chunk is durable on enough nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkWritten {
    /// The checksum of the chunk, computed by the primary.
    pub checksum: Digest,
    /// The storage nodes with a durable replica of the chunk, the primary first.
    pub holders: Vec<NodeId>,
    /// One proof for each of `holders`, in the same order.
    pub proofs: Vec<CopyProof>,
}

/// Confirms that a storage node has a durable replica of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaWritten {
    /// The checksum of the replica.
    pub checksum: Digest,
    /// Proves to the metadata leader that the node has the replica.
    pub proof: CopyProof,
}

/// Reads parts of chunks from a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadChunks {
    /// One to [`READS_PER_REQUEST_MAX`](crate::limit::READS_PER_REQUEST_MAX) reads.
    ///
    /// Reads of the same chunk should be adjacent. One invalid token refuses the whole request.
    pub reads: Vec<ChunkRead>,
}

impl From<ChunkRead> for ReadChunks {
    fn from(read: ChunkRead) -> ReadChunks {
        ReadChunks { reads: vec![read] }
    }
}

/// Reads parts of chunks from a storage node on the reader's machine, through a short circuit.
///
/// A node that cannot reach the reader's socket refuses with [`Refusal::UnknownMethod`], as one of
/// release 0.4.0 does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLocal {
    /// The reads.
    pub request: ReadChunks,
    /// Names the reader's socket, and encrypts the data. The reader draws it for this request.
    pub key: EncryptionKey,
}

/// The read of one part of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRead {
    /// The id of the chunk to read.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an
    /// epoch.
    pub epoch: Epoch,
    /// Offset in the chunk of the first byte to read. The node rounds it down to the start of a
    /// 4 KiB leaf.
    pub offset: u32,
    /// Number of bytes to read. The node rounds the end up to the end of a 4 KiB leaf, or of the
    /// chunk.
    pub length: u32,
    /// The read token for this node, issued by the metadata leader.
    pub token: Token,
    /// True if the reader does not have the chunk's block digests.
    pub needs_digests: bool,
}

/// Reads exactly the ranges of a chunk that the metadata leader has permitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRanges {
    /// The id of the chunk to read.
    pub chunk: ChunkId,
    /// The ranges in ascending order. They do not overlap.
    pub ranges: Vec<Range<u32>>,
    /// How the node gets the bytes.
    pub supply: RangeSupply,
    /// Covers all other fields.
    pub token: Token,
}

/// Tells a storage node where a chunk is, and how to verify it.
///
/// It passes through the reader, so all its checksums are [masked](StoreKey::mask) for that node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeSupply {
    /// The epoch in which the chunk was written.
    pub epoch: Epoch,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The shards from which to rebuild the chunk. If absent, the node reads its own replica.
    pub stripe: Option<StripeSources>,
}

impl RangeSupply {
    /// Masks the checksums with a node's key, or unmasks them if they are masked.
    pub fn toggle_mask(&mut self, key: &StoreKey, chunk: ChunkId) {
        self.checksum = key.mask(chunk, self.epoch, self.checksum);
        if let Some(StripeSources { stripe, shards, .. }) = &mut self.stripe {
            for source in shards {
                let shard = ChunkId { index: stripe.chunk(source.shard.into()), ..chunk };
                source.checksum = key.mask(shard, source.epoch, source.checksum);
            }
        }
    }

    /// Returns the permission that `client` needs to read `ranges` of the chunk in this way.
    #[must_use]
    pub fn permission<'c>(
        &self,
        client: &'c str,
        chunk: ChunkId,
        ranges: &[Range<u32>],
    ) -> Permission<'c> {
        let request = Digest::of(&encoding::encode(&(chunk, ranges, self)));
        Permission::ReadRanges { client, request }
    }
}

/// The first response of a storage node to each read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadAnswer {
    /// The node has the chunk. The data and then the trailer follow.
    Found(FoundBytes),
    /// The request is queued behind other reads. Another response follows.
    Waiting,
    /// The chunk is missing, damaged or unreadable. The next read's answer follows.
    ///
    /// If a request has only one read, the node refuses the request instead.
    Refused(Refusal),
}

/// The message before the data of a read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundBytes {
    /// The block digests of the whole chunk, if the read needs them.
    ///
    /// Consecutive reads of one chunk get them only once.
    pub digests: Option<Vec<Digest>>,
    /// Offset in the chunk of the first data byte that follows. This is the start of a leaf.
    pub offset: u32,
    /// Number of data bytes that follow this message.
    pub length: u32,
}

/// The message after the data of a read. It confirms that all data passed the checks of the storage
/// node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadTrailer {
    /// The digests of the leaves that share a block with the data but were not sent, in order.
    ///
    /// A read of whole blocks has none.
    pub siblings: Vec<Digest>,
}

/// Asks a storage node which chunks of a group it has stored durably.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldChunks {
    /// The storage nodes of the group, as signed by the metadata leader.
    pub placement: GroupPlacement,
}

/// The chunks of the requested group that the storage node has stored durably.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldChunkList {
    /// The chunks, ordered by position. There are at most
    /// [`CHUNKS_PER_GROUP`](crate::limit::CHUNKS_PER_GROUP).
    pub chunks: Vec<HeldChunk>,
    /// One proof for each of `chunks`, in the same order, to show to the metadata leader.
    pub proofs: Vec<CopyProof>,
}

/// A chunk of which a storage node has a durable replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldChunk {
    /// The position of the chunk in its file, from zero.
    pub index: ChunkIndex,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The checksum of the chunk.
    pub checksum: Digest,
}

/// Asks a storage node to read some of its replicas from disk and verify them.
///
/// No chunk data is sent. The node reports damaged and missing replicas to the metadata leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckCopies {
    /// The blob that contains the chunks.
    pub blob: BlobId,
    /// The replicas to check, at most [`CHUNKS_PER_GROUP`](crate::limit::CHUNKS_PER_GROUP).
    pub copies: Vec<RecordedCopy>,
    /// The read token for this node, issued by the metadata leader.
    pub token: Token,
}

/// A replica that a storage node has according to the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedCopy {
    /// The position of the chunk in its file, from zero.
    pub index: ChunkIndex,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an
    /// epoch.
    pub epoch: Epoch,
}

/// The state of the requested replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedCopies {
    /// The state of each replica, in the order of the request.
    pub states: Vec<CopyState>,
}

/// The result of verifying a replica on disk.
///
/// Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// The data matches the checksums that are stored with it.
    Intact {
        /// The checksum of the chunk.
        checksum: Digest,
    },
    /// The data does not match its checksums, or the disk cannot read it although it reads other
    /// chunks.
    Damaged,
    /// The node does not have the chunk.
    Missing,
    /// The disk returns errors for other chunks too, so the replica itself may be intact.
    Unreadable,
}
