//! Derives problems from the leader's view of the cluster.

use super::locator::Locator;
use super::majority::Majority;
use crate::limit::{REPLICATION_MAX, REVOCATIONS_MAX, SESSIONS_MAX, TROUBLED_NODES_MAX};
use crate::placement::capacity::StorageLoad;
use crate::placement::quorum::{Topology, WriteQuorum};
use crate::settings::{ClusterSettings, write_quorum};
use crate::types::id::{NodeId, NodeName};
use crate::types::time::WallTime;
use crate::types::unit::ByteCount;
use crate::wire::metadata::{
    AdmissionWaits, ClusterSummary, Health, IssuerInfo, MetadataNodeInfo, NodeMode, UnhealthyNode,
};
use crate::wire::problem::{Problem, ProblemKind};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// Number of metadata nodes, and of storage hosts, needed to survive losing a machine.
pub const MACHINES_MIN: u64 = 3;
/// Certificates that expire within this time are reported.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
/// Space counts as low when less than this percentage of the usable space is free.
pub const SPACE_LOW_PERCENT: u64 = 15;
/// Time allowed for a metadata backup to finish, in milliseconds.
///
/// A cluster that is younger than this needs no backup yet.
const BACKUP_LATE_MS: u64 = 2 * 60 * 1000;

/// Returns true if a backup of this age is recent: at most one later backup was missed.
#[must_use]
pub fn is_backup_recent(age_ms: u64, settings: &ClusterSettings) -> bool {
    age_ms < settings.backup_interval_ms.saturating_mul(2).saturating_add(BACKUP_LATE_MS)
}

/// Returns a problem that lists the first few `nodes`, or `None` if there are none.
fn problem_with_nodes(
    nodes: impl Iterator<Item = NodeId>,
    problem: fn(Vec<NodeId>) -> Problem,
) -> Option<Problem> {
    let nodes: Vec<NodeId> = nodes.take(TROUBLED_NODES_MAX).collect();
    if nodes.is_empty() { None } else { Some(problem(nodes)) }
}

/// Returns a problem with this count, or `None` if the count is zero.
fn problem_with_count(number: u64, problem: fn(u64) -> Problem) -> Option<Problem> {
    (number > 0).then(|| problem(number))
}

/// A live storage node, with its last report about its disk.
#[derive(Clone, Copy, Debug)]
pub struct LiveDisk {
    /// The node's id.
    pub node: NodeId,
    /// The node's mode, such as active or draining.
    pub mode: NodeMode,
    /// The load from the node's last heartbeat.
    pub load: StorageLoad,
}

/// Returns the problems that live storage nodes report about their disks.
#[must_use]
pub fn disk_problems(disks: &[LiveDisk]) -> Vec<Problem> {
    // `check` builds one problem that lists all affected nodes, if there are any.
    let check = |is_affected: fn(&LiveDisk) -> bool, problem| {
        problem_with_nodes(
            disks.iter().filter(|disk| is_affected(disk)).map(|disk| disk.node),
            problem,
        )
    };

    let problems = [
        check(|disk| disk.load.disk_hangs, Problem::StorageDisksHang),
        check(|disk| disk.load.is_waiting_for_key, Problem::StorageNodesAwaitKey),
        check(|disk| disk.mode.stays() && disk.load.is_full(), Problem::StorageDisksFull),
        check(|disk| disk.load.lacks_space_for_backup, Problem::NoSpaceForBackup),
        check(|disk| disk.load.disk_errors > 0, Problem::StorageDiskErrors),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problems of the metadata nodes as a group.
///
/// `full_members` have nearly full disks. `removed` are former members that the cluster is still
/// expected to replace.
#[must_use]
pub fn member_problems(
    members: &[MetadataNodeInfo],
    full_members: &[NodeId],
    removed: &[NodeId],
    locator: &Locator<'_>,
) -> Vec<Problem> {
    let all_members: BTreeSet<NodeId> =
        members.iter().map(|member| member.address.node).chain(removed.iter().copied()).collect();
    let has_shrunk = all_members.len() as u64 >= MACHINES_MIN;

    let problems = [
        problem_with_nodes(full_members.iter().copied(), Problem::MetadataDisksFull),
        // With too few members, any failure loses the majority. With enough, check whether one host
        // runs too many of them.
        match members.len() as u64 {
            // A notice would let the removal of a dead member improve the verdict.
            ..MACHINES_MIN if has_shrunk => members
                .first()
                .map(|member| Problem::MajorityOnOneHost(locator.member(member).location.host)),
            count @ ..MACHINES_MIN => Some(Problem::FewMetadataNodes(count)),
            MACHINES_MIN.. => indispensable_host(members, locator).map(Problem::MajorityOnOneHost),
        },
    ];
    problems.into_iter().flatten().collect()
}

/// Returns a host whose failure would cost the metadata nodes their majority.
///
/// Returns `None` if there are too few hosts to avoid that, or if a metadata node is degraded,
/// which is reported separately.
fn indispensable_host(members: &[MetadataNodeInfo], locator: &Locator<'_>) -> Option<String> {
    let member_hosts: Vec<(NodeId, String)> = members
        .iter()
        .map(|member| (member.address.node, locator.member(member).location.host))
        .collect();
    let keeps_majority_without = |failed_host: &String| {
        let is_offline = |node: NodeId| {
            member_hosts.iter().any(|(member, host)| *member == node && host == failed_host)
        };
        Majority::without(members, is_offline).holds()
    };
    let critical_host =
        member_hosts.iter().map(|(_, host)| host).find(|host| !keeps_majority_without(host))?;

    // Count all hosts in the cluster, to see whether the metadata nodes could be spread better.
    let storage_addresses: BTreeSet<IpAddr> =
        locator.0.iter().map(|(address, _)| *address).collect();
    let storage_hosts = storage_addresses
        .into_iter()
        .map(|address| locator.locate(None, None, address).location.host);
    let all_hosts: BTreeSet<String> =
        member_hosts.iter().map(|(_, host)| host.clone()).chain(storage_hosts).collect();
    let has_enough_hosts = all_hosts.len() as u64 >= MACHINES_MIN;
    if !has_enough_hosts || !members.iter().all(MetadataNodeInfo::can_commit) {
        return None;
    }

    Some(critical_host.clone())
}

/// Returns the problems of a cluster that machines join by invitation.
///
/// Reports too few machines, a certificate signing key (issuer) that a removed node still knows,
/// and a lost signing key.
pub fn joining_problems(
    issuers: &[IssuerInfo],
    can_sign: bool,
    metadata_nodes: u64,
    storage_hosts: u64,
) -> Vec<Problem> {
    // A cluster without issuers does not use invitations.
    if issuers.is_empty() {
        return Vec::new();
    }

    let is_incomplete = metadata_nodes.min(storage_hosts) < MACHINES_MIN;
    let problems = [
        is_incomplete.then_some(Problem::Incomplete { metadata_nodes, storage_hosts }),
        issuers.iter().find_map(|issuer| issuer.known_to).map(Problem::IssuerExposed),
        (!can_sign).then_some(Problem::IssuerLost),
    ];
    problems.into_iter().flatten().collect()
}

/// Reports why clients are still refused after a metadata recovery.
///
/// `waits.lists` are the storage nodes that have not returned their revocation lists yet.
/// `waits.keys` counts the keys that wait for an administrator to admit them.
pub fn admission_problems(waits: AdmissionWaits) -> Vec<Problem> {
    let problems = [
        problem_with_nodes(waits.lists.into_iter(), Problem::RevocationsAwaited),
        problem_with_count(waits.keys.into(), Problem::KeysWaiting),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problems that make acknowledged writes less durable.
///
/// `quorum` is the default write quorum, and `hosts` is the number of hosts with storage nodes.
pub fn write_problems(
    settings: &ClusterSettings,
    quorum: WriteQuorum,
    hosts: usize,
) -> Vec<Problem> {
    // Check whether the operator lowered the number of failure domains that a write must reach.
    let is_lowered = settings.write_domains_max < write_quorum(REPLICATION_MAX).into();

    // With fewer hosts than the quorum has replicas, some of those replicas must share a host.
    let has_few_hosts = (1..quorum.copies.into()).contains(&hosts);

    let problems = [
        has_few_hosts.then_some(Problem::FewHosts(hosts as u64)),
        is_lowered.then_some(Problem::WriteDomainsLowered(settings.write_domains_max)),
    ];
    problems.into_iter().flatten().collect()
}

/// Reports a full revocation list, and sessions that have reached 90% of their limit.
pub fn limit_problems(revocations: u64, sessions: u64) -> Vec<Problem> {
    let problems = [
        (revocations >= REVOCATIONS_MAX).then_some(Problem::RevocationsFull),
        (sessions >= SESSIONS_MAX / 10 * 9).then_some(Problem::SessionsNearlyFull(sessions)),
    ];
    problems.into_iter().flatten().collect()
}

/// Reports certificates that expire within [`EXPIRY_WARNING`].
///
/// Checks the authority's certificate, and the node certificate that expires first.
pub fn certificate_problems(
    authority: WallTime,
    nodes: impl IntoIterator<Item = (NodeName, WallTime)>,
    now: WallTime,
) -> Vec<Problem> {
    let is_soon =
        |expires: WallTime| Duration::from_millis(expires.0.saturating_sub(now.0)) < EXPIRY_WARNING;
    let first_to_expire = nodes.into_iter().min_by_key(|(node, expires)| (*expires, *node));

    let mut problems = Vec::new();
    if is_soon(authority) {
        problems.push(Problem::AuthorityExpires(authority));
    }
    if let Some((node, expires)) = first_to_expire
        && is_soon(expires)
    {
        problems.push(Problem::CertificateExpires(node, expires));
    }
    problems
}

impl ClusterSummary {
    /// Adds the problems that follow from the summary's other fields, and sorts worst first.
    #[must_use]
    pub fn diagnosed(mut self, topology: Topology) -> ClusterSummary {
        let fault_problem = |node: &MetadataNodeInfo| {
            Some(Problem::MetadataNodeFaulty(node.address.node, node.fault?))
        };
        self.problems.extend(self.metadata_troubled.iter().filter_map(fault_problem));

        // Skip these checks if the metadata is outdated: it refuses all storage nodes, so they only
        // seem dead.
        if !self.has(ProblemKind::MetadataOutdated) {
            self.problems.extend(self.copy_problems(topology));
            self.problems.extend(self.node_problems());
            self.problems.extend(self.space_problems());
        }

        // `Incomplete` already reports the number of metadata nodes.
        if self.has(ProblemKind::Incomplete) {
            self.problems.retain(|problem| problem.kind() != ProblemKind::FewMetadataNodes);
        }
        self.problems.sort_by_key(|problem| Reverse(problem.severity()));
        self
    }

    /// Returns the storage nodes that should be in service but are not.
    ///
    /// Omits nodes that are merely full, and nodes whose state another problem explains.
    pub fn degraded_storage(&self) -> impl Iterator<Item = &UnhealthyNode> {
        let is_full = |node: NodeId| {
            self.problems
                .iter()
                .any(|problem| matches!(problem, Problem::StorageDisksFull(full) if full.contains(&node)))
        };

        let degraded =
            self.storage_troubled.iter().filter(|node| node.is_degraded() && !node.is_explained);
        // A full node is still listed if it is also unreachable.
        degraded.filter(move |node| node.unreachable.is_some() || !is_full(node.address.node))
    }

    /// Returns the metadata nodes that do not count towards a majority.
    ///
    /// Omits nodes whose whole host is reported as down.
    pub fn degraded_members(&self) -> impl Iterator<Item = &MetadataNodeInfo> {
        let is_explained = |node: NodeId| {
            self.problems
                .iter()
                .any(|problem| matches!(problem, Problem::HostDown(outage) if outage.members.contains(&node)))
        };

        self.metadata_troubled
            .iter()
            .filter(move |node| !node.can_commit() && !is_explained(node.address.node))
    }

    /// Returns the problems of chunk replication and repair.
    fn copy_problems(&self, topology: Topology) -> Vec<Problem> {
        let repair = &self.repair;
        // `lacking` counts the under-replicated chunks by their number of live replicas. One
        // replica is no emergency only if the cluster has never had a disk for a second.
        let last_replica_chunks =
            if topology == Topology::OneDisk { 0 } else { repair.lacking.0[1] };
        let under_replicated_chunks =
            repair.chunks_below.saturating_sub(repair.chunks_unavailable + last_replica_chunks);

        // `held_back` has the reasons why copies are waiting. If no chunk needs repair, those
        // copies must belong to a drain.
        let only_drains_wait = repair.chunks_below == 0 && !self.has(ProblemKind::ChunksOnOneHost);
        let stuck_reason = repair
            .held_back
            .keys()
            .find(|reason| reason.problems().contains(&ProblemKind::DrainStuck));
        let is_draining = self.storage_troubled.iter().any(|node| node.mode == NodeMode::Draining);
        let stuck_drain =
            if only_drains_wait && is_draining { stuck_reason.copied() } else { None };

        let problems = [
            // `swept` is set once the leader has finished its search for missing replicas.
            (repair.swept.is_none() && !self.has(ProblemKind::CopiesUnchecked))
                .then_some(Problem::CopiesUnchecked),
            problem_with_count(repair.chunks_unavailable, Problem::ChunksUnavailable),
            problem_with_count(last_replica_chunks, Problem::ChunksWithLastCopy),
            problem_with_count(under_replicated_chunks, Problem::ChunksUnderReplicated),
            stuck_drain.map(Problem::DrainStuck),
            problem_with_count(repair.unindexed_groups, Problem::RepairIndexIncomplete),
        ];
        problems.into_iter().flatten().collect()
    }

    /// Reports degraded or diverged metadata nodes, and degraded, draining or slow storage nodes.
    fn node_problems(&self) -> Vec<Problem> {
        let diverged_members =
            self.metadata_troubled.iter().filter(|node| node.differs).count() as u64;
        let storage_nodes = |is_affected: fn(&UnhealthyNode) -> bool| {
            self.storage_troubled
                .iter()
                .filter(move |node| is_affected(node))
                .map(|node| node.address.node)
        };

        let problems = [
            problem_with_count(
                self.degraded_members().count() as u64,
                Problem::MetadataNodesDegraded,
            ),
            problem_with_count(diverged_members, Problem::MetadataNodesDiverged),
            problem_with_count(
                self.degraded_storage().count() as u64,
                Problem::StorageNodesDegraded,
            ),
            problem_with_nodes(
                storage_nodes(|node| node.mode == NodeMode::Draining),
                Problem::StorageNodesDraining,
            ),
            problem_with_nodes(storage_nodes(|node| node.slow), Problem::StorageNodesSlow),
        ];
        problems.into_iter().flatten().collect()
    }

    /// Returns the problems of backups and disk space.
    fn space_problems(&self) -> Vec<Problem> {
        let is_new_cluster = self.backup_age_ms.is_none() && self.cluster_time.0 < BACKUP_LATE_MS;
        // Storage nodes hold the metadata backups, so report a missing backup only if some are
        // alive.
        let lacks_backup = self.backups == 0
            && self.storage_alive > 0
            && !is_new_cluster
            && !self.has(ProblemKind::NoRecentBackup);

        let free_bytes = u128::from(self.usable.free_bytes);
        let total_bytes = u128::from(self.usable.total_bytes);
        // A new leader does not know the space of the nodes that have not reported yet.
        let is_known = self.storage_troubled.iter().all(|node| node.health != Health::Unknown);
        // Without a write quorum nothing fits, but deleting files would not help.
        let is_low = free_bytes * 100 < total_bytes * u128::from(SPACE_LOW_PERCENT)
            && is_known
            && !self.has(ProblemKind::StorageDisksFull)
            && !self.has(ProblemKind::UploadsRefused);

        let problems = [
            lacks_backup.then_some(Problem::NoRecentBackup),
            is_low.then_some(Problem::SpaceLow),
            problem_with_count(self.unknown_bytes, |bytes| {
                Problem::UnknownChunks(ByteCount(bytes))
            }),
        ];
        problems.into_iter().flatten().collect()
    }
}
