//! The verdict on a cluster, and its problems with what to do about each.
//!
//! `status`, `status --check` and the dashboard all show a [`Diagnosis`], so they cannot disagree. A cluster is healthy
//! only with proof: what the leader has not checked yet is a problem too.
//!
//! Deliberately absent: requests and clocks. The caller passes in what it has received.

mod leaderless;
mod reported;

use crate::error::ClientError;
use crate::report::rfc3339;
use dfs_core::health::{self, Severity};
use dfs_core::id::NodeName;
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::{ClusterSummary, Leadership, NodeDescription};
use schemars::JsonSchema;
use serde::Serialize;
use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

pub use dfs_transport::renewal::EXPIRY_WARNING;

/// The state of a cluster in one word. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The leader has checked everything, and nothing needs an operator.
    Healthy,
    /// The cluster works, but redundancy or a safeguard is reduced, or was not checked yet.
    Degraded,
    /// Some data cannot be read, or one more failure can lose it.
    DataAtRisk,
    /// The cluster serves no requests, or accepts no uploads.
    Unavailable,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Healthy => "healthy",
            Verdict::Degraded => "degraded",
            Verdict::DataAtRisk => "data at risk",
            Verdict::Unavailable => "unavailable",
        })
    }
}

/// What a [`Problem`] is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The leader reports this.
    Reported(health::Problem),
    /// Metadata nodes respond, but have no leader.
    NoLeader,
    /// No metadata node responds.
    Unreachable,
    /// The certificate of this node expires first, and soon.
    CertificateExpires(NodeName, WallTime),
    /// The certificate of the authority expires soon.
    AuthorityExpires(WallTime),
}

impl Cause {
    /// Returns the name of this kind of problem in JSON, such as `chunks_under_replicated`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Cause::Reported(problem) => problem.kind(),
            Cause::NoLeader => "no_leader",
            Cause::Unreachable => "unreachable",
            Cause::CertificateExpires(..) => "certificate_expires",
            Cause::AuthorityExpires(_) => "authority_expires",
        }
    }

    /// Returns how soon the problem needs an operator.
    #[must_use]
    pub fn severity(&self) -> Severity {
        match self {
            Cause::Reported(problem) => problem.severity(),
            Cause::NoLeader | Cause::Unreachable => Severity::Critical,
            Cause::CertificateExpires(..) | Cause::AuthorityExpires(_) => Severity::Warning,
        }
    }

    /// Returns the verdict on a cluster that has only this problem. A notice leaves it healthy.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        use health::Problem::{MetadataOutdated, UploadsRefused};
        match (self, self.severity()) {
            (Cause::NoLeader | Cause::Unreachable | Cause::Reported(MetadataOutdated(_) | UploadsRefused(_)), _) => {
                Verdict::Unavailable
            }
            (_, Severity::Critical) => Verdict::DataAtRisk,
            (_, Severity::Warning | Severity::Unknown) => Verdict::Degraded,
            (_, Severity::Notice) => Verdict::Healthy,
        }
    }
}

/// One thing that is wrong with a cluster, and what to do about it. The texts are in lower case, on one line, and have no
/// full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What the problem is about.
    pub cause: Cause,
    /// What is wrong.
    pub message: String,
    /// What to do. If there is a command, the advice ends with the step that the command performs.
    pub advice: String,
    /// A command line to copy, such as `dfs-cli fsck --unavailable`.
    pub command: Option<String>,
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
    /// Judges a cluster by the summary of its leader. See also [`Diagnosis::with_certificates`].
    #[must_use]
    pub fn of(summary: &ClusterSummary) -> Diagnosis {
        Diagnosis::new(summary.problems.iter().map(|problem| reported::explain(problem, summary)).collect())
    }

    /// Judges a cluster without a leader. `responding` has the descriptions of those members of `leadership` that respond.
    #[must_use]
    pub fn without_leader(leadership: &Leadership, responding: &[&NodeDescription]) -> Diagnosis {
        Diagnosis::new(vec![leaderless::explain(leadership, responding)])
    }

    /// Judges a cluster in which no metadata node responds. `error` is that of the request.
    #[must_use]
    pub fn unreachable(error: &ClientError) -> Diagnosis {
        Diagnosis::new(vec![Problem {
            cause: Cause::Unreachable,
            message: error.to_string().lines().next().unwrap_or_default().to_owned(),
            advice: "start the metadata nodes; if they run, check their addresses and the network".to_owned(),
            command: None,
        }])
    }

    /// Adds the problems of certificates that expire within [`EXPIRY_WARNING`]: that of the authority, and the first of
    /// `nodes`.
    #[must_use]
    pub fn with_certificates(
        mut self,
        authority: WallTime,
        nodes: impl IntoIterator<Item = (NodeName, WallTime)>,
        now: WallTime,
    ) -> Diagnosis {
        let is_soon = |expires: WallTime| Duration::from_millis(expires.0.saturating_sub(now.0)) < EXPIRY_WARNING;
        let end = |expires: WallTime| {
            let state = if expires <= now { "expired at" } else { "is valid only until" };
            format!("{state} {}", rfc3339(expires))
        };
        if is_soon(authority) {
            self.problems.push(Problem {
                cause: Cause::AuthorityExpires(authority),
                message: format!("the certificate of the authority {}", end(authority)),
                advice: "create a new authority, issue all certificates again and restart all nodes".to_owned(),
                command: Some("dfs-cli certs ca --help".to_owned()),
            });
        }
        let first = nodes.into_iter().min_by_key(|(node, expires)| (*expires, *node));
        if let Some((node, expires)) = first.filter(|(_, expires)| is_soon(*expires)) {
            self.problems.push(Problem {
                cause: Cause::CertificateExpires(node, expires),
                message: format!("the certificate of {node} {}", end(expires)),
                advice: "renew the certificates; running nodes load them by themselves".to_owned(),
                command: Some("dfs-cli certs renew --help".to_owned()),
            });
        }
        Diagnosis::new(self.problems)
    }

    fn new(mut problems: Vec<Problem>) -> Diagnosis {
        problems.sort_by_key(|problem| Reverse((problem.cause.verdict(), problem.cause.severity())));
        Diagnosis { verdict: problems.first().map_or(Verdict::Healthy, |worst| worst.cause.verdict()), problems }
    }

    /// Returns the worst problem, unless the cluster is healthy.
    #[must_use]
    pub fn reason(&self) -> Option<&Problem> {
        self.problems.first().filter(|_| self.verdict != Verdict::Healthy)
    }
}
