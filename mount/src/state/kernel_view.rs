//! What the kernel may have cached of an inode.

use super::InodeState;
use crate::job::JobFlag;
use crate::limit::CACHE_TIME;
use dfs_core::time::FileTime;
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct KernelView {
    /// Increases when the content changes, and the kernel's cache does not.
    content_generation: u64,
    /// The kernel has cached nothing from before this generation.
    cached_generation: u64,
    /// True if the kernel may have pages from before the inode entered the mount's cache, so that `open` must drop them.
    may_have_older_pages: bool,
    /// True if the kernel has read bytes, and may still have them.
    has_read: bool,
    /// The attributes that the kernel received last.
    shown: Option<ShownAttributes>,
    /// Until when the kernel may use these attributes without asking.
    attributes_valid_until: Option<Instant>,
    /// Counts the running requests for the attributes: each holds a clone.
    requests: Arc<()>,
    /// Set while a job makes the kernel drop its cache.
    drop_job: JobFlag,
}

#[derive(Clone, Copy, Debug)]
struct ShownAttributes {
    size: u64,
    modified: FileTime,
}

impl KernelView {
    /// Returns true if the kernel has read bytes, and may still have them.
    pub fn has_read(&self) -> bool {
        self.has_read
    }

    /// Returns true if `open` may let the kernel keep its pages.
    pub fn can_keep_pages(&self) -> bool {
        !self.may_have_older_pages
    }

    /// Returns the content's generation if the kernel may have pages of an older one.
    pub fn missed_generation(&self) -> Option<u64> {
        (self.cached_generation < self.content_generation).then_some(self.content_generation)
    }

    /// Counts a request for the attributes as running, until the result is dropped.
    pub fn begin_request(&self) -> Arc<()> {
        Arc::clone(&self.requests)
    }

    /// Records that the kernel may have known the inode before it entered the mount's cache.
    pub(super) fn assume_older_pages(&mut self) {
        self.may_have_older_pages = true;
    }

    /// Returns true if the kernel neither uses attributes nor waits for them. It ignores a reply if its cache is dropped meanwhile,
    /// and then reads up to an outdated size.
    fn is_idle(&self, now: Instant) -> bool {
        self.attributes_valid_until < Some(now) && Arc::strong_count(&self.requests) == 1
    }
}

impl InodeState {
    /// Records that the kernel receives the present attributes.
    pub(super) fn handle_shown(&mut self, now: Instant) {
        self.kernel.shown = Some(ShownAttributes { size: self.size(), modified: self.shown_attributes().modified });
        // Twice the cache time, because the kernel starts its timer only when it gets the reply.
        self.kernel.attributes_valid_until = Some(now + 2 * CACHE_TIME);
    }

    /// Records that the kernel reads bytes.
    pub fn handle_read(&mut self) {
        self.kernel.has_read = true;
        self.kernel.may_have_older_pages = false;
    }

    /// Forgets that the kernel has attributes. Returns true if it may still use them, so the caller must drop them.
    pub fn revoke_kernel_attributes(&mut self, now: Instant) -> bool {
        self.kernel.attributes_valid_until.take() > Some(now)
    }

    /// Marks the kernel's pages as outdated.
    pub fn outdate_pages(&mut self) {
        self.kernel.content_generation += 1;
    }

    /// Records that the kernel has dropped all pages from before `generation`.
    pub fn handle_pages_dropped(&mut self, generation: u64) {
        self.kernel.cached_generation = self.kernel.cached_generation.max(generation);
    }

    /// Returns the flag for a job that drops the kernel's outdated pages, if such a job should start now.
    pub fn poll_drop_job(&mut self, now: Instant) -> Option<&mut JobFlag> {
        let is_due = self.has_outdated_pages() && self.kernel.is_idle(now) && !self.kernel.drop_job.is_set();
        is_due.then_some(&mut self.kernel.drop_job)
    }

    /// Marks the kernel's pages as outdated, because the file cannot be checked. The next read reports the error.
    pub fn give_up_pages(&mut self) {
        self.outdate_pages();
        self.kernel.has_read = false;
    }

    /// Returns true if the kernel may have pages that are outdated.
    pub fn has_outdated_pages(&self) -> bool {
        self.kernel.missed_generation().is_some()
    }

    /// Returns true if the attributes of an open file would not make the kernel drop outdated pages. Programs can change bytes
    /// and keep the size and the time.
    pub fn hides_outdated_pages(&self) -> bool {
        let is_same =
            |shown: ShownAttributes| (shown.size, shown.modified) == (self.size(), self.shown_attributes().modified);
        self.handles.is_open() && self.has_outdated_pages() && self.kernel.shown.is_some_and(is_same)
    }
}
