//! Requests that read the feed of changes, and list watches.

use super::{FeedCursor, FeedEvent};
use crate::types::name::NameBytes;
use crate::types::time::WallTime;
use serde::{Deserialize, Serialize};

/// Where a page of the feed begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedStart {
    /// After the latest event.
    Now,
    /// At a cursor of an earlier page.
    Cursor(FeedCursor),
    /// At the first event that is not before this time.
    Time(WallTime),
}

/// Reads the recorded changes of a path, oldest first. A watch must be on its directory or above.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadFeed {
    /// A file's path, or a directory's with a trailing slash. The root's is empty.
    pub name: NameBytes,
    /// Where the page begins.
    pub start: FeedStart,
    /// Maximum number of entries, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// Like [`ReadFeed`], but starts or renews the caller's temporary watch on the directory.
///
/// If nothing follows the cursor, the leader waits up to [`FEED_WAIT`](crate::limit::FEED_WAIT).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowFeed(pub ReadFeed);

/// An event, with its place in the feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedEntry {
    /// The cursor that continues after this entry.
    pub next: FeedCursor,
    /// When the cluster stored the change. For a gap, when the gap ends.
    pub at: WallTime,
    /// The event.
    pub event: FeedEvent,
}

/// One page of the feed. It can be empty although more follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    /// The entries, oldest first.
    pub entries: Vec<FeedEntry>,
    /// The cursor that continues after this page.
    pub next: FeedCursor,
    /// False if the page reaches the present.
    pub more: bool,
}

/// Lists a page of the caller's lasting watches, or of everybody's for an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListWatches {
    /// The user and the directory of the previous page's last watch. An empty page ends the list.
    pub after: Option<(String, NameBytes)>,
}

/// A lasting watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchInfo {
    /// The user who keeps it.
    pub user: String,
    /// The directory's path with a trailing slash, or empty for the root.
    pub directory: NameBytes,
    /// The time from which the directory's feed has all events.
    pub since: WallTime,
    /// The size of these events in bytes.
    pub bytes: u64,
}
