//! Uploads that replace an existing file.

use super::*;
use dfs_core::wire::membership::LateReport;

/// Commits an upload without chunks.
fn commit(machine: &mut Machine, blob: BlobNumber, nonce: u128) -> Result<FileInfo, Refusal> {
    machine.commit(finished_upload(blob, nonce, 0, vec![]))
}

#[test]
fn a_commit_replaces_the_version_that_its_upload_saw_in_one_entry() {
    let mut machine = Machine::checked();
    let old = machine.upload("a/b", 2);
    let new = machine.open_replacing(1, "a/b");
    assert_eq!(machine.stat("a/b"), Ok(old.clone()), "the old version is there until the commit");

    let entries = machine.log.len();
    let info = commit(&mut machine, new, 1).unwrap();
    assert_eq!(machine.log.len() - entries, 1);
    assert_eq!((machine.stat("a/b"), info.size), (Ok(info.clone()), 0));
    assert_ne!(info.inode, old.inode);
    assert_eq!(machine.names(), ["a/b"]);
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(machine.totals(), [1, 0, 0, 3]);
}

#[test]
fn a_replaced_version_stays_readable_by_its_id_until_its_grace_ends() {
    let mut machine = Machine::checked();
    let old = machine.upload("a/b", 2);
    let groups = machine.locate(old.blob.unwrap());

    machine.now = 5_000;
    let new = machine.open_replacing(1, "a/b");
    commit(&mut machine, new, 1).unwrap();
    machine.delete(1, "a/b").unwrap();

    machine.now += delete_grace_ms() - 1;
    machine.apply(Tick).unwrap();
    let removed = FileInfo { links: 0, changed: file_time(5_000), ..old.clone() };
    assert_eq!(
        machine.by_id(old.inode),
        Ok(removed),
        "it has its last name, although the directory is gone"
    );
    assert_eq!(machine.locate(old.blob.unwrap()), groups);

    machine.now += 1;
    machine.apply(Tick).unwrap();
    assert_eq!(machine.by_id(old.inode), Err(Refusal::NotFound));
    assert_eq!(machine.locate_in(old.inode, old.blob.unwrap()), Err(Refusal::NotFound));
}

#[test]
fn of_two_uploads_that_replace_the_same_version_one_is_refused() {
    let mut machine = Machine::checked();
    machine.upload("a", 1);
    // The numbers are the uploads' nonces.
    let first = machine.open_replacing(1, "a");
    let second = machine.open_replacing(2, "a");

    let winner = commit(&mut machine, second, 2).unwrap();
    assert_eq!(commit(&mut machine, first, 1), Err(Refusal::Replaced));
    assert_eq!(machine.stat("a"), Ok(winner));

    // A new upload can replace the winner.
    let third = machine.open_replacing(3, "a");
    let last = commit(&mut machine, third, 3).unwrap();
    assert_eq!(machine.stat("a"), Ok(last));
}

#[test]
fn a_version_that_took_the_name_later_is_not_replaced() {
    let mut machine = Machine::checked();
    let slow_upload = machine.open_replacing(1, "a");
    let current_file = machine.upload("a", 1);

    assert_eq!(commit(&mut machine, slow_upload, 1), Err(Refusal::NameExists));
    assert_eq!(machine.stat("a"), Ok(current_file));
}

/// If the file to replace is deleted meanwhile, the commit fails, but can be repeated to create the
/// file.
#[test]
fn an_upload_can_take_a_name_that_became_free_with_another_commit() {
    let mut machine = Machine::checked();
    machine.upload("a", 1);
    let new = machine.open_replacing(1, "a");
    machine.delete(1, "a").unwrap();

    assert_eq!(commit(&mut machine, new, 1), Err(Refusal::Replaced));
    machine
        .once(Commit {
            expect: Expect::Absent,
            ..machine.commit_of(finished_upload(new, 1, 0, vec![]))
        })
        .unwrap();
    assert_eq!(counters(&machine.state).unwrap().files, 1);
}

#[test]
fn directories_are_not_replaced_and_files_do_not_become_directories() {
    let mut machine = Machine::checked();
    machine.upload("a/b", 1);
    for text in ["a", "a/b/c"] {
        let request = replace_request(1, text);
        assert_eq!(query(creation_state(&machine.state, &request)), Err(Refusal::NameConflict));
        assert_eq!(machine.create(request, &[1, 2, 3]), Err(Refusal::NameConflict), "{text}");
    }

    // The name `x` becomes a directory while the upload is open.
    let late = machine.open_replacing(2, "x");
    machine.upload("x/y", 1);
    assert_eq!(commit(&mut machine, late, 2), Err(Refusal::NameConflict));
}

#[test]
fn an_existing_file_is_replaced_only_on_request() {
    let mut machine = Machine::checked();
    let blob = machine.open(1, "a");
    let current_file = machine.upload("a", 1);

    assert_eq!(machine.create(create_request(2, "a"), &[1, 2, 3]), Err(Refusal::NameExists));
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2])])];
    assert_eq!(
        machine.commit(finished_upload(blob, 1, u64::from(CHUNK), reports)),
        Err(Refusal::NameExists)
    );
    assert_eq!(machine.stat("a"), Ok(current_file));
}

#[test]
fn a_repeated_commit_has_the_same_result_after_the_version_was_replaced_or_deleted() {
    let mut machine = Machine::checked();
    let first = machine.open_replacing(1, "a");
    let first_result = commit(&mut machine, first, 1).unwrap();
    let second = machine.open_replacing(2, "a");
    let second_result = commit(&mut machine, second, 2).unwrap();

    let before = machine.state.pairs.clone();
    machine.now += 1;
    assert_eq!(commit(&mut machine, first, 1), Ok(first_result));
    // A commit with another nonce is not a retry.
    assert_eq!(
        commit(&mut machine, first, 9),
        Err(Refusal::UploadGone),
        "only its writer is answered"
    );
    let counters = &COUNTERS.encode(&())[..];
    let changed_rows =
        machine.state.pairs.iter().filter(|(key, value)| before.get(*key) != Some(value));
    assert!(changed_rows.map(|(key, _)| &key[..]).eq([counters]), "nothing but time has changed");

    machine.delete(1, "a").unwrap();
    assert_eq!(commit(&mut machine, second, 2), Ok(second_result));
    assert_eq!(machine.stat("a"), Err(Refusal::NotFound), "it is not visible again");
}

/// A replica that is reported late (on node 3) is recorded even though its file has been replaced.
#[test]
fn late_copies_of_a_replaced_version_are_recorded_for_its_readers() {
    let mut machine = Machine::checked();
    let old = machine.upload("a", 1);
    let new = machine.open_replacing(1, "a");
    commit(&mut machine, new, 1).unwrap();

    let chunk_report = chunk(0, CHUNK, 0, &[3]);
    let late = LateReport {
        chunk: chunk_id(old.blob.unwrap(), chunk_report.index),
        epoch: Epoch(1),
        length: chunk_report.length,
        checksum: chunk_report.checksum,
        holders: chunk_report.holders,
    };
    let reporter = NodeId(1);
    let incarnation = Incarnation(1);
    machine.apply(RecordCopies { reporter, incarnation, reports: vec![late] }).unwrap();

    let holders: Vec<u64> =
        machine.locate(old.blob.unwrap())[0].holders.iter().map(|holder| holder.node.0).collect();
    assert_eq!(holders, [1, 2, 3]);
}

#[test]
fn a_resumed_upload_replaces_the_version_that_exists_when_it_resumes() {
    let mut machine = Machine::checked();
    machine.upload("a", 1);
    // The numbers are nonces. Each resumption gives the slow upload a new one.
    let slow_upload = machine.open_replacing(1, "a");
    let other_upload = machine.open_replacing(2, "a");
    commit(&mut machine, other_upload, 2).unwrap();
    assert_eq!(commit(&mut machine, slow_upload, 1), Err(Refusal::Replaced));

    assert_eq!(
        machine.apply(resume_request(3, "a", 0)),
        Err(Refusal::NameExists),
        "it must have leave to replace"
    );
    let resume = resume_over(3, "a", 0);
    assert!(matches!(machine.resume(resume.clone()).unwrap(), FoundUpload::Resumed(_)));

    // The file is replaced again after the upload has resumed.
    let newest = machine.open_replacing(4, "a");
    commit(&mut machine, newest, 4).unwrap();
    assert!(
        matches!(machine.apply(resume).unwrap(), FoundUpload::Resumed(_)),
        "a repeated request means the first"
    );
    assert_eq!(commit(&mut machine, slow_upload, 3), Err(Refusal::Replaced));

    // A fresh resumption sees the newest version, and may replace it.
    machine.resume(resume_over(5, "a", 0)).unwrap();
    let last = commit(&mut machine, slow_upload, 5).unwrap();
    assert_eq!(machine.stat("a"), Ok(last));
}
