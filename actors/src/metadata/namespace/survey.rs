//! Combines the storage nodes' reports and the size of the trash into the cluster's free space.

mod usage;

use super::MetadataParts;
use crate::metadata::node_watcher::{FreedSpace, WatcherHandle};
use dfs_core::health::liveness::NodeStatus;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::capacity::{self, NodeSpace, UsableSpace};
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::erasure::CodingTotals;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::wire::metadata::{ClassSpace, Health};
use dfs_engine::raft::RaftHandle;
use dfs_metadata::{self as meta, CensusView, NodeRecord};
use tokio::time::Instant;

/// The disk space of all live storage nodes.
pub(super) struct ClusterSpace {
    /// The total size of their file systems.
    pub capacity_bytes: u64,
    /// The free space in their file systems.
    pub available_bytes: u64,
    /// The nodes that get new chunks while they have free space.
    pub targets: Vec<NodeSpace>,
    /// The same nodes, once all deleted data is freed.
    reclaimed: Vec<NodeSpace>,
}

/// Finds the status and the space of the storage nodes, for placement and for operators.
#[derive(Clone, Copy)]
pub(super) struct StorageSurvey<'r> {
    raft: &'r RaftHandle,
    watcher: &'r WatcherHandle,
    freed: &'r FreedSpace,
}

impl<'r> StorageSurvey<'r> {
    pub(super) fn new(node: &'r MetadataParts, raft: &'r RaftHandle) -> Self {
        StorageSurvey { raft, watcher: &node.watcher, freed: &node.freed }
    }

    /// Asks the `NodeWatcher` for the status of `nodes`, in the same order.
    pub(super) async fn node_status(
        &self,
        nodes: &[NodeRecord],
        deadline: Instant,
    ) -> Result<Vec<NodeStatus>, Refusal> {
        Ok(self.watcher.status(nodes.iter().map(|node| node.node).collect(), deadline).await?)
    }

    /// Adds up the disk space of the live storage nodes whose disks work.
    ///
    /// `records` are all storage nodes, and `status` is in the same order.
    pub(super) async fn cluster_space(
        &self,
        records: &[NodeRecord],
        status: &[NodeStatus],
    ) -> Result<ClusterSpace, Refusal> {
        self.space_of_nodes(records, status, &[Health::Alive]).await
    }

    /// Divides the nodes that get new chunks by class. Empty if the cluster has only one class.
    pub(super) async fn class_spaces(
        &self,
        space: &ClusterSpace,
    ) -> Result<Vec<ClassSpace>, Refusal> {
        let registry = self.raft.storage_nodes();
        if !registry.has_both_classes() {
            return Ok(Vec::new());
        }

        let wrong_class_bytes =
            self.raft.read_local(|view| CensusView::open(view)?.wrong_class_bytes()).await?;
        let of_class = |class: DiskClass| {
            let disks = || space.targets.iter().filter(|disk| disk.class == Some(class));
            ClassSpace {
                class,
                disks: u32::try_from(disks().count()).unwrap_or(u32::MAX),
                capacity_bytes: disks().map(|disk| disk.load.capacity_bytes).sum(),
                available_bytes: disks().map(|disk| disk.load.available_bytes).sum(),
                wrong_class_bytes: wrong_class_bytes.map(|bytes| bytes[class as usize]),
            }
        };
        Ok(DiskClass::ALL.map(of_class).into())
    }

    /// Like [`Self::cluster_space`], but includes offline nodes as of their last heartbeats.
    ///
    /// Dead nodes may never return, so they count only if no other node is left.
    async fn last_reported_space(
        &self,
        records: &[NodeRecord],
        status: &[NodeStatus],
    ) -> Result<ClusterSpace, Refusal> {
        let space = self.space_of_nodes(records, status, &[Health::Alive, Health::Suspect]).await?;
        if space.targets.is_empty() {
            return self.space_of_nodes(records, status, &[Health::Dead]).await;
        }
        Ok(space)
    }

    /// Adds up the disk space of the nodes whose health is one of `states`, and whose disks work.
    async fn space_of_nodes(
        &self,
        records: &[NodeRecord],
        status: &[NodeStatus],
        states: &[Health],
    ) -> Result<ClusterSpace, Refusal> {
        let registry = self.raft.storage_nodes();
        let mut targets = Vec::new();
        for (&NodeRecord { node, .. }, status) in records.iter().zip(status) {
            if states.contains(&status.health)
                && let Some(load) = status.load.filter(|load| !load.is_faulty())
            {
                let domains = registry.domains(node);
                targets.push(NodeSpace { node, domains, class: registry.class(node), load });
            }
        }

        // Read the loads after the deleted data, so that a deletion in between is in one of them.
        let deleted_bytes = self.freed.sizes_by_node(self.raft, meta::reclaimable_bytes).await?;
        let mut expected_spaces = targets.clone();
        for space in &mut expected_spaces {
            space.load = self.freed.expected_load(space.node).unwrap_or(space.load);
        }

        // Count a file system only once if several nodes share it.
        capacity::divide_shared(&mut targets);
        capacity::divide_shared(&mut expected_spaces);
        let capacity_bytes = targets.iter().map(|node| node.load.capacity_bytes).sum();
        let available_bytes = targets.iter().map(|node| node.load.available_bytes).sum();

        let mut reclaimed = capacity::after_reclaiming(&expected_spaces, records.len(), |node| {
            deleted_bytes.get(&node).copied().unwrap_or(0)
        });

        // Draining nodes get no new chunks, so their space is not usable.
        let stays =
            |space: &NodeSpace| registry.get(space.node).is_some_and(|record| record.mode.stays());
        targets.retain(stays);
        reclaimed.retain(stays);
        Ok(ClusterSpace { capacity_bytes, available_bytes, targets, reclaimed })
    }
}

impl ClusterSpace {
    /// Returns the space for files with this number of `copies`, whose writes need `quorum`.
    ///
    /// The space of deleted data counts as free.
    pub fn usable(&self, copies: u8, quorum: WriteQuorum, coding: CodingTotals) -> UsableSpace {
        capacity::for_uploads(&self.reclaimed, copies, quorum).with_coding(coding, copies)
    }

    /// Returns the part of the usable free space for which a write would have to wait, in bytes.
    pub fn reclaimable_bytes(&self, copies: u8, quorum: WriteQuorum) -> u64 {
        let free_bytes =
            |nodes: &[NodeSpace]| capacity::for_uploads(nodes, copies, quorum).free_bytes;
        free_bytes(&self.reclaimed).saturating_sub(free_bytes(&self.targets))
    }

    /// Returns true if writes can meet `quorum` once all deleted data is freed.
    pub fn will_take_writes(&self, quorum: WriteQuorum) -> bool {
        let writable_nodes = self.reclaimed.iter().filter(|node| !node.load.refuses_chunks);
        quorum.is_met(&writable_nodes.map(|node| node.domains).collect::<Vec<_>>())
    }
}
