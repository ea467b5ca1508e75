//! Checks that the cost of a log entry does not grow with the number of stored or deleted rows.

use super::*;
use crate::limit::{REQUEST_KEPT_MS, REQUESTS_EXPIRED_PER_ENTRY_MAX};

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
