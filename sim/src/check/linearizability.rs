//! Checks that a history is linearizable.
//!
//! Each call must appear to take effect at one moment between its start and its response, as if
//! there were a single copy of the data.
//!
//! At each moment, a file name either does not exist or has one content. Names are checked one by
//! one, which is equivalent to checking them together (locality: Herlihy and Wing,
//! *Linearizability*, 1990). The error shows the calls of the name that contradict each other.
//!
//! An overwrite counts as one write, although it looks up its name at the beginning and at the end
//! of the upload. Scripted scenarios ([`crate::scenario::scripted`]) show that no version is lost
//! in between.
//!
//! A move counts as two calls: the deletion of the old name and the creation of the new one. That
//! is weaker than one atomic step, but a call with two names would make it impossible to check
//! names one by one. Scripted scenarios show with listings that moves are atomic.
//!
//! Consistency across names is not checked, because the system does not guarantee it. For example,
//! a long listing need not show a single moment.

mod bits;
mod excerpt;
mod search;
#[cfg(test)]
mod tests;

use crate::check::history::{Call, History};
use dfs_core::types::name::FileName;
use search::{Obstacle, OrderProblem, SearchResult};
use std::fmt;

/// Maximum number of configurations that the search tries for one name.
///
/// A configuration is a set of calls that have taken effect, together with the resulting content.
pub const CONFIGURATIONS_MAX: u64 = 1_000_000;

/// Maximum number of calls that a violation report shows.
const SHOWN_MAX: usize = 16;

/// Statistics of a successful linearizability check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckStatistics {
    pub names: u64,
    pub operations: u64,
    /// Number of writes with an unknown outcome.
    pub unknown: u64,
    /// Number of configurations that the search tried. See [`CONFIGURATIONS_MAX`].
    pub configurations: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// No order of the calls explains their outcomes: the history is not linearizable.
    #[error("{0}")]
    Violation(Box<Violation>),
    /// The search reached its limit without a result.
    ///
    /// This does not indicate a bug in the system. The workload should let fewer clients share a
    /// name.
    #[error(
        "{name} has {operations} operations, {unknown} of them unknown: no order was found within \
         {limit} configurations"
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
    /// Describes the contents that the name could have had during the impossible call.
    pub held: String,
    /// The calls that prove the contradiction, including `call`, in the order in which they
    /// started.
    pub excerpt: Vec<Call>,
    /// Number of calls on this name that `excerpt` leaves out.
    pub left_out: usize,
}

/// Checks that the calls on each file name are linearizable.
pub fn check(history: &History) -> Result<CheckStatistics, CheckError> {
    let mut statistics = CheckStatistics::default();
    for (name, calls) in history.calls() {
        let problem = OrderProblem::new(&calls);
        let operations = calls.len() as u64;
        let unknown = problem.unknown() as u64;
        let initial_content = None;
        let (result, configurations) = problem.search(initial_content, CONFIGURATIONS_MAX);

        statistics.names += 1;
        statistics.operations += operations;
        statistics.unknown += unknown;
        statistics.configurations += configurations;

        match result {
            SearchResult::Ordered => {}
            SearchResult::TooHard => {
                return Err(CheckError::TooHard {
                    name,
                    operations,
                    unknown,
                    limit: CONFIGURATIONS_MAX,
                });
            }
            SearchResult::Impossible(obstacle) => {
                return Err(CheckError::Violation(Box::new(Violation::new(
                    name, &calls, &obstacle,
                ))));
            }
        }
    }

    Ok(statistics)
}

impl Violation {
    /// Builds the report of a violation. `obstacle` identifies the call with the impossible
    /// outcome.
    fn new(name: FileName, calls: &[Call], obstacle: &Obstacle) -> Violation {
        let mut selection = excerpt::choose(calls, obstacle);

        // If there are too many calls to show, drop the earliest, but never the impossible call.
        let surplus = selection.len().saturating_sub(SHOWN_MAX);
        let mut position = 0;
        selection.retain(|call| {
            position += 1;
            position > surplus || *call == obstacle.call
        });

        Violation {
            name,
            call: calls[obstacle.call],
            held: excerpt::describe_contents(&obstacle.states),
            excerpt: selection.iter().map(|index| calls[*index]).collect(),
            left_out: calls.len() - selection.len(),
        }
    }
}

/// Writes the contradiction and a table of calls, in which `>` marks the impossible one.
impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { name, call, held, left_out, .. } = self;
        write!(
            f,
            "the calls of {name} contradict each other: {} had the outcome \"{}\"",
            call.operation, call.outcome
        )?;
        write!(f, ", but the name can only have contained {held}")?;

        write!(
            f,
            "\n    {:>12} {:>12} {:>6}  {:<16} outcome",
            "invoked", "responded", "client", "operation"
        )?;
        for row in &self.excerpt {
            let mark = if row == call { '>' } else { ' ' };
            let start = seconds(row.invoked.at);
            let end = row.responded.map_or_else(|| "never".to_owned(), |moment| seconds(moment.at));
            let client = row.client;
            let operation = row.operation.to_string();
            let outcome = row.outcome;
            write!(f, "\n  {mark} {start:>12} {end:>12} {client:>6}  {operation:<16} {outcome}")?;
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
