//! The repair planner's view of stripes, and the redundancy of chunks with and without parity.

use super::salvage::SalvageNeed;
use super::{ChunkFacts, CopyFacts, GroupFacts, KnownNodes, NodeFacts};
use dfs_core::limit::CHUNK_BYTES_MAX;
use dfs_core::placement::erasure::{
    Coding, CodingStage, GroupShape, Holder, LIKE_COPIES, Margin, SpreadLimit, Stripe,
    can_replace_stripe, margin,
};
use dfs_core::placement::location::Domains;
use dfs_core::placement::survival::Tolerance;
use dfs_core::types::id::{ChunkId, GroupIndex, NodeId};
use dfs_core::wire::metadata::Health;
use std::sync::Arc;

/// Whether a group has parity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ParityFacts {
    /// The group has no parity, and its blob is not suitable for erasure coding.
    #[default]
    Unsuitable,
    /// The group has no parity yet, but could be encoded with this shape.
    Possible(GroupShape),
    /// The group has parity, or is itself a parity group.
    Present(Arc<CodingFacts>),
}

/// A group of data chunks together with its parity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodingFacts {
    /// The coding state, as recorded in the metadata.
    pub coding: Coding,
    /// The stripes of the group.
    pub stripes: Vec<StripeFacts>,
    /// The minimum spread of each stripe's shards over failure domains.
    pub limit: SpreadLimit,
}

/// One stripe, with the replicas of its shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StripeFacts {
    /// The layout of the stripe.
    pub stripe: Stripe,
    /// The shards of the stripe. Shards past the end of the blob are omitted.
    pub shards: Vec<ChunkFacts>,
}

/// The redundancy of a chunk, expressed as a number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkRedundancy {
    /// The number of replicas that the chunk has.
    ///
    /// For a shard, this is the number of replicas that would survive as many disk failures as its
    /// stripe. It is below `wanted` while the stripe is degraded, and zero if the chunk cannot be
    /// read.
    pub copies: u32,
    /// The number of replicas that the chunk should have.
    pub wanted: u32,
}

/// A filter of nodes: returns the failure domains of a node if its replicas count, and otherwise
/// `None`.
pub(super) type Usable<'u> = &'u dyn Fn(NodeId) -> Option<Domains>;

impl ChunkRedundancy {
    /// Returns the number of missing replicas.
    #[must_use]
    pub fn missing(self) -> u32 {
        self.wanted.saturating_sub(self.copies)
    }
}

impl CodingFacts {
    /// Arranges the chunks of a data group and its parity group into stripes.
    ///
    /// `chunks` are from one of the two groups, and `partner_chunks` from the other. Returns `None`
    /// if a shard is missing.
    #[must_use]
    pub fn new(
        coding: Coding,
        limit: SpreadLimit,
        group: GroupIndex,
        chunks: &[ChunkFacts],
        partner_chunks: &[ChunkFacts],
    ) -> Option<CodingFacts> {
        let find_chunk = |index| {
            chunks.iter().chain(partner_chunks).find(|facts| facts.chunk.index == index).cloned()
        };

        let mut stripes = Vec::new();
        for stripe in coding.shape.stripes(group) {
            let shards = stripe
                .shards()
                .map(|shard| find_chunk(stripe.chunk(shard)))
                .collect::<Option<_>>()?;
            stripes.push(StripeFacts { stripe, shards });
        }
        Some(CodingFacts { coding, limit, stripes })
    }

    /// Returns the stripe of a chunk, and the chunk's index among its shards.
    #[must_use]
    pub fn stripe_of(&self, chunk: ChunkId) -> Option<(&StripeFacts, usize)> {
        self.stripes.iter().find_map(|stripe| {
            let index = stripe.shards.iter().position(|shard| shard.chunk == chunk)?;
            Some((stripe, index))
        })
    }
}

impl ChunkFacts {
    /// Returns true for a parity chunk.
    #[must_use]
    pub fn is_parity(&self) -> bool {
        self.chunk.index.group().is_parity()
    }

    /// Returns the usable nodes that have a valid replica for which `filter` is true.
    fn holders(&self, filter: impl Fn(&CopyFacts) -> bool, usable: Usable<'_>) -> Vec<Holder> {
        let copies = self.copies.iter().filter(|copy| copy.counts && filter(copy));
        copies
            .filter_map(|copy| Some(Holder { node: copy.node, domains: usable(copy.node)? }))
            .collect()
    }
}

impl StripeFacts {
    /// Returns for each shard the nodes that have a valid replica and pass the `usable` filter.
    pub(super) fn holders(&self, usable: Usable<'_>) -> Vec<Vec<Holder>> {
        self.shards.iter().map(|shard| shard.holders(|_| true, usable)).collect()
    }

    /// Returns for each shard the holders that are in service and have verified their replica.
    pub(super) fn verified_holders(&self, nodes: &KnownNodes) -> Vec<Vec<Holder>> {
        self.shards
            .iter()
            .map(|shard| shard.holders(|copy| copy.verified, &in_service(nodes)))
            .collect()
    }

    /// Returns the lowest number of disks whose loss makes one of the data chunks unreadable.
    pub(super) fn min_equivalent_replicas(&self, nodes: &KnownNodes) -> u32 {
        let holders = self.holders(&live(nodes));
        // `margin.disks` is the number of disk failures that the chunk survives. A chunk without a
        // margin is unreadable already.
        let failures_to_lose = |index| margin(&holders, index).map_or(0, |margin| margin.disks + 1);
        (0..self.data().count()).map(failures_to_lose).min().unwrap_or(0)
    }

    /// Returns the data chunks.
    pub(super) fn data(&self) -> impl Iterator<Item = &ChunkFacts> {
        self.shards.iter().filter(|shard| !shard.is_parity())
    }

    /// Returns true if every data chunk has enough replicas to do without parity.
    ///
    /// Only replicas that are in service and pass `filter` count. Their spread over failure domains
    /// is compared with that of `all_holders`, the nodes of the whole stripe.
    pub(super) fn has_copies(
        &self,
        replication: u8,
        nodes: &KnownNodes,
        filter: fn(&CopyFacts) -> bool,
    ) -> bool {
        let all_holders = self.holders(&nodes_where(nodes, |_| true)).concat();
        self.data().all(|chunk| {
            can_replace_stripe(
                &chunk.holders(filter, &in_service(nodes)),
                replication,
                &all_holders,
            )
        })
    }

    /// Returns true if a shard has a second replica, and the stripe already has its minimum spread.
    pub(super) fn has_extra_replicas(&self, nodes: &KnownNodes) -> bool {
        self.shards.iter().any(|shard| shard.in_service(nodes).nth(1).is_some())
            && least_limit(nodes).is_met(&self.holders(&in_service(nodes)))
    }

    /// Returns true if replicas must be verified or deleted before the stripe's stage is complete.
    pub(super) fn needs_verify_or_delete(
        &self,
        stage: CodingStage,
        replication: u8,
        nodes: &KnownNodes,
    ) -> bool {
        let has_copy = |shard: &ChunkFacts| shard.in_service(nodes).next().is_some();

        match stage {
            // Parity is being built. Work remains while the verified replicas lack the required
            // spread.
            CodingStage::Building => !strictest_limit(nodes).is_met(&self.verified_holders(nodes)),
            // The stripe relies on parity. Work remains while a shard has extra replicas to delete.
            CodingStage::Coded => self.has_extra_replicas(nodes),
            // The stripe is returning to replication. Once the data has all its replicas, work
            // remains while some are unverified or a parity shard still exists.
            CodingStage::Leaving => {
                self.has_copies(replication, nodes, |_| true)
                    && (!self.has_copies(replication, nodes, |copy| copy.verified)
                        || self.shards.iter().any(|shard| shard.is_parity() && has_copy(shard)))
            }
        }
    }
}

impl GroupFacts {
    /// Returns the stripes of the group, if it has parity or is parity.
    #[must_use]
    pub fn coding(&self) -> Option<&CodingFacts> {
        if let ParityFacts::Present(facts) = &self.parity { Some(facts) } else { None }
    }

    /// Returns the stripe of a chunk, if it has parity.
    pub(super) fn stripe_of(&self, chunk: &ChunkFacts) -> Option<&StripeFacts> {
        Some(self.coding()?.stripe_of(chunk.chunk)?.0)
    }

    /// Returns true if the intact blocks of damaged replicas or shards may add up to a chunk.
    pub(super) fn may_be_salvaged(&self, chunk: &ChunkFacts, nodes: &KnownNodes) -> bool {
        SalvageNeed::of(chunk, self.stripe_of(chunk), nodes).is_some()
    }

    /// Returns true if the group is fully erasure-coded, so that each shard needs only one replica.
    pub(crate) fn is_coded(&self) -> bool {
        self.coding().is_some_and(|facts| facts.coding.stage == CodingStage::Coded)
    }

    /// Returns how many more failures a chunk survives, or `None` if it cannot be read.
    ///
    /// Only replicas on `usable` nodes count.
    #[must_use]
    pub fn margin(&self, chunk: &ChunkFacts, usable: Usable<'_>) -> Option<Margin> {
        match self.coding().and_then(|facts| facts.stripe_of(chunk.chunk)) {
            Some((stripe, index)) => margin(&stripe.holders(usable), index),
            // Treat a chunk without parity as a stripe with a single shard, at index 0.
            None => margin(&[chunk.holders(|_| true, usable)], 0),
        }
    }

    /// Returns the [margin](Self::margin) that can be promised, for all kinds of failure domains.
    ///
    /// Parity counts only once two hosts have agreed on it.
    #[must_use]
    pub fn tolerance(&self, chunk: &ChunkFacts, usable: Usable<'_>) -> Option<Tolerance> {
        let agreed_coding = self.coding().filter(|facts| facts.coding.is_agreed());
        match agreed_coding.and_then(|facts| facts.stripe_of(chunk.chunk)) {
            Some((stripe, index)) => Tolerance::of_chunk(&stripe.holders(usable), index),
            None => Tolerance::of_chunk(&[chunk.holders(|_| true, usable)], 0),
        }
    }

    /// Returns the redundancy of a chunk, counting only replicas on `usable` nodes.
    ///
    /// With erasure coding, the result is the number of replicas that would survive as many disk
    /// failures; a healthy stripe equals [`LIKE_COPIES`] replicas. A parity chunk counts like the
    /// worst data chunk of its stripe.
    #[must_use]
    pub fn worth(&self, chunk: &ChunkFacts, usable: Usable<'_>) -> ChunkRedundancy {
        // Without parity, just count the replicas. That is cheaper than `margin`, and this code
        // runs for every chunk in the cluster.
        let copies = chunk.count(|copy| copy.counts && usable(copy.node).is_some());
        let without_parity = ChunkRedundancy { copies, wanted: self.replication.into() };
        let Some(facts) = self.coding() else { return without_parity };
        let Some((stripe, _)) = facts.stripe_of(chunk.chunk) else { return without_parity };
        if chunk.is_parity() {
            return stripe
                .data()
                .map(|data| self.worth(data, usable))
                .min_by_key(|worth| worth.copies)
                .unwrap_or(without_parity);
        }

        // A chunk relies on its replicas while parity is being built, and on its stripe once it is
        // coded. While it returns to replication (`Leaving`), either is enough, provided that a
        // stripe is as safe as the replicas would be, and that two hosts agreed on its parity.
        let is_spread = || facts.limit.is_met(&stripe.holders(usable));
        let is_replicated = without_parity.missing() == 0;
        let is_healthy = match facts.coding.stage {
            CodingStage::Building => is_replicated,
            CodingStage::Coded => is_spread(),
            CodingStage::Leaving => {
                let may_rely_on_parity =
                    self.replication <= LIKE_COPIES && facts.coding.is_agreed();
                is_replicated || (may_rely_on_parity && is_spread())
            }
        };
        let goal = u32::from(if self.is_coded() { LIKE_COPIES } else { self.replication });
        if is_healthy {
            return ChunkRedundancy { copies: goal, wanted: goal };
        }

        // Report a degraded chunk as below its goal. The cap is at least one, because zero would
        // mean unreadable.
        let equivalent_replicas = self.margin(chunk, usable).map_or(0, |margin| margin.disks + 1);
        ChunkRedundancy { copies: equivalent_replicas.min(goal.max(2) - 1), wanted: goal }
    }

    /// Returns a chunk's redundancy in equivalent replicas, ignoring replicas on dead nodes.
    #[must_use]
    pub fn live_redundancy(&self, chunk: &ChunkFacts, nodes: &KnownNodes) -> ChunkRedundancy {
        self.worth(chunk, &live(nodes))
    }
}

/// Returns a [`Usable`] filter that selects the nodes for which `predicate` is true.
fn nodes_where(
    nodes: &KnownNodes,
    predicate: fn(&NodeFacts) -> bool,
) -> impl Fn(NodeId) -> Option<Domains> {
    move |node| nodes.get(&node).filter(|facts| predicate(facts)).map(|facts| facts.domains)
}

/// Selects the nodes that are not dead.
pub(super) fn live(nodes: &KnownNodes) -> impl Fn(NodeId) -> Option<Domains> {
    nodes_where(nodes, |node| node.health != Health::Dead)
}

/// Selects the nodes that are neither dead nor leaving the cluster.
pub(super) fn staying(nodes: &KnownNodes) -> impl Fn(NodeId) -> Option<Domains> {
    nodes_where(nodes, |node| node.health != Health::Dead && node.mode.stays())
}

/// Selects the nodes that are alive, and neither draining nor in maintenance.
pub(super) fn in_service(nodes: &KnownNodes) -> impl Fn(NodeId) -> Option<Domains> {
    nodes_where(nodes, NodeFacts::is_in_service)
}

/// Returns the minimum spread over failure domains that every stripe's shards must have.
///
/// Dead nodes are included, because their zones may come back.
pub(super) fn least_limit(nodes: &KnownNodes) -> SpreadLimit {
    SpreadLimit::of(nodes.values().filter(|node| node.mode.stays()).map(|node| node.domains))
}

/// Returns the domains of the nodes that have free space for a shard.
pub(super) fn with_space(nodes: &KnownNodes) -> impl Iterator<Item = Domains> {
    let has_space = |node: &&NodeFacts| {
        node.takes_moves() && node.available_bytes >= u64::from(CHUNK_BYTES_MAX)
    };
    nodes.values().filter(has_space).map(|node| node.domains)
}

/// Returns the widest spread of shards that the nodes with free space allow.
///
/// A replica of a shard may be deleted only if its stripe still meets this limit afterwards.
pub(super) fn strictest_limit(nodes: &KnownNodes) -> SpreadLimit {
    least_limit(nodes).strictest_on(with_space(nodes))
}

/// Returns true if six hosts have free space, so that each shard needs a host of its own.
#[must_use]
pub fn needs_six_hosts(nodes: &KnownNodes) -> bool {
    // The strictest spread limit differs from the least one only when it requires a host per shard.
    strictest_limit(nodes) != least_limit(nodes)
}
