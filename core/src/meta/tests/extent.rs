//! Appends, splices and copies.

use super::*;
use crate::limit::EXTENTS_MAX;
use crate::repair::FileStatus;
use proptest::prelude::*;

/// The unit of lengths in the property test, in bytes.
pub const UNIT: u32 = 1024;

/// Uploads and commits `size` bytes with this claim on the name.
pub fn upload(machine: &mut Machine, text: &str, replace: Replace, size: u32) -> Result<FileInfo, Refusal> {
    let nonce = 1_000_000 + machine.log.len() as u128;
    let created = machine.create(CreateFile { replace, ..create_request(nonce, text) }, &[1, 2, 3])?;
    let chunks = (0..size.div_ceil(CHUNK)).map(|index| chunk(index, CHUNK.min(size - index * CHUNK), 0, &[1, 2]));
    let reports = vec![report(0, 1, chunks.collect())];
    let commit = commit_request(created.file, nonce, u64::from(size), reports);
    let committed = machine.apply(commit.clone())?;
    assert_eq!(machine.apply(commit), Ok(committed.clone()), "a repeated commit has the same result");
    Ok(committed)
}

pub fn copy(machine: &mut Machine, from: FileTarget, to: &str, replace: Replace) -> Result<FileInfo, Refusal> {
    let (request, first_tried) = (RequestId(machine.log.len() as u128), ClusterTime(machine.now));
    machine.apply(RequestKey { id: request, first_tried }.of(CopyFile { from, to: name(to), replace }))
}

/// Returns the extents of a file: for which version the bytes were uploaded, where they begin there, and their number.
pub fn extents(machine: &Machine, file: FileId) -> Result<Vec<(FileId, u64, u64)>, Refusal> {
    let list = query(list_extents(&machine.state, &ListExtents { extents: None, file }))?;
    Ok(list.extents.iter().map(|extent| (extent.content, extent.from, extent.length)).collect())
}

fn can_read(machine: &Machine, file: FileId, content: FileId) -> bool {
    locate(&machine.state, &LocateGroups { file, content, first: GroupIndex(0), limit: 1 }).is_ok()
}

fn status(machine: &Machine, content: FileId) -> FileStatus {
    group_facts(&machine.state, &[(content, GroupIndex(0))]).unwrap()[0].purpose
}

#[test]
fn an_append_extends_the_file_that_has_the_name_at_the_commit() {
    let mut machine = Machine::with_nodes(3);
    let first = upload(&mut machine, "log", Replace::Append, 100).unwrap();
    assert_eq!((first.size, first.extents), (100, 0), "it creates the file");
    let second = upload(&mut machine, "log", Replace::Append, CHUNK + 5).unwrap();
    assert_eq!((second.file, second.size, second.extents), (first.file, u64::from(CHUNK) + 105, 2));
    assert_eq!(machine.stat("log"), Ok(second.clone()));
    assert_eq!(machine.totals(), [1, second.size, 0, 3]);
    let appended = extents(&machine, first.file).unwrap()[1];
    assert_eq!((appended.1, appended.2), (0, u64::from(CHUNK) + 5));
    assert!(can_read(&machine, first.file, first.file) && can_read(&machine, first.file, appended.0));
    assert_eq!(status(&machine, appended.0), FileStatus::Visible);
    // The appended bytes are no file of their own, and other files give no access to them.
    let other = machine.upload("other", 1);
    assert!(!can_read(&machine, appended.0, appended.0) && !can_read(&machine, other.file, appended.0));
    let empty = upload(&mut machine, "log", Replace::Append, 0).unwrap();
    assert_eq!((empty.size, empty.extents), (second.size, 2));
}

#[test]
fn a_splice_replaces_a_range_of_the_version_that_was_seen_and_keeps_what_was_appended_since() {
    let mut machine = Machine::with_nodes(3);
    let old = upload(&mut machine, "a", Replace::Never, 100).unwrap();
    let splice = |offset, length| Replace::Splice(Splice { last_edit: None, version: old.file, offset, length });
    let beyond = upload(&mut machine, "a", splice(90, 11), 1);
    assert_eq!(beyond, Err(Refusal::Malformed));
    upload(&mut machine, "a", Replace::Append, 7).unwrap();
    let new = upload(&mut machine, "a", splice(10, 50), 30).unwrap();
    assert_eq!(new.size, 100 - 50 + 30 + 7);
    let [head, inserted, tail, appended] = extents(&machine, new.file).unwrap()[..] else { panic!("four extents") };
    assert_eq!([head, inserted, tail], [(old.file, 0, 10), (new.file, 0, 30), (old.file, 60, 40)]);
    assert_eq!((appended.1, appended.2), (0, 7));
    assert_eq!(upload(&mut machine, "a", splice(0, 0), 1), Err(Refusal::Replaced));
    assert_eq!(machine.totals(), [1, new.size, 0, 3]);
    let whole = Replace::Splice(Splice { version: new.file, last_edit: Some(new.file), offset: 0, length: new.size });
    assert_eq!(upload(&mut machine, "a", whole, 20).unwrap().extents, 0, "nothing of the old version is left");
}

#[test]
fn a_copy_stays_when_the_original_is_deleted() {
    let mut machine = Machine::with_nodes(3);
    let original = machine.upload("a", 2);
    let copied = copy(&mut machine, by_name("a"), "d/b", Replace::Never).unwrap();
    assert_eq!((copied.size, copied.attributes), (original.size, original.attributes));
    assert_eq!(copy(&mut machine, by_name("a"), "d/b", Replace::Never), Err(Refusal::NameExists));
    assert_eq!(copy(&mut machine, by_name("missing"), "c", Replace::Never), Err(Refusal::NotFound));
    machine.delete(1, by_name("a")).unwrap();
    machine.now += delete_grace_ms();
    machine.apply(Tick).unwrap();
    assert_eq!(extents(&machine, original.file), Err(Refusal::NotFound));
    assert!(can_read(&machine, copied.file, original.file));
    assert_eq!(status(&machine, original.file), FileStatus::Visible);
    let again = copy(&mut machine, by_name("d/b"), "d/b", Replace::Any).unwrap();
    assert!(again.file > copied.file && can_read(&machine, again.file, original.file));
    assert_eq!(machine.names(), ["d/b"]);
}

#[test]
fn an_upload_does_not_replace_bytes_that_were_appended_since_it_began() {
    let mut machine = Machine::with_nodes(3);
    upload(&mut machine, "a", Replace::Never, 7).unwrap();
    let file =
        machine.create(CreateFile { replace: Replace::Seen, ..create_request(1, "a") }, &[1, 2, 3]).unwrap().file;
    let grown = upload(&mut machine, "a", Replace::Append, 3).unwrap();
    let reports = vec![report(0, 1, vec![chunk(0, 5, 0, &[1, 2])])];
    assert_eq!(machine.apply(commit_request(file, 1, 5, reports)), Err(Refusal::Replaced));
    assert_eq!(machine.stat("a").unwrap(), grown);
}

#[test]
fn appended_bytes_have_as_many_copies_as_the_file() {
    let mut machine = Machine::with_nodes(3);
    let replication = |machine: &Machine, text: &str| machine.stat(text).unwrap().replication;
    let two = CreateFile { replace: Replace::Append, replication: Some(2), ..create_request(7, "two") };
    let created = machine.create(two, &[1, 2]).unwrap();
    machine.apply(commit_request(created.file, 7, 0, Vec::new())).unwrap();
    assert_eq!(replication(&machine, "two"), 2);
    let append = CreateFile { replace: Replace::Append, ..create_request(8, "two") };
    assert_eq!(machine.create(append, &[1, 2]).unwrap().replication, 2);
    let other = CreateFile { replace: Replace::Append, ..create_request(9, "other") };
    assert_eq!(machine.create(other, &[1, 2, 3]).unwrap().replication, 3);
}

#[test]
fn a_file_has_a_limited_number_of_extents() {
    let mut machine = Machine::with_nodes(3);
    for _ in 0..EXTENTS_MAX {
        upload(&mut machine, "log", Replace::Append, 1).unwrap();
    }
    assert_eq!(upload(&mut machine, "log", Replace::Append, 1), Err(Refusal::TooManyExtents));
    let log = machine.stat("log").unwrap();
    assert_eq!((log.size, log.extents), (EXTENTS_MAX.into(), EXTENTS_MAX));
    let merge = Replace::Splice(Splice { last_edit: None, version: log.file, offset: 0, length: log.size });
    assert_eq!(upload(&mut machine, "log", merge, EXTENTS_MAX).unwrap().extents, 0);
    assert!(upload(&mut machine, "log", Replace::Append, 1).is_ok());
}

#[derive(Clone, Debug)]
enum Change {
    Append(u32),
    /// Replaces a range by new units. The range is given in thousandths of the file.
    Splice(usize, usize, u32),
    Copy,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        (0_u32..150).prop_map(Change::Append),
        (0_usize..=1000, 0_usize..=1000, 0_u32..150).prop_map(|(from, to, units)| Change::Splice(from, to, units)),
        Just(Change::Copy),
    ]
}

proptest! {
    #[test]
    fn extents_have_the_bytes_that_a_plain_list_would_have(changes in proptest::collection::vec(change(), 1..12)) {
        let mut machine = Machine::with_nodes(3);
        // For each unit of the file, where it was uploaded.
        let mut expected: Vec<(FileId, u64)> = Vec::new();
        let mut file = upload(&mut machine, "a", Replace::Never, 0).unwrap().file;
        for change in changes {
            match change {
                Change::Append(units) => {
                    let next = counters(&machine.state).unwrap().next_file;
                    file = upload(&mut machine, "a", Replace::Append, units * UNIT).unwrap().file;
                    expected.extend((0..units.into()).map(|unit| (next, unit)));
                }
                Change::Splice(from, to, units) => {
                    let [from, to] = [from.min(to), from.max(to)].map(|place| expected.len() * place / 1000);
                    let [offset, length] = [from, to - from].map(|units| units as u64 * u64::from(UNIT));
                    let replace = Replace::Splice(Splice { version: file, last_edit: machine.stat("a").unwrap().lineage.last_edit, offset, length });
                    file = upload(&mut machine, "a", replace, units * UNIT).unwrap().file;
                    expected.splice(from..to, (0..units.into()).map(|unit| (file, unit)));
                }
                Change::Copy => file = copy(&mut machine, by_name("a"), "a", Replace::Any).unwrap().file,
            }
            let units = extents(&machine, file).unwrap().into_iter().flat_map(|(content, from, length)| {
                let unit = u64::from(UNIT);
                (from / unit..(from + length) / unit).map(move |unit| (content, unit))
            });
            prop_assert_eq!(units.collect::<Vec<_>>(), expected.clone());
            prop_assert_eq!(machine.stat("a").unwrap().size, expected.len() as u64 * u64::from(UNIT));
        }
    }
}
