//! Chooses the move that improves a chunk or a stripe the most.

use super::Balancer;
use crate::repair::fill::{Fill, size_on_disk};
use crate::repair::{ChunkFacts, ClusterView, OrderLeases};
use dfs_core::placement::class::{ClassRank, DiskClass, RETURN_UNTIL_PERCENT};
use dfs_core::placement::location::{self, Domains};
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::CopyReason;
use std::cmp::Reverse;

/// A replica that should be on another node.
pub(super) struct Move<'c> {
    pub chunk: &'c ChunkFacts,
    pub from: NodeId,
    pub to: NodeId,
    pub reason: CopyReason,
}

/// A node that could receive a moved replica.
struct MoveTarget {
    node: NodeId,
    domains: Domains,
    fill: Fill,
    /// The cached result of [`Fill::fraction`].
    fraction: u128,
    class: Option<DiskClass>,
    /// How well the node suits the class of the replica.
    class_rank: ClassRank,
    /// True if the node has the replica's class, and takes replicas from the other class.
    takes_returns: bool,
}

/// What a move improves, from least to most important.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MoveGain {
    Balance,
    Class,
    Spread,
}

impl Balancer {
    /// Chooses which replica of these chunks should move, and where.
    ///
    /// The chunks belong on disks of `class`. `is_safe` can veto a move. It receives the domains
    /// of all replicas before and after the move.
    ///
    /// Moves end: each improves the spread, or keeps it and takes a replica to its class, or keeps
    /// both and evens out the disks.
    pub(super) fn best_move<'c>(
        &self,
        chunks: &'c [ChunkFacts],
        class: DiskClass,
        is_safe: &dyn Fn(&[Domains], &[Domains]) -> bool,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Option<Move<'c>> {
        let bytes = size_on_disk(chunks.iter().map(|chunk| chunk.length).max()?);
        let min_bytes = bytes.max(self.settings.rebalance_min_mib << 20);
        let targets = self.move_targets(chunks, class, bytes, view, leases);
        let (holders, domains): (Vec<NodeId>, Vec<Domains>) = chunks
            .iter()
            .flat_map(|chunk| chunk.in_service(view.nodes))
            .map(|(copy, node)| (copy.node, node.domains))
            .unzip();

        // Find the best target for each replica, and keep the moves that are useful and safe.
        // `overlap` measures the failure domains shared with the other replicas; lower is better.
        let moves = holders.iter().enumerate().filter_map(|(index, from)| {
            let others = location::others(&domains, index);
            let holder_fill = *self.fills.get(from)?;
            let holder = &view.nodes[from];
            let old_overlap = domains[index].overlap(&others);

            let options = targets.iter().filter_map(|target| {
                let overlap = target.domains.overlap(&others);
                let gain = if overlap > old_overlap {
                    return None;
                } else if overlap < old_overlap {
                    MoveGain::Spread
                } else if holder.lacks_class(class) && target.takes_returns {
                    MoveGain::Class
                } else if holder.class == target.class && target.class_rank != ClassRank::Reserve {
                    MoveGain::Balance
                } else {
                    return None;
                };
                Some((overlap, gain, target))
            });
            let (_, gain, target) = options.min_by_key(|(overlap, gain, target)| {
                (*overlap, Reverse(*gain), target.class_rank, target.fraction)
            })?;
            if gain == MoveGain::Balance && !holder_fill.can_give(target.fill, min_bytes) {
                return None;
            }

            let new_domains = [&others[..], &[target.domains]].concat();
            if !is_safe(&domains, &new_domains) {
                return None;
            }
            Some((gain, holder_fill.fraction(), *from, target.node))
        });

        // Prefer the most important gain, then a move off the fullest node.
        let (gain, _, from, to) = moves.max()?;
        let reason = match gain {
            MoveGain::Spread => CopyReason::Misplaced,
            MoveGain::Class => CopyReason::WrongClass,
            MoveGain::Balance => CopyReason::Rebalance,
        };
        Some(Move { chunk: chunks.iter().find(|chunk| chunk.is_on(from))?, from, to, reason })
    }

    /// Returns the nodes that hold none of these chunks, and can take a replica of `bytes` bytes.
    fn move_targets(
        &self,
        chunks: &[ChunkFacts],
        class: DiskClass,
        bytes: u64,
        view: &ClusterView<'_>,
        leases: &OrderLeases,
    ) -> Vec<MoveTarget> {
        let unfit_nodes: Vec<NodeId> =
            chunks.iter().flat_map(|chunk| leases.unfit_targets(chunk.chunk, view.now)).collect();
        let is_eligible = |node: NodeId| {
            chunks.iter().all(|chunk| !chunk.is_on(node)) && !unfit_nodes.contains(&node)
        };

        let mut targets = Vec::new();
        for node in self.serving.iter().filter(|node| node.takes_moves && is_eligible(node.id)) {
            if let Some(&fill) = self.fills.get(&node.id)
                && fill.capacity.saturating_sub(fill.used) >= bytes
            {
                let space = fill.free_share();
                let takes_returns = node.class == Some(class)
                    && self.search.classes.as_ref().is_some_and(|classes| classes.is_open(node.id))
                    && space.reaches(RETURN_UNTIL_PERCENT);
                targets.push(MoveTarget {
                    node: node.id,
                    domains: node.domains,
                    fill,
                    fraction: fill.fraction(),
                    class: node.class,
                    class_rank: ClassRank::of(class, node.class, space),
                    takes_returns,
                });
            }
        }
        targets
    }
}
