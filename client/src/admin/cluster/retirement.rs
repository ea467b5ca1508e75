//! Takes storage nodes out of service: checks a maintenance before it begins, and follows a drain.

use super::{Admin, ClusterNodes, PrecautionError};
use crate::admin::joining::Joining;
use crate::files::error::{ClientError, Subject};
use dfs_core::capacity::{self, NodeSpace};
use dfs_core::erasure::{SHARDS, SpreadLimit, SpreadShortage};
use dfs_core::health::Problem;
use dfs_core::id::{NodeId, NodeName, Role};
use dfs_core::limit::DRAIN_FILES_NAMED_MAX;
use dfs_core::maintenance::{check_left, find_member_risk, find_risk, members_on_hosts};
use dfs_core::quorum::{Topology, WriteQuorum};
use dfs_core::refusal::Refusal;
use dfs_core::time::{ClusterTime, whole_milliseconds};
use dfs_core::wire::metadata::{
    ChunkTotals, ExcuseMembers, FileAtRisk, Health, MetadataNodeInfo, NodeMode, StorageNodeInfo,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between two checks whether the metadata nodes respond.
const MEMBER_POLL: Duration = Duration::from_millis(100);

/// What a drain still waits for.
#[derive(Clone, Debug)]
pub struct DrainProgress {
    /// The draining node.
    pub node: StorageNodeInfo,
    /// The chunks on the node, with the copies that they have elsewhere.
    pub left: ChunkTotals,
    /// Some of the references with chunks to move.
    pub files: Vec<FileAtRisk>,
    /// Some of the references that need more copies than `staying` nodes can have. The drain cannot end while there is one.
    pub oversized: Vec<FileAtRisk>,
    /// Number of storage nodes that are not draining.
    pub staying: usize,
    /// True while the node may have chunks of open uploads that it reports with its next heartbeat. Also true while it is
    /// suspect, and has the only copies of references that are given up: these are lost only if it is dead.
    pub awaits_heartbeat: bool,
}

impl DrainProgress {
    /// Returns true if no chunk needs the node any more.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.left.under_replicated == 0 && !self.awaits_heartbeat
    }
}

impl Admin<'_> {
    /// Begins to drain these storage nodes, unless the cluster needs one of them when the others are gone.
    ///
    /// # Errors
    /// The same as for [`Admin::set_node_mode`].
    pub async fn begin_drains(self, nodes: &[NodeId]) -> Result<(), ClientError> {
        self.check_retirement(nodes, NodeMode::Draining).await?;
        for node in nodes {
            self.set_node_mode(*node, NodeMode::Draining).await?;
        }
        Ok(())
    }

    /// Checks that all these storage nodes could get the `mode` draining or removed. The cluster checks only one at a time.
    ///
    /// # Errors
    /// The refusal that the last of them would get.
    pub async fn check_retirement(self, nodes: &[NodeId], mode: NodeMode) -> Result<(), ClientError> {
        let (all, settings) = (self.nodes().await?.storage, self.settings().await?);
        let (leaving, others): (Vec<_>, Vec<_>) =
            all.iter().filter(|info| info.mode.stays()).partition(|info| nodes.contains(&info.address.node));
        if leaving.is_empty() {
            return Ok(());
        }
        let domains =
            |nodes: Vec<&StorageNodeInfo>| nodes.iter().map(|info| info.location.domains()).collect::<Vec<_>>();
        let quorum = WriteQuorum::new(settings.replication, Topology::of(&domains(all.iter().collect())), &settings);
        check_left(settings.replication, quorum, &domains(others), mode).map_err(ClientError::Refused)
    }

    /// Checks that the other storage nodes can have whole stripes, if there are any. Otherwise a drain of `nodes` would never end.
    ///
    /// # Errors
    /// They cannot, or the cluster cannot be asked.
    pub async fn check_stripes_fit(self, nodes: &[NodeId]) -> Result<(), PrecautionError> {
        let all = self.nodes().await?.storage;
        let others = all.iter().filter(|info| info.mode.stays() && !nodes.contains(&info.address.node));
        let others = Vec::from_iter(others.map(|info| info.location.domains()));
        if SpreadLimit::of(others.iter().copied()).shards_on(others.iter().copied()) < SHARDS
            && let Some(shortage) = SpreadShortage::of(&others)
            && self.status().await?.coding.is_some_and(|totals| totals.coded_bytes > 0)
        {
            return Err(PrecautionError::StripesDoNotFit(shortage));
        }
        Ok(())
    }

    /// Checks that the other storage nodes have room for the chunks of those of `nodes` that are not draining yet.
    ///
    /// # Errors
    /// They have not, or the cluster cannot be asked.
    pub async fn check_space(self, nodes: &[NodeId]) -> Result<(), PrecautionError> {
        self.check_stripes_fit(nodes).await?;
        let (all, replication) = (self.nodes().await?.storage, self.settings().await?.replication);
        let space = |info: &StorageNodeInfo| {
            Some(NodeSpace { node: info.address.node, domains: info.location.domains(), load: info.load? })
        };
        let staying = all.iter().filter(|info| info.mode.stays());
        let before = staying.filter(|info| info.health == Health::Alive || nodes.contains(&info.address.node));
        let Some(lacking) = capacity::lacking_space(before.filter_map(space).collect(), nodes, replication) else {
            return Ok(());
        };
        Err(PrecautionError::TooLittleSpace(lacking))
    }

    /// Finds out what the drain of a node waits for. The node was already draining at the time `began`.
    ///
    /// # Errors
    /// The node does not exist.
    pub async fn drain_progress(self, node: NodeId, began: Instant) -> Result<DrainProgress, ClientError> {
        let (has_uploads, draining_for) = (self.status().await?.open_uploads > 0, began.elapsed());
        let nodes = self.nodes().await?.storage;
        let (info, staying) = (find(&nodes, node)?.clone(), nodes.iter().filter(|info| info.mode.stays()).count());
        let has_reported = info.silent_ms.is_some_and(|silent_ms| Duration::from_millis(silent_ms) < draining_for);
        let awaits_heartbeat = has_uploads && !has_reported && matches!(info.health, Health::Alive | Health::Unknown);
        let (mut files, mut oversized, mut skips_chunks) = (Vec::new(), Vec::new(), false);
        let remember = |file: FileAtRisk, is_counted: bool| {
            skips_chunks |= !is_counted;
            for (list, belongs) in [(&mut oversized, usize::from(file.copies) > staying), (&mut files, true)] {
                let is_known =
                    list.iter().any(|known: &FileAtRisk| (known.kind, &known.name) == (file.kind, &file.name));
                if is_counted && belongs && !is_known && list.len() < DRAIN_FILES_NAMED_MAX {
                    list.push(file.clone());
                }
            }
        };
        let left = self.count_all_copies(Some(node), remember).await?;
        let is_suspect = skips_chunks && find(&self.nodes().await?.storage, node)?.health != Health::Dead;
        let awaits_heartbeat = awaits_heartbeat || is_suspect;
        Ok(DrainProgress { node: info, left, files, oversized, staying, awaits_heartbeat })
    }

    /// Puts a storage node into maintenance for `time`, unless chunks or writes would be unavailable without it.
    /// [`Admin::set_node_mode`] does not check this.
    ///
    /// # Errors
    /// [`ClientError::NodeIndispensable`], or the node does not exist.
    pub async fn begin_maintenance(self, node: NodeId, time: Duration) -> Result<(), ClientError> {
        let before = self.nodes().await?.storage;
        let mode = find(&before, node)?.mode;
        self.check_maintenance(node).await?;
        let until = self.status().await?.cluster_time.plus(time);
        self.set_node_mode(node, NodeMode::Maintenance { until }).await?;
        // Of two operators who do this at once, at least one sees the other's node now.
        let is_same = |info: &StorageNodeInfo| {
            info.address.node == node || find(&before, info.address.node).is_ok_and(|known| known.mode == info.mode)
        };
        if self.nodes().await?.storage.iter().all(is_same) {
            return Ok(());
        }
        let checked = self.check_maintenance(node).await;
        if checked.is_err() {
            self.set_node_mode(node, mode).await?;
        }
        checked
    }

    /// Begins the maintenance of storage nodes and metadata nodes, even if chunks or writes become unavailable.
    pub async fn force_maintenance(
        self,
        nodes: &[NodeId],
        members: &BTreeSet<NodeId>,
        time: Duration,
    ) -> Result<(), ClientError> {
        let until = self.status().await?.cluster_time.plus(time);
        for node in nodes {
            self.set_node_mode(*node, NodeMode::Maintenance { until }).await?;
        }
        if !members.is_empty() {
            self.excuse_members(members.iter().copied(), until).await?;
        }
        Ok(())
    }

    /// Returns the metadata nodes on the host with the name `host`, and on the hosts of which `storage` has all storage nodes.
    pub async fn members_beside(self, host: Option<&str>, storage: &[NodeId]) -> Result<BTreeSet<NodeId>, ClientError> {
        let nodes = self.nodes().await?;
        let mut found =
            members_on_hosts(&nodes.metadata, &nodes.storage, host, |node| storage.contains(&node.address.node));
        // Search the key holders too: a host without storage nodes is named only there.
        if host.is_some() {
            let holders = match Joining(self.0).holders().await {
                Err(ClientError::Refused(Refusal::NotPermitted)) => Vec::new(),
                holders => holders?,
            };
            let named = holders.iter().filter(|(_, holder)| holder.host.as_deref() == host);
            found.extend(
                named
                    .filter_map(|(_, holder)| holder.node())
                    .filter(|node| node.role == Role::Metadata)
                    .map(|node| node.id),
            );
        }
        found.retain(|node| nodes.metadata.iter().any(|member| member.address.node == *node));
        Ok(found)
    }

    /// Puts all these `storage` nodes into maintenance for `time`, or none. The metadata nodes in `members` will be away with them.
    ///
    /// # Errors
    /// [`ClientError::NodeIndispensable`] if chunks, writes or the majority would be unavailable, or a node does not exist.
    pub async fn begin_joint_maintenance(
        self,
        storage: &[NodeId],
        members: &BTreeSet<NodeId>,
        time: Duration,
    ) -> Result<(), ClientError> {
        let until = self.status().await?.cluster_time.plus(time);
        let (before, mut begun) = (self.nodes().await?.storage, Vec::new());
        let excused_before = if members.is_empty() { Vec::new() } else { self.excuse_members([], until).await? };
        self.check_members(members, &excused_before).await?;
        let begin = async {
            for node in storage {
                self.begin_maintenance(*node, time).await?;
                begun.push(*node);
            }
            if members.is_empty() {
                return Ok(());
            }
            // Check again after recording: if two operators do this at once, at least one now sees the other's host.
            self.check_members(members, &self.excuse_members(members.iter().copied(), until).await?).await
        };
        let outcome = begin.await;
        if outcome.is_err() {
            for node in begun {
                self.set_node_mode(node, find(&before, node)?.mode).await?;
            }
            let added = Vec::from_iter(members.iter().copied().filter(|member| !excused_before.contains(member)));
            if !added.is_empty() {
                self.excuse_members(added, ClusterTime(0)).await?;
            }
        }
        outcome
    }

    /// Records that metadata nodes are in maintenance `until` then, without any check. Returns all that are in maintenance. Before
    /// format level 2, the cluster records none.
    pub async fn excuse_members(
        self,
        nodes: impl IntoIterator<Item = NodeId>,
        until: ClusterTime,
    ) -> Result<Vec<NodeId>, ClientError> {
        self.excuse(nodes.into_iter().map(NodeName::metadata).collect(), until).await
    }

    /// Puts the gateways of a host into maintenance for `time`, or ends it if that is zero. Returns them.
    pub async fn excuse_gateways(self, host: &str, time: Duration) -> Result<Vec<NodeName>, ClientError> {
        let status = self.status().await?;
        let own = status.gateways.iter().filter(|gateway| gateway.host == host);
        let own: Vec<_> = own.map(|gateway| NodeName { role: Role::Gateway, id: gateway.address.node }).collect();
        if !own.is_empty() {
            let until = if time.is_zero() { ClusterTime(0) } else { status.cluster_time.plus(time) };
            self.excuse(own.clone(), until).await?;
        }
        Ok(own)
    }

    async fn excuse(self, nodes: Vec<NodeName>, until: ClusterTime) -> Result<Vec<NodeId>, ClientError> {
        match self.0.leader.ask(&ExcuseMembers { nodes, until }, Subject::Cluster).await {
            Err(ClientError::Refused(Refusal::UnknownMethod | Refusal::LevelTooLow { .. })) => Ok(Vec::new()),
            excused => excused,
        }
    }

    async fn check_members(self, leaving: &BTreeSet<NodeId>, excused: &[NodeId]) -> Result<(), ClientError> {
        if leaving.is_empty() {
            return Ok(());
        }
        let (nodes, mut full) = (self.confirmed_nodes().await?, Vec::new());
        for problem in self.status().await?.problems {
            if let Problem::MetadataDisksFull(members) = problem {
                full = members;
            }
        }
        match find_member_risk(leaving, excused, &nodes.metadata, &nodes.storage, &full) {
            Some((node, risk)) => Err(ClientError::NodeIndispensable { node: NodeName::metadata(node), risk }),
            None => Ok(()),
        }
    }

    /// Returns the nodes once each metadata node has responded to the leader again or counts as silent.
    ///
    /// Without this wait, a node that has just stopped would still count as working.
    async fn confirmed_nodes(self) -> Result<ClusterNodes, ClientError> {
        let began = Instant::now();
        loop {
            sleep(MEMBER_POLL).await;
            let (waited, nodes) = (began.elapsed(), self.nodes().await?);
            let is_decided = |member: &MetadataNodeInfo| {
                member.leads || !member.responds() || member.silent_ms < Some(whole_milliseconds(waited))
            };
            if nodes.metadata.iter().all(is_decided) {
                return Ok(nodes);
            }
        }
    }

    async fn check_maintenance(self, node: NodeId) -> Result<(), ClientError> {
        let on_node = self.count_copies(Some(node), drop).await?;
        match find_risk(node, &self.nodes().await?.storage, on_node, &self.settings().await?) {
            Some(risk) => Err(ClientError::NodeIndispensable { node: NodeName::storage(node), risk }),
            None => Ok(()),
        }
    }
}

fn find(nodes: &[StorageNodeInfo], node: NodeId) -> Result<&StorageNodeInfo, ClientError> {
    nodes.iter().find(|info| info.address.node == node).ok_or(ClientError::Refused(Refusal::UnknownNode))
}
