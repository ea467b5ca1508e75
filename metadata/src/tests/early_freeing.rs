//! Which deleted files go early when space is short, and what users are told about it.

use super::*;
use dfs_core::limit::{DELETE_GRACE_MIN_MS, FREED_VERSIONS_PER_ENTRY_MAX};
use dfs_core::model::Decision;
use dfs_core::placement::space_need::SpaceNeed;

/// The disk space of a file with one chunk.
const FILE_BYTES: u64 = 3 * CHUNK as u64;

/// Uploads and deletes files of one chunk, in this order.
fn delete_new_files(machine: &mut Machine, names: &[&str]) {
    for name in names {
        machine.upload(name, 1);
        machine.remove(name);
    }
}

/// Acts like a leader whose storage node `node` needs `bytes`, until it has freed one batch.
fn free(machine: &mut Machine, bytes: u64, node: u64) {
    let need = SpaceNeed { bytes, nodes: ids(&[node]) };
    let now = ClusterTime(machine.now);
    let mut plan = plan_early_freeing(&machine.state, now, &need, None).unwrap();
    while plan.items.is_empty() && plan.next.is_some() {
        plan = plan_early_freeing(&machine.state, now, &need, plan.next).unwrap();
    }

    machine.apply(ReclaimSpace { early_items: plan.items, ..ReclaimSpace::default() }).unwrap();
}

fn set_risk(machine: &mut Machine, is_at_risk: bool) -> bool {
    let is_trash_at_risk = Some(is_at_risk);
    machine.apply(ReclaimSpace { is_trash_at_risk, ..ReclaimSpace::default() }).unwrap()
}

/// Returns the events about the trash.
fn reports(machine: &Machine) -> Vec<Decision> {
    let events = events(&machine.state, 0, FormatLevel::NEWEST).unwrap();
    let decisions = events.into_iter().map(|(_, event)| event.decision);
    decisions.filter(|decision| decision.kind() == "purge").collect()
}

fn certain_times(machine: &Machine) -> Vec<Option<u64>> {
    machine.deleted("", 100).iter().map(|item| item.certain_ms).collect()
}

#[test]
fn only_the_oldest_files_that_make_enough_space_go_and_one_event_counts_them() {
    let mut machine = Machine::checked();
    delete_new_files(&mut machine, &["d", "c", "b", "a"]);
    machine.wait(DELETE_GRACE_MIN_MS - 1);
    free(&mut machine, u64::MAX, 1);
    assert_eq!((machine.trash().len(), reports(&machine)), (4, vec![]), "they are too young");

    machine.wait(1);
    free(&mut machine, FILE_BYTES + 1, 1);
    assert_eq!(machine.trash(), ["a deleted", "b deleted"]);

    free(&mut machine, 1, 1);
    assert_eq!(machine.trash(), ["a deleted"]);
    let bytes = 3 * u64::from(CHUNK);
    assert_eq!(reports(&machine), [Decision::TrashFreedEarly { files: 3, bytes }]);
}

#[test]
fn replaced_and_overwritten_files_go_too() {
    let mut machine = Machine::checked();
    machine.upload("a", 1);
    let file = machine.send(new_file("a", Expect::Any, 10)).unwrap();
    machine.send(rewrite(&file, 10)).unwrap();
    assert_eq!(machine.trash(), ["a overwritten", "a replaced"]);

    machine.wait(DELETE_GRACE_MIN_MS);
    free(&mut machine, u64::MAX, 1);
    assert!(machine.trash().is_empty());
}

#[test]
fn items_stay_if_freeing_them_gains_nothing() {
    let mut machine = Machine::with_nodes(3);
    // More than a batch of empty files, a file with a copy, and a file in a snapshot.
    for number in 0..FREED_VERSIONS_PER_ENTRY_MAX {
        machine.upload(&format!("empty-{number}"), 0);
        machine.remove(&format!("empty-{number}"));
    }
    let file = machine.upload("copied", 1);
    machine.send(copy_of(&file, "copy", Expect::Absent)).unwrap();
    machine.remove("copied");
    machine.upload("r/a", 1);
    machine.take_snapshot("r", "s").unwrap();
    machine.remove("r/a");
    let kept_items = machine.trash();

    delete_new_files(&mut machine, &["z"]);
    machine.wait(DELETE_GRACE_MIN_MS);
    free(&mut machine, u64::MAX, 3);
    assert_eq!(machine.trash().len(), kept_items.len() + 1, "only nodes 1 and 2 hold the file");

    free(&mut machine, u64::MAX, 1);
    assert_eq!(machine.trash(), kept_items);
}

#[test]
fn purged_files_count_as_space_that_is_on_its_way() {
    let mut machine = Machine::checked();
    delete_new_files(&mut machine, &["old"]);
    machine.wait(DELETE_GRACE_MIN_MS);
    delete_new_files(&mut machine, &["purged"]);
    machine.purge("purged");

    free(&mut machine, FILE_BYTES, 1);
    assert_eq!(machine.trash(), ["old deleted"]);
}

#[test]
fn a_trash_at_risk_promises_only_the_minimum_time() {
    let mut machine = Machine::checked();
    delete_new_files(&mut machine, &["a"]);
    machine.wait(1000);
    assert_eq!(certain_times(&machine), [None]);

    assert_eq!([true, true].map(|risk| set_risk(&mut machine, risk)), [true, false]);
    assert_eq!(reports(&machine), [Decision::TrashAtRisk]);
    assert_eq!(certain_times(&machine), [Some(DELETE_GRACE_MIN_MS - 1000)]);
    machine.wait(DELETE_GRACE_MIN_MS);
    assert_eq!(certain_times(&machine), [Some(0)]);

    set_risk(&mut machine, false);
    assert_eq!(certain_times(&machine), [None]);
}

#[test]
fn a_quota_puts_its_trash_at_risk_once_that_is_half_full() {
    let mut machine = Machine::checked();
    machine.make_directory(1, "q").unwrap();
    machine.set_quota("q", super::quota::bytes(3 * u64::from(CHUNK)));
    delete_new_files(&mut machine, &["other", "q/a"]);
    assert_eq!(certain_times(&machine), [None, None]);

    delete_new_files(&mut machine, &["q/b"]);
    assert_eq!(certain_times(&machine), [None, Some(0), Some(0)]);
}
