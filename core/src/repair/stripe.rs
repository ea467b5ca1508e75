//! What repair knows about stripes, and how safe a chunk is with or without one.

use super::{ChunkFacts, CopyFacts, GroupFacts, KnownNodes, NodeFacts};
use crate::erasure::{
    Coding, CodingStage, GroupShape, Holder, LIKE_COPIES, Margin, SpreadLimit, Stripe, can_replace_stripe, margin,
};
use crate::id::{ChunkId, GroupIndex, NodeId};
use crate::limit::CHUNK_BYTES_MAX;
use crate::location::Domains;
use crate::wire::metadata::Health;
use std::sync::Arc;

/// Whether a group has parity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ParityFacts {
    /// It has none, and its blob keeps its copies.
    #[default]
    Unsuitable,
    /// It has none, and would have this shape.
    Possible(GroupShape),
    /// It has parity, or is parity.
    Present(Arc<CodingFacts>),
}

/// A group of data chunks together with its parity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodingFacts {
    /// The coding state in their records.
    pub coding: Coding,
    /// Their stripes.
    pub stripes: Vec<StripeFacts>,
    /// How their shards must at least be spread.
    pub limit: SpreadLimit,
}

/// One stripe and its copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StripeFacts {
    /// Its layout.
    pub stripe: Stripe,
    /// Its shards, without those past the end of the blob.
    pub shards: Vec<ChunkFacts>,
}

/// How safe a chunk is, in the terms of copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkWorth {
    /// The number of its copies. For a shard of a stripe, the number of copies that would survive as many lost disks. It is less than
    /// `wanted` as long as the stripe lacks anything, and zero if the chunk cannot be read.
    pub copies: u32,
    /// The number that it should have.
    pub wanted: u32,
}

/// A filter of nodes: returns the failure domains of a node if its copies count, and otherwise `None`.
pub(super) type Usable<'u> = &'u dyn Fn(NodeId) -> Option<Domains>;

impl ChunkWorth {
    /// Returns how much is missing.
    #[must_use]
    pub fn missing(self) -> u32 {
        self.wanted.saturating_sub(self.copies)
    }
}

impl CodingFacts {
    /// Sorts the chunks of a group and of its parity into stripes. Returns `None` if one is missing.
    #[must_use]
    pub fn new(
        coding: Coding,
        limit: SpreadLimit,
        group: GroupIndex,
        chunks: [&[ChunkFacts]; 2],
    ) -> Option<CodingFacts> {
        let facts = |stripe: Stripe| {
            let find = |shard| chunks.into_iter().flatten().find(|it| it.chunk.index == stripe.chunk(shard)).cloned();
            Some(StripeFacts { stripe, shards: stripe.shards().map(find).collect::<Option<_>>()? })
        };
        Some(CodingFacts { coding, limit, stripes: coding.shape.stripes(group).map(facts).collect::<Option<_>>()? })
    }

    /// Returns the stripe of a chunk, and its place among the shards.
    #[must_use]
    pub fn stripe_of(&self, chunk: ChunkId) -> Option<(&StripeFacts, usize)> {
        self.stripes.iter().find_map(|stripe| Some((stripe, stripe.shards.iter().position(|it| it.chunk == chunk)?)))
    }
}

impl ChunkFacts {
    /// Returns true for a parity chunk.
    #[must_use]
    pub fn is_parity(&self) -> bool {
        self.chunk.index.group().is_parity()
    }

    fn holders(&self, is_wanted: impl Fn(&CopyFacts) -> bool, usable: Usable<'_>) -> Vec<Holder> {
        let copies = self.copies.iter().filter(|copy| copy.counts && is_wanted(copy));
        copies.filter_map(|copy| Some(Holder { node: copy.node, domains: usable(copy.node)? })).collect()
    }
}

impl StripeFacts {
    /// Returns the holders of each shard.
    pub(super) fn holders(&self, usable: Usable<'_>) -> Vec<Vec<Holder>> {
        self.shards.iter().map(|shard| shard.holders(|_| true, usable)).collect()
    }

    /// Returns the holders of each shard that are in service, and have read their copy back.
    pub(super) fn verified_holders(&self, nodes: &KnownNodes) -> Vec<Vec<Holder>> {
        self.shards.iter().map(|shard| shard.holders(|copy| copy.verified, &in_service(nodes))).collect()
    }

    /// Returns the lowest number of disks whose loss makes one of the data chunks unreadable.
    pub(super) fn least_worth(&self, nodes: &KnownNodes) -> u32 {
        let holders = self.holders(&live(nodes));
        (0..self.data().count()).map(|place| margin(&holders, place).map_or(0, |it| it.disks + 1)).min().unwrap_or(0)
    }

    /// Returns the data chunks.
    pub(super) fn data(&self) -> impl Iterator<Item = &ChunkFacts> {
        self.shards.iter().filter(|shard| !shard.is_parity())
    }

    /// Returns true if [`can_replace_stripe`] holds for the copies of each data chunk that are in service, and for which `is_wanted` is true.
    pub(super) fn has_copies(&self, copies: u8, nodes: &KnownNodes, is_wanted: fn(&CopyFacts) -> bool) -> bool {
        let all = self.holders(&such(nodes, |_| true)).concat();
        self.data().all(|chunk| can_replace_stripe(&chunk.holders(is_wanted, &in_service(nodes)), copies, &all))
    }

    /// Returns true if each shard has a disk of its own, and some have extra copies. Deleting these must keep the strictest limit.
    pub(super) fn has_further_copies(&self, nodes: &KnownNodes) -> bool {
        self.shards.iter().any(|shard| shard.in_service(nodes).nth(1).is_some())
            && least_limit(nodes).is_met(&self.holders(&in_service(nodes)))
    }

    /// Returns true if copies have to be read back or deleted, before the stripe meets the goal of its stage.
    pub(super) fn needs_checks(&self, stage: CodingStage, replication: u8, nodes: &KnownNodes) -> bool {
        let has_copy = |shard: &ChunkFacts| shard.in_service(nodes).next().is_some();
        match stage {
            CodingStage::Building => !strictest_limit(nodes).is_met(&self.verified_holders(nodes)),
            CodingStage::Coded => self.has_further_copies(nodes),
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

    /// Returns true if the shards of the group need one copy each.
    pub(super) fn is_coded(&self) -> bool {
        self.coding().is_some_and(|facts| facts.coding.stage == CodingStage::Coded)
    }

    /// Returns the margin of one of its chunks, or `None` if it cannot be read. `usable` returns the domains of the nodes that count.
    #[must_use]
    pub fn margin(&self, chunk: &ChunkFacts, usable: Usable<'_>) -> Option<Margin> {
        match self.coding().and_then(|facts| facts.stripe_of(chunk.chunk)) {
            Some((stripe, place)) => margin(&stripe.holders(usable), place),
            None => margin(&[chunk.holders(|_| true, usable)], 0),
        }
    }

    /// Returns how safe one of its chunks is, by its margin. A parity chunk is as safe as the worst data chunk of its stripe.
    #[must_use]
    pub fn worth(&self, chunk: &ChunkFacts, usable: Usable<'_>) -> ChunkWorth {
        // Without parity, counting the copies is enough, and cheaper than `margin`. This runs for each chunk of a cluster.
        let copies = chunk.count(|copy| copy.counts && usable(copy.node).is_some());
        let alone = ChunkWorth { copies, wanted: self.replication.into() };
        let Some(facts) = self.coding() else { return alone };
        let Some((stripe, _)) = facts.stripe_of(chunk.chunk) else { return alone };
        if chunk.is_parity() {
            return stripe.data().map(|data| self.worth(data, usable)).min_by_key(|it| it.copies).unwrap_or(alone);
        }
        let is_spread = || facts.limit.is_met(&stripe.holders(usable));
        let (wanted, is_whole) = match facts.coding.stage {
            CodingStage::Building => (alone.wanted, alone.missing() == 0),
            CodingStage::Coded => (LIKE_COPIES.into(), is_spread()),
            CodingStage::Leaving => {
                (alone.wanted, alone.missing() == 0 || self.replication <= LIKE_COPIES && is_spread())
            }
        };
        let by_margin = || self.margin(chunk, usable).map_or(0, |margin| margin.disks + 1);
        ChunkWorth { copies: if is_whole { wanted } else { by_margin().min(wanted.max(2) - 1) }, wanted }
    }

    /// Like [`GroupFacts::worth`], with the copies that are live.
    #[must_use]
    pub fn live_worth(&self, chunk: &ChunkFacts, nodes: &KnownNodes) -> ChunkWorth {
        self.worth(chunk, &live(nodes))
    }
}

fn such(nodes: &KnownNodes, is_wanted: fn(&NodeFacts) -> bool) -> impl Fn(NodeId) -> Option<Domains> {
    move |node| nodes.get(&node).filter(|facts| is_wanted(facts)).map(|facts| facts.domains)
}

pub(super) fn live(nodes: &KnownNodes) -> impl Fn(NodeId) -> Option<Domains> {
    such(nodes, |node| node.health != Health::Dead)
}

pub(super) fn staying(nodes: &KnownNodes) -> impl Fn(NodeId) -> Option<Domains> {
    such(nodes, |node| node.health != Health::Dead && node.mode.stays())
}

pub(super) fn in_service(nodes: &KnownNodes) -> impl Fn(NodeId) -> Option<Domains> {
    such(nodes, NodeFacts::is_in_service)
}

/// Returns the limit that each stripe must keep. Dead nodes count, because their zones may come back.
pub(super) fn least_limit(nodes: &KnownNodes) -> SpreadLimit {
    SpreadLimit::of(nodes.values().filter(|node| node.mode.stays()).map(|node| node.domains))
}

/// Returns the nodes that have room for shards.
pub(super) fn with_space(nodes: &KnownNodes) -> impl Iterator<Item = Domains> {
    let has_space = |node: &&NodeFacts| node.takes_moves() && node.available_bytes >= u64::from(CHUNK_BYTES_MAX);
    nodes.values().filter(has_space).map(|node| node.domains)
}

/// Returns the limit that a stripe must keep when one of its copies is deleted.
pub(super) fn strictest_limit(nodes: &KnownNodes) -> SpreadLimit {
    least_limit(nodes).strictest_on(with_space(nodes))
}

/// Returns true if six hosts have room, so that each shard of a stripe needs one of its own.
#[must_use]
pub fn needs_six_hosts(nodes: &KnownNodes) -> bool {
    strictest_limit(nodes) != least_limit(nodes)
}
