//! Decides how long an inode's cached state is valid, and which replies are too old to replace it.
//!
//! A reply's age is measured from the time at which its request was sent, which is called
//! `asked_at`.

use super::{InodeState, Validity};
use crate::limit::CACHE_TIME;
use dfs_core::types::id::CommitNumber;
use dfs_core::wire::metadata::ListEntry;
use tokio::time::Instant;

/// The age of an inode's cached state.
#[derive(Debug)]
pub struct Freshness {
    /// Replies to requests from before this time are outdated.
    known_since: Instant,
    /// When this mount last changed an entry of this directory, or touched this file.
    entry_changed_at: Option<Instant>,
    /// When the cached attributes were requested, or `None` if they have expired.
    refreshed_at: Option<Instant>,
    /// When this mount last got a lock while the file was open, or lost the directory's lease.
    ///
    /// Replies to earlier requests do not count as a refresh.
    doubted_at: Option<Instant>,
    /// The send time of the last request that confirmed the cached content.
    confirmed_at: Option<Instant>,
    /// `open` ignores confirmations that were requested at or before this time.
    invalidated_at: Option<Instant>,
    /// The newest commit among the file's earlier cached revisions.
    newest_commit: Option<CommitNumber>,
}

impl Freshness {
    pub(super) fn new(now: Instant) -> Freshness {
        Freshness {
            known_since: now,
            entry_changed_at: None,
            refreshed_at: Some(now),
            doubted_at: None,
            confirmed_at: None,
            invalidated_at: None,
            newest_commit: None,
        }
    }

    /// Returns true if the cached state is newer than the reply to a request sent at `asked_at`.
    pub(super) fn is_newer_than(&self, asked_at: Instant) -> bool {
        asked_at < self.known_since
    }

    /// Returns true if this mount changed an entry of this directory after `time`.
    pub(super) fn has_entry_change_after(&self, time: Instant) -> bool {
        self.entry_changed_at > Some(time)
    }

    /// Returns true if an event after `time`, such as a lock grant, requires revalidating the
    /// cache.
    pub(super) fn was_invalidated_after(&self, time: Instant) -> bool {
        self.invalidated_at > Some(time)
    }

    /// Records that the cached attributes come from a request that was sent at `asked_at`.
    pub(super) fn handle_reply(&mut self, asked_at: Instant) {
        self.known_since = asked_at;
        self.refresh(asked_at);
    }

    /// Records that a request sent at `asked_at` confirmed that the cached content is current.
    pub(super) fn confirm(&mut self, asked_at: Instant) {
        self.confirmed_at = Some(asked_at);
    }

    /// Records that the cached state is the result of this mount's own change.
    ///
    /// The state counts as fresh from `now`, and replies to earlier requests are outdated.
    pub(super) fn handle_own_change(&mut self, now: Instant) {
        self.known_since = now;
        self.refreshed_at = Some(now);
    }

    /// Records that this mount changed an entry of this directory.
    pub(super) fn handle_entry_change(&mut self, now: Instant) {
        self.entry_changed_at = Some(now);
    }

    /// Remembers the newest commit that was cached, so that a later rollback can be detected.
    pub(super) fn remember_commit(&mut self, commit: CommitNumber) {
        if !commit.is_provisional() {
            self.newest_commit = self.newest_commit.max(Some(commit));
        }
    }

    /// Marks the replies to earlier requests as outdated. The cached state stays valid.
    pub(super) fn ignore_replies_before(&mut self, time: Instant) {
        self.known_since = self.known_since.max(time);
    }

    /// Makes `open` ask the cluster, unless a lookup after `time` confirms the content.
    pub(super) fn require_revalidation_after(&mut self, time: Instant) {
        self.invalidated_at = self.invalidated_at.max(Some(time));
    }

    /// Marks the attributes as fresh, unless they were requested before a lock grant or recall.
    fn refresh(&mut self, asked_at: Instant) {
        let is_after_doubt = Some(asked_at) >= self.doubted_at;
        self.refreshed_at = is_after_doubt.then_some(asked_at);
    }
}

impl InodeState {
    /// Returns true if `stat` must ask the cluster.
    pub fn needs_refresh(&self, now: Instant) -> bool {
        let is_old =
            self.freshness.refreshed_at.is_none_or(|asked_at| now >= asked_at + CACHE_TIME);
        // The cluster has nothing newer for a file that only this mount can change, or for a
        // removed directory.
        is_old && !self.has_private_changes() && !self.is_removed_directory()
    }

    /// Returns true if this file's attributes were invalidated, and other machines can change it.
    pub fn is_expired(&self) -> bool {
        self.freshness.refreshed_at.is_none() && !self.is_directory() && self.lifecycle.is_shared()
    }

    /// Returns true if `open` needs no request, because its lookup just confirmed the content.
    pub fn is_confirmed(&self, now: Instant) -> bool {
        let is_recent =
            self.freshness.confirmed_at.is_some_and(|asked_at| now < asked_at + CACHE_TIME);
        let is_trusted = self.freshness.confirmed_at > self.freshness.invalidated_at;
        // A file that exists only in this mount needs no confirmation.
        self.lifecycle.is_local() || (is_recent && is_trusted)
    }

    /// Returns true if the file is at an older commit than the mount has seen before.
    ///
    /// Only a recovery of the cluster or replies out of order cause that.
    pub fn is_rolled_back(&self) -> bool {
        self.file().is_some_and(|file| Some(file.info.commit) < self.freshness.newest_commit)
    }

    /// Records whether another client has created a file with this uncommitted file's name.
    ///
    /// If so, the next commit must apply the pending changes to that client's file.
    pub fn handle_name_checked(&mut self, is_taken: bool, asked_at: Instant) {
        // Ignore the result if the file has been committed since, or if the cached state is newer.
        if !self.lifecycle.is_new() || self.freshness.is_newer_than(asked_at) {
            return;
        }

        if is_taken {
            self.pending.record_remote_change();
        }
        self.freshness.refresh(asked_at);
    }

    /// Adopts the state that this file had when its lock was granted.
    pub fn handle_locked(
        &mut self,
        entry: Option<&ListEntry>,
        asked_at: Instant,
        now: Instant,
    ) -> Validity {
        let validity = self.handle_found(entry, asked_at);

        // Make sure that replies to requests already in flight are ignored, because the cluster may
        // have served them before the grant. Advancing `known_since` does that, and so does
        // `expire`.
        match validity {
            Validity::Current => self.freshness.known_since = now,
            Validity::Undecided => self.expire(now),
            Validity::Gone => {}
        }
        validity
    }

    /// Expires the attributes after a recall, or the grant of a lock that may protect this file.
    ///
    /// Replies that are already in flight are still applied, but do not count as a refresh.
    pub fn doubt(&mut self, now: Instant) {
        self.require_refresh_after(now);
        self.freshness.require_revalidation_after(now);
    }

    /// Makes `stat` ask the cluster, until a request from `now` or later has been answered.
    pub fn require_refresh_after(&mut self, now: Instant) {
        self.freshness.doubted_at = Some(now);
        self.freshness.refreshed_at = None;
    }

    /// Makes `stat` ask the cluster and returns true, unless a request since `time` was answered.
    pub fn require_confirmation_since(&mut self, time: Instant) -> bool {
        let is_unconfirmed = self.freshness.confirmed_at < Some(time);
        if is_unconfirmed {
            self.require_refresh_after(time.max(self.freshness.doubted_at.unwrap_or(time)));
        }
        is_unconfirmed
    }

    /// Invalidates the cached state, because the inode changed in the cluster before `time`.
    pub fn expire(&mut self, time: Instant) {
        // Ignore replies to earlier requests, and make both `stat` and `open` ask the cluster
        // again.
        self.freshness.ignore_replies_before(time);
        self.freshness.refreshed_at = None;
        self.freshness.require_revalidation_after(time);
    }
}
