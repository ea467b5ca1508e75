//! Checks linearizability by trying every order, which is feasible only for a few calls.

use crate::check::history::{Call, Operation, Outcome};

/// The content stored under the name, or `None` if the name does not exist.
type NameContent = Option<u64>;

/// Returns whether some order respects real time and explains every known outcome.
///
/// The order may leave out calls whose outcome is unknown.
pub(super) fn is_linearizable(calls: &[Call]) -> bool {
    is_explained(None, calls)
}

/// Returns whether some order of `calls`, starting from `state`, explains their outcomes.
fn is_explained(state: NameContent, calls: &[Call]) -> bool {
    if calls.iter().all(|call| !is_known(call)) {
        return true;
    }

    // Try each call as the first one, and recurse on the rest.
    calls.iter().enumerate().any(|(index, call)| {
        let can_be_first = calls.iter().all(|other| !ended_before(other, call));
        let other_calls = || [&calls[..index], &calls[index + 1..]].concat();
        can_be_first
            && step(state, call).is_some_and(|next_state| is_explained(next_state, &other_calls()))
    })
}

/// Returns whether the call has an outcome that the order must explain.
fn is_known(call: &Call) -> bool {
    !matches!(call.outcome, Outcome::Unknown | Outcome::Failed)
}

/// Returns whether `one` must be ordered before `other`. Only a known outcome fixes a call's end.
fn ended_before(one: &Call, other: &Call) -> bool {
    is_known(one) && one.responded.is_some_and(|end| end < other.invoked)
}

/// Returns the content of the name after a call, or `None` if the call cannot have its outcome.
pub(super) fn step(state: NameContent, call: &Call) -> Option<NameContent> {
    match (call.operation, call.outcome) {
        (_, Outcome::Failed) => Some(state),
        (Operation::Create { content }, Outcome::Done) => state.is_none().then_some(Some(content)),
        (Operation::Create { .. }, Outcome::Exists) => state.is_some().then_some(state),
        (Operation::Create { content }, Outcome::Unknown) => Some(state.or(Some(content))),
        (Operation::Overwrite { content }, Outcome::Done | Outcome::Unknown) => Some(Some(content)),
        // The model allows an overwrite to be refused if the name exists.
        (Operation::Overwrite { .. }, Outcome::Exists) => state.is_some().then_some(state),
        (Operation::Delete, Outcome::Done) => state.is_some().then_some(None),
        (Operation::Delete, Outcome::NotFound) => state.is_none().then_some(None),
        (Operation::Delete, Outcome::Unknown) => Some(None),
        (Operation::Read | Operation::Stat | Operation::List, outcome) => match outcome {
            Outcome::Found(content) => (state == Some(content)).then_some(state),
            Outcome::Present => state.is_some().then_some(state),
            Outcome::Absent => state.is_none().then_some(state),
            Outcome::Unknown => Some(state),
            _ => None,
        },
        _ => None,
    }
}
