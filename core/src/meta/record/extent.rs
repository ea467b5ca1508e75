//! The records of extents: where the bytes of a version are, and where they were before recent changes.

use super::TrashKey;
use crate::id::{BlobNumber, CommitNumber, InodeId};
use crate::limit::RANGE_BYTES;
use crate::meta::table::{Key, Record};
use crate::range::FileSpan;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Takes the place of the number of a range, for a displaced extent that is in more than one.
pub const SEVERAL_RANGES: u64 = u64::MAX;

/// Consecutive bytes of a version that are consecutive in one blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRecord {
    /// The position of the bytes in the file. It can reach over any number of ranges.
    pub span: FileSpan,
    /// The blob that has the bytes.
    pub blob: BlobNumber,
    /// Offset of the first byte in that blob.
    pub from: u64,
    /// The commit that has added these bytes to the version. It can be a merge.
    pub commit: CommitNumber,
}

/// How much of a blob a version uses. Bytes that it has in two places count twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobShare {
    /// The bytes in its extents.
    pub current: u64,
    /// The bytes in its displaced extents.
    pub displaced: u64,
}

/// Identifies an edit in place, an append or a merge. The changes of one revision are ordered from the last to the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChangeId {
    /// The changed file.
    pub inode: InodeId,
    /// The revision that it had before.
    pub before: CommitNumber,
    /// The commit that has made the change.
    pub commit: Reverse<CommitNumber>,
}

/// A change of a version that readers can still undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// The commit that has created the version.
    pub version: CommitNumber,
    /// The ranges in which it has displaced extents. See [`ExtentRecord::displaced_in`].
    pub ranges: Vec<u64>,
    /// The item of the trash with which it is removed.
    pub trash: TrashKey,
    /// The user who has made the change.
    pub user: String,
    /// The size of the blobs that the file has stopped using with it, in bytes. They count for that user until it expires.
    pub unused_bytes: u64,
}

impl ExtentRecord {
    /// Returns the part of this extent that is in `span`.
    pub fn within(&self, span: FileSpan) -> Option<ExtentRecord> {
        let part = self.span.overlap(span)?;
        Some(ExtentRecord { span: part, from: self.from + (part.offset - self.span.offset), ..*self })
    }

    /// Returns the range whose limit this extent counts against: that of its last byte.
    pub fn counted_in(&self) -> u64 {
        (self.span.end() - 1) / RANGE_BYTES
    }

    /// Returns the range under which this extent is kept when it is displaced, or [`SEVERAL_RANGES`].
    pub fn displaced_in(&self) -> u64 {
        if self.span.offset / RANGE_BYTES == self.counted_in() { self.counted_in() } else { SEVERAL_RANGES }
    }
}

impl Record for ExtentRecord {
    const VERSION: u8 = 1;

    fn is_sound(&self) -> bool {
        self.span.length > 0 && self.from.max(self.span.offset).checked_add(self.span.length).is_some()
    }
}

impl Key for ChangeId {
    fn write(&self, key: &mut Vec<u8>) {
        (self.inode, self.before, self.commit).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<ChangeId> {
        Key::read(key).map(|(inode, before, commit)| ChangeId { inode, before, commit })
    }
}
