//! Checks that the cost of a log entry does not grow with the number of stored or deleted rows.

use super::*;
use dfs_core::limit::{
    FREED_EXTENTS_PER_ENTRY_MAX, FREED_VERSIONS_PER_ENTRY_MAX, PURGE_DELAY_MS, REQUEST_KEPT_MS,
    REQUESTS_EXPIRED_PER_ENTRY_MAX, SNAPSHOT_ROWS_PER_ENTRY_MAX,
};
use dfs_core::model::{IfNotEmpty, SnapshotAction};

const MANY: u32 = 1_000;

/// Returns the number of keys that a step touches.
fn touched(machine: &mut Machine, step: impl FnOnce(&mut Machine)) -> usize {
    machine.state.touched.set(0);
    step(machine);
    machine.state.touched.get()
}

/// Runs a step for each item, and checks that it always touches the same number of keys.
fn costs_the_same(
    machine: &mut Machine,
    items: impl Iterator<Item = u32>,
    step: impl Fn(&mut Machine, u32),
) {
    let mut first_cost = None;
    for item in items {
        let cost = touched(machine, |machine| step(machine, item));
        assert_eq!(cost, *first_cost.get_or_insert(cost), "keys for item {item}");
    }
}

/// Checks that four times the work steps over at most about four times as many tombstones.
///
/// `work` deletes as many rows as it is told, and returns its machine. A scan that starts before
/// the deleted rows each time steps over sixteen times as many.
pub(super) fn is_linear(size: usize, work: impl Fn(usize) -> Machine) {
    let [small, large] = [size, 4 * size].map(|size| work(size).state.skipped.get());
    assert!(large <= 5 * small + size, "scans stepped over {small} tombstones, then over {large}");
}

/// Returns a cluster in which `count` empty files below `d/` were deleted, in reverse name order.
fn with_deleted_files(count: usize) -> Machine {
    let mut machine = Machine::with_nodes(3);
    for number in (0..count).rev() {
        machine.now += 1;
        machine.upload(&format!("d/{number:05}"), 0);
        machine.remove(&format!("d/{number:05}"));
    }
    machine
}

/// Purges like a client, and lets the leader reclaim space between the requests.
fn purge_all(machine: &mut Machine, prefix: &str) {
    let mut purged = Purged { more: true, ..Purged::default() };
    while purged.more {
        machine.now += 1;
        let request = Purge { prefix: prefix.into(), whole_name: false, after: purged.next };
        purged = machine.once(request).unwrap();
        machine.reclaim_all();
    }
}

#[test]
fn purging_many_files_is_linear() {
    is_linear(2 * FREED_VERSIONS_PER_ENTRY_MAX, |count| {
        let mut machine = with_deleted_files(count);
        machine.wait(PURGE_DELAY_MS);
        purge_all(&mut machine, "d/");
        assert!(machine.trash().is_empty());
        machine
    });
}

#[test]
fn purged_files_do_not_slow_down_the_expiry_of_others() {
    let mut machine = Machine::with_nodes(3);
    for text in ["older".to_owned()].into_iter().chain((0..100).map(|number| format!("d/{number}")))
    {
        machine.now += 1;
        machine.upload(&text, 0);
        machine.remove(&text);
    }
    machine.wait(PURGE_DELAY_MS);
    purge_all(&mut machine, "d/");

    machine.state.skipped.set(0);
    machine.reclaim_all();
    assert_eq!(machine.state.skipped.get(), 0);
}

#[test]
fn the_expiry_of_many_files_is_linear() {
    is_linear(2 * FREED_VERSIONS_PER_ENTRY_MAX, |count| {
        let mut machine = with_deleted_files(count);
        machine.expire_all();
        machine
    });
}

#[test]
fn emptying_and_removing_a_directory_is_linear() {
    is_linear(50, |count| {
        let mut machine = Machine::with_nodes(3);
        machine.make_directory(1, "d").unwrap();
        for number in 0..count {
            machine.upload(&format!("d/{number:05}"), 0);
        }

        for number in 0..count {
            assert!(machine.remove_directory(2, "d", IfNotEmpty::Fail).is_err());
            machine.remove(&format!("d/{number:05}"));
        }
        machine
    });
}

#[test]
fn freeing_a_file_with_many_extents_is_linear() {
    is_linear(2 * FREED_EXTENTS_PER_ENTRY_MAX, |count| {
        let mut machine = Machine::with_nodes(3);
        let file = machine.upload("a", 0);
        machine.send(scatter(&file, (0..count as u64).map(|number| number << 20))).unwrap();

        machine.remove("a");
        machine.expire_all();
        assert_eq!(machine.row_count(EXTENTS.number()), 0);
        machine
    });
}

#[test]
fn deleting_a_snapshot_with_many_rows_is_linear() {
    is_linear(SNAPSHOT_ROWS_PER_ENTRY_MAX, |count| {
        let mut machine = Machine::with_nodes(3);
        machine.make_directory(1, "r").unwrap();
        machine.take_snapshot("r", "s").unwrap();
        for number in 0..count {
            machine.upload(&format!("r/{number}"), 0);
        }

        machine.change_snapshot("r", "s", SnapshotAction::Delete).unwrap();
        machine.reclaim_all();
        assert_eq!(machine.row_count(PAST_BY.number()), 0);
        machine
    });
}

#[test]
fn removing_the_hard_links_of_a_file_in_order_is_linear() {
    is_linear(50, |count| {
        let mut machine = Machine::with_nodes(3);
        let file = machine.upload("00000", 1).inode;
        for number in 1..count {
            machine.link(file, &format!("{number:05}")).unwrap();
        }

        for number in 0..count {
            machine.remove(&format!("{number:05}"));
        }
        machine
    });
}

/// A log entry frees many copies. It may step over the earlier ones a few times, but not for each.
#[test]
fn freeing_the_copies_of_a_file_does_not_scan_for_each_copy() {
    const COPIES: usize = 200;

    for is_newest_first in [false, true] {
        let mut machine = Machine::with_nodes(3);
        let file = machine.upload("original", 1);
        let mut names: Vec<_> = (0..COPIES).map(|number| number.to_string()).collect();
        for name in &names {
            machine.send(copy_of(&file, name, Expect::Absent)).unwrap();
        }
        machine.remove("original");
        machine.expire_all();

        if is_newest_first {
            names.reverse();
        }
        for name in &names {
            machine.remove(name);
        }
        machine.state.skipped.set(0);
        machine.expire_all();

        assert_eq!(machine.row_count(BLOBS.number()), 0);
        let skipped = machine.state.skipped.get();
        assert!(skipped < 20 * COPIES, "scans stepped over {skipped} tombstones");
    }
}

#[test]
fn uploads_and_deletes_cost_the_same_after_a_thousand_others() {
    let name = |number| format!("a/b/{number:05}");
    let delete = |machine: &mut Machine, number: u32| {
        machine.delete(number.into(), &name(number)).unwrap();
    };

    for ascending in [true, false] {
        let mut machine = Machine::with_nodes(3);
        // Keep one extra file, so that no measured step creates or removes the directories.
        machine.upload(&name(MANY), 0);
        costs_the_same(&mut machine, 0..MANY, |machine, number| {
            machine.upload(&name(number), 0);
        });

        if ascending {
            costs_the_same(&mut machine, 0..MANY, delete);
        } else {
            costs_the_same(&mut machine, (0..MANY).rev(), delete);
        }

        // Each tick now removes a full batch of expired request results.
        machine.now += REQUEST_KEPT_MS + 1;
        let ticks = MANY / REQUESTS_EXPIRED_PER_ENTRY_MAX as u32 - 1;
        costs_the_same(&mut machine, 0..ticks, |machine, _| machine.apply(Tick).unwrap());
    }
}

#[test]
fn a_name_that_was_often_used_costs_no_more_than_a_new_one() {
    let mut machine = Machine::with_nodes(3);
    machine.open(1, "a");
    // Upload one file first, because the first name also updates the root's bound on name lengths.
    // The first chunk creates the census's rows for its disks.
    machine.upload("b", 1);

    // Each step searches the open uploads of `a` (and finds one that does not match), then creates
    // and deletes a file with that name.
    costs_the_same(&mut machine, 0..MANY / 4, |machine, number| {
        let outcome = machine.apply(resume_request(2, "a", 9)).unwrap();
        assert!(matches!(outcome, FoundUpload::Other(_)), "{outcome:?}");
        machine.upload("a", 1);
        machine.delete(number.into(), "a").unwrap();
    });
}

#[test]
fn freeing_a_file_costs_the_same_after_many_others() {
    let mut machine = Machine::with_nodes(3);
    let free = |machine: &mut Machine, number: u32| {
        machine.upload("a", 1);
        machine.delete_tried_at(number.into(), "a", machine.now).unwrap();
        machine.now += delete_grace_ms();
        assert_eq!(
            machine.apply(ReclaimSpace { deleted_before: u64::MAX, ..ReclaimSpace::default() }),
            Ok(true)
        );
    };

    // Run once as a warm-up, outside the measurement.
    free(&mut machine, 0);
    costs_the_same(&mut machine, 1..100, free);
}

#[test]
fn links_cost_the_same_however_many_a_file_has() {
    let mut machine = Machine::with_nodes(3);
    let file = machine.upload("original", 1).inode;
    let name = |number| format!("{number:05}");

    costs_the_same(&mut machine, 0..1000, |machine, number| {
        drop(machine.link(file, &name(number)).unwrap())
    });
    costs_the_same(&mut machine, 0..1000, |machine, number| drop(machine.remove(&name(number))));
}

#[test]
fn creating_parents_takes_a_few_reads_for_each() {
    let mut machine = Machine::with_nodes(0);
    machine.state.gets.set(0);
    // Create 500 nested directories in one request.
    machine.make_directory(1, &format!("d{}", "/d".repeat(499))).unwrap();
    assert!(machine.state.gets.get() < 20 * 500, "{:?}", machine.state.gets);
}
