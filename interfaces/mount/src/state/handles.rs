//! Counts a file's open handles.

use super::InodeState;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct HandleCounts {
    total: u32,
    /// The handles that can change the file.
    writers: u32,
    /// True from the first use of `O_DIRECT` until the last handle is released.
    has_direct_reader: bool,
    /// True from the first write with `O_DIRECT` until the last handle is released.
    has_direct_writer: bool,
    /// True from the first direct handle that can read until the last handle is released.
    has_unchecked_reader: bool,
    /// While the file is open: a size that the kernel has for sure, in bytes.
    kernel_size: u64,
    /// Present from the loss of a lock until a grant finds it closed, or the file is closed.
    lost_lock: Option<LostLock>,
}

/// A lock that a program may still rely on.
#[derive(Clone, Copy, Debug)]
struct LostLock {
    /// For a WAL index, its size at that time in bytes. SQLite has mapped all of it.
    mapped_size: Option<u64>,
}

impl HandleCounts {
    pub fn is_open(&self) -> bool {
        self.total > 0
    }

    pub fn has_several(&self) -> bool {
        self.total > 1
    }

    pub fn has_writers(&self) -> bool {
        self.writers > 0
    }

    pub fn has_single_writer(&self) -> bool {
        self.writers == 1
    }

    /// Returns true if each read must see all that was stored before it.
    ///
    /// Nobody keeps the attributes by time then, so each read needs a lease or a request.
    pub fn has_direct_reader(&self) -> bool {
        self.has_direct_reader
    }

    pub(super) fn has_direct_writer(&self) -> bool {
        self.has_direct_writer
    }

    /// Returns true if the kernel may read through a handle without asking for the attributes.
    ///
    /// An asynchronous read then ends at the kernel's size, so the mount must raise that by itself.
    pub fn has_unchecked_reader(&self) -> bool {
        self.has_unchecked_reader
    }

    /// Returns true if each read must ask for the attributes, so that it can be refused.
    pub(super) fn has_lost_lock(&self) -> bool {
        self.lost_lock.is_some()
    }

    /// Returns the size up to which a WAL index must seem readable, if its locks were lost.
    ///
    /// A page that is beyond the end or fails to load would kill SQLite with `SIGBUS`.
    pub fn lost_index_size(&self) -> Option<u64> {
        self.lost_lock?.mapped_size
    }
}

impl InodeState {
    /// Counts a new handle. A new writer's first write checks the free space again.
    pub fn handle_opened(&mut self, is_writer: bool) {
        if !self.handles.is_open() {
            self.handles.kernel_size = self.size();
        }

        self.handles.total += 1;
        if is_writer {
            self.handles.writers += 1;
            self.space.forget_estimate();
        }
    }

    /// Counts a released handle, and frees the state that only open files need.
    pub fn handle_released(&mut self, is_writer: bool, now: Instant) {
        self.handles.total -= 1;
        self.handles.writers -= u32::from(is_writer);

        self.end_unused_draft(now);
        if !self.handles.is_open() {
            self.handles.has_direct_reader = false;
            self.handles.has_direct_writer = false;
            self.handles.has_unchecked_reader = false;
            self.forget_lost_lock();
        }
    }

    /// Records that the locks on this open file have ended with their session.
    pub fn handle_lost_lock(&mut self, is_wal_index: bool) {
        let mapped_size = is_wal_index.then(|| self.handles.kernel_size.max(self.size()));
        self.handles.lost_lock = self.handles.is_open().then_some(LostLock { mapped_size });
    }

    /// Records that no program has a lost lock on this file any more.
    pub fn forget_lost_lock(&mut self) {
        if self.handles.lost_lock.take().is_some_and(|lock| lock.mapped_size.is_some()) {
            self.kernel.outdate_pages();
        }
    }

    /// Returns the kernel's size of an open file if a reply must not simply raise it to `size`.
    ///
    /// A direct read could stop short of the new size. A cached read could return the zeros that
    /// fill the old last page, because Linux raises the size before it drops that page
    /// (`fuse_change_attributes` in `fs/fuse/inode.c`).
    pub fn outgrown_kernel_size(&mut self, size: u64) -> Option<u64> {
        let has_readers = self.handles.has_direct_reader
            || self.handles.has_unchecked_reader
            || self.kernel.has_read_shared_file();
        if self.handles.is_open() && has_readers && self.handles.kernel_size < size {
            return Some(self.handles.kernel_size);
        }

        self.handles.kernel_size = size;
        None
    }

    /// Records that a handle reads with `O_DIRECT`. Returns true if it is the first.
    pub fn add_direct_reader(&mut self) -> bool {
        !std::mem::replace(&mut self.handles.has_direct_reader, true)
    }

    /// Records that a handle writes with `O_DIRECT`.
    pub fn add_direct_writer(&mut self) {
        self.handles.has_direct_writer = true;
    }

    /// Records a handle that can read, and bypasses the kernel's cache and its checks.
    pub fn add_unchecked_reader(&mut self) {
        self.handles.has_unchecked_reader = true;
    }

    /// Returns true if programs may rely on the kernel's pages or size without any request.
    pub fn is_read_unchecked(&self) -> bool {
        self.kernel.has_read() || self.handles.has_unchecked_reader
    }

    /// Records that the kernel sets its cached size, because a program has truncated the file.
    pub fn handle_kernel_truncation(&mut self, size: u64) {
        self.handles.kernel_size = size;
    }

    /// Records that the kernel has raised its cached size to at least `size`.
    pub fn handle_kernel_size(&mut self, size: u64) {
        self.handles.kernel_size = self.handles.kernel_size.max(size);
    }
}
