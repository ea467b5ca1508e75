//! Selects the few calls that prove that a history is not linearizable.

use super::search::{NameContent, Obstacle, OrderProblem, SearchResult};
use crate::check::history::{Call, Operation, Outcome};
use std::cell::Cell;
use std::collections::BTreeSet;

/// Maximum number of search steps to spend on shortening an excerpt.
///
/// After that, the error message shows more calls than necessary.
const CONFIGURATIONS_MAX: u64 = 100_000;

/// Maximum number of contents that an error message lists.
const STATES_MAX: usize = 4;

/// Selects the calls that prove a violation, and returns their indexes in start order.
///
/// The obstacle, which is the call with the impossible outcome, is always included. These calls are
/// omitted:
///
/// - Calls that began after the obstacle ended.
/// - Reads that the contradiction does not need.
/// - Calls before an idle moment, if the later calls contradict each other for every possible
///   initial content.
/// - Old writes with an unknown outcome, unless a read returned their content.
pub(super) fn choose(calls: &[Call], obstacle: &Obstacle) -> Vec<usize> {
    let end = calls[obstacle.call].responded.map_or(u64::MAX, |moment| moment.order);
    let mut indexes: Vec<usize> = (0..calls.len())
        .filter(|index| calls[*index].invoked.order < end && matters(&calls[*index], end))
        .collect();
    indexes.sort_by_key(|index| calls[*index].invoked.order);

    let budget = Cell::new(CONFIGURATIONS_MAX);
    let mut selection = CallSelection { calls, end, indexes, starts_absent: true, budget: &budget };
    if selection.is_impossible() {
        selection.drop_prefix();
        selection.drop_reads(obstacle.call);
        // Try again: without the reads, there may be new moments at which no call was running.
        selection.drop_prefix();
    }

    selection.worth_showing(obstacle.call)
}

/// True if the call may have an effect before `end` or has observed something by then.
fn matters(call: &Call, end: u64) -> bool {
    match call.outcome {
        Outcome::Failed => false,
        Outcome::Unknown | Outcome::Done => call.operation.writes(),
        // Reads and refused writes change nothing, so they matter only once they have returned.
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
    /// The moment at which the impossible call ended.
    end: u64,
    /// The selected calls, as indexes into `calls`, in start order.
    indexes: Vec<usize>,
    /// True if the name does not exist initially. Otherwise it may start with any content.
    starts_absent: bool,
    /// Number of remaining search steps.
    budget: &'a Cell<u64>,
}

impl CallSelection<'_> {
    /// True if the search proves, within the budget, that no order explains the selected calls.
    fn is_impossible(&self) -> bool {
        // Treat the outcome of a call that ended later as unknown, because it may take effect after
        // the impossible call.
        let as_known_at_end = |index: &usize| {
            let call = self.calls[*index];
            if ended(&call, self.end) {
                call
            } else {
                Call { outcome: Outcome::Unknown, responded: None, ..call }
            }
        };
        let calls: Vec<Call> = self.indexes.iter().map(as_known_at_end).collect();

        let problem = OrderProblem::new(&calls);
        let is_impossible_from = |state| {
            let (result, steps) = problem.search(state, self.budget.get());
            self.budget.set(self.budget.get() - steps);
            matches!(result, SearchResult::Impossible(_))
        };

        // Try an absent name first. If the initial content is unknown, every other content must
        // fail too.
        is_impossible_from(None)
            && (self.starts_absent
                || contents(&calls).into_iter().all(|content| is_impossible_from(Some(content))))
    }

    /// Drops the calls before an idle moment, at which no call was running.
    ///
    /// Chooses the latest idle moment after which the calls still contradict each other.
    fn drop_prefix(&mut self) {
        let ended_calls = self
            .indexes
            .iter()
            .map(|index| &self.calls[*index])
            .filter(|call| ended(call, self.end));
        let mut idle_moments = Vec::new();
        let mut last_end = 0;
        for call in ended_calls {
            if last_end < call.invoked.order {
                idle_moments.push(call.invoked.order);
            }
            last_end = last_end.max(call.responded.map_or(u64::MAX, |moment| moment.order));
        }

        // Skip the first idle moment, because no completed call precedes it. Keep unfinished calls,
        // which may take effect at any time.
        for start in idle_moments.into_iter().skip(1).rev() {
            let stays = |index: &usize| {
                self.calls[*index].invoked.order >= start || !ended(&self.calls[*index], self.end)
            };
            let indexes = self.indexes.iter().copied().filter(stays).collect();
            let candidate = CallSelection { indexes, starts_absent: false, ..*self };
            if candidate.is_impossible() {
                *self = candidate;
                return;
            }
        }
    }

    /// Drops the reads and refused writes that the contradiction does not need.
    ///
    /// `obstacle` is the index of the call with the impossible outcome, which always stays.
    fn drop_reads(&mut self, obstacle: usize) {
        let is_read = |index: &usize| {
            let call = &self.calls[*index];
            *index != obstacle && ended(call, self.end) && call.outcome != Outcome::Done
        };
        let reads: Vec<usize> = self.indexes.iter().copied().filter(is_read).collect();

        // Try all at once, and then one by one.
        if !self.try_drop(&reads) {
            for read in reads {
                self.try_drop(&[read]);
            }
        }
    }

    /// Drops these calls if the violation remains without them. Returns true if it dropped them.
    fn try_drop(&mut self, calls: &[usize]) -> bool {
        let indexes = self.indexes.iter().copied().filter(|index| !calls.contains(index)).collect();
        let candidate = CallSelection { indexes, ..*self };

        let is_impossible = candidate.is_impossible();
        if is_impossible {
            *self = candidate;
        }
        is_impossible
    }

    /// Returns the indexes of the calls for the error message, in start order.
    ///
    /// `obstacle` is the index of the call with the impossible outcome.
    fn worth_showing(&self, obstacle: usize) -> Vec<usize> {
        // Show the selection from its first completed call on.
        let first_call =
            self.indexes.iter().map(|index| &self.calls[*index]).find(|call| ended(call, self.end));
        let start = first_call.unwrap_or(&self.calls[obstacle]).invoked.order;
        let is_selected = |index: &usize| {
            self.calls[*index].invoked.order >= start && self.indexes.contains(index)
        };

        // Also show each write whose content a selected call read.
        let was_read = |content| {
            self.indexes.iter().any(|index| self.calls[*index].outcome == Outcome::Found(content))
        };
        let explains_read = |call: &Call| match call.operation {
            Operation::Create { content } | Operation::Overwrite { content } => {
                call.outcome != Outcome::Failed && was_read(content)
            }
            _ => false,
        };

        let is_shown = |index: &usize| is_selected(index) || explains_read(&self.calls[*index]);
        let mut excerpt: Vec<usize> = (0..self.calls.len()).filter(is_shown).collect();
        excerpt.sort_by_key(|index| self.calls[*index].invoked.order);
        excerpt
    }
}

/// Returns the content ids that these calls write or read, plus one unused id.
///
/// The unused id stands for every content that the calls do not mention.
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
    let word = |state: &NameContent| {
        state.map_or_else(|| "nothing".to_owned(), |content| content.to_string())
    };
    let mut words: Vec<String> = states.iter().map(word).take(STATES_MAX).collect();
    if states.len() > STATES_MAX {
        words.push("another".to_owned());
    }

    words.join(" or ")
}
