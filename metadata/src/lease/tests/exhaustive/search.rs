//! Visits all states of a configuration breadth-first, so that a counterexample is a shortest one.

use super::fingerprint::fingerprint;
use super::system::System;
use super::{Configuration, Event};
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A larger search fails. None is cut short.
const STATES_MAX: usize = 20_000_000;

/// Panics if any order of steps breaks an invariant, or if none has one of the expected events.
pub fn explore(configuration: &Configuration) {
    let start = System::new(configuration);
    let mut fingerprints = HashSet::from([fingerprint(&start)]);
    let mut queue = VecDeque::from([(start, Vec::new())]);
    let mut events = BTreeSet::new();
    let mut depth = 0;

    while let Some((system, choices)) = queue.pop_front() {
        depth = choices.len();
        for (choice, step) in (0_u8..).zip(system.steps()) {
            let next_choices = || [&choices[..], &[choice]].concat();
            let mut next = system.clone();
            match catch_unwind(AssertUnwindSafe(|| next.take(step))) {
                Ok(new_events) => events.extend(new_events),
                Err(_) => panic!("counterexample:\n{}", describe(configuration, &next_choices())),
            }

            if fingerprints.insert(fingerprint(&next)) {
                queue.push_back((next, next_choices()));
            }
        }
        assert!(fingerprints.len() <= STATES_MAX, "the search is incomplete: too many states");
    }

    println!("{} states, {depth} steps deep, with {events:?}", fingerprints.len());
    for event in configuration.expected_events.iter().chain(&[Event::Hit]) {
        assert!(events.contains(event), "no order of steps has the event {event:?}");
    }
}

/// Returns one line for each step. Each choice is an index into the steps that are possible then.
fn describe(configuration: &Configuration, choices: &[u8]) -> String {
    let mut system = System::new(configuration);
    let mut lines = Vec::new();
    for (number, choice) in (1..).zip(choices) {
        let step = system.steps()[usize::from(*choice)];
        lines.push(format!("{number:3}. {}", system.describe(step)));
        if number < choices.len() {
            system.take(step);
        }
    }
    lines.join("\n")
}
