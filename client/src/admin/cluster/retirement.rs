//! Takes nodes out of service: temporarily for maintenance, or permanently by draining them.

use super::{Admin, ClusterNodes, PrecautionError};
use crate::admin::joining::Joining;
use crate::files::error::ClientError;
use dfs_core::health::MachineChoice;
use dfs_core::health::maintenance::{
    MaintenanceRisk, check_left, find_member_risk, find_risk, members_on_hosts,
    other_unchecked_node,
};
use dfs_core::limit::DRAIN_FILES_NAMED_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::capacity::{self, NodeSpace};
use dfs_core::placement::erasure::SpreadShortage;
use dfs_core::placement::quorum::{Topology, WriteQuorum};
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{
    AssessCopies, ChunkTotals, ClusterSummary, CountMethod, ExcuseMembers, FileAtRisk, Health,
    NodeMode, StorageNodeInfo,
};
use dfs_core::wire::problem::Problem;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long `maintenance` waits before it refuses, because a restarted node may be about to count.
const RESTART_WAIT: Duration = Duration::from_secs(5);
/// How long a command waits for nodes that are checking their disks.
const DISK_CHECK_WAIT: Duration = Duration::from_secs(3);
/// The pause between two questions whether such nodes are ready.
const READY_POLL: Duration = Duration::from_millis(200);
/// An end time in the past, which ends a maintenance at once.
const MAINTENANCE_ENDED: ClusterTime = ClusterTime(0);

/// What a drain still waits for.
#[derive(Clone, Debug)]
pub struct DrainProgress {
    /// The draining node.
    pub node: StorageNodeInfo,
    /// The totals for the node's chunks, counting only their replicas on other nodes.
    ///
    /// They are estimates while many chunks remain.
    pub left: ChunkTotals,
    /// Some of the references with chunks to move.
    pub files: Vec<FileAtRisk>,
    /// Some of the references that need more replicas than there are remaining nodes.
    ///
    /// The drain cannot finish while any exists.
    pub oversized: Vec<FileAtRisk>,
    /// Number of storage nodes that are not draining.
    pub staying: usize,
    /// True if the drain must wait for the node's next heartbeat, or for its death.
    ///
    /// The node may have chunks of open uploads that it has not reported yet, or replicas whose
    /// records a recovery lost. Or it is silent but not yet dead, and has the only replicas of data
    /// that an operator has abandoned as lost.
    pub awaits_heartbeat: bool,
    /// Another node, whose replicas do not count until it has checked its disk.
    pub unchecked_node: Option<NodeId>,
}

impl DrainProgress {
    /// Returns true if no chunk needs the node any more.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.left.under_replicated == 0 && !self.awaits_heartbeat
    }
}

impl Admin<'_> {
    /// Begins to drain these storage nodes, if the cluster can do without all of them.
    ///
    /// # Errors
    /// A node does not exist, or too few nodes would remain for the default number of replicas.
    pub async fn begin_drains(self, nodes: &[NodeId]) -> Result<(), ClientError> {
        self.check_retirement(nodes, NodeMode::Draining).await?;
        for node in nodes {
            self.set_node_mode(*node, NodeMode::Draining).await?;
        }
        Ok(())
    }

    /// Checks that all these storage nodes together can be drained or removed.
    ///
    /// The cluster itself checks only one node at a time.
    ///
    /// # Errors
    /// The remaining nodes would be too few for the default replica count or its write quorum.
    pub async fn check_retirement(
        self,
        nodes: &[NodeId],
        mode: NodeMode,
    ) -> Result<(), ClientError> {
        let storage = self.nodes().await?.storage;
        let settings = self.settings().await?;

        // Ignore the nodes that are already draining or removed.
        let (leaving_nodes, remaining_nodes): (Vec<_>, Vec<_>) = storage
            .iter()
            .filter(|info| info.mode.stays())
            .partition(|info| nodes.contains(&info.address.node));
        if leaving_nodes.is_empty() {
            return Ok(());
        }

        // Compute the write quorum from today's failure domains, and check that the remaining nodes
        // still meet it.
        let domains = |nodes: Vec<&StorageNodeInfo>| {
            nodes.iter().map(|info| info.location.domains()).collect::<Vec<_>>()
        };
        let quorum = WriteQuorum::new(
            settings.replication,
            Topology::of(&domains(storage.iter().collect())),
            &settings,
        );
        check_left(settings.replication, quorum, &domains(remaining_nodes), mode)
            .map_err(ClientError::Refused)
    }

    /// Checks that the cluster's stripes, if any, fit on the storage nodes other than `nodes`.
    ///
    /// Otherwise the drain would never finish.
    ///
    /// # Errors
    /// The stripes do not fit, or a request fails.
    pub async fn check_stripes_fit(self, nodes: &[NodeId]) -> Result<(), PrecautionError> {
        let storage = self.nodes().await?.storage;
        let remaining_domains: Vec<_> = storage
            .iter()
            .filter(|info| info.mode.stays() && !nodes.contains(&info.address.node))
            .map(|info| info.location.domains())
            .collect();

        if let Some(shortage) = SpreadShortage::for_existing_stripes(&remaining_domains)
            && self.status().await?.coding.is_some_and(|totals| totals.coded_bytes > 0)
        {
            return Err(PrecautionError::StripesDoNotFit(shortage));
        }
        Ok(())
    }

    /// Checks that the other storage nodes have enough free space for the chunks on `nodes`.
    ///
    /// Nodes that are already draining are ignored.
    ///
    /// # Errors
    /// The chunks do not fit, or a request fails.
    pub async fn check_space(self, nodes: &[NodeId]) -> Result<(), PrecautionError> {
        self.check_stripes_fit(nodes).await?;
        let storage = self.nodes().await?.storage;
        let replication = self.settings().await?.replication;

        let space_of = |info: &StorageNodeInfo| {
            Some(NodeSpace {
                node: info.address.node,
                domains: info.location.domains(),
                // A drain uses either class.
                class: None,
                load: info.load?,
            })
        };
        let spaces = storage
            .iter()
            .filter(|info| info.mode.stays())
            .filter(|info| info.health == Health::Alive || nodes.contains(&info.address.node))
            .filter_map(space_of)
            .collect();

        match capacity::lacking_space(spaces, nodes, replication) {
            Some(shortfall) => Err(PrecautionError::TooLittleSpace(shortfall)),
            None => Ok(()),
        }
    }

    /// Returns the progress of a node's drain, which must have begun by the time `began`.
    ///
    /// # Errors
    /// The node does not exist.
    pub async fn drain_progress(
        self,
        node: NodeId,
        began: Instant,
    ) -> Result<DrainProgress, ClientError> {
        self.await_overdue_nodes(Some(node)).await?;

        let status = self.status().await?;
        let has_uploads = status.open_uploads > 0;
        let draining_for = began.elapsed();
        let nodes = self.nodes().await?.storage;
        let info = find(&nodes, node)?.clone();
        let remaining_nodes = nodes.iter().filter(|info| info.mode.stays()).count();

        // The leader learns about the node's chunks of open uploads from its next heartbeat.
        let has_reported =
            info.silent_ms.is_some_and(|silent_ms| Duration::from_millis(silent_ms) < draining_for);
        let may_have_unreported_chunks =
            has_uploads && !has_reported && matches!(info.health, Health::Alive | Health::Unknown);

        // Collect examples: `files` still have chunks to move, and `oversized` files need more
        // replicas than there are remaining nodes.
        let mut files = Vec::new();
        let mut oversized = Vec::new();
        let mut has_uncounted_chunks = false;
        let collect_examples = |file: FileAtRisk, is_counted: bool| {
            if !is_counted {
                has_uncounted_chunks = true;
                return;
            }
            if usize::from(file.copies) > remaining_nodes {
                add_example(&mut oversized, &file);
            }
            add_example(&mut files, &file);
        };
        let totals = self.count_chunks_to_move(node, collect_examples).await?;

        // The totals skip data that an operator has abandoned as lost. The drain may leave that data
        // behind only once the node is dead.
        let must_wait_for_death = has_uncounted_chunks
            && find(&self.nodes().await?.storage, node)?.health != Health::Dead;
        let awaits_heartbeat = may_have_unreported_chunks
            || must_wait_for_death
            || may_hold_unrecorded(&info, &status);

        Ok(DrainProgress {
            node: info,
            left: totals,
            files,
            oversized,
            staying: remaining_nodes,
            awaits_heartbeat,
            unchecked_node: other_unchecked_node(node, &nodes),
        })
    }

    /// Puts a storage node into maintenance for `time`, if that is safe.
    ///
    /// It is safe if chunks can still be read and written without the node.
    ///
    /// # Errors
    /// [`ClientError::NodeIndispensable`], or the node does not exist.
    pub async fn begin_maintenance(self, node: NodeId, time: Duration) -> Result<(), ClientError> {
        let old_nodes = self.nodes().await?.storage;
        let old_mode = find(&old_nodes, node)?.mode;
        self.check_maintenance(node).await?;

        let until = self.status().await?.cluster_time.plus(time);
        self.set_node_mode(node, NodeMode::Maintenance { until }).await?;

        // Check again if another node's mode changed meanwhile. If two operators do this at once,
        // at least one now sees the other's node.
        let is_unchanged = |info: &StorageNodeInfo| {
            info.address.node == node
                || find(&old_nodes, info.address.node)
                    .is_ok_and(|old_info| old_info.mode == info.mode)
        };
        if self.nodes().await?.storage.iter().all(is_unchanged) {
            return Ok(());
        }

        let result = self.check_maintenance(node).await;
        if result.is_err() {
            self.set_node_mode(node, old_mode).await?;
        }
        result
    }

    /// Puts storage and metadata nodes into maintenance without checking availability.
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

    /// Returns the metadata nodes among `nodes` that go offline together with `machines`.
    ///
    /// A node whose zone is unknown counts as being in the chosen one.
    pub async fn members_on(
        self,
        nodes: &ClusterNodes,
        machines: MachineChoice<'_>,
    ) -> Result<BTreeSet<NodeId>, ClientError> {
        let mut members =
            members_on_hosts(&nodes.metadata, &nodes.storage, Some(machines), |_| false);

        // Also search the owners of the certified keys: a host whose service has never reported
        // appears only in that list.
        if let MachineChoice { host: host @ Some(_), zone: None } = machines {
            let holders = match Joining(self.0).holders().await {
                Err(ClientError::Refused(Refusal::NotPermitted)) => Vec::new(),
                holders => holders?,
            };
            for (_, holder) in &holders {
                if holder.host.as_deref() == host
                    && let Some(node) = holder.node()
                    && node.role == Role::Metadata
                {
                    members.insert(node.id);
                }
            }
        }

        members.retain(|node| nodes.metadata.iter().any(|member| member.address.node == *node));
        Ok(members)
    }

    /// Puts the `storage` nodes and the metadata `members` into maintenance for `time`.
    ///
    /// If one of them is refused, the changes to the others are undone.
    ///
    /// # Errors
    /// [`ClientError::NodeIndispensable`] if chunks would become unreadable, writes would fail, or
    /// Raft would lose its majority. Also fails if a node does not exist.
    pub async fn begin_joint_maintenance(
        self,
        storage: &[NodeId],
        members: &BTreeSet<NodeId>,
        time: Duration,
    ) -> Result<(), ClientError> {
        let until = self.status().await?.cluster_time.plus(time);
        let old_nodes = self.nodes().await?.storage;
        let mut changed_nodes = Vec::new();

        // To "excuse" a metadata node is to put it into maintenance. With an empty list, the
        // request only returns the nodes that are already excused.
        let excused_before =
            if members.is_empty() { Vec::new() } else { self.excuse_members([], until).await? };
        self.check_members(members).await?;

        let begin = async {
            for node in storage {
                self.begin_maintenance(*node, time).await?;
                changed_nodes.push(*node);
            }
            if members.is_empty() {
                return Ok(());
            }
            // Check again after recording: if two operators do this at once, at least one now sees
            // the other's host.
            self.excuse_members(members.iter().copied(), until).await?;
            self.check_members(members).await
        };
        let outcome = begin.await;

        // Undo a partial change.
        if outcome.is_err() {
            for node in changed_nodes {
                self.set_node_mode(node, find(&old_nodes, node)?.mode).await?;
            }

            let new_members: Vec<_> =
                members.iter().copied().filter(|member| !excused_before.contains(member)).collect();
            if !new_members.is_empty() {
                self.excuse_members(new_members, MAINTENANCE_ENDED).await?;
            }
        }

        outcome
    }

    /// Puts metadata nodes into maintenance until the given time, without any check.
    ///
    /// Returns all metadata nodes in maintenance.
    pub async fn excuse_members(
        self,
        nodes: impl IntoIterator<Item = NodeId>,
        until: ClusterTime,
    ) -> Result<Vec<NodeId>, ClientError> {
        self.excuse(nodes.into_iter().map(NodeName::metadata).collect(), until).await
    }

    /// Puts `gateways` into maintenance for `time`. A `time` of zero ends the maintenance.
    pub async fn excuse_gateways(
        self,
        gateways: &[NodeName],
        time: Duration,
    ) -> Result<(), ClientError> {
        if !gateways.is_empty() {
            let now = self.status().await?.cluster_time;
            let until = if time.is_zero() { MAINTENANCE_ENDED } else { now.plus(time) };
            self.excuse(gateways.to_vec(), until).await?;
        }
        Ok(())
    }

    /// Records a maintenance of metadata nodes or gateways.
    ///
    /// Returns all metadata nodes that are in maintenance.
    async fn excuse(
        self,
        nodes: Vec<NodeName>,
        until: ClusterTime,
    ) -> Result<Vec<NodeId>, ClientError> {
        self.0.ask_cluster(&ExcuseMembers { nodes, until }).await
    }

    /// Checks that the cluster can do without the `leaving` metadata nodes.
    ///
    /// The caller must just have written a log entry. Only the nodes that store it count, because a
    /// node that has stopped or whose disk hangs looks healthy for some seconds.
    async fn check_members(self, leaving: &BTreeSet<NodeId>) -> Result<(), ClientError> {
        if leaving.is_empty() {
            return Ok(());
        }

        let deadline = Instant::now() + RESTART_WAIT;
        let new_entry = self.status().await?.applied;
        loop {
            let status = self.status().await?;
            let nodes = self.nodes().await?;

            let mut offline = status.excused_members;
            let unproven = nodes.metadata.iter().filter(|member| member.matched < Some(new_entry));
            offline.extend(unproven.map(|member| member.address.node));

            let mut full = Vec::new();
            for problem in status.problems {
                if let Problem::MetadataDisksFull(members) = problem {
                    full = members;
                }
            }

            let Some((node, risk)) =
                find_member_risk(leaving, &offline, &nodes.metadata, &nodes.storage, &full)
            else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                return Err(ClientError::NodeIndispensable {
                    node: NodeName::metadata(node),
                    risk,
                });
            }
            sleep(READY_POLL).await;
        }
    }

    /// Waits until each overdue storage node has sent a heartbeat or has become suspect.
    ///
    /// Call this before counting replicas, because the leader counts those of a crashed node until
    /// it is suspect. The node `except` is not awaited. Returns the current storage nodes.
    pub(super) async fn await_overdue_nodes(
        self,
        except: Option<NodeId>,
    ) -> Result<Vec<StorageNodeInfo>, ClientError> {
        let settings = self.settings().await?;
        let deadline = Instant::now() + Duration::from_millis(settings.suspect_after_ms);
        let mut nodes = self.nodes().await?;
        let mut awaited_nodes = nodes.overdue(settings.heartbeat_interval_ms);
        awaited_nodes.retain(|node| node.role == Role::Storage && Some(node.id) != except);

        // Never add to the list: in a large, busy cluster, some heartbeat may always be late.
        while !awaited_nodes.is_empty() && Instant::now() < deadline {
            sleep(READY_POLL).await;
            nodes = self.nodes().await?;
            let overdue_nodes = nodes.overdue(settings.heartbeat_interval_ms);
            awaited_nodes.retain(|node| overdue_nodes.contains(node));
        }
        Ok(nodes.storage)
    }

    /// Gives the nodes other than `node` a moment to check their disks. Returns one that has not.
    async fn await_disk_checks(self, node: NodeId) -> Result<Option<NodeId>, ClientError> {
        let deadline = Instant::now() + DISK_CHECK_WAIT;
        loop {
            let unchecked_node = other_unchecked_node(node, &self.nodes().await?.storage);
            if unchecked_node.is_none() || Instant::now() >= deadline {
                return Ok(unchecked_node);
            }
            sleep(READY_POLL).await;
        }
    }

    /// Counts the chunks that are unavailable without a node, before its disk is given up for good.
    ///
    /// # Errors
    /// [`ClientError::NodeIndispensable`] if chunks seem to have no other replica while another
    /// node is checking its disk. Nobody can tell then what would be lost.
    pub async fn count_remaining_copies(
        self,
        node: NodeId,
        at_risk: impl FnMut(FileAtRisk),
    ) -> Result<ChunkTotals, ClientError> {
        self.await_overdue_nodes(Some(node)).await?;
        let unchecked_node = self.await_disk_checks(node).await?;
        let totals = self.count_last_copies(node, at_risk).await?;

        match unchecked_node {
            Some(other) if totals.unavailable > 0 => Err(ClientError::NodeIndispensable {
                node: NodeName::storage(node),
                risk: MaintenanceRisk::Unchecked(other),
            }),
            _ => Ok(totals),
        }
    }

    /// Checks that chunks can still be read and written while a storage node is offline.
    async fn check_maintenance(self, node: NodeId) -> Result<(), ClientError> {
        self.await_overdue_nodes(Some(node)).await?;

        let deadline = Instant::now() + RESTART_WAIT;
        loop {
            // One chunk that needs the node is enough to refuse.
            let request =
                AssessCopies { without: Some(node), method: CountMethod::Quick, after: None };
            let is_needed = |totals: ChunkTotals| totals.without_active_copy > 0;
            let totals = self.assess_until(request, |_, _| {}, is_needed).await?.totals;

            let nodes = self.nodes().await?.storage;
            let Some(risk) = find_risk(node, &nodes, totals, &self.settings().await?) else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                return Err(ClientError::NodeIndispensable { node: NodeName::storage(node), risk });
            }
            sleep(READY_POLL).await;
        }
    }
}

/// Returns true if files may need replicas or parity on a node whose records a recovery lost.
///
/// Counts of the node's chunks miss those, so call this with data from before the count.
pub(super) fn may_hold_unrecorded(node: &StorageNodeInfo, status: &ClusterSummary) -> bool {
    if !status.history.is_recovered() || node.health == Health::Dead {
        return false;
    }
    let Some(load) = node.load else { return true };

    load.is_unchecked || load.pending_copies > 0
}

/// Adds a reference to a list of examples, unless the list already has it or is full.
fn add_example(examples: &mut Vec<FileAtRisk>, file: &FileAtRisk) {
    let is_listed = examples.iter().any(|example| example.reference == file.reference);
    if !is_listed && examples.len() < DRAIN_FILES_NAMED_MAX {
        examples.push(file.clone());
    }
}

fn find(nodes: &[StorageNodeInfo], node: NodeId) -> Result<&StorageNodeInfo, ClientError> {
    nodes
        .iter()
        .find(|info| info.address.node == node)
        .ok_or(ClientError::Refused(Refusal::UnknownNode))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use dfs_core::placement::capacity::StorageLoad;
    use dfs_core::types::time::WallTime;

    #[test]
    fn after_a_recovery_a_node_is_needed_until_it_has_reported_its_replicas() {
        let node_with = |pending_copies| StorageNodeInfo {
            health: Health::Alive,
            load: Some(StorageLoad { pending_copies, ..StorageLoad::default() }),
            ..sample::storage_node(1)
        };
        let mut status = sample::summary();
        assert!(!may_hold_unrecorded(&node_with(1), &status));

        status.history = status.history.next([], WallTime(1_000_000), 7);
        assert!(may_hold_unrecorded(&node_with(1), &status));
        assert!(!may_hold_unrecorded(&node_with(0), &status));
    }
}
