//! Decides how long an inode's cached state is valid, and which replies are too old to replace it.
//!
//! A reply counts from the time at which its request was sent. That time is called `asked`.

use super::{InodeState, Validity};
use crate::limit::CACHE_TIME;
use dfs_core::id::CommitNumber;
use dfs_core::wire::metadata::ListEntry;
use tokio::time::Instant;

/// The age of an inode's cached state.
#[derive(Debug)]
pub struct Freshness {
    /// Replies to requests from before this time are outdated.
    known_since: Instant,
    /// When this mount last changed an entry of this directory.
    entry_changed: Option<Instant>,
    /// When the last request was sent that returned the attributes. Absent if they have changed since.
    refreshed: Option<Instant>,
    /// When this mount last got a lock while the file was open. Replies to earlier requests are not a refresh.
    lock_granted: Option<Instant>,
    /// When the last request was sent that found the content current.
    confirmed: Option<Instant>,
    /// `open` does not rely on requests that were sent until this time.
    doubted_until: Option<Instant>,
    /// The newest commit among the file's earlier cached revisions.
    newest_commit: Option<CommitNumber>,
}

impl Freshness {
    pub(super) fn new(now: Instant) -> Freshness {
        Freshness {
            known_since: now,
            entry_changed: None,
            refreshed: Some(now),
            lock_granted: None,
            confirmed: None,
            doubted_until: None,
            newest_commit: None,
        }
    }

    /// Returns true if the cached state is newer than a reply.
    pub(super) fn is_newer_than(&self, asked: Instant) -> bool {
        asked < self.known_since
    }

    /// Returns true if this mount changed an entry of this directory after `time`.
    pub(super) fn has_entry_change_after(&self, time: Instant) -> bool {
        self.entry_changed > Some(time)
    }

    /// Returns true if the cached state may have become outdated after `time`, for example through a lock's grant.
    pub(super) fn is_doubted_since(&self, time: Instant) -> bool {
        self.doubted_until > Some(time)
    }

    /// Records that a reply had the inode's attributes.
    pub(super) fn handle_reply(&mut self, asked: Instant) {
        self.known_since = asked;
        self.refresh(asked);
    }

    /// Records that a reply found the cached content current.
    pub(super) fn confirm(&mut self, asked: Instant) {
        self.confirmed = Some(asked);
    }

    /// Records that the cached state is the result of this mount's own change.
    pub(super) fn handle_own_change(&mut self, now: Instant) {
        self.known_since = now;
        self.refreshed = Some(now);
    }

    /// Records that this mount changed an entry of this directory.
    pub(super) fn handle_entry_change(&mut self, now: Instant) {
        self.entry_changed = Some(now);
    }

    /// Remembers the commit of a revision that leaves the cache.
    pub(super) fn remember_commit(&mut self, commit: CommitNumber) {
        self.newest_commit = self.newest_commit.max(Some(commit));
    }

    /// Makes `open` ask the cluster, until a lookup after this time.
    pub(super) fn doubt_until(&mut self, time: Instant) {
        self.doubted_until = self.doubted_until.max(Some(time));
    }

    fn refresh(&mut self, asked: Instant) {
        let is_after_lock = Some(asked) >= self.lock_granted;
        self.refreshed = is_after_lock.then_some(asked);
    }
}

impl InodeState {
    /// Returns true if `stat` must ask the cluster.
    pub fn needs_refresh(&self, now: Instant) -> bool {
        let is_old = self.freshness.refreshed.is_none_or(|asked| now >= asked + CACHE_TIME);
        is_old && !self.has_private_changes() && !self.is_removed_directory()
    }

    /// Returns true if this file is known to be outdated, or may be since a lock was granted.
    pub fn is_expired(&self) -> bool {
        self.freshness.refreshed.is_none() && !self.is_directory() && self.lifecycle.is_shared()
    }

    /// Returns true if `open` need not ask the cluster, because the lookup of the same system call has done so.
    pub fn is_confirmed(&self, now: Instant) -> bool {
        let is_recent = self.freshness.confirmed.is_some_and(|asked| now < asked + CACHE_TIME);
        self.lifecycle.is_local() || is_recent && self.freshness.confirmed > self.freshness.doubted_until
    }

    /// Returns true if a listing of this directory may lack a change by this mount.
    pub fn is_listing_outdated(&self, asked: Instant) -> bool {
        self.freshness.entry_changed >= Some(asked)
    }

    /// Returns true if the file is at an older commit than the mount has seen before.
    ///
    /// Only a recovery of the cluster or replies out of order cause that.
    pub fn has_gone_back(&self) -> bool {
        self.file().is_some_and(|file| Some(file.info.commit) < self.freshness.newest_commit)
    }

    /// Records whether a new file's name is taken in the cluster.
    pub fn handle_name_checked(&mut self, is_taken: bool, asked: Instant) {
        if !self.lifecycle.is_new() || self.freshness.is_newer_than(asked) {
            return;
        }

        if is_taken {
            self.pending.fall_behind();
        }
        self.freshness.refresh(asked);
    }

    /// Adopts the state that this file had when its lock was granted.
    pub fn handle_locked(&mut self, entry: Option<&ListEntry>, asked: Instant, now: Instant) -> Validity {
        let validity = self.handle_found(entry, asked);

        // Ignore the replies to running requests: the cluster may have served them before the grant.
        match validity {
            Validity::Current => self.freshness.known_since = now,
            Validity::Undecided => self.expire(now),
            Validity::Gone => {}
        }
        validity
    }

    /// Expires the attributes, because a lock on another file was granted.
    ///
    /// Replies in flight still serve the calls that wait for them.
    pub fn handle_lock_granted(&mut self, now: Instant) {
        self.freshness.lock_granted = Some(now);
        self.freshness.refreshed = None;
        self.freshness.doubt_until(now);
    }

    /// Records that the inode has changed in the cluster until this time, in an unknown way.
    pub fn expire(&mut self, time: Instant) {
        self.freshness.known_since = self.freshness.known_since.max(time);
        self.freshness.refreshed = None;
        self.freshness.doubt_until(time);
    }
}
