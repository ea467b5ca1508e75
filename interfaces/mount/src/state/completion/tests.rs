use super::WriterId;
use crate::error::WriteBackError;
use crate::state::InodeState;
use crate::state::tests::{Creation, created, info, stored_file};
use dfs_client::{FileInfo, Right};
use dfs_core::wire::metadata::{Commit, Committed, FoundEntry};
use rustix::io::Errno;
use tokio::time::Instant;

/// Returns a new file, and the handle that has created it.
fn new_file() -> (InodeState, WriterId) {
    let mut state = created(Creation::Plain);
    let writer = state.edit().add_writer();
    state.edit().begin_file(writer);
    (state, writer)
}

/// Stores the file as the cluster would. Returns true if that leaves it unfinished.
fn store(state: &mut InodeState) -> bool {
    let is_unfinished = state.plan().commit().is_unfinished;
    reply(state, is_unfinished);
    is_unfinished
}

fn reply(state: &mut InodeState, is_unfinished: bool) {
    let file = FileInfo { is_unfinished: is_unfinished.into(), ..info(10, 100) };
    let committed = Committed {
        file,
        previous: None,
        crowded: Vec::new(),
        object: None,
        awaits_close: false.into(),
    };
    state.commits().handle_stored(committed, Instant::now());
}

#[test]
fn a_file_that_is_closed_before_its_first_commit_needs_no_second_one() {
    let (mut state, writer) = new_file();
    state.edit().close_file(writer);

    assert!(!store(&mut state));
    assert!(!state.plan().needs_commit());
}

#[test]
fn the_last_close_finishes_a_file_whose_bytes_are_all_stored() {
    let (mut state, writer) = new_file();
    assert!(store(&mut state));
    state.edit().close_file(writer);
    assert_eq!(state.plan().commit(), Commit::finish(state.id()));

    // The reply to an earlier try does not count.
    reply(&mut state, true);
    assert!(state.has_changes() && state.plan().needs_commit());
    assert!(!store(&mut state));
    assert!(!state.has_changes());
}

#[test]
fn a_close_finishes_nothing_after_a_failed_write_or_a_loss() {
    let (mut state, writer) = new_file();
    state.edit().interrupt_file(writer);
    state.edit().close_file(writer);
    assert!(store(&mut state));

    state.edit().continue_file(writer);
    state.commits().handle_lost(WriteBackError::Final(Errno::IO), Instant::now());
    state.edit().close_file(writer);
    assert!(!state.plan().needs_commit());
}

#[test]
fn only_a_handle_that_changes_a_dead_writers_file_finishes_it() {
    let (mut state, _) = stored_file();
    reply(&mut state, true);
    let writer = state.edit().add_writer();
    state.edit().close_file(writer);
    assert!(!state.plan().needs_commit());

    state.edit().continue_file(writer);
    assert!(store(&mut state));
    state.edit().close_file(writer);
    assert!(!store(&mut state));
}

#[test]
fn a_write_after_a_close_begins_again_and_one_after_an_fsync_is_an_edit() {
    let (mut state, writer) = new_file();
    state.edit().close_file(writer);
    assert!(!store(&mut state));
    state.edit().continue_file(writer);
    assert!(store(&mut state));

    state.edit().finish_file();
    assert!(!store(&mut state));
    state.edit().continue_file(writer);
    assert!(!store(&mut state));
}

#[test]
fn a_rewrite_waits_for_an_earlier_writer_only_if_that_has_written_since() {
    for writes_again in [false, true] {
        let (mut state, earlier_writer) = new_file();
        assert!(store(&mut state));

        let writer = state.edit().add_writer();
        state.edit().begin_file(writer);
        if writes_again {
            state.edit().continue_file(earlier_writer);
        }
        state.edit().close_file(writer);
        assert_eq!(state.plan().is_unfinished(), writes_again);
    }
}

#[test]
fn only_a_file_whose_writer_was_interrupted_in_this_mount_counts_as_abandoned() {
    for is_interrupted in [false, true] {
        let (mut state, writer) = new_file();
        let rights = Right::Write.into();
        state.adopt_access(&FoundEntry {
            entry: None,
            rights,
            is_sealed: false,
            is_read_only: false,
        });
        if is_interrupted {
            state.edit().interrupt_file(writer);
        }
        assert!(store(&mut state));

        // Without the interruption, this is how another mount sees a file that is being written.
        state.edit().remove_writer(writer);
        assert_eq!(state.edit().finish_abandoned(), is_interrupted);
    }
}
