use super::Validity::{Current, Superseded, Undecided};
use super::*;
use dfs_client::{ChunkSize, WallTime};
use dfs_core::id::FileId;
use dfs_core::wire::metadata::Lineage;
use std::time::Duration;

const MOMENT: Duration = Duration::from_millis(1);

fn name() -> FileName {
    FileName::new("a").unwrap()
}

fn file(id: u64, extents: u32, editor: u64) -> ListEntry {
    ListEntry::File(FileInfo {
        file: FileId(id),
        name: name(),
        size: 100 + u64::from(extents),
        chunk_size: ChunkSize::default(),
        replication: 3,
        attributes: WallTime(1).into(),
        extents,
        stored_bytes: 100,
        lineage: Lineage { origin: None, last_edit: (editor > 0).then_some(FileId(editor)) },
        extended: ExtendedAttributes::default(),
    })
}

fn known() -> (InodeState, Instant) {
    let now = Instant::now();
    (InodeState::found(&file(1, 0, 0), WallTime(0).into(), now), now)
}

#[test]
fn readers_see_appends_but_no_other_changes() {
    let check = |handles, writers, is_opening| {
        [file(1, 0, 0), file(1, 2, 0), file(1, 2, 1), file(2, 0, 0)].map(|found| {
            let (state, now) = known();
            let mut state = InodeState { handles, writers, ..state };
            (state.handle_found(Some(&found), now, is_opening), state.generation)
        })
    };
    assert_eq!(check(0, 0, false), [(Current, 0), (Current, 1), (Current, 1), (Superseded, 0)]);
    assert_eq!(check(1, 0, true), [(Current, 0), (Current, 1), (Superseded, 0), (Superseded, 0)]);
    assert_eq!([check(1, 1, false)[2], check(1, 1, true)[2]], [(Undecided, 0), (Current, 1)]);
}

#[test]
fn a_late_reply_changes_nothing() {
    let (mut state, now) = known();
    state.handle_found(Some(&file(1, 2, 1)), now + MOMENT, false);
    assert_eq!(
        [state.handle_found(Some(&file(1, 0, 0)), now, false), state.handle_found(None, now, false)],
        [Undecided; 2]
    );
    assert_eq!(state.size(), 102);
}

#[test]
fn open_asks_again_unless_its_lookup_was_taken_over() {
    let (mut state, now) = known();
    assert!(state.is_confirmed(now) && !state.is_confirmed(now + CACHE_TIME));
    state.handle_write(0..1, DirtyBytes::Spilled, false, FileTime(2));
    assert_eq!(state.handle_found(Some(&file(1, 2, 0)), now + MOMENT, false), Undecided);
    assert!(!state.is_confirmed(now + MOMENT));
}

#[test]
fn each_kind_of_change_has_its_commit() {
    let targets = |state: &InodeState| [false, true].map(|is_early| state.plan_edit(name(), is_early).target);
    let (mut state, now) = known();
    let append = [0; 2].map(|_| EditTarget::Name(name(), Replace::Append));
    // An empty new file must not replace what another mount has created meanwhile.
    assert_eq!(targets(&InodeState::new(StoredEntry::NewFile { is_exclusive: false }, state.attributes, now)), append);
    state.handle_write(100..110, DirtyBytes::Spilled, true, FileTime(2));
    assert_eq!((targets(&state), state.conflicts_with(false), state.conflicts_with(true)), (append, true, false));
    state.handle_truncate(50, FileTime(2));
    assert_eq!(targets(&state), [EditTarget::InPlace, EditTarget::InPlace]);
    state.handle_truncate(0, FileTime(2));
    assert!(matches!(targets(&state), [EditTarget::Successor(_), EditTarget::Draft]));
    state.is_unlinked = true;
    assert_eq!(targets(&state), [EditTarget::Draft, EditTarget::Draft]);
}

#[test]
fn changes_are_overdue_unless_a_new_content_is_written_fast() {
    let cases = [
        (1000, false, Some(Overdue::Store)),
        (PROGRESS_BYTES, false, None),
        (PROGRESS_BYTES, true, Some(Overdue::RenewDraft)),
    ];
    for (written, has_draft, expected) in cases {
        let (mut state, now) = known();
        state.handle_truncate(0, FileTime(2));
        state.pending.draft = state.file().filter(|_| has_draft).cloned();
        let overdue = [0, 1, 2, 3].map(|step| {
            state.handle_write(0..written, DirtyBytes::Spilled, false, FileTime(2));
            state.poll_overdue(now + PENDING_TIME_MAX / 2 * step)
        });
        assert_eq!(overdue, [None, None, expected, None]);
    }
}

#[test]
fn extending_a_file_never_cuts_off_what_others_have_written() {
    let (mut state, _) = known();
    state.handle_extend(110, FileTime(2));
    assert!(state.has_changes() && state.size() == 110);
    let ListEntry::File(grown) = file(1, 50, 0) else { unreachable!() };
    state.rebase(grown);
    let edit = state.plan_edit(name(), false);
    assert_eq!((edit.size, edit.ranges), (150, Vec::new()));
}
