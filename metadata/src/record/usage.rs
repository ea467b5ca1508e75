//! The records of usage: totals for each directory's tree, and charges for items outside of it.
//!
//! The numbers are signed, because the same types hold differences. They have 128 bits, because
//! sparse files and copies can add up to more than 64.

use super::MarkedDirectories;
use derive_more::{Add, AddAssign, Neg, Sub};
use dfs_core::model::{Quota, QuotaKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Totals for everything below a directory, excluding the directory itself.
///
/// An empty directory has no record.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Add, AddAssign, Neg, Sub,
)]
pub struct TreeUsage {
    /// Number of file names. Each hard link counts.
    pub files: i128,
    /// Number of directories.
    pub directories: i128,
    /// Number of directories that are buckets, or have grants, a quota or snapshots.
    pub marked: i128,
    /// Number of names whose file has other names too.
    pub linked: i128,
    /// The size of the files in bytes. Each file counts at its first link.
    pub bytes: i128,
    /// The size of the blobs that the files use, in bytes and before redundancy. A shared blob
    /// counts for each file.
    pub stored_bytes: i128,
    /// The part of `stored_bytes` that no longer holds file data.
    pub unused_bytes: i128,
}

/// A number of bytes and files: the two quantities that quotas limit.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Add, AddAssign, Neg, Sub,
)]
pub struct Amount {
    /// Stored bytes, before redundancy.
    pub bytes: i128,
    /// Files and directories.
    pub files: i128,
}

/// The usage that counts for a directory but is outside its tree: uploads, nameless files and
/// trash.
///
/// Each upload, held file and trash item records the directories that it charged, and later refunds
/// the same ones. Moves therefore never change charges.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Add, AddAssign, Neg, Sub,
)]
pub struct Charges {
    /// The reservations of open uploads.
    pub reserved: Amount,
    /// Deleted files that a session still holds open, and the older versions, delete markers,
    /// multipart uploads and parts in buckets. They count against the quota.
    pub held: Amount,
    /// The trash items that can be purged.
    pub trash: Amount,
    /// The trash items that are purged but not yet freed.
    pub purged: Amount,
}

/// A directory's usage outside its tree. The record exists while any remains, even after the
/// directory is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargeRecord {
    /// The current totals.
    pub charges: Charges,
    /// A lower bound on the sequence numbers of the directory's purgeable trash items.
    pub first_trash: u64,
}

/// The oldest items of a directory's trash, sorted into those that its quota spares and the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortedTrash {
    /// The purgeable items with a lower sequence number are sorted.
    pub end: u64,
    /// The total of the spared items.
    pub spared: Amount,
    /// The totals of the others, by the user who wrote them. Empty queues are not stored.
    pub queues: BTreeMap<String, Amount>,
}

/// The trash beyond a directory's bound, which counts for its writers until it is freed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overdraft {
    /// The bytes that count for each user. Zero is not stored.
    pub by_user: BTreeMap<String, u64>,
    /// The directory's marked ancestors when its overdraft began. Their `bytes_below` include it.
    pub ancestors: MarkedDirectories,
    /// The overdrafts of the directories below this one, in bytes.
    pub bytes_below: u64,
}

impl Overdraft {
    /// Returns the overdraft of the directory itself, in bytes.
    pub fn own_bytes(&self) -> u64 {
        self.by_user.values().sum()
    }

    /// Returns the bytes that do not count against the directory's bound.
    pub fn covered_bytes(&self) -> u64 {
        self.own_bytes() + self.bytes_below
    }
}

/// The usage that an open upload counts against limits, as of its client's last request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadCharge {
    /// The larger of the announced and the reported size. The upload reserves these bytes and one
    /// file.
    pub reserved_bytes: u64,
    /// The size of the chunks that are placed but not yet reported, in bytes. They are charged to
    /// the user.
    pub unreported_bytes: u64,
    /// The amount that the commit will free by replacing a file. Only this upload's quota checks
    /// subtract it.
    pub credit: Amount,
}

/// Records that a directory counts against a user's quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRecord {
    /// The user.
    pub user: String,
    /// The combined limits for all of the user's directories.
    pub quota: Quota,
}

impl TreeUsage {
    /// The usage of each additional hard link to a file.
    pub const FURTHER_LINK: TreeUsage = TreeUsage {
        files: 1,
        directories: 0,
        marked: 0,
        linked: 1,
        bytes: 0,
        stored_bytes: 0,
        unused_bytes: 0,
    };

    /// Returns the part that quotas limit.
    pub fn amount(&self) -> Amount {
        Amount {
            bytes: self.stored_bytes - self.unused_bytes,
            files: self.files + self.directories,
        }
    }
}

impl Charges {
    /// Returns the bytes of the files and versions that have no name.
    pub fn discarded_bytes(&self) -> i128 {
        (self.held + self.trash + self.purged).bytes
    }
}

impl Amount {
    /// Returns the amount of one file with this many stored bytes.
    pub fn file(bytes: u64) -> Amount {
        Amount { bytes: bytes.into(), files: 1 }
    }

    /// Returns the bytes or the files.
    pub fn of(&self, kind: QuotaKind) -> i128 {
        match kind {
            QuotaKind::Bytes => self.bytes,
            QuotaKind::Files => self.files,
        }
    }
}

/// Clamps a total to the range of `u64`, for use in a reply.
pub fn saturated(sum: i128) -> u64 {
    u64::try_from(sum.max(0)).unwrap_or(u64::MAX)
}
