//! Files whose directory gets another replication factor or class while they are being written.

use super::class::join_with;
use super::*;
use dfs_core::model::SetClass;
use dfs_core::placement::class::{ClassPreference, DiskClass};

fn set_copies(machine: &mut Machine, text: &str, copies: u8) {
    machine.once(SetReplication { target: by_name(text), copies: Some(copies) }).unwrap();
}

fn newest_blob(machine: &Machine) -> crate::record::BlobRecord {
    BLOBS.range(..).rows(&machine.state, 100).unwrap().pop().unwrap().1
}

/// Opens an upload with three replicas, and commits it after `d` was set to `copies`.
///
/// Returns the factors of the new file and of its blob.
fn upload_during_change(level: FormatLevel, copies: u8, chosen: Option<u8>) -> [u8; 2] {
    let mut machine = Machine::at_level(level, 4);
    machine.make_directory(1, "d").unwrap();
    let target = CommitTarget::Path(path("d/a"), NewInode { replication: chosen, ..new_inode() });
    let commit = machine.stage(Commit::whole(target, Expect::Absent, 10));

    set_copies(&mut machine, "d", copies);
    [machine.once(commit).unwrap().file.replication, newest_blob(&machine).copies()]
}

#[test]
fn an_upload_gets_the_factor_that_its_directory_has_at_the_commit() {
    for copies in [1, 2, 4] {
        assert_eq!(upload_during_change(FormatLevel::NEWEST, copies, None), [copies; 2]);
        assert_eq!(upload_during_change(FormatLevel::NEWEST, copies, Some(3)), [3; 2]);
        assert_eq!(upload_during_change(FormatLevel::BASE, copies, None), [3; 2]);
    }
}

#[test]
fn an_edit_gets_the_factor_that_its_file_has_at_the_commit() {
    for copies in [2, 4] {
        let mut machine = Machine::with_nodes(4);
        let file = machine.upload("a", 1);

        for commit in [write(&file, 0..10), append("a", 10)].map(|commit| machine.stage(commit)) {
            let Some(CheckedUpload::Open(upload)) = commit.upload.clone() else { unreachable!() };
            set_copies(&mut machine, "a", copies);
            machine.once(commit).unwrap();
            assert_eq!(BLOBS.referred(&machine.state, upload.blob).unwrap().copies(), copies);
        }
    }
}

/// A mount stores such files for `O_TMPFILE`, and for drafts in a bucket with versioning.
#[test]
fn a_nameless_file_gets_the_settings_of_the_directory_in_which_it_appears() {
    let mut machine = Machine::checked();
    join_with(&mut machine, 2, "", DiskClass::Hdd);
    machine.make_directory(1, "d").unwrap();
    let [draft, temporary] = [10, 20].map(|size| machine.send(nameless_file(size)).unwrap());

    set_copies(&mut machine, "d", 2);
    machine.once(SetClass { target: by_name("d"), class: Some(ClassPreference::Hdd) }).unwrap();
    assert_eq!(machine.send(copy_of(&draft, "d/a", Expect::Absent)).unwrap().replication, 2);
    machine.link(temporary.inode, "d/b").unwrap();

    for file in [draft, temporary] {
        let blob = BLOBS.referred(&machine.state, file.blob.unwrap()).unwrap();
        assert_eq!(blob.class(), DiskClass::Hdd);
    }
}
