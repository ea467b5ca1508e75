//! Tests marked directories (here, those with a quota): they persist when empty, hard links cannot
//! cross them, and deleted files still belong to them.

use super::super::inode::{inodes, mark};
use super::quota::{assert_over_quota, bytes};
use super::*;
use dfs_core::model::IfNotEmpty;

/// Returns the directories above an inode that are marked (by a quota, for example), innermost
/// first.
fn marked(machine: &Machine, inode: InodeId) -> Vec<InodeId> {
    mark::of_inode(&machine.state, inode, &inodes::referred(&machine.state, inode).unwrap())
        .unwrap()
        .0
}

/// A directory with a quota stays after its last file is deleted, even if it was to be removed when
/// empty.
#[test]
fn a_marked_directory_never_disappears_by_itself() {
    let mut machine = Machine::checked();
    machine.store("q/a", 1).unwrap();
    machine.once(SetQuota { target: by_name("q"), change: bytes(9).into() }).unwrap();

    machine.remove_directory(1, "q", IfNotEmpty::Defer).unwrap();
    machine.remove("q/a");
    assert_eq!(machine.names(), ["q/"]);
}

#[test]
fn a_removed_directory_keeps_its_quota_until_it_expires() {
    // The directory `q` has a quota of 9 bytes.
    let mut machine = Machine::with_quota(bytes(9));
    let directory = machine.inode("q");

    machine.remove_directory(1, "q", IfNotEmpty::Fail).unwrap();
    // Restore it from the trash under another name.
    machine.link(directory, "back").unwrap();
    assert_eq!(assert_over_quota(machine.store("back/a", 10)).directory, "back");

    machine.remove_directory(2, "back", IfNotEmpty::Fail).unwrap();
    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    assert_eq!(machine.row_count(QUOTAS.number()), 0);
}

/// A deleted file stays charged to the quota directories that were above it, even if they move
/// later.
#[test]
fn a_file_without_a_name_belongs_to_the_marked_directories_of_its_last_one() {
    let mut machine = Machine::with_quota(bytes(9));
    machine.set_quota("q/plain/inner", bytes(9));
    let ancestors = [machine.inode("q/plain/inner"), machine.inode("q")];
    let file = machine.store("q/plain/inner/d/a", 1).unwrap().inode;
    assert_eq!(marked(&machine, file), ancestors);

    machine.remove("q/plain/inner/d/a");
    machine.once(move_of("q/plain/inner", "moved")).unwrap();
    assert_eq!(marked(&machine, file), ancestors);
}

/// The new file is charged to the quota on `q`, the removed directory's parent. With an unknown
/// directory, it is charged to no quota.
#[test]
fn a_file_without_a_name_can_be_created_in_a_removed_directory() {
    let mut machine = Machine::with_quota(bytes(9));
    let directory = machine.make_directory(1, "q/d").unwrap().inode;
    machine.remove_directory(2, "q/d", IfNotEmpty::Fail).unwrap();

    for (directory, ancestors) in [(directory, vec![machine.inode("q")]), (InodeId(777), vec![])] {
        let target = UploadTarget::Nameless(directory);
        machine
            .create(CreateBlob { target, ..create_request(directory.0.into(), "a") }, &[1, 2])
            .unwrap();
        let file = machine
            .send(Commit::whole(CommitTarget::Nameless(directory, new_inode()), Expect::Any, 1))
            .unwrap();
        assert_eq!(marked(&machine, file.inode), ancestors);
    }
}

#[test]
fn a_marked_directory_takes_no_earlier_hard_link_across_a_limit_of_bytes() {
    let mut machine = Machine::with_quota(bytes(99));
    for (name, directory, target) in [("a", "in", "q/in"), ("q/a", "q/out", "out")] {
        let file = machine.store(name, 1).unwrap().inode;
        machine.link(file, &format!("{directory}/b")).unwrap();
        machine.set_quota(directory, Quota { bytes: None, files: Some(9) });
        assert_eq!(machine.once(move_of(directory, target)), Err(Refusal::CrossesMark));
    }
    machine.once(move_of("in", "deeper/in")).unwrap();
}

/// A file's hard links must all stay inside the quota directory `q`.
#[test]
fn the_names_of_a_file_stay_below_one_marked_directory() {
    let mut machine = Machine::with_quota(bytes(99));
    let file = machine.store("q/a", 1).unwrap().inode;
    machine.store("plain", 1).unwrap();
    assert_eq!(machine.link(file, "b"), Err(Refusal::CrossesMark));

    machine.link(file, "q/tree/d/b").unwrap();
    for from in ["q/a", "q/tree/d/b", "q/tree"] {
        assert_eq!(machine.once(move_of(from, "out")), Err(Refusal::CrossesMark), "{from}");
        for paths in [[path(from), path("plain")], [path("plain"), path(from)]] {
            assert_eq!(
                machine.once(ExchangeNames { paths, expected: None }),
                Err(Refusal::CrossesMark),
                "{from}"
            );
        }
    }

    // Moves within `q` are allowed, and so is moving `q` as a whole.
    machine.once(move_of("q/tree", "q/other/tree")).unwrap();
    machine.set_quota("archive", bytes(99));
    machine.once(move_of("q", "archive/q")).unwrap();

    // With only one name left, the file may leave.
    machine.remove("archive/q/a");
    machine.once(move_of("archive/q/other", "out")).unwrap();
}
