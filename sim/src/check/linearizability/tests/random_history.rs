//! Random histories of a single file name on which calls are executed one after the other.

use super::{TestCall, of};
use crate::check::history::{Operation, Outcome};
use proptest::collection::vec;
use proptest::prelude::*;

/// Time between the effects of two consecutive calls, in arbitrary units.
const CALL_INTERVAL: u64 = 10;

/// A call, with the times between its start, its effect and its end as the client sees them.
#[derive(Clone, Debug)]
struct PlannedCall {
    operation: Operation,
    fate: CallFate,
    early: u64,
    late: u64,
    vague: bool,
}

#[derive(Clone, Copy, Debug)]
enum CallFate {
    /// The call takes effect, and the client learns the outcome.
    Answered,
    /// The call takes effect, but the client does not learn that. The client may have given up long before.
    Lost,
    /// The call has no effect, and the client does not learn that.
    NeverArrived { vanished: bool },
    /// The call has no effect, and the client knows that.
    Failed,
}

fn planned() -> impl Strategy<Value = PlannedCall> {
    let operation = prop_oneof![
        3 => (0..3_u64).prop_map(|content| Operation::Create { content }),
        2 => (0..3_u64).prop_map(|content| Operation::Overwrite { content }),
        2 => Just(Operation::Delete),
        2 => Just(Operation::Read),
        1 => Just(Operation::Stat),
        1 => Just(Operation::List),
    ];
    let fate = prop_oneof![
        7 => Just(CallFate::Answered),
        1 => Just(CallFate::Lost),
        1 => any::<bool>().prop_map(|vanished| CallFate::NeverArrived { vanished }),
        1 => Just(CallFate::Failed),
    ];
    (operation, fate, 0..=3 * CALL_INTERVAL, 0..=3 * CALL_INTERVAL, prop::bool::weighted(0.2))
        .prop_map(|(operation, fate, early, late, vague)| PlannedCall { operation, fate, early, late, vague })
}

/// Generates linearizable histories.
pub(super) fn linearizable(calls_max: usize) -> impl Strategy<Value = Vec<TestCall>> {
    vec(planned(), 1..=calls_max).prop_map(|calls| execute(&calls))
}

/// Generates linearizable histories and then changes one outcome in each.
pub(super) fn with_one_change(calls_max: usize) -> impl Strategy<Value = Vec<TestCall>> {
    (linearizable(calls_max), any::<prop::sample::Index>(), any::<prop::sample::Index>()).prop_map(
        |(mut lines, line, outcome)| {
            let line = line.get_mut(&mut lines);
            line.outcome = *outcome.get(&outcomes(line.operation));
            line.responded.get_or_insert(line.invoked);
            lines
        },
    )
}

/// Generates calls with random outcomes and times.
pub(super) fn nonsense(calls_max: usize) -> impl Strategy<Value = Vec<TestCall>> {
    let line = (planned(), any::<prop::sample::Index>(), 0..40_u64).prop_map(|(planned, outcome, invoked)| {
        let PlannedCall { operation, late, .. } = planned;
        of(operation, *outcome.get(&outcomes(operation)), invoked, invoked + late / 2)
    });
    vec(line, 1..=calls_max)
}

fn outcomes(operation: Operation) -> Vec<Outcome> {
    match operation {
        Operation::Create { .. } | Operation::Overwrite { .. } => {
            vec![Outcome::Done, Outcome::Exists, Outcome::Unknown]
        }
        Operation::Delete => vec![Outcome::Done, Outcome::NotFound, Outcome::Unknown],
        Operation::Read | Operation::Stat | Operation::List => {
            let found = (0..=3).map(Outcome::Found);
            found.chain([Outcome::Present, Outcome::Absent]).collect()
        }
    }
}

fn execute(calls: &[PlannedCall]) -> Vec<TestCall> {
    let mut state = None;
    let mut lines = Vec::new();
    for (call, turn) in calls.iter().zip(4_u64..) {
        let PlannedCall { operation, fate, early, late, vague } = *call;
        let moment = turn * CALL_INTERVAL;
        let invoked = moment - early;
        let (after, seen) = apply(operation, state, vague);
        lines.push(match fate {
            CallFate::Answered => of(operation, seen, invoked, moment + late),
            CallFate::Lost => of(operation, Outcome::Unknown, invoked, invoked + late),
            CallFate::NeverArrived { vanished: true } => {
                TestCall { responded: None, ..of(operation, Outcome::Unknown, invoked, invoked) }
            }
            CallFate::NeverArrived { vanished: false } => of(operation, Outcome::Unknown, invoked, invoked + late),
            CallFate::Failed => of(operation, Outcome::Failed, invoked, invoked + late),
        });
        if matches!(fate, CallFate::Answered | CallFate::Lost) {
            state = after;
        }
    }
    lines
}

fn apply(operation: Operation, state: Option<u64>, vague: bool) -> (Option<u64>, Outcome) {
    match (operation, state) {
        (Operation::Create { content }, None) => (Some(content), Outcome::Done),
        (Operation::Create { .. }, Some(_)) => (state, Outcome::Exists),
        (Operation::Overwrite { .. }, Some(_)) if vague => (state, Outcome::Exists),
        (Operation::Overwrite { content }, _) => (Some(content), Outcome::Done),
        (Operation::Delete, Some(_)) => (None, Outcome::Done),
        (Operation::Delete, None) => (None, Outcome::NotFound),
        (_, None) => (state, Outcome::Absent),
        (Operation::List, Some(_)) => (state, Outcome::Present),
        (_, Some(_)) if vague => (state, Outcome::Present),
        (_, Some(content)) => (state, Outcome::Found(content)),
    }
}
