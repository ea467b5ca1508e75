//! Requests that upload a file: open the upload, assign storage nodes to its chunks, and commit the file.

use super::{Edit, FileAttributes};
use crate::checksum::Digest;
use crate::id::{BlobId, ChunkIndex, Epoch, FileId, GroupIndex, NodeId, UploadNonce};
use crate::location::Domains;
use crate::name::FileName;
use crate::quorum::WriteQuorum;
use crate::token::{CopyProof, Permission, Token};
use crate::unit::ChunkSize;
use crate::wire::NodeAddress;
use serde::{Deserialize, Serialize};

/// Opens an upload. The reply has a new file id and the storage nodes for the first group of chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateFile {
    /// A random id of this upload. A retry with the same nonce returns the same upload.
    pub nonce: UploadNonce,
    /// The name that the file gets when the upload is committed.
    pub name: FileName,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The number of copies of each chunk; that of the directory or cluster if absent.
    pub replication: Option<u8>,
    /// The size of the file in bytes, if known. An empty file needs no storage nodes.
    pub size_hint: Option<u64>,
    /// The attributes of the source file.
    pub attributes: FileAttributes,
    /// Whether the upload can replace an existing file.
    pub replace: Replace,
}

/// Whether an upload can replace a file that has its name when the upload is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replace {
    /// The commit succeeds only if the name is free.
    Never,
    /// Replaces the version that has the name when the upload is opened, but no later one, and only if nobody changes
    /// it meanwhile (compare-and-swap). To replace a version that was read before, use [`Splice`].
    Seen,
    /// Replaces any version, so the last commit wins.
    Any,
    /// Appends the uploaded bytes to the file that has the name when the upload is committed. Creates the file if there
    /// is none.
    Append,
    /// Replaces a range of a file by the uploaded bytes.
    Splice(Splice),
    /// The commit has an [`Edit`], which says where the bytes go. The name only selects the number of copies.
    Edit,
}

/// A range of a file to replace. Bytes that are appended to the file meanwhile are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splice {
    /// The file version that must have the name when the upload is committed (compare-and-swap).
    pub version: FileId,
    /// [`Lineage::last_edit`](super::Lineage::last_edit) of this version, which must not have changed either.
    pub last_edit: Option<FileId>,
    /// Offset of the first byte to replace.
    pub offset: u64,
    /// Number of bytes to replace. The upload can have more or fewer.
    pub length: u64,
}

/// The reply to a request to open an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedFile {
    /// The id of the file version that the upload creates.
    pub file: FileId,
    /// The number of copies that each chunk should have.
    pub replication: u8,
    /// The storage nodes for the first group of chunks; absent if the file is empty.
    pub first_group: Option<GroupPlacement>,
}

/// The storage nodes that are assigned to a group of up to 16 consecutive chunks. Storage nodes accept a chunk only with
/// this message, which the metadata leader has signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPlacement {
    /// The content that the group is a part of.
    pub blob: BlobId,
    /// The position of the group in its file, from zero.
    pub group: GroupIndex,
    /// The epoch of this placement. It increases when other storage nodes are assigned to the group.
    pub epoch: Epoch,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The durable copies that a write needs before it is acknowledged.
    pub write_quorum: WriteQuorum,
    /// The assigned storage nodes. The primary of the chunk at position *i* of the group is `nodes[i % nodes.len()]`. A
    /// client sends a chunk only to its primary.
    pub nodes: Vec<NodeAddress>,
    /// The failure domains of each node in `nodes`, in the same order.
    pub domains: Vec<Domains>,
    /// The signature of the metadata leader for each node in `nodes`, in the same order.
    pub tokens: Vec<Token>,
}

impl GroupPlacement {
    /// Returns the primary of a chunk, which receives the chunk from the client, and the other nodes in the order in
    /// which the chunk is forwarded. Returns `None` if no nodes are assigned.
    #[must_use]
    pub fn primary_and_replicas(&self, index: ChunkIndex) -> Option<(NodeAddress, Vec<NodeAddress>)> {
        let first = (index.slot() as usize).checked_rem(self.nodes.len())?;
        let mut nodes = self.nodes[first..].iter().chain(&self.nodes[..first]).copied();
        Some((nodes.next()?, nodes.collect()))
    }

    /// Returns what the tokens permit to this client: to write the chunks of the group.
    #[must_use]
    pub fn permission<'a>(&'a self, client: &'a str) -> Permission<'a> {
        let GroupPlacement { blob, group, epoch, chunk_size, write_quorum, ref nodes, ref domains, .. } = *self;
        Permission::Write { client, blob, group, epoch, chunk_size, write_quorum, nodes, domains }
    }

    /// Returns the failure domains of the assigned nodes for which `holds` returns true.
    #[must_use]
    pub fn domains_of(&self, holds: impl Fn(NodeId) -> bool) -> Vec<Domains> {
        let assigned = self.nodes.iter().zip(&self.domains);
        assigned.filter(|(address, _)| holds(address.node)).map(|(_, domains)| *domains).collect()
    }

    /// Returns true if copies on the assigned nodes for which `holds` returns true are enough for an acknowledgement.
    #[must_use]
    pub fn has_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.write_quorum.is_met(&self.domains_of(holds))
    }

    /// Returns the token for a storage node, or `None` if the node is not assigned to the group.
    #[must_use]
    pub fn token(&self, node: NodeId) -> Option<&Token> {
        self.tokens.get(self.nodes.iter().position(|assigned| assigned.node == node)?)
    }
}

/// Requests storage nodes for a group of chunks, and reports durable chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateGroup {
    /// The id of the file version that the upload creates.
    pub file: FileId,
    /// The random id of the upload, which proves that the caller owns it.
    pub nonce: UploadNonce,
    /// The position in the file of the group that needs storage nodes.
    pub group: GroupIndex,
    /// The requested epoch: [`Epoch::FIRST`] for a new group, or the current epoch plus one to get other storage nodes.
    /// If the group has already reached this epoch, its current storage nodes are returned.
    pub epoch: Epoch,
    /// Storage nodes that failed for this client. They are chosen only if there are too few others.
    pub excluded: Vec<NodeId>,
    /// The chunks that became durable since the last request.
    pub reports: Vec<GroupReport>,
}

/// Reports chunks of one group that became durable in the same epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReport {
    /// The position of the group in its file, from zero.
    pub group: GroupIndex,
    /// The epoch in which the chunks were written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The durable chunks. Each can appear only once.
    pub chunks: Vec<ChunkReport>,
}

/// Reports that a chunk is durable on enough storage nodes, as confirmed by the node that received it from the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkReport {
    /// The position of the chunk in its file, from zero.
    pub index: ChunkIndex,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The assigned storage nodes that have a durable copy of the chunk.
    pub holders: Vec<NodeId>,
    /// The proofs of these nodes, in the same order. The leader checks and removes them.
    pub proofs: Vec<CopyProof>,
}

/// Commits an upload, which makes the file visible under its name. All chunks must be durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitFile {
    /// The id of the file version that the upload creates.
    pub file: FileId,
    /// The random id of the upload, which proves that the caller owns it.
    pub nonce: UploadNonce,
    /// The size of the file in bytes.
    pub size: u64,
    /// The chunks that became durable since the last request.
    pub reports: Vec<GroupReport>,
    /// Where the bytes go, for an upload with `Replace::Edit`.
    pub edit: Option<Box<Edit>>,
}

/// Requests an id and storage nodes for a small file: one chunk of at most [`SMALL_FILE_BYTES_MAX`], or nothing. The client
/// sends the chunk to its primary, and then stores the file with [`StoreFile`].
///
/// [`SMALL_FILE_BYTES_MAX`]: crate::limit::SMALL_FILE_BYTES_MAX
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareFile {
    /// The name and the properties of the file. [`Replace::Seen`] and [`Replace::Splice`] are not possible.
    pub create: CreateFile,
}

/// The reply to [`PrepareFile`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedFile {
    /// The number of copies that the chunk should have.
    pub replication: u8,
    /// The storage nodes for the chunk; none if the file is empty. The id of the blob is that of the new file version.
    pub placement: GroupPlacement,
    /// The signature of the metadata leader, for [`StoreFile`].
    pub permit: Token,
}

/// Stores a small file under its name. Its chunk must be durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreFile {
    /// The same as in [`PrepareFile`], but with the number of copies from [`PreparedFile`].
    pub create: CreateFile,
    /// The storage nodes from [`PreparedFile`].
    pub placement: GroupPlacement,
    /// The signature from [`PreparedFile`].
    pub permit: Token,
    /// The only chunk of the file; absent if the file is empty.
    pub chunk: Option<ChunkReport>,
    /// Where the bytes go, for an upload with `Replace::Edit`.
    pub edit: Option<Box<Edit>>,
}
