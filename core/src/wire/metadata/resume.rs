//! Requests that resume an interrupted upload.

use super::{GroupPlacement, UploadTarget};
use crate::types::checksum::Digest;
use crate::types::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, UploadNonce};
use crate::types::time::FileTime;
use crate::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// Takes over the newest open upload of the same source file.
///
/// The client that opened the upload can then no longer write to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeUpload {
    /// A random id of this run of the client. A retry with the same nonce returns the same upload.
    pub nonce: UploadNonce,
    /// The destination of the upload. The upload must have been opened for the same name.
    pub target: UploadTarget,
    /// The size of the source file in bytes.
    pub size: u64,
    /// The source file's modification time. It replaces the time that the earlier run recorded.
    pub source_time: FileTime,
    /// True if the client compares all uploaded bytes with the source file. Then the modification
    /// time can differ.
    pub compared: bool,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The number of replicas of each chunk. Defaults to the directory's or the cluster's setting.
    pub replication: Option<u8>,
}

/// The result of [`ResumeUpload`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FoundUpload {
    /// There is no open upload for this file name.
    Nothing,
    /// The file name has open uploads, but none matches the request. Contains how the newest one
    /// differs.
    Other(UploadDifference),
    /// The upload now belongs to the caller.
    Resumed(ResumedUpload),
}

/// How an open upload differs from the request to resume it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum UploadDifference {
    /// The size of the source file differs, or was unknown when the upload was opened.
    Size,
    /// The modification time of the source file differs, or the uploaded chunks may come from
    /// different versions of the source file.
    Modified,
    /// The chunk size differs.
    ChunkSize,
    /// The number of replicas of each chunk differs.
    Replication,
}

/// An open upload that the caller has taken over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumedUpload {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The number of replicas that each chunk should have.
    pub replication: u8,
    /// Number of chunk groups that already have assigned storage nodes.
    pub groups: u32,
    /// Number of chunks that were reported as durable.
    pub reported: u64,
}

/// Asks which chunks of an open upload are durable, for consecutive groups of chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateUpload {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The random id of the upload, which proves that the caller owns it.
    pub nonce: UploadNonce,
    /// The first group to return. A group has up to 16 consecutive chunks.
    pub first: GroupIndex,
    /// Maximum number of groups on the page, up to
    /// [`LOCATE_PAGE_MAX`](crate::limit::LOCATE_PAGE_MAX).
    pub limit: u32,
}

/// The progress of consecutive groups of chunks in an open upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPage {
    /// The groups in file order, from the requested one to the last one that has storage nodes.
    pub groups: Vec<UploadGroup>,
}

/// The progress of one group of chunks in an open upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadGroup {
    /// The storage nodes that are currently assigned to the group.
    pub placement: GroupPlacement,
    /// The chunks of the group that have enough replicas, in file order.
    pub chunks: Vec<RecordedChunk>,
}

/// A chunk of an open upload that the client need not send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedChunk {
    /// The position of the chunk in its file, from zero.
    pub index: ChunkIndex,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an
    /// epoch.
    pub epoch: Epoch,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The checksum of the chunk.
    pub checksum: Digest,
}
