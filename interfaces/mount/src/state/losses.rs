//! Drops changes that cannot be stored, and remembers the loss for the file's handles.

use super::InodeState;
use super::view::CommitTracker;
use crate::error::WriteBackError;
use rustix::io::Errno;
use tokio::time::Instant;

/// Records how often, and why, a file's changes were dropped.
#[derive(Clone, Copy, Debug)]
pub struct LossRecord {
    count: u32,
    /// The cause of the latest loss.
    error: Errno,
    /// True if a new file or version was unlinked because its changes were lost.
    includes_name: bool,
}

impl LossRecord {
    pub const NONE: LossRecord = LossRecord { count: 0, error: Errno::IO, includes_name: false };

    /// Clears the record that a failed write-back unlinked the file, so that writes succeed again.
    pub(super) fn forget_lost_name(&mut self) {
        self.includes_name = false;
    }
}

impl InodeState {
    /// Fails if changes were lost since the loss count was `known_count`.
    ///
    /// Also fails if any loss has unlinked a new file, because later writes would never appear
    /// under its name.
    pub fn check_losses(&self, known_count: u32) -> Result<(), Errno> {
        let has_new_loss = self.losses.count != known_count;
        let has_lost_name = self.losses.includes_name && self.lifecycle.is_unreachable();
        if has_new_loss || has_lost_name { Err(self.losses.error) } else { Ok(()) }
    }

    /// Makes the handles that are open now fail with `error`.
    pub fn record_loss(&mut self, error: Errno) {
        self.losses.count += 1;
        self.losses.error = error;
    }

    /// Returns how often changes were lost, for a later [`InodeState::check_losses`].
    pub fn loss_count(&self) -> u32 {
        self.losses.count
    }
}

impl CommitTracker<'_> {
    /// Drops changes that could not be stored. They may or may not have taken effect.
    pub fn handle_lost(&mut self, cause: WriteBackError, now: Instant) {
        self.reset_to_stored(now);
        self.record_loss(cause.into());
        self.completion.handle_lost();

        // Unlink a new file or a draft. Otherwise a later commit would give it its name without the
        // lost bytes.
        if self.lifecycle.is_new() || self.lifecycle.is_versioned() {
            self.lose_name(now);
        }
    }

    /// Unlinks a file whose name the cluster will never get. All its later writes fail.
    pub(super) fn lose_name(&mut self, now: Instant) {
        self.losses.includes_name = true;
        self.handle_unlinked(now);
        self.end_unused_draft(now);
    }

    /// Drops the pending changes without reporting a loss, and invalidates the cached state.
    pub fn reset_to_stored(&mut self, now: Instant) {
        self.clear_pending();
        if let Some(journal) = &mut self.journal {
            journal.handle_dropped();
        }
        self.completion.handle_dropped();
        self.kernel.outdate_pages();
        // The dropped bytes no longer count against a nearly full quota.
        self.space.expire_if_scarce(now);
        self.expire(now);
    }
}
