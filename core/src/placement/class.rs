//! Classes of disks: which blobs belong on SSDs, and which on HDDs. See docs/internals/repair.md.
//!
//! A class is only a preference. It ranks the disks that are equally good for a chunk's spread over
//! failure domains, and it never excludes a disk.
//!
//! The planners see a disk's class as an `Option`, which is `None` if the cluster has only one
//! class. All disks then have the same rank.
//!
//! The thresholds of free space are far enough apart that data does not move back and forth:
//!
//! | free | what changes |
//! |---|---|
//! | below 2 % | new replicas spill to the other class |
//! | below 5 % | spilled replicas stop returning |
//! | from 10 % | spilled replicas return again |
//! | below 20 % | an SSD is the last choice for data that belongs on HDDs |

use crate::limit::SMALL_FILE_BYTES_MAX;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString};

/// New replicas spill to the other class once less than this percentage of a disk is free.
const SPILL_BELOW_PERCENT: u64 = 2;
/// Replicas return to a disk of their class while at least this percentage of it is free.
pub const RETURN_UNTIL_PERCENT: u64 = 5;
/// A disk that was too full for returning replicas takes them again with this percentage free.
pub const RETURN_FROM_PERCENT: u64 = 10;
/// The percentage of an SSD that is reserved for data that belongs on SSDs.
const RESERVE_PERCENT: u64 = 20;
/// A smaller disk counts as this large, so that a group of chunks fits between two thresholds.
const SIZE_BYTES_MIN: u64 = 3200 << 20;

const _: () = assert!(
    SPILL_BELOW_PERCENT < RETURN_UNTIL_PERCENT
        && RETURN_UNTIL_PERCENT < RETURN_FROM_PERCENT
        && RETURN_FROM_PERCENT < RESERVE_PERCENT
);

/// Whether seeks are expensive on a disk.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    Display,
    EnumString,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum DiskClass {
    /// The disk serves many reads at once.
    #[default]
    Ssd,
    /// The disk has one head, and should get few, long reads.
    Hdd,
}

impl DiskClass {
    /// Both classes, in the order of their numbers.
    pub const ALL: [DiskClass; 2] = [DiskClass::Ssd, DiskClass::Hdd];

    /// Returns the other class.
    #[must_use]
    pub fn other(self) -> DiskClass {
        match self {
            DiskClass::Ssd => DiskClass::Hdd,
            DiskClass::Hdd => DiskClass::Ssd,
        }
    }

    /// Returns the name for several disks of this class in a sentence.
    #[must_use]
    pub fn plural(self) -> &'static str {
        match self {
            DiskClass::Ssd => "SSDs",
            DiskClass::Hdd => "HDDs",
        }
    }

    /// Returns true if both classes occur among `disks`.
    pub fn are_mixed(disks: impl IntoIterator<Item = DiskClass>) -> bool {
        let mut disks = disks.into_iter();
        disks.next().is_some_and(|first| disks.any(|class| class != first))
    }
}

/// The class of disks that a blob should be stored on.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Display, EnumString,
)]
#[strum(serialize_all = "lowercase")]
pub enum ClassPreference {
    /// SSDs for a blob of up to [`SMALL_FILE_BYTES_MAX`], and HDDs for a larger one.
    #[default]
    Auto,
    /// SSDs, whatever the size.
    Ssd,
    /// HDDs, whatever the size.
    Hdd,
}

impl ClassPreference {
    /// Returns the class that does not depend on the size, if there is one.
    #[must_use]
    pub fn fixed_class(self) -> Option<DiskClass> {
        match self {
            ClassPreference::Auto => None,
            ClassPreference::Ssd => Some(DiskClass::Ssd),
            ClassPreference::Hdd => Some(DiskClass::Hdd),
        }
    }

    /// Returns the class for a blob of `bytes`. A blob of unknown size counts as large.
    #[must_use]
    pub fn class_for(self, bytes: Option<u64>) -> DiskClass {
        let is_small = bytes.is_some_and(|bytes| bytes <= SMALL_FILE_BYTES_MAX.into());
        self.fixed_class().unwrap_or(if is_small { DiskClass::Ssd } else { DiskClass::Hdd })
    }
}

/// How well a disk suits a new replica, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassRank {
    /// The disk has the replica's class, or the cluster has only one class.
    Preferred,
    /// The disk has the other class.
    Spill,
    /// The disk is nearly full.
    NearlyFull,
    /// The replica belongs on an HDD, and would use the reserve of an SSD.
    Reserve,
}

impl ClassRank {
    /// Ranks a disk of the class `disk` for a replica that belongs on `wanted`.
    #[must_use]
    pub fn of(wanted: DiskClass, disk: Option<DiskClass>, space: FreeShare) -> ClassRank {
        match disk {
            None => ClassRank::Preferred,
            Some(DiskClass::Ssd) if wanted == DiskClass::Hdd && !space.reaches(RESERVE_PERCENT) => {
                ClassRank::Reserve
            }
            Some(_) if !space.reaches(SPILL_BELOW_PERCENT) => ClassRank::NearlyFull,
            Some(class) if class == wanted => ClassRank::Preferred,
            Some(_) => ClassRank::Spill,
        }
    }

    /// Returns the worst rank that a new replica takes instead of waiting for a better, busy disk.
    ///
    /// The chunk has `live` of its `wanted` replicas. A drain or a conversion waits for the class.
    /// A repair does not, and it uses a reserve too if one more failure would lose the chunk.
    #[must_use]
    pub fn accepted_at_once(live: u32, wanted: u8) -> ClassRank {
        if live >= wanted.into() {
            ClassRank::Preferred
        } else if live >= 2 {
            ClassRank::NearlyFull
        } else {
            ClassRank::Reserve
        }
    }
}

/// The free part of the space that a disk has for chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeShare {
    /// The bytes that chunks occupy.
    pub used_bytes: u64,
    /// The bytes that are free for chunks.
    pub free_bytes: u64,
}

impl FreeShare {
    /// Returns true if at least `percent` of the disk are free.
    #[must_use]
    pub fn reaches(self, percent: u64) -> bool {
        let size_bytes = self.used_bytes.saturating_add(self.free_bytes).max(SIZE_BYTES_MIN);
        self.free_bytes >= size_bytes / 100 * percent
    }
}
