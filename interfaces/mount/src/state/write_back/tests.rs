use super::*;
use crate::error::WriteBackError::{Final, Temporary};
use crate::state::InodeState;
use crate::state::dirty::DirtyBytes;
use crate::state::tests::{Creation, created, stored_file};
use crate::state::{Naming, WritePosition};
use dfs_core::types::id::RequestId;
use dfs_core::types::time::FileTime;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// The random number for which a back-off has no jitter.
const NO_JITTER: u64 = 500;

/// Records an append of `length` bytes as a pending change of the file.
fn append(state: &mut InodeState, length: u64) {
    let size = state.size();
    state.edit().handle_write(
        size..size + length,
        DirtyBytes::Spilled,
        WritePosition::End,
        FileTime(2),
    );
}

/// Applies `change` every second. Returns the number of seconds until a write-back is due.
fn seconds_until_due(change: impl Fn(&mut InodeState)) -> Option<u32> {
    let (mut state, now) = stored_file();
    (0..100).find(|second| {
        change(&mut state);
        state.commits().poll_due(now + SECOND * *second)
    })
}

/// Reports a failed write-back. Returns whether the changes are kept for a retry.
fn is_retried_after_failure(
    state: &mut InodeState,
    cause: WriteBackError,
    written: Option<StagedUpload>,
    now: Instant,
) -> bool {
    state.commits().handle_failed(
        cause,
        WriteBackProgress { tries: CommitTries::new(RequestId(1)), written },
        now,
        NO_JITTER,
    )
}

/// A write-back is due after 5 s, or after 30 s if the file is being appended to quickly.
#[test]
fn changes_are_due_after_seconds_and_a_fast_stream_in_larger_steps() {
    assert_eq!(seconds_until_due(|_| {}), None);
    assert_eq!(seconds_until_due(|state| append(state, 100)), Some(5));
    assert_eq!(seconds_until_due(|state| append(state, FAST_BYTES_MIN)), Some(30));

    let overwrite = |state: &mut InodeState| {
        state.edit().handle_write(
            0..FAST_BYTES_MIN,
            DirtyBytes::Spilled,
            WritePosition::Offset,
            FileTime(2),
        );
    };
    assert_eq!(seconds_until_due(overwrite), Some(5));

    // The write-back waits a little longer for the rest of an append that the kernel has split.
    let append_a_part = |state: &mut InodeState| {
        append(state, 4096);
        state.pending.store.is_within_append = true;
    };
    assert_eq!(seconds_until_due(append_a_part), Some(6));
}

/// The pause between failed write-backs doubles up to 20 s, until the mount gives up.
///
/// `KEPT_TIME_MAX` is how long the mount keeps retrying after the first failure.
#[test]
fn retries_back_off_and_end() {
    let (mut state, start) = stored_file();
    let mut pause_seconds = Vec::new();
    append(&mut state, 100);

    // Fail every write-back, and advance the clock to the second at which its retry is due.
    let mut now = start;
    while is_retried_after_failure(&mut state, Temporary(Errno::IO), None, now) {
        let seconds_until_retry =
            (0..100).find(|seconds| state.commits().poll_due(now + SECOND * *seconds));
        pause_seconds.extend(seconds_until_retry);
        now += SECOND * pause_seconds[pause_seconds.len() - 1];
    }

    assert_eq!(pause_seconds[..7], [1, 2, 4, 8, 16, 20, 20]);
    assert!((KEPT_TIME_MAX..KEPT_TIME_MAX + 20 * SECOND).contains(&(now - start)));
}

/// After a failed write-back, changes are kept only if a retry can succeed.
///
/// That needs a temporary error, and for streamed bytes also a finished upload.
#[test]
fn changes_are_kept_only_if_a_retry_can_store_them() {
    // Returns whether the changes are kept, and whether the commit must be retried unchanged.
    let outcome = |cause, is_streamed, upload| {
        let (mut state, now) = stored_file();
        append(&mut state, 100);
        if is_streamed {
            state.handle_stream_started();
        }
        (
            is_retried_after_failure(&mut state, cause, upload, now),
            state.pending.has_unfinished_commit(),
        )
    };

    assert_eq!(outcome(Temporary(Errno::IO), false, None), (true, false));
    assert_eq!(outcome(Temporary(Errno::IO), true, Some(StagedUpload::default())), (true, true));
    assert_eq!(outcome(Temporary(Errno::IO), true, None), (false, false));
    assert_eq!(outcome(Final(Errno::IO), false, None), (false, false));
}

/// If a new file's first write-back is abandoned, the file loses its name and later writes fail.
#[test]
fn a_new_file_that_loses_its_name_with_its_bytes_takes_no_more() {
    for cause in [Temporary(Errno::IO), Final(Errno::IO)] {
        let mut state = created(Creation::Plain);
        state.handle_opened(true);

        state.commits().handle_lost(cause, Instant::now());
        assert_eq!(
            (state.lifecycle.naming(), state.check_losses(1)),
            (Naming::Absent, Err(Errno::IO))
        );
    }
}

/// With `OnFailure::Undo`, a failed write-back is rolled back instead of being retried.
#[test]
fn the_change_of_a_call_that_fails_is_never_retried() {
    let (mut state, now) = stored_file();
    state.edit().handle_truncate(10, FileTime(2));
    state.pending.store.on_failure = OnFailure::Undo;
    let finished_upload = None;
    assert!(
        !is_retried_after_failure(&mut state, Temporary(Errno::IO), finished_upload, now)
            && state.pending.can_undo(Errno::IO)
    );

    // Written bytes cannot be rolled back after `EIO`, because they may have been committed.
    append(&mut state, 100);
    assert_eq!([Errno::DQUOT, Errno::IO].map(|error| state.pending.can_undo(error)), [true, false]);
}

#[test]
fn writes_pause_for_as_long_as_a_removal_has_waited_but_only_briefly() {
    for (wait, pause) in [(SECOND / 10, SECOND / 10), (60 * SECOND, WRITE_PAUSE_MAX)] {
        let (mut state, start) = stored_file();
        let now = start + wait;
        assert_eq!(state.plan().pause_end(now), None);

        state.commits().pause_writes(start, now);
        assert_eq!(state.plan().pause_end(now), Some(now + pause));
        assert_eq!(state.plan().pause_end(now + pause), None);
    }
}
