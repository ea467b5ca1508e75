//! Requests about snapshots that change nothing. Their files are read by name, below
//! [`SNAPSHOTS_DIRECTORY`](super::SNAPSHOTS_DIRECTORY), or by id.

use super::{FileTarget, SnapshotSchedule};
use crate::id::{CommitNumber, InodeId, Revision};
use crate::name::{FileName, NameBytes};
use serde::{Deserialize, Serialize};

/// Lists the next directories with snapshots that the caller can see, by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRoots {
    /// [`RootPage::next`] of the page before.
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
    /// Its id.
    pub inode: InodeId,
    /// Its whole name; empty for the root of the tree.
    pub directory: NameBytes,
    /// Its schedule.
    pub schedule: SnapshotSchedule,
    /// The size of the blobs that nothing but snapshots keeps, in bytes and before redundancy.
    pub kept_bytes: u64,
    /// True if it has a role in a mirror.
    pub has_mirror: bool,
}

/// Lists the next snapshots of a directory, the oldest first. The reply is empty if there are no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListSnapshots {
    /// The directory.
    pub directory: FileTarget,
    /// The last snapshot of the page before.
    pub after: Option<CommitNumber>,
}

/// Like [`OpenEntry`](super::OpenEntry), for a client that names files and directories in a snapshot by their ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenInSnapshot {
    /// A result of [`ListEntry::in_snapshot`](super::ListEntry::in_snapshot).
    pub start: Revision,
    /// A name below that directory; absent for the file or directory itself.
    pub name: Option<FileName>,
}

/// Like [`ListLevel`](super::ListLevel), for a client that names directories in a snapshot by their ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListInSnapshot {
    /// A result of [`ListEntry::in_snapshot`](super::ListEntry::in_snapshot).
    pub directory: Revision,
    /// Lists only entries after this one.
    pub after: Option<NameBytes>,
    /// Maximum number of entries on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// Lists the next differences between a snapshot and a later state, in no order. The cost depends only on what has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffSnapshots {
    /// The directory.
    pub directory: FileTarget,
    /// The name of the earlier snapshot.
    pub from: String,
    /// The name of the later snapshot; absent for the directory as it is now. That can change between two pages.
    pub to: Option<String>,
    /// [`DiffPage::next`] of the page before.
    pub after: Option<DiffCursor>,
}

/// Where a comparison continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffCursor {
    /// The key of the last row that was read.
    pub row: Vec<u8>,
    /// How many snapshots of the directory had been deleted at the first page.
    pub deletions: u64,
}

/// The reply to [`DiffSnapshots`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffPage {
    /// It can be empty although later pages are not.
    pub differences: Vec<Difference>,
    /// Absent after the last page.
    pub next: Option<DiffCursor>,
}

/// One difference between two states of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Difference {
    /// The name below the directory: the later one, unless it was removed. That of a directory ends with a slash, and that of the
    /// directory itself is empty.
    pub name: NameBytes,
    /// What has happened.
    pub kind: DifferenceKind,
    /// The file or directory.
    pub inode: InodeId,
}

/// What has happened to a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DifferenceKind {
    /// It was removed, or given to another file.
    Removed,
    /// It was added.
    Added,
    /// Its file or directory had this name before, as its only one.
    Renamed(NameBytes),
    /// Its bytes or its attributes have changed.
    Modified,
}
