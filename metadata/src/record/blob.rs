//! The records of blobs and uploads.
//!
//! A blob is the bytes of one upload. It is immutable and independent of file names.

use super::{MarkedDirectories, UploadCharge, VersionId};
use crate::table::Record;
use dfs_core::limit::{CHUNKS_PER_GROUP, GROUPS_AHEAD_MAX};
use dfs_core::placement::class::{ClassPreference, DiskClass};
use dfs_core::placement::erasure::{GroupShape, coded_bytes};
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkIndex, CommitNumber, GroupIndex, UploadNonce};
use dfs_core::types::name::FileName;
use dfs_core::types::time::{ClusterTime, FileTime};
use dfs_core::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// The record of a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRecord {
    /// The random part of the [`BlobId`].
    pub random: u64,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The blob's redundancy, which is at least that of every file that uses it.
    pub redundancy: Redundancy,
    /// The disks that the blob should be stored on.
    pub preference: ClassPreference,
    /// The blob's lifecycle stage.
    pub state: BlobState,
}

/// The lifecycle stages of a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobState {
    /// The chunks are being uploaded.
    Open(OpenBlob),
    /// The blob is complete, and at least one version uses it.
    Stored {
        /// The size of the blob in bytes.
        length: u64,
        /// A version that uses the blob, at first the one that it was committed to. The `USES`
        /// table lists the others.
        first_user: Option<VersionId>,
    },
    /// A metadata recovery closed the upload. Its chunks are kept, because it may have been
    /// committed after the recovered state was saved.
    Abandoned,
    /// The blob has no references, and is in the queue of freed blobs.
    Freed {
        /// The blob's position in the queue.
        position: u64,
    },
}

/// A blob that is not committed yet. It counts its reported chunks, so that a commit need not read
/// them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenBlob {
    /// The random id of the upload. Only its owner knows this id.
    pub nonce: UploadNonce,
    /// When the upload last made progress, in cluster time.
    pub progress: ClusterTime,
    /// Number of chunk groups that have a placement. These are the blob's first groups.
    pub groups: u32,
    /// Number of chunks that were reported as durable.
    pub reported: u64,
    /// The highest position of a reported chunk.
    pub highest: Option<ChunkIndex>,
    /// The reported chunk that is shorter than the chunk size, if there is one.
    pub short: Option<ShortChunk>,
    /// The value of [`Counters::losses`](super::Counters::losses) when the upload was opened. If
    /// the counter is unchanged, no reported replica was lost.
    pub losses: u64,
}

/// The owner, target and charges of an open upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRecord {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The user who opened the upload. No other user can continue or resume it.
    pub user: String,
    /// The target's full path when the upload was opened.
    pub name: FileName,
    /// The size of the source in bytes, if it was known when the upload was opened.
    pub size_hint: Option<u64>,
    /// The modification time of the source file; absent if the upload cannot be resumed.
    pub source_time: Option<FileTime>,
    /// True if a gateway opened the upload, which then lasts for only one S3 request.
    pub is_signed: bool,
    /// The target's ancestors with grants, quotas and so on, when the upload was opened.
    pub marked: MarkedDirectories,
    /// The amounts that the upload counts against directory quotas and its user's limits.
    pub charge: UploadCharge,
    /// The extents that the client has sent ahead of its commit, if any.
    pub map: Option<ExtentMap>,
}

/// The extents of an open upload. They are rows of a version that no file has yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentMap {
    /// The number of that version.
    pub version: CommitNumber,
    /// Number of extents.
    pub count: u64,
    /// The total length of the extents, in bytes.
    pub data_bytes: u64,
    /// The file offset at which the last extent ends.
    pub end: u64,
}

/// An entry in the queue of blobs that have no references any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreedBlob {
    /// The id of the blob.
    pub blob: BlobId,
    /// Number of group records that remain. Storage nodes delete the chunks once all are removed.
    pub groups: u32,
    /// Number of uploaded bytes.
    pub bytes: u64,
}

/// The last chunk of a blob, if it is shorter than the chunk size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortChunk {
    /// The position of the chunk in its blob, from zero.
    pub index: ChunkIndex,
    /// The length of the chunk in bytes.
    pub length: u32,
}

impl OpenBlob {
    /// Returns the length of a reported chunk in bytes.
    pub fn chunk_length(&self, index: ChunkIndex, chunk_size: ChunkSize) -> u32 {
        match self.short {
            Some(short) if short.index == index => short.length,
            _ => chunk_size.bytes(),
        }
    }

    /// Returns the maximum number of groups that can have a placement.
    ///
    /// These are all groups up to the last reported chunk, plus [`GROUPS_AHEAD_MAX`]. This bounds
    /// the number of unused groups that a commit has to delete.
    pub fn groups_max(&self) -> u32 {
        let started_groups = self.highest.map_or(0, |highest| highest.group().0 + 1);
        started_groups.saturating_add(GROUPS_AHEAD_MAX)
    }
}

/// Returns the number of groups that `chunks` chunks form.
pub fn group_count(chunks: u64) -> u64 {
    chunks.div_ceil(u64::from(CHUNKS_PER_GROUP))
}

impl BlobRecord {
    /// Returns the id of this blob, whose number is `number`.
    pub fn id(&self, number: BlobNumber) -> BlobId {
        BlobId { number, random: self.random }
    }

    /// Returns the number of replicas that each chunk should have.
    pub fn copies(&self) -> u8 {
        self.redundancy.copies()
    }

    /// Returns the class of disks that the blob belongs on. It counts as large unless it is stored.
    pub fn class(&self) -> DiskClass {
        self.preference.class_for(self.length())
    }

    /// Returns the size of the blob in bytes, if it is stored.
    pub fn length(&self) -> Option<u64> {
        if let BlobState::Stored { length, .. } = self.state { Some(length) } else { None }
    }

    /// Returns the number of groups of a stored blob, and otherwise zero.
    pub fn groups(&self) -> u32 {
        let chunks = self.chunk_size.chunk_count(self.length().unwrap_or(0));
        u32::try_from(group_count(chunks)).unwrap_or(u32::MAX)
    }

    /// Returns a group's stripe shape, if the blob is stored and erasure coding saves enough space.
    pub fn coded_shape(&self, index: GroupIndex) -> Option<GroupShape> {
        let bytes = self.length()?;
        if coded_bytes(bytes, self.chunk_size, self.copies()).is_err() {
            return None;
        }

        let shape = GroupShape::of(bytes, self.chunk_size, index);
        shape.is_sound().then_some(shape)
    }

    /// Returns the length of a reported chunk in bytes.
    ///
    /// For an abandoned or freed blob, returns the full chunk size.
    pub fn chunk_length(&self, index: ChunkIndex) -> u32 {
        match &self.state {
            BlobState::Open(open) => open.chunk_length(index, self.chunk_size),
            BlobState::Stored { length, .. } => {
                self.chunk_size.chunk_length(*length, u64::from(index.0))
            }
            BlobState::Abandoned | BlobState::Freed { .. } => self.chunk_size.bytes(),
        }
    }
}

impl Record for BlobRecord {
    /// Returns false if an open upload has placed more chunk groups than it may.
    fn is_sound(&self) -> bool {
        match &self.state {
            BlobState::Open(open) => open.groups <= open.groups_max(),
            _ => true,
        }
    }
}
