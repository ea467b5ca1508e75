//! What a listing of the trash reports about the items that it has lost.

use super::quota::files;
use super::*;
use dfs_core::limit::DELETE_GRACE_MIN_MS;
use dfs_core::model::RaiseLevel;

/// Creates files, and deletes them in one operation, a second apart.
fn delete_in(machine: &mut Machine, operation: u64, names: &[&str]) {
    machine.operation = OperationId(operation);
    for text in names {
        machine.upload(text, 1);
    }
    for text in names {
        machine.now += 1_000;
        machine.remove(text);
    }
}

fn losses(machine: &Machine, prefix: &str) -> Option<TrashLosses> {
    let request = ListDeleted { prefix: prefix.into(), whole_name: false, after: None, limit: 99 };
    crate::list_deleted(&machine.access(), timestamp(machine.now), &request).unwrap().losses.0
}

/// Returns the operations that have lost a part of their deletions below a prefix.
fn partial(machine: &Machine, prefix: &str) -> Vec<u64> {
    losses(machine, prefix).unwrap().operations.iter().map(|operation| operation.0).collect()
}

#[test]
fn a_quota_marks_only_the_operation_and_the_directories_that_lost_items() {
    let mut machine = Machine::with_quota(files(100));
    machine.grant("q", super::access::user("bob"), "all").unwrap();
    delete_in(&mut machine, 1, &["q/a/1", "q/a/2", "q/b/1"]);
    delete_in(&mut machine, 2, &["q/a/3"]);
    assert_eq!(losses(&machine, "q/"), Some(TrashLosses::default()));

    machine.set_quota("q", files(3));
    machine.reclaim_all();
    assert_eq!(machine.trash(), ["q/a/2 deleted", "q/a/3 deleted", "q/b/1 deleted"]);
    machine.set_quota("q", files(100));
    machine.wait(delete_grace_ms() / 2);
    machine.reclaim_all();

    machine.user = "bob";
    for prefix in ["", "q/", "q/a/"] {
        assert_eq!(partial(&machine, prefix), [1], "{prefix}");
    }
    assert_eq!(losses(&machine, "q/b/"), Some(TrashLosses::default()));
}

#[test]
fn an_operation_is_partial_from_the_moment_its_first_item_expires() {
    let mut machine = Machine::checked();
    delete_in(&mut machine, 1, &["d/a", "d/b"]);
    delete_in(&mut machine, 2, &["d/c"]);

    machine.wait(delete_grace_ms() - 2_001);
    assert_eq!(losses(&machine, "d/"), Some(TrashLosses::default()));

    machine.wait(1);
    let before_reclaim = losses(&machine, "d/");
    machine.reclaim_all();
    assert_eq!((partial(&machine, "d/"), losses(&machine, "d/")), (vec![1], before_reclaim));
}

#[test]
fn the_age_of_a_loss_outlasts_its_operation_and_follows_its_directory() {
    let mut machine = Machine::checked();
    machine.upload("d/sub/kept", 1);
    delete_in(&mut machine, 1, &["d/sub/a"]);
    machine.wait(1_000);
    machine.send(new_file("d/sub/kept", Expect::Any, 1)).unwrap();
    machine.wait(DELETE_GRACE_MIN_MS);
    machine.apply(machine.freeing_early()).unwrap();
    machine.wait(3 * delete_grace_ms());
    machine.reclaim_all();
    machine.once(move_of("d", "e/d")).unwrap();

    let age_ms = DELETE_GRACE_MIN_MS + 3 * delete_grace_ms();
    for prefix in ["e/", "e/d/sub/"] {
        let TrashLosses { deleted, replaced, .. } = losses(&machine, prefix).unwrap();
        let ages = [deleted, replaced].map(|item| item.unwrap().removed_ms);
        assert_eq!(ages, [age_ms + 1_000, age_ms], "{prefix}");
    }
    assert_eq!(losses(&machine, "e/other/"), Some(TrashLosses::default()));
}

#[test]
fn a_name_is_lost_when_its_file_is_purged_under_another_one() {
    let mut machine = Machine::checked();
    let file = machine.upload("other/link", 1);
    machine.link(file.inode, "d/link").unwrap();
    delete_in(&mut machine, 1, &["d/a"]);
    machine.remove("d/link");
    machine.operation = OperationId(2);
    machine.remove("other/link");

    machine.purge("other/");
    assert_eq!(partial(&machine, "d/"), [1]);
}

#[test]
fn removals_of_level_4_may_have_lost_items_but_later_ones_are_whole() {
    let mut machine = Machine::at_level(FormatLevel::BASE, 3);
    delete_in(&mut machine, 1, &["d/a", "d/b"]);
    machine.purge("d/a");
    assert_eq!(losses(&machine, "d/"), None);

    machine.once(RaiseLevel { level: FormatLevel::RELEASE_0_5 }).unwrap();
    delete_in(&mut machine, 2, &["d/c"]);
    assert_eq!(losses(&machine, "d/").unwrap().deleted.unwrap().number, 1);
    assert_eq!(partial(&machine, "d/"), [0; 0]);
}
