//! Finds problems in what the leader knows about the cluster.

use super::majority::{Majority, host_at, member_host};
use super::{Problem, ProblemKind};
use crate::id::{NodeId, NodeName};
use crate::limit::{REPLICATION_MAX, REVOCATIONS_MAX, SESSIONS_MAX, TROUBLED_NODES_MAX};
use crate::quorum::WriteQuorum;
use crate::settings::{ClusterSettings, write_quorum};
use crate::time::WallTime;
use crate::unit::ByteCount;
use crate::wire::metadata::{
    AdmissionWaits, ClusterSummary, IssuerInfo, MetadataNodeInfo, NodeMode, StorageLoad, UnhealthyNode,
};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// With this many metadata nodes and hosts with storage nodes, a cluster works without any one machine.
pub const MACHINES_MIN: u64 = 3;
/// Certificates that expire within this time are reported.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
/// With less than this part of the usable space free, in percent, space is low.
pub const SPACE_LOW_PERCENT: u64 = 15;
/// The time that a backup of the metadata may take, in milliseconds. A cluster that is younger needs none yet.
const BACKUP_LATE_MS: u64 = 2 * 60 * 1000;
/// A metadata node that lacks more log entries than this is behind.
const LAG_ENTRIES_MAX: u64 = 10_000;

/// Returns true if a backup of this age is recent, so that at most one after it was missed.
#[must_use]
pub fn is_backup_recent(age_ms: u64, settings: &ClusterSettings) -> bool {
    age_ms < settings.backup_interval_ms.saturating_mul(2).saturating_add(BACKUP_LATE_MS)
}

/// Returns a problem that names the first of these nodes, unless there are none.
fn naming(nodes: impl Iterator<Item = NodeId>, problem: fn(Vec<NodeId>) -> Problem) -> Option<Problem> {
    Some(nodes.take(TROUBLED_NODES_MAX).collect::<Vec<_>>()).filter(|nodes| !nodes.is_empty()).map(problem)
}

fn counting(number: u64, problem: fn(u64) -> Problem) -> Option<Problem> {
    (number > 0).then(|| problem(number))
}

/// Returns the problems that live storage nodes report about their disks.
#[must_use]
pub fn disk_problems(nodes: &[(NodeId, NodeMode, StorageLoad)]) -> Vec<Problem> {
    let found = |is: fn(NodeMode, &StorageLoad) -> bool, problem| {
        naming(nodes.iter().filter(|(_, mode, load)| is(*mode, load)).map(|(node, ..)| *node), problem)
    };
    let problems = [
        found(|_, load| load.disk_hangs, Problem::StorageDisksHang),
        found(|mode, load| mode.stays() && load.is_full(), Problem::StorageDisksFull),
        found(|_, load| load.lacks_space_for_backup, Problem::NoSpaceForBackup),
        found(|_, load| load.disk_errors > 0, Problem::StorageDiskErrors),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problems of the metadata nodes as a whole. The disks of those in `full` are nearly full, and the leader has applied
/// the entry `applied`. `storage` has the address and the host of each storage node.
#[must_use]
pub fn member_problems(
    members: &[MetadataNodeInfo],
    full: &[NodeId],
    applied: u64,
    storage: &[(IpAddr, &str)],
) -> Vec<Problem> {
    let is_behind = |member: &&MetadataNodeInfo| {
        let lag = member.matched.map(|matched| applied.saturating_sub(matched));
        !member.leads && !member.is_degraded() && lag > Some(LAG_ENTRIES_MAX)
    };
    let problems = [
        naming(full.iter().copied(), Problem::MetadataDisksFull),
        naming(members.iter().filter(is_behind).map(|member| member.address.node), Problem::MetadataNodesBehind),
        match members.len() as u64 {
            few @ ..MACHINES_MIN => Some(Problem::FewMetadataNodes(few)),
            MACHINES_MIN.. => indispensable_host(members, storage).map(Problem::MajorityOnOneHost),
        },
    ];
    problems.into_iter().flatten().collect()
}

/// Returns a host without which the metadata nodes have no majority, if there are enough hosts to avoid that.
/// Metadata nodes that do not work are reported separately.
fn indispensable_host(members: &[MetadataNodeInfo], storage: &[(IpAddr, &str)]) -> Option<String> {
    let hosts: Vec<_> =
        members.iter().map(|member| (member.address.node, member_host(member.address, storage))).collect();
    let on = |host: &String| -> Vec<NodeId> { hosts.iter().filter(|it| it.1 == *host).map(|it| it.0).collect() };
    let is_needed = |host: &&String| !Majority::without(members, |node| on(host).contains(&node)).holds();
    let needed = hosts.iter().map(|(_, host)| host).find(is_needed)?;
    let addresses: BTreeSet<IpAddr> = storage.iter().map(|(address, _)| *address).collect();
    let others = addresses.into_iter().map(|address| host_at(address, storage));
    let all: BTreeSet<String> = hosts.iter().map(|(_, host)| host.clone()).chain(others).collect();
    (all.len() as u64 >= MACHINES_MIN && !members.iter().any(MetadataNodeInfo::is_degraded)).then(|| needed.clone())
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

/// Returns the problems of a cluster that keeps clients waiting after a recovery.
pub fn admission_problems(waits: AdmissionWaits) -> Vec<Problem> {
    let problems = [
        naming(waits.lists.into_iter(), Problem::RevocationsAwaited),
        counting(waits.keys.into(), Problem::KeysWaiting),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problems that make acknowledged writes less durable.
/// Writes need `quorum` by default. `hosts` is the number of hosts of all storage nodes.
pub fn write_problems(settings: &ClusterSettings, quorum: WriteQuorum, hosts: usize) -> Vec<Problem> {
    let is_lowered = settings.write_domains_max < write_quorum(REPLICATION_MAX).into();
    let problems = [
        (1..quorum.copies.into()).contains(&hosts).then_some(Problem::FewHosts(hosts as u64)),
        is_lowered.then_some(Problem::WriteDomainsLowered(settings.write_domains_max)),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problems of a cluster with these numbers of revocations and sessions.
pub fn limit_problems(revocations: u64, sessions: u64) -> Vec<Problem> {
    let problems = [
        (revocations >= REVOCATIONS_MAX).then_some(Problem::RevocationsFull),
        (sessions >= SESSIONS_MAX / 10 * 9).then_some(Problem::SessionsNearlyFull(sessions)),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problems of certificates that expire within [`EXPIRY_WARNING`]: that of the authority, and the first of `nodes`.
pub fn certificate_problems(
    authority: WallTime,
    nodes: impl IntoIterator<Item = (NodeName, WallTime)>,
    now: WallTime,
) -> Vec<Problem> {
    let is_soon = |expires: WallTime| Duration::from_millis(expires.0.saturating_sub(now.0)) < EXPIRY_WARNING;
    let first = nodes.into_iter().min_by_key(|(node, expires)| (*expires, *node));
    let problems = [
        is_soon(authority).then_some(Problem::AuthorityExpires(authority)),
        first
            .filter(|(_, expires)| is_soon(*expires))
            .map(|(node, expires)| Problem::CertificateExpires(node, expires)),
    ];
    problems.into_iter().flatten().collect()
}

impl ClusterSummary {
    /// Adds the problems that follow from the other fields of the summary, and puts the worst problems first.
    #[must_use]
    pub fn diagnosed(mut self) -> ClusterSummary {
        let faulty = |node: &MetadataNodeInfo| Some(Problem::MetadataNodeFaulty(node.address.node, node.fault?));
        self.problems.extend(self.metadata_troubled.iter().filter_map(faulty));
        // Skip these checks if the metadata is outdated: it refuses all storage nodes, so they only seem dead.
        if !self.has(ProblemKind::MetadataOutdated) {
            self.problems.extend(self.copy_problems());
            self.problems.extend(self.node_problems());
            self.problems.extend(self.space_problems());
        }
        if self.has(ProblemKind::Incomplete) {
            self.problems.retain(|problem| problem.kind() != ProblemKind::FewMetadataNodes);
        }
        self.problems.sort_by_key(|problem| Reverse(problem.severity()));
        self
    }

    /// Returns the storage nodes that should be in service and are not, except those that are only full, or have another problem that says why.
    pub fn degraded_storage(&self) -> impl Iterator<Item = &UnhealthyNode> {
        let is_full = |node: NodeId| {
            self.problems
                .iter()
                .any(|problem| matches!(problem, Problem::StorageDisksFull(full) if full.contains(&node)))
        };
        let degraded = self.storage_troubled.iter().filter(|node| node.is_degraded() && !*node.is_explained);
        degraded.filter(move |node| node.unreachable.is_some() || !is_full(node.address.node))
    }

    /// Returns the metadata nodes that do not count towards a majority, except those of hosts that are down.
    pub fn degraded_members(&self) -> impl Iterator<Item = &MetadataNodeInfo> {
        let is_explained = |node: NodeId| {
            self.problems
                .iter()
                .any(|problem| matches!(problem, Problem::HostDown(outage) if outage.members.contains(&node)))
        };
        self.metadata_troubled.iter().filter(move |node| node.is_degraded() && !is_explained(node.address.node))
    }

    fn copy_problems(&self) -> Vec<Problem> {
        let repair = &self.repair;
        let last_copies = repair.lacking.0[1];
        let below = repair.chunks_below.saturating_sub(repair.chunks_unavailable + last_copies);
        // If no chunk lacks copies or shares a host, only those of draining nodes can wait.
        let only_drains = repair.chunks_below == 0 && !self.has(ProblemKind::ChunksOnOneHost);
        let stuck = repair.held_back.keys().find(|reason| reason.problems().contains(&ProblemKind::DrainStuck));
        let is_draining = self.storage_troubled.iter().any(|node| node.mode == NodeMode::Draining);
        let found = [
            (repair.swept.is_none() && !self.has(ProblemKind::CopiesUnchecked)).then_some(Problem::CopiesUnchecked),
            counting(repair.chunks_unavailable, Problem::ChunksUnavailable),
            counting(last_copies, Problem::ChunksWithLastCopy),
            counting(below, Problem::ChunksUnderReplicated),
            stuck.filter(|_| only_drains && is_draining).copied().map(Problem::DrainStuck),
            counting(repair.unindexed_groups, Problem::RepairIndexIncomplete),
        ];
        found.into_iter().flatten().collect()
    }

    fn node_problems(&self) -> Vec<Problem> {
        let members =
            |is: fn(&MetadataNodeInfo) -> bool| self.metadata_troubled.iter().filter(|it| is(it)).count() as u64;
        let storage = |is: fn(&UnhealthyNode) -> bool| {
            self.storage_troubled.iter().filter(move |node| is(node)).map(|node| node.address.node)
        };
        let found = [
            counting(self.degraded_members().count() as u64, Problem::MetadataNodesDegraded),
            counting(members(|node| node.differs), Problem::MetadataNodesDiverged),
            counting(self.degraded_storage().count() as u64, Problem::StorageNodesDegraded),
            naming(storage(|node| node.mode == NodeMode::Draining), Problem::StorageNodesDraining),
            naming(storage(|node| node.slow), Problem::StorageNodesSlow),
        ];
        found.into_iter().flatten().collect()
    }

    fn space_problems(&self) -> Vec<Problem> {
        let is_new = self.backup_age_ms.is_none() && self.cluster_time.0 < BACKUP_LATE_MS;
        // Without live storage nodes, nothing is known about their backups.
        let lacks_backup = self.backups == 0 && self.storage_alive > 0 && !is_new;
        let (free, total) = (u128::from(self.usable.free_bytes), u128::from(self.usable.total_bytes));
        let is_low = free * 100 < total * u128::from(SPACE_LOW_PERCENT) && !self.has(ProblemKind::StorageDisksFull);
        let found = [
            lacks_backup.then_some(Problem::NoRecentBackup),
            is_low.then_some(Problem::SpaceLow),
            counting(self.unknown_bytes, |bytes| Problem::UnknownChunks(ByteCount(bytes))),
        ];
        found.into_iter().flatten().collect()
    }
}
