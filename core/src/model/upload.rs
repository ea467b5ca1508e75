//! The targets of uploads, and the reports of their durable chunks.

use super::FilePath;
use crate::model::token::CopyProof;
use crate::types::checksum::Digest;
use crate::types::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, InodeId, NodeId, UploadNonce};
use crate::types::range::FileSpan;
use serde::{Deserialize, Serialize};

/// The intended destination of an upload.
///
/// It selects the replication factor, names the upload in listings, and lets an upload fail early
/// if its commit would be refused. Only the commit decides where the bytes go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadTarget {
    /// A new file, whose name must be free.
    Create(FilePath),
    /// A new file, which may replace another one.
    Replace(FilePath),
    /// The end of the file with this name, or a new file.
    Append(FilePath),
    /// An existing file.
    Inode(InodeId),
    /// A new file without a name, which gets the rights and quotas of the given directory.
    Nameless(InodeId),
}

/// Reports chunks of one group that became durable in the same epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReport {
    /// The position of the group in its blob, from zero.
    pub group: GroupIndex,
    /// The epoch in which the chunks were written.
    ///
    /// Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The durable chunks. Each can appear only once.
    pub chunks: Vec<ChunkReport>,
}

/// Reports that a chunk is durable on enough storage nodes, as its primary confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkReport {
    /// The position of the chunk in its blob, from zero.
    pub index: ChunkIndex,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The assigned storage nodes that have a durable replica of the chunk.
    pub holders: Vec<NodeId>,
    /// Each holder's signed proof that it stored the chunk, in the order of `holders`.
    ///
    /// The leader verifies the proofs and then removes them.
    pub proofs: Vec<CopyProof>,
}

/// An open upload whose chunks are all durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedUpload {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The random id of the upload, which proves that the caller owns it.
    pub nonce: UploadNonce,
    /// The size of the blob in bytes.
    pub size: u64,
    /// The chunks that became durable since the last request.
    pub reports: Vec<GroupReport>,
}

/// Adds a page to an open upload's extent map, which says where its bytes belong in a sparse file.
///
/// A file needs a map if it has more ranges than one commit can list. See
/// [`RangeSource::Mapped`](super::RangeSource::Mapped). The upload must have announced its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapUpload {
    /// The random id of the upload.
    pub nonce: UploadNonce,
    /// The number of bytes in the earlier pages. Zero begins a new map.
    pub mapped_bytes: u64,
    /// The file ranges of the upload's next bytes, in order, and at most
    /// [`COMMIT_RANGES_MAX`](crate::limit::COMMIT_RANGES_MAX).
    ///
    /// An empty page changes nothing.
    pub spans: Vec<FileSpan>,
}
