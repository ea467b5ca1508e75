//! Turns the feed of a directory into the events for one target, and records what it has accepted.

use super::rule;
use crate::access::Access;
use crate::cluster::{returned_lists, unlisted};
use crate::feed::moved::list_moved_files;
use crate::feed::reader::read_feed;
use crate::inode::inodes;
use crate::record::{Caller, DeliveryCursor};
use crate::state::{BUCKETS, DELIVERIES, NOTIFICATIONS, OWNED_BUCKETS, TARGETS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{DELIVERY_PAGE_MAX, TARGET_DIRECTORIES_MAX};
use dfs_core::model::{
    ChangeCause, ChangeKind, Etag, FeedEvent, FeedFile, FeedItem, FileEvent, GapReason,
    MoveProgress, Notification, ObjectEvent, ObjectVersion,
};
use dfs_core::types::id::CommitNumber;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{FeedEntry, FeedStart, ReadFeed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A change of one object, with the notifications that select it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectNotice {
    /// The type of the event.
    pub event: ObjectEvent,
    /// The whole path, whose first component is the bucket.
    pub path: NameBytes,
    /// The size and the ETag of a new object.
    pub content: Option<(u64, Etag)>,
    /// The version or delete marker that was added or deleted.
    pub version: ObjectVersion,
    /// The position in the feed.
    pub position: CommitNumber,
    /// When the change was made.
    pub at: WallTime,
    /// The user who made it.
    pub user: String,
    /// The bucket's owner. Empty outside of buckets.
    pub bucket_owner: String,
    /// Each of these gets an event of its own.
    pub notifications: Vec<Arc<Notification>>,
}

/// What a target should receive next from one directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryPage {
    /// The changes, oldest first.
    pub notices: Vec<ObjectNotice>,
    /// Present if changes are missing in or before this page.
    pub gap: Option<GapReason>,
    /// The cursor after this page.
    pub next: DeliveryCursor,
    /// True if the feed has further changes.
    pub more: bool,
}

/// Records what a target has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordDelivery {
    /// The target's name.
    pub target: String,
    /// What it has accepted.
    pub delivered: Delivered,
}

/// What a target has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivered {
    /// The events of each of these directories, up to its cursor.
    Events(Vec<(NameBytes, DeliveryCursor)>),
    /// The message that it has missed events.
    Gap,
    /// These alerts, and the ends of all others.
    Alerts(BTreeSet<String>),
}

/// Executes [`RecordDelivery`]. Ignores a target or a notification that was removed meanwhile.
pub fn record(tx: &mut Transaction<'_>, command: &RecordDelivery) -> Result<(), MetadataError> {
    let name = &command.target;
    let Some(mut target) = tx.get(TARGETS, name.clone())? else { return Ok(()) };

    match &command.delivered {
        Delivered::Events(cursors) => {
            for (directory, cursor) in cursors {
                // A notification that was removed and set again has a later cursor.
                let key = (name.clone(), directory.clone());
                if tx.get(DELIVERIES, key.clone())?.is_some_and(|old| old.feed <= cursor.feed) {
                    tx.put(DELIVERIES, key, cursor);
                }
            }
            return Ok(());
        }
        Delivered::Gap => target.last_gap = Some(tx.request.received),
        Delivered::Alerts(alerts) => target.alerts = alerts.clone(),
    }
    tx.put(TARGETS, name.clone(), &target);
    Ok(())
}

/// Returns the directories that notify a target, with their stored cursors.
///
/// # Errors
/// The state cannot be read.
pub fn delivery_cursors(
    view: &dyn StateReader,
    target: &str,
) -> Result<Vec<(NameBytes, DeliveryCursor)>, StateError> {
    let rows = rule::cursors_of(target).rows(view, TARGET_DIRECTORIES_MAX)?;
    Ok(rows.into_iter().map(|((_, directory), cursor)| (directory, cursor)).collect())
}

/// Returns the next events of a directory for a target, by the present rights of those who have set
/// its notifications. Returns the name of one of them instead, if it lacks the rights.
///
/// # Errors
/// The state cannot be read, or a recovery has not confirmed the rights yet.
pub fn next_delivery(
    view: &dyn StateReader,
    target: &str,
    directory: &NameBytes,
    cursor: &DeliveryCursor,
) -> Result<Result<DeliveryPage, String>, MetadataError> {
    returned_lists::check_lists_returned(view, None)?;
    unlisted::check_rights_confirmed(view)?;

    let mut readers: Vec<(Caller, Vec<Arc<Notification>>)> = Vec::new();
    let record = NOTIFICATIONS.get(view, directory.clone())?.unwrap_or_default();
    for (rule, owner) in record.0.into_iter().filter(|(rule, _)| rule.target() == target) {
        match readers.iter_mut().find(|(known, _)| *known == owner) {
            Some((_, rules)) => rules.push(rule.into()),
            None => readers.push((owner, vec![rule.into()])),
        }
    }

    // Each owner reads for itself. The page ends where the shortest of their reads does.
    let start = FeedStart::Cursor(cursor.feed);
    let request = ReadFeed { name: directory.clone(), start, limit: DELIVERY_PAGE_MAX as u32 };
    let mut entries = Vec::new();
    let mut ends = Vec::new();
    for (owner, rules) in &readers {
        let read = Access::of(view, owner).and_then(|access| {
            rule::require_target(&access, target)?;
            read_feed(&access, &request)
        });
        let page = match read {
            Err(MetadataError::Refused(_)) => return Ok(Err(owner.name().to_owned())),
            result => result?,
        };
        ends.push((page.next, page.more));
        entries.extend(page.entries.into_iter().map(|entry| (entry, &rules[..])));
    }
    let (end, more) = ends.into_iter().min().unwrap_or((cursor.feed, false));
    entries.retain(|(entry, _)| entry.next <= end);
    entries.sort_by_key(|(entry, _)| entry.next);

    let page = DeliveryPage { notices: Vec::new(), gap: None, next: end.into(), more };
    let mut builder = PageBuilder { view, directory, page };
    for copies in entries.chunk_by(|(first, _), (second, _)| first.next == second.next) {
        let mut position = copies[0].0.next;
        position.position.0 -= 1;
        let moved = if position == cursor.feed { cursor.moved.clone() } else { Default::default() };

        let mut rest = (builder.page.notices.len() >= DELIVERY_PAGE_MAX).then(|| moved.clone());
        if rest.is_none() {
            for (entry, rules) in copies {
                rest = builder.add_entry(entry, rules, moved.clone())?.or(rest);
            }
        }
        if let Some(moved) = rest {
            builder.page.next = DeliveryCursor { feed: position, moved };
            builder.page.more = true;
            break;
        }
    }
    Ok(Ok(builder.page))
}

struct PageBuilder<'a> {
    view: &'a dyn StateReader,
    directory: &'a NameBytes,
    page: DeliveryPage,
}

impl PageBuilder<'_> {
    /// Adds the events of a row. Returns how far a moved directory is listed, unless it is done.
    fn add_entry(
        &mut self,
        entry: &FeedEntry,
        rules: &[Arc<Notification>],
        moved: MoveProgress,
    ) -> Result<Option<MoveProgress>, MetadataError> {
        let change = match &entry.event {
            FeedEvent::File(change) => change,
            FeedEvent::Gap(reason) => {
                self.page.gap = Some(*reason);
                return Ok(None);
            }
            _ => return Ok(None),
        };

        let file = match change.item {
            Some(FeedItem::File(file)) => Some(file),
            Some(FeedItem::Directory { files: 0, .. }) => return Ok(None),
            Some(FeedItem::Directory { .. }) => return self.add_moved(entry, change, rules, moved),
            None => None,
        };
        self.add_object(entry, change, rules, b"", file)?;
        Ok(None)
    }

    /// Adds the events of the next files in a moved directory. Directories have none of their own.
    fn add_moved(
        &mut self,
        entry: &FeedEntry,
        change: &FileEvent,
        rules: &[Arc<Notification>],
        moved: MoveProgress,
    ) -> Result<Option<MoveProgress>, MetadataError> {
        let listed = list_moved_files(self.view, self.directory, entry, moved)?;
        for (name, file) in listed.files {
            self.add_object(entry, change, rules, &name, Some(file))?;
        }
        if listed.has_gap {
            self.page.gap = Some(GapReason::Unrecorded);
        }
        Ok(listed.next)
    }

    /// Adds the events of the changed object, or of the one at `name` below a moved directory.
    fn add_object(
        &mut self,
        entry: &FeedEntry,
        change: &FileEvent,
        rules: &[Arc<Notification>],
        name: &[u8],
        file: Option<FeedFile>,
    ) -> Result<(), StateError> {
        // S3 serves what a dead writer has left of a finished object.
        let is_done = change.kind != ChangeKind::Interrupted
            || bucket_owner(self.view, &change.path)?.is_some();
        for (event, path) in events_of(change, file).into_iter().flatten().filter(|_| is_done) {
            let path = NameBytes::concat(&[path, name]);
            let below = path.strip_prefix(&self.directory[..]).filter(|below| !below.is_empty());
            let selects =
                |rule: &&Arc<Notification>| below.is_some_and(|below| rule.selects(event, below));
            let notifications = Vec::from_iter(rules.iter().filter(selects).cloned());
            if notifications.is_empty() {
                continue;
            }

            // Reading the inode makes the leader wait until no mount's cache hides the change.
            if let Some(file) = file {
                inodes::get(self.view, file.inode)?;
            }

            let own_version = file.map_or(ObjectVersion::Null, |file| file.version);
            let content = file.map_or((0, Etag::EMPTY), |file| (file.size, file.etag));
            self.page.notices.push(ObjectNotice {
                event,
                content: event.is_creation().then_some(content),
                version: change.marker.filter(|_| !event.is_creation()).unwrap_or(own_version),
                position: entry.next.position,
                at: entry.at,
                user: change.by.user.clone(),
                bucket_owner: bucket_owner(self.view, &path)?.unwrap_or_default(),
                path,
                notifications,
            });
        }
        Ok(())
    }
}

/// Returns what S3 shows of a change: the removal of one path, and the creation of another.
fn events_of(change: &FileEvent, file: Option<FeedFile>) -> [Option<(ObjectEvent, &NameBytes)>; 2] {
    let is_marker = change.marker.is_some() && change.kind != ChangeKind::VersionDeleted;
    let removal = match (change.cause == ChangeCause::Lifecycle, is_marker) {
        (false, false) => ObjectEvent::Delete,
        (false, true) => ObjectEvent::Marker,
        (true, false) => ObjectEvent::LifecycleDelete,
        (true, true) => ObjectEvent::LifecycleMarker,
    };
    let creation = match change.cause {
        ChangeCause::Copy => ObjectEvent::Copy,
        ChangeCause::Multipart => ObjectEvent::Multipart,
        _ => ObjectEvent::Put,
    };

    let (removed, created) = match change.kind {
        _ if file.is_some_and(|file| !file.is_regular) => (None, None),
        ChangeKind::Created | ChangeKind::Modified | ChangeKind::Interrupted => {
            (None, Some(&change.path))
        }
        ChangeKind::Renamed => (change.from.as_ref(), Some(&change.path)),
        ChangeKind::Deleted | ChangeKind::VersionDeleted => (Some(&change.path), None),
        ChangeKind::Writing | ChangeKind::AttributesChanged => (None, None),
    };
    // Another row announces the file when it is finished.
    let created = created.filter(|_| !file.is_some_and(|file| file.is_unfinished));
    [removed.map(|path| (removal, path)), created.map(|path| (creation, path))]
}

/// Returns `None` outside of buckets.
fn bucket_owner(view: &dyn StateReader, path: &[u8]) -> Result<Option<String>, StateError> {
    let name = path.split(|byte| *byte == b'/').next().unwrap_or_default();
    let key = (String::new(), String::from_utf8_lossy(name).into_owned());
    let Some(bucket) = OWNED_BUCKETS.get(view, key)? else { return Ok(None) };
    Ok(Some(BUCKETS.referred(view, bucket)?.owner))
}
