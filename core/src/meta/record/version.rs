//! The records of versions: the bytes of a file.
//!
//! A version is one whole blob, or a list of extents. Edits in place only add extents, each with its commit number. So one
//! version has the bytes of all revisions from [`VersionRecord::since`] to [`VersionRecord::commit`].

use super::TrashKey;
use crate::id::{BlobNumber, CommitNumber, InodeId};
use crate::meta::table::Record;
use crate::model::FileAttributes;
use crate::quorum::Redundancy;
use crate::range::FileSpan;
use crate::time::FileTime;
use crate::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// Identifies a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VersionId {
    /// The file that has or had the version.
    pub inode: InodeId,
    /// [`VersionRecord::created`].
    pub created: CommitNumber,
}

/// The bytes of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    /// The commit that has created the version. No other version has this number.
    pub created: CommitNumber,
    /// The first revision that it has. That is `created`, except after a merge, which makes no new revision.
    pub since: CommitNumber,
    /// The last change of its bytes.
    pub commit: CommitNumber,
    /// When that change was made, by the clock of its caller.
    pub committed_at: FileTime,
    /// The name of that caller.
    pub user: String,
    /// The size in bytes.
    pub size: u64,
    /// The chunk size of the upload that created the version, or else that of its base.
    pub chunk_size: ChunkSize,
    /// Where the bytes are.
    pub layout: VersionLayout,
}

/// Where the bytes of a version are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionLayout {
    /// The version is exactly this blob.
    Whole(BlobNumber),
    /// In the table of extents. Without any, all bytes are zero.
    Extents {
        /// Number of extents.
        count: u32,
        /// The size of all blobs that the extents refer to, in bytes.
        stored: u64,
    },
}

/// Consecutive bytes of a version. Later extents cover earlier ones, and bytes without one are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRecord {
    /// The position of the bytes in the file.
    pub span: FileSpan,
    /// The blob that has the bytes; absent for a hole.
    pub blob: Option<BlobNumber>,
    /// Offset of the first byte in that blob.
    pub from: u64,
    /// The first revision that has this extent.
    pub commit: CommitNumber,
}

/// A version that its file no longer has. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldVersion {
    /// Its bytes.
    pub version: VersionRecord,
    /// The attributes that the file had with it.
    pub attributes: FileAttributes,
    /// The redundancy that the file asked for then.
    pub redundancy: Redundancy,
    /// The item of the trash with which it is removed.
    pub trash: TrashKey,
}

impl VersionRecord {
    /// Returns the id of this version of the file `inode`.
    pub fn id(&self, inode: InodeId) -> VersionId {
        VersionId { inode, created: self.created }
    }
}

impl Record for ExtentRecord {
    const VERSION: u8 = 1;

    fn is_sound(&self) -> bool {
        self.span.length > 0 && self.from.max(self.span.offset).checked_add(self.span.length).is_some()
    }
}
