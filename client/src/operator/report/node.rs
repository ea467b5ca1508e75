//! Reports about nodes, as the metadata leader sees them.

use super::process::ProcessReport;
use crate::admin::cluster::{ClusterNodes, MemberDescriptions};
use dfs_core::format::build::Build;
use dfs_core::model::HealthChange;
use dfs_core::types::id::{Incarnation, NodeId, NodeName};
use dfs_core::wire::membership::SlowPeer;
use dfs_core::wire::metadata::{
    GatewayInfo, MemberFault, MetadataNodeInfo, NodeHealthHistory, StorageNodeInfo,
};
use schemars::JsonSchema;
use serde::Serialize;
use std::net::SocketAddr;

/// All nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct NodesReport {
    /// The metadata nodes.
    pub metadata: Vec<MetadataNodeReport>,
    /// The storage nodes. The values from heartbeats are null until the leader has received one.
    pub storage: Vec<StorageNodeReport>,
    /// The S3 gateways that run as part of a machine's service.
    pub gateways: Vec<GatewayReport>,
}

/// An S3 gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct GatewayReport {
    /// The gateway's name, such as `gateway-1`.
    pub name: String,
    /// The machine that runs the gateway.
    pub host: String,
    /// The gateway's TCP address.
    pub address: SocketAddr,
    /// `running`, `down`, `in maintenance`, or `unknown` shortly after an election.
    pub state: &'static str,
}

impl From<&GatewayInfo> for GatewayReport {
    fn from(gateway: &GatewayInfo) -> GatewayReport {
        let name = format!("gateway-{}", gateway.address.node);
        let state = super::words::gateway_state(gateway);
        GatewayReport { name, host: gateway.host.clone(), address: gateway.address.address, state }
    }
}

impl NodesReport {
    /// Combines the leader's view of all nodes with the metadata nodes' own reports.
    #[must_use]
    pub fn new(nodes: &ClusterNodes, members: &MemberDescriptions) -> NodesReport {
        let metadata_report = |node: &MetadataNodeInfo| {
            let build = members.get(&node.address.node).map(|member| member.build);
            MetadataNodeReport::new(node, build)
        };

        NodesReport {
            metadata: nodes.metadata.iter().map(metadata_report).collect(),
            storage: nodes.storage.iter().map(StorageNodeReport::from).collect(),
            gateways: nodes.gateways.iter().map(GatewayReport::from).collect(),
        }
    }
}

/// A metadata node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MetadataNodeReport {
    /// The name, such as `metadata-1`.
    pub name: String,
    /// The node's id, which is the number in its name.
    #[schemars(with = "u64")]
    pub id: NodeId,
    /// Where the node listens.
    pub address: SocketAddr,
    /// True if the node is the leader.
    pub leader: bool,
    /// The Raft term.
    pub term: u64,
    /// The last entry of the Raft log that is durable on the node.
    pub match_index: Option<u64>,
    /// Time since the node last responded to the leader.
    pub last_contact_ms: Option<u64>,
    /// False while the node catches up after losing its disk.
    pub votes: bool,
    /// True if the node counts towards a majority: it responds, votes, and is up to date.
    pub can_commit: bool,
    /// What is wrong with the node: `disk hangs`, `disk failed`, `stalled`, `has lost entries`,
    /// `runs twice` or `wrong clock`. `status` explains it.
    pub fault: Option<&'static str>,
    /// The node's machine, if the node runs as part of a machine's service.
    pub host: Option<String>,
    /// The version of the node's program.
    pub version: Option<String>,
    /// The git commit of the program; null if it was built without one, or if `version` is not
    /// known.
    pub commit: Option<String>,
}

impl MetadataNodeReport {
    /// Describes a metadata node. `build` is absent if the node did not respond.
    #[must_use]
    pub fn new(node: &MetadataNodeInfo, build: Option<Build>) -> MetadataNodeReport {
        MetadataNodeReport {
            name: NodeName::metadata(node.address.node).to_string(),
            id: node.address.node,
            address: node.address.address,
            leader: node.leads,
            term: node.term,
            match_index: node.matched,
            last_contact_ms: node.silent_ms,
            votes: node.votes,
            can_commit: node.can_commit(),
            host: node.host.clone(),
            fault: node.fault.map(MemberFault::word),
            version: build.map(|build| build.version.to_string()),
            commit: build.and_then(|build| build.commit).map(|commit| commit.to_string()),
        }
    }
}

/// A storage node. The values from heartbeats are null until the leader has received one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StorageNodeReport {
    /// The name, such as `storage-1`.
    pub name: String,
    /// The node's id, which is the number in its name.
    #[schemars(with = "u64")]
    pub id: NodeId,
    /// Where the node listens.
    pub address: SocketAddr,
    /// `unknown`, `alive`, `suspect` (gets no new work) or `dead` (its replicas do not count).
    pub state: String,
    /// Increases each time the node starts.
    #[schemars(with = "u64")]
    pub starts: Incarnation,
    /// The id of the data directory.
    pub store: String,
    /// The class of the disk: `ssd` or `hdd`.
    pub class: String,
    /// Time since the last heartbeat.
    pub last_contact_ms: Option<u64>,
    /// The size of the disk.
    pub capacity_bytes: Option<u64>,
    /// The free space on the disk.
    pub available_bytes: Option<u64>,
    /// The space that chunks use.
    pub used_bytes: Option<u64>,
    /// Number of chunks on the node.
    pub chunks: Option<u64>,
    /// Number of replicas that the node still has to send to others.
    pub pending_copies: Option<u64>,
    /// Number of chunks that the metadata no longer knows after a recovery. The node keeps them.
    pub unknown_chunks: Option<u64>,
    /// The name of the zone, or empty.
    pub zone: String,
    /// The name of the rack, or empty.
    pub rack: String,
    /// The name of the host.
    pub host: String,
    /// Number of disk errors since the node started.
    pub disk_errors: Option<u64>,
    /// The node's disk, such as `h4:/mnt/disk1`, if the node runs as part of a machine's service.
    pub disk: Option<String>,
    /// The disk's block devices with their serial numbers, if they are known.
    pub device: Option<String>,
    /// The disk's fault, if it has failed.
    pub disk_fault: Option<String>,
    /// `active`, `maintenance`, `draining` or `removed`.
    pub mode: String,
    /// True if the node refuses new chunks because its disk is full or failed.
    pub read_only: Option<bool>,
    /// True if several other nodes report the node as slow. It gets less work.
    pub slow: bool,
    /// True if the node sends heartbeats, but other storage nodes cannot reach it.
    pub unreachable: bool,
    /// The version of the node's program.
    pub version: Option<String>,
    /// The git commit of the program; null if it was built without one, or if `version` is not
    /// known.
    pub commit: Option<String>,
}

impl From<&StorageNodeInfo> for StorageNodeReport {
    fn from(node: &StorageNodeInfo) -> StorageNodeReport {
        let device = node.disk.as_ref().map(|host_disk| host_disk.disk.device.clone());

        StorageNodeReport {
            name: NodeName::storage(node.address.node).to_string(),
            id: node.address.node,
            address: node.address.address,
            state: node.health.to_string(),
            starts: node.incarnation,
            store: node.store.to_string(),
            class: node.class.to_string(),
            last_contact_ms: node.silent_ms,
            capacity_bytes: node.load.map(|load| load.capacity_bytes),
            available_bytes: node.load.map(|load| load.available_bytes),
            used_bytes: node.load.map(|load| load.chunk_bytes),
            chunks: node.load.map(|load| load.chunk_count),
            pending_copies: node.load.map(|load| load.pending_copies),
            unknown_chunks: node.load.map(|load| load.unknown_chunks),
            zone: node.location.zone.clone(),
            rack: node.location.rack.clone(),
            host: node.location.host.clone(),
            disk_errors: node.load.map(|load| load.disk_errors),
            disk: node.disk.as_ref().map(ToString::to_string),
            device: device.filter(|device| !device.is_empty()),
            disk_fault: node.disk_fault().map(ToString::to_string),
            mode: node.mode.to_string(),
            read_only: node.load.map(|load| load.refuses_chunks),
            slow: node.slow,
            unreachable: node.unreachable.is_some(),
            version: Some(node.build.version.to_string()),
            commit: node.build.commit.map(|commit| commit.to_string()),
        }
    }
}

/// One node in detail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum NodeDetailReport {
    /// A metadata node.
    Metadata(Box<MetadataDetailReport>),
    /// A storage node.
    Storage(Box<StorageDetailReport>),
}

impl NodeDetailReport {
    /// Combines what the leader knows about a metadata node with the node's own report.
    #[must_use]
    pub fn metadata(
        node: &MetadataNodeInfo,
        build: Option<Build>,
        process: ProcessReport,
    ) -> NodeDetailReport {
        NodeDetailReport::Metadata(Box::new(MetadataDetailReport {
            node: MetadataNodeReport::new(node, build),
            process,
        }))
    }

    /// Combines what the leader knows about a storage node with the node's own report.
    #[must_use]
    pub fn storage(
        node: &StorageNodeInfo,
        history: &NodeHealthHistory,
        process: ProcessReport,
    ) -> NodeDetailReport {
        NodeDetailReport::Storage(Box::new(StorageDetailReport {
            node: node.into(),
            active_writes: node.load.map(|load| load.writes),
            active_reads: node.load.map(|load| load.reads),
            reported_slow_by: node
                .slow_for
                .iter()
                .map(|(observer, peer)| SlownessReport::new(*observer, peer))
                .collect(),
            history: history.changes.iter().map(HealthChangeReport::from).collect(),
            process,
        }))
    }
}

/// A metadata node in detail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MetadataDetailReport {
    /// The node as in the list of all nodes.
    #[serde(flatten)]
    pub node: MetadataNodeReport,
    /// What the node reports about itself.
    pub process: ProcessReport,
}

/// A storage node in detail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StorageDetailReport {
    /// The node as in the list of all nodes.
    #[serde(flatten)]
    pub node: StorageNodeReport,
    /// Number of chunks that the node is receiving.
    pub active_writes: Option<u32>,
    /// Number of chunks that the node is sending.
    pub active_reads: Option<u32>,
    /// The storage nodes that report this one as slow, with what they measured.
    pub reported_slow_by: Vec<SlownessReport>,
    /// The node's state changes since the leader was elected.
    pub history: Vec<HealthChangeReport>,
    /// What the node reports about itself.
    pub process: ProcessReport,
}

/// A storage node's measurements of a slow peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SlownessReport {
    /// The node that took the measurements.
    pub name: String,
    /// Time from sending the last byte of a replica to the confirmation that it is durable.
    pub copy_ms: u32,
    /// The usual `copy_ms` of the measuring node's other peers.
    pub usual_copy_ms: u32,
    /// The round-trip time of the network.
    pub round_trip_ms: u32,
    /// The usual `round_trip_ms` of the measuring node's other peers.
    pub usual_round_trip_ms: u32,
}

impl SlownessReport {
    /// Describes the measurements of the storage node `observer`.
    #[must_use]
    pub fn new(observer: NodeId, peer: &SlowPeer) -> SlownessReport {
        SlownessReport {
            name: NodeName::storage(observer).to_string(),
            copy_ms: peer.times.copy_ms,
            usual_copy_ms: peer.usual.copy_ms,
            round_trip_ms: peer.times.round_trip_ms,
            usual_round_trip_ms: peer.usual.round_trip_ms,
        }
    }
}

/// A change of a storage node's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct HealthChangeReport {
    /// When the state changed, in cluster time.
    pub cluster_time_ms: u64,
    /// The old state.
    pub from: String,
    /// The new state.
    pub to: String,
    /// The evidence, as text.
    pub cause: String,
}

impl From<&HealthChange> for HealthChangeReport {
    fn from(change: &HealthChange) -> HealthChangeReport {
        HealthChangeReport {
            cluster_time_ms: change.at.running_ms(),
            from: change.from.to_string(),
            to: change.to.to_string(),
            cause: change.cause.to_string(),
        }
    }
}
