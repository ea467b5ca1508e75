//! The records of usage: sums over the tree of each directory, and charges for what is outside of the tree.
//!
//! The numbers are signed, because the same types hold differences. They have 128 bits, because sparse files and copies can
//! add up to more than 64.

use crate::format::Added;
use crate::model::{Quota, QuotaKind};
use serde::{Deserialize, Serialize};
use std::ops::{Add, AddAssign, Neg, Sub};

/// Sums over everything below a directory, without the directory itself. It is stored only if the directory has entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeUsage {
    /// Number of names of files.
    pub files: i128,
    /// Number of directories.
    pub directories: i128,
    /// Number of marked directories.
    pub marked: i128,
    /// Number of names whose file has other names too.
    pub linked: i128,
    /// The size of the files in bytes. Each file counts at its first link.
    pub bytes: i128,
    /// The size of the blobs that these files use, in bytes and before redundancy. A shared blob counts for each file.
    pub stored_bytes: i128,
    /// The part of `stored_bytes` that exceeds the data of its file.
    pub unused_bytes: Added<2, i128>,
}

/// An amount of what quotas limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// Stored bytes, before redundancy.
    pub bytes: i128,
    /// Files and directories.
    pub files: i128,
}

/// What is outside of the tree and belongs to a marked directory.
///
/// Each upload, held file and item of the trash stores the directories that it has charged, and gives back exactly that.
/// So a move changes no charges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charges {
    /// The reservations of open uploads.
    pub reserved: Amount,
    /// Files without a name that only a session keeps, and the older versions, delete markers, multipart uploads and parts in
    /// buckets. They count as used.
    pub held: Amount,
    /// The items of the trash that can be purged.
    pub trash: Amount,
    /// The items of the trash that are purged, and not freed yet.
    pub purged: Amount,
}

/// The charges of a marked directory. It is stored only if there are any, and can outlast the directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargeRecord {
    /// The sums.
    pub charges: Charges,
    /// No item of [`Charges::trash`] has a lower number.
    pub first_trash: u64,
}

/// What an open upload has charged at the last request of its client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadCharge {
    /// The larger of its announced and its reported bytes. It reserves these and one file.
    pub reserved_bytes: u64,
    /// The size of the chunks that have storage nodes and are not reported, in bytes. They count for its user.
    pub unreported_bytes: u64,
    /// What the commit can give back, because it replaces a file. Only the quota checks of this upload subtract it.
    pub credit: Amount,
}

/// Says that a directory counts against the quota of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRecord {
    /// The user.
    pub user: String,
    /// The limits for all its directories together.
    pub quota: Quota,
}

macro_rules! arithmetic {
    ($($sums:ident { $($field:ident),+ })+) => {$(
        impl Add for $sums {
            type Output = $sums;

            fn add(self, other: $sums) -> $sums {
                $sums { $($field: self.$field + other.$field),+ }
            }
        }

        impl Sub for $sums {
            type Output = $sums;

            fn sub(self, other: $sums) -> $sums {
                $sums { $($field: self.$field - other.$field),+ }
            }
        }

        impl Neg for $sums {
            type Output = $sums;

            fn neg(self) -> $sums {
                $sums::default() - self
            }
        }

        impl AddAssign for $sums {
            fn add_assign(&mut self, other: $sums) {
                *self = *self + other;
            }
        }
    )+};
}

arithmetic! {
    TreeUsage { files, directories, marked, linked, bytes, stored_bytes, unused_bytes }
    Amount { bytes, files }
    Charges { reserved, held, trash, purged }
}

impl TreeUsage {
    /// What each name of a file after the first one adds.
    pub const FURTHER_LINK: TreeUsage =
        TreeUsage { files: 1, directories: 0, marked: 0, linked: 1, bytes: 0, stored_bytes: 0, unused_bytes: Added(0) };

    /// Returns the part that quotas limit.
    pub fn amount(&self) -> Amount {
        Amount { bytes: self.stored_bytes - *self.unused_bytes, files: self.files + self.directories }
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

/// Converts a sum for a reply. Sums beyond the range become its nearest end.
pub fn saturated(sum: i128) -> u64 {
    u64::try_from(sum.max(0)).unwrap_or(u64::MAX)
}
