//! The bounded queue of each watched path.
//!
//! An event's position is a commit number. So all feeds share one order, which a recovery
//! continues above the positions that it has lost.

use crate::record::{Caller, FeedRecord, FeedRow};
use crate::state::{CLUSTER, FEED_ROWS, FEEDS, MOVED_FILES, Transaction, WATCHES};
use crate::table::{RowScan, StateError, StateOverlay, StateReader};
use dfs_core::format::encoding;
use dfs_core::limit::{DROPPED_EVENTS_MAX, FULL_FEEDS_MAX, WATCHED_PATH_BYTES_MAX};
use dfs_core::model::{Decision, FeedCursor, FeedEvent, GapReason, MovedFiles, WatchKind};
use dfs_core::types::id::CommitNumber;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::{Timestamp, WallTime};
use std::time::Duration;

/// Returns the cursor before `position`.
pub fn cursor(view: &dyn StateReader, position: CommitNumber) -> Result<FeedCursor, StateError> {
    let cluster = CLUSTER.get(view, ())?.map_or(0, |record| record.cluster.id.0 as u32);
    Ok(FeedCursor { cluster, position })
}

/// Returns the watched paths among the directories of `path`, outermost first.
pub fn above(
    view: &dyn StateReader,
    path: &[u8],
) -> Result<Vec<(NameBytes, FeedRecord)>, StateError> {
    let mut feeds = Vec::new();
    for end in 0..=path.len().min(WATCHED_PATH_BYTES_MAX) {
        if end == 0 || path[end - 1] == b'/' {
            let directory = NameBytes::from(&path[..end]);
            let feed = FEEDS.get(view, directory.clone())?.filter(|feed| feed.watches > 0);
            feeds.extend(feed.map(|feed| (directory, feed)));
        }
    }
    Ok(feeds)
}

/// Returns the watched paths that begin with `directory`.
pub fn below(view: &dyn StateReader, directory: &NameBytes) -> Result<Vec<NameBytes>, StateError> {
    let mut paths = Vec::new();
    let mut feeds = FEEDS.range(directory.clone()..).scan();
    while let Some((path, feed)) = feeds.next(view)?
        && path.starts_with(directory)
    {
        paths.extend((feed.watches > 0).then_some(path));
    }
    Ok(paths)
}

/// Returns true if the cluster itself has a watch of this kind on `directory`.
pub fn is_watched_for(
    view: &dyn StateReader,
    kind: WatchKind,
    directory: &NameBytes,
) -> Result<bool, StateError> {
    WATCHES.contains(view, (String::new(), directory.clone(), kind))
}

/// Scans a feed's rows from a position on.
pub fn rows_from(
    directory: &NameBytes,
    first: CommitNumber,
) -> RowScan<(NameBytes, CommitNumber), FeedRow> {
    FEED_ROWS.range((directory.clone(), first)..(directory.clone(), CommitNumber::NOW)).scan()
}

/// Appends a row to the feed of a watched path. If that is full, drops its oldest rows.
pub fn push(
    tx: &mut Transaction<'_>,
    key: (NameBytes, CommitNumber),
    row: &FeedRow,
    moved_files: Option<&MovedFiles>,
) -> Result<(), StateError> {
    let directory = key.0.clone();
    if let Some(files) = moved_files {
        tx.put(MOVED_FILES, key.clone(), files);
    }
    tx.put(FEED_ROWS, key, row);

    let mut feed = FEEDS.referred(&tx.state, directory.clone())?;
    let bytes = row_bytes(&directory, row, moved_files);
    feed.bytes += bytes;
    tx.counters.feed.bytes += bytes;
    tx.put(FEEDS, directory.clone(), &feed);

    // When space gets scarce, a user's later feeds stop growing. So all feeds of one user cannot
    // fill the other half, and a flood drops no rows of other trees.
    let mut bounds = FeedBounds::of(tx)?;
    if bounds.is_half_used {
        let assured_bytes = bounds.bytes / (1 + 2 * feed.rank);
        bounds.bytes = bounds.bytes.min(assured_bytes.max(feed.bytes - bytes));
    }
    if feed.bytes > bounds.bytes { trim(tx, &directory, &bounds) } else { Ok(()) }
}

/// Returns the space that an event takes.
pub fn row_bytes(directory: &[u8], row: &FeedRow, moved_files: Option<&MovedFiles>) -> u64 {
    (directory.len() + encoding::size(row) + moved_files.map_or(0, encoding::size)) as u64
}

/// What each feed may keep.
pub struct FeedBounds {
    bytes: u64,
    age: Duration,
    /// True if the feeds take over half of the space for all of them.
    is_half_used: bool,
}

impl FeedBounds {
    /// Reads the bounds. If several users have used up all space, the feeds get equal shares.
    pub fn of(tx: &Transaction<'_>) -> Result<FeedBounds, StateError> {
        let settings = CLUSTER.get(&tx.state, ())?.map_or_default(|record| record.settings);
        let feed_bytes = settings.feed_max_mib << 20;
        let total_bytes = feed_bytes * FULL_FEEDS_MAX;

        let totals = tx.counters.feed.0;
        let shares = if totals.bytes > total_bytes { totals.watched.max(1) } else { 1 };
        let bytes = feed_bytes.min(total_bytes / shares);
        let is_half_used = totals.bytes > total_bytes / 2;
        Ok(FeedBounds { bytes, is_half_used, age: Duration::from_millis(settings.feed_kept_ms) })
    }

    /// Returns true if a feed must drop its oldest row.
    pub fn drops(
        &self,
        tx: &Transaction<'_>,
        feed: &FeedRecord,
        position: CommitNumber,
        row: &FeedRow,
    ) -> bool {
        let is_unreadable = feed.watches == 0 || position < feed.first;
        is_unreadable
            || feed.bytes > self.bytes
            || tx.counters.time.since(row.at.cluster) > self.age
    }
}

/// Drops a batch of the rows that a feed no longer keeps, and then an unwatched feed itself.
pub fn trim(
    tx: &mut Transaction<'_>,
    directory: &NameBytes,
    bounds: &FeedBounds,
) -> Result<(), StateError> {
    let Some(mut feed) = FEEDS.get(&tx.state, directory.clone())? else { return Ok(()) };
    let mut rows = rows_from(directory, feed.stored_from);

    for _ in 0..DROPPED_EVENTS_MAX {
        let Some((key, row)) = rows.next(&tx.state)? else { break };
        if !bounds.drops(tx, &feed, key.1, &row) {
            break;
        }

        let moved_files = MOVED_FILES.get(&tx.state, key.clone())?;
        let bytes = row_bytes(directory, &row, moved_files.as_ref());
        feed.bytes -= bytes;
        tx.counters.feed.bytes -= bytes;

        feed.stored_from = CommitNumber(key.1.0 + 1);
        feed.first = feed.first.max(feed.stored_from);
        feed.since = feed.since.max(WallTime(row.at.wall.0 + 1));
        if moved_files.is_some() {
            tx.delete(MOVED_FILES, key.clone());
        }
        tx.delete(FEED_ROWS, key);
    }

    if feed.watches == 0 && feed.bytes == 0 {
        tx.delete(FEEDS, directory.clone());
    } else {
        tx.put(FEEDS, directory.clone(), &feed);
    }
    Ok(())
}

/// Appends an event that only the audit log reads, if that is on.
pub fn add_audited(tx: &mut Transaction<'_>, event: FeedEvent) -> Result<(), StateError> {
    add_audited_at(tx, tx.counters.wall_time, event)
}

/// Appends an administrative event, if the audit log is on.
pub fn add_decision(
    tx: &mut Transaction<'_>,
    at: WallTime,
    decision: &Decision,
) -> Result<(), StateError> {
    let mut by = tx.request.initiator();
    // A recovery has no caller.
    if by.user.is_empty() {
        by.user = Caller::Cluster.to_string();
    }
    add_audited_at(tx, at, FeedEvent::Decision(Box::new(decision.clone()), by))
}

fn add_audited_at(
    tx: &mut Transaction<'_>,
    wall: WallTime,
    event: FeedEvent,
) -> Result<(), StateError> {
    let root = NameBytes::default();
    if tx.counters.feed.watched == 0 || !is_watched_for(&tx.state, WatchKind::Audit, &root)? {
        return Ok(());
    }

    let row = FeedRow::new(Timestamp { cluster: tx.counters.time, wall }, event);
    let position = tx.draw_commit();
    push(tx, (root, position), &row, None)
}

/// Appends a gap to every feed. The recovery must have skipped the commit numbers that it has lost.
pub fn add_recovery_gaps(tx: &mut Transaction<'_>, now: WallTime) -> Result<(), StateError> {
    let at = Timestamp { cluster: tx.counters.time, wall: now };
    let row = FeedRow::new(at, FeedEvent::Gap(GapReason::Recovery));

    for directory in below(&tx.state, &NameBytes::default())? {
        let position = tx.draw_commit();
        push(tx, (directory, position), &row, None)?;
    }
    Ok(())
}

/// Returns the paths whose feeds `state` has changed.
///
/// # Errors
/// Fails if a key is damaged.
pub fn changed_feeds(state: &StateOverlay<'_>) -> Result<Vec<NameBytes>, StateError> {
    Ok(FEEDS.changed_keys(state)?)
}
