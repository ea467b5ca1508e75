//! Checks that a history is linearizable: for each call there is a moment between its start and its response at which
//! it can have happened, so that all outcomes are those of a single copy of the data.
//!
//! At each moment, a file name either does not exist or has one content. Names are checked one by one, which is
//! equivalent to checking them together (locality: Herlihy and Wing, *Linearizability*, 1990). The error shows the
//! calls of the name that contradict each other.
//!
//! An overwrite counts as one write, although it looks up its name at the beginning and at the end of the upload.
//! Scripted tests ([`crate::scenario::scripted`]) show that no version is lost in between.
//!
//! A move counts as two calls: the deletion of the old name and the creation of the new one. That is weaker than one
//! atomic step, but a call with two names would make it impossible to check names one by one. Scripted tests show with
//! listings that moves are atomic.
//!
//! The system guarantees nothing about several names together, such as that a long listing shows a single moment. So
//! nothing of this kind is checked.

mod bits;
mod excerpt;
mod search;
#[cfg(test)]
mod tests;

use crate::check::history::{Call, History};
use dfs_core::name::FileName;
use search::{Obstacle, OrderProblem, SearchResult};
use std::fmt;

/// Maximum number of configurations that the search tries for one name before it gives up. A configuration is a set of
/// calls that have happened and the resulting content.
pub const CONFIGURATIONS_MAX: u64 = 1_000_000;

/// Maximum number of calls that the report of a violation shows.
const SHOWN_MAX: usize = 16;

/// Counts from a successful check that a history is linearizable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckStatistics {
    pub names: u64,
    pub operations: u64,
    /// Number of writes with an unknown outcome.
    pub unknown: u64,
    /// Number of configurations that the search has tried: sets of calls that have happened, with the resulting
    /// content.
    pub configurations: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// No order of the calls explains their outcomes: the history is not linearizable.
    #[error("{0}")]
    Violation(Box<Violation>),
    /// The search reached its limit without a result. That says nothing about the system. Fewer clients should share a
    /// name.
    #[error(
        "{name} has {operations} operations, {unknown} of them unknown: no order was found within {limit} configurations"
    )]
    TooHard {
        name: FileName,
        operations: u64,
        /// Number of writes with an unknown outcome.
        unknown: u64,
        limit: u64,
    },
}

/// Calls on one file name that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub name: FileName,
    /// The first call, in the order of the responses, whose outcome is impossible.
    pub call: Call,
    /// Describes what the name can have contained at the time of the impossible call.
    pub held: String,
    /// The calls that prove the contradiction, including `call`, in the order in which they started.
    pub excerpt: Vec<Call>,
    /// Number of calls on this name that `excerpt` leaves out.
    pub left_out: usize,
}

/// Checks that a history is linearizable: for every file name, a single copy of the data could have given the same
/// outcomes.
pub fn check(history: &History) -> Result<CheckStatistics, CheckError> {
    let mut checked = CheckStatistics::default();
    for (name, calls) in history.calls() {
        let problem = OrderProblem::new(&calls);
        let (operations, unknown) = (calls.len() as u64, problem.unknown() as u64);
        let (answer, configurations) = problem.search(None, CONFIGURATIONS_MAX);
        checked.names += 1;
        checked.operations += operations;
        checked.unknown += unknown;
        checked.configurations += configurations;
        match answer {
            SearchResult::Ordered => {}
            SearchResult::TooHard => {
                return Err(CheckError::TooHard { name, operations, unknown, limit: CONFIGURATIONS_MAX });
            }
            SearchResult::Impossible(obstacle) => {
                return Err(CheckError::Violation(Box::new(Violation::new(name, &calls, &obstacle))));
            }
        }
    }
    Ok(checked)
}

impl Violation {
    fn new(name: FileName, calls: &[Call], obstacle: &Obstacle) -> Violation {
        let mut chosen = excerpt::choose(calls, obstacle);
        let surplus = chosen.len().saturating_sub(SHOWN_MAX);
        let mut place = 0;
        chosen.retain(|call| {
            place += 1;
            place > surplus || *call == obstacle.call
        });
        Violation {
            name,
            call: calls[obstacle.call],
            held: excerpt::describe_contents(&obstacle.states),
            excerpt: chosen.iter().map(|place| calls[*place]).collect(),
            left_out: calls.len() - chosen.len(),
        }
    }
}

/// Writes the reason and a table of the operations around it. In the table, `>` marks the impossible call.
impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { name, call, held, left_out, .. } = self;
        write!(
            f,
            "the calls of {name} contradict each other: {} had the outcome \"{}\"",
            call.operation, call.outcome
        )?;
        write!(f, ", but the name can only have contained {held}")?;
        write!(f, "\n    {:>12} {:>12} {:>6}  {:<16} outcome", "invoked", "responded", "client", "operation")?;
        for shown in &self.excerpt {
            let mark = if shown == call { '>' } else { ' ' };
            let invoked = seconds(shown.invoked.at);
            let responded = shown.responded.map_or_else(|| "never".to_owned(), |moment| seconds(moment.at));
            let (client, operation, outcome) = (shown.client, shown.operation.to_string(), shown.outcome);
            write!(f, "\n  {mark} {invoked:>12} {responded:>12} {client:>6}  {operation:<16} {outcome}")?;
        }
        if *left_out > 0 {
            write!(f, "\n    {left_out} more calls are not shown")?;
        }
        Ok(())
    }
}

fn seconds(at: std::time::Duration) -> String {
    format!("{:.3} s", at.as_secs_f64())
}
