//! Tracks which of an inode's attributes and pages the kernel may have cached.
//!
//! Linux ignores the attributes in a reply if it has updated or dropped the inode's attributes
//! since it sent the request (`attr_version` in `fs/fuse/inode.c`). So of two overlapping requests,
//! the first reply wins, even if the second one is newer.
//!
//! That matters for a *contended* file: one that several threads use while another machine changes
//! it. The kernel may not cache its attributes, so `stat` asks for them, and shows the reply itself.
//!
//! A thread may handle a cacheable reply from before that change at any later time, and so start
//! the kernel's timer. The first lookup after the change therefore *fences* such replies, with one
//! invalidation. That also voids the replies in flight, so it must not happen at each change: a
//! concurrent `read` would end at an old size.
//!
//! An eviction loses this state. Any unhandled reply from before it then counts as outdated.

use super::kept_pages::KeptPages;
use super::view::Shown;
use super::{InodeState, Lifecycle};
use crate::job::JobFlag;
use crate::limit::{CACHE_TIME, CONTENTION_TIME};
use dfs_client::Revision;
use dfs_core::limit::KERNEL_LEASE_MAX;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileMode, FileOwner};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct KernelView {
    /// Increases whenever the content changes without the kernel's knowledge.
    content_generation: u64,
    /// The kernel has cached nothing from before this generation.
    cached_generation: u64,
    /// The last generation that the kernel can detect from a new size or mtime in a reply.
    announced_generation: u64,
    /// True if the kernel may have pages from before the inode entered the mount's cache.
    ///
    /// `open` must then drop them.
    may_have_older_pages: bool,
    /// True if the kernel has read bytes, and may still have them.
    has_read: bool,
    pub kept_pages: KeptPages,
    /// The attributes that the kernel received last.
    shown: Option<ShownAttributes>,
    /// True if two replies differed in their permissions. The kernel may have ignored the second.
    has_changed_permissions: bool,
    /// Until when the kernel may use these attributes without asking.
    attributes_valid_until: Option<Instant>,
    /// The last attributes that the kernel was allowed to cache.
    cacheable: Option<CacheableAttributes>,
    /// The cacheable replies that the kernel may not have handled yet.
    unconfirmed: Option<UnconfirmedReplies>,
    /// True if `unconfirmed` may lack replies from before the inode entered the mount's cache.
    may_lack_replies: bool,
    /// The thread that gets the next reply, if it is known.
    recipient: Option<u32>,
    /// When the mount last found a change by another machine.
    remote_change_at: Option<Instant>,
    /// The thread that last asked for the attributes.
    thread: u32,
    asked_at: Option<Instant>,
    /// When any other thread last asked for them.
    other_asked_at: Option<Instant>,
    /// Counts the running lookups and requests for the attributes: each holds a clone.
    requests: Arc<()>,
    /// Set while a job makes the kernel drop its cache.
    drop_job: JobFlag,
    /// Until when the kernel may find the file without a lookup.
    name_cached_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct ShownAttributes {
    size: u64,
    modified: FileTime,
    changed: FileTime,
    permissions: (Option<FileMode>, Option<FileOwner>),
}

#[derive(Clone, Copy, Debug)]
struct UnconfirmedReplies {
    /// The thread that got the only such reply. Its next request confirms it.
    thread: Option<u32>,
    /// True if another machine has changed the file since.
    are_outdated: bool,
}

#[derive(Clone, Copy, Debug)]
struct CacheableAttributes {
    shown_at: Instant,
    changed: FileTime,
}

impl KernelView {
    /// Returns true if the kernel has read bytes, and may still have them.
    pub fn has_read(&self) -> bool {
        self.has_read
    }

    /// Returns true if the kernel has read bytes of a file that another machine changes.
    pub(super) fn has_read_shared_file(&self) -> bool {
        self.has_read && self.remote_change_at.is_some()
    }

    /// Returns true if the mount has found a change by another machine since `time`.
    pub fn has_remote_change(&self, time: Instant) -> bool {
        self.remote_change_at >= Some(time)
    }

    /// Returns true if `open` may let the kernel keep its pages.
    pub fn can_keep_pages(&self) -> bool {
        !self.may_have_older_pages && !self.has_outdated_pages()
    }

    /// Returns the content's generation if the kernel may have pages of an older one.
    pub fn missed_generation(&self) -> Option<u64> {
        (self.cached_generation < self.content_generation).then_some(self.content_generation)
    }

    /// Returns true if the kernel may find this file without a lookup.
    pub(super) fn has_cached_name(&self, now: Instant) -> bool {
        Some(now) < self.name_cached_until
    }

    /// Returns false if all replies that the kernel may still handle have the current attributes.
    pub fn may_have_outdated_replies(&self) -> bool {
        self.may_lack_replies || self.unconfirmed.is_some_and(|replies| replies.are_outdated)
    }

    /// Returns true if several threads use this file while another machine changes it.
    pub fn is_contended(&self, now: Instant) -> bool {
        let earlier_event = self.remote_change_at.min(self.other_asked_at);
        earlier_event.is_some_and(|time| now < time + CONTENTION_TIME)
    }

    /// Counts a lookup or a request for the attributes as running, until the result is dropped.
    ///
    /// Drop it just before showing the attributes for the reply.
    pub fn begin_request(&self) -> Arc<()> {
        Arc::clone(&self.requests)
    }

    /// Returns true if the kernel is waiting for a reply with this inode's attributes.
    pub(super) fn awaits_reply(&self) -> bool {
        Arc::strong_count(&self.requests) > 1
    }

    /// Records that the kernel may have known the inode before it entered the mount's cache.
    pub(super) fn assume_earlier_use(&mut self) {
        self.may_have_older_pages = true;
        self.may_lack_replies = true;
    }

    /// Returns true if the kernel has no valid attributes, and is not waiting for any.
    ///
    /// Only then is it safe to drop its cache. Otherwise the kernel could ignore a reply in flight,
    /// and read up to a stale size.
    fn is_idle(&self, now: Instant) -> bool {
        self.attributes_valid_until < Some(now) && !self.awaits_reply()
    }

    /// Returns true if the kernel may have pages that are outdated.
    pub fn has_outdated_pages(&self) -> bool {
        self.missed_generation().is_some()
    }

    /// Records that the last attributes went into the reply to a change of attributes.
    ///
    /// Linux takes a new mtime from that reply without dropping its pages (`fuse_do_setattr`).
    pub fn retract_announcement(&mut self) {
        self.announced_generation = self.cached_generation;
    }

    /// Records that a reply showed a change to this file that the mount did not know.
    pub fn handle_remote_change(&mut self, now: Instant) {
        self.remote_change_at = self.shown.map(|_| now);
        if let Some(replies) = &mut self.unconfirmed {
            replies.are_outdated = true;
        }
    }

    /// Records that a thread is about to get the attributes. Thread 0 is another one each time.
    pub fn handle_asked(&mut self, thread: u32, now: Instant) {
        if thread != self.thread || thread == 0 {
            self.other_asked_at = self.asked_at;
        }
        self.thread = thread;
        self.asked_at = Some(now);

        self.recipient = Some(thread).filter(|thread| *thread != 0);
        self.unconfirmed.take_if(|replies| replies.thread == Some(thread));
    }

    /// Records whether a reply from before the inode entered the mount's cache may be unhandled.
    pub fn restore_replies(&mut self, has_old_reply: bool) {
        if std::mem::take(&mut self.may_lack_replies) && has_old_reply {
            self.unconfirmed = Some(UnconfirmedReplies { thread: None, are_outdated: true });
        }
    }

    /// Returns true if the kernel may prefer outdated attributes to those in a reply to `thread`.
    ///
    /// The caller must then invalidate them. The file counts as contended, so that no further reply
    /// is cacheable.
    pub fn begin_fence(&mut self, thread: u32, now: Instant) -> bool {
        let is_needed = self
            .unconfirmed
            .is_some_and(|replies| replies.are_outdated && replies.thread != Some(thread));
        if is_needed {
            self.remote_change_at = Some(now);
            self.asked_at = Some(now);
            self.other_asked_at = Some(now);
        }
        is_needed
    }

    /// Records that the kernel ignores all replies from before [`KernelView::begin_fence`].
    pub fn finish_fence(&mut self) {
        self.unconfirmed = None;
    }

    /// Marks the kernel's attributes as expired.
    ///
    /// Returns true if the kernel got any since the last call, or if an outdated reply may be on its
    /// way. The caller must then make the kernel drop them. Their age does not matter, because the
    /// kernel's timer starts only when the thread that asked runs again.
    pub fn revoke_attributes(&mut self) -> bool {
        self.attributes_valid_until.take().is_some() || self.awaits_reply()
    }

    /// Marks the kernel's pages as outdated.
    pub fn outdate_pages(&mut self) {
        self.content_generation += 1;
    }

    /// Records that the kernel has dropped all pages from before `generation`.
    pub fn handle_pages_dropped(&mut self, generation: u64) {
        self.cached_generation = self.cached_generation.max(generation);
    }

    /// Checks whether a background job should now invalidate the kernel's outdated pages.
    ///
    /// If so, returns the flag that the caller must set while that job runs.
    pub fn poll_drop_job(&mut self, now: Instant) -> Option<&mut JobFlag> {
        let is_due = self.has_outdated_pages() && self.is_idle(now) && !self.drop_job.is_set();
        is_due.then_some(&mut self.drop_job)
    }
}

impl InodeState {
    /// Records that the kernel gets the attributes with the mtime `modified`, for `cache_time`.
    pub(super) fn handle_shown(&mut self, modified: FileTime, cache_time: Duration, now: Instant) {
        let size = self.size();
        if self.kernel.shown.is_none_or(|shown| shown.modified != modified) {
            self.kernel.kept_pages.handle_new_mtime();
        }
        if self.kernel.shown.is_none_or(|shown| (shown.size, shown.modified) != (size, modified)) {
            self.kernel.announced_generation = self.kernel.content_generation;
        }

        let changed = self.shown().changed();
        let permissions = self.shown().mode_and_owner();
        self.kernel.has_changed_permissions |=
            self.kernel.shown.is_some_and(|shown| shown.permissions != permissions);
        self.kernel.shown = Some(ShownAttributes { size, modified, changed, permissions });
        let thread = self.kernel.recipient.take();
        if !cache_time.is_zero() {
            self.kernel.cacheable = Some(CacheableAttributes { shown_at: now, changed });
            self.kernel.unconfirmed = Some(match self.kernel.unconfirmed {
                None => UnconfirmedReplies { thread, are_outdated: false },
                Some(earlier) => UnconfirmedReplies { thread: None, ..earlier },
            });
        }

        // Twice the cache time, because the kernel starts its timer only when it gets the reply.
        self.kernel.attributes_valid_until = Some(now + 2 * CACHE_TIME);
    }

    /// Lets the kernel keep its pages from before this inode's eviction, if they are still current.
    pub fn restore_pages(&mut self, revision: Revision) {
        if self.shown().clean_revision() == Some(revision) {
            self.handle_read();
        }
    }

    /// Marks the kernel's pages as outdated after a failed refresh.
    ///
    /// The next read then reaches the mount, bypasses its block cache, and reports the error.
    pub fn distrust_pages(&mut self) {
        self.kernel.outdate_pages();
        self.kernel.has_read = false;
        self.access.forget_read_right();
    }

    /// Records a read by the kernel, which may now have the file's pages in its cache.
    pub fn handle_read(&mut self) {
        self.kernel.has_read = true;
        self.kernel.kept_pages.handle_fetch();
        // The preceding `open` has dropped any pages from before the mount cached this inode.
        self.kernel.may_have_older_pages = false;
    }

    /// Records that the kernel may briefly find this file without a lookup.
    pub fn handle_kernel_lease(&mut self, now: Instant) {
        self.kernel.name_cached_until = Some(now + KERNEL_LEASE_MAX);
    }
}

impl Shown<'_> {
    /// Returns the kernel's outdated mtime, if its unwritten pages are current and worth keeping.
    pub fn old_mtime(&self) -> Option<FileTime> {
        let old_mtime = self.kernel.shown?.modified;

        // Direct I/O would only pay for it.
        let is_direct = self.handles.has_direct_reader() || self.handles.has_direct_writer();
        let is_useful = !is_direct && self.kernel.kept_pages.are_worth_keeping();
        (is_useful && self.kernel.can_keep_pages() && old_mtime != self.attributes().modified)
            .then_some(old_mtime)
    }

    /// Returns true if the kernel keeps its pages, and needs nothing else from the next reply.
    ///
    /// It knows the size from its own writes, but checks permissions against the cached mode.
    pub fn can_void_reply(&self) -> bool {
        let kernel = &self.kernel;
        self.old_mtime().is_some()
            && kernel.remote_change_at.is_none()
            && !kernel.has_changed_permissions
            && kernel.shown.is_some_and(|shown| shown.permissions == self.mode_and_owner())
    }

    fn mode_and_owner(&self) -> (Option<FileMode>, Option<FileOwner>) {
        (self.mode(), self.attributes().owner)
    }

    /// Returns true if the kernel cached attributes of this file after `time` that are outdated.
    ///
    /// It keeps them instead of those in the reply to a request from `time`.
    pub fn has_outdated_attributes_since(&self, time: Instant) -> bool {
        let is_outdated = |attributes: CacheableAttributes| {
            attributes.shown_at > time && attributes.changed != self.changed()
        };
        !self.is_directory() && self.kernel.cacheable.is_some_and(is_outdated)
    }

    /// Returns true if the kernel has the current attributes, and no outdated pages.
    pub fn is_kernel_current(&self) -> bool {
        let is_same = |shown: ShownAttributes| shown.changed == self.changed();
        self.kernel.shown.is_some_and(is_same) && !self.kernel.has_outdated_pages()
    }

    /// Returns the file's revision if it is stored, and has no pending changes.
    fn clean_revision(&self) -> Option<Revision> {
        match &self.lifecycle {
            Lifecycle::Stored(file)
                if !self.has_changes() && !file.info.commit.is_provisional() =>
            {
                Some(file.info.revision())
            }
            _ => None,
        }
    }

    /// Returns the revision that all of the kernel's pages belong to, if it has read any.
    pub fn revision_of_pages(&self) -> Option<Revision> {
        self.clean_revision().filter(|_| self.kernel.has_read && !self.kernel.has_outdated_pages())
    }

    /// Returns true if the kernel may skip the lookups of this file, whose lease shows `revision`.
    ///
    /// The lookup of an open or changed file has more to do: it drops pages, or combines changes.
    /// In a versioned bucket, a commit gives the name to an inode that the kernel does not know.
    pub fn can_be_leased(&self, revision: Revision) -> bool {
        self.clean_revision() == Some(revision)
            && !self.handles.is_open()
            && !self.access.is_write_once()
    }

    /// Returns true if an open file has outdated pages that the kernel cannot detect.
    ///
    /// The kernel compares only the size and the mtime, and a program can change bytes but preserve
    /// both.
    pub fn has_unnoticed_stale_pages(&self, now: Instant) -> bool {
        // Rely on an earlier reply if an invalidation would void the replies to other threads.
        let kernel = &self.kernel;
        let is_announced =
            kernel.is_contended(now) && kernel.announced_generation == kernel.content_generation;

        self.handles.is_open()
            && kernel.has_outdated_pages()
            && self.has_shown_size_and_mtime()
            && !is_announced
    }

    /// Returns true if the kernel's last reply had the current size and mtime.
    fn has_shown_size_and_mtime(&self) -> bool {
        self.kernel.shown.is_some_and(|shown| {
            shown.size == self.size() && shown.modified == self.attributes().modified
        })
    }
}
