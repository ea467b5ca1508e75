//! The report about the state of a whole cluster.

use super::diagnosis::DiagnosisReport;
use super::{ServiceReport, SurvivedFailures};
use crate::operator::diagnosis::Diagnosis;
use dfs_core::health::ServiceMargin;
use dfs_core::model::BalanceSummary;
use dfs_core::placement::capacity::UsableSpace;
use dfs_core::types::id::NodeName;
use dfs_core::types::time::{ClusterTime, whole_milliseconds};
use dfs_core::wire::metadata::{ClusterSummary, MetadataNodeInfo, RepairSummary, UnhealthyNode};
use schemars::JsonSchema;
use serde::Serialize;
use std::net::SocketAddr;

/// The state of a cluster that has a metadata leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StatusReport {
    /// The verdict and the problems.
    #[serde(flatten)]
    pub diagnosis: DiagnosisReport,
    /// The id of the cluster.
    pub cluster: String,
    /// True if the data disks and the metadata backups are encrypted.
    pub encrypted: bool,
    /// The metadata leader.
    pub leader: LeaderStatus,
    /// The metadata nodes.
    pub metadata: MetadataStatus,
    /// The storage nodes.
    pub storage: StorageStatus,
    /// The S3 gateways that run as part of a machine's service.
    pub gateways: Vec<super::node::GatewayReport>,
    /// The sources and targets of mirrors. Only the 64 in the worst state are listed.
    pub mirrors: Vec<super::MirrorReport>,
    /// The metadata backups.
    pub backups: BackupStatus,
    /// Number of files.
    pub files: u64,
    /// The total size of the files.
    pub file_bytes: u64,
    /// Number of chunks, including those of open uploads and of the trash.
    pub chunks: u64,
    /// Number of uploads that are not finished.
    pub open_uploads: u64,
    /// The size of the deleted and replaced files that can still be restored.
    pub restorable_bytes: u64,
    /// The size of the data that only snapshots still use.
    pub snapshot_bytes: u64,
    /// The size of the blobs that no file uses any more, and that storage nodes have not deleted
    /// yet.
    pub pending_deletion_bytes: u64,
    /// The space that storage nodes still use for files lost in a metadata recovery.
    pub unknown_bytes: u64,
    /// What the deletion of unused blobs waits for, as text: a backup, repair or a storage node;
    /// null if nothing is known.
    pub deletion_waits_for: Option<String>,
    /// The size of the disks; null if no storage node is alive.
    pub capacity_bytes: Option<u64>,
    /// The free space on the disks; null if no storage node is alive.
    pub available_bytes: Option<u64>,
    /// The space for files with the default replication; null if no storage node is alive.
    pub usable: Option<SpaceStatus>,
    /// The disks of each class. Empty if the cluster has only one class.
    pub classes: Vec<super::ClassReport>,
    /// The default number of replicas.
    pub replication: u8,
    /// The failure domains.
    pub domains: DomainCounts,
    /// The failures that all data survives; null if that is unknown, or if there is no data.
    pub survives: Option<SurvivedFailures>,
    /// The failures that stop the service; null while a new leader waits for storage nodes.
    pub service: Option<ServiceReport>,
    /// The progress of rebalancing.
    pub balance: BalanceStatus,
    /// Number of replicas of uploaded chunks that storage nodes still have to make.
    pub pending_copies: u64,
    /// The progress of repair; null while a new leader waits for storage nodes to report.
    pub repair: Option<RepairStatus>,
    /// The cluster's clock, which stops while there is no leader.
    pub cluster_time_ms: u64,
}

impl StatusReport {
    /// Combines the leader's summary with its diagnosis, and with what the service survives.
    #[must_use]
    pub fn new(
        summary: &ClusterSummary,
        diagnosis: &Diagnosis,
        service: Option<&ServiceMargin>,
    ) -> StatusReport {
        let has_storage = summary.storage_alive > 0;
        let [zones, racks, hosts] = summary.domains;

        StatusReport {
            cluster: summary.cluster.to_string(),
            encrypted: summary.is_encrypted,
            diagnosis: diagnosis.into(),
            leader: summary.into(),
            metadata: summary.into(),
            storage: summary.into(),
            gateways: summary.gateways.iter().map(Into::into).collect(),
            mirrors: summary.mirrors.iter().map(Into::into).collect(),
            backups: BackupStatus { nodes: summary.backups, latest_age_ms: summary.backup_age_ms },
            files: summary.files,
            file_bytes: summary.file_bytes,
            chunks: summary.chunks,
            open_uploads: summary.open_uploads,
            restorable_bytes: summary.restorable_bytes,
            snapshot_bytes: summary.snapshot_bytes,
            pending_deletion_bytes: summary.pending_deletion_bytes,
            unknown_bytes: summary.unknown_bytes,
            deletion_waits_for: summary.freeing_waits.map(|wait| wait.to_string()),
            capacity_bytes: has_storage.then_some(summary.capacity_bytes),
            available_bytes: has_storage.then_some(summary.available_bytes),
            usable: has_storage.then(|| SpaceStatus::from(&summary.usable)),
            classes: super::ClassReport::all(summary),
            replication: summary.replication,
            domains: DomainCounts { zones, racks, hosts },
            survives: SurvivedFailures::of(summary.survival.all),
            service: service.map(Into::into),
            balance: BalanceStatus {
                left_bytes: summary.repair.balance_left.map(|backlog| backlog.bytes),
                eta_ms: summary.repair.balance_left.map(|backlog| whole_milliseconds(backlog.time)),
                ..summary.repair.balance.into()
            },
            pending_copies: summary.pending_copies,
            // `listened` is true once a new leader has finished waiting for the storage nodes'
            // reports.
            repair: summary.repair.listened.then(|| RepairStatus::from(&summary.repair)),
            cluster_time_ms: summary.cluster_time.running_ms(),
        }
    }
}

/// The metadata leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LeaderStatus {
    /// The name of the node.
    pub name: String,
    /// Where the node listens.
    pub address: SocketAddr,
    /// The Raft term.
    pub term: u64,
    /// The last log entry that was applied.
    pub applied_index: u64,
}

impl From<&ClusterSummary> for LeaderStatus {
    fn from(summary: &ClusterSummary) -> LeaderStatus {
        LeaderStatus {
            name: NodeName::metadata(summary.leader.node).to_string(),
            address: summary.leader.address,
            term: summary.term,
            applied_index: summary.applied,
        }
    }
}

/// The state of the metadata nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MetadataStatus {
    /// The total number of metadata nodes.
    pub nodes: u32,
    /// Number of nodes that respond to the leader.
    pub responding: u32,
    /// The names of the nodes that do not respond to the leader.
    pub not_responding: Vec<String>,
    /// The nodes that do not count towards a majority until they have received more of the log.
    pub catching_up: Vec<String>,
    /// The nodes whose metadata has diverged, because of a bug or a defective machine.
    pub differing: Vec<String>,
}

impl From<&ClusterSummary> for MetadataStatus {
    fn from(summary: &ClusterSummary) -> MetadataStatus {
        // Returns the names of the unhealthy metadata nodes that match a predicate.
        let names = |is_listed: fn(&MetadataNodeInfo) -> bool| -> Vec<String> {
            let nodes = summary.metadata_troubled.iter().filter(|node| is_listed(node));
            nodes.map(|node| NodeName::metadata(node.address.node).to_string()).collect()
        };

        MetadataStatus {
            nodes: summary.metadata_nodes,
            responding: summary.metadata_responding,
            not_responding: names(|node| !node.responds()),
            catching_up: names(MetadataNodeInfo::is_catching_up),
            differing: names(|node| node.differs),
        }
    }
}

/// The state of the storage nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StorageStatus {
    /// The total number of storage nodes.
    pub nodes: u32,
    /// Number of nodes that send heartbeats.
    pub alive: u32,
    /// Number of nodes that missed recent heartbeats, and get no new work.
    pub suspect: u32,
    /// Number of nodes that were declared dead. Their replicas no longer count.
    pub dead: u32,
    /// The nodes that have a problem. The list may be truncated.
    pub unhealthy: Vec<UnhealthyNodeReport>,
    /// Number of nodes with a problem that `unhealthy` omits.
    pub unhealthy_omitted: u32,
}

impl From<&ClusterSummary> for StorageStatus {
    fn from(summary: &ClusterSummary) -> StorageStatus {
        let unhealthy = summary
            .storage_troubled
            .iter()
            .map(|node| UnhealthyNodeReport::new(node, summary.cluster_time));

        StorageStatus {
            nodes: summary.storage_nodes,
            alive: summary.storage_alive,
            suspect: summary.storage_suspect,
            dead: summary.storage_dead,
            unhealthy: unhealthy.collect(),
            unhealthy_omitted: summary.storage_troubled_more,
        }
    }
}

/// A storage node that has a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UnhealthyNodeReport {
    /// The name of the node.
    pub name: String,
    /// Where the node listens.
    pub address: SocketAddr,
    /// `unknown`, `alive`, `suspect` (gets no new work) or `dead` (its replicas do not count).
    pub state: String,
    /// Time since the state changed.
    pub state_for_ms: Option<u64>,
    /// The evidence for the state, as text.
    pub cause: Option<String>,
    /// Time since the last heartbeat.
    pub last_contact_ms: Option<u64>,
    /// `active`, `maintenance` or `draining`.
    pub mode: String,
    /// True if the node refuses new chunks because its disk is full or failed.
    pub read_only: bool,
    /// True if several other nodes report the node as slow. It gets less work.
    pub slow: bool,
    /// True if the node sends heartbeats, but other storage nodes cannot reach it.
    pub unreachable: bool,
}

impl UnhealthyNodeReport {
    /// Describes a node at the time `now`.
    #[must_use]
    pub fn new(node: &UnhealthyNode, now: ClusterTime) -> UnhealthyNodeReport {
        UnhealthyNodeReport {
            name: NodeName::storage(node.address.node).to_string(),
            address: node.address.address,
            state: node.health.to_string(),
            state_for_ms: node.changed.map(|change| whole_milliseconds(now.since(change.at))),
            cause: node.changed.map(|change| change.cause.to_string()),
            last_contact_ms: node.silent_ms,
            mode: node.mode.to_string(),
            read_only: node.refuses_chunks,
            slow: node.slow,
            unreachable: node.unreachable.is_some(),
        }
    }
}

/// The backups of the metadata that storage nodes keep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BackupStatus {
    /// Number of storage nodes that have a recent backup.
    pub nodes: u32,
    /// The age of the latest backup.
    pub latest_age_ms: Option<u64>,
}

/// The space for files with the default replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SpaceStatus {
    /// The used and the free space.
    pub total_bytes: u64,
    /// The free space.
    pub free_bytes: u64,
    /// The disk space that cannot be used, because the nodes in `limited_by` fill up first.
    pub stranded_bytes: u64,
    /// The storage nodes that will fill up first.
    pub limited_by: Vec<String>,
}

impl From<&UsableSpace> for SpaceStatus {
    fn from(usable: &UsableSpace) -> SpaceStatus {
        SpaceStatus {
            total_bytes: usable.total_bytes,
            free_bytes: usable.free_bytes,
            stranded_bytes: usable.stranded_bytes,
            limited_by: usable
                .limited_by
                .iter()
                .map(|node| NodeName::storage(*node).to_string())
                .collect(),
        }
    }
}

/// The numbers of failure domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DomainCounts {
    /// Number of zones.
    pub zones: usize,
    /// Number of racks.
    pub racks: usize,
    /// Number of hosts.
    pub hosts: usize,
}

/// The progress of rebalancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BalanceStatus {
    /// `checking`, `moving`, `balanced` or `off`.
    pub state: &'static str,
    /// Number of replicas that were moved.
    pub moves: u64,
    /// The total size of the moved replicas.
    pub bytes: u64,
    /// An estimate of the bytes that still have to move.
    pub left_bytes: Option<u64>,
    /// The estimated time until rebalancing finishes.
    pub eta_ms: Option<u64>,
}

impl From<BalanceSummary> for BalanceStatus {
    fn from(balance: BalanceSummary) -> BalanceStatus {
        BalanceStatus {
            state: balance.state.word(),
            moves: balance.moves,
            bytes: balance.bytes,
            left_bytes: None,
            eta_ms: None,
        }
    }
}

/// The progress of repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RepairStatus {
    /// Time since the leader last finished a search for missing replicas; null before the first.
    pub last_scan_ms: Option<u64>,
    /// Number of chunks with too few replicas.
    pub under_replicated_chunks: u64,
    /// Number of files with under-replicated chunks.
    pub under_replicated_files: u64,
    /// Number of chunks without a replica on a live node.
    pub unavailable_chunks: u64,
    /// Number of files with unavailable chunks.
    pub unavailable_files: u64,
    /// Number of replicas to make.
    pub missing_copies: u64,
    /// The total size of the missing replicas.
    pub missing_bytes: u64,
    /// True if more replicas are missing than the leader tracks. The counts are then too low.
    pub truncated: bool,
    /// Number of replicas that are being made.
    pub copies_in_progress: u64,
    /// Number of replicas that were made since the leader was elected.
    pub copies_made: u64,
    /// Number of attempts to make a replica that failed since the leader was elected.
    pub copies_failed: u64,
    /// The estimated time until no replica is missing.
    pub eta_ms: Option<u64>,
    /// The chunks that cannot be repaired now.
    pub waiting: Vec<WaitingChunks>,
}

impl From<&RepairSummary> for RepairStatus {
    /// Converts the leader's repair counters to their names in the JSON report.
    fn from(repair: &RepairSummary) -> RepairStatus {
        let waiting = repair.held_back.iter();
        let waiting = waiting
            .map(|(reason, chunks)| WaitingChunks { reason: reason.to_string(), chunks: *chunks });

        RepairStatus {
            last_scan_ms: repair.swept.map(whole_milliseconds),
            under_replicated_chunks: repair.chunks_below,
            under_replicated_files: repair.files_below,
            unavailable_chunks: repair.chunks_unavailable,
            unavailable_files: repair.files_unavailable,
            missing_copies: repair.copies_missing,
            missing_bytes: repair.bytes_missing,
            truncated: repair.more,
            copies_in_progress: repair.copies_under_way,
            copies_made: repair.copies_made,
            copies_failed: repair.orders_failed,
            eta_ms: repair.eta.map(whole_milliseconds),
            waiting: waiting.collect(),
        }
    }
}

/// The chunks whose repair waits for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct WaitingChunks {
    /// The reason, as text.
    pub reason: String,
    /// Number of chunks.
    pub chunks: u64,
}
