//! Everything that can be wrong with a cluster, as one list of typed problems.
//!
//! The leader puts the list into its [`ClusterSummary`]. `status`, the metrics and the alarms all show this list, so they
//! cannot disagree. A cluster is healthy only if the leader has looked at everything and has found nothing that needs an
//! operator: what it has not checked yet is a problem too.

use crate::id::{NodeId, NodeName};
use crate::limit::{REPLICATION_MAX, TROUBLED_NODES_MAX};
use crate::placement::{self, PlacementCandidate};
use crate::quorum::WriteQuorum;
use crate::refusal::Refusal;
use crate::settings::{ClusterSettings, write_quorum};
use crate::unit::ByteCount;
use crate::wire::metadata::{ClusterSummary, IssuerInfo, MemberFault, MetadataNodeInfo, StorageLoad};
use serde::{Deserialize, Serialize};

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

/// One thing that is wrong with the cluster. The client library has the words, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// This node has seen committed changes that the metadata lacks. The metadata is stopped.
    MetadataOutdated(NodeName),
    /// This many storage nodes refuse the metadata, because they know a recovery with a higher number.
    HistoryRefused(u64),
    /// Storage nodes keep this many bytes of files that a recovery has lost.
    UnknownChunks(ByteCount),
    /// The leader has not finished its search for missing copies.
    CopiesUnchecked,
    /// This many chunks have no usable copy.
    ChunksUnavailable(u64),
    /// The disks of these storage nodes do not respond.
    StorageDisksHang(Vec<NodeId>),
    /// These storage nodes should keep backups of the metadata, but have no room for the next one.
    NoRoomForBackup(Vec<NodeId>),
    /// This many chunks have one live copy, and should have more.
    ChunksWithLastCopy(u64),
    /// This many chunks have too few copies, but at least two.
    ChunksUnderReplicated(u64),
    /// This many metadata nodes do not respond or have no vote.
    MetadataNodesDegraded(u64),
    /// This many metadata nodes have other metadata than the rest.
    MetadataNodesDiverged(u64),
    /// This metadata node runs, but has a fault.
    MetadataNodeFaulty(NodeId, MemberFault),
    /// This many active storage nodes are silent, unreachable or read-only.
    StorageNodesDegraded(u64),
    /// Uploads with the default number of copies cannot be acknowledged now, for this reason.
    UploadsRefused(Refusal),
    /// The storage nodes are on this many hosts, which is less than the write quorum.
    FewHosts(u64),
    /// The setting `write_domains_max` has this value, which weakens acknowledgements.
    WriteDomainsLowered(u64),
    /// The cluster has fewer than [`MACHINES_MIN`] metadata nodes or hosts with storage nodes.
    Incomplete {
        /// Number of metadata nodes.
        metadata_nodes: u64,
        /// Number of hosts with storage nodes.
        storage_hosts: u64,
    },
    /// This metadata node was removed, and knows a key with which certificates of the cluster can be signed.
    IssuerExposed(NodeId),
    /// A recovery has lost the key with which the cluster signs certificates.
    IssuerLost,
    /// These storage nodes have joined after the restored backup, so their certificates cannot be renewed.
    KeysUnknown(Vec<NodeId>),
}

/// With this many metadata nodes and hosts with storage nodes, a cluster works without any one machine.
pub const MACHINES_MIN: u64 = 3;

impl Problem {
    /// Returns the problems that live storage nodes report about their disks. Each names at most [`TROUBLED_NODES_MAX`] nodes.
    pub fn of_disks(loads: impl Iterator<Item = (NodeId, StorageLoad)> + Clone) -> impl Iterator<Item = Problem> {
        let found = |is: fn(&StorageLoad) -> bool, problem: fn(Vec<NodeId>) -> Problem| {
            let nodes = loads.clone().filter(|(_, load)| is(load)).map(|(node, _)| node);
            Some(nodes.take(TROUBLED_NODES_MAX).collect::<Vec<_>>()).filter(|nodes| !nodes.is_empty()).map(problem)
        };
        let hanging = found(|load| load.disk_hangs, Problem::StorageDisksHang);
        hanging.into_iter().chain(found(|load| load.lacks_room_for_backup, Problem::NoRoomForBackup))
    }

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
            Problem::MetadataOutdated(_) => ("metadata_outdated", Severity::Critical),
            Problem::HistoryRefused(_) => ("history_refused", Severity::Critical),
            Problem::UnknownChunks(_) => ("unknown_chunks", Severity::Notice),
            Problem::CopiesUnchecked => ("copies_unchecked", Severity::Unknown),
            Problem::ChunksUnavailable(_) => ("chunks_unavailable", Severity::Critical),
            Problem::StorageDisksHang(_) => ("storage_disks_hang", Severity::Warning),
            Problem::NoRoomForBackup(_) => ("no_room_for_backup", Severity::Warning),
            Problem::ChunksWithLastCopy(_) => ("chunks_with_last_copy", Severity::Critical),
            Problem::ChunksUnderReplicated(_) => ("chunks_under_replicated", Severity::Warning),
            Problem::MetadataNodesDegraded(_) => ("metadata_nodes_degraded", Severity::Warning),
            Problem::MetadataNodesDiverged(_) => ("metadata_nodes_diverged", Severity::Critical),
            Problem::MetadataNodeFaulty(_, fault) => match fault {
                MemberFault::DiskHangs => ("metadata_disk_hangs", Severity::Warning),
                MemberFault::Stalled => ("metadata_node_stalled", Severity::Warning),
                MemberFault::HasLostEntries => ("metadata_entries_lost", Severity::Critical),
                MemberFault::RunsTwice(_) => ("metadata_node_runs_twice", Severity::Warning),
            },
            Problem::StorageNodesDegraded(_) => ("storage_nodes_degraded", Severity::Warning),
            Problem::UploadsRefused(_) => ("uploads_refused", Severity::Critical),
            Problem::FewHosts(_) => ("few_hosts", Severity::Notice),
            Problem::WriteDomainsLowered(_) => ("write_domains_lowered", Severity::Warning),
            Problem::Incomplete { .. } => ("incomplete", Severity::Notice),
            Problem::IssuerExposed(_) => ("issuer_exposed", Severity::Warning),
            Problem::IssuerLost => ("issuer_lost", Severity::Warning),
            Problem::KeysUnknown(_) => ("keys_unknown", Severity::Warning),
        }
    }
}

/// Returns the problems of a cluster that machines join by invitation. Other clusters have no `issuers`.
pub fn joining_problems(
    issuers: &[IssuerInfo],
    can_sign: bool,
    metadata_nodes: u64,
    storage_hosts: u64,
) -> Vec<Problem> {
    let is_incomplete = metadata_nodes.min(storage_hosts) < MACHINES_MIN;
    let problems = [
        is_incomplete.then_some(Problem::Incomplete { metadata_nodes, storage_hosts }),
        issuers.iter().find_map(|issuer| issuer.known_to).map(Problem::IssuerExposed),
        (!can_sign).then_some(Problem::IssuerLost),
    ];
    problems.into_iter().flatten().filter(|_| !issuers.is_empty()).collect()
}

/// Returns the problems of acknowledgements, which need `quorum` by default. `hosts` is the number of hosts of all storage nodes, and
/// `candidates` are the nodes that accept chunks now.
pub fn write_problems(
    settings: &ClusterSettings,
    quorum: WriteQuorum,
    hosts: usize,
    candidates: &[PlacementCandidate],
) -> impl Iterator<Item = Problem> + use<> {
    let is_lowered = settings.write_domains_max < write_quorum(REPLICATION_MAX).into();
    let problems = [
        placement::check(candidates, quorum).err().map(Problem::UploadsRefused),
        (1..quorum.copies.into()).contains(&hosts).then_some(Problem::FewHosts(hosts as u64)),
        is_lowered.then_some(Problem::WriteDomainsLowered(settings.write_domains_max)),
    ];
    problems.into_iter().flatten()
}

impl ClusterSummary {
    /// Adds the problems that follow from the other fields of the summary, and puts the worst problems first.
    #[must_use]
    pub fn diagnosed(mut self) -> ClusterSummary {
        let faulty = |node: &MetadataNodeInfo| Some(Problem::MetadataNodeFaulty(node.address.node, node.fault?));
        self.problems.extend(self.metadata_troubled.iter().filter_map(faulty));
        // Old metadata refuses all storage nodes. That they seem dead is no problem of its own.
        if !self.problems.iter().any(|problem| matches!(problem, Problem::MetadataOutdated(_))) {
            self.problems.extend(self.counted_problems());
        }
        self.problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity()));
        self
    }

    fn counted_problems(&self) -> Vec<Problem> {
        let (repair, metadata) = (&self.repair, &self.metadata_troubled);
        let diverged = metadata.iter().filter(|node| node.differs).count() as u64;
        let degraded = metadata.iter().filter(|node| node.is_degraded()).count() as u64;
        let storage = self.storage_troubled.iter().filter(|node| node.is_degraded()).count() as u64;
        let last_copies = repair.lacking.0[1];
        let below = repair.chunks_below.saturating_sub(repair.chunks_unavailable + last_copies);
        let counted = |number: u64, problem: fn(u64) -> Problem| (number > 0).then(|| problem(number));
        let found = [
            counted(self.unknown_bytes, |bytes| Problem::UnknownChunks(ByteCount(bytes))),
            repair.swept.is_none().then_some(Problem::CopiesUnchecked),
            counted(repair.chunks_unavailable, Problem::ChunksUnavailable),
            counted(last_copies, Problem::ChunksWithLastCopy),
            counted(below, Problem::ChunksUnderReplicated),
            counted(degraded, Problem::MetadataNodesDegraded),
            counted(diverged, Problem::MetadataNodesDiverged),
            counted(storage, Problem::StorageNodesDegraded),
        ];
        found.into_iter().flatten().collect()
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
