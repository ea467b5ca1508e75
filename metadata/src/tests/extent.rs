//! Appends and copies.

use super::*;
use crate::repair::FileStatus;
use proptest::prelude::*;

/// Returns the status that the repair planner sees for a blob.
fn status(machine: &Machine, blob: BlobNumber) -> FileStatus {
    group_facts(&machine.state, &[(blob, GroupIndex(0))]).unwrap()[0].purpose
}

#[test]
fn an_append_extends_the_file_that_has_the_name_at_the_commit() {
    let mut machine = Machine::checked();
    let first = machine.send(append("log", 100)).unwrap();
    assert_eq!((first.size, first.extents), (100, 0), "it creates the file");

    let second = machine.send(append("log", u64::from(CHUNK) + 5)).unwrap();
    assert_eq!(
        (second.inode, second.size, second.extents),
        (first.inode, u64::from(CHUNK) + 105, 2)
    );
    assert_eq!(machine.stat("log"), Ok(second.clone()));
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(machine.totals(), [1, second.size, 0, 3]);

    // Each extent is (blob, offset in the blob, length).
    let [(head, 0, 100), (tail, 0, length)] = machine.extents(second.revision()).unwrap()[..]
    else {
        panic!()
    };
    assert_eq!((Some(head), length), (first.blob, u64::from(CHUNK) + 5));
    assert!(
        machine.locate_in(first.inode, head).is_ok()
            && machine.locate_in(first.inode, tail).is_ok()
    );
    assert_eq!(status(&machine, tail), FileStatus::Visible);

    let other = machine.upload("other", 1);
    assert_eq!(
        machine.locate_in(other.inode, tail),
        Err(Refusal::NotFound),
        "other files give no access to it"
    );

    let empty = machine.send(append("log", 0)).unwrap();
    assert_eq!((empty.revision(), empty.size, empty.extents), (second.revision(), second.size, 2));

    // The log is rotated while an append is uploaded.
    let late_append = machine.stage(append("log", 3));
    machine.rename(1, "log", "log.1").unwrap();
    machine.rename(2, "other", "log").unwrap();
    assert_eq!(machine.once(late_append).unwrap().file.inode, other.inode);
}

#[test]
fn a_copy_stays_when_the_original_is_deleted() {
    let mut machine = Machine::checked();
    let original = machine.upload("a", 2);
    let blob = original.blob.unwrap();

    let copy = machine.send(copy_of(&original, "d/b", Expect::Absent)).unwrap();
    assert_eq!(
        (copy.size, copy.attributes, copy.blob),
        (original.size, original.attributes, Some(blob))
    );
    assert_eq!(machine.send(copy_of(&original, "d/b", Expect::Absent)), Err(Refusal::NameExists));

    machine.delete(1, "a").unwrap();
    machine.wait(delete_grace_ms());
    assert_eq!(machine.extents(original.revision()), Err(Refusal::NotFound));
    assert_eq!(machine.send(copy_of(&original, "c", Expect::Absent)), Err(Refusal::NotFound));
    assert!(machine.locate_in(copy.inode, blob).is_ok());
    assert_eq!(status(&machine, blob), FileStatus::Visible);

    // The copy can itself be copied, even onto its own name.
    let second_copy = machine.send(copy_of(&copy, "d/b", Expect::Any)).unwrap();
    assert!(second_copy.inode > copy.inode && machine.locate_in(second_copy.inode, blob).is_ok());
    assert_eq!(machine.names(), ["d/b"]);
}

/// A copied file gets the higher of two replication factors: its source's and its directory's.
#[test]
fn a_copy_has_at_least_the_copies_of_its_source_and_of_its_directory() {
    let mut machine = Machine::checked();
    // `set` sets the replication factor of a name, and `copies` returns that of a blob.
    let set = |machine: &mut Machine, text, copies| {
        machine.once(SetReplication { target: by_name(text), copies: Some(copies) }).unwrap();
    };
    let copies = |machine: &Machine, blob| BLOBS.referred(&machine.state, blob).unwrap().copies();

    let blob = machine.upload_blob("a", 1);
    machine.make_directory(1, "one").unwrap();
    set(&mut machine, "one", 1);
    set(&mut machine, "a", 2);

    let source = machine.stat("a").unwrap();
    assert_eq!(machine.send(copy_of(&source, "one/d/b", Expect::Absent)).unwrap().replication, 2);
    assert_eq!(copies(&machine, blob), 2);

    assert_eq!(machine.send(copy_of(&source, "c", Expect::Absent)).unwrap().replication, 3);
    set(&mut machine, "a", 1);
    assert_eq!(copies(&machine, blob), 3, "another file needs them");

    machine.link(machine.inode("c"), "one/link").unwrap();
    machine.rename(2, "c", "one/moved").unwrap();
    assert_eq!(
        machine.stat("one/moved").unwrap().replication,
        3,
        "a link or a move lowers nothing"
    );
}

#[test]
fn an_upload_does_not_replace_bytes_that_were_appended_since_it_began() {
    let mut machine = Machine::checked();
    machine.send(new_file("a", Expect::Absent, 7)).unwrap();
    let blob = machine.create(replace_request(1, "a"), &[1, 2, 3]).unwrap().blob;
    let grown_file = machine.send(append("a", 3)).unwrap();

    // The upload (nonce 1, 5 bytes) still expects the revision from before the append.
    let reports = vec![report(0, 1, vec![chunk(0, 5, 0, &[1, 2])])];
    assert_eq!(machine.commit(finished_upload(blob, 1, 5, reports)), Err(Refusal::Replaced));
    assert_eq!(machine.stat("a").unwrap(), grown_file);
}

#[test]
fn appended_bytes_have_as_many_copies_as_the_file() {
    let mut machine = Machine::checked();
    let upload = machine
        .create(CreateBlob { replication: Some(2), ..append_request(7, "two") }, &[1, 2])
        .unwrap();
    let target = CommitTarget::Path(path("two"), NewInode { replication: Some(2), ..new_inode() });
    let commit = machine.commit_of(finished_upload(upload.blob, 7, 0, Vec::new()));
    let file = machine.once(Commit { target, ..commit }).unwrap().file;
    assert_eq!(file.replication, 2);

    // Later uploads to `two` inherit its two replicas. A new file gets the default of three.
    assert_eq!(machine.create(append_request(8, "two"), &[1, 2]).unwrap().replication, 2);
    assert_eq!(machine.create(append_request(9, "other"), &[1, 2, 3]).unwrap().replication, 3);
    let edit = CreateBlob { target: UploadTarget::Inode(file.inode), ..create_request(10, "two") };
    assert_eq!(machine.create(edit, &[1, 2]).unwrap().replication, 2);
}

#[derive(Clone, Debug)]
enum Change {
    /// Appends this many bytes.
    Append(u64),
    /// Overwrites a range: its offset in thousandths of the file, and its length in bytes.
    Write(u64, u64),
    /// Merges a range into one extent: its start and end, in thousandths of the file.
    Merge(u64, u64),
    Copy,
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        (0_u64..150).prop_map(Change::Append),
        (0_u64..=1000, 1_u64..150).prop_map(|(from, bytes)| Change::Write(from, bytes)),
        (0_u64..=1000, 0_u64..=1000)
            .prop_map(|(from, to)| Change::Merge(from.min(to), from.max(to))),
        Just(Change::Copy),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn extents_have_the_bytes_that_a_plain_list_would_have(changes in proptest::collection::vec(change(), 1..12)) {
        let mut machine = Machine::checked();
        let mut file = machine.upload("a", 0);
        let mut expected = Origins::new();

        for change in changes {
            let blob = counters(&machine.state).unwrap().next_blob;
            let at = |thousandths| file.size * thousandths / 1000;
            let (range, commit) = match change {
                Change::Append(bytes) => (file.size..file.size + bytes, append("a", bytes)),
                Change::Write(from, bytes) => (at(from)..at(from) + bytes, write(&file, at(from)..at(from) + bytes)),
                Change::Merge(from, to) => (at(from)..at(to), merge_of(&file, at(from)..at(to))),
                Change::Copy => (0..0, copy_of(&file, "a", Expect::Any)),
            };

            // The changed range now comes from the newly uploaded blob.
            expected.resize(expected.len().max(range.end as usize), None);
            for (offset, from) in range.zip(0..) {
                expected[offset as usize] = Some((blob, from));
            }

            file = machine.send(commit).unwrap();
            prop_assert_eq!(machine.byte_origins(&file), Ok(expected.clone()));
        }
    }
}
