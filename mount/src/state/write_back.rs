//! Decides when pending changes are stored although no program asks for it, and what becomes of them if a store fails.

use super::{InodeState, Lifecycle, Naming, PendingChanges};
use crate::error::StoreError;
use crate::limit::{FAST_BYTES_MIN, FAST_STEP_MAX, KEPT_TIME_MAX, STORE_BACKOFF, STORE_DELAY, STORE_POSTPONEMENT};
use dfs_client::{CommitTries, StagedUpload};
use rustix::io::Errno;
use tokio::time::Instant;

/// When the pending changes of a file are stored in the background.
#[derive(Clone, Copy, Debug, Default)]
pub enum StoreSchedule {
    /// The changes are new, or there are none.
    #[default]
    Unplanned,
    /// The changes were first seen at `since`.
    Waiting { since: Instant, due: Instant },
    /// All stores have failed, the first one at `since` and the last one with `error`.
    Retrying { since: Instant, due: Instant, failures: u32, error: Errno },
}

/// What becomes of the pending changes of a file if their store fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// They are kept if a retry can succeed, and are lost otherwise.
    #[default]
    Retry,
    /// They come from a single call, which waits for the result. That call fails and has no effect.
    Undo,
    /// They are lost. They mix the change of a waiting call, which must not take effect later, with changes whose calls have succeeded.
    Lose,
}

/// What all tries to store the same changes share.
#[derive(Debug)]
pub struct StoreProgress {
    pub tries: CommitTries,
    /// An upload of exactly the written bytes. It can be used whatever other clients have done to the file.
    pub written: Option<StagedUpload>,
}

/// The changes of a file that were dropped.
#[derive(Clone, Copy, Debug)]
pub struct Losses {
    pub count: u32,
    /// The cause of the last one.
    pub error: Errno,
    /// True if a new file has lost its name with its changes.
    pub includes_name: bool,
}

impl Losses {
    pub const NONE: Losses = Losses { count: 0, error: Errno::IO, includes_name: false };
}

impl InodeState {
    /// Returns true if the pending changes must be stored now. Must be called regularly.
    pub fn poll_due(&mut self, now: Instant) -> bool {
        // Nobody else can see a nameless file.
        if !self.has_changes() || self.lifecycle.naming() == Naming::Absent {
            return false;
        }
        if self.is_open_draft() && self.store_error().is_none() {
            return false;
        }
        let pending = &mut self.pending;
        match &mut pending.schedule {
            StoreSchedule::Unplanned => {
                pending.schedule = StoreSchedule::Waiting { since: now, due: now + STORE_DELAY };
                false
            }
            StoreSchedule::Waiting { due, .. } | StoreSchedule::Retrying { due, .. } if now < *due => false,
            StoreSchedule::Waiting { since, due } => {
                let is_fast = std::mem::take(&mut pending.written_bytes) >= FAST_BYTES_MIN;
                if is_fast && pending.dirty.run().is_some() && now < *since + FAST_STEP_MAX {
                    *due = now + STORE_POSTPONEMENT;
                    return false;
                }
                // An append of another client could come between two parts of one record.
                !pending.is_within_append || now >= *due + STORE_POSTPONEMENT
            }
            StoreSchedule::Retrying { .. } => true,
        }
    }

    /// Returns the error of the last store if its changes wait for a retry.
    pub fn store_error(&self) -> Option<Errno> {
        if let StoreSchedule::Retrying { error, .. } = self.pending.schedule { Some(error) } else { None }
    }

    /// Returns true if the pending changes must be stored as they are. Their commit may have taken effect, or an upload has the
    /// only copy of their bytes.
    pub fn is_frozen(&self) -> bool {
        self.pending.unfinished.is_some()
    }

    /// Handles a failed store. Returns true if the changes are kept for a retry. Otherwise the caller must drop them.
    pub fn handle_failed(&mut self, cause: StoreError, progress: StoreProgress, now: Instant, random: u64) -> bool {
        let (since, failures) = match self.pending.schedule {
            StoreSchedule::Retrying { since, failures, .. } => (since, failures + 1),
            StoreSchedule::Unplanned | StoreSchedule::Waiting { .. } => (now, 1),
        };
        let (StoreError::Temporary(error), OnFailure::Retry) = (cause, self.pending.on_failure) else { return false };
        let is_streamed = self.pending.dirty.is_streamed();
        if is_streamed && progress.written.is_none() || now >= since + KEPT_TIME_MAX {
            return false;
        }
        let due = now + STORE_BACKOFF.after(failures, random);
        self.pending.schedule = StoreSchedule::Retrying { since, due, failures, error };
        self.pending.unfinished = (is_streamed || progress.tries.is_undecided()).then(|| Box::new(progress));
        true
    }

    /// Returns true if a store that has failed with this error concerns only the call that waits for it.
    pub fn can_undo(&self, error: Errno) -> bool {
        // After `EIO` the bytes may be stored, and a program that repeats the write would append them twice.
        self.pending.on_failure == OnFailure::Undo && (error != Errno::IO || self.pending.dirty.data_bytes() == 0)
    }

    /// Drops changes that could not be stored. They may or may not have taken effect.
    pub fn handle_lost(&mut self, cause: StoreError, now: Instant) {
        self.discard_changes(now);
        (self.losses.count, self.losses.error) = (self.losses.count + 1, cause.into());
        // Unlink a new file or a draft. Otherwise a later commit would give it its name without the lost bytes.
        if matches!(self.lifecycle, Lifecycle::New(_)) || self.lifecycle.is_versioned() {
            self.losses.includes_name = true;
            self.handle_unlinked(now);
            self.end_unused_draft(now);
        }
    }

    /// Drops changes that no program relies on.
    pub fn discard_changes(&mut self, now: Instant) {
        (self.pending, self.touched) = (PendingChanges::default(), None);
        self.generation += 1;
        self.doubt_space(now);
        self.expire(now);
    }

    /// Fails if changes were lost more than `known` times. Also fails if a new file has lost its name that way, because no later
    /// write can reach that name.
    pub fn check_losses(&self, known: u32) -> Result<(), Errno> {
        let is_lost =
            self.losses.count != known || self.losses.includes_name && self.lifecycle.naming() == Naming::Absent;
        if is_lost { Err(self.losses.error) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests;
