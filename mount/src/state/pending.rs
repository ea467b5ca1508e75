//! The changes of a file that are not stored yet, and the calls that add to them.

use super::room::SpaceReservation;
use super::write_back::StoreSchedule;
use super::{InodeState, OnFailure, StoreProgress};
use crate::dirty::{DirtyBytes, DirtyRanges};
use dfs_client::SessionId;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::AttributeChange;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

/// The properties of the calling program that affect a change.
#[derive(Clone, Copy, Debug, Default)]
pub struct Author {
    /// The session on whose locks the change depends.
    pub session: Option<SessionId>,
    /// True if the file loses its set-ID bits.
    pub clears_set_id: bool,
}

/// Changes that are not stored yet. In a [shared](super::Lifecycle::is_shared) file, only writes stay pending after their call returns.
#[derive(Debug, Default)]
pub struct PendingChanges {
    pub dirty: DirtyRanges,
    pub attributes: AttributeChange,
    /// The temporary file.
    pub spill: Option<Arc<File>>,
    /// The number of bytes that were written to the temporary file.
    pub spilled_bytes: u64,
    pub(super) schedule: StoreSchedule,
    /// The number of bytes that were written since the schedule was last checked.
    pub(super) written_bytes: u64,
    /// A failed store that the next one must resume.
    pub unfinished: Option<Box<StoreProgress>>,
    /// True if the last write may be a part of an append that the kernel has split.
    pub is_within_append: bool,
    pub on_failure: OnFailure,
    pub room: Option<SpaceReservation>,
    /// True if the cluster has other bytes than those to which the changes apply. A commit combines them.
    pub is_behind: bool,
    /// True if the file was truncated to nothing, so that its stored bytes no longer matter.
    pub replaces: bool,
    /// False as long as all changes are writes with `O_APPEND`.
    pub has_offsets: bool,
    /// True if the next commit publishes a [`Draft`](super::Draft).
    pub publishes: bool,
    /// The session on whose locks the changes depend. They are refused once it has ended.
    pub session: Option<SessionId>,
}

impl InodeState {
    /// Records that the pending changes depend on the locks of a session.
    ///
    /// If they already depend on an earlier session, which has ended, they keep that dependency.
    pub fn depend_on(&mut self, session: Option<SessionId>) {
        if self.has_changes() {
            self.pending.session = self.pending.session.or(session);
        }
    }

    /// Records the session of a change, and whether the change clears the set-ID bits.
    ///
    /// Must be called right after each change of the bytes, so that one commit has the bytes and the mode.
    pub fn handle_author(&mut self, author: Author) {
        self.depend_on(author.session);
        self.pending.attributes.clears_set_id |= author.clears_set_id && self.has_changes();
    }

    /// Adds a change of attributes to the pending changes.
    pub fn handle_attributes(&mut self, change: AttributeChange, now: FileTime) {
        self.pending.attributes = self.pending.attributes.then(change);
        self.touch(now);
    }

    pub(super) fn touch(&mut self, now: FileTime) {
        self.touched = self.touched.max(Some(now.max(FileTime(self.changed.0.saturating_add(1)))));
    }

    fn modify(&mut self, now: FileTime) {
        self.lifecycle.handle_change();
        self.handle_attributes(AttributeChange { modified: Some(now), ..AttributeChange::default() }, now);
    }

    /// Moves the pending modification time of a shared file up to `now`. An older time could overwrite that of another machine's change.
    pub fn postdate_writes(&mut self, now: FileTime) {
        if self.lifecycle.is_shared() {
            self.pending.attributes.modified = self.pending.attributes.modified.map(|written| written.max(now));
        }
    }

    /// Returns true if the pending changes must be stored before a change of this kind. Appends go to the end that the file
    /// has at their commit, so they cannot share a commit with changes at offsets.
    pub fn conflicts_with(&self, is_append: bool) -> bool {
        self.is_frozen() || self.lifecycle.is_shared() && self.has_new_bytes() && self.pending.has_offsets == is_append
    }

    pub fn handle_write(&mut self, range: Range<u64>, bytes: DirtyBytes, is_append: bool, now: FileTime) {
        self.pending.written_bytes += range.end - range.start;
        self.pending.dirty.write(range, bytes);
        self.pending.has_offsets |= !is_append;
        self.modify(now);
    }

    pub fn handle_hole(&mut self, range: Range<u64>, now: FileTime) {
        self.pending.dirty.punch(range);
        self.pending.has_offsets = true;
        self.modify(now);
    }

    pub fn handle_extend(&mut self, size: u64, now: FileTime) {
        self.pending.dirty.extend(size);
        self.pending.has_offsets = true;
        self.modify(now);
    }

    pub fn handle_truncate(&mut self, size: u64, now: FileTime) {
        if size == 0 {
            let PendingChanges { attributes, schedule, .. } = self.pending;
            self.pending = PendingChanges { attributes, schedule, replaces: true, ..PendingChanges::default() };
        }
        self.pending.dirty.truncate(size);
        self.pending.has_offsets = true;
        self.modify(now);
    }
}
