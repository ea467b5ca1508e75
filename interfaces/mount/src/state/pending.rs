//! The changes of a file that are not stored yet, and the calls that add to them.

use super::space::SpaceReservation;
use super::touch::Touches;
use super::view::{CommitPlanner, Editor};
use super::write_back::WriteBackStatus;
use super::{InodeState, OnFailure};
use crate::limit::{REQUEST_BYTES_MAX, SPILLED_BYTES_MAX};
use crate::state::dirty::{DirtyBytes, DirtyRanges};
use dfs_client::{FileRevision, SessionId};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{AttributeChange, EditedRange};
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// When the mount has too many dirty ranges, it writes back the files with at least this many.
const DIRTY_RANGES_MIN: usize = 64;

/// The kernel splits writes at multiples of this size, in bytes.
const PAGE_BYTES: u64 = 4096;
/// The largest page size that kernels use on this architecture, in bytes.
const PAGE_BYTES_MAX: u64 = if cfg!(target_arch = "x86_64") { PAGE_BYTES } else { 64 * 1024 };

/// A change to a file's content other than a write: a truncation, an extension or a hole.
pub enum Reshaping {
    Truncate(u64, AttributeChange),
    /// Makes the file at least this long.
    Extend(u64),
    Hole(Range<u64>),
}

/// A write whose bytes the mount has buffered or streamed.
pub struct AcceptedWrite {
    pub range: Range<u64>,
    pub bytes: DirtyBytes,
    /// The offset at which the kernel expects the bytes. An append may go elsewhere.
    pub kernel_offset: u64,
    /// The stored content when `range` was chosen.
    pub base: Option<Arc<FileRevision>>,
    pub is_append: bool,
    /// True if the write bypassed the kernel's cache.
    pub is_direct: bool,
    pub author: Author,
}

/// The properties of the calling program that affect a change.
#[derive(Clone, Copy, Debug, Default)]
pub struct Author {
    /// The mount's session if the program holds locks. The change is refused once it has ended.
    pub session: Option<SessionId>,
    /// The process id, or zero if it is unknown.
    pub process: u32,
    /// The user id, if the mount is shared and knows it.
    pub uid: Option<u32>,
    /// True if the file loses its set-ID bits.
    pub clears_set_id: bool,
}

/// A file's changes that are not stored yet.
///
/// If other machines can change the file too, only writes are buffered. All other changes are
/// committed before their calls return.
#[derive(Debug, Default)]
pub struct PendingChanges {
    dirty: DirtyRanges,
    attributes: AttributeChange,
    spill: Option<Arc<File>>,
    /// The number of bytes that were written to the temporary file.
    spilled_bytes: u64,
    pub(super) store: WriteBackStatus,
    pub(super) touches: Touches,
    pub(super) reservation: Option<SpaceReservation>,
    /// True if another client has changed the stored file. The next commit combines both changes.
    is_behind: bool,
    /// The date of the first change to the bytes. Unlike an `Instant`, it shows a suspension.
    began_at: Option<FileTime>,
    replaces: bool,
    has_offsets: bool,
    publishes: bool,
    session: Option<SessionId>,
    /// The last known process that made one of the changes, or zero.
    pub process: u32,
}

impl PendingChanges {
    pub fn dirty(&self) -> &DirtyRanges {
        &self.dirty
    }

    pub(super) fn attributes(&self) -> AttributeChange {
        self.attributes
    }

    /// Returns the temporary file for the bytes that did not fit into memory.
    pub fn spill(&self) -> Option<Arc<File>> {
        self.spill.clone()
    }

    /// Returns the session whose locks protect the changes.
    ///
    /// The cluster refuses the changes once that session has ended.
    pub fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Returns true if the file was truncated to nothing, so that its stored bytes no longer
    /// matter.
    pub(super) fn replaces(&self) -> bool {
        self.replaces
    }

    /// Returns true if any change is at a fixed offset, rather than an `O_APPEND` write.
    pub(super) fn has_offsets(&self) -> bool {
        self.has_offsets
    }

    /// Returns true if the first change to the bytes is at least `age` old, or the clock has jumped.
    pub(super) fn is_as_old_as(&self, age: Duration, now: FileTime) -> bool {
        self.began_at.is_some_and(|time| Duration::from_nanos(now.0.abs_diff(time.0)) >= age)
    }

    /// Returns true if the next commit makes a file's new version visible under its name.
    pub(super) fn publishes(&self) -> bool {
        self.publishes
    }

    /// Returns true if the changes have reached a limit, and must be written back before the next
    /// one.
    pub(super) fn is_full(&self, mount_has_too_many_ranges: bool) -> bool {
        let has_too_many_ranges =
            mount_has_too_many_ranges && self.dirty.count() >= DIRTY_RANGES_MIN;
        has_too_many_ranges || self.spilled_bytes >= SPILLED_BYTES_MAX || self.dirty.fills_commit()
    }

    /// Records that another client has changed the content on which the changes are based.
    pub(super) fn record_remote_change(&mut self) {
        self.is_behind = true;
    }

    /// Records that the pending changes are based on the cluster's current content, so they are no
    /// longer behind another client's change.
    pub(super) fn catch_up(&mut self) {
        self.is_behind = false;
    }

    pub(super) fn set_dirty(&mut self, dirty: DirtyRanges) {
        self.dirty = dirty;
    }

    /// Makes the changes count as so old that they must not overwrite another client's.
    pub(super) fn make_late(&mut self) {
        self.began_at = Some(FileTime::default());
    }

    /// Makes the commit clear the file's set-ID bits.
    pub(super) fn clear_set_id(&mut self) {
        self.attributes.clears_set_id = true;
    }
}

/// Where a write puts its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePosition {
    /// At the end of the file, as with `O_APPEND`.
    End,
    /// At a given offset.
    Offset,
}

impl InodeState {
    /// Forgets the pending changes, because they were stored or dropped.
    pub(super) fn clear_pending(&mut self) {
        self.pending = PendingChanges::default();
        self.attributes.clear_touch();
    }

    /// Counts bytes that are about to go to the temporary file. Returns that file if it exists.
    pub fn begin_spill(&mut self, bytes: u64) -> Option<Arc<File>> {
        self.pending.spilled_bytes += bytes;
        self.pending.spill()
    }

    /// Keeps the temporary file until the changes are stored.
    pub fn handle_spilled(&mut self, file: Arc<File>) {
        self.pending.spill = Some(file);
    }

    /// Records that an upload has taken over the written bytes.
    pub fn handle_stream_started(&mut self) {
        self.pending.dirty.stream();
    }
}

impl Editor<'_> {
    /// Ties the pending changes to a lock session, so that the cluster refuses them if it ends.
    ///
    /// Changes that are already tied to an earlier session stay tied to that one.
    pub fn depend_on(&mut self, session: Option<SessionId>) {
        if self.has_changes() {
            self.pending.session = self.pending.session.or(session);
        }
    }

    /// Records the process and the session of a change, and whether the change clears the set-ID bits.
    ///
    /// Must be called right after each change to the content, so that the new bytes and the new
    /// mode are committed together.
    pub fn handle_author(&mut self, author: Author) {
        if author.process != 0 {
            self.pending.process = author.process;
        }
        self.writers.handle_change(author.uid);
        self.depend_on(author.session);
        self.pending.attributes.clears_set_id |= author.clears_set_id && self.has_changes();
    }

    /// Adds a change of attributes to the pending changes.
    pub fn handle_attributes(&mut self, change: AttributeChange, now: FileTime) {
        self.pending.attributes = self.pending.attributes.then(change);
        self.attributes.touch(now);
    }

    /// Records that the file's bytes changed, and sets its modification time.
    fn modify(&mut self, now: FileTime) {
        self.lifecycle.handle_change();
        self.pending.began_at.get_or_insert(now);
        self.handle_attributes(
            AttributeChange { modified: Some(now), ..AttributeChange::default() },
            now,
        );
    }

    /// Advances the pending modification time to `now`, if other machines can change the file.
    ///
    /// Otherwise the commit could overwrite another machine's mtime with an older one.
    pub fn advance_pending_mtime(&mut self, now: FileTime) {
        if self.lifecycle.is_shared() {
            self.pending.attributes.modified =
                self.pending.attributes.modified.map(|write_time| write_time.max(now));
        }
    }

    /// Makes the next commit publish the file under its name, if it is an unpublished version.
    pub fn request_publication(&mut self) {
        self.pending.publishes = self.lifecycle.is_draft();
    }

    /// Adds a write to the pending changes. `time` is the file's new modification time.
    pub fn add_write(&mut self, write: AcceptedWrite, time: FileTime, now: Instant) {
        let AcceptedWrite { range, bytes, kernel_offset, base, is_append, is_direct, author } =
            write;

        // While this append waited, a lookup may have cached other clients' appends. Go back to the
        // cached content from which its offset was computed. The commit still appends after their
        // bytes.
        let has_end_moved = is_append && !self.has_changes() && self.size() != range.start;
        if has_end_moved && let Some(base) = base {
            self.set_content(base);
            self.freshness.require_revalidation_after(now);
        }

        self.handle_kernel_size(kernel_offset + (range.end - range.start));
        if self.kernel.has_read() {
            self.kernel.kept_pages.handle_write(range.clone().into());
        }

        // The kernel's page cache is wrong if the write bypassed it, or landed at another offset
        // than the kernel expects.
        if is_direct || range.start != kernel_offset {
            self.kernel.outdate_pages();
        }

        // Note whether more of this append may follow, so that a write-back does not cut it in two.
        // The kernel splits a write at the maximum request size, and a cached write also at page
        // boundaries.
        let fills_request = range.end - range.start + PAGE_BYTES_MAX > REQUEST_BYTES_MAX as u64;
        let may_be_split = fills_request || (!is_direct && range.end % PAGE_BYTES == 0);
        self.pending.store.expect_rest_of_append(is_append && may_be_split);

        let stored_mtime = self.attributes.times().modified;
        self.pending.touches.handle_write(stored_mtime, now);

        let position = if is_append { WritePosition::End } else { WritePosition::Offset };
        self.handle_write(range, bytes, position, time);
        self.handle_author(author);
    }

    /// Adds a truncation, extension or hole to the pending changes.
    pub fn reshape(&mut self, change: Reshaping, author: Author, now: FileTime) {
        match change {
            Reshaping::Truncate(size, attributes) => {
                self.handle_truncate(size, now);
                self.handle_attributes(attributes, now);
            }
            Reshaping::Extend(size) => self.handle_extend(size, now),
            Reshaping::Hole(range) => self.handle_hole(range, now),
        }
        self.handle_author(author);
    }

    /// Adds a truncation, extension or hole that the caller commits at once, without later retries.
    ///
    /// If that commit fails, the change is undone. Any earlier pending changes are reported as
    /// lost.
    pub fn reshape_once(&mut self, change: Reshaping, author: Author, now: FileTime) {
        let on_failure = if self.has_changes() { OnFailure::Lose } else { OnFailure::Undo };
        self.reshape(change, author, now);
        self.commits().set_failure_policy(on_failure);
    }

    /// Marks a written range as dirty, and updates the modification time.
    pub(super) fn handle_write(
        &mut self,
        range: Range<u64>,
        bytes: DirtyBytes,
        position: WritePosition,
        now: FileTime,
    ) {
        self.pending.store.count_write(range.end - range.start);
        if let Some(journal) = &mut self.journal {
            journal.handle_write(range.clone());
        }
        self.pending.dirty.write(range, bytes);
        // Unlike an append, an ordinary write must be committed at its exact offset.
        self.pending.has_offsets |= position == WritePosition::Offset;
        self.modify(now);
    }

    /// Adds a punched hole to the pending changes. Unlike an append, it has a fixed offset
    /// (`has_offsets`).
    fn handle_hole(&mut self, range: Range<u64>, now: FileTime) {
        self.pending.dirty.punch(range);
        self.pending.has_offsets = true;
        self.modify(now);
    }

    /// Records that the file must grow to at least `size`. Unlike an append, that is a fixed offset
    /// (`has_offsets`).
    pub(super) fn handle_extend(&mut self, size: u64, now: FileTime) {
        self.pending.dirty.extend(size);
        self.pending.has_offsets = true;
        self.modify(now);
    }

    /// Adds a truncation to the pending changes, and updates the modification time.
    pub(super) fn handle_truncate(&mut self, size: u64, now: FileTime) {
        // Emptying the file makes all earlier writes obsolete.
        if size == 0 {
            self.pending = PendingChanges {
                attributes: self.pending.attributes,
                store: self.pending.store.emptied(),
                replaces: true,
                ..PendingChanges::default()
            };
        }

        self.pending.dirty.truncate(size);
        self.pending.has_offsets = true;
        self.modify(now);
    }
}

impl CommitPlanner<'_> {
    /// Returns true if the pending changes must be written back before the next change.
    ///
    /// That is the case if a failed commit must be retried unchanged. Also, if other machines can
    /// change the file, appends cannot share a commit with changes at fixed offsets, because the
    /// cluster chooses an append's offset at commit time.
    pub(super) fn conflicts_with(&self, position: WritePosition) -> bool {
        let has_only_appends = !self.pending.has_offsets;
        let mixes_appends_and_offsets =
            self.has_new_bytes() && has_only_appends != (position == WritePosition::End);
        self.pending.has_unfinished_commit()
            || (self.lifecycle.is_shared() && mixes_appends_and_offsets)
    }

    /// Returns true if a write-back should now combine the pending changes with another client's.
    pub fn needs_combining(&self) -> bool {
        // `is_behind` means that another client has changed the stored file. After a failed
        // write-back, wait for its retry instead.
        self.pending.is_behind && self.lifecycle.is_shared() && self.pending.store_error().is_none()
    }

    /// Returns true if the changes must be written back before a lock is released.
    ///
    /// A new version that is still being written is exempt, because only `close` and `fsync`
    /// publish it.
    pub fn is_guarded_by_lock(&self) -> bool {
        self.pending.session.is_some() && !self.is_open_draft()
    }

    /// Returns the changed ranges, with their offsets in the file.
    ///
    /// The commit of an append uses different offsets.
    pub fn edited_ranges(&self) -> Vec<EditedRange> {
        self.pending.dirty.edited(self.base_size())
    }
}
