//! Counts a file's open handles.

use super::InodeState;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct HandleCounts {
    total: u32,
    /// The handles that can change the file.
    writers: u32,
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
            self.forget_extents();
        }
    }
}
