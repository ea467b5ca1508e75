//! What the kernel may have cached of an inode.

use super::InodeState;
use crate::job::JobFlag;
use crate::limit::CACHE_TIME;
use dfs_core::time::FileTime;
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct KernelView {
    /// The kernel has cached nothing from before this [generation](InodeState::generation).
    pub generation: u64,
    /// True if the kernel may have pages from before the inode entered the mount's cache, so that `open` must drop them.
    pub may_have_older_pages: bool,
    /// True if the kernel has read bytes, and may still have them.
    pub has_read: bool,
    /// The attributes that the kernel received last.
    shown: Option<ShownAttributes>,
    /// Until when the kernel may use these attributes without asking.
    pub attributes_valid_until: Option<Instant>,
    /// Counts the running requests for the attributes: each holds a clone.
    pub requests: Arc<()>,
    /// Set while a job makes the kernel drop its cache.
    pub drop_job: JobFlag,
}

#[derive(Clone, Copy, Debug)]
struct ShownAttributes {
    size: u64,
    modified: FileTime,
}

impl KernelView {
    /// Returns true if the kernel neither uses attributes nor waits for them. It ignores a reply if its cache is dropped meanwhile,
    /// and then reads up to an outdated size.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.attributes_valid_until < Some(now) && Arc::strong_count(&self.requests) == 1
    }
}

impl InodeState {
    /// Records that the kernel receives the present attributes.
    pub fn handle_shown(&mut self, now: Instant) {
        self.kernel.shown = Some(ShownAttributes { size: self.size(), modified: self.shown_attributes().modified });
        // Twice the cache time, because the kernel starts its timer only when it gets the reply.
        self.kernel.attributes_valid_until = Some(now + 2 * CACHE_TIME);
    }

    /// Marks the kernel's pages as outdated, because the file cannot be checked. The next read reports the error.
    pub fn give_up_pages(&mut self) {
        (self.generation, self.kernel.has_read) = (self.generation + 1, false);
    }

    /// Returns true if the kernel may have pages that are outdated.
    pub fn has_outdated_pages(&self) -> bool {
        self.kernel.generation < self.generation
    }

    /// Returns true if the attributes of an open file would not make the kernel drop outdated pages. Programs can change bytes
    /// and keep the size and the time.
    pub fn hides_outdated_pages(&self) -> bool {
        let is_same =
            |shown: ShownAttributes| (shown.size, shown.modified) == (self.size(), self.shown_attributes().modified);
        self.handles > 0 && self.has_outdated_pages() && self.kernel.shown.is_some_and(is_same)
    }
}
