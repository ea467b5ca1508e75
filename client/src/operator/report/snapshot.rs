//! The reports about snapshots.

use super::rfc3339;
use dfs_core::wire::metadata::{
    Difference, DifferenceKind, RootInfo, SnapshotAuthor, SnapshotInfo,
};
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt;

/// A directory with snapshots or a schedule.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SnapshotRootReport {
    /// The directory's full path, or `/`.
    pub directory: String,
    /// Number of hourly snapshots that the schedule keeps.
    pub hourly: u16,
    /// Number of daily snapshots that the schedule keeps.
    pub daily: u16,
    /// Number of weekly snapshots that the schedule keeps.
    pub weekly: u16,
    /// Number of monthly snapshots that the schedule keeps.
    pub monthly: u16,
    /// The bytes that only snapshots still use, before replication. Quotas do not count them.
    pub kept_bytes: u64,
    /// The directory's snapshots, oldest first.
    pub snapshots: Vec<SnapshotReport>,
}

/// A snapshot.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SnapshotReport {
    /// The snapshot's name.
    pub name: String,
    /// A unique decimal id. A later snapshot with the same name gets a different one.
    pub id: String,
    /// When the snapshot was taken, as in RFC 3339.
    pub time: String,
    /// The user who took the snapshot; null for a scheduled snapshot.
    pub by: Option<String>,
    /// True if the snapshot cannot be deleted until an administrator releases it.
    pub held: bool,
    /// Number of files in the snapshot. Each hard link counts separately.
    pub files: u64,
    /// The total size of the snapshot's files.
    pub size_bytes: u64,
}

/// One difference between two states of a directory.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DifferenceReport {
    /// `+` for an added name, `-` for a removed one, `M` for modified bytes or attributes, and `R`
    /// for a move.
    pub change: &'static str,
    /// The path relative to the compared directory, which itself is `./`.
    ///
    /// The path of a directory ends with a slash.
    pub name: String,
    /// The name before a move; otherwise null.
    pub from: Option<String>,
}

impl SnapshotRootReport {
    /// Describes a directory with these snapshots.
    #[must_use]
    pub fn new(
        RootInfo { directory, schedule, kept_bytes, .. }: &RootInfo,
        snapshots: &[SnapshotInfo],
    ) -> SnapshotRootReport {
        SnapshotRootReport {
            directory: directory.or_root().to_string(),
            hourly: schedule.hourly,
            daily: schedule.daily,
            weekly: schedule.weekly,
            monthly: schedule.monthly,
            kept_bytes: *kept_bytes,
            snapshots: snapshots.iter().cloned().map(Into::into).collect(),
        }
    }
}

impl From<SnapshotInfo> for SnapshotReport {
    fn from(
        SnapshotInfo { id, name, time, author, is_held, files, bytes, .. }: SnapshotInfo,
    ) -> SnapshotReport {
        let by = match author {
            SnapshotAuthor::Schedule => None,
            SnapshotAuthor::Administrator(user)
            | SnapshotAuthor::User(user)
            | SnapshotAuthor::Mirror(user) => Some(user),
        };
        SnapshotReport {
            name,
            id: id.to_string(),
            time: rfc3339(time),
            by,
            held: is_held,
            files,
            size_bytes: bytes,
        }
    }
}

impl From<Difference> for DifferenceReport {
    fn from(Difference { name, kind, .. }: Difference) -> DifferenceReport {
        let (change, from) = match kind {
            DifferenceKind::Added => ("+", None),
            DifferenceKind::Removed => ("-", None),
            DifferenceKind::Modified => ("M", None),
            DifferenceKind::Renamed(from) => ("R", Some(from.to_string())),
        };

        let name = if name.is_empty() { "./".to_owned() } else { name.to_string() };
        DifferenceReport { change, name, from }
    }
}

/// Formats one line, like zfs-diff(8).
impl fmt::Display for DifferenceReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.from {
            Some(from) => write!(f, "{}\t{from} -> {}", self.change, self.name),
            None => write!(f, "{}\t{}", self.change, self.name),
        }
    }
}
