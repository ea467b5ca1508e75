//! Judges the health of nodes, hosts and the whole cluster, and finds its [`Problem`]s.
//!
//! Every lasting refusal and wait belongs to a problem ([`RefusalCause`]).
//!
//! A cluster is *healthy* if its only problems are notices. It then accepts writes, has a recent
//! backup, and every chunk is fully replicated. It survives the loss of one disk, or of one host,
//! rack or zone if it has enough of them: each redundant chunk stays readable, and three or more
//! metadata nodes keep a majority. A check that is not finished also counts as a problem.

mod absence;
pub mod alert;
mod cause;
mod clock;
mod finding;
mod gateway;
mod host;
pub mod liveness;
mod locator;
pub mod maintenance;
mod majority;
mod mirror;
mod redundancy;
mod service;
pub mod slowness;

#[cfg(test)]
mod tests;

pub use absence::{DiskPresence, HostAbsences};
pub use cause::RefusalCause;
pub use clock::{CLOCK_DIFFERENCE_MAX, clock_problem, majority_time};
pub use finding::{
    EXPIRY_WARNING, LiveDisk, MACHINES_MIN, SPACE_LOW_PERCENT, admission_problems,
    certificate_problems, disk_problems, is_backup_recent, joining_problems, limit_problems,
    member_problems, write_problems,
};
pub use gateway::RecentRefusals;
pub use host::{HostProblems, ObservedHosts};
pub use locator::{Locator, MachineChoice, NodeLocation};
pub use majority::{Majority, indispensable_domain};
pub use redundancy::{NodeDoubts, repair_problem};
pub use service::{ServiceLayout, ServiceMargin, Stoppage};

use crate::format::FormatLevel;
use crate::model::refusal::Refusal;
use crate::wire::metadata::ClusterSummary;
use crate::wire::problem::{Problem, ProblemKind, Severity};

impl ClusterSummary {
    /// Removes the problems that a build of this format level cannot decode.
    #[must_use]
    pub fn for_level(mut self, level: FormatLevel) -> ClusterSummary {
        if level < FormatLevel::RELEASE_0_5 {
            self.problems.retain(|problem| {
                !matches!(
                    problem,
                    Problem::RecoveryUnconfirmed(_)
                        | Problem::BucketModesOpen(..)
                        | Problem::MirrorKeepsAccess(_)
                        | Problem::TargetLags(..)
                        | Problem::TargetMissedEvents(_)
                        | Problem::AuditLogFails(_)
                        | Problem::JournalsWaiting(_)
                )
            });
        }
        self
    }

    /// Removes the names of files, unless the summary is for an administrator.
    #[must_use]
    pub fn shown_to(mut self, is_privileged: bool) -> ClusterSummary {
        if is_privileged {
            return self;
        }

        for mirror in &mut self.mirrors {
            mirror.hide_names();
        }
        for problem in &mut self.problems {
            if let Problem::BucketModesOpen(_, names) = problem {
                names.clear();
            }
            if let Problem::WastefulFiles(_, files) = problem {
                for file in files {
                    file.name = None;
                }
            }
        }
        self
    }

    /// Returns the severity of the worst problem, or `None` if the cluster is healthy.
    #[must_use]
    pub fn severity(&self) -> Option<Severity> {
        self.problems.iter().map(Problem::severity).max().filter(|worst| *worst > Severity::Notice)
    }

    /// Returns true if the leader has finished its checks, and nothing needs an operator.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.severity().is_none()
    }

    /// Returns why uploads are refused, if offline disks make the cluster only look full.
    #[must_use]
    pub fn space_outage(&self) -> Option<&Refusal> {
        let refusal = self.problems.iter().find_map(|problem| match problem {
            Problem::UploadsRefused(refusal) => Some(refusal),
            _ => None,
        })?;
        let lacks_space = matches!(
            refusal,
            Refusal::DisksFull { .. }
                | Refusal::DisksFullOfTrash { .. }
                | Refusal::DisksFullWithSnapshots { .. }
        );
        let has_offline_disks = self.storage_alive < self.storage_nodes
            || self.storage_troubled.iter().any(|node| node.refuses_chunks);
        (self.usable.free_bytes == 0 && has_offline_disks && !lacks_space).then_some(refusal)
    }

    /// Returns true if the cluster has a problem of this kind.
    #[must_use]
    pub fn has(&self, kind: ProblemKind) -> bool {
        self.problems.iter().any(|problem| problem.kind() == kind)
    }
}
