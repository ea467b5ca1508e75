use super::Validity::{Current, Gone, Undecided};
use super::*;
use crate::dirty::DirtyBytes;
use crate::limit::{CACHE_TIME, STREAM_BYTES_MIN};
use dfs_client::{ChunkSize, FileName, FilePath, Revision};
use dfs_core::id::CommitNumber;
use dfs_core::wire::metadata::CommitMode::{Append, InPlace, Replace};
use dfs_core::wire::metadata::{
    CommitTarget, Committed, DirectoryInfo, Expect, ExtendedAttributes, FileOwner,
};
use rustix::io::Errno;
use std::time::Duration;

const MOMENT: Duration = Duration::from_millis(1);
const FILE: InodeId = InodeId(5);
const USER: FileOwner = FileOwner { user: 1000, group: 1000 };

fn name() -> FileName {
    FileName::new("a").unwrap()
}

/// Returns the test file's metadata at the given commit number.
fn info(commit: u64, size: u64) -> FileInfo {
    FileInfo {
        inode: FILE,
        name: name(),
        commit: CommitNumber(commit),
        size,
        chunk_size: ChunkSize::default(),
        replication: 3,
        attributes: FileTime(1).into(),
        changed: FileTime(commit as i64),
        links: 1,
        blob: None,
        extents: 2,
        data_bytes: size,
        stored_bytes: size,
        extended: ExtendedAttributes::default(),
    }
}

fn file(commit: u64, size: u64) -> ListEntry {
    ListEntry::File(info(commit, size))
}

/// Returns the state of a 100-byte file at commit 10, and the time of its lookup.
pub(super) fn known() -> (InodeState, Instant) {
    let now = Instant::now();
    (InodeState::found(&file(10, 100), now), now)
}

/// Returns the state of a new file, inode 9, that is not committed yet.
pub(super) fn created(is_exclusive: bool) -> InodeState {
    let path = FilePath::in_directory(InodeId::ROOT, name());
    let lifecycle = Lifecycle::New(NewFile { path, is_exclusive, is_readable: false });
    InodeState::new(
        InodeId(9),
        lifecycle,
        FileAttributes { owner: Some(USER), ..FileTime(1).into() },
        Instant::now(),
    )
}

#[test]
fn nothing_cached_survives_another_revision_or_a_lost_inode() {
    let merged = ListEntry::File(FileInfo { extents: 1, ..info(10, 100) });
    let replies =
        [Some(file(10, 100)), Some(merged), Some(file(11, 100)), Some(file(9, 100)), None];

    let outcomes = replies.map(|reply| {
        let (mut state, now) = known();
        state.handle_opened(false);
        (
            state.handle_found(reply.as_ref(), now),
            state.kernel.missed_generation().unwrap_or(0),
            state.is_confirmed(now),
        )
    });

    assert_eq!(
        outcomes,
        [
            (Current, 0, true),
            (Current, 0, true),
            (Current, 1, true),
            (Current, 1, true),
            (Gone, 1, false)
        ]
    );
}

#[test]
fn a_late_reply_changes_nothing() {
    let (mut state, now) = known();
    state.handle_found(Some(&file(12, 102)), now + MOMENT);

    assert_eq!(
        [state.handle_found(Some(&file(10, 100)), now), state.handle_found(None, now)],
        [Undecided; 2]
    );
    state.handle_changed(&file(11, 101), now + 2 * MOMENT);
    assert_eq!(state.size(), 102);
}

#[test]
fn open_asks_again_unless_its_lookup_was_taken_over() {
    let (mut state, now) = known();
    assert!(state.is_confirmed(now) && !state.is_confirmed(now + CACHE_TIME));

    state.handle_write(0..1, DirtyBytes::Spilled, false, FileTime(2));
    let linked = ListEntry::File(FileInfo { links: 2, ..info(11, 102) });
    assert_eq!(state.handle_found(Some(&linked), now + MOMENT), Undecided);
    assert_eq!(
        (state.is_confirmed(now + MOMENT), state.size(), state.links.count()),
        (false, 100, 2)
    );
}

#[test]
fn each_kind_of_change_has_its_commit() {
    let plan = |state: &InodeState| {
        let commit = state.plan_commit();
        match commit.target {
            CommitTarget::Nameless(..) | CommitTarget::Object(_) | CommitTarget::Part(_) => None,
            CommitTarget::Path(_, new) => Some((new.id, commit.mode, commit.expect)),
            CommitTarget::Inode(id) => Some((Some(id), commit.mode, commit.expect)),
        }
    };

    let (mut state, now) = known();
    state.handle_write(100..110, DirtyBytes::Spilled, true, FileTime(2));
    assert_eq!(plan(&state), Some((Some(FILE), Append, Expect::Any)));
    assert_eq!(
        (state.plan_commit().size, state.conflicts_with(false), state.conflicts_with(true)),
        (10, true, false)
    );

    state.handle_truncate(50, FileTime(2));
    assert_eq!(
        plan(&state),
        Some((Some(FILE), InPlace, Expect::Revision(info(10, 100).revision())))
    );

    state.handle_truncate(0, FileTime(2));
    state.handle_unlinked(now);
    assert_eq!(plan(&state), Some((Some(FILE), Replace, Expect::Any)));

    // An empty new file must not replace what another mount has created meanwhile.
    let mut state = created(false);
    assert_eq!(plan(&state), Some((Some(InodeId(9)), Replace, Expect::Absent)));
    state.handle_not_reserved();
    assert_eq!(plan(&state), Some((None, Replace, Expect::Absent)));
    state.handle_unlinked(now);
    assert_eq!(plan(&state), None);
}

#[test]
fn a_new_file_is_redirected_to_the_one_that_has_its_name_if_its_opener_may_write_that() {
    let conflict_with = |is_exclusive, user, group, mode: u32| {
        let mut state = created(is_exclusive);
        let mut existing_file = info(10, 100);
        existing_file.attributes.owner = Some(FileOwner { user, group });
        existing_file.attributes.mode = Some(mode.into());

        state.handle_write(0..10, DirtyBytes::Spilled, true, FileTime(2));
        state
            .handle_conflict(existing_file, USER)
            .map(|()| state.plan_commit())
            .map(|commit| (commit.target, commit.mode, commit.size))
    };

    let append = Ok((CommitTarget::Inode(FILE), Append, 10));
    assert_eq!(
        [conflict_with(false, 1000, 0, 0o600), conflict_with(false, 0, 1000, 0o620)],
        [append.clone(), append]
    );
    assert_eq!(
        [conflict_with(false, 0, 0, 0o664), conflict_with(true, 1000, 0, 0o666)],
        [Err(Errno::ACCESS), Err(Errno::EXIST)]
    );
}

#[test]
fn an_append_after_changes_of_others_drops_the_cache() {
    let generations = [10, 11].map(|previous| {
        let (mut state, now) = known();
        state.handle_write(100..110, DirtyBytes::Spilled, true, FileTime(2));
        let previous = Some(Revision { inode: FILE, commit: CommitNumber(previous) });
        state.handle_stored(
            Committed { file: info(12, 110), previous, crowded: Vec::new(), object: None },
            now,
        );
        state.kernel.missed_generation().unwrap_or(0)
    });

    assert_eq!(generations, [0, 1]);
}

#[test]
fn a_write_raises_the_ctime_although_the_clock_is_behind() {
    let (mut state, _) = known();
    state.handle_write(0..1, DirtyBytes::Spilled, false, FileTime(2));
    assert_eq!(
        (state.shown_attributes().modified, state.shown_changed()),
        (FileTime(2), FileTime(11))
    );
}

#[test]
fn a_directory_shows_the_time_of_its_last_new_file() {
    let info = DirectoryInfo {
        snapshot: Default::default(),
        inode: InodeId::ROOT,
        parent: InodeId::ROOT,
        name: name(),
        entries: 3,
        subdirectories: 3,
        is_kept: true,
        attributes: FileTime(1).into(),
        changed: FileTime(10),
        extended: ExtendedAttributes::default(),
    };
    let entry = ListEntry::Directory(info);
    let now = Instant::now();
    let mut state = InodeState::found(&entry, now);

    // Returns the mtime, the ctime and whether the directory needs a refresh.
    let view = |state: &InodeState| {
        (state.shown_attributes().modified.0, state.shown_changed().0, state.needs_refresh(now))
    };
    assert_eq!((view(&state), state.links.count()), ((1, 10, false), 5));

    state.handle_local_entry(FileTime(20), now);
    assert_eq!(view(&state), (20, 20, false));
    state.handle_stored_entry(Some(FileTime(30)), true, now + MOMENT);
    assert_eq!(view(&state), (30, 30, false));

    // Neither a file with an earlier time nor an outdated reply forces a refresh.
    state.handle_stored_entry(Some(FileTime(25)), true, now + MOMENT);
    assert_eq!((state.handle_found(Some(&entry), now), view(&state)), (Current, (30, 30, false)));

    state.handle_stored_entry(Some(FileTime(30)), false, now + MOMENT);
    assert!(state.needs_refresh(now));
}

#[test]
fn bytes_are_streamed_if_they_extend_the_file_or_continue_a_stream() {
    let write = |state: &mut InodeState, start| {
        state.handle_write(
            start..start + STREAM_BYTES_MIN,
            DirtyBytes::Spilled,
            false,
            FileTime(2),
        );
        state.plan_stream(start + STREAM_BYTES_MIN).is_some()
    };

    // A write at offset 0 overwrites the file's bytes. One at offset 100 extends the file.
    assert!(!write(&mut known().0, 0));
    let (mut state, now) = known();
    assert!(write(&mut state, 100));

    state.handle_stream_started();
    state.handle_stored(
        Committed { file: info(11, 1 << 30), previous: None, crowded: Vec::new(), object: None },
        now,
    );
    assert!(write(&mut state, 100 + STREAM_BYTES_MIN));
}

#[test]
fn extending_a_file_never_cuts_off_what_others_have_written() {
    let (mut state, _) = known();
    state.handle_extend(110, FileTime(2));
    assert!(state.has_changes() && state.size() == 110);

    state.handle_conflict(info(11, 150), USER).unwrap();
    let commit = state.plan_commit();
    assert_eq!((commit.size, commit.ranges), (150, Vec::new()));
}

#[test]
fn a_draft_is_staged_until_it_is_published_and_never_after_an_unlink() {
    let (mut state, now) = known();
    state.handle_opened(true);
    state.open_version(FilePath::in_directory(InodeId::ROOT, name()));
    assert!(!state.has_changes());

    let store = |state: &mut InodeState, publishes| {
        state.handle_write(0..1, DirtyBytes::Spilled, false, FileTime(2));
        if publishes {
            state.request_publication();
        }
        let target = state.plan_commit().target;
        state.handle_stored(
            Committed { file: info(11, 100), previous: None, crowded: Vec::new(), object: None },
            now,
        );
        target
    };

    assert!(matches!(store(&mut state, false), CommitTarget::Nameless(..)));
    assert!(matches!(store(&mut state, false), CommitTarget::Inode(_)));
    assert!(state.has_changes() && !state.needs_commit());

    assert!(matches!(store(&mut state, true), CommitTarget::Path(..)));
    assert!(matches!(state.lifecycle, Lifecycle::Published(..)));

    state.handle_unlinked(now);
    assert!(matches!(store(&mut state, true), CommitTarget::Nameless(..)));
    state.handle_released(true, now);
    assert!(matches!(state.lifecycle, Lifecycle::Stored(_)));
}

#[test]
fn a_reply_from_before_a_lock_is_used_and_does_not_save_the_next_request() {
    let (mut state, now) = known();
    state.handle_lock_granted(now + MOMENT);

    assert_eq!(state.handle_found(Some(&file(11, 101)), now), Current);
    assert!(state.size() == 101 && state.needs_refresh(now + MOMENT));

    state.handle_found(Some(&file(11, 101)), now + MOMENT);
    assert!(!state.needs_refresh(now + MOMENT));
}
