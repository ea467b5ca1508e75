//! Starts, ends and lists watches. A path has a feed for as long as it has a watch.
//!
//! A watch is on a path, not on an inode, because an implicit directory vanishes with its last file.

use crate::access::{Access, Permit, directory_of};
use crate::cluster::feed;
use crate::record::{FeedRecord, WatchRecord};
use crate::state::{FEEDS, Transaction, WATCHES};
use crate::table::{MetadataError, PageBudget, StateError, StateReader};
use dfs_core::limit::{WATCH_LEASE, WATCHED_PATH_BYTES_MAX, WATCHES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{AddWatch, FeedCursor, FeedRefusal, RemoveWatch, Right, WatchKind};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{ListWatches, WatchInfo};
use serde::{Deserialize, Serialize};

/// A watch's user, path and kind. The user of the cluster's own watches is empty.
pub type WatchKey = (String, NameBytes, WatchKind);

/// Starts or renews the caller's temporary watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewWatch {
    /// The directory's path with a trailing slash, or empty for the root.
    pub directory: NameBytes,
}

impl RenewWatch {
    /// Returns the command for a reader that follows `name`.
    #[must_use]
    pub fn of(name: &[u8]) -> RenewWatch {
        RenewWatch { directory: directory_of(name).into() }
    }

    /// Returns true if the caller has no temporary watch, or half of its time is over.
    ///
    /// # Errors
    /// The caller may not list the directory.
    pub fn is_due(&self, access: &Access<'_>, now: ClusterTime) -> Result<bool, MetadataError> {
        may_watch(access, &self.directory, Right::List)?;

        let key = (access.user().to_owned(), self.directory.clone(), WatchKind::Temporary);
        let until = WATCHES.get(access.view, key)?.and_then(|watch| watch.until);
        Ok(until.is_none_or(|until| until.since(now) < WATCH_LEASE / 2))
    }
}

/// Checks that `directory` can be watched, and that the caller has `right` there.
pub fn may_watch(
    access: &Access<'_>,
    directory: &NameBytes,
    right: Right,
) -> Result<Permit, MetadataError> {
    check_path(directory)?;
    require(access, directory, right).map(|()| Permit::ALL)
}

/// Checks that the caller has `right` at the path of a directory, which need not exist.
pub fn require(access: &Access<'_>, directory: &[u8], right: Right) -> Result<(), MetadataError> {
    let has_right = access.rights_at(InodeId::ROOT, directory)?.has(right);
    has_right.ok_or_else(|| access.deny(InodeId::ROOT, directory, right))
}

/// Checks that the watch is the caller's own, or that the caller is an administrator.
pub fn may_remove(access: &Access<'_>, request: &RemoveWatch) -> Result<Permit, MetadataError> {
    check_path(&request.directory)?;
    let is_allowed = request.user.as_ref().is_none_or(|user| access.owns(user));
    Ok(is_allowed.then_some(Permit::ALL).ok_or(Refusal::NotPermitted)?)
}

fn check_path(directory: &[u8]) -> Result<(), Refusal> {
    let is_name = directory.strip_suffix(b"/").is_some_and(|name| FileName::new(name).is_ok());
    let is_valid = directory.is_empty() || (is_name && directory.len() <= WATCHED_PATH_BYTES_MAX);
    is_valid.ok_or(FeedRefusal::InvalidPath.into())
}

/// Executes [`AddWatch`].
pub fn add_lasting(tx: &mut Transaction<'_>, add: &AddWatch) -> Result<FeedCursor, MetadataError> {
    start(tx, (tx.request.user.clone(), add.directory.clone(), WatchKind::Lasting), None)
}

/// Executes [`RemoveWatch`].
pub fn remove_lasting(
    tx: &mut Transaction<'_>,
    RemoveWatch { directory, user }: &RemoveWatch,
) -> Result<bool, MetadataError> {
    let user = user.as_ref().unwrap_or(&tx.request.user).clone();
    // A NUL would end the name early in the table's key.
    Ok(!user.contains('\0') && end(tx, (user, directory.clone(), WatchKind::Lasting))?)
}

/// Executes [`RenewWatch`].
pub fn renew(tx: &mut Transaction<'_>, command: &RenewWatch) -> Result<(), MetadataError> {
    let key = (tx.request.user.clone(), command.directory.clone(), WatchKind::Temporary);
    start(tx, key, Some(tx.counters.time.plus(WATCH_LEASE))).map(drop)
}

/// Starts one of the cluster's own watches, unless it exists. Returns the cursor of the present.
pub fn add(
    tx: &mut Transaction<'_>,
    kind: WatchKind,
    directory: &NameBytes,
) -> Result<FeedCursor, MetadataError> {
    check_path(directory)?;
    start(tx, (String::new(), directory.clone(), kind), None)
}

/// Ends one of the cluster's own watches. Returns false if there was none.
///
/// The audit log's watch stays for a moment, so that the nodes can read its last events.
pub fn remove(
    tx: &mut Transaction<'_>,
    kind: WatchKind,
    directory: &NameBytes,
) -> Result<bool, MetadataError> {
    let key = (String::new(), directory.clone(), kind);
    if kind == WatchKind::Audit && WATCHES.contains(&tx.state, key.clone())? {
        return start(tx, key, Some(tx.counters.time.plus(WATCH_LEASE))).map(|_| true);
    }
    Ok(end(tx, key)?)
}

/// Adds a watch, or changes its end. Returns the cursor of the present.
fn start(
    tx: &mut Transaction<'_>,
    key: WatchKey,
    until: Option<ClusterTime>,
) -> Result<FeedCursor, MetadataError> {
    let watch = tx.get(WATCHES, key.clone())?;
    if watch.is_none() {
        let (user, directory, kind) = &key;
        let kinds = if user.is_empty() { Vec::new() } else { kinds_of(&tx.state, user)? };
        if kinds.iter().filter(|other| *other == kind).count() >= WATCHES_MAX {
            return Err(Refusal::Feed(FeedRefusal::TooManyWatches).into());
        }

        let mut feed = tx.get(FEEDS, directory.clone())?.unwrap_or_default();
        if feed.watches == 0 {
            // Use up a position, so that every earlier cursor meets a gap.
            tx.draw_commit();
            let first = tx.counters.next_commit;
            let stored_from = if feed.bytes == 0 { first } else { feed.stored_from };
            feed = FeedRecord {
                first,
                since: tx.request.received,
                stored_from,
                rank: u64::MAX,
                ..feed
            };
            tx.counters.feed.watched += 1;
        }
        feed.watches += 1;
        feed.rank = feed.rank.min(kinds.len() as u64);
        tx.put(FEEDS, directory.clone(), &feed);
    }

    let next = tx.counters.next_commit;
    tx.put(WATCHES, key, &WatchRecord { first: watch.map_or(next, |watch| watch.first), until });
    Ok(feed::cursor(&tx.state, next)?)
}

/// Deletes a watch. Returns false if there was none.
pub fn end(tx: &mut Transaction<'_>, key: WatchKey) -> Result<bool, StateError> {
    if !WATCHES.contains(&tx.state, key.clone())? {
        return Ok(false);
    }

    let directory = key.1.clone();
    let mut feed = FEEDS.referred(&tx.state, directory.clone())?;
    feed.watches -= 1;
    tx.counters.feed.watched -= u64::from(feed.watches == 0);
    tx.put(FEEDS, directory, &feed);
    tx.delete(WATCHES, key);
    Ok(true)
}

/// Returns the lowest key of a user's watches.
fn first_key(user: &str) -> WatchKey {
    (user.to_owned(), NameBytes::default(), WatchKind::Temporary)
}

/// Returns the kind of each watch of a user.
fn kinds_of(view: &dyn StateReader, user: &str) -> Result<Vec<WatchKind>, StateError> {
    let keys = WATCHES.range(first_key(user)..).keys(view, 2 * WATCHES_MAX)?;
    Ok(keys.iter().filter(|key| key.0 == user).map(|key| key.2).collect())
}

/// Returns one page of the lasting watches that the caller may remove.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_watches(
    access: &Access<'_>,
    request: &ListWatches,
) -> Result<Vec<WatchInfo>, MetadataError> {
    let first_user = if access.require_admin().is_ok() { "" } else { access.user() };
    let after = request.after.clone().map(|(user, path)| (user, path, WatchKind::Lasting));
    let mut rows = WATCHES.range(first_key(first_user)..).after_key(after).scan();
    let mut budget = PageBudget::new(u32::MAX);

    let mut watches = Vec::new();
    while let Some(((user, directory, kind), _)) = rows.next(access.view)?
        && access.owns(&user)
    {
        if kind != WatchKind::Lasting {
            continue;
        } else if !budget.take(directory.len()) {
            break;
        }

        // The size would show the activity in a directory that the user has lost.
        let FeedRecord { since, bytes, .. } = FEEDS.referred(access.view, directory.clone())?;
        let may_list = access.rights_at(InodeId::ROOT, &directory)?.has(Right::List);
        watches.push(WatchInfo { user, directory, since, bytes: if may_list { bytes } else { 0 } });
    }
    Ok(watches)
}
