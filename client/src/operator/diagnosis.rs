//! Diagnoses a cluster: an overall verdict, and each problem with its remedy.
//!
//! `status`, `status --check` and the dashboard all show a [`Diagnosis`], so they cannot disagree.
//! A cluster is healthy only after the leader has checked it: an unfinished check also counts as a
//! problem.
//!
//! Deliberately absent: requests and clocks. The caller passes in what it has received.

mod leaderless;
mod reported;

use crate::files::error::ClientError;
use dfs_core::health;
use dfs_core::limit::CLIENT_CLOCK_AHEAD_MAX_MS;
use dfs_core::types::advice::Advice;
use dfs_core::types::id::NodeName;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{ClusterSummary, Leadership, NodeDescription};
use dfs_core::wire::problem;
use dfs_core::wire::problem::Impact;
use schemars::JsonSchema;
use serde::Serialize;
use std::cmp::Reverse;
use std::time::Duration;
use strum::Display;

pub use dfs_core::health::EXPIRY_WARNING;
pub use reported::unrecovered_backups;

/// The state of a cluster in one word. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema, Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "lowercase")]
pub enum Verdict {
    /// The leader has checked everything, and nothing needs attention.
    Healthy,
    /// The cluster works, but redundancy or a safeguard is reduced, or has not been checked yet.
    Degraded,
    /// Some data cannot be read, or one more failure could destroy it.
    #[strum(to_string = "data at risk")]
    DataAtRisk,
    /// The cluster cannot serve requests, or cannot accept uploads.
    Unavailable,
}

impl From<Impact> for Verdict {
    fn from(impact: Impact) -> Verdict {
        match impact {
            Impact::Notice => Verdict::Healthy,
            Impact::Unchecked | Impact::Degraded => Verdict::Degraded,
            Impact::DataAtRisk => Verdict::DataAtRisk,
            Impact::Unavailable => Verdict::Unavailable,
        }
    }
}

/// A problem in a cluster, and what to do about it.
///
/// Each text is a single line in lower case, without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The problem as a typed value.
    pub cause: problem::Problem,
    /// What is wrong.
    pub message: String,
    /// What to do. If there is a command, the advice ends with the step that the command performs.
    pub advice: Advice,
    /// A command line to copy, such as `dfs-cli fsck --unavailable`.
    pub command: Option<ShellCommand>,
}

impl Problem {
    /// Returns the verdict on a cluster that has only this problem. A notice leaves it healthy.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.cause.kind().impact().into()
    }
}

/// The verdict on a cluster, with its reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// The worst verdict of any problem.
    pub verdict: Verdict,
    /// Everything that is wrong, worst first. A healthy cluster can have notices.
    pub problems: Vec<Problem>,
}

impl Diagnosis {
    /// Diagnoses a cluster from its leader's summary.
    ///
    /// See also [`Diagnosis::with_certificates`].
    #[must_use]
    pub fn of(summary: &ClusterSummary) -> Diagnosis {
        Diagnosis::new(
            summary.problems.iter().map(|problem| reported::explain(problem, summary)).collect(),
        )
    }

    /// Diagnoses a cluster that has no leader.
    ///
    /// `responding` describes the metadata nodes that responded. `full_node` has stopped because
    /// its disk is full.
    #[must_use]
    pub fn without_leader(
        leadership: &Leadership,
        responding: &[&NodeDescription],
        full_node: Option<NodeName>,
    ) -> Diagnosis {
        let mut problem = leaderless::explain(leadership, responding);
        if let Some(node) = full_node {
            problem.advice = reported::free_member_disk(node).into();
            problem.command = None;
        }
        Diagnosis::new(vec![problem])
    }

    /// Diagnoses a cluster in which no metadata node responds, given the request's `error`.
    #[must_use]
    pub fn unreachable(error: &ClientError) -> Diagnosis {
        let advice = if error.is_metadata_disk_full() {
            reported::free_member_disk("the node").into()
        } else {
            reported::START_MEMBERS.into()
        };

        Diagnosis::new(vec![Problem {
            cause: problem::Problem::Unreachable,
            message: error.to_string().lines().next().unwrap_or_default().to_owned(),
            advice,
            command: None,
        }])
    }

    /// Diagnoses a cluster from its leader's summary, and checks it against this machine's `now`.
    ///
    /// The caller passes the expiry times of the `authority` and the `nodes`, because the leader
    /// does not know the other metadata nodes' certificates.
    #[must_use]
    pub fn with_certificates(
        summary: &ClusterSummary,
        authority: WallTime,
        nodes: impl IntoIterator<Item = (NodeName, WallTime)>,
        now: WallTime,
    ) -> Diagnosis {
        let expiry_problems = health::certificate_problems(authority, nodes, now);

        // These problems replace the leader's problems of the same kind.
        let other_problems = summary
            .problems
            .iter()
            .filter(|problem| expiry_problems.iter().all(|expiry| expiry.kind() != problem.kind()));
        // With a single metadata node, only the client has a second clock to compare.
        let clock_problem = summary
            .wall_time
            .map(|time| time.distance(now))
            .filter(|difference| *difference > Duration::from_millis(CLIENT_CLOCK_AHEAD_MAX_MS))
            .map(problem::Problem::ClientClockDiffers);

        let problems = other_problems.chain(&expiry_problems).chain(&clock_problem);
        Diagnosis::new(problems.map(|problem| reported::explain(problem, summary)).collect())
    }

    /// Sorts the problems with the worst first, and takes the verdict from that one.
    fn new(mut problems: Vec<Problem>) -> Diagnosis {
        problems.sort_by_key(|problem| Reverse(problem.cause.kind().impact()));
        Diagnosis { verdict: problems.first().map_or(Verdict::Healthy, Problem::verdict), problems }
    }

    /// Returns the worst problem, unless the cluster is healthy.
    #[must_use]
    pub fn reason(&self) -> Option<&Problem> {
        if self.verdict == Verdict::Healthy { None } else { self.problems.first() }
    }
}
