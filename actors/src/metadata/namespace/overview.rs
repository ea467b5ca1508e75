//! Serves requests about the state of the cluster and its nodes.

use super::NamespaceServer;
use super::problem::ClusterNodes;
use crate::metadata::repair_scheduler::RepairMessage;
use dfs_core::capacity::{self, NodeSpace, UsableSpace};
use dfs_core::erasure::CodingTotals;
use dfs_core::health;
use dfs_core::health::{HostProblems, ObservedHosts, Problem};
use dfs_core::host::DescribedNodes;
use dfs_core::id::NodeId;
use dfs_core::id::NodeName;
use dfs_core::id::Role;
use dfs_core::limit::{NODES_PAGE_MAX, TROUBLED_NODES_MAX};
use dfs_core::liveness::NodeStatus;
use dfs_core::location::Domains;
use dfs_core::meta::{self, Access, Caller, NodeRecord, StateError, StorageNodes};
use dfs_core::refusal::Refusal;
use dfs_core::repair::HostLayout;
use dfs_core::settings::ClusterSettings;
use dfs_core::time::{ClusterTime, whole_milliseconds};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{
    ClusterSummary, CountCopies, CountedCopies, DegradedFiles, Health, ListNodes, MetadataNodeInfo, NodeHealthHistory,
    NodeHistory, NodeMode, NodePage, StorageNodeInfo, UnhealthyNode,
};
use dfs_engine::raft::StateView;
use std::collections::BTreeSet;
use tokio::time::Instant;

impl NamespaceServer {
    fn metadata_nodes(&self, described: &DescribedNodes) -> Vec<MetadataNodeInfo> {
        let leadership = self.raft.leadership();
        let progress = self.raft.member_progress();
        let leader = leadership.leader.map(|leader| leader.node);
        let differing = self.raft.differing_members();
        let describe = |address: NodeAddress| {
            let progress = progress.get(&address.node);
            MetadataNodeInfo {
                address,
                leads: leader == Some(address.node),
                term: leadership.term,
                matched: progress.and_then(|progress| progress.matched),
                silent_ms: progress.and_then(|progress| progress.silent_ms),
                votes: progress.is_none_or(|progress| progress.votes),
                differs: differing.contains(&address.node),
                fault: progress.and_then(|progress| progress.fault),
                host: described.0.get(&NodeName::metadata(address.node)).map(|it| it.host.clone()).into(),
            }
        };
        leadership.members.iter().copied().map(describe).collect()
    }

    fn storage_nodes(
        &self,
        nodes: &[NodeRecord],
        status: &[NodeStatus],
        described: &DescribedNodes,
    ) -> Vec<StorageNodeInfo> {
        let describe = |(record, status): (&NodeRecord, &NodeStatus)| StorageNodeInfo {
            address: NodeAddress { node: record.node, address: record.address },
            incarnation: record.incarnation,
            store: record.store,
            build: record.build,
            location: record.location.clone(),
            disk: described.disk(record.node).into(),
            mode: record.mode.at(self.raft.cluster_time()),
            health: status.health,
            silent_ms: status.silent.map(whole_milliseconds),
            load: status.load,
            slow_for: status.slow_for.clone(),
            slow: status.slow,
            unreachable: status.unreachable.clone(),
        };
        nodes.iter().zip(status).map(describe).collect()
    }

    pub(super) async fn node_status(
        &self,
        nodes: &[NodeRecord],
        deadline: Instant,
    ) -> Result<Vec<NodeStatus>, Refusal> {
        Ok(self.watcher.status(nodes.iter().map(|node| node.node).collect(), deadline).await?)
    }

    pub(super) async fn nodes(&self, request: ListNodes, deadline: Instant) -> Result<NodePage, Refusal> {
        let after = request.after;
        self.raft.read_index().await?;
        let nodes = self.raft.storage_nodes();
        let records: Vec<_> =
            nodes.iter().filter(|record| Some(record.node) > after).take(NODES_PAGE_MAX).cloned().collect();
        let more = records.len() == NODES_PAGE_MAX;
        let described = nodes.described();
        let storage = self.storage_nodes(&records, &self.node_status(&records, deadline).await?, described);
        let (metadata, gateways) = match after {
            None => (self.metadata_nodes(described), self.gateways(described).await?.into()),
            Some(_) => Default::default(),
        };
        Ok(NodePage { metadata, storage, more, gateways })
    }

    /// Counts the copies on storage nodes that are alive. Refuses while a new leader has not heard of all nodes.
    pub(super) async fn count_copies(
        &self,
        request: CountCopies,
        client: &Caller,
        deadline: Instant,
    ) -> Result<CountedCopies, Refusal> {
        self.raft.read_index().await?;
        let nodes: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let status = self.node_status(&nodes, deadline).await?;
        if status.iter().any(|node| node.health == Health::Unknown) {
            return Err(Refusal::Unavailable);
        }
        let alive = nodes.iter().zip(status).filter(|(_, status)| status.health == Health::Alive);
        let (known, time) = (self.raft.storage_nodes(), self.raft.cluster_time());
        let alive =
            alive.map(|(record, _)| (record.node, (record.mode.at(time), known.domains(record.node)))).collect();
        let caller = client.clone();
        self.raft.read_local(move |view| Access::of(view, &caller)?.count_copies(request, &alive)).await
    }

    pub(super) async fn degraded_files(&self, client: &Caller, deadline: Instant) -> Result<DegradedFiles, Refusal> {
        let blobs = self.repair.slot.ask(RepairMessage::Degraded, deadline).await?;
        self.read(client, move |access| access.degraded_files(&blobs)).await
    }

    pub(super) async fn history(&self, request: NodeHistory, deadline: Instant) -> Result<NodeHealthHistory, Refusal> {
        self.raft.read_index().await?;
        let status = self.watcher.status(vec![request.node], deadline).await?;
        let changes = status.into_iter().next().map(|status| status.history).unwrap_or_default();
        Ok(NodeHealthHistory { now: self.raft.cluster_time(), changes })
    }

    pub(super) async fn settings(&self) -> Result<ClusterSettings, Refusal> {
        self.raft.look_up(|view| meta::cluster(view)).await?.map(|(_, settings)| settings).ok_or(Refusal::Unavailable)
    }

    /// Returns a summary of the cluster's health, size and repair. Only the leader can create the summary.
    ///
    /// # Errors
    /// Returns a refusal if this node is not the leader, or cannot confirm that it still leads.
    pub async fn overview(&self, deadline: Instant) -> Result<ClusterSummary, Refusal> {
        let read = |view: &StateView| {
            Ok::<_, StateError>((meta::cluster(view)?, meta::counters(view)?, meta::format_level(view)?))
        };
        let (cluster, totals, level) = self.raft.read(read).await?;
        let (cluster, settings) = cluster.ok_or(Refusal::Unavailable)?;
        let leadership = self.raft.leadership();
        let leader = leadership.leader.ok_or(Refusal::Unavailable)?;
        let now = self.raft.cluster_time();
        let excused_members =
            self.raft.read_local(move |view| meta::excused_members(view, Role::Metadata, now)).await?.into();
        let known = self.raft.storage_nodes();
        let described = known.described();
        let (metadata, gateways) = (self.metadata_nodes(described), self.gateways(described).await?);
        let registered: Vec<NodeRecord> = known.iter().cloned().collect();
        let storage = self.node_status(&registered, deadline).await?;
        let awaited =
            registered.iter().zip(&storage).filter_map(|(record, status)| Some((record.node, status.awaited_for?)));
        let observed = ObservedHosts {
            metadata: &metadata,
            storage: &self.storage_nodes(&registered, &storage, described),
            gateways: &gateways,
            described,
            responding: &self.responding_hosts(),
            awaited: &awaited.collect(),
        };
        // Report no problems of hosts while the metadata is outdated. It refuses all storage nodes, so they only seem dead.
        let of_hosts = if totals.history.outdated_by.is_none() { observed.problems() } else { HostProblems::default() };
        let troubled = troubled(&registered, &storage, &of_hosts.explained, now);
        let in_state = |health| count(storage.iter().filter(|node| node.health == health).count());
        let beating = || storage.iter().filter(|node| node.health == Health::Alive).filter_map(|node| node.load);
        let backup_ages = || beating().filter_map(|load| load.backup_age_ms);
        let domains: Vec<Domains> = self.raft.storage_nodes().staying().map(|(_, domains)| domains).collect();
        let known = self.raft.storage_nodes();
        let hosts = registered.iter().map(|record| (record.node, known.domains(record.node), record.mode.stays()));
        let (repair, spread, of_coding) =
            self.repair.summary(HostLayout::new(hosts, settings.write_domains_max), deadline).await?;
        let nodes = ClusterNodes { metadata: &metadata, registered: &registered, status: &storage };
        let mut problems = [of_hosts.problems, self.problems(nodes, spread, deadline).await?, of_coding].concat();
        let mirrors = self.worst_mirrors().await?;
        problems.extend(mirrors.iter().filter_map(|it| Some(Problem::MirrorFaulty(it.place.root, it.fault()?))));
        let (capacity_bytes, available_bytes, usable) =
            space(&known, registered.iter().zip(&storage), &settings, *totals.coding);
        let summary = ClusterSummary {
            problems,
            domains: Domains::count(&domains),
            cluster: cluster.id,
            history: cluster.history,
            level,
            unknown_chunks: beating().map(|load| load.unknown_chunks).sum(),
            unknown_bytes: beating().map(|load| load.unknown_bytes).sum(),
            leader,
            term: leadership.term,
            applied: leadership.applied,
            cluster_time: self.raft.cluster_time(),
            backups: count(backup_ages().filter(|age_ms| health::is_backup_recent(*age_ms, &settings)).count()),
            backup_age_ms: backup_ages().min(),
            metadata_nodes: count(metadata.len()),
            metadata_responding: count(metadata.iter().filter(|node| node.replicates()).count()),
            metadata_troubled: metadata
                .iter()
                .filter(|node| !node.responds() || !node.votes || node.differs || node.fault.is_some())
                .cloned()
                .collect(),
            restorable_bytes: totals.removed_bytes,
            snapshot_bytes: totals.snapshot_bytes,
            delete_grace_ms: settings.delete_grace_ms,
            pending_deletion_bytes: totals.freed_bytes,
            freeing_waits: self.freed.wait(registered.iter().map(|node| node.node)).filter(|_| totals.freed_bytes > 0),
            storage_nodes: count(storage.len()),
            storage_alive: in_state(Health::Alive),
            storage_suspect: in_state(Health::Suspect),
            storage_dead: in_state(Health::Dead),
            storage_troubled_more: count(troubled.len().saturating_sub(TROUBLED_NODES_MAX)),
            storage_troubled: troubled.into_iter().take(TROUBLED_NODES_MAX).collect(),
            files: totals.files,
            file_bytes: totals.file_bytes,
            open_uploads: totals.open_uploads,
            capacity_bytes,
            available_bytes,
            usable,
            replication: settings.replication,
            pending_copies: beating().map(|load| load.pending_copies).sum(),
            chunks: totals.chunks,
            traffic: self.watcher.traffic(deadline).await?,
            repair,
            disks: Default::default(),
            gateways: gateways.into(),
            excused_members,
            mirrors: mirrors.into(),
            coding: (settings.is_coding() || totals.coding.has_parity()).then_some(*totals.coding).into(),
        };
        let mut summary = summary.diagnosed();
        let named = summary.problems.iter().flat_map(Problem::storage_nodes).chain(&summary.usable.limited_by).copied();
        let named = named.chain(summary.storage_troubled.iter().map(|node| node.address.node));
        summary.disks.0 = named.filter_map(|node| Some((node, described.disk(node)?))).collect();
        Ok(summary)
    }
}

/// Returns the size and the free space of the file systems of all live storage nodes, and the space that files can use.
pub(super) fn space<'n>(
    known: &StorageNodes,
    nodes: impl Iterator<Item = (&'n NodeRecord, &'n NodeStatus)>,
    settings: &ClusterSettings,
    coding: CodingTotals,
) -> (u64, u64, UsableSpace) {
    let alive = nodes.filter(|(_, status)| status.health == Health::Alive);
    let describe = |(&NodeRecord { node, .. }, status): (&NodeRecord, &NodeStatus)| {
        Some(NodeSpace { node, domains: known.domains(node), load: status.load? })
    };
    let mut nodes: Vec<NodeSpace> = alive.filter_map(describe).collect();
    capacity::divide_shared(&mut nodes);
    let capacity_bytes = nodes.iter().map(|node| node.load.capacity_bytes).sum();
    let available_bytes = nodes.iter().map(|node| node.load.available_bytes).sum();
    nodes.retain(|space| known.get(space.node).is_some_and(|record| record.mode.stays()));
    let as_copies = capacity::usable(&nodes, settings.replication);
    (capacity_bytes, available_bytes, as_copies.with_coding(coding, settings.replication, settings.is_coding()))
}

/// Returns the storage nodes that are silent, slow, not active, or refuse chunks. Dead nodes come first, and `explained` ones last.
fn troubled(
    nodes: &[NodeRecord],
    status: &[NodeStatus],
    explained: &BTreeSet<NodeId>,
    now: ClusterTime,
) -> Vec<UnhealthyNode> {
    let describe = |(record, status): (&NodeRecord, &NodeStatus)| UnhealthyNode {
        address: NodeAddress { node: record.node, address: record.address },
        health: status.health,
        mode: record.mode.at(now),
        changed: status.history.last().copied(),
        silent_ms: status.silent.map(whole_milliseconds),
        refuses_chunks: status.load.is_some_and(|load| load.refuses_chunks),
        slow: status.slow,
        unreachable: status.unreachable.clone(),
        is_explained: explained.contains(&record.node).into(),
    };
    let is_well = |node: &UnhealthyNode| {
        (node.health, node.mode) == (Health::Alive, NodeMode::Active)
            && !node.refuses_chunks
            && !node.slow
            && node.unreachable.is_none()
    };
    let mut troubled: Vec<_> = nodes.iter().zip(status).map(describe).filter(|node| !is_well(node)).collect();
    let rank = |node: &UnhealthyNode| match node.health {
        Health::Dead => 0,
        Health::Suspect => 1,
        Health::Alive => 2,
        Health::Unknown => 3,
    };
    troubled.sort_by_key(|node| (*node.is_explained, rank(node), node.address.node));
    troubled
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
