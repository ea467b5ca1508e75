//! The records of extents, which map a version's bytes to blobs, and of recent changes to them.

use super::{MarkedDirectories, TrashKey};
use crate::table::{Key, Record};
use dfs_core::format::{Added, FormatLevel};
use dfs_core::limit::RANGE_BYTES;
use dfs_core::types::id::{BlobNumber, CommitNumber, InodeId};
use dfs_core::types::range::FileSpan;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The placeholder range number for an overwritten extent that spans several file ranges.
pub const SEVERAL_RANGES: u64 = u64::MAX;

/// A contiguous part of a version that is stored contiguously in one blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRecord {
    /// The position of the bytes in the file. It can span any number of ranges.
    pub span: FileSpan,
    /// The blob that has the bytes.
    pub blob: BlobNumber,
    /// Offset of the first byte in that blob.
    pub from: u64,
    /// The commit that added this extent to the version: a write, or a merge of smaller extents.
    pub commit: CommitNumber,
}

/// How much of a blob a version uses. Bytes that appear twice in the version count twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobShare {
    /// The bytes in the version's current extents.
    pub current: u64,
    /// The bytes in overwritten extents that are still kept for readers of earlier revisions.
    pub displaced: u64,
}

/// Identifies an in-place edit, an append or a merge.
///
/// Changes to the same revision sort newest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChangeId {
    /// The changed file.
    pub inode: InodeId,
    /// The file's revision before the change.
    pub before: CommitNumber,
    /// The commit that made the change.
    pub commit: Reverse<CommitNumber>,
}

/// A recent change to a version, which readers can undo to see the earlier revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// The commit that created the version.
    pub version: CommitNumber,
    /// The file ranges under which the extents that the change overwrote are saved.
    pub ranges: Vec<u64>,
    /// The trash item whose expiry removes this record.
    pub trash: TrashKey,
    /// The user who made the change.
    pub user: String,
    /// The size of the blobs that the change left unused, in bytes. They are charged to `user`
    /// until the change expires.
    pub unused_bytes: u64,
    /// The marked directories above the file's names when it was changed. Level 4 records none.
    pub marked: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<MarkedDirectories>>,
}

impl ExtentRecord {
    /// Returns the part of this extent that is in `span`.
    pub fn within(&self, span: FileSpan) -> Option<ExtentRecord> {
        let part = self.span.overlap(span)?;
        Some(ExtentRecord {
            span: part,
            from: self.from + (part.offset - self.span.offset),
            ..*self
        })
    }

    /// Returns the number of the fixed-size file range that contains the extent's last byte.
    ///
    /// The extent counts against that range's limit on extents.
    pub fn counted_in(&self) -> u64 {
        (self.span.end() - 1) / RANGE_BYTES
    }

    /// Returns the number of the file range under which the extent is saved once it is overwritten.
    ///
    /// An extent that crosses a range boundary is saved under [`SEVERAL_RANGES`].
    pub fn displaced_in(&self) -> u64 {
        let first_range = self.span.offset / RANGE_BYTES;
        let last_range = self.counted_in();
        if first_range == last_range { last_range } else { SEVERAL_RANGES }
    }
}

impl Record for ExtentRecord {
    /// Returns true if the extent has bytes, and its end fits in a `u64` in both file and blob.
    fn is_sound(&self) -> bool {
        self.span.length > 0
            && self.from.max(self.span.offset).checked_add(self.span.length).is_some()
    }
}

impl Record for ChangeRecord {
    const LATER: &[(u8, FormatLevel)] = &[(2, FormatLevel::RELEASE_0_5)];
}

impl Key for ChangeId {
    fn write(&self, key: &mut Vec<u8>) {
        (self.inode, self.before, self.commit).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<ChangeId> {
        Key::read(key).map(|(inode, before, commit)| ChangeId { inode, before, commit })
    }
}
