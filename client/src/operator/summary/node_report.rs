//! Interprets what nodes report about themselves, also while the cluster has no leader.

use crate::admin::cluster::{Leaderless, NodeReport};
use crate::operator::diagnosis::{Diagnosis, Problem};
use crate::operator::report::{LeaderlessReport, ProcessReport};

impl NodeReport {
    /// Returns the report for JSON.
    pub fn process(&self) -> ProcessReport {
        ProcessReport::new(self.name, self.address, self.description.as_ref().map_err(String::as_str))
    }
}

impl Leaderless {
    /// Returns the diagnosis on one line, as the advice of an error.
    #[must_use]
    pub fn hint(&self) -> String {
        let line = |problem: &Problem| {
            let command = problem.command.as_ref().map(|command| format!("; see `{command}`")).unwrap_or_default();
            format!("{}: {}{command}", problem.message, problem.advice)
        };
        self.diagnosis().reason().map(line).unwrap_or_default()
    }

    /// Returns why there is no leader, and what to do.
    pub fn diagnosis(&self) -> Diagnosis {
        Diagnosis::without_leader(&self.leadership, &self.descriptions())
    }

    /// Returns the report for JSON.
    pub fn report(&self) -> LeaderlessReport {
        LeaderlessReport::new(
            &self.leadership,
            &self.diagnosis(),
            self.members.iter().map(NodeReport::process).collect(),
        )
    }
}
