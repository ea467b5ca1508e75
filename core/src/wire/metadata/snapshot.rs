//! Read-only requests about snapshots.
//!
//! Files in a snapshot are read either by id, or by a path below
//! [`SNAPSHOTS_DIRECTORY`](super::SNAPSHOTS_DIRECTORY).

use super::{FileTarget, SnapshotSchedule};
use crate::types::id::{CommitNumber, InodeId, Revision};
use crate::types::name::{FileName, NameBytes};
use serde::{Deserialize, Serialize};

/// Lists a page of the directories with snapshots that the caller can see, ordered by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRoots {
    /// [`RootPage::next`] of the previous page.
    pub after: Option<InodeId>,
}

/// The reply to [`ListRoots`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootPage {
    /// The directories.
    pub roots: Vec<RootInfo>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<InodeId>,
}

/// A directory with snapshots or a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootInfo {
    /// The id of the directory.
    pub inode: InodeId,
    /// The directory's full path; empty for the root of the tree.
    pub directory: NameBytes,
    /// The directory's snapshot schedule.
    pub schedule: SnapshotSchedule,
    /// The size of the blobs that only snapshots still use, in bytes and before redundancy.
    pub kept_bytes: u64,
    /// True if the directory takes part in a mirror.
    pub has_mirror: bool,
}

/// Lists a page of a directory's snapshots, oldest first. An empty page ends the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListSnapshots {
    /// The directory.
    pub directory: FileTarget,
    /// The last snapshot of the previous page.
    pub after: Option<CommitNumber>,
}

/// Looks up a file or directory in a snapshot for reading, starting from an inode id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenInSnapshot {
    /// Where the lookup starts, as returned by
    /// [`ListEntry::in_snapshot`](super::ListEntry::in_snapshot).
    pub start: Revision,
    /// A path relative to `start`; absent to open `start` itself.
    pub name: Option<FileName>,
}

/// Lists a page of the entries of a directory in a snapshot, given by its inode id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListInSnapshot {
    /// The directory to list, as returned by
    /// [`ListEntry::in_snapshot`](super::ListEntry::in_snapshot).
    pub directory: Revision,
    /// Lists only entries after this one.
    pub after: Option<NameBytes>,
    /// Maximum number of entries on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// Lists a page of the differences between a snapshot and a later state.
///
/// The order is unspecified. The cost depends only on the amount of change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffSnapshots {
    /// The directory.
    pub directory: FileTarget,
    /// The name of the earlier snapshot.
    pub from: String,
    /// The name of the later snapshot. If absent, the live directory is used, which can change
    /// between pages.
    pub to: Option<String>,
    /// [`DiffPage::next`] of the previous page.
    pub after: Option<DiffCursor>,
}

/// Where a comparison continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffCursor {
    /// The key of the last row that was read.
    pub row: Vec<u8>,
    /// How many of the directory's snapshots had been deleted when the first page was read.
    pub deletions: u64,
}

/// The reply to [`DiffSnapshots`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffPage {
    /// The differences. A page can be empty although more differences follow.
    pub differences: Vec<Difference>,
    /// Where the next page begins; absent after the last page.
    pub next: Option<DiffCursor>,
}

/// One difference between two states of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Difference {
    /// The entry's path in the later state, or in the earlier state if it was removed.
    ///
    /// The path is relative to the compared directory, and empty for that directory itself. A
    /// subdirectory's path ends with a slash.
    pub name: NameBytes,
    /// How the entry changed.
    pub kind: DifferenceKind,
    /// The file or directory.
    pub inode: InodeId,
}

/// How a directory entry changed between two states.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DifferenceKind {
    /// The name was removed, or now belongs to another file.
    Removed,
    /// The name was added.
    Added,
    /// The entry was renamed. Contains the old path, which was its only name.
    Renamed(NameBytes),
    /// The entry's contents or attributes changed.
    Modified,
}
