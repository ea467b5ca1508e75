//! Edits of existing files, and their attributes.

use super::*;
use dfs_core::limit::DISPLACED_KEPT_MS;
use proptest::prelude::*;

/// Returns a cluster with the file `a` of 100 bytes.
pub fn with_100_byte_file_a() -> (Machine, FileInfo) {
    let mut machine = Machine::checked();
    let file = machine.send(new_file("a", Expect::Absent, 100)).unwrap();
    (machine, file)
}

/// After an in-place edit, every commit that expects the earlier revision is refused.
#[test]
fn nothing_that_compares_overlooks_an_edit_in_place() {
    let (mut machine, old) = with_100_byte_file_a();
    let earlier_upload = machine.create(replace_request(999, "a"), &[1, 2, 3]).unwrap();
    let new = machine.send(write(&old, 10..20)).unwrap();
    assert_eq!((new.inode, new.size, new.stored_bytes), (old.inode, 100, 110));

    assert_eq!(machine.send(write(&old, 30..40)), Err(Refusal::Replaced));
    assert_eq!(machine.send(rewrite(&old, 1)), Err(Refusal::Replaced));
    assert_eq!(
        machine.commit(finished_upload(earlier_upload.blob, 999, 0, Vec::new())),
        Err(Refusal::Replaced)
    );
    let expect = Expect::Revision(old.revision());
    assert_eq!(machine.send(Commit { expect, ..append("a", 1) }), Err(Refusal::Replaced));
}

/// An edit addresses its file by inode, so it still works after a rename or a deletion.
#[test]
fn an_edit_goes_to_its_file_under_any_name_and_in_the_trash() {
    let (mut machine, file) = with_100_byte_file_a();
    machine.rename(1, "a", "d/b").unwrap();
    let other = machine.upload("a", 1);
    let moved_file = machine.send(write(&file, 90..110)).unwrap();
    assert_eq!(
        (moved_file.name.to_string().as_str(), machine.stat("d/b")),
        ("d/b", Ok(moved_file.clone()))
    );

    machine.remove("d/b");
    let removed_file = machine.send(write(&moved_file, 100..120)).unwrap();
    assert_eq!(
        (removed_file.links, removed_file.size, machine.by_id(file.inode)),
        (0, 120, Ok(removed_file.clone()))
    );
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!((machine.stat("a"), machine.totals()), (Ok(other.clone()), [1, other.size, 0, 3]));

    machine.now += delete_grace_ms();
    assert_eq!(machine.send(write(&removed_file, 0..1)), Err(Refusal::NotFound));
}

#[test]
fn a_commit_returns_the_revision_that_its_file_had() {
    let (mut machine, file) = with_100_byte_file_a();
    let commit = machine.stage(append("a", 1));
    assert_eq!(machine.once(commit).unwrap().previous, Some(file.revision()));
    // Replacing the name creates a new inode, which has no previous revision.
    assert_eq!(machine.once(new_file("a", Expect::Any, 0)).unwrap().previous, None);
}

#[test]
fn the_cost_of_an_edit_in_place_does_not_grow() {
    let (mut machine, mut file) = with_100_byte_file_a();
    let mut costs = BTreeSet::new();
    file = machine.send(write(&file, 99..100)).unwrap();

    // Measure each edit in a dry run, then apply it. All edits must read the same number of keys.
    for offset in 1..49 {
        let commit = machine.stage(write(&file, 2 * offset..2 * offset + 1));
        machine.state.touched.set(0);
        let changes = apply(&machine.state, &machine.entry(machine.key(1).of(commit.clone())))
            .unwrap()
            .changes
            .len();
        assert!(changes < 28, "{changes} changes");
        costs.insert(machine.state.touched.get());
        file = machine.once(commit).unwrap().file;
    }

    assert_eq!(costs.len(), 1, "{costs:?}");
}

/// A draft without a name stays invisible. A file that takes the draft's bytes keeps them after the
/// draft expires.
#[test]
fn a_nameless_file_changes_no_file_until_it_is_the_base_of_an_edit() {
    let (mut machine, file) = with_100_byte_file_a();
    let draft = machine.send(nameless_file(200)).unwrap();
    assert_eq!((machine.stat("a"), machine.trash(), draft.links), (Ok(file.clone()), vec![], 0));

    // Give `a` the draft's 200 bytes, except for a newly uploaded first byte.
    let edit = Commit {
        base: Some(draft.revision()),
        ranges: write(&file, 0..1).ranges,
        ..rewrite(&file, 200)
    };
    let new = machine.send(edit).unwrap();
    let bytes = machine.byte_origins(&new).unwrap();
    assert_eq!((new.inode, &bytes[1..]), (file.inode, &machine.byte_origins(&draft).unwrap()[1..]));

    machine.wait(DISPLACED_KEPT_MS);
    machine.reclaim_all();
    assert_eq!(
        (machine.by_id(draft.inode), machine.byte_origins(&new)),
        (Err(Refusal::NotFound), Ok(bytes))
    );
}

#[test]
fn a_reader_keeps_its_revision_for_15_minutes_after_the_next_change() {
    // Two ways to replace all of the file's bytes: with a new version, or with a merge.
    let successor = |file: &FileInfo| Commit { base: Some(file.revision()), ..rewrite(file, 100) };
    for change in [successor as fn(&FileInfo) -> CheckedCommit, |file| merge_of(file, 0..100)] {
        let (mut machine, first) = with_100_byte_file_a();
        let bytes = machine.byte_origins(&first);
        machine.wait(delete_grace_ms());

        let second = machine.send(write(&first, 0..50)).unwrap();
        let third = machine.send(change(&second)).unwrap();
        assert_eq!(machine.trash(), [""; 0]);

        // The first revision stays readable until `DISPLACED_KEPT_MS` (15 minutes) have passed.
        machine.wait(DISPLACED_KEPT_MS - 1);
        machine.reclaim_all();
        assert_eq!(machine.byte_origins(&first), bytes);

        machine.wait(1);
        assert_eq!(machine.byte_origins(&first), Err(Refusal::NotFound));
        machine.reclaim_all();
        assert_eq!(machine.locate_in(first.inode, first.blob.unwrap()), Err(Refusal::NotFound));
        assert!(machine.byte_origins(&third).is_ok());
        assert_eq!(machine.row_count(BLOBS.number()), 1);
    }
}

#[test]
fn a_revision_that_a_file_never_had_is_not_found() {
    let (mut machine, first) = with_100_byte_file_a();
    let other = machine.upload("b", 1);
    let second = machine.send(write(&first, 0..1)).unwrap();
    let later = machine.upload("c", 1);

    // Combine `a`'s inode with commit numbers of other files, or of no file.
    for is_replaced in [false, true] {
        if is_replaced {
            machine.send(rewrite(&second, 1)).unwrap();
        }
        for commit in [
            other.commit,
            later.commit,
            Default::default(),
            dfs_core::types::id::CommitNumber(u64::MAX),
        ] {
            let revision = Revision { inode: first.inode, commit };
            assert_eq!(machine.extents(revision), Err(Refusal::NotFound), "{revision}");
            assert_eq!(machine.find(&FileTarget::Revision(revision)), Ok(None), "{revision}");
        }
    }
}

#[test]
fn extended_attributes_are_limited_and_stay_with_the_file() {
    let (mut machine, file) = with_100_byte_file_a();
    let mut set = |bytes: usize| {
        let extended =
            Some(ExtendedChange { name: format!("user.{bytes}"), value: Some(vec![1; bytes]) });
        machine
            .once(SetAttributes {
                target: by_name("a"),
                change: AttributeChange::default(),
                owner: None,
                extended,
            })
            .map(drop)
    };
    // The second attribute would exceed the limit on the file's total.
    assert_eq!([set(65_536), set(9000)], [Ok(()), Err(Refusal::TooLarge)]);

    let file = machine.send(rewrite(&file, 1)).unwrap();
    assert_eq!(machine.send(copy_of(&file, "b", Expect::Absent)).unwrap().extended.0.len(), 1);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_revision_keeps_its_bytes_and_all_are_freed_in_the_end(
        edits in proptest::collection::vec((proptest::collection::vec((1_u64..60, any::<Option<bool>>()), 0..5), 0..4), 1..10),
    ) {
        let (mut machine, mut file) = with_100_byte_file_a();
        let mut bytes = machine.byte_origins(&file).unwrap();
        let mut history = Vec::new();

        for (pieces, kind) in edits {
            // Build an edit from pieces that are unchanged, holes or uploaded bytes, and apply it
            // to `bytes` too.
            let blob = counters(&machine.state).unwrap().next_blob;
            let mut size = 0;
            let mut ranges = Vec::new();
            let mut blob_offsets = 0..;
            bytes.resize(pieces.iter().map(|(length, _)| *length as usize).sum(), None);
            for (length, change) in pieces {
                if let Some(is_hole) = change {
                    let source = if is_hole { RangeSource::Hole } else { RangeSource::Upload };
                    ranges.push(EditedRange { span: (size..size + length).into(), source });
                    bytes[size as usize..][..length as usize].fill_with(|| (!is_hole).then(|| (blob, blob_offsets.next().unwrap())));
                }
                size += length;
            }

            let is_replacement = kind == 0;
            let mode = if is_replacement { CommitMode::Replace } else { CommitMode::InPlace };
            let base = if is_replacement { Some(file.revision()) } else { None };
            file = machine.send(Commit { ranges, mode, base, ..rewrite(&file, size) }).unwrap();
            history.push((machine.log.last().unwrap().clone(), file.clone(), bytes.clone()));
        }

        // The totals are [files, bytes, open uploads, storage nodes].
        prop_assert_eq!(machine.totals(), [1, file.size, 0, 3]);
        for (entry, file, bytes) in history {
            let Ok(Outcome::CheckedCommit(retry_outcome)) = machine.execute(entry) else { panic!("a retry is refused") };
            prop_assert_eq!(&retry_outcome.file, &file);
            prop_assert_eq!(machine.byte_origins(&file), Ok(bytes));
        }

        machine.delete(1, "a").unwrap();
        machine.now += delete_grace_ms();
        machine.reclaim_all();
        let content_tables = [
            BLOBS.number(), GROUPS.number(), EXTENTS.number(), RANGES.number(),
            SHARES.number(), CHANGES.number(), DISPLACED.number(), USES.number(),
        ];
        prop_assert_eq!(machine.bytes_of(&content_tables), 0);
        prop_assert_eq!(machine.row_count(INODES.number()), 1);
    }
}
