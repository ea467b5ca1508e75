//! Selects the few calls that prove that a history is not linearizable.

use super::search::{NameContent, Obstacle, OrderProblem, SearchResult};
use crate::check::history::{Call, Operation, Outcome};
use std::cell::Cell;
use std::collections::BTreeSet;

/// Maximum number of search steps to shorten the list of calls that an error message shows. A long list is better than
/// a long wait.
const CONFIGURATIONS_MAX: u64 = 100_000;

/// Maximum number of contents that an error message lists.
const STATES_MAX: usize = 4;

/// Selects the calls to show as proof of the violation. Returns their positions in `calls`, in the order in which the
/// calls started. The obstacle, which is the call with the impossible outcome, is always shown.
///
/// Not shown are calls that began after the obstacle, and reads without which the others still contradict each other.
/// If there was a moment without a running call, the calls before it are left out too, as long as the later ones
/// contradict each other for every possible content at that moment. Old writes with an unknown outcome are shown only
/// if a read has returned their content.
pub(super) fn choose(calls: &[Call], obstacle: &Obstacle) -> Vec<usize> {
    let end = calls[obstacle.call].responded.map_or(u64::MAX, |moment| moment.order);
    let mut kept: Vec<usize> =
        (0..calls.len()).filter(|place| calls[*place].invoked.order < end && matters(&calls[*place], end)).collect();
    kept.sort_by_key(|place| calls[*place].invoked.order);
    let budget = Cell::new(CONFIGURATIONS_MAX);
    let mut case = CallSelection { calls, end, kept, from_nothing: true, budget: &budget };
    if case.is_impossible() {
        case.cut();
        case.leave_out_looks(obstacle.call);
        case.cut();
    }
    case.worth_showing(obstacle.call)
}

/// True if the call may have an effect before `end` or has observed something by then.
fn matters(call: &Call, end: u64) -> bool {
    match call.outcome {
        Outcome::Failed => false,
        Outcome::Unknown | Outcome::Done => call.operation.writes(),
        _ => ended(call, end),
    }
}

/// True if the client knew the outcome of the call at `end`.
fn ended(call: &Call, end: u64) -> bool {
    call.outcome != Outcome::Unknown && call.responded.is_some_and(|moment| moment.order <= end)
}

/// A selection of the calls that began before the impossible call ended.
#[derive(Clone)]
struct CallSelection<'a> {
    calls: &'a [Call],
    end: u64,
    kept: Vec<usize>,
    /// True if the name does not exist at first. If false, the name may have any content at first.
    from_nothing: bool,
    /// Number of search steps that are still allowed.
    budget: &'a Cell<u64>,
}

impl CallSelection<'_> {
    fn is_impossible(&self) -> bool {
        // A call that ended later may take effect after the impossible call.
        let known_then = |place: &usize| match self.calls[*place] {
            call if ended(&call, self.end) => call,
            call => Call { outcome: Outcome::Unknown, responded: None, ..call },
        };
        let calls: Vec<Call> = self.kept.iter().map(known_then).collect();
        let problem = OrderProblem::new(&calls);
        let impossible = |state| {
            let (answer, explored) = problem.search(state, self.budget.get());
            self.budget.set(self.budget.get() - explored);
            matches!(answer, SearchResult::Impossible(_))
        };
        impossible(None) && (self.from_nothing || contents(&calls).into_iter().all(|content| impossible(Some(content))))
    }

    /// Leaves out all calls before a moment at which no call was running. Chooses the latest such moment for which the
    /// remaining calls still contradict each other.
    fn cut(&mut self) {
        let ended_calls = self.kept.iter().map(|place| &self.calls[*place]).filter(|call| ended(call, self.end));
        let mut quiet = Vec::new();
        let mut last_end = 0;
        for call in ended_calls {
            if last_end < call.invoked.order {
                quiet.push(call.invoked.order);
            }
            last_end = last_end.max(call.responded.map_or(u64::MAX, |moment| moment.order));
        }
        for begin in quiet.into_iter().skip(1).rev() {
            let stays =
                |place: &usize| self.calls[*place].invoked.order >= begin || !ended(&self.calls[*place], self.end);
            let kept = self.kept.iter().copied().filter(stays).collect();
            let shorter = CallSelection { kept, from_nothing: false, ..*self };
            if shorter.is_impossible() {
                *self = shorter;
                return;
            }
        }
    }

    fn leave_out_looks(&mut self, obstacle: usize) {
        let only_looks = |place: &usize| {
            let call = &self.calls[*place];
            *place != obstacle && ended(call, self.end) && call.outcome != Outcome::Done
        };
        let looks: Vec<usize> = self.kept.iter().copied().filter(only_looks).collect();
        if !self.leave_out(&looks) {
            looks.iter().for_each(|look| {
                self.leave_out(&[*look]);
            });
        }
    }

    /// Leaves out these calls if the violation remains without them. Returns true if the calls were left out.
    fn leave_out(&mut self, calls: &[usize]) -> bool {
        let kept = self.kept.iter().copied().filter(|place| !calls.contains(place)).collect();
        let shorter = CallSelection { kept, ..*self };
        let is_impossible = shorter.is_impossible();
        if is_impossible {
            *self = shorter;
        }
        is_impossible
    }

    fn worth_showing(&self, obstacle: usize) -> Vec<usize> {
        let found = |content| self.kept.iter().any(|place| self.calls[*place].outcome == Outcome::Found(content));
        let creates_what_is_found = |call: &Call| match call.operation {
            Operation::Create { content } | Operation::Overwrite { content } => {
                call.outcome != Outcome::Failed && found(content)
            }
            _ => false,
        };
        let begin = self.kept.iter().map(|place| &self.calls[*place]).find(|call| ended(call, self.end));
        let begin = begin.unwrap_or(&self.calls[obstacle]).invoked.order;
        let stays = |place: &usize| self.calls[*place].invoked.order >= begin && self.kept.contains(place);
        let is_shown = |place: &usize| stays(place) || creates_what_is_found(&self.calls[*place]);
        let mut shown: Vec<usize> = (0..self.calls.len()).filter(is_shown).collect();
        shown.sort_by_key(|place| self.calls[*place].invoked.order);
        shown
    }
}

/// Returns all contents of these calls, and one additional content that stands for all others.
fn contents(calls: &[Call]) -> BTreeSet<u64> {
    let mut contents = BTreeSet::new();
    for call in calls {
        if let Operation::Create { content } | Operation::Overwrite { content } = call.operation {
            contents.insert(content);
        }
        if let Outcome::Found(content) = call.outcome {
            contents.insert(content);
        }
    }
    contents.extend((0..).find(|content| !contents.contains(content)));
    contents
}

/// Formats the possible contents of a name for an error message.
pub(super) fn describe_contents(states: &BTreeSet<NameContent>) -> String {
    let word = |state: &NameContent| state.map_or_else(|| "nothing".to_owned(), |content| content.to_string());
    let mut words: Vec<String> = states.iter().map(word).take(STATES_MAX).collect();
    if states.len() > STATES_MAX {
        words.push("another".to_owned());
    }
    words.join(" or ")
}
