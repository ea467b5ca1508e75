//! The records of snapshots.
//!
//! Taking a snapshot copies nothing. Instead, the first later write to a row saves the old value as
//! a *past row*.

use crate::table::Key;
use dfs_core::model::{Mirror, MirrorSource, SnapshotSchedule, TargetRole};
use dfs_core::types::id::{BlobNumber, CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::{ClusterTime, FileTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// The last time that a mirror round moved a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrivalRecord {
    /// The mirror's target. No round changes what is above it.
    pub target: InodeId,
    /// The first commit after the move.
    pub next_commit: CommitNumber,
    /// The directories that were above this one before every such move.
    pub former_ancestors: BTreeSet<InodeId>,
}

/// The source directory that a directory of a mirror's target is a copy of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalRecord {
    /// The mirror's source at that time.
    pub source: MirrorSource,
    /// When that mirror was added.
    pub added: ClusterTime,
    /// The directory's id at the source.
    pub inode: InodeId,
}

impl OriginalRecord {
    /// Returns false if the record is from an earlier mirror, or from another source.
    pub(crate) fn belongs_to(&self, target: &TargetRole) -> bool {
        self.source == target.source && self.added == target.added
    }
}

/// A snapshot root: a directory with snapshots, a snapshot schedule or a mirror.
///
/// The record also exists while the directory is being prepared for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootRecord {
    /// The numbers of the root's snapshots, oldest first.
    pub snapshots: Vec<CommitNumber>,
    /// The user who enabled snapshots on the directory; absent for an administrator.
    pub user: Option<String>,
    /// How many of the root's snapshots were ever deleted.
    pub deletions: u64,
    /// When a snapshot was last created or deleted. Cached listings are validated against this
    /// time.
    pub changed: FileTime,
    /// The schedule for automatic snapshots.
    pub schedule: SnapshotSchedule,
    /// When the schedule last took a snapshot, by the leader's clock.
    pub scheduled_at: Option<WallTime>,
    /// When the schedule last took a snapshot, in cluster time.
    ///
    /// Before the first scheduled snapshot, this is when the directory became a snapshot root, was
    /// last checked for hard links, or got its schedule.
    pub since: ClusterTime,
    /// The inode at which the check for hard links resumes. Absent once the check is complete.
    pub unchecked_from: Option<InodeId>,
    /// Snapshots with this number or a higher one have the same names, bytes and attributes as the
    /// live tree.
    pub unchanged_since: CommitNumber,
    /// The root's role in a mirror, if any.
    pub mirror: Option<Mirror>,
}

/// The key of a row that snapshots preserve.
///
/// It is encoded like the live row's key, so past rows sort in the same order as live rows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PastKey {
    /// A name in a directory.
    Entry(InodeId, NameBytes),
    /// A file or directory.
    Inode(InodeId),
    /// The extent of a version that ends at this offset.
    Extent(CommitNumber, u64),
    /// How much of a blob a version uses, excluding overwritten extents.
    Share(CommitNumber, BlobNumber),
}

/// The saved value of a row.
///
/// It applies to the snapshots after the previous past row, up to and including the snapshot in its
/// key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRow {
    /// The encoded record. Absent if the row did not exist, or was outside of the root.
    pub value: Option<Vec<u8>>,
    /// The inode that the row belongs to. For a directory entry, this is the directory.
    pub owner: InodeId,
}

/// The numbers of the snapshots for which an old value of a key is saved, oldest first.
///
/// A deleted snapshot stays in the list until its saved rows have been cleaned up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastNumbers(pub Vec<CommitNumber>);

impl PastNumbers {
    /// Returns the snapshot numbers from `first` on.
    ///
    /// The snapshot `first` reads the value that is saved under the lowest of them.
    #[must_use]
    pub fn since(&self, first: CommitNumber) -> &[CommitNumber] {
        &self.0[self.0.partition_point(|number| *number < first)..]
    }

    /// Returns true if any of the numbers is in `range`.
    #[must_use]
    pub fn has_within(&self, range: Range<CommitNumber>) -> bool {
        self.since(range.start).first().is_some_and(|number| *number < range.end)
    }
}

impl RootRecord {
    /// Returns the root's state as a mirror target, if it is one.
    #[must_use]
    pub fn target(&self) -> Option<&TargetRole> {
        self.mirror.as_ref()?.target()
    }

    /// Returns the newest snapshot with a lower number than `end`.
    #[must_use]
    pub fn newest_before(&self, end: CommitNumber) -> Option<CommitNumber> {
        self.snapshots[..self.snapshots.partition_point(|number| *number < end)].last().copied()
    }
}

impl PastKey {
    /// The numbers of the tables, in the order of the variants.
    pub const TABLES: [u8; 4] = [13, 14, 17, 23];

    /// Returns the key of the live row.
    #[must_use]
    pub fn live(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(32);
        self.write(&mut key);
        key
    }
}

impl Key for PastKey {
    fn write(&self, key: &mut Vec<u8>) {
        let [entries, inodes, extents, shares] = PastKey::TABLES.map(u64::from);
        match self {
            PastKey::Entry(directory, name) => (entries, *directory, name.clone()).write(key),
            PastKey::Inode(id) => (inodes, *id).write(key),
            PastKey::Extent(version, end) => (extents, *version, *end).write(key),
            PastKey::Share(version, blob) => (shares, *version, *blob).write(key),
        }
    }

    fn read(key: &mut &[u8]) -> Option<PastKey> {
        // The first byte is the table's number. `TABLES` lists those in the order of the variants.
        let table = *key.split_off_first()?;
        Some(match PastKey::TABLES.iter().position(|number| *number == table)? {
            0 => PastKey::Entry(Key::read(key)?, Key::read(key)?),
            1 => PastKey::Inode(Key::read(key)?),
            2 => PastKey::Extent(Key::read(key)?, Key::read(key)?),
            _ => PastKey::Share(Key::read(key)?, Key::read(key)?),
        })
    }
}
