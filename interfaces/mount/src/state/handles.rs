//! Counts a file's open handles.

use super::InodeState;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct HandleCounts {
    total: u32,
    /// The handles that can change the file.
    writers: u32,
    /// A size that the kernel has for sure, in bytes.
    ///
    /// Present from the first use of `O_DIRECT` until the last handle is released.
    direct_size: Option<u64>,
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
    /// Nobody keeps the attributes by time then, so the kernel asks for them before each read.
    pub fn has_direct_reader(&self) -> bool {
        self.direct_size.is_some()
    }

    /// Records that a handle reads with `O_DIRECT`. Returns true if it is the first.
    pub fn add_direct_reader(&mut self, size: u64) -> bool {
        let is_first = self.direct_size.is_none();
        self.direct_size.get_or_insert(size);
        is_first
    }

    /// Records a file's current size. Returns true if a direct read may stop short of it.
    pub fn has_outgrown_kernel(&mut self, size: u64) -> bool {
        self.direct_size = self.direct_size.min(Some(size));
        self.direct_size.is_some_and(|known_size| known_size < size)
    }

    /// Records that the kernel has raised its cached size to at least `size`.
    pub fn handle_kernel_size(&mut self, size: u64) {
        self.direct_size = self.direct_size.map(|known_size| known_size.max(size));
    }
}

impl InodeState {
    /// Counts a new handle. A new writer's first write checks the free space again.
    pub fn handle_opened(&mut self, is_writer: bool) {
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
            self.handles.direct_size = None;
        }
    }
}
