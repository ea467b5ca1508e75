//! Generates random histories of calls on a single file name.

use super::{TestCall, timed_call};
use crate::check::history::{Operation, Outcome};
use proptest::collection::vec;
use proptest::prelude::*;

/// Time between the effects of two consecutive calls, in arbitrary units.
const CALL_INTERVAL: u64 = 10;

/// A call whose outcome and absolute times are not yet computed.
#[derive(Clone, Debug)]
struct PlannedCall {
    operation: Operation,
    fate: CallFate,
    /// Time from the call's start to its effect.
    lead_time: u64,
    /// Time from the call's effect to its end. For an unanswered call, it counts from the start.
    response_delay: u64,
    /// Whether, on an existing file, a read reports only `Present` and an overwrite is refused.
    is_vague: bool,
}

#[derive(Clone, Copy, Debug)]
enum CallFate {
    /// The call takes effect, and the client learns the outcome.
    Answered,
    /// The call takes effect, but its reply is lost. The client may time out before the effect.
    Lost,
    /// The call has no effect, and the client does not learn that. With `vanished`, it never
    /// returns.
    NeverArrived { vanished: bool },
    /// The call has no effect, and the client knows that.
    Failed,
}

/// Generates a call with a random operation, fate and timing. The numbers before `=>` are weights.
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
        .prop_map(|(operation, fate, lead_time, response_delay, is_vague)| PlannedCall {
            operation,
            fate,
            lead_time,
            response_delay,
            is_vague,
        })
}

/// Generates linearizable histories.
pub(super) fn linearizable(calls_max: usize) -> impl Strategy<Value = Vec<TestCall>> {
    vec(planned(), 1..=calls_max).prop_map(|calls| execute(&calls))
}

/// Generates linearizable histories and then changes one outcome in each.
pub(super) fn with_one_change(calls_max: usize) -> impl Strategy<Value = Vec<TestCall>> {
    (linearizable(calls_max), any::<prop::sample::Index>(), any::<prop::sample::Index>()).prop_map(
        |(mut calls, call, outcome)| {
            let call = call.get_mut(&mut calls);
            call.outcome = *outcome.get(&outcomes(call.operation));
            // A call with an outcome needs a response time.
            call.responded.get_or_insert(call.invoked);
            calls
        },
    )
}

/// Generates calls with random outcomes and times.
pub(super) fn nonsense(calls_max: usize) -> impl Strategy<Value = Vec<TestCall>> {
    let call = (planned(), any::<prop::sample::Index>(), 0..40_u64).prop_map(
        |(planned, outcome, invoked)| {
            let PlannedCall { operation, response_delay, .. } = planned;
            timed_call(
                operation,
                *outcome.get(&outcomes(operation)),
                invoked,
                invoked + response_delay / 2,
            )
        },
    );
    vec(call, 1..=calls_max)
}

/// Returns the outcomes that a random history can give to this operation.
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

/// Executes the calls in order on one name, and returns the history that clients observe.
fn execute(calls: &[PlannedCall]) -> Vec<TestCall> {
    let mut state = None;
    let mut history = Vec::new();

    // Start at turn 4, so that subtracting up to three intervals cannot underflow.
    for (call, turn) in calls.iter().zip(4_u64..) {
        let PlannedCall { operation, fate, lead_time, response_delay, is_vague } = *call;
        let effect_time = turn * CALL_INTERVAL;
        let invoked = effect_time - lead_time;
        let (next_state, outcome) = apply(operation, state, is_vague);

        history.push(match fate {
            CallFate::Answered => {
                timed_call(operation, outcome, invoked, effect_time + response_delay)
            }
            CallFate::Lost => {
                timed_call(operation, Outcome::Unknown, invoked, invoked + response_delay)
            }
            CallFate::NeverArrived { vanished: true } => TestCall {
                responded: None,
                ..timed_call(operation, Outcome::Unknown, invoked, invoked)
            },
            CallFate::NeverArrived { vanished: false } => {
                timed_call(operation, Outcome::Unknown, invoked, invoked + response_delay)
            }
            CallFate::Failed => {
                timed_call(operation, Outcome::Failed, invoked, invoked + response_delay)
            }
        });

        if matches!(fate, CallFate::Answered | CallFate::Lost) {
            state = next_state;
        }
    }
    history
}

/// Returns the file's content after the operation (`None` if absent), and the outcome.
///
/// With `is_vague`, an existing file refuses an overwrite, and a read reports only `Present`.
fn apply(operation: Operation, state: Option<u64>, is_vague: bool) -> (Option<u64>, Outcome) {
    match (operation, state) {
        (Operation::Create { content }, None) => (Some(content), Outcome::Done),
        (Operation::Create { .. }, Some(_)) => (state, Outcome::Exists),
        (Operation::Overwrite { .. }, Some(_)) if is_vague => (state, Outcome::Exists),
        (Operation::Overwrite { content }, _) => (Some(content), Outcome::Done),
        (Operation::Delete, Some(_)) => (None, Outcome::Done),
        (Operation::Delete, None) => (None, Outcome::NotFound),
        (_, None) => (state, Outcome::Absent),
        (Operation::List, Some(_)) => (state, Outcome::Present),
        (_, Some(_)) if is_vague => (state, Outcome::Present),
        (_, Some(content)) => (state, Outcome::Found(content)),
    }
}
