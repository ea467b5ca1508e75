//! Chooses the surplus replicas to delete, and queues them for their nodes.

use super::{Balancer, SETTLE};
use crate::repair::fill::Fill;
use crate::repair::stripe::{StripeFacts, in_service, strictest_limit};
use crate::repair::stripe_plan::is_newly_coded;
use crate::repair::{ChunkFacts, ClusterView, GroupFacts};
use dfs_core::limit::INVENTORY_PAGE_MAX;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::erasure::{CodingStage, Holder};
use dfs_core::placement::location::{self, Domains};
use dfs_core::placement::quorum::keeps_spread;
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::InventoryRecord;
use std::collections::BTreeSet;

impl Balancer {
    /// Chooses which replicas to delete from the chunks that have too many.
    ///
    /// All replicas of a chunk must be verified first. Unreachable replicas are deleted first, then
    /// the replicas that share the most failure domains with others, then those on the wrong
    /// class of disk, then the ones on the fullest nodes. A replica is never chosen if the others
    /// would span too few failure domains.
    pub fn choose_surplus(&mut self, group: &GroupFacts, view: &ClusterView<'_>) {
        if let Some(facts) = group.coding() {
            for stripe in &facts.stripes {
                self.choose_surplus_shards(stripe, facts.coding.stage, group, view);
            }
        }

        for chunk in group.chunks.iter().filter(|chunk| group.has_surplus(chunk, view.nodes)) {
            let mut holders: Vec<_> = chunk.in_service(view.nodes).collect();
            // If the surplus comes from the current batch of moves (`wave`), postpone the batch's
            // end (`settled_at`) until heartbeats reflect the deletion.
            let moved_from = self.wave.get(&chunk.chunk).copied();
            if moved_from.is_some() {
                self.settled_at = view.now + SETTLE;
            }
            if holders.iter().any(|(copy, _)| !copy.verified) {
                continue;
            }

            while holders.len() > usize::from(group.replication) {
                let domains: Vec<Domains> = holders.iter().map(|(_, node)| node.domains).collect();
                // Sort the most dispensable replica to the end.
                holders.sort_by_key(|(copy, node)| {
                    let index =
                        domains.iter().position(|domains| *domains == node.domains).unwrap_or(0);
                    (
                        keeps_spread(
                            group.replication,
                            &domains,
                            &location::others(&domains, index),
                        ),
                        // A move to another class often stays on its host. Deleting an unreachable
                        // replica instead of the source would leave two replicas on that host.
                        !node.is_reachable && node.class.is_none(),
                        node.domains.overlap(&domains),
                        !node.is_reachable,
                        moved_from == Some(copy.node),
                        node.lacks_class(group.class),
                        Fill::of(node).fraction(),
                    )
                });
                let Some((worst, _)) = holders.pop() else { break };
                self.queue_surplus_deletion(chunk, worst.node, view);
            }
        }
    }

    /// Chooses which replicas of a stripe to delete.
    ///
    /// A coded stripe keeps one replica of each shard. A stripe that returns to replication drops
    /// its parity once its data is fully replicated.
    fn choose_surplus_shards(
        &mut self,
        stripe: &StripeFacts,
        stage: CodingStage,
        &GroupFacts { replication, class, .. }: &GroupFacts,
        view: &ClusterView<'_>,
    ) {
        match stage {
            CodingStage::Leaving
                if stripe.has_copies(replication, view.nodes, |copy| copy.verified) =>
            {
                for shard in stripe.shards.iter().filter(|shard| shard.is_parity()) {
                    for (copy, _) in shard.in_service(view.nodes) {
                        self.queue_surplus_deletion(shard, copy.node, view);
                    }
                }
            }
            // During a conversion, the stripe still needs all its replicas.
            CodingStage::Building | CodingStage::Leaving => {}
            CodingStage::Coded => {
                // If a shard is in the current batch of moves (`wave`), postpone the batch's end.
                if stripe.shards.iter().any(|shard| self.wave.contains_key(&shard.chunk)) {
                    self.settled_at = view.now + SETTLE;
                }

                let Some(holders) = self.holders_to_keep(stripe, class, view) else { return };
                for (shard, holder) in stripe.shards.iter().zip(holders) {
                    for (copy, _) in
                        shard.in_service(view.nodes).filter(|(copy, _)| copy.node != holder.node)
                    {
                        self.queue_surplus_deletion(shard, copy.node, view);
                    }
                }
            }
        }
    }

    /// Chooses the node that keeps each shard, or returns `None` if nothing may be deleted yet.
    fn holders_to_keep(
        &self,
        stripe: &StripeFacts,
        class: DiskClass,
        view: &ClusterView<'_>,
    ) -> Option<Vec<Holder>> {
        // Extra replicas come from a recent conversion or from a move. After a move, wait until all
        // replicas are verified, so that the better one can stay.
        let mut holders = stripe.verified_holders(view.nodes);
        if !is_newly_coded(stripe) && holders != stripe.holders(&in_service(view.nodes)) {
            return None;
        }

        // Sort each shard's holders, best first: reachable, then outside the domains of the shards
        // that have only one holder, then not the source of a move, then of the stripe's class,
        // then emptiest.
        let fixed_domains: Vec<Domains> = holders
            .iter()
            .filter(|candidates| candidates.len() == 1)
            .map(|candidates| candidates[0].domains)
            .collect();
        for (candidates, shard) in holders.iter_mut().zip(&stripe.shards) {
            candidates.sort_by_key(|holder| {
                let node = &view.nodes[&holder.node];
                let is_moved = self.wave.get(&shard.chunk) == Some(&holder.node);
                (
                    !node.is_reachable,
                    holder.domains.overlap(&fixed_domains),
                    is_moved,
                    node.lacks_class(class),
                    Fill::of(node).fraction(),
                )
            });
        }

        // Match each shard to one holder. The result is `None` if any shard is left without one.
        strictest_limit(view.nodes).assign(&holders).into_iter().collect()
    }

    /// Queues the replica of `chunk` on `node` for deletion, unless the node's queue is full.
    fn queue_surplus_deletion(&mut self, chunk: &ChunkFacts, node: NodeId, view: &ClusterView<'_>) {
        self.deleting_until = view.now + 3 * self.settings.heartbeat_interval();

        let queue = self.surplus.entry(node).or_default();
        if queue.len() < INVENTORY_PAGE_MAX {
            queue.insert(InventoryRecord { chunk: chunk.chunk, epoch: chunk.epoch });
        }
    }

    /// Returns the number of deletions that wait for a heartbeat.
    #[must_use]
    pub fn queued_deletions(&self) -> usize {
        self.surplus.values().map(BTreeSet::len).sum()
    }

    /// Takes the list of replicas that a node should delete.
    ///
    /// If the node fails to delete a replica, a later scan chooses it again.
    pub fn hand_out(&mut self, node: NodeId) -> Vec<InventoryRecord> {
        self.surplus.remove(&node).into_iter().flatten().collect()
    }
}
