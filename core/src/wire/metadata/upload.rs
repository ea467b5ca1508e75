//! Requests that open an upload and assign storage nodes to its chunks.
//!
//! A [`Commit`](super::Commit) completes the upload.

use super::{ChunkReport, FinishedUpload, GroupReport, UploadTarget};
use crate::model::token::{Permission, Token};
use crate::placement::location::Domains;
use crate::placement::quorum::WriteQuorum;
use crate::types::id::{BlobId, BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId, UploadNonce};
use crate::types::time::FileTime;
use crate::types::unit::ChunkSize;
use crate::wire::NodeAddress;
use serde::{Deserialize, Serialize};

/// Opens an upload.
///
/// The reply has the number of a new blob, and the storage nodes for its first group of chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateBlob {
    /// A random id of this upload. A retry with the same nonce returns the same upload.
    pub nonce: UploadNonce,
    /// The destination of the upload.
    pub target: UploadTarget,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The number of replicas of each chunk. Defaults to the target's setting.
    pub replication: Option<u8>,
    /// The size of the blob in bytes, if known.
    pub size_hint: Option<u64>,
    /// The modification time of the source file; absent if no other client may resume the upload.
    pub source_time: Option<FileTime>,
}

/// Fails if an upload would be refused for its rights, its name, its size or a quota.
///
/// Reserves nothing, so the upload itself can still fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckUpload {
    /// The destination of the upload.
    pub target: UploadTarget,
    /// The size of the upload in bytes.
    pub size: u64,
}

/// The reply to a request to open an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedBlob {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The number of replicas that each chunk should have.
    pub replication: u8,
    /// The storage nodes for the first group of chunks; absent if the blob is known to be empty.
    pub first_group: Option<GroupPlacement>,
}

/// The storage nodes that are assigned to a group of up to 16 consecutive chunks.
///
/// The metadata leader signs the placement, and storage nodes accept a chunk only together with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPlacement {
    /// The blob that the group is a part of.
    pub blob: BlobId,
    /// The position of the group in its blob, from zero.
    pub group: GroupIndex,
    /// The epoch of this placement. It increases when other storage nodes are assigned to the
    /// group.
    pub epoch: Epoch,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The durable replicas that a write needs before it is acknowledged.
    pub write_quorum: WriteQuorum,
    /// The assigned storage nodes.
    ///
    /// The primary of the group's chunk *i* is `nodes[i % nodes.len()]`. A client sends a chunk
    /// only to its primary.
    pub nodes: Vec<NodeAddress>,
    /// The failure domains of each node in `nodes`, in the same order.
    pub domains: Vec<Domains>,
    /// The signature of the metadata leader for each node in `nodes`, in the same order.
    pub tokens: Vec<Token>,
}

impl GroupPlacement {
    /// Returns a chunk's primary, and the other nodes in the order in which it forwards to them.
    ///
    /// Returns `None` if no nodes are assigned.
    #[must_use]
    pub fn primary_and_replicas(
        &self,
        index: ChunkIndex,
    ) -> Option<(NodeAddress, Vec<NodeAddress>)> {
        // The primary role rotates through the nodes, by the chunk's position in its group.
        let primary = (index.slot() as usize).checked_rem(self.nodes.len())?;
        let mut nodes = self.nodes[primary..].iter().chain(&self.nodes[..primary]).copied();
        Some((nodes.next()?, nodes.collect()))
    }

    /// Returns the permission that the tokens grant to `client`: to write this group's chunks.
    #[must_use]
    pub fn permission<'a>(&'a self, client: &'a str) -> Permission<'a> {
        let GroupPlacement {
            blob,
            group,
            epoch,
            chunk_size,
            write_quorum,
            ref nodes,
            ref domains,
            ..
        } = *self;
        Permission::Write { client, blob, group, epoch, chunk_size, write_quorum, nodes, domains }
    }

    /// Returns the failure domains of the assigned nodes for which `holds` returns true.
    #[must_use]
    pub fn domains_of(&self, holds: impl Fn(NodeId) -> bool) -> Vec<Domains> {
        let nodes = self.nodes.iter().zip(&self.domains);
        nodes.filter(|(address, _)| holds(address.node)).map(|(_, domains)| *domains).collect()
    }

    /// Returns true if the assigned nodes that `holds` selects form a write quorum.
    #[must_use]
    pub fn has_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.write_quorum.is_met(&self.domains_of(holds))
    }

    /// Returns the token for a storage node, or `None` if the node is not assigned to the group.
    #[must_use]
    pub fn token(&self, node: NodeId) -> Option<&Token> {
        let index = self.nodes.iter().position(|address| address.node == node)?;
        self.tokens.get(index)
    }
}

/// Requests storage nodes for a group of chunks, and reports durable chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateGroup {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The random id of the upload, which proves that the caller owns it.
    pub nonce: UploadNonce,
    /// The position in the blob of the group that needs storage nodes.
    pub group: GroupIndex,
    /// The requested epoch.
    ///
    /// Use [`Epoch::FIRST`] for a new group, or the current epoch plus one to get other storage
    /// nodes. If the group has already reached this epoch, its current storage nodes are returned.
    pub epoch: Epoch,
    /// Storage nodes that failed for this client. They are chosen only if there are too few others.
    pub excluded: Vec<NodeId>,
    /// The chunks that became durable since the last request.
    pub reports: Vec<GroupReport>,
}

/// Requests an id and storage nodes for a small blob, without changing the metadata.
///
/// A small blob is one chunk of at most [`SMALL_FILE_BYTES_MAX`].
/// The client sends the chunk to its primary, and then commits it as a [`SmallUpload`].
///
/// [`SMALL_FILE_BYTES_MAX`]: crate::limit::SMALL_FILE_BYTES_MAX
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareBlob {
    /// The destination of the upload.
    pub target: UploadTarget,
    /// The chunk size of the file.
    pub chunk_size: ChunkSize,
    /// The number of replicas of the chunk. Defaults to the target's setting.
    pub replication: Option<u8>,
    /// The size of the chunk in bytes.
    pub size: u32,
    /// The number of spare blobs to prepare for the next small files.
    ///
    /// A spare blob can be used for any target with the same replication. The reply has at least
    /// one blob, but may have fewer spares than requested.
    pub spares: u16,
    /// The nodes that were slow as this client's primaries. They may still store replicas.
    pub slow_primaries: Vec<NodeId>,
}

/// One blob of the reply to [`PrepareBlob`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedBlob {
    /// The number of replicas that the chunk should have.
    pub replication: u8,
    /// The id of the new blob, and the storage nodes for its chunk.
    pub placement: GroupPlacement,
    /// The leader's signature, which the client presents when it commits the [`SmallUpload`].
    pub permit: Token,
}

/// The uploaded data that a client wants to commit. At most one commit can use it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadedBytes {
    /// An upload that was opened with [`CreateBlob`].
    Open(FinishedUpload),
    /// A small blob that was prepared with [`PrepareBlob`].
    Small(Box<SmallUpload>),
    /// A spare small blob that [`PrepareBlob`] prepared along with another file.
    ///
    /// The commit is refused if its target needs a different number of replicas.
    Ahead(Box<SmallUpload>),
}

impl UploadedBytes {
    /// Returns true if the blob was allocated in advance, as a spare from [`PrepareBlob`].
    #[must_use]
    pub fn is_ahead(&self) -> bool {
        matches!(self, UploadedBytes::Ahead(_))
    }
}

/// A small blob whose chunk is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SmallUpload {
    /// The leader's reply to [`PrepareBlob`].
    pub prepared: PreparedBlob,
    /// The chunk size that was given in [`PrepareBlob`].
    pub chunk_size: ChunkSize,
    /// The blob's only chunk.
    pub chunk: ChunkReport,
}
