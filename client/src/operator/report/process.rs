//! What nodes report about themselves. These reports need no metadata leader.

use super::diagnosis::DiagnosisReport;
use crate::operator::diagnosis::Diagnosis;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::{ActorInfo, Leadership, NodeDescription};
use schemars::JsonSchema;
use serde::Serialize;
use std::net::SocketAddr;

/// The processes of several nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ProcessesReport {
    /// One report for each node.
    pub nodes: Vec<ProcessReport>,
}

/// The process of a node. If the node did not respond, the fields after `error` are null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ProcessReport {
    /// The name of the node.
    pub name: String,
    /// Where the node listens.
    pub address: SocketAddr,
    /// True if the node responded.
    pub responding: bool,
    /// Why the node did not respond. In that case, the remaining fields are null.
    pub error: Option<String>,
    /// True if the node can serve requests.
    pub ready: Option<bool>,
    /// Whether a metadata node has a vote, as far as it knows; null for storage nodes.
    pub votes: Option<bool>,
    /// The version of the program.
    pub version: Option<String>,
    /// The git commit of the program, if it was built in a git work tree.
    pub commit: Option<String>,
    /// Time since the node started.
    pub uptime_ms: Option<u64>,
    /// The CPU time that the process has used.
    pub cpu_ms: Option<u64>,
    /// The resident memory of the process.
    pub memory_bytes: Option<u64>,
    /// The peak resident memory of the process.
    pub memory_peak_bytes: Option<u64>,
    /// The address of the Prometheus endpoint.
    pub metrics: Option<SocketAddr>,
    /// The actors of the node.
    pub actors: Option<Vec<ActorReport>>,
}

impl ProcessReport {
    /// Describes a node's process from its reply, or from the request's error message.
    #[must_use]
    pub fn new(
        name: NodeName,
        address: SocketAddr,
        reply: Result<&NodeDescription, &str>,
    ) -> ProcessReport {
        let description = reply.ok();
        let usage = description.and_then(|description| description.process);

        ProcessReport {
            name: name.to_string(),
            address,
            responding: description.is_some(),
            error: reply.err().map(str::to_owned),
            ready: description.map(|description| description.ready),
            votes: description.and_then(|description| description.votes),
            version: description.map(|description| description.build.version.to_string()),
            commit: description
                .and_then(|description| description.build.commit)
                .map(|commit| commit.to_string()),
            uptime_ms: description.map(|description| description.uptime_ms),
            cpu_ms: usage.map(|usage| usage.cpu_ms),
            memory_bytes: usage.map(|usage| usage.resident_bytes),
            memory_peak_bytes: usage.map(|usage| usage.resident_peak_bytes),
            metrics: description.and_then(|description| description.metrics),
            actors: description
                .map(|description| description.actors.iter().map(ActorReport::from).collect()),
        }
    }
}

/// An actor: a component of a node that is restarted after a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ActorReport {
    /// The name, such as `RaftActor`.
    pub name: String,
    /// False while the actor is stopped.
    pub running: bool,
    /// Number of restarts since the node started.
    pub restarts: u64,
    /// Time since the last failure.
    pub last_failure_ms: Option<u64>,
    /// The reason for the last failure.
    pub last_failure: Option<String>,
}

impl From<&ActorInfo> for ActorReport {
    fn from(actor: &ActorInfo) -> ActorReport {
        ActorReport {
            name: actor.name.clone(),
            running: actor.running,
            restarts: actor.restarts,
            last_failure_ms: actor.last_failure.as_ref().map(|failure| failure.ago_ms),
            last_failure: actor.last_failure.as_ref().map(|failure| failure.reason.clone()),
        }
    }
}

/// A cluster without a metadata leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LeaderlessReport {
    /// The verdict and the problems.
    #[serde(flatten)]
    pub diagnosis: DiagnosisReport,
    /// The id of the cluster.
    pub cluster: Option<String>,
    /// Always null. Scripts can test this field to detect a cluster without a leader.
    pub leader: (),
    /// The Raft term.
    pub term: u64,
    /// The last log entry that was applied.
    pub applied_index: u64,
    /// The cluster's clock, which stops while there is no leader.
    pub cluster_time_ms: u64,
    /// The metadata nodes.
    pub metadata: Vec<ProcessReport>,
    /// Always null, because only a leader knows the state of the storage nodes.
    pub storage: (),
}

impl LeaderlessReport {
    /// Combines one metadata node's view of the cluster with all metadata nodes' reports.
    #[must_use]
    pub fn new(
        leadership: &Leadership,
        diagnosis: &Diagnosis,
        metadata: Vec<ProcessReport>,
    ) -> LeaderlessReport {
        LeaderlessReport {
            diagnosis: diagnosis.into(),
            cluster: leadership.cluster.map(|cluster| cluster.id.to_string()),
            leader: (),
            term: leadership.term,
            applied_index: leadership.applied,
            cluster_time_ms: leadership.cluster_time.running_ms(),
            metadata,
            storage: (),
        }
    }
}
