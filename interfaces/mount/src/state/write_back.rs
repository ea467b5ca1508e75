//! Schedules background write-backs, and decides what happens to the pending changes if a
//! write-back fails.

use super::pending::PendingChanges;
use super::view::{CommitPlanner, CommitTracker};
use crate::error::WriteBackError;
use crate::job::JobFlag;
use crate::limit::{
    FAST_BYTES_MIN, FAST_STEP_MAX, KEPT_TIME_MAX, LATE_CHANGE_AGE, STORE_BACKOFF, STORE_DELAY,
    STORE_POSTPONEMENT, WRITE_PAUSE_MAX,
};
use dfs_client::{CommitTries, StagedUpload};
use dfs_core::types::time::FileTime;
use rustix::io::Errno;
use tokio::time::Instant;

/// When the pending changes of a file are stored in the background.
#[derive(Clone, Copy, Debug, Default)]
enum WriteBackSchedule {
    /// The changes are new, or there are none.
    #[default]
    Unplanned,
    /// The changes were first seen at `since`.
    Waiting { since: Instant, due: Instant },
    /// All write-backs have failed, the first one at `since` and the last one with `error`.
    Retrying { since: Instant, due: Instant, failures: u32, error: Errno },
}

/// What becomes of the pending changes of a file if their write-back fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFailure {
    /// The changes are kept if a retry can succeed, and are lost otherwise.
    #[default]
    Retry,
    /// The changes are undone. They belong to one waiting call, which gets the error.
    Undo,
    /// The changes are dropped and reported as lost.
    ///
    /// A retry would apply the change of a call that has failed, and an undo would silently drop
    /// the changes of earlier calls.
    Lose,
}

/// The state that a write-back keeps across its retries.
#[derive(Debug)]
pub struct WriteBackProgress {
    pub tries: CommitTries,
    /// The finished upload of the written bytes. It stays valid if others change the file.
    pub written: Option<StagedUpload>,
}

/// The schedule and the retry state of the pending changes. It is reset with them.
#[derive(Debug, Default)]
pub struct WriteBackStatus {
    schedule: WriteBackSchedule,
    /// The number of bytes that were written since the schedule was last checked.
    written_bytes: u64,
    /// True if the last write may be a part of an append that the kernel has split.
    is_within_append: bool,
    /// A failed write-back that the next one must resume.
    unfinished: Option<Box<WriteBackProgress>>,
    on_failure: OnFailure,
}

impl WriteBackStatus {
    pub(super) fn count_write(&mut self, bytes: u64) {
        self.written_bytes += bytes;
    }

    /// Records whether the rest of a split append may follow. A due write-back waits a moment for
    /// it.
    pub(super) fn expect_rest_of_append(&mut self, is_expected: bool) {
        self.is_within_append = is_expected;
    }

    /// Returns the write-back status for a file that was truncated to zero. Everything except the
    /// schedule is reset.
    pub(super) fn emptied(&self) -> WriteBackStatus {
        WriteBackStatus { schedule: self.schedule, ..WriteBackStatus::default() }
    }
}

/// The part of a file's write-back state that is kept across commits.
#[derive(Debug, Default)]
pub struct WriteBackState {
    /// Set while a job writes back the changes in the background, or waits for its turn.
    job: JobFlag,
    /// The offset after the bytes of the last write-back, if they were streamed.
    stream_end: Option<u64>,
    /// True if the last write-back stored writes that had waited long enough to be touched.
    pub(super) was_late: bool,
    /// Until when new writes wait for removals to get ahead.
    paused_until: Option<Instant>,
}

impl WriteBackState {
    /// Remembers how the stored changes were written, because the next ones may continue them.
    pub(super) fn handle_stored(&mut self, pending: &PendingChanges, now: Instant) {
        let dirty = pending.dirty();
        self.was_late = pending.touches.is_due(now);
        self.stream_end = if dirty.is_streamed() { dirty.run().map(|run| run.end) } else { None };
    }

    /// Returns true if bytes at `offset` continue the stream that was stored last.
    pub(super) fn continues_stream(&self, offset: u64) -> bool {
        self.stream_end == Some(offset)
    }
}

impl PendingChanges {
    /// Returns the error of the last write-back if its changes wait for a retry.
    pub fn store_error(&self) -> Option<Errno> {
        if let WriteBackSchedule::Retrying { error, .. } = self.store.schedule {
            Some(error)
        } else {
            None
        }
    }

    /// Returns true if a failed write-back must be repeated unchanged before any new change.
    ///
    /// That is the case if its commit may have taken effect, or if its upload has the only copy of
    /// the bytes.
    pub fn has_unfinished_commit(&self) -> bool {
        self.store.unfinished.is_some()
    }

    /// Returns true if a failed write-back can be undone, so that only the waiting call fails.
    pub fn can_undo(&self, error: Errno) -> bool {
        // After `EIO` the bytes may be stored, and a program that repeats the write would append
        // them twice.
        let may_have_stored_bytes = error == Errno::IO && self.dirty().data_bytes() > 0;
        self.store.on_failure == OnFailure::Undo && !may_have_stored_bytes
    }
}

impl CommitTracker<'_> {
    /// Returns true if the pending changes must be written back now. Must be called regularly.
    pub fn poll_due(&mut self, now: Instant) -> bool {
        // Skip a nameless file, which no other client can see.
        if !self.has_reachable_changes() {
            return false;
        }

        // A new version that is still being written waits for `close` or `fsync`, unless a failed
        // write-back needs a retry, or an idle stream holds memory.
        let is_open_draft = self.is_open_draft();
        let is_streamed = self.pending.dirty().is_streamed();
        if is_open_draft && !is_streamed && self.pending.store_error().is_none() {
            return false;
        }

        let is_sequential = self.pending.dirty().run().is_some();
        let status = &mut self.pending.store;
        match &mut status.schedule {
            WriteBackSchedule::Unplanned => {
                status.schedule = WriteBackSchedule::Waiting { since: now, due: now + STORE_DELAY };
                false
            }
            WriteBackSchedule::Waiting { due, .. } | WriteBackSchedule::Retrying { due, .. }
                if now < *due =>
            {
                false
            }
            WriteBackSchedule::Waiting { since, due } => {
                // Postpone the write-back of a new version that still grows, and of a fast
                // sequential writer, so as not to interrupt their streams.
                let written_bytes = std::mem::take(&mut status.written_bytes);
                if is_open_draft && written_bytes > 0 {
                    *due = now + STORE_DELAY;
                    return false;
                }
                let is_fast = written_bytes >= FAST_BYTES_MIN;
                if is_fast && is_sequential && now < *since + FAST_STEP_MAX {
                    *due = now + STORE_POSTPONEMENT;
                    return false;
                }

                // Wait briefly for the rest of a split append. Otherwise another client's append
                // could land between its parts.
                !status.is_within_append || now >= *due + STORE_POSTPONEMENT
            }
            WriteBackSchedule::Retrying { .. } => true,
        }
    }

    /// Checks whether a background job should now write back the pending changes.
    ///
    /// If so, returns the flag that the caller must set while that job runs.
    pub fn poll_write_back_job(&mut self, now: Instant) -> Option<&mut JobFlag> {
        let is_due = !self.write_back.job.is_set() && self.poll_due(now);
        is_due.then_some(&mut self.write_back.job)
    }

    /// Schedules the retry of a failed write-back.
    ///
    /// Returns false if no retry is possible. The caller must then drop the changes.
    pub fn handle_failed(
        &mut self,
        cause: WriteBackError,
        progress: WriteBackProgress,
        now: Instant,
        random: u64,
    ) -> bool {
        let (since, failures) = match self.pending.store.schedule {
            WriteBackSchedule::Retrying { since, failures, .. } => (since, failures + 1),
            WriteBackSchedule::Unplanned | WriteBackSchedule::Waiting { .. } => (now, 1),
        };

        let WriteBackError::Temporary(error) = cause else { return false };
        if self.pending.store.on_failure != OnFailure::Retry {
            return false;
        }

        // Streamed bytes exist only in their upload, so they are gone if it did not finish.
        let is_streamed = self.pending.dirty().is_streamed();
        let has_lost_bytes = is_streamed && progress.written.is_none();
        if has_lost_bytes || now >= since + KEPT_TIME_MAX {
            return false;
        }

        let due = now + STORE_BACKOFF.after(failures, random);
        self.pending.store.schedule = WriteBackSchedule::Retrying { since, due, failures, error };

        // The retry must reuse this try's upload and request if the upload holds the only copy of
        // the bytes, or if the commit may have taken effect.
        let must_resume = is_streamed || progress.tries.is_undecided();
        self.pending.store.unfinished = if must_resume { Some(Box::new(progress)) } else { None };
        true
    }

    /// Pauses the file's writes for as long as a removal has waited for them, since `start`.
    ///
    /// The next removals then find nothing to store. So `rm -r` spends at most about half of its
    /// time on a busy writer, instead of waiting for it at every name.
    pub fn pause_writes(&mut self, start: Instant, now: Instant) {
        self.write_back.paused_until = Some(now + (now - start).min(WRITE_PAUSE_MAX));
    }

    /// Sets what happens to the pending changes if the next write-back, which a call awaits, fails.
    pub fn set_failure_policy(&mut self, on_failure: OnFailure) {
        self.pending.store.on_failure = on_failure;
    }

    /// Takes the progress of the failed write-back that the caller must resume.
    pub fn resume_write_back(&mut self) -> Option<WriteBackProgress> {
        self.pending.store.unfinished.take().map(|progress| *progress)
    }
}

impl CommitPlanner<'_> {
    /// Returns when the file accepts writes again, if they are paused.
    pub fn pause_end(&self, now: Instant) -> Option<Instant> {
        self.write_back.paused_until.filter(|end| now < *end)
    }

    /// Returns true if a background write-back is running, or a failed one must still be resumed.
    pub fn is_storing(&self) -> bool {
        self.write_back.job.is_set() || self.pending.has_unfinished_commit()
    }

    /// Returns true if the file's first commit may or may not have taken effect.
    pub fn is_creation_undecided(&self) -> bool {
        self.pending.has_unfinished_commit() && self.lifecycle.is_local()
    }

    /// Returns true if the changes must not be combined with others' changes to the same bytes.
    ///
    /// Those may be much newer if a write-back has failed or was held up. Appends overwrite nothing,
    /// and the change of a call that is still waiting is as new as any.
    pub fn is_late(&self, now: FileTime) -> bool {
        let pending = &self.pending;
        let is_delayed =
            pending.store_error().is_some() || pending.is_as_old_as(LATE_CHANGE_AGE, now);
        is_delayed && pending.has_offsets() && pending.store.on_failure != OnFailure::Undo
    }

    /// Returns true if a draft may replace only the version that its programs have seen.
    ///
    /// That is the case once a write-back has failed, because any other version may be newer.
    pub fn is_late_publication(&self) -> bool {
        self.draft_to_publish().is_some() && self.pending.store_error().is_some()
    }

    /// Returns true if changes that `cause` has prevented should be saved on the local disk.
    ///
    /// That is the case if the mount has promised a retry, or cannot report the loss to a writer.
    pub fn needs_rescue(&self, cause: WriteBackError) -> bool {
        cause == WriteBackError::Superseded
            || self.pending.store_error().is_some()
            || !self.handles.has_writers()
    }

    /// Returns true if a refused write-back must save the changes, although a writer gets the error.
    ///
    /// It may get the error only from `close`, which shells ignore. That is not so if the changes
    /// include those of a waiting call. Streamed bytes have no local copy to save.
    pub fn needs_rescue_if_refused(&self) -> bool {
        self.pending.store.on_failure == OnFailure::Retry && !self.pending.dirty().is_streamed()
    }

    /// Returns true if a program could still read the changes after a retry.
    ///
    /// `is_kept` is true if the mount keeps the file after its last handle is closed.
    pub fn is_worth_retrying(&self, is_kept: bool) -> bool {
        let has_name = !self.links.is_nameless() || self.lifecycle.is_draft();
        self.handles.is_open() || (is_kept && has_name)
    }
}

#[cfg(test)]
mod tests;
