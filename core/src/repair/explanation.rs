//! Explains where the copies of a chunk are, and what its repair waits for.

use super::stripe::{live, staying};
use super::{ChunkFacts, ClusterView, GroupFacts, NodeFacts, OrderLeases, RepairBacklog, WaitReason, plan};
use crate::erasure::{CodingStage, Margin};
use crate::format::Added;
use crate::id::{ChunkId, ChunkIndex, NodeId};
use crate::wire::metadata::Health;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Why a storage node has a copy of a chunk, or has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeVerdict {
    /// It has a copy, and has read it back since its start.
    Verified,
    /// It has confirmed a durable copy.
    Holds,
    /// It had the last copy, and has reported it as damaged or missing.
    Bad,
    /// It had a copy in a data directory that was replaced.
    StoreLost,
    /// It is getting a copy.
    Receives,
    /// It could take a copy.
    Free,
    /// Other nodes share fewer failure domains with the copies.
    SameDomain,
    /// It has recently failed to read or store this chunk.
    Failed,
    /// Its disk is full or has failed.
    NoSpace,
    /// It is not alive, is draining, or cannot be reached.
    Unusable,
}

/// What the leader knows about the copies of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkExplanation {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The number of copies that it should have.
    pub replication: u8,
    /// The number of copies on nodes that are not dead.
    pub live: u32,
    /// What missing copies wait for; absent if none is missing.
    pub waits: Option<WaitReason>,
    /// True if a copy should move to another failure domain.
    pub is_misplaced: bool,
    /// All storage nodes, those with copies first.
    pub nodes: Vec<(NodeVerdict, NodeId)>,
    /// Present if the chunk has parity. `replication` and `live` then say what it is [worth](super::ChunkWorth) in copies.
    pub stripe: Added<2, Option<ExplainedStripe>>,
}

/// The stripe of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedStripe {
    /// How far its coding has come.
    pub stage: CodingStage,
    /// The margin of the chunk; absent if it cannot be read.
    pub margin: Option<Margin>,
    /// The shards, each with the nodes that have a live copy.
    pub shards: Vec<(ChunkIndex, Vec<NodeId>)>,
}

impl ChunkExplanation {
    /// Returns a value that is lower for chunks in a worse state.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (self.waits.is_none(), self.live.min(self.replication.into()), !self.is_misplaced)
    }
}

/// Explains the chunk of these groups that is in the worst state. Returns `None` if they have no chunks. The reason to wait
/// comes from the planner itself.
#[must_use]
pub fn explain(
    groups: &[GroupFacts],
    view: &ClusterView<'_>,
    leases: &OrderLeases,
    backlog: &RepairBacklog,
) -> Option<ChunkExplanation> {
    let chunks = groups.iter().flat_map(|group| group.chunks.iter().map(move |chunk| (group, chunk)));
    let is_misplaced =
        |group: &GroupFacts, chunk: &ChunkFacts| group.coding().is_none() && chunk.is_misplaced(view.nodes);
    let rank = |group: &GroupFacts, chunk: &ChunkFacts| {
        let (worth, staying) = (group.live_worth(chunk, view.nodes), group.worth(chunk, &staying(view.nodes)));
        let has_copy = chunk.live(view.nodes) > 0;
        (
            worth.copies.min(worth.wanted),
            staying.copies.min(worth.wanted),
            has_copy,
            Reverse(is_misplaced(group, chunk)),
        )
    };
    let (group, chunk) =
        chunks.filter(|(group, _)| !group.group.is_parity()).min_by_key(|(group, chunk)| rank(group, chunk))?;
    let since = backlog.since((group.blob, group.group)).unwrap_or(view.now);
    let mut planned = plan(&[(group.with_chunks(vec![chunk.clone()]), since)], view, &mut leases.clone());
    let stripe = group.coding().and_then(|facts| Some((facts.coding.stage, facts.stripe_of(chunk.chunk)?.0)));
    planned
        .held_back
        .retain(|held| stripe.is_none_or(|(_, it)| it.shards.iter().any(|shard| shard.chunk == held.chunk)));
    let (taken, worth) = (chunk.domains(view.nodes), group.live_worth(chunk, view.nodes));
    let lacks = (group.worth(chunk, &staying(view.nodes)).missing() > 0).then_some(WaitReason::UnderWay);
    let judge = |node: NodeId, facts: &NodeFacts| match chunk.copies.iter().find(|copy| copy.node == node) {
        Some(copy) if copy.verified => NodeVerdict::Verified,
        Some(copy) if copy.counts => NodeVerdict::Holds,
        Some(copy) if copy.bad.is_some() => NodeVerdict::Bad,
        _ if leases.of_chunk(chunk.chunk, chunk.epoch).any(|(target, _)| target == node) => NodeVerdict::Receives,
        Some(_) => NodeVerdict::StoreLost,
        _ if facts.health != Health::Alive || !facts.mode.stays() || !facts.is_reachable => NodeVerdict::Unusable,
        _ if !facts.takes_chunks || facts.available_bytes < u64::from(chunk.length) => NodeVerdict::NoSpace,
        _ if leases.is_avoided(chunk.chunk, node, view.now) => NodeVerdict::Failed,
        _ => NodeVerdict::Free,
    };
    let judged = view.nodes.iter().map(|(node, facts)| (judge(*node, facts), facts.domains.overlap(&taken), *node));
    let best =
        judged.clone().filter(|(verdict, ..)| *verdict == NodeVerdict::Free).map(|(_, overlap, _)| overlap).min();
    let waits = planned.held_back.first().map(|held| held.why).or(lacks);
    let best = best.filter(|_| !matches!(waits, Some(WaitReason::HostAwaited | WaitReason::HostsTooFull)));
    let nodes = judged.map(|(verdict, overlap, node)| match verdict {
        NodeVerdict::Free if Some(overlap) > best => (NodeVerdict::SameDomain, node),
        verdict => (verdict, node),
    });
    let mut nodes: Vec<_> = nodes.collect();
    nodes.sort_unstable();
    Some(ChunkExplanation {
        chunk: chunk.chunk,
        replication: worth.wanted as u8,
        live: worth.copies,
        waits,
        is_misplaced: is_misplaced(group, chunk),
        nodes,
        stripe: stripe
            .map(|(stage, stripe)| {
                let holders =
                    stripe.holders(&live(view.nodes)).into_iter().map(|it| it.iter().map(|it| it.node).collect());
                let shards = stripe.shards.iter().map(|shard| shard.chunk.index).zip(holders).collect();
                ExplainedStripe { stage, margin: group.margin(chunk, &live(view.nodes)), shards }
            })
            .into(),
    })
}
