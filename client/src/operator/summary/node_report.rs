//! Interprets the nodes' own reports, which are available even without a leader.

use crate::admin::cluster::{Leaderless, NodeReport};
use crate::operator::diagnosis::Diagnosis;
use crate::operator::report::{LeaderlessReport, ProcessReport};

impl NodeReport {
    /// Returns the report for JSON.
    pub fn process(&self) -> ProcessReport {
        ProcessReport::new(
            self.name,
            self.address,
            self.description.as_ref().map_err(String::as_str),
        )
    }
}

impl Leaderless {
    /// Returns the diagnosis as one line, for use as an error's hint.
    #[must_use]
    pub fn hint(&self) -> String {
        let diagnosis = self.diagnosis();
        let Some(problem) = diagnosis.reason() else { return String::new() };

        let command =
            problem.command.as_ref().map_or_default(|command| format!("; see `{command}`"));
        format!("{}: {}{command}", problem.message, problem.advice)
    }

    /// Returns why there is no leader, and what to do.
    pub fn diagnosis(&self) -> Diagnosis {
        let full_node = self.members.iter().find(|member| member.is_disk_full());
        let full_node = full_node.map(|member| member.name);
        Diagnosis::without_leader(&self.leadership, &self.descriptions(), full_node)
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
