use super::Validity::{Current, Gone, Undecided};
use super::*;
use crate::interface::{Caller, InodeNumber};
use crate::limit::{CACHE_TIME, CONTENTION_TIME, STREAM_BYTES_MIN};
use crate::state::WritePosition;
use crate::state::dirty::DirtyBytes;
use crate::state::ownership::Ownership;
use crate::state::permissions::Credentials;
use dfs_client::{ChunkSize, FileName, FilePath, Revision};
use dfs_core::types::id::CommitNumber;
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
pub(super) fn info(commit: u64, size: u64) -> FileInfo {
    FileInfo {
        inode: FILE,
        name: name(),
        commit: CommitNumber(commit),
        size,
        chunk_size: ChunkSize::default(),
        replication: 3,
        attributes: FileTime(1).into(),
        created: FileTime(commit as i64),
        changed: FileTime(commit as i64),
        links: 1,
        blob: None,
        extents: 2,
        merges: 0,
        data_bytes: size,
        stored_bytes: size,
        is_unfinished: false.into(),
        extended: ExtendedAttributes::default(),
    }
}

fn file(commit: u64, size: u64) -> ListEntry {
    ListEntry::File(info(commit, size))
}

/// Returns the state of a 100-byte file at commit 10, and the time of its lookup.
pub(super) fn stored_file() -> (InodeState, Instant) {
    let now = Instant::now();
    (InodeState::found(&file(10, 100), now), now)
}

/// Whether a file was created with `O_EXCL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Creation {
    Exclusive,
    Plain,
}

/// Returns the state of a new file, inode 9, that is not committed yet.
pub(super) fn created(creation: Creation) -> InodeState {
    let path = FilePath::in_directory(InodeId::ROOT, name());
    let lifecycle = Lifecycle::New(NewFile { path, is_exclusive: creation == Creation::Exclusive });
    InodeState::new(
        InodeId(9),
        lifecycle,
        FileAttributes { owner: Some(USER), ..FileTime(1).into() },
        Instant::now(),
    )
}

#[test]
fn a_creation_whose_call_gets_the_error_loses_nothing() {
    assert!(!created(Creation::Exclusive).plan().has_accepted_changes(Errno::ACCESS));
    assert!(!created(Creation::Plain).plan().has_accepted_changes(Errno::ACCESS));
    assert!(stored_file().0.plan().has_accepted_changes(Errno::ACCESS));
}

/// The page cache becomes stale if a lookup finds another commit or no file, but not after a merge.
#[test]
fn nothing_cached_survives_another_revision_or_a_lost_inode() {
    // The cached file is at commit 10 and has 100 bytes. `file` takes a commit and a size.
    let merged = ListEntry::File(FileInfo { extents: 1, merges: 1, ..info(10, 100) });
    let replies =
        [Some(file(10, 100)), Some(merged), Some(file(11, 100)), Some(file(9, 100)), None];

    // Each outcome is the reply's validity, 1 if the kernel's pages are stale, and whether `open`
    // can skip its own request.
    let outcomes = replies.map(|reply| {
        let (mut state, now) = stored_file();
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
    // `file` takes a commit and a size. Once commit 12 is known, older replies are ignored.
    let (mut state, now) = stored_file();
    state.handle_found(Some(&file(12, 102)), now + MOMENT);

    assert_eq!(
        [state.handle_found(Some(&file(10, 100)), now), state.handle_found(None, now)],
        [Undecided; 2]
    );
    state.handle_changed(&file(11, 101), now + 2 * MOMENT);
    assert_eq!(state.size(), 102);
}

/// `open` needs its own request unless a recent lookup confirmed the file's content.
#[test]
fn open_asks_again_unless_its_lookup_was_taken_over() {
    let (mut state, now) = stored_file();
    assert!(state.is_confirmed(now) && !state.is_confirmed(now + CACHE_TIME));

    // With a pending write, the mount adopts a reply's link count, but keeps its own size of 100.
    state.edit().handle_write(0..1, DirtyBytes::Spilled, WritePosition::Offset, FileTime(2));
    let linked = ListEntry::File(FileInfo { links: 2, ..info(11, 102) });
    assert_eq!(state.handle_found(Some(&linked), now + MOMENT), Undecided);
    assert_eq!(
        (state.is_confirmed(now + MOMENT), state.size(), state.links.count()),
        (false, 100, 2)
    );
}

/// Appends, truncations and new files each plan a commit with the right mode and precondition.
#[test]
fn each_kind_of_change_has_its_commit() {
    // Returns the next commit's inode, mode and precondition, or `None` for a nameless file.
    let plan = |state: &InodeState| {
        let commit = state.plan().commit();
        match commit.target {
            CommitTarget::Nameless(..) | CommitTarget::Object(_) | CommitTarget::Part(_) => None,
            CommitTarget::Path(_, new) => Some((new.id, commit.mode, commit.expect)),
            CommitTarget::Inode(id) => Some((Some(id), commit.mode, commit.expect)),
        }
    };

    // Append ten bytes to a 100-byte file. Only further appends can share this commit.
    let (mut state, now) = stored_file();
    state.edit().handle_write(100..110, DirtyBytes::Spilled, WritePosition::End, FileTime(2));
    assert_eq!(plan(&state), Some((Some(FILE), Append, Expect::Any)));
    assert_eq!(
        (
            state.plan().commit().size,
            state.plan().conflicts_with(WritePosition::Offset),
            state.plan().conflicts_with(WritePosition::End)
        ),
        (10, true, false)
    );

    state.edit().handle_truncate(50, FileTime(2));
    assert_eq!(
        plan(&state),
        Some((Some(FILE), InPlace, Expect::Revision(info(10, 100).revision())))
    );

    state.edit().handle_truncate(0, FileTime(2));
    state.handle_unlinked(now);
    assert_eq!(plan(&state), Some((Some(FILE), Replace, Expect::Any)));

    // An empty new file must not replace what another mount has created meanwhile.
    let mut state = created(Creation::Plain);
    assert_eq!(plan(&state), Some((Some(InodeId(9)), Replace, Expect::Absent)));

    // If the cluster refuses the reserved inode id, the commit names none.
    state.commits().handle_not_reserved();
    assert_eq!(plan(&state), Some((None, Replace, Expect::Absent)));

    // An unlinked new file is committed without a name.
    state.handle_unlinked(now);
    assert_eq!(plan(&state), None);
}

fn caller(user: u32) -> Caller {
    Caller { user, group: user, ..Caller::default() }
}

fn credentials(Caller { user, group, .. }: Caller) -> Credentials {
    Credentials { user, group, groups: Some(Vec::new()) }
}

#[test]
fn every_opener_of_a_new_file_needs_permission_for_its_substitute() {
    let mut private_file = info(10, 100);
    private_file.attributes.mode = Some(0o600.into());

    let mut state = created(Creation::Plain);
    state.edit().record_opener(caller(1000), libc::O_WRONLY);
    state.edit().record_opener(caller(1001), libc::O_RDONLY);
    assert_eq!(
        state.commits().admit_substitute(&private_file, USER, credentials),
        Err(Errno::ACCESS)
    );
}

/// If a new file's name turns out to exist, its writes go to the existing file.
///
/// This fails if the file was created with `O_EXCL`, or if the opener lacks write permission.
#[test]
fn a_new_file_is_redirected_to_the_one_that_has_its_name_if_its_opener_may_write_that() {
    // The opener has user and group 1000. `user`, `group` and `mode` describe the existing file.
    let conflict_with = |is_exclusive, user, group, mode: u32| {
        let creation = if is_exclusive { Creation::Exclusive } else { Creation::Plain };
        let mut state = created(creation);
        let mut existing_file = info(10, 100);
        existing_file.attributes.owner = Some(FileOwner { user, group });
        existing_file.attributes.mode = Some(mode.into());

        state.edit().handle_write(0..10, DirtyBytes::Spilled, WritePosition::End, FileTime(2));
        state.edit().record_opener(caller(1000), libc::O_WRONLY);
        state.commits().handle_unexpected_file()?;
        state.commits().admit_substitute(&existing_file, USER, credentials)?;
        state.commits().handle_conflict(existing_file);

        let commit = state.plan().commit();
        Ok::<_, Errno>((commit.target, commit.mode, commit.size))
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
    // The mount has cached commit 10. If its append follows commit 11, another client wrote in
    // between, and the kernel's pages are stale (generation 1).
    let generations = [10, 11].map(|previous| {
        let (mut state, now) = stored_file();
        state.edit().handle_write(100..110, DirtyBytes::Spilled, WritePosition::End, FileTime(2));
        let previous = Some(Revision { inode: FILE, commit: CommitNumber(previous) });
        state.commits().handle_stored(
            Committed {
                file: info(12, 110),
                previous,
                crowded: Vec::new(),
                object: None,
                awaits_close: false.into(),
            },
            now,
        );
        state.kernel.missed_generation().unwrap_or(0)
    });

    assert_eq!(generations, [0, 1]);
}

#[test]
fn a_write_raises_the_ctime_although_the_clock_is_behind() {
    // The file's ctime is 10, and the write happens at time 2.
    let (mut state, _) = stored_file();
    state.edit().handle_write(0..1, DirtyBytes::Spilled, WritePosition::Offset, FileTime(2));
    assert_eq!(
        (state.shown().attributes().modified, state.shown().changed()),
        (FileTime(2), FileTime(11))
    );
}

#[test]
fn a_directory_shows_the_time_of_its_last_new_file() {
    let info = DirectoryInfo {
        snapshot: Default::default(),
        past_settings: Default::default(),
        inode: InodeId::ROOT,
        parent: InodeId::ROOT,
        name: name(),
        entries: 3,
        subdirectories: 3,
        is_kept: true,
        attributes: FileTime(1).into(),
        created: FileTime(10),
        changed: FileTime(10),
        extended: ExtendedAttributes::default(),
    };
    let entry = ListEntry::Directory(info);
    let now = Instant::now();
    let mut state = InodeState::found(&entry, now);

    // Returns the mtime, the ctime and whether the directory needs a refresh.
    let view = |state: &InodeState| {
        (state.shown().attributes().modified.0, state.shown().changed().0, state.needs_refresh(now))
    };
    assert_eq!((view(&state), state.links.count()), ((1, 10, false), 5));

    // A file is created locally at time 20, and committed at time 30.
    state.edit().handle_local_entry(FileTime(20), now);
    assert_eq!(view(&state), (20, 20, false));
    state.commits().handle_stored_entry(Some(FileTime(30)), true, now + MOMENT);
    assert_eq!(view(&state), (30, 30, false));

    // Neither a file with an earlier time nor an outdated reply forces a refresh.
    state.commits().handle_stored_entry(Some(FileTime(25)), true, now + MOMENT);
    assert_eq!((state.handle_found(Some(&entry), now), view(&state)), (Current, (30, 30, false)));

    // An entry that the visible times do not reflect yet (`false`) forces a refresh.
    state.commits().handle_stored_entry(Some(FileTime(30)), false, now + MOMENT);
    assert!(state.needs_refresh(now));
}

#[test]
fn bytes_are_streamed_if_they_extend_the_file_or_continue_a_stream() {
    // Writes enough bytes for a streaming upload at `start`. Returns whether one would begin.
    let write = |state: &mut InodeState, start| {
        state.edit().handle_write(
            start..start + STREAM_BYTES_MIN,
            DirtyBytes::Spilled,
            WritePosition::Offset,
            FileTime(2),
        );
        state.plan().stream(start + STREAM_BYTES_MIN).is_some()
    };

    // A write at offset 0 overwrites the file's bytes. One at offset 100 extends the file.
    assert!(!write(&mut stored_file().0, 0));
    let (mut state, now) = stored_file();
    assert!(write(&mut state, 100));

    // A preallocated file has no bytes to overwrite.
    let (mut preallocated, _) = stored_file();
    let file = FileInfo { data_bytes: 0, ..info(11, 1 << 30) };
    let committed = Committed {
        file,
        previous: None,
        crowded: Vec::new(),
        object: None,
        awaits_close: false.into(),
    };
    preallocated.commits().handle_stored(committed, now);
    assert!(write(&mut preallocated, 0));

    // The file grows to 1 GiB. The next write lies inside it, but continues the earlier stream.
    state.handle_stream_started();
    state.commits().handle_stored(
        Committed {
            file: info(11, 1 << 30),
            previous: None,
            crowded: Vec::new(),
            object: None,
            awaits_close: false.into(),
        },
        now,
    );
    assert!(write(&mut state, 100 + STREAM_BYTES_MIN));
}

#[test]
fn extending_a_file_never_cuts_off_what_others_have_written() {
    let (mut state, _) = stored_file();
    state.edit().handle_extend(110, FileTime(2));
    assert!(state.has_changes() && state.size() == 110);

    // Meanwhile, another client has grown the file to 150 bytes.
    state.commits().handle_conflict(info(11, 150));
    let commit = state.plan().commit();
    assert_eq!((commit.size, commit.ranges), (150, Vec::new()));
}

/// In a versioned bucket, writes go to a nameless draft until it is published under the file's
/// path.
///
/// After an unlink, the draft is never published.
#[test]
fn a_draft_is_staged_until_it_is_published_and_never_after_an_unlink() {
    let (mut state, now) = stored_file();
    state.handle_opened(true);
    state.edit().open_version(FilePath::in_directory(InodeId::ROOT, name()));
    assert!(!state.has_changes());

    // Writes a byte, simulates its write-back, and returns the commit's target.
    let store = |state: &mut InodeState, publishes| {
        state.edit().handle_write(0..1, DirtyBytes::Spilled, WritePosition::Offset, FileTime(2));
        if publishes {
            state.edit().request_publication();
        }
        let target = state.plan().commit().target;
        state.commits().handle_stored(
            Committed {
                file: info(11, 100),
                previous: None,
                crowded: Vec::new(),
                object: None,
                awaits_close: false.into(),
            },
            now,
        );
        target
    };

    // The first write-back creates the nameless draft, and the second updates it.
    assert!(matches!(store(&mut state, false), CommitTarget::Nameless(..)));
    assert!(matches!(store(&mut state, false), CommitTarget::Inode(_)));
    assert!(state.has_changes() && !state.plan().needs_commit());

    assert!(matches!(store(&mut state, true), CommitTarget::Path(..)));
    assert!(matches!(state.lifecycle, Lifecycle::Published(..)));

    state.handle_unlinked(now);
    assert!(matches!(store(&mut state, true), CommitTarget::Nameless(..)));
    state.handle_released(true, now);
    assert!(matches!(state.lifecycle, Lifecycle::Stored(_)));
}

/// A lookup sent before a lock was granted updates the file, but a new lookup is still needed.
#[test]
fn a_reply_from_before_a_lock_is_used_and_does_not_save_the_next_request() {
    let (mut state, now) = stored_file();
    state.doubt(now + MOMENT);

    // The reply to the older lookup reports commit 11 and 101 bytes.
    assert_eq!(state.handle_found(Some(&file(11, 101)), now), Current);
    assert!(state.size() == 101 && state.needs_refresh(now + MOMENT));

    // The same reply to a lookup from the time of the grant makes the cache fresh.
    state.handle_found(Some(&file(11, 101)), now + MOMENT);
    assert!(!state.needs_refresh(now + MOMENT));
}

#[test]
fn pages_outlive_an_evicted_inode_only_if_the_revision_is_the_same() {
    let (mut state, now) = stored_file();
    assert_eq!(state.shown().revision_of_pages(), None);
    state.handle_read();
    let revision = state.shown().revision_of_pages().unwrap();

    let keeps_pages = [10, 11].map(|commit| {
        let mut successor = InodeState::found(&file(commit, 100), now);
        successor.restore_pages(revision);
        successor.kernel.can_keep_pages()
    });
    assert_eq!(keeps_pages, [true, false]);

    // Pages that the kernel has not dropped yet do not belong to a newer revision.
    state.handle_found(Some(&file(11, 100)), now);
    assert_eq!(state.shown().revision_of_pages(), None);
}

/// The kernel ignores a lookup's reply if it takes another thread's older one in the meantime.
#[test]
fn a_reply_from_before_a_remote_change_is_fenced_before_another_thread_gets_one() {
    let ownership = Ownership::of_process(true, None);
    let show = |state: &mut InodeState, now| {
        state.show(InodeNumber(5), ownership, ShowMode::Current, now).valid
    };

    for (second_thread, is_contended) in [(7, false), (8, true)] {
        let (mut state, start) = stored_file();
        state.kernel.handle_asked(7, start);
        let cache_time = show(&mut state, start);
        assert!(!state.kernel.begin_fence(second_thread, start));

        // The first thread may be stalled for any time.
        let now = start + 10 * CONTENTION_TIME;
        state.handle_found(Some(&file(11, 101)), now);
        assert_eq!(state.kernel.begin_fence(second_thread, now), is_contended);
        state.kernel.finish_fence();
        state.kernel.handle_asked(second_thread, now);
        assert_eq!(show(&mut state, now).is_zero(), is_contended);
        assert!(!state.kernel.can_keep_pages());

        // The kernel has got the new size, so it drops the pages of a contended file by itself.
        state.handle_opened(false);
        assert_eq!(state.shown().has_unnoticed_stale_pages(now), !is_contended);

        // It keeps them if only a new mtime came, in the reply to a `chmod`.
        state.kernel.retract_announcement();
        assert!(state.shown().has_unnoticed_stale_pages(now));

        // The kernel caches the attributes again once the changes have ended.
        assert_eq!(show(&mut state, now + CONTENTION_TIME), cache_time);
    }
}

#[test]
fn a_read_gets_the_old_mtime_only_while_the_pages_are_current_and_worth_it() {
    let ownership = Ownership::of_process(true, None);
    let written_file = || {
        let (mut state, now) = stored_file();
        state.handle_opened(true);
        state.kernel.handle_pages_dropped(state.kernel.missed_generation().unwrap_or(0));
        state.show(InodeNumber(5), ownership, ShowMode::Current, now);
        state.handle_read();
        state.edit().handle_write(0..1, DirtyBytes::Spilled, WritePosition::Offset, FileTime(777));
        state
    };
    let is_old = |state: &mut InodeState| {
        let attributes = state.show(InodeNumber(5), ownership, ShowMode::OldMtime, Instant::now());
        let is_old = attributes.modified != FileTime(777);
        assert!(!is_old || attributes.valid.is_zero(), "`stat` must not see it");
        is_old
    };

    let mut state = written_file();
    assert_eq!((0..100).position(|_| !is_old(&mut state)), Some(8));

    let outdate_pages: fn(&mut InodeState) = |state| state.kernel.outdate_pages();
    for event in [outdate_pages, InodeState::add_direct_writer] {
        let mut state = written_file();
        event(&mut state);
        assert!(!is_old(&mut state));
    }
}

/// An idle stream would keep its memory for as long as the draft is open.
#[test]
fn a_draft_is_due_only_if_its_stream_is_idle() {
    let first_due_second = |bytes: DirtyBytes, written_seconds: u32| {
        let (mut state, now) = stored_file();
        state.handle_opened(true);
        state.edit().open_version(FilePath::in_directory(InodeId::ROOT, name()));

        (0..100).find(|second| {
            if *second < written_seconds {
                let range = u64::from(*second)..u64::from(*second) + 1;
                state.edit().handle_write(range, bytes.clone(), WritePosition::Offset, FileTime(2));
            }
            state.commits().poll_due(now + Duration::from_secs(1) * *second)
        })
    };

    assert_eq!(first_due_second(DirtyBytes::Spilled, 1), None);
    assert_eq!(first_due_second(DirtyBytes::Streamed, 100), None);
    assert_eq!(first_due_second(DirtyBytes::Streamed, 1), Some(10));
}
