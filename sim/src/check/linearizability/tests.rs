mod naive;
mod random_history;

use super::*;
use crate::check::history::Operation::{Delete, List, Read, Stat};
use crate::check::history::Outcome::{
    Absent, Done, Exists, Failed, Found, NotFound, Present, Unknown,
};
use crate::check::history::{CallId, Operation, Outcome};
use crate::world::random::{Random, Seed};
use proptest::strategy::Strategy;
use proptest::test_runner::{Config, TestRunner};
use std::cell::Cell;
use std::time::Duration;

/// A call with times in arbitrary units.
#[derive(Clone, Copy, Debug)]
struct TestCall {
    operation: Operation,
    outcome: Outcome,
    invoked: u64,
    responded: Option<u64>,
}

/// Returns a call that starts at time `invoked` and ends at time `responded`.
fn timed_call(operation: Operation, outcome: Outcome, invoked: u64, responded: u64) -> TestCall {
    TestCall { operation, outcome, invoked, responded: Some(responded) }
}

fn create(content: u64) -> Operation {
    Operation::Create { content }
}

fn overwrite(content: u64) -> Operation {
    Operation::Overwrite { content }
}

fn name() -> FileName {
    FileName::new("a/file").unwrap()
}

/// Creates a history from calls with fixed times.
///
/// Two calls overlap if one begins at the time when the other ends.
fn history(calls: &[TestCall]) -> History {
    // Sort the events by time. At equal times, invocations come before responses.
    let mut events = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        events.push((call.invoked, false, index));
        events.extend(call.responded.map(|responded| (responded, true, index)));
    }
    events.sort_unstable();

    let history = History::new();
    let mut open_calls: Vec<Option<CallId>> = calls.iter().map(|_| None).collect();
    for (_, is_response, index) in events {
        let call = &calls[index];
        if is_response {
            history.respond(
                open_calls[index].take().expect("a call begins before it ends"),
                call.outcome,
            );
        } else {
            open_calls[index] = Some(history.invoke(index as u64, &name(), call.operation));
        }
    }
    history
}

/// Asserts that the calls are linearizable.
fn assert_linearizable(calls: &[TestCall]) {
    if let Err(error) = check(&history(calls)) {
        panic!("{error}");
    }
}

/// Asserts that the calls are not linearizable.
///
/// Returns the offending call's operation and outcome, and the number of calls in the excerpt.
fn violation_in(calls: &[TestCall]) -> (Operation, Outcome, usize) {
    match check(&history(calls)) {
        Err(CheckError::Violation(violation)) => {
            assert!(violation.to_string().contains("\n  > "), "{violation}");
            (violation.call.operation, violation.call.outcome, violation.excerpt.len())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn sequential_calls_are_linearizable() {
    // Each call has an operation, an outcome, and its start and end times.
    assert_linearizable(&[
        timed_call(Read, Absent, 0, 1),
        timed_call(Delete, NotFound, 2, 3),
        timed_call(create(1), Done, 4, 5),
        timed_call(create(2), Exists, 6, 7),
        timed_call(Read, Found(1), 8, 9),
        timed_call(List, Present, 10, 11),
        timed_call(Delete, Done, 12, 13),
        timed_call(List, Absent, 14, 15),
        timed_call(create(2), Done, 16, 17),
        timed_call(Stat, Found(2), 18, 19),
    ]);
}

#[test]
fn overlapping_calls_may_take_effect_in_any_order() {
    // The last two numbers are a call's start and end. A read during a create may see either state.
    assert_linearizable(&[
        timed_call(create(1), Done, 0, 10),
        timed_call(Read, Found(1), 1, 2),
        timed_call(Read, Found(1), 3, 4),
    ]);
    assert_linearizable(&[
        timed_call(create(1), Done, 0, 10),
        timed_call(Read, Absent, 1, 2),
        timed_call(Read, Found(1), 3, 4),
    ]);

    // With two creates and a delete at once, either create can come last.
    assert_linearizable(&[
        timed_call(create(1), Done, 0, 9),
        timed_call(create(2), Done, 0, 9),
        timed_call(Delete, Done, 0, 9),
        timed_call(Read, Found(1), 10, 11),
    ]);
    assert_linearizable(&[
        timed_call(create(1), Done, 0, 9),
        timed_call(create(2), Done, 0, 9),
        timed_call(Delete, Done, 0, 9),
        timed_call(Read, Found(2), 10, 11),
    ]);
}

#[test]
fn a_read_cannot_return_an_older_state_than_an_earlier_read() {
    let calls = [
        timed_call(create(1), Done, 0, 10),
        timed_call(Read, Found(1), 1, 2),
        timed_call(Read, Absent, 3, 4),
    ];
    // The violation names the second read, and shows all three calls.
    assert_eq!(violation_in(&calls), (Read, Absent, 3));
}

#[test]
fn a_stale_read_after_a_delete_is_refused() {
    let calls = [
        timed_call(create(1), Done, 0, 1),
        timed_call(Delete, Done, 2, 3),
        timed_call(Read, Found(1), 4, 5),
    ];
    // A violation is the offending operation, its outcome and the number of calls shown.
    assert_eq!(violation_in(&calls), (Read, Found(1), 3));

    let calls = [
        timed_call(create(1), Done, 0, 1),
        timed_call(Delete, Done, 2, 3),
        timed_call(List, Present, 4, 5),
    ];
    assert_eq!(violation_in(&calls), (List, Present, 2));
}

#[test]
fn a_lost_create_is_refused() {
    let calls = [
        timed_call(create(1), Done, 0, 1),
        timed_call(Read, Found(1), 2, 3),
        timed_call(Read, Absent, 4, 5),
    ];
    // A violation is the offending operation, its outcome and the number of calls shown.
    assert_eq!(violation_in(&calls), (Read, Absent, 3));
    assert_eq!(
        violation_in(&[timed_call(create(1), Done, 0, 1), timed_call(Delete, NotFound, 2, 3)]),
        (Delete, NotFound, 2)
    );
}

#[test]
fn a_content_that_was_not_written_is_refused() {
    // A violation is the offending operation, its outcome and the number of calls shown.
    assert_eq!(
        violation_in(&[timed_call(create(1), Done, 0, 1), timed_call(Read, Found(2), 2, 3)]),
        (Read, Found(2), 2)
    );
    // A read cannot return content that is only written later.
    assert_eq!(
        violation_in(&[timed_call(Read, Found(1), 0, 1), timed_call(create(1), Done, 2, 3)]),
        (Read, Found(1), 2)
    );
}

#[test]
fn an_upload_is_refused_only_if_the_name_exists() {
    // A violation is the offending operation, its outcome and the number of calls shown.
    assert_eq!(violation_in(&[timed_call(create(1), Exists, 0, 1)]), (create(1), Exists, 1));
    assert_eq!(
        violation_in(&[timed_call(create(1), Failed, 0, 1), timed_call(create(2), Exists, 2, 3)]),
        (create(2), Exists, 1)
    );
    assert_linearizable(&[
        timed_call(create(1), Unknown, 0, 1),
        timed_call(create(2), Exists, 2, 3),
    ]);
}

#[test]
fn a_name_is_created_once_and_deleted_once() {
    // A violation is the offending operation, its outcome and the number of calls shown.
    assert_eq!(
        violation_in(&[timed_call(create(1), Done, 0, 5), timed_call(create(2), Done, 1, 6)]),
        (create(2), Done, 2)
    );
    let calls = [
        timed_call(create(1), Done, 0, 1),
        timed_call(Delete, Done, 2, 5),
        timed_call(Delete, Done, 3, 6),
    ];
    assert_eq!(violation_in(&calls), (Delete, Done, 2));
    assert_linearizable(&[
        timed_call(create(1), Done, 0, 1),
        timed_call(Delete, Done, 2, 5),
        timed_call(Delete, NotFound, 3, 6),
    ]);
}

#[test]
fn an_unknown_create_may_take_effect_late_but_only_once() {
    // The create times out at time 1, and only the read from time 6 to 7 sees it.
    let late_create = [
        timed_call(create(1), Unknown, 0, 1),
        timed_call(Read, Absent, 2, 3),
        timed_call(Delete, NotFound, 4, 5),
        timed_call(Read, Found(1), 6, 7),
    ];
    assert_linearizable(&late_create);

    // The file can vanish again only if a delete may have taken effect.
    let then_absent = [&late_create[..], &[timed_call(Read, Absent, 8, 9)]].concat();
    assert_eq!(violation_in(&then_absent).1, Absent);
    assert_linearizable(&[&then_absent[..], &[timed_call(Delete, Unknown, 0, 1)]].concat());

    // The same create cannot bring the file back after a delete.
    let created_twice =
        [&late_create[..], &[timed_call(Delete, Done, 8, 9), timed_call(Read, Found(1), 10, 11)]]
            .concat();
    assert_eq!(violation_in(&created_twice).1, Found(1));
}

#[test]
fn the_outcome_of_a_vanished_client_is_unknown() {
    // The create never returns, so later reads may or may not see its content.
    let unanswered_call = TestCall { responded: None, ..timed_call(create(1), Unknown, 0, 0) };
    assert_linearizable(&[
        unanswered_call,
        timed_call(Read, Absent, 2, 3),
        timed_call(Read, Found(1), 4, 5),
    ]);
    assert_linearizable(&[
        unanswered_call,
        timed_call(Read, Unknown, 2, 3),
        timed_call(Read, Absent, 4, 5),
    ]);
}

#[test]
fn an_unknown_create_may_explain_a_deletion() {
    assert_linearizable(&[
        timed_call(create(1), Unknown, 0, 1),
        timed_call(Delete, Done, 2, 3),
        timed_call(Read, Absent, 4, 5),
    ]);
    // The delete must have removed content 2, because the later read finds content 1.
    assert_linearizable(&[
        timed_call(create(1), Unknown, 0, 1),
        timed_call(create(2), Unknown, 0, 1),
        timed_call(Delete, Done, 2, 3),
        timed_call(Read, Found(1), 4, 5),
    ]);
}

#[test]
fn an_overwrite_replaces_any_content() {
    assert_linearizable(&[
        timed_call(overwrite(1), Done, 0, 1),
        timed_call(overwrite(2), Done, 2, 3),
        timed_call(Read, Found(2), 4, 5),
        timed_call(create(3), Exists, 6, 7),
    ]);

    // A read must not return overwritten content. The violation shows that read among three calls.
    let calls = [
        timed_call(overwrite(1), Done, 0, 1),
        timed_call(overwrite(2), Done, 2, 3),
        timed_call(Read, Found(1), 4, 5),
    ];
    assert_eq!(violation_in(&calls), (Read, Found(1), 3));
    let calls = [
        timed_call(create(1), Done, 0, 1),
        timed_call(overwrite(2), Done, 2, 3),
        timed_call(Read, Absent, 2, 4),
    ];
    assert_eq!(violation_in(&calls).0, Read, "the name exists while it is overwritten");
    assert_eq!(violation_in(&[timed_call(overwrite(1), Exists, 0, 1)]), (overwrite(1), Exists, 1));
}

#[test]
fn an_unknown_overwrite_may_take_effect_late_but_only_once() {
    // The overwrite times out at time 3, and only the read from time 6 to 7 sees it.
    let late_overwrite = [
        timed_call(create(1), Done, 0, 1),
        timed_call(overwrite(2), Unknown, 2, 3),
        timed_call(Read, Found(1), 4, 5),
    ];
    let late_overwrite = [&late_overwrite[..], &[timed_call(Read, Found(2), 6, 7)]].concat();

    assert_linearizable(&late_overwrite);

    // After that, the old content cannot return.
    assert_eq!(
        violation_in(&[&late_overwrite[..], &[timed_call(Read, Found(1), 8, 9)]].concat()).1,
        Found(1)
    );

    // The file can be deleted, but the overwrite cannot then take effect a second time.
    assert_linearizable(
        &[&late_overwrite[..], &[timed_call(Delete, Done, 8, 9), timed_call(Read, Absent, 10, 11)]]
            .concat(),
    );
    assert_eq!(
        violation_in(
            &[
                &late_overwrite[..],
                &[timed_call(Delete, Done, 8, 9), timed_call(Read, Found(2), 10, 11)]
            ]
            .concat()
        )
        .1,
        Found(2)
    );
}

#[test]
fn the_search_continues_after_an_order_that_used_all_unknown_writes() {
    // An order that begins with `create(1)` uses up both unknown writes and cannot explain the last
    // call, so the search must backtrack.
    assert_linearizable(&[
        timed_call(Delete, Unknown, 0, 0),
        timed_call(create(3), Unknown, 0, 0),
        timed_call(create(1), Done, 0, 20),
        timed_call(create(2), Done, 0, 25),
        timed_call(Read, Found(2), 1, 2),
        timed_call(Delete, Done, 3, 30),
        timed_call(Delete, Done, 4, 30),
        timed_call(List, Present, 40, 41),
    ]);
}

#[test]
fn names_are_checked_separately() {
    // Content 1 is created under one name. Reading the other name must find nothing.
    let history = history(&[timed_call(create(1), Done, 0, 1)]);
    let other = FileName::new("b").unwrap();
    history.respond(history.invoke(1, &other, Read), Absent);
    assert_eq!(
        check(&history),
        Ok(CheckStatistics { names: 2, operations: 2, unknown: 0, configurations: 3 })
    );

    history.respond(history.invoke(1, &other, Read), Found(1));
    let Err(CheckError::Violation(violation)) = check(&history) else {
        panic!("no call wrote that")
    };
    assert_eq!(violation.name, other);
}

#[tokio::test(start_paused = true)]
async fn a_violation_shows_the_contradicting_calls() {
    let history = History::new();
    let record = async |operation, outcome| {
        let call = history.invoke(7, &name(), operation);
        tokio::time::advance(Duration::from_millis(250)).await;
        history.respond(call, outcome);
    };

    // Record 150 valid calls, and then a read that finds deleted content.
    for content in 0..50 {
        record(create(content), Done).await;
        record(Read, Found(content)).await;
        record(Delete, Done).await;
    }
    record(Stat, Absent).await;
    record(Read, Found(49)).await;
    record(create(50), Done).await;

    let error = check(&history).unwrap_err().to_string();
    let expected = "\
the calls of a/file contradict each other: read had the outcome \"found 49\", but the name can \
                    only have contained nothing
         invoked    responded client  operation        outcome
        36.750 s     37.000 s      7  create 49        done
        37.500 s     37.750 s      7  stat             absent
  >     37.750 s     38.000 s      7  read             found 49
    150 more calls are not shown";
    assert_eq!(error, expected);
}

/// Tests a property with many random cases.
fn check_property<S: Strategy>(cases: u32, strategy: &S, property: impl Fn(S::Value))
where
    S::Value: Clone,
{
    let mut runner =
        TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let outcome = runner.run(strategy, |value| {
        property(value);
        Ok(())
    });

    if let Err(error) = outcome {
        panic!("{error}");
    }
}

/// The checker accepts random histories that are linearizable by construction.
#[test]
fn histories_of_a_single_object_are_accepted() {
    let cases = 500;
    let calls_max = 80;
    check_property(cases, &random_history::linearizable(calls_max), |calls| {
        assert_linearizable(&calls)
    });
}

/// Asserts that the search agrees with the naive checker on random histories.
///
/// Each verdict must occur in more than a tenth of the cases.
fn agrees_with_the_definition(strategy: &impl Strategy<Value = Vec<TestCall>>) {
    let linearizable_count = Cell::new(0);
    let violation_count = Cell::new(0);

    check_property(4_000, strategy, |calls| {
        let history = history(&calls);
        let calls = history.calls().remove(&name()).unwrap();
        let is_linearizable = naive::is_linearizable(&calls);
        let count = if is_linearizable { &linearizable_count } else { &violation_count };
        count.set(count.get() + 1);

        match check(&history) {
            Ok(_) => assert!(is_linearizable, "accepted, but not linearizable: {calls:#?}"),
            Err(CheckError::Violation(violation)) => {
                assert!(!is_linearizable, "refused, but linearizable: {violation}")
            }
            Err(error) => panic!("{error}"),
        }
    });

    assert!(
        linearizable_count.get() > 400 && violation_count.get() > 400,
        "{linearizable_count:?} were linearizable and {violation_count:?} were not"
    );
}

/// The checker agrees with a brute-force search on nearly valid histories of up to seven calls.
#[test]
fn histories_with_one_changed_outcome_are_judged_by_the_definition() {
    agrees_with_the_definition(&random_history::with_one_change(7));
}

/// The checker agrees with a brute-force search on arbitrary histories of up to seven calls.
#[test]
fn random_calls_are_judged_by_the_definition() {
    agrees_with_the_definition(&random_history::nonsense(7));
}

/// Generates `count` overlapping calls on one name, a fifth of them with unknown outcomes.
///
/// Each call starts up to `spread` before it takes effect, and ends up to `spread` afterwards.
fn long_history(random: &mut Random, count: u64, spread: u64) -> Vec<TestCall> {
    // The file's current content, or `None` while it does not exist.
    let mut state: Option<u64> = None;
    let mut calls = Vec::new();
    for number in 0..count {
        let effect_time = spread + number * 10;
        let operation = match random.within(0..=5) {
            0 => create(number),
            1 => overwrite(number),
            2 => Delete,
            3 => List,
            _ => Read,
        };
        let invoked = effect_time - random.within(0..=spread);
        let responded = effect_time + random.within(0..=spread);

        // Chances are in parts per million.
        let is_unknown = random.chance(200_000);
        let outcome = match (operation, state) {
            (Operation::Create { .. }, Some(_)) => Exists,
            (Operation::Overwrite { .. }, _) => Done,
            (Operation::Create { .. } | Delete, _)
                if !is_unknown && (operation != Delete || state.is_some()) =>
            {
                Done
            }
            (Delete, None) => NotFound,
            (List, Some(_)) => Present,
            (Read, Some(content)) => Found(content),
            (List | Read, None) => Absent,
            _ => Unknown,
        };
        let outcome = if is_unknown { Unknown } else { outcome };

        // Half of the calls with an unknown outcome take effect.
        if !is_unknown || random.chance(500_000) {
            state = match operation {
                Operation::Create { content } => state.or(Some(content)),
                Operation::Overwrite { content } => Some(content),
                Delete => None,
                _ => state,
            };
        }
        calls.push(timed_call(operation, outcome, invoked, responded));
    }
    calls
}

/// Checks `count` long histories, first unchanged and then with one wrong outcome.
///
/// A larger `spread` makes more calls concurrent.
fn check_long_histories(count: u64, spread: u64) {
    let mut refusals = 0;
    for seed in 0..count {
        let mut random = Seed::new(seed).random();
        let mut calls = long_history(&mut random, 600, spread);
        let statistics = check(&history(&calls)).unwrap_or_else(|error| panic!("{error}"));
        assert!(statistics.unknown > 40 && statistics.configurations < 20_000, "{statistics:?}");

        // Make the last successful read return the first write's content. This is nearly always a
        // violation.
        let last_read = calls.iter().rposition(|call| matches!(call.outcome, Found(_))).unwrap();
        let first_write =
            calls.iter().position(|call| call.outcome == Done && call.operation != Delete).unwrap();
        let (Operation::Create { content } | Operation::Overwrite { content }) =
            calls[first_write].operation
        else {
            panic!("a create was looked for")
        };
        calls[last_read].outcome = Found(content);

        match check(&history(&calls)) {
            Ok(_) => {}
            Err(CheckError::Violation(violation)) => {
                refusals += 1;
                assert!(violation.excerpt.len() <= SHOWN_MAX, "{violation}");
            }
            Err(error) => panic!("{error}"),
        }
    }

    assert!(refusals + 1 >= count, "{refusals}");
}

#[test]
fn long_histories_with_some_concurrent_calls_are_checked_quickly() {
    let histories = 20;
    let call_time_spread = 25;
    check_long_histories(histories, call_time_spread);
}

#[test]
fn long_histories_with_many_concurrent_calls_are_checked_quickly() {
    let histories = 3;
    let call_time_spread = 100;
    check_long_histories(histories, call_time_spread);
}
