//! Edits, attributes, and moves that replace.

use super::extent::{copy, upload};
use super::*;
use crate::merge::uploaded_bytes;
use proptest::prelude::*;
use std::ops::Range;

/// For each byte of a file, where it was uploaded.
type Origins = Vec<Option<(FileId, u64)>>;

fn overwrite(file: &FileInfo, range: Range<u64>) -> Edit {
    let (size, attributes) = (file.size.max(range.end), AttributeChange::default());
    let ranges = vec![EditedRange { span: range.into(), is_hole: false }];
    Edit { base: Some(file.revision()), ranges, size, attributes, target: EditTarget::InPlace }
}

/// Uploads the bytes of an edit, and returns the request that commits it.
fn stage(machine: &mut Machine, edit: Edit) -> CommitFile {
    let (nonce, size) = (machine.log.len() as u128, uploaded_bytes(&edit.ranges));
    let created =
        machine.create(CreateFile { replace: Replace::Edit, ..create_request(nonce, "a") }, &[1, 2, 3]).unwrap();
    let reports = vec![report(0, 1, (size > 0).then(|| chunk(0, size as u32, 0, &[1, 2])).into_iter().collect())];
    CommitFile { edit: Some(Box::new(edit)), ..commit_request(created.file, nonce, size, reports) }
}

fn edit(machine: &mut Machine, edit: Edit) -> Result<FileInfo, Refusal> {
    let commit = stage(machine, edit);
    machine.apply(commit)
}

fn origins(machine: &Machine, file: &FileInfo) -> Origins {
    let mut bytes = vec![None; file.size as usize];
    let request = ListExtents { file: file.file, extents: Some(file.extents) };
    for Extent { offset, content, from, length, .. } in list_extents(&machine.state, &request).unwrap().extents {
        locate(&machine.state, &LocateGroups { file: file.file, content, first: GroupIndex(0), limit: 1 }).unwrap();
        (0..length).for_each(|byte| bytes[(offset + byte) as usize] = Some((content, from + byte)));
    }
    bytes
}

fn with_file() -> (Machine, FileInfo) {
    let mut machine = Machine::with_nodes(3);
    let file = upload(&mut machine, "a", Replace::Never, 100).unwrap();
    (machine, file)
}

#[test]
fn nothing_that_compares_overlooks_an_edit_in_place() {
    let (mut machine, old) = with_file();
    let seen = machine.create(CreateFile { replace: Replace::Seen, ..create_request(999, "a") }, &[1, 2, 3]).unwrap();
    let new = edit(&mut machine, overwrite(&old, 10..20)).unwrap();
    assert_eq!((new.file, new.size, new.stored_bytes), (old.file, 100, 110));
    assert_eq!(edit(&mut machine, overwrite(&old, 30..40)), Err(Refusal::Replaced));
    assert_eq!(machine.apply(commit_request(seen.file, 999, 0, Vec::new())), Err(Refusal::Replaced));
    let splice = Splice { version: old.file, last_edit: None, offset: 0, length: 1 };
    assert_eq!(upload(&mut machine, "a", Replace::Splice(splice), 1), Err(Refusal::Replaced));
    machine.delete(1, by_name("a")).unwrap();
    assert_eq!(edit(&mut machine, overwrite(&new, 0..1)), Err(Refusal::Replaced));
}

#[test]
fn the_cost_of_an_edit_in_place_does_not_grow() {
    let (mut machine, mut file) = with_file();
    for offset in 0..100 {
        let commit = stage(&mut machine, overwrite(&file, 2 * offset..2 * offset + 1));
        let entry = Entry::new(ClusterTime(machine.now), Default::default(), Caller::Cluster, commit.clone());
        assert!(apply(&machine.state, &entry).unwrap().changes.len() < 15);
        file = machine.apply(commit).unwrap();
    }
}

#[test]
fn malformed_edits_are_refused() {
    let (mut machine, file) = with_file();
    let good = overwrite(&file, 10..20);
    for bad in [
        Edit { size: 19, ..good.clone() },
        Edit { base: None, ..good.clone() },
        Edit { ranges: good.ranges.repeat(2), ..good.clone() },
    ] {
        assert_eq!(edit(&mut machine, bad), Err(Refusal::Malformed));
    }
    let commit = stage(&mut machine, good);
    for edit in [None, Some(Box::new(overwrite(&file, 10..21)))] {
        assert_eq!(machine.apply(CommitFile { edit, ..commit.clone() }), Err(Refusal::Malformed));
    }
    assert!(machine.apply(commit).is_ok());
}

#[test]
fn a_draft_changes_no_file_until_it_is_the_base_of_an_edit() {
    let (mut machine, file) = with_file();
    let draft = edit(&mut machine, Edit { base: None, target: EditTarget::Draft, ..overwrite(&file, 0..200) }).unwrap();
    assert_eq!(machine.stat("a"), Ok(file.clone()));
    let new =
        edit(&mut machine, Edit { target: EditTarget::Successor(file.revision()), ..overwrite(&draft, 0..1) }).unwrap();
    assert_eq!((new.origin(), &origins(&machine, &new)[1..]), (file.file, &origins(&machine, &draft)[1..]));
}

#[test]
fn extended_attributes_are_limited_and_stay_with_the_file() {
    let (mut machine, file) = with_file();
    let mut set = |bytes: usize| {
        let extended = Some(ExtendedChange { name: format!("user.{bytes}"), value: Some(vec![1; bytes]) });
        let (request, first_tried) = (RequestId(bytes as u128), ClusterTime(machine.now));
        machine.apply(RequestKey { id: request, first_tried }.of(SetAttributes {
            target: by_name("a"),
            change: AttributeChange::default(),
            extended,
        }))
    };
    assert_eq!([set(3000), set(2000)], [Ok(()), Err(Refusal::TooLarge)]);
    edit(&mut machine, Edit { target: EditTarget::Successor(file.revision()), ..overwrite(&file, 0..1) }).unwrap();
    assert_eq!(copy(&mut machine, by_name("a"), "b", Replace::Never).unwrap().extended.0.len(), 1);
}

#[test]
fn a_move_replaces_only_its_own_kind() {
    let (mut machine, file) = with_file();
    machine.upload("d/b", 1);
    machine.upload("e/c", 0);
    let mut replace = |from, to| {
        let (request, first_tried) = (RequestId(machine.log.len() as u128), ClusterTime(machine.now));
        machine
            .apply(RequestKey { id: request, first_tried }.of(MoveName {
                from: name(from),
                to: name(to),
                replaces: true,
            }))
            .map(drop)
    };
    for (from, to) in [("a", "a"), ("a", "d"), ("d", "a")] {
        assert_eq!(replace(from, to), Err(Refusal::NameExists));
    }
    assert_eq!([replace("d", "e"), replace("a", "d/b")], [Err(Refusal::DirectoryNotEmpty), Ok(())]);
    assert_eq!((machine.stat("d/b").unwrap().file, machine.totals()), (file.file, [2, 100, 0, 3]));
}

proptest! {
    #[test]
    fn every_revision_keeps_its_bytes_and_all_are_freed_in_the_end(
        edits in proptest::collection::vec((proptest::collection::vec((1_u64..60, any::<Option<bool>>()), 0..5), 0..4), 1..10),
    ) {
        let (mut machine, mut file) = with_file();
        let (mut bytes, mut history) = (origins(&machine, &file), Vec::new());
        for (pieces, kind) in edits {
            let content = counters(&machine.state).unwrap().next_file;
            let (mut size, mut ranges, mut from) = (0, Vec::new(), 0..);
            bytes.resize(pieces.iter().map(|(length, _)| *length as usize).sum(), None);
            for (length, change) in pieces {
                if let Some(is_hole) = change {
                    ranges.push(EditedRange { span: (size..size + length).into(), is_hole });
                    bytes[size as usize..][..length as usize].fill_with(|| (!is_hole).then(|| (content, from.next().unwrap())));
                }
                size += length;
            }
            let target = if kind == 0 { EditTarget::Successor(file.revision()) } else { EditTarget::InPlace };
            let commit = stage(&mut machine, Edit { ranges, size, target, ..overwrite(&file, 0..1) });
            file = machine.apply(commit.clone()).unwrap();
            history.push((commit, file.clone(), bytes.clone()));
        }
        prop_assert_eq!(machine.totals(), [1, file.size, 0, 3]);
        for (commit, file, bytes) in history {
            let repeated = machine.apply(commit).unwrap();
            prop_assert_eq!((repeated.revision(), repeated.lineage), (file.revision(), file.lineage));
            prop_assert_eq!(origins(&machine, &repeated), bytes);
        }
        machine.delete(1, by_name("a")).unwrap();
        machine.now += delete_grace_ms();
        while machine.apply(ReclaimSpace { deleted_before: u64::MAX, ..ReclaimSpace::default() }).unwrap() {}
        for table in [FILES.number(), GROUPS.number(), EXTENTS.number(), USES.number()] {
            prop_assert!(machine.bytes_of(&[table]) == 0);
        }
    }
}
