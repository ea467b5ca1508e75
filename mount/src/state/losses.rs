//! Drops changes that cannot be stored, and remembers the loss for the file's handles.

use super::InodeState;
use crate::error::StoreError;
use rustix::io::Errno;
use tokio::time::Instant;

/// The changes of a file that were dropped.
#[derive(Clone, Copy, Debug)]
pub struct Losses {
    count: u32,
    /// The cause of the last one.
    error: Errno,
    /// True if a new file has lost its name with its changes.
    includes_name: bool,
}

impl Losses {
    pub const NONE: Losses = Losses { count: 0, error: Errno::IO, includes_name: false };

    /// Lets writes succeed again, because the file was opened under a name.
    pub(super) fn forget_lost_name(&mut self) {
        self.includes_name = false;
    }
}

impl InodeState {
    /// Drops changes that could not be stored. They may or may not have taken effect.
    pub fn handle_lost(&mut self, cause: StoreError, now: Instant) {
        self.discard_changes(now);
        self.losses.count += 1;
        self.losses.error = cause.into();

        // Unlink a new file or a draft. Otherwise a later commit would give it its name without the lost bytes.
        if self.lifecycle.is_new() || self.lifecycle.is_versioned() {
            self.losses.includes_name = true;
            self.handle_unlinked(now);
            self.end_unused_draft(now);
        }
    }

    /// Drops changes that no program relies on.
    pub fn discard_changes(&mut self, now: Instant) {
        self.clear_pending();
        self.outdate_pages();
        self.doubt_space(now);
        self.expire(now);
    }

    /// Fails if changes were lost more than `known` times. Also fails if a new file has lost its name that way, because
    /// no later write can reach that name.
    pub fn check_losses(&self, known: u32) -> Result<(), Errno> {
        let is_lost = self.losses.count != known || self.losses.includes_name && self.lifecycle.is_unreachable();
        if is_lost { Err(self.losses.error) } else { Ok(()) }
    }

    /// Returns how often changes were lost, for a later [`InodeState::check_losses`].
    pub fn loss_count(&self) -> u32 {
        self.losses.count
    }
}
