//! Compares a storage node's chunks with the metadata, and decides which ones it may delete.

use super::WatcherArguments;
use crate::metadata::repair_scheduler::{OtherNodes, RepairMessage};
use dfs_core::health::liveness::NodeStatus;
use dfs_core::limit::{DROPPED_COPIES_MAX, INVENTORY_PAGE_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::{
    CheckInventory, CheckWrites, CheckedInventory, CheckedWrites, DropCopies, DroppedCopies,
};
use dfs_core::wire::metadata::Health;
use dfs_metadata::repair::DeletionPermit;
use dfs_metadata::{self as meta, NodeRecord, UncountCopies};
use dfs_transport::endpoint::InboundRequest;
use tokio::time::Instant;

impl WatcherArguments {
    /// Compares a page of a storage node's chunk records with the metadata.
    pub(super) async fn check_inventory(
        &self,
        node: NodeId,
        request: CheckInventory,
        deadline: Instant,
    ) -> Result<CheckedInventory, Refusal> {
        if request.records.len() > INVENTORY_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }

        let _turn = self.inventory_turns.take(deadline).await?;

        // `alive` lists the other nodes whose replicas count when deciding if this node's are
        // surplus. With six hosts, each shard of a stripe must also have its own host.
        let is_newest = self.is_proven_newest(node, deadline).await?;
        let OtherNodes { alive, has_six_hosts } =
            self.repair.alive_without_copies_to(node, deadline).await?;

        let read = self.raft.read(move |view| {
            let other_replicas =
                meta::OtherCopies { alive: &alive, is_one_per_host: has_six_hosts };
            meta::check_inventory(view, node, other_replicas, &request)
        });
        let reply = read.await?;
        self.raft.check_history()?;

        // If the metadata could be outdated, clear the garbage list, so that the node deletes
        // nothing.
        Ok(if is_newest {
            reply
        } else {
            CheckedInventory { garbage: Vec::new(), is_partial: true, ..reply }
        })
    }

    /// Tells a storage node which of its recent writes are leftovers that it can delete.
    pub(super) async fn check_writes(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
    ) -> Result<CheckedWrites, Refusal> {
        let request: CheckWrites = inbound.decode()?;
        if request.records.len() > INVENTORY_PAGE_MAX {
            return Err(Refusal::TooLarge);
        }

        let mut reply =
            self.raft.read(move |view| meta::check_writes(view, node, &request)).await?;
        if !reply.left_over.is_empty() && !self.is_proven_newest(node, inbound.deadline).await? {
            // Postpone the deletions while the metadata could be outdated.
            reply.undecided.append(&mut reply.left_over);
            reply.undecided.sort_unstable();
        }

        self.raft.check_history().map(|()| reply)
    }

    /// Returns true if no running storage node can know newer metadata than this leader.
    ///
    /// This holds once `node`, and every other node that is not dead, has sent a heartbeat, which
    /// states the newest metadata that it has seen. Until then, an unknown chunk may belong to a
    /// newer state.
    async fn is_proven_newest(&self, node: NodeId, deadline: Instant) -> Result<bool, Refusal> {
        // A disk image from before a discard can have a backup that the operator has never seen.
        if self.raft.storage_nodes().get(node).is_some_and(NodeRecord::has_discarded) {
            let cluster = self.raft.state().cluster.ok_or(Refusal::Unavailable)?;
            let ancestry = self.raft.look_up_local(|view| meta::ancestry(view)).await?;
            if !self.backups.has_only_recovered(node, cluster.history, &ancestry) {
                return Ok(false);
            }
        }

        let nodes: Vec<NodeId> =
            self.raft.storage_nodes().iter().map(|record| record.node).collect();
        let status = self.handle.status(nodes.clone(), deadline).await?;

        let is_settled = |(other, status): (&NodeId, &NodeStatus)| {
            // `silent` is the time since the node's last heartbeat, or `None` if it has sent none.
            let has_reported = status.silent.is_some();
            has_reported || (*other != node && status.health == Health::Dead)
        };
        Ok(nodes.iter().zip(&status).all(is_settled))
    }

    /// Removes a node's surplus replicas from the metadata, so that the node can delete them.
    pub(super) async fn drop_copies(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
    ) -> Result<DroppedCopies, Refusal> {
        let DropCopies { incarnation, records } = inbound.decode()?;
        if records.len() > DROPPED_COPIES_MAX {
            return Err(Refusal::TooLarge);
        }

        let OtherNodes { alive, has_six_hosts } =
            self.repair.alive_for_deletion(node, records.clone(), inbound.deadline).await?;
        // If no other node's replicas count right now, drop nothing, and return the node's
        // unchanged counter of drops.
        if alive.is_empty() {
            let drops = self
                .raft
                .look_up(move |view| meta::node(view, node))
                .await?
                .map_or(0, |node| node.drops);
            return Ok(DroppedCopies { dropped: Vec::new(), drops });
        }

        let command = UncountCopies {
            node,
            incarnation,
            records: records.clone(),
            alive,
            is_one_per_host: has_six_hosts,
        };
        let reply = self.raft.write(command).await?;

        // If this message is lost, the copies that the node is receiving are ordered again.
        let chunks = reply.dropped.iter().map(|index| records[*index as usize].chunk).collect();
        let permit = DeletionPermit { node, drops: reply.drops, chunks };
        let _ = self.repair.slot.cast(RepairMessage::Permitted(permit));
        Ok(reply)
    }
}
