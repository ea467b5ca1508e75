//! Reads a page of a feed, with the reader's present rights.
//!
//! An event is judged like a trash item: by the grants on the marked directories that were above
//! it. Wherever events are missing, the page has a gap.

use super::watch;
use crate::access::{Access, directory_of};
use crate::cluster::{feed, query};
use crate::record::{FeedRecord, FeedRow, MarkedDirectories};
use crate::state::WATCHES;
use crate::table::{MetadataError, PageBudget, StateError, StateReader};
use crate::tree::path;
use dfs_core::format::encoding;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ChangeCause, ChangeKind, FeedCursor, FeedEvent, FeedRefusal, FileEvent, GapReason, Right,
    Rights, WatchKind,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{FeedEntry, FeedPage, FeedStart, ReadFeed};

/// Maximum number of rows that one page reads.
const SCANNED_EVENTS_MAX: usize = 4096;

/// Returns one page of the changes of a path.
///
/// # Errors
/// The caller may not list the path's directory, or a [`FeedRefusal`].
pub fn read_feed(access: &Access<'_>, request: &ReadFeed) -> Result<FeedPage, MetadataError> {
    let directory = directory_of(&request.name);
    (!directory.contains(&0)).ok_or(Refusal::Feed(FeedRefusal::InvalidPath))?;
    watch::require(access, directory, Right::List)?;

    let reader = Reader::new(access, &request.name)?;
    let show = |position, row| reader.show(position, row);
    page(access.view, directory, request.start, request.limit, show)
}

/// Returns one page of all changes and administrative events, without a check of rights.
///
/// The page is empty if the cursor is ahead of this state, as it can be on a follower.
///
/// # Errors
/// A [`FeedRefusal`].
pub fn read_audit_feed(
    view: &dyn StateReader,
    start: FeedStart,
    limit: u32,
) -> Result<FeedPage, MetadataError> {
    // Another watch on the root does not turn the audit log on.
    feed::is_watched_for(view, WatchKind::Audit, &NameBytes::default())?
        .ok_or(Refusal::Feed(FeedRefusal::NotWatched))?;

    match start {
        FeedStart::Cursor(next) if next.position > query::counters(view)?.next_commit => {
            Ok(FeedPage { entries: Vec::new(), next, more: false })
        }
        _ => page(view, b"", start, limit, |_, row| Ok(vec![row.event])),
    }
}

/// Reads a feed at or above `directory`. `show` turns each row into what the reader sees of it.
fn page(
    view: &dyn StateReader,
    directory: &[u8],
    start: FeedStart,
    limit: u32,
    show: impl Fn(CommitNumber, FeedRow) -> Result<Vec<FeedEvent>, StateError>,
) -> Result<FeedPage, MetadataError> {
    let end = feed::cursor(view, query::counters(view)?.next_commit)?;
    let cursor_at = |position| FeedCursor { position, ..end };
    if matches!(start, FeedStart::Cursor(cursor) if cursor.cluster != end.cluster || cursor > end) {
        return Err(Refusal::Feed(FeedRefusal::ForeignCursor).into());
    }

    // Prefer the nearest feed that reaches back to the start, and then the one that comes closest.
    let covers = |feed: &FeedRecord| match start {
        FeedStart::Now => true,
        FeedStart::Cursor(cursor) => feed.first <= cursor.position,
        FeedStart::Time(time) => feed.since <= time,
    };
    let feeds = feed::above(view, directory)?.into_iter().rev();
    let (watched, feed) = feeds
        .min_by_key(|(_, feed)| (!covers(feed)).then_some(feed.first))
        .ok_or(Refusal::Feed(FeedRefusal::NotWatched))?;

    let mut entries = Vec::new();
    let mut position = match start {
        _ if !covers(&feed) => {
            let event = FeedEvent::Gap(GapReason::Unrecorded);
            entries.push(FeedEntry { next: cursor_at(feed.first), at: feed.since, event });
            feed.first
        }
        FeedStart::Now => end.position,
        FeedStart::Cursor(cursor) => cursor.position,
        FeedStart::Time(time) => position_at(view, &watched, feed.first, end.position, time)?,
    };

    let mut budget = PageBudget::new(limit.max(1));
    let mut rows = feed::rows_from(&watched, position);
    for _ in 0..SCANNED_EVENTS_MAX {
        let Some(((_, row_position), row)) = rows.next(view)? else {
            return Ok(FeedPage { entries, next: end, more: false });
        };

        let at = row.at.wall;
        let mut events = show(row_position, row)?;
        if !events.is_empty() && !budget.take(encoding::size(&events)) {
            break;
        }

        // Only a row's last entry moves the cursor past the row.
        position = CommitNumber(row_position.0 + 1);
        let last = events.pop().map(|event| (event, position));
        for (event, next) in events.into_iter().map(|event| (event, row_position)).chain(last) {
            if matches!(event, FeedEvent::Gap(_)) {
                entries.pop_if(|previous| previous.event == event);
            }
            entries.push(FeedEntry { next: cursor_at(next), at, event });
        }
    }
    Ok(FeedPage { entries, next: cursor_at(position), more: true })
}

/// Finds the position between `low` and `high` from which the events are not before `time`.
fn position_at(
    view: &dyn StateReader,
    watched: &NameBytes,
    CommitNumber(mut low): CommitNumber,
    CommitNumber(mut high): CommitNumber,
    time: WallTime,
) -> Result<CommitNumber, StateError> {
    while low < high {
        let middle = low.midpoint(high);
        match feed::rows_from(watched, CommitNumber(middle)).next(view)? {
            Some(((_, position), row)) if row.at.wall < time => low = position.0 + 1,
            _ => high = middle,
        }
    }
    Ok(CommitNumber(low))
}

/// Decides what a caller sees of the events of one path.
struct Reader<'a> {
    access: &'a Access<'a>,
    name: &'a [u8],
    /// The outermost directory of `name` that the caller may list.
    ///
    /// Any hidden event below it is a gap. Otherwise gaps would confirm guessed names.
    listable: &'a [u8],
    /// The position from which the caller has watched the directory. Earlier events are history.
    watched_from: CommitNumber,
}

impl<'a> Reader<'a> {
    fn new(access: &'a Access<'a>, name: &'a [u8]) -> Result<Reader<'a>, StateError> {
        let Access { view, requester, .. } = access;

        let mut length = 0;
        if !requester.in_directory(*view, InodeId::ROOT)?.has(Right::List) {
            let components = name.split_inclusive(|byte| *byte == b'/');
            for (id, component) in
                path::directories_on(*view, InodeId::ROOT, name)?.into_iter().zip(components)
            {
                length += component.len();
                if requester.granted_on(*view, id)?.has(Right::List) {
                    break;
                }
            }
        }

        let key = (requester.user.clone(), directory_of(name).into(), WatchKind::Temporary);
        let watched_from = WATCHES.get(*view, key)?.map_or(CommitNumber::NOW, |watch| watch.first);
        Ok(Reader { access, name, listable: &name[..length], watched_from })
    }

    fn rights(
        &self,
        position: CommitNumber,
        path: &[u8],
        marked: &MarkedDirectories,
    ) -> Result<Rights, StateError> {
        let Access { view, requester, .. } = self.access;
        let rights = requester.below_as_of(*view, marked, |_| Ok(position))?;
        Ok(rights & requester.scope_at(*view, InodeId::ROOT, path)?)
    }

    /// Returns what the caller sees of a row: perhaps a gap, and then perhaps the event.
    fn show(&self, position: CommitNumber, row: FeedRow) -> Result<Vec<FeedEvent>, StateError> {
        let mut event = match row.event {
            FeedEvent::File(event) => event,
            gap @ FeedEvent::Gap(_) => return Ok(vec![gap]),
            _ => return Ok(Vec::new()),
        };
        if !concerns(&event, self.listable) {
            return Ok(Vec::new());
        }

        let rights = self.rights(position, &event.path, &row.marked)?;
        if event.kind == ChangeKind::VersionDeleted && !rights.has(Right::ListHistory) {
            return Ok(Vec::new());
        }
        let sees = |rights: Rights| {
            let may_look_back = rights.has(Right::ListHistory) || rights.has(Right::Manage);
            rights.has(Right::List) && (may_look_back || position >= self.watched_from)
        };

        // Reduce a rename to the side that the caller may see.
        let mut hidden_paths = Vec::new();
        let mut is_visible = sees(rights);
        if let Some(from) = event.from.take() {
            let sees_old_path = sees(self.rights(position, &from, &row.marked_before)?);
            if is_visible && sees_old_path {
                event.from = Some(from);
            } else {
                event.cause = ChangeCause::Move;
                event.kind = if sees_old_path { ChangeKind::Deleted } else { ChangeKind::Created };
                hidden_paths.push(if sees_old_path {
                    std::mem::replace(&mut event.path, from)
                } else {
                    from
                });
                is_visible |= sees_old_path;
            }
        }
        hidden_paths.extend((!is_visible).then(|| event.path.clone()));

        let has_gap = hidden_paths.iter().any(|path| is_within(&event, path, self.listable));
        let gap = has_gap.then_some(FeedEvent::Gap(GapReason::Hidden));
        let is_shown = is_visible && concerns(&event, self.name);
        Ok(gap.into_iter().chain(is_shown.then_some(FeedEvent::File(event))).collect())
    }
}

/// Returns true if an event changes `name`, or anything below it.
fn concerns(event: &FileEvent, name: &[u8]) -> bool {
    event.from.iter().chain([&event.path]).any(|path| is_within(event, path, name))
}

/// Like [`concerns`], for one of the event's paths.
fn is_within(event: &FileEvent, path: &[u8], name: &[u8]) -> bool {
    let is_directory = name.last().is_none_or(|last| *last == b'/');
    let is_below = |rest: &[u8]| is_directory || rest.first().is_none_or(|next| *next == b'/');
    path.strip_prefix(name).is_some_and(is_below) || (event.moves_tree() && name.starts_with(path))
}
