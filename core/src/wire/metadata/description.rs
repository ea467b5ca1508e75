//! The request with which every node describes itself.

use super::MemberFault;
use crate::format::build::Build;
use crate::model::ScanStatus;
use crate::types::id::{ClusterIdentity, KeyId, NodeId, Role};
use crate::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Asks a node for information about itself. Every node answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeNode {}

/// Information that a node gives about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// The role of the node: metadata or storage.
    pub role: Role,
    /// The id of the node among the nodes of its role.
    pub node: NodeId,
    /// The node's cluster and the latest metadata recovery that it knows of; absent if it has not
    /// joined.
    pub cluster: Option<ClusterIdentity>,
    /// The version and the commit of the node's program.
    pub build: Build,
    /// True if the node is ready for requests.
    ///
    /// A metadata node must know the leader, and a storage node must be registered.
    pub ready: bool,
    /// True if a metadata node has a vote. `None` for storage nodes.
    ///
    /// A node whose disk was replaced cannot vote until it has caught up.
    pub votes: Option<bool>,
    /// The fault that prevents a metadata node from taking part in Raft, if any.
    pub fault: Option<MemberFault>,
    /// Number of actor restarts since the node's process started. See [`ActorInfo`].
    pub actor_restarts: u64,
    /// Milliseconds since the node's process started.
    pub uptime_ms: u64,
    /// When the certificate of the node expires.
    pub certificate_expires: WallTime,
    /// The key of the intermediate authority that signed the node's certificate, if any.
    pub issuer: Option<KeyId>,
    /// The node's actors, in the order in which they start.
    pub actors: Vec<ActorInfo>,
    /// The memory and CPU time that the node's process uses, if the operating system reports them.
    pub process: Option<ProcessUsage>,
    /// The node's network and disk counters.
    pub work: NodeWork,
    /// The address of the node's Prometheus endpoint, if it has one.
    pub metrics: Option<SocketAddr>,
    /// The requests that the node has finished, by kind.
    pub requests: Vec<RequestCount>,
    /// The progress of the node's scans.
    pub scans: Vec<ScanStatus>,
}

/// The requests of one kind that a node has finished since its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCount {
    /// The kind, such as `read_chunk`.
    pub method: String,
    /// Number of requests.
    pub finished: u64,
    /// Number of requests that took more than a second.
    pub slow: u64,
}

/// An actor of a node: a component that is restarted after a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorInfo {
    /// The name of the actor.
    pub name: String,
    /// True if the actor is running.
    pub running: bool,
    /// How often the actor was restarted after a failure of its own. Restarts because of other
    /// actors are not counted.
    pub restarts: u64,
    /// The last failure of the actor, if there was one.
    pub last_failure: Option<ActorFailure>,
}

/// The last failure of an actor: an error, a panic or an unexpected exit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorFailure {
    /// Milliseconds since the failure.
    pub ago_ms: u64,
    /// The first line of the error or panic message.
    pub reason: String,
}

/// The memory and CPU time that a process uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProcessUsage {
    /// CPU time that all threads of the process have used, in milliseconds.
    pub cpu_ms: u64,
    /// Resident memory of the process in bytes.
    pub resident_bytes: u64,
    /// The highest resident memory of the process so far, in bytes.
    pub resident_peak_bytes: u64,
}

/// Counters of a node's network traffic and disk syncs since its process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeWork {
    /// Bytes of UDP payload that the node has sent.
    pub sent_bytes: u64,
    /// Number of fsyncs of files and directories, and of durable commits to key-value stores.
    pub syncs: u64,
    /// The index of the last entry in the node's Raft log. `None` for storage nodes.
    pub log_index: Option<u64>,
    /// Bytes of UDP payload that the node has received.
    pub received_bytes: u64,
}
