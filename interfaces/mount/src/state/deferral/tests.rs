use super::*;
use crate::state::Validity::{Current, Undecided};
use crate::state::WritePosition;
use crate::state::tests::{Creation, created, info, stored_file};
use dfs_core::types::id::CommitNumber;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::ListEntry;

const TIME: FileTime = FileTime(50);

fn write(state: &mut InodeState, offset: u64, text: &'static str) {
    let range = offset..offset + text.len() as u64;
    state.edit().handle_write(
        range,
        DirtyBytes::Memory(offset, text.into()),
        WritePosition::Offset,
        TIME,
    );
}

/// Defers the pending changes as the mount's commit number `index`. Returns the predicted file.
fn defer(state: &mut InodeState, index: u64) -> FileInfo {
    let DeferredCommit { commit, content } = state.plan().deferred_commit().unwrap();
    let number = CommitNumber::FIRST_PROVISIONAL.0 + index;
    let is_unfinished = commit.is_unfinished.into();
    let file =
        FileInfo { inode: state.id(), changed: TIME, is_unfinished, ..info(number, commit.size) };
    let previous = state.file().map(|file| file.info.revision());

    let committed = Committed {
        file: file.clone(),
        previous,
        crowded: Vec::new(),
        object: None,
        awaits_close: false.into(),
    };
    state.handle_queued();
    state.commits().handle_deferred_commit(committed, content, Instant::now());
    file
}

fn confirm(state: &mut InodeState, predicted: &FileInfo, commit: u64) -> FileInfo {
    let file = FileInfo { commit: CommitNumber(commit), ..predicted.clone() };
    let confirmation = Confirmation { provisional: predicted.revision(), file: file.clone() };
    state.commits().handle_confirmed(Some(&confirmation), Instant::now());
    file
}

#[test]
fn an_edit_of_a_queued_file_keeps_its_other_bytes_and_its_holes() {
    let mut state = created(Creation::Exclusive);
    write(&mut state, 0, "abcd");
    defer(&mut state, 0);

    write(&mut state, 1, "X");
    write(&mut state, 4, "e");
    assert_eq!(state.plan().deferred_commit().unwrap().content, "aXcde");

    write(&mut state, 9, "f");
    assert!(state.plan().deferred_commit().is_none());
    assert_eq!(state.shown().first_part((5..10).into()), ((5..9).into(), Some(DirtyBytes::Zero)));
}

#[test]
fn the_commit_that_finishes_a_queued_file_has_no_content() {
    let mut state = created(Creation::Exclusive);
    let writer = state.edit().add_writer();
    state.edit().begin_file(writer);
    write(&mut state, 0, "abcd");
    let unfinished = defer(&mut state, 0);

    state.edit().close_file(writer);
    let DeferredCommit { commit, content } = state.plan().deferred_commit().unwrap();
    assert!(commit.only_finishes() && content.is_empty() && state.plan().deferred_bytes() == 0);

    let file = FileInfo { is_unfinished: false.into(), ..unfinished.clone() };
    let previous = Some(file.revision());
    let committed =
        Committed { file, previous, crowded: Vec::new(), object: None, awaits_close: false.into() };
    state.handle_queued();
    state.commits().handle_deferred_commit(committed, content, Instant::now());
    assert_eq!(state.provisional_bytes().unwrap(), "abcd");

    // The confirmation of the bytes does not undo the later commit.
    confirm(&mut state, &unfinished, 11);
    assert!(!state.plan().is_unfinished() && !state.plan().needs_commit());
    assert!(state.provisional_bytes().is_none());
}

#[test]
fn an_edit_of_stored_bytes_is_not_deferred() {
    let (mut state, _) = stored_file();
    write(&mut state, 0, "a");
    assert!(state.plan().deferred_commit().is_none());
}

#[test]
fn a_confirmation_does_not_look_like_a_change() {
    let mut state = created(Creation::Exclusive);
    let predicted = defer(&mut state, 0);
    write(&mut state, 0, "later");
    let change_time = state.shown().changed();

    let file = confirm(&mut state, &predicted, 11);
    assert_eq!(state.plan().commit().expect, Expect::Revision(file.revision()));
    assert_eq!(state.handle_found(Some(&ListEntry::File(file)), Instant::now()), Current);
    assert_eq!(state.shown().changed(), change_time);
    assert!(
        !state.kernel.has_outdated_pages()
            && !state.plan().needs_combining()
            && !state.is_rolled_back()
    );
}

#[test]
fn an_old_entry_neither_replaces_nor_restores_a_provisional_revision() {
    let (mut state, _) = stored_file();
    state.edit().handle_truncate(0, TIME);
    let predicted = defer(&mut state, 0);
    let old_entry = ListEntry::File(info(10, 100));
    assert_eq!(state.handle_found(Some(&old_entry), Instant::now()), Undecided);
    assert_eq!(state.size(), 0);

    let stored_entry = ListEntry::File(confirm(&mut state, &predicted, 11));
    let listed_entry = ListEntry::File(predicted);
    assert_eq!(state.handle_found(Some(&listed_entry), Instant::now()), Undecided);
    assert!(!state.has_obsolete_revision());

    // An inode that the old listing restores is refreshed before its use.
    let mut state = InodeState::found(&listed_entry, Instant::now());
    assert!(state.needs_refresh(Instant::now()) && !state.is_confirmed(Instant::now()));
    assert_eq!(state.handle_found(Some(&stored_entry), Instant::now()), Current);
    assert!(!state.is_rolled_back());
}

#[test]
fn a_lost_commit_returns_to_the_last_confirmed_revision() {
    let mut state = created(Creation::Exclusive);
    let creation = defer(&mut state, 0);
    write(&mut state, 0, "lost");
    defer(&mut state, 1);
    let file = confirm(&mut state, &creation, 11);
    assert_eq!(state.provisional_bytes().unwrap(), "lost");

    state.commits().lose_provisional_content(Errno::DQUOT, Instant::now());
    assert_eq!(state.file().unwrap().info, file);
    assert_eq!(state.check_losses(0), Err(Errno::DQUOT));
    assert!(state.kernel.has_outdated_pages() && !state.is_rolled_back());
}

#[test]
fn a_file_whose_creation_is_lost_never_gets_its_name() {
    let mut state = created(Creation::Exclusive);
    defer(&mut state, 0);
    write(&mut state, 0, "later");

    state.commits().lose_provisional_content(Errno::IO, Instant::now());
    assert!(state.file().is_none() && !state.has_reachable_changes());
    assert_eq!(state.check_losses(state.loss_count()), Err(Errno::IO));
}
