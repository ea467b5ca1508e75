//! The records of watches, and of the feeds of the paths that they watch.

use super::MarkedDirectories;
use dfs_core::model::{FeedEvent, Initiator};
use dfs_core::types::id::{CommitNumber, MountId};
use dfs_core::types::time::{ClusterTime, Timestamp, WallTime};
use serde::{Deserialize, Serialize};

/// Sums over all feeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedTotals {
    /// Number of watched paths.
    pub watched: u64,
    /// Number of [`OpenWrite`] records.
    pub open_writes: u64,
    /// The size of all feeds in bytes.
    pub bytes: u64,
}

impl FeedTotals {
    /// Returns true if changes of files need no attention at all.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.watched == 0 && self.open_writes == 0
    }
}

/// One reason to record the changes below a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRecord {
    /// The lowest position of an event that happened during the watch.
    pub first: CommitNumber,
    /// When the watch ends, unless it lasts.
    pub until: Option<ClusterTime>,
}

/// The queue of a path's events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRecord {
    /// Number of watches. Without one, the rows only await deletion.
    pub watches: u64,
    /// The position from which no event is missing.
    pub first: CommitNumber,
    /// The time from which no event is missing.
    pub since: WallTime,
    /// A lower bound on the positions of the rows, so that no scan passes the deleted ones.
    pub stored_from: CommitNumber,
    /// The size of the rows in bytes.
    pub bytes: u64,
    /// How many other watches its user had when it began. The lowest counts; the cluster has 0.
    pub rank: u64,
}

/// An event in a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRow {
    /// When the event happened.
    pub at: Timestamp,
    /// The event.
    pub event: FeedEvent,
    /// The directories whose grants decide who sees the event's path.
    pub marked: MarkedDirectories,
    /// The same for the path before a rename.
    pub marked_before: MarkedDirectories,
}

impl FeedRow {
    /// Returns the row of an event that has no path.
    #[must_use]
    pub fn new(at: Timestamp, event: FeedEvent) -> FeedRow {
        let marked = MarkedDirectories::default();
        FeedRow { at, event, marked_before: marked.clone(), marked }
    }
}

/// A file that has changed, and that its writer still has open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenWrite {
    /// The latest writer.
    pub by: Initiator,
    /// Its mount.
    pub mount: Option<MountId>,
    /// True if the writer has created the file.
    pub is_new: bool,
    /// True if the file has changed since the last event about it.
    pub has_changed: bool,
    /// When the writing began, or the last event said that it goes on.
    pub announced_at: ClusterTime,
    /// When the mount last committed or reported the file.
    pub seen_at: ClusterTime,
}
