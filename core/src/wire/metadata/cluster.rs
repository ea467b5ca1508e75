//! Requests about the cluster and its nodes.

use super::NodeDescription;
use super::{Health, NodeMode};
use crate::format::build::Build;
use crate::format::{Added, FormatLevel};
use crate::model::{DiskFault, HealthChange, HostDisk};
use crate::placement::capacity::StorageLoad;
use crate::placement::capacity::UsableSpace;
use crate::placement::class::DiskClass;
use crate::placement::location::Location;
use crate::types::id::{
    ClusterId, ClusterIdentity, History, Incarnation, NodeId, NodeName, StoreId,
};
use crate::types::time::{ClusterTime, WallTime};
use crate::types::traffic::TrafficSample;
use crate::wire::NodeAddress;
use crate::wire::membership::SlowPeer;
use crate::wire::metadata::RepairSummary;
use crate::wire::problem::Problem;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;
use strum::IntoStaticStr;

/// Asks a metadata node who the leader is. Any metadata node can answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoLeads {}

/// The leader and the members of the metadata cluster, as one metadata node knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// The identity of the cluster; absent if the cluster is not initialised.
    pub cluster: Option<ClusterIdentity>,
    /// The leader of the metadata cluster, if this node knows it.
    pub leader: Option<NodeAddress>,
    /// The voting members of the metadata cluster.
    pub members: Vec<NodeAddress>,
    /// The current Raft term of this node.
    pub term: u64,
    /// The index of the last Raft log entry that this node has applied.
    pub applied: u64,
    /// Cluster time of the last log entry that this node has applied.
    pub cluster_time: ClusterTime,
}

impl Leadership {
    /// Returns the leader if it and a majority of the members report that they know a leader.
    ///
    /// `responding` describes the members that responded.
    #[must_use]
    pub fn confirmed_leader(&self, responding: &[&NodeDescription]) -> Option<NodeId> {
        let leader = self.leader?.node;
        let ready_members = || responding.iter().filter(|member| member.ready);
        let has_majority = 2 * ready_members().count() > self.members.len();
        (has_majority && ready_members().any(|member| member.node == leader)).then_some(leader)
    }
}

/// Adds a running metadata node to the cluster. It becomes a voter once it has caught up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddMetadataNode {
    /// The id and the address of the new node.
    pub node: NodeAddress,
}

/// Removes a metadata node from the cluster. Does nothing if the cluster has no such node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveMetadataNode {
    /// The id of the node.
    pub node: NodeId,
}

/// Lists the nodes of the cluster. Only the metadata leader answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListNodes {
    /// The page starts after this storage node. If absent, the first page is returned, which also
    /// has the metadata nodes.
    pub after: Option<NodeId>,
}

/// One page of the list of nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePage {
    /// The metadata nodes. Only the first page has them.
    pub metadata: Vec<MetadataNodeInfo>,
    /// The storage nodes on this page, ordered by id.
    pub storage: Vec<StorageNodeInfo>,
    /// True if there are more storage nodes after this page.
    pub more: bool,
    /// The gateways that machines run. Only the first page has them.
    pub gateways: Vec<GatewayInfo>,
}

/// An S3 gateway, as the service of its machine reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayInfo {
    /// The gateway's id and TCP address.
    pub address: NodeAddress,
    /// The name of the gateway's machine.
    pub host: String,
    /// False if the gateway has exited or hangs, or its machine has stopped reporting.
    ///
    /// Absent until a new leader receives the machine's first report.
    pub is_running: Option<bool>,
    /// True while the gateway's host is in maintenance.
    pub is_excused: bool,
    /// The location that the machine's service has reported, if it names a zone or a rack.
    pub location: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<Location>>,
}

impl GatewayInfo {
    /// Returns true if the gateway is known to be down, and is not excused by maintenance.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.is_running == Some(false) && !self.is_excused
    }
}

/// A gateway's report that it keeps refusing requests. It is repeated while that lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportOverload {
    /// The limit that caused the latest refusal.
    pub limit: crate::wire::problem::GatewayLimit,
}

/// A member of the metadata cluster, as the leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataNodeInfo {
    /// The id and the address of the metadata node.
    pub address: NodeAddress,
    /// True if this node is the leader.
    pub leads: bool,
    /// The Raft term of the leader.
    pub term: u64,
    /// The index of the last Raft log entry that this node has stored, if the leader knows it.
    pub matched: Option<u64>,
    /// Milliseconds since this node last acknowledged a message of the leader, if the leader knows
    /// it.
    pub silent_ms: Option<u64>,
    /// True if the metadata node can vote in Raft. A node that lost its log can vote again once it
    /// has caught up.
    pub votes: bool,
    /// True if the node lacks log entries that were committed seconds ago, for example while it
    /// fetches a snapshot.
    pub is_behind: bool,
    /// True if this node's metadata differs from the other members', because of a bug or a hardware
    /// defect.
    pub differs: bool,
    /// The node's fault, if it has one other than not responding.
    pub fault: Option<MemberFault>,
    /// The name of the node's machine, if that machine's service has reported it.
    pub host: Option<String>,
    /// The location that the machine's service has reported, if it names a zone or a rack.
    pub location: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<Location>>,
}

/// A fault of a metadata node.
///
/// The `Display` form continues a sentence that starts with the node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum MemberFault {
    /// An fsync of the node's Raft log hangs.
    #[strum(to_string = "disk hangs")]
    DiskHangs,
    /// The node responds to the leader, but its durable log does not grow.
    Stalled,
    /// The node holds committed log entries that the leader lacks, and refuses to drop them.
    #[strum(to_string = "has lost entries")]
    HasLostEntries,
    /// A second process with the same node number runs at this address, without a vote.
    #[strum(to_string = "runs twice")]
    RunsTwice(SocketAddr),
    /// The node is down, and its machine's service has found that its disk is broken or empty.
    #[strum(to_string = "disk failed")]
    DiskFailed,
    /// The node takes the leader's valid certificate for expired, so its clock is far ahead.
    #[strum(to_string = "wrong clock")]
    WrongClock,
}

impl MemberFault {
    /// Returns the name of the fault in tables and in JSON.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for MemberFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemberFault::DiskHangs => {
                f.write_str("cannot store log entries because its disk is hanging")
            }
            MemberFault::DiskFailed => {
                f.write_str("is down: its disk has failed, is not mounted, or was emptied")
            }
            MemberFault::WrongClock => {
                f.write_str("rejects valid certificates as expired, because its clock is wrong")
            }
            MemberFault::Stalled => {
                f.write_str("responds but is not storing log entries; see its log")
            }
            MemberFault::HasLostEntries => f.write_str(
                "has committed changes that the leader is missing, and may hold the only copy",
            ),
            MemberFault::RunsTwice(address) => {
                write!(f, "is running twice; stop the process at {address}, which has no vote")
            }
        }
    }
}

/// A metadata node counts as responding if it has acknowledged the leader within this many
/// milliseconds.
const RESPONDING_MS: u64 = 2_000;

impl MetadataNodeInfo {
    /// Returns true if the node leads, or has acknowledged the leader within the last two seconds.
    #[must_use]
    pub fn responds(&self) -> bool {
        self.leads || self.silent_ms.is_some_and(|silent_ms| silent_ms < RESPONDING_MS)
    }

    /// Returns true if the node responds, and stores the log entries that it receives.
    #[must_use]
    pub fn replicates(&self) -> bool {
        // A duplicate process has no vote, and does not stop the real one from replicating.
        self.responds() && matches!(self.fault, None | Some(MemberFault::RunsTwice(_)))
    }

    /// Returns true if the node would store a new log entry now, and so counts towards a majority.
    ///
    /// This is the only definition: everything that counts metadata nodes for a majority uses it.
    #[must_use]
    pub fn can_commit(&self) -> bool {
        self.replicates() && self.votes && !self.is_behind
    }

    /// Returns true if the node works, but cannot commit until it has received more of the log.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.replicates() && !self.can_commit()
    }
}

/// A storage node, as the metadata leader knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageNodeInfo {
    /// The id and the address of the storage node.
    pub address: NodeAddress,
    /// The node's latest incarnation.
    pub incarnation: Incarnation,
    /// The id of the node's data directory.
    pub store: StoreId,
    /// The build that the node last registered with.
    pub build: Build,
    /// The health of the node, such as alive or dead.
    pub health: Health,
    /// The mode that an operator set, such as draining or maintenance.
    pub mode: NodeMode,
    /// Milliseconds since the node's last heartbeat to this leader; absent if there was none.
    pub silent_ms: Option<u64>,
    /// The load of the node, as reported in its last heartbeat.
    pub load: Option<StorageLoad>,
    /// The nodes that report this node as slow, with their measurements.
    pub slow_for: Vec<(NodeId, SlowPeer)>,
    /// True if a third of the other nodes, and at least two, report this node as slow. It then gets
    /// less work.
    pub slow: bool,
    /// Present if the node is alive, but other storage nodes cannot reach it.
    pub unreachable: Option<Unreachable>,
    /// The node's zone, rack and host.
    pub location: Location,
    /// The class of the node's disk.
    pub class: DiskClass,
    /// The node's disk, if its machine's service has reported it.
    pub disk: Option<HostDisk>,
}

impl StorageNodeInfo {
    /// Returns the name of the node for operators, such as `h4:/mnt/disk1` or `storage-3`.
    #[must_use]
    pub fn label(&self) -> String {
        HostDisk::label(self.disk.as_ref(), self.address.node)
    }

    /// Returns true if the node is alive, but its disk may lack replicas that the metadata counts.
    #[must_use]
    pub fn is_unchecked(&self) -> bool {
        self.health == Health::Alive && self.load.is_some_and(|load| load.is_unchecked)
    }

    /// Returns the reported fault of the node's disk, unless the node is alive and accepts chunks.
    #[must_use]
    pub fn disk_fault(&self) -> Option<&DiskFault> {
        let is_working =
            self.health == Health::Alive && self.load.is_some_and(|load| !load.refuses_chunks);
        if is_working {
            return None;
        }
        self.disk.as_ref()?.disk.fault.as_ref()
    }
}

/// Requests the latest health changes of a storage node.
///
/// The leader knows only the changes since its election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHistory {
    /// The id of the storage node.
    pub node: NodeId,
}

/// The latest health changes of a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealthHistory {
    /// The current cluster time of the leader. The times of the changes are also in cluster time.
    pub now: ClusterTime,
    /// The health changes, oldest first.
    pub changes: Vec<HealthChange>,
}

/// Requests a summary of the cluster. Only the metadata leader answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {}

/// A summary of the cluster that fits on one screen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSummary {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// Identifies the metadata's lineage, which changes with each recovery from a backup.
    pub history: History,
    /// The cluster's format level.
    pub level: FormatLevel,
    /// True if the data disks and the backups are encrypted.
    pub is_encrypted: bool,
    /// Everything that is wrong with the cluster, worst first.
    pub problems: Vec<Problem>,
    /// The leader of the metadata cluster.
    pub leader: NodeAddress,
    /// The current Raft term of the leader.
    pub term: u64,
    /// The index of the last Raft log entry that the leader has applied.
    pub applied: u64,
    /// The current cluster time.
    pub cluster_time: ClusterTime,
    /// The wall-clock time that most metadata nodes have reached, if the leader knows it.
    pub wall_time: Option<WallTime>,
    /// Number of live storage nodes that have a recent backup of the metadata.
    pub backups: u32,
    /// Milliseconds since the latest backup of the metadata; absent if no live storage node has
    /// stored one.
    pub backup_age_ms: Option<u64>,
    /// Number of metadata nodes in the cluster.
    pub metadata_nodes: u32,
    /// Number of metadata nodes that respond and store log entries, including the leader itself.
    pub metadata_responding: u32,
    /// The metadata nodes that cannot commit, have diverged, or have another fault.
    pub metadata_troubled: Vec<MetadataNodeInfo>,
    /// Total size of the deleted and replaced files that can be restored, in bytes and without
    /// replication.
    pub restorable_bytes: u64,
    /// Time for which deleted and replaced files can be restored, in milliseconds.
    pub delete_grace_ms: u64,
    /// Total size of the freed blobs that storage nodes have not deleted yet, in bytes and before
    /// replication.
    pub pending_deletion_bytes: u64,
    /// Why the freed blobs are not deleted yet; absent if there are none, or if the leader has not
    /// checked yet.
    pub freeing_waits: Option<FreeingWait>,
    /// Number of replicas orphaned by metadata recoveries that live storage nodes have found so
    /// far.
    pub unknown_chunks: u64,
    /// The disk space that replicas orphaned by metadata recoveries use, in bytes.
    pub unknown_bytes: u64,
    /// Number of storage nodes, without removed ones.
    pub storage_nodes: u32,
    /// Number of storage nodes that are alive.
    pub storage_alive: u32,
    /// Number of storage nodes that are suspect: without a heartbeat for `suspect_after_ms`, or
    /// shutting down.
    pub storage_suspect: u32,
    /// Number of storage nodes that are dead: without a heartbeat for `dead_after_ms`.
    pub storage_dead: u32,
    /// Storage nodes with problems, worst first. At most
    /// [`TROUBLED_NODES_MAX`](crate::limit::TROUBLED_NODES_MAX).
    pub storage_troubled: Vec<UnhealthyNode>,
    /// Number of storage nodes with problems that did not fit into `storage_troubled`.
    pub storage_troubled_more: u32,
    /// Number of committed files.
    pub files: u64,
    /// Total size of all committed files in bytes, without replication.
    pub file_bytes: u64,
    /// Number of open uploads.
    pub open_uploads: u64,
    /// Total size of the file systems of all live storage nodes, in bytes. A shared file system
    /// counts once.
    pub capacity_bytes: u64,
    /// Total space that is free for chunks on all live storage nodes, in bytes.
    pub available_bytes: u64,
    /// The space for files with the default number of replicas.
    pub usable: UsableSpace,
    /// The space of each class of disks. Empty if the cluster has only one class.
    pub classes: Vec<ClassSpace>,
    /// The default number of replicas of each chunk.
    pub replication: u8,
    /// Number of replicas that live storage nodes still have to make on other nodes.
    pub pending_copies: u64,
    /// The progress of repair: missing copies, and copies in progress.
    pub repair: RepairSummary,
    /// Number of zones, racks and hosts of the storage nodes that are not draining.
    pub domains: [usize; 3],
    /// Number of chunks, including open uploads and the trash. `repair` counts the under-replicated
    /// ones.
    pub chunks: u64,
    /// The transfers of all storage nodes under this leader.
    pub traffic: TrafficSample,
    /// The disks of the storage nodes that this summary mentions, where known.
    pub disks: BTreeMap<NodeId, HostDisk>,
    /// The gateways that machines run.
    pub gateways: Vec<GatewayInfo>,
    /// The metadata nodes that are in maintenance.
    pub excused_members: Vec<NodeId>,
    /// Total size of the data that only snapshots still use, in bytes and before replication.
    pub snapshot_bytes: u64,
    /// The directories that take part in a mirror, least healthy first.
    ///
    /// There are at most [`LISTED_MIRRORS_MAX`](crate::limit::LISTED_MIRRORS_MAX).
    pub mirrors: Vec<super::MirrorStatus>,
    /// The amount of erasure-coded data. Absent if erasure coding is off and no group has parity.
    pub coding: Option<crate::placement::erasure::CodingTotals>,
    /// The failures that the chunks survive, besides the nodes that are offline or in maintenance.
    pub survival: crate::placement::survival::DataSurvival,
    /// The part of the usable free space that deleted data still occupies, in bytes.
    pub reclaimable_bytes: u64,
}

impl ClusterSummary {
    /// Returns the name of a storage node for operators, such as `h4:/mnt/disk1` or `storage-3`.
    #[must_use]
    pub fn label(&self, node: NodeId) -> String {
        HostDisk::label(self.disks.get(&node), node)
    }

    /// Returns the number of copies that [`Self::usable`] assumes: at most one per live node.
    #[must_use]
    pub fn usable_copies(&self) -> u32 {
        u32::from(self.replication).min(self.storage_alive).max(1)
    }
}

/// The disks of one class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassSpace {
    /// The class.
    pub class: DiskClass,
    /// Number of its disks that are alive, work, and are not draining.
    pub disks: u32,
    /// The total size of their file systems, in bytes.
    pub capacity_bytes: u64,
    /// Their space that is free for chunks, in bytes.
    pub available_bytes: u64,
    /// The size of the replicas on this class that belong on the other one, in bytes.
    ///
    /// Absent while the leader recounts all chunks.
    pub wrong_class_bytes: Option<u64>,
}

/// Why the space of deleted files is not free yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FreeingWait {
    /// No backup of the metadata lists the content as freed yet.
    Backup,
    /// Repair may still be copying the content.
    RepairCopies,
    /// This storage node, and maybe others, have not deleted the content yet.
    Node(NodeId),
}

impl fmt::Display for FreeingWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FreeingWait::Backup => f.write_str("the next metadata backup"),
            FreeingWait::RepairCopies => f.write_str("running repairs to finish"),
            FreeingWait::Node(node) => write!(f, "{}", NodeName::storage(*node)),
        }
    }
}

/// A storage node that is not alive, is not active, refuses chunks, or is slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnhealthyNode {
    /// The id and the address of the storage node.
    pub address: NodeAddress,
    /// The health of the node, such as alive or dead.
    pub health: Health,
    /// The mode that an operator set, such as draining or maintenance.
    pub mode: NodeMode,
    /// The latest change of the node's health since this leader was elected, if any.
    pub changed: Option<HealthChange>,
    /// Milliseconds since the node's last heartbeat to this leader; absent if there was none.
    pub silent_ms: Option<u64>,
    /// True if the node refuses new chunks, because its disk is full or failed.
    pub refuses_chunks: bool,
    /// True if the node is alive, and refuses chunks because it is waiting for its key.
    pub is_waiting_for_key: bool,
    /// True if several other nodes report this node as slow. It then gets less work.
    pub slow: bool,
    /// Present if the node is alive, but other storage nodes cannot reach it.
    pub unreachable: Option<Unreachable>,
    /// True if a problem of its host or its disk explains the state of the node.
    pub is_explained: bool,
}

impl UnhealthyNode {
    /// Returns true if the node should be in service, but is silent, unreachable or read-only.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        let is_silent = matches!(self.health, Health::Suspect | Health::Dead);
        let is_read_only = self.refuses_chunks && !self.is_waiting_for_key;
        self.mode == NodeMode::Active && (is_silent || is_read_only || self.unreachable.is_some())
    }
}

/// Requests the cluster time of the last applied log entry.
///
/// This time is at most a few minutes behind the leader's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowTime {}

/// The reply to [`ShowTime`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownTime {
    /// The cluster time.
    pub time: ClusterTime,
    /// The cluster's format level, which limits what changes can contain.
    pub level: Added<{ FormatLevel::RELEASE_0_5.0 }, FormatLevel>,
}

/// Requests the settings of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowSettings {}

/// Asks for the TCP addresses of the S3 gateways, with the running ones first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListGateways {}

/// The reports about a storage node that others cannot reach. It is chosen last for new chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreachable {
    /// The storage nodes whose probes failed.
    pub by: Vec<NodeId>,
    /// Time since this leader received the first of their reports.
    pub time: Duration,
}

/// Reports how many S3 requests a gateway has served since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayRequests {
    /// The number of finished requests.
    pub total: u64,
    /// How many of them had a 4xx status.
    pub client_errors: u64,
    /// How many of them had a 5xx status.
    pub server_errors: u64,
}

/// Lists the latest [`GatewayRequests`] of the gateways, by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListGatewayRequests {}

/// Asks which requests the cluster can serve now. A majority confirms the leader that replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowService {}

/// The requests for which enough nodes are online. Free space does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ServiceLevel {
    /// No storage node is online, so no data can be read or written.
    MetadataOnly,
    /// Too few storage or metadata nodes work for a write with the default replication.
    Reads,
    /// Data can be read and written.
    Writes,
}
