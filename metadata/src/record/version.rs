//! The records of versions: the bytes of a file.
//!
//! A version is one whole blob, or a set of extents. Edits in place, appends and merges change the
//! extents, and the file keeps the version. Only a commit that replaces all bytes makes a new one.

use super::{ObjectRecord, TrashKey};
use dfs_core::model::{ExtendedAttributes, FileAttributes};
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{BlobNumber, CommitNumber, InodeId};
use dfs_core::types::time::{ClusterTime, FileTime, Timestamp};
use dfs_core::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// Identifies a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VersionId {
    /// The file that has or had the version.
    pub inode: InodeId,
    /// The commit that created the version.
    pub created: CommitNumber,
}

/// One version of a file's contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    /// The commit that created the version. This number is unique to the version, and is also its
    /// first revision, unless it was drawn earlier for an [`ExtentMap`](super::ExtentMap).
    pub created: CommitNumber,
    /// The commit that last changed the bytes.
    pub commit: CommitNumber,
    /// When the bytes last changed, by the caller's clock.
    pub committed_at: FileTime,
    /// When the bytes last changed, in cluster time.
    pub stored_at: ClusterTime,
    /// The user who last changed the bytes.
    pub user: String,
    /// The size in bytes.
    pub size: u64,
    /// The chunk size of the upload that created the version. Without an upload, it is inherited
    /// from the base version.
    pub chunk_size: ChunkSize,
    /// Whether the bytes are one blob or a set of extents.
    pub layout: VersionLayout,
    /// The version's S3 metadata, if any.
    pub object: Option<Box<ObjectRecord>>,
}

/// How a version's bytes map to blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionLayout {
    /// The version is exactly this blob.
    Whole(BlobNumber),
    /// The `EXTENTS` table maps the bytes. Bytes that no extent covers are zero.
    Extents(ExtentTotals),
}

/// Sums over the extents of a version. Overwritten extents do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentTotals {
    /// Number of extents.
    pub count: u64,
    /// The total length of the extents, in bytes.
    pub data_bytes: u64,
    /// The total size of the blobs that the extents refer to, in bytes.
    pub stored_bytes: u64,
    /// The number of merges that have replaced extents of the version.
    pub merges: u32,
}

/// A version that a newer one replaced. Its bytes never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldVersion {
    /// The replaced version.
    pub version: VersionRecord,
    /// The file's attributes when the version was replaced.
    pub attributes: FileAttributes,
    /// The redundancy that was requested for the version.
    pub redundancy: Redundancy,
    /// The trash item whose expiry removes this record.
    pub trash: TrashKey,
    /// The file's extended attributes when the version was replaced.
    pub extended: ExtendedAttributes,
}

impl VersionRecord {
    /// Returns when the version was last committed, by both clocks.
    #[must_use]
    pub fn written_at(&self) -> Timestamp {
        Timestamp { cluster: self.stored_at, wall: self.committed_at.into() }
    }

    /// Returns the id of this version of the file `inode`.
    pub fn id(&self, inode: InodeId) -> VersionId {
        VersionId { inode, created: self.created }
    }

    /// Returns the bytes that the version adds to the trash total.
    pub fn removed_bytes(&self) -> u64 {
        self.totals().stored_bytes
    }

    /// Returns the totals of the version's extents. A whole blob counts as one extent.
    pub fn totals(&self) -> ExtentTotals {
        match self.layout {
            VersionLayout::Whole(_) => {
                ExtentTotals { count: 1, data_bytes: self.size, stored_bytes: self.size, merges: 0 }
            }
            VersionLayout::Extents(totals) => totals,
        }
    }
}
