//! Serves requests about the state of the cluster and its nodes.

use super::ClusterServer;
use super::problem::ClusterNodes;
use super::survival::DataSafety;
use crate::metadata::namespace::survey::ClusterSpace;
use crate::metadata::repair_scheduler::{RepairMessage, RepairStatus};
use dfs_core::health::liveness::NodeStatus;
use dfs_core::health::{self, HostProblems, ObservedHosts};
use dfs_core::limit::{NODES_PAGE_MAX, TROUBLED_NODES_MAX};
use dfs_core::model::DescribedNodes;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::location::Domains;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::types::time::{ClusterTime, whole_milliseconds};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{
    ClusterSummary, CountCopies, CountedCopies, DegradedFiles, ExplainChunks, ExplainedChunks,
    Health, ListNodes, ListQuotas, MemberFault, MetadataNodeInfo, NodeHealthHistory, NodeHistory,
    NodeMode, NodePage, QuotaInfo, QuotaPage, StorageNodeInfo, UnhealthyNode,
};
use dfs_core::wire::problem::Problem;
use dfs_engine::raft::StateView;
use dfs_metadata::{self as meta, Access, Caller, LiveNodes, NodeRecord, StateError};
use std::collections::BTreeSet;
use tokio::time::Instant;

impl ClusterServer<'_> {
    /// Describes each Raft member, including its replication progress.
    ///
    /// `described` lists the nodes that each host has reported, and supplies the host names.
    fn metadata_nodes(&self, described: &DescribedNodes) -> Vec<MetadataNodeInfo> {
        let leadership = self.raft.leadership();
        let progress = self.raft.member_progress();
        let leader = leadership.leader.map(|leader| leader.node);
        let differing_members = self.raft.differing_members();
        let registry = self.raft.storage_nodes();

        let describe = |address: NodeAddress| {
            let progress = progress.get(&address.node);
            let host = described.0.get(&NodeName::metadata(address.node)).map(|node| &node.host);
            MetadataNodeInfo {
                address,
                leads: leader == Some(address.node),
                term: leadership.term,
                matched: progress.and_then(|progress| progress.matched),
                silent_ms: progress.and_then(|progress| progress.silent_ms),
                votes: progress.is_none_or(|progress| progress.votes),
                is_behind: progress.is_some_and(|progress| progress.is_behind),
                differs: differing_members.contains(&address.node),
                fault: progress.and_then(|progress| progress.fault),
                host: host.cloned(),
                location: host.and_then(|host| registry.host_location(host)).into(),
            }
        };

        let mut members: Vec<_> = leadership.members.iter().copied().map(describe).collect();
        for member in members.iter_mut().filter(|member| !member.responds()) {
            if described.has_failed_disk(member.address.node) {
                member.fault.get_or_insert(MemberFault::DiskFailed);
            }
        }
        members
    }

    /// Combines each storage node's stored record, its current status and its disk into one report.
    ///
    /// `status` must be in the same order as `nodes`. `described` holds the disks that hosts have
    /// reported.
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
            class: record.class,
            disk: described.disk(record.node),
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

    /// Returns a page of storage nodes. The first page also lists metadata nodes and gateways.
    pub(crate) async fn nodes(
        &self,
        request: ListNodes,
        deadline: Instant,
    ) -> Result<NodePage, Refusal> {
        let after = request.after;
        self.raft.read_index().await?;

        let nodes = self.raft.storage_nodes();
        let records: Vec<_> = nodes
            .iter()
            .filter(|record| Some(record.node) > after)
            .take(NODES_PAGE_MAX)
            .cloned()
            .collect();
        let more = records.len() == NODES_PAGE_MAX;

        let described = nodes.described();
        let storage = self.storage_nodes(
            &records,
            &self.survey.node_status(&records, deadline).await?,
            described,
        );
        let (metadata, gateways) = match after {
            None => (self.metadata_nodes(described), self.gateways(described).await?),
            Some(_) => Default::default(),
        };

        Ok(NodePage { metadata, storage, more, gateways })
    }

    /// Counts the replicas on live storage nodes.
    pub(crate) async fn count_copies(
        &self,
        request: CountCopies,
        client: &Caller,
        deadline: Instant,
    ) -> Result<CountedCopies, Refusal> {
        let live_nodes = self.live_nodes(request.without, deadline).await?;
        let caller = client.clone();
        self.raft
            .read_local(move |view| {
                meta::count_copies(&Access::of(view, &caller)?, request, &live_nodes)
            })
            .await
    }

    /// Returns the nodes whose replicas count, in general or when the node `without` leaves.
    ///
    /// A new leader refuses until it knows the health of every node.
    pub(super) async fn live_nodes(
        &self,
        without: Option<NodeId>,
        deadline: Instant,
    ) -> Result<LiveNodes, Refusal> {
        self.raft.read_index().await?;
        let nodes: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let status = self.survey.node_status(&nodes, deadline).await?;
        if status.iter().any(|node| node.health == Health::Unknown) {
            return Err(Refusal::Unavailable);
        }

        // A disk that hangs, or that may be an older copy, cannot make another one dispensable.
        let is_doubtful = |node: NodeId, status: &NodeStatus| {
            without.is_some_and(|leaving_node| leaving_node != node)
                && status.load.is_some_and(|load| load.is_unchecked || !load.serves_reads())
        };
        let live_nodes = nodes.iter().zip(status).filter(|(record, status)| {
            status.health == Health::Alive && !is_doubtful(record.node, status)
        });
        let registry = self.raft.storage_nodes();
        let time = self.raft.cluster_time();
        let live_nodes = live_nodes
            .map(|(record, _)| (record.node, (record.mode.at(time), registry.domains(record.node))))
            .collect();

        Ok(live_nodes)
    }

    /// Returns the files that lack the most replicas.
    pub(crate) async fn degraded_files(
        &self,
        client: &Caller,
        deadline: Instant,
    ) -> Result<DegradedFiles, Refusal> {
        let blobs = self.repair.slot.ask(RepairMessage::Degraded, deadline).await?;
        self.leader.read(client, move |access| meta::degraded_files(access, &blobs)).await
    }

    /// Explains the state of the least healthy chunk in the requested page.
    pub(crate) async fn explain(
        &self,
        request: ExplainChunks,
        deadline: Instant,
    ) -> Result<ExplainedChunks, Refusal> {
        let (groups, next) = self.raft.read(move |view| meta::chunk_facts(view, &request)).await?;
        let worst =
            self.repair.slot.ask(|port| RepairMessage::Explain(groups, port), deadline).await?;
        Ok(ExplainedChunks { worst, next })
    }

    /// Returns a storage node's recent health changes.
    pub(crate) async fn history(
        &self,
        request: NodeHistory,
        deadline: Instant,
    ) -> Result<NodeHealthHistory, Refusal> {
        self.raft.read_index().await?;
        let status = self.watcher.status(vec![request.node], deadline).await?;
        let changes = status.into_iter().next().map_or_default(|status| status.history);
        Ok(NodeHealthHistory { now: self.raft.cluster_time(), changes })
    }

    pub(crate) async fn settings(&self) -> Result<ClusterSettings, Refusal> {
        let (_, settings) =
            self.raft.look_up(|view| meta::cluster(view)).await?.ok_or(Refusal::Unavailable)?;
        Ok(settings)
    }

    /// Returns a summary of the cluster's health, size and repair progress.
    ///
    /// # Errors
    /// Returns a refusal if this node is not the leader, or cannot confirm that it still leads.
    pub async fn overview(&self, deadline: Instant) -> Result<ClusterSummary, Refusal> {
        let read = |view: &StateView| {
            Ok::<_, StateError>((
                meta::cluster(view)?,
                meta::counters(view)?,
                meta::format_level(view)?,
            ))
        };
        let (cluster, totals, level) = self.raft.read(read).await?;
        let (cluster, settings) = cluster.ok_or(Refusal::Unavailable)?;
        let leadership = self.raft.leadership();
        let leader = leadership.leader.ok_or(Refusal::Unavailable)?;

        // Collect the state of all nodes.
        let now = self.raft.cluster_time();
        let excused_members = self
            .raft
            .read_local(move |view| meta::excused_members(view, Role::Metadata, now))
            .await?;
        let registry = self.raft.storage_nodes();
        let described = registry.described();
        let metadata = self.metadata_nodes(described);
        let gateways = self.gateways(described).await?;
        let records: Vec<NodeRecord> = registry.iter().cloned().collect();
        let storage = self.survey.node_status(&records, deadline).await?;

        // Find the problems that affect whole hosts.
        // Repair waits for nodes whose hosts seem to be rebooting (`awaited_nodes`).
        let awaited_nodes = records
            .iter()
            .zip(&storage)
            .filter_map(|(record, status)| Some((record.node, status.awaited_for?)));
        let observed_hosts = ObservedHosts {
            metadata: &metadata,
            storage: &self.storage_nodes(&records, &storage, described),
            gateways: &gateways,
            described,
            responding: &self.responding_hosts(),
            awaited: &awaited_nodes.collect(),
        };
        // Skip host problems while the metadata is outdated. The leader then refuses all storage
        // nodes, so they only appear dead.
        let host_problems = if totals.history.outdated_by.is_none() {
            observed_hosts.problems()
        } else {
            HostProblems::default()
        };
        let troubled = unhealthy_nodes(&records, &storage, &host_problems.explained, now);

        let count_with_health =
            |health| count(storage.iter().filter(|node| node.health == health).count());
        let live_loads = || {
            storage.iter().filter(|node| node.health == Health::Alive).filter_map(|node| node.load)
        };
        let backup_ages = || live_loads().filter_map(|load| load.backup_age_ms);
        let domains: Vec<Domains> =
            self.raft.storage_nodes().staying().map(|(_, domains)| domains).collect();

        // Add the problems of repair, of the cluster as a whole, and of mirrors.
        let RepairStatus { summary: repair, confined_chunks, coding_problems } =
            self.repair.summary(deadline).await?;
        let DataSafety { survival, spread_problems, has_single_copies } =
            self.data_safety(observed_hosts.storage, confined_chunks).await?;
        let nodes = ClusterNodes { metadata: &metadata, registered: &records, status: &storage };
        let mut problems = [
            host_problems.problems,
            spread_problems,
            self.problems(nodes, has_single_copies, deadline).await?,
            coding_problems,
        ]
        .concat();
        problems.extend(self.mirrors.revoked_access_problems().await);
        let mirrors = self.mirrors.worst_mirrors().await?;
        problems.extend(
            mirrors.iter().filter_map(|mirror| {
                Some(Problem::MirrorFaulty(mirror.place.root, mirror.fault()?))
            }),
        );

        let space = self.survey.cluster_space(&records, &storage).await?;
        let ClusterSpace { capacity_bytes, available_bytes, .. } = space;
        let quorum = WriteQuorum::new(settings.replication, totals.topology, &settings);
        let usable = space.usable(settings.replication, quorum, totals.coding);
        // Look ahead to a failure only while all nodes are there.
        if space.targets.len() == domains.len() {
            let has_stripes = totals.coding.coded_bytes > 0;
            problems.extend(health::repair_problem(
                &space.targets,
                settings.replication,
                has_stripes,
            ));
        }

        let summary = ClusterSummary {
            problems,
            domains: Domains::count(&domains),
            cluster: cluster.id,
            history: cluster.history,
            level,
            is_encrypted: settings.is_encrypted,
            unknown_chunks: live_loads().map(|load| load.unknown_chunks).sum(),
            unknown_bytes: live_loads().map(|load| load.unknown_bytes).sum(),
            leader,
            term: leadership.term,
            applied: leadership.applied,
            cluster_time: self.raft.cluster_time(),
            wall_time: self.raft.wall_time().ok(),
            backups: count(
                backup_ages().filter(|age_ms| health::is_backup_recent(*age_ms, &settings)).count(),
            ),
            backup_age_ms: backup_ages().min(),
            metadata_nodes: count(metadata.len()),
            metadata_responding: count(metadata.iter().filter(|node| node.replicates()).count()),
            metadata_troubled: metadata
                .iter()
                .filter(|node| !node.can_commit() || node.differs || node.fault.is_some())
                .cloned()
                .collect(),
            restorable_bytes: totals.removed_bytes,
            snapshot_bytes: totals.snapshot_bytes,
            delete_grace_ms: settings.delete_grace_ms,
            pending_deletion_bytes: totals.freed_bytes,
            freeing_waits: if totals.freed_bytes > 0 {
                self.freed.wait(records.iter().map(|node| node.node))
            } else {
                None
            },
            storage_nodes: count(storage.len()),
            storage_alive: count_with_health(Health::Alive),
            storage_suspect: count_with_health(Health::Suspect),
            storage_dead: count_with_health(Health::Dead),
            storage_troubled_more: count(troubled.len().saturating_sub(TROUBLED_NODES_MAX)),
            storage_troubled: troubled.into_iter().take(TROUBLED_NODES_MAX).collect(),
            files: totals.files,
            file_bytes: totals.file_bytes,
            open_uploads: totals.open_uploads,
            capacity_bytes,
            available_bytes,
            usable,
            classes: self.survey.class_spaces(&space).await?,
            reclaimable_bytes: space.reclaimable_bytes(settings.replication, quorum),
            replication: settings.replication,
            pending_copies: live_loads().map(|load| load.pending_copies).sum(),
            chunks: totals.chunks,
            traffic: self.watcher.traffic(deadline).await?,
            repair,
            disks: Default::default(),
            gateways,
            excused_members,
            survival,
            mirrors,
            coding: (settings.is_coding() || totals.coding.has_parity()).then_some(totals.coding),
        };

        let mut summary = summary.diagnosed(totals.topology);

        // Add the disk of each storage node that the summary mentions.
        let mentioned_nodes = summary
            .problems
            .iter()
            .flat_map(Problem::storage_nodes)
            .chain(&summary.usable.limited_by)
            .copied();
        let mentioned_nodes =
            mentioned_nodes.chain(summary.storage_troubled.iter().map(|node| node.address.node));
        summary.disks =
            mentioned_nodes.filter_map(|node| Some((node, described.disk(node)?))).collect();
        Ok(summary)
    }

    /// Calls `visit` with each quota in the cluster.
    ///
    /// # Errors
    /// Returns a refusal if this node is not the leader, or cannot confirm that it still leads.
    pub async fn for_each_quota(&self, mut visit: impl FnMut(QuotaInfo)) -> Result<(), Refusal> {
        let mut after = None;
        loop {
            let page = self.leader.read(&Caller::Cluster, move |access| {
                meta::list_quotas(access, &ListQuotas { after })
            });
            let QuotaPage { quotas, next } = page.await?;
            for quota in quotas {
                visit(quota);
            }

            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }
}

/// Returns the storage nodes that are silent, slow, unreachable, inactive or refusing chunks.
///
/// Dead nodes come first. Nodes in `explained` come last, because a host problem already accounts
/// for them.
fn unhealthy_nodes(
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
        is_waiting_for_key: status.health == Health::Alive
            && status.load.is_some_and(|load| load.is_waiting_for_key),
        slow: status.slow,
        unreachable: status.unreachable.clone(),
        is_explained: explained.contains(&record.node),
    };

    let is_healthy = |node: &UnhealthyNode| {
        (node.health, node.mode) == (Health::Alive, NodeMode::Active)
            && !node.refuses_chunks
            && !node.slow
            && node.unreachable.is_none()
    };
    let mut unhealthy: Vec<_> =
        nodes.iter().zip(status).map(describe).filter(|node| !is_healthy(node)).collect();

    let rank = |node: &UnhealthyNode| match node.health {
        Health::Dead => 0,
        Health::Suspect => 1,
        Health::Alive => 2,
        Health::Unknown => 3,
    };
    unhealthy.sort_by_key(|node| (node.is_explained, rank(node), node.address.node));
    unhealthy
}

/// Converts a count to `u32`, saturating on overflow.
fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
