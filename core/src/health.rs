//! Everything that can be wrong with a cluster, as one list of typed problems.
//!
//! The leader puts the list into its [`ClusterSummary`]. `status`, the metrics and the alarms all show this list, so they
//! cannot disagree. A cluster is healthy only if the leader has looked at everything and has found nothing that needs an
//! operator: what it has not checked yet is a problem too.

use crate::unit::count;
use crate::wire::metadata::{ClusterSummary, Health, NodeMode, UnhealthyNode};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How soon a problem needs an operator. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The operator should know, but nothing is broken. The cluster counts as healthy.
    Notice,
    /// The leader has not looked yet.
    Unknown,
    /// Redundancy or a safeguard is reduced.
    Warning,
    /// Data cannot be read or written, or may be lost.
    Critical,
}

impl Severity {
    /// Returns the name of the severity in `status` and in metrics.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Severity::Notice => "notice",
            Severity::Unknown => "unknown",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// One thing that is wrong with the cluster. Its `Display` form says what is wrong, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// The leader has not finished its search for missing copies.
    CopiesUnchecked,
    /// This many chunks have no usable copy.
    ChunksUnavailable(u64),
    /// This many chunks have too few copies.
    ChunksUnderReplicated(u64),
    /// This many metadata nodes do not respond or have no vote.
    MetadataNodesDegraded(u64),
    /// This many metadata nodes have other metadata than the rest.
    MetadataNodesDiverged(u64),
    /// This many active storage nodes are silent, unreachable or read-only.
    StorageNodesDegraded(u64),
}

impl Problem {
    /// Returns the name of this kind of problem in JSON and in metrics.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.row().0
    }

    /// Returns how soon the problem needs an operator.
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.row().1
    }

    fn row(&self) -> (&'static str, Severity) {
        match self {
            Problem::CopiesUnchecked => ("copies_unchecked", Severity::Unknown),
            Problem::ChunksUnavailable(_) => ("chunks_unavailable", Severity::Critical),
            Problem::ChunksUnderReplicated(_) => ("chunks_under_replicated", Severity::Warning),
            Problem::MetadataNodesDegraded(_) => ("metadata_nodes_degraded", Severity::Warning),
            Problem::MetadataNodesDiverged(_) => ("metadata_nodes_diverged", Severity::Critical),
            Problem::StorageNodesDegraded(_) => ("storage_nodes_degraded", Severity::Warning),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::CopiesUnchecked => f.write_str("the leader has not finished its search for missing copies"),
            Problem::ChunksUnavailable(chunks) => {
                let chunks = count(*chunks, "chunk", "chunks");
                write!(f, "{chunks} cannot be read; `dfs-cli fsck --unavailable` names the files")
            }
            Problem::ChunksUnderReplicated(chunks) => {
                write!(f, "{} too few copies", count(*chunks, "chunk has", "chunks have"))
            }
            Problem::MetadataNodesDegraded(nodes) => {
                write!(f, "{} not replicating or not voting", count(*nodes, "metadata node is", "metadata nodes are"))
            }
            Problem::MetadataNodesDiverged(nodes) => {
                write!(f, "{} diverged from the others", count(*nodes, "metadata node has", "metadata nodes have"))
            }
            Problem::StorageNodesDegraded(nodes) => {
                write!(f, "{} silent, unreachable or read-only", count(*nodes, "storage node is", "storage nodes are"))
            }
        }
    }
}

impl ClusterSummary {
    /// Adds the problems that follow from the other fields of the summary, and puts the worst problems first.
    #[must_use]
    pub fn diagnosed(mut self) -> ClusterSummary {
        let (repair, metadata) = (&self.repair, &self.metadata_troubled);
        let diverged = metadata.iter().filter(|node| node.differs).count() as u64;
        let is_degraded = |node: &&UnhealthyNode| {
            let is_silent = matches!(node.health, Health::Suspect | Health::Dead);
            node.mode == NodeMode::Active && (is_silent || node.refuses_chunks || node.unreachable.is_some())
        };
        let counted = |number: u64, problem: fn(u64) -> Problem| (number > 0).then(|| problem(number));
        let found = [
            (!repair.listened || repair.swept.is_none()).then_some(Problem::CopiesUnchecked),
            counted(repair.chunks_unavailable, Problem::ChunksUnavailable),
            counted(repair.chunks_below.saturating_sub(repair.chunks_unavailable), Problem::ChunksUnderReplicated),
            counted(metadata.len() as u64 - diverged, Problem::MetadataNodesDegraded),
            counted(diverged, Problem::MetadataNodesDiverged),
            counted(self.storage_troubled.iter().filter(is_degraded).count() as u64, Problem::StorageNodesDegraded),
        ];
        self.problems.extend(found.into_iter().flatten());
        self.problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity()));
        self
    }

    /// Returns the severity of the worst problem, or `None` if the cluster is healthy.
    #[must_use]
    pub fn severity(&self) -> Option<Severity> {
        self.problems.iter().map(Problem::severity).max().filter(|worst| *worst > Severity::Notice)
    }

    /// Returns true if the leader has looked at everything, and nothing needs an operator.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.severity().is_none()
    }
}
