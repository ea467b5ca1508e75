//! Explains where the copies of a chunk are, and what its repair waits for.

use super::{ChunkFacts, ClusterView, GroupFacts, NodeFacts, OrderLeases, RepairBacklog, WaitReason, plan};
use crate::id::{ChunkId, NodeId};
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
    NoRoom,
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
    let rank = |chunk: &ChunkFacts, wanted: u8| {
        (
            chunk.live(view.nodes).min(wanted.into()),
            chunk.domains(view.nodes).len().min(wanted.into()),
            Reverse(chunk.is_misplaced(view.nodes)),
        )
    };
    let (group, chunk) = chunks.min_by_key(|(group, chunk)| rank(chunk, group.replication))?;
    let since = backlog.since((group.blob, group.group)).unwrap_or(view.now);
    let alone = GroupFacts { chunks: vec![chunk.clone()], ..*group };
    let planned = plan(&[(alone, since)], view, &mut leases.clone());
    let taken = chunk.domains(view.nodes);
    let lacks = (taken.len() < usize::from(group.replication)).then_some(WaitReason::UnderWay);
    let judge = |node: NodeId, facts: &NodeFacts| match chunk.copies.iter().find(|copy| copy.node == node) {
        Some(copy) if copy.verified => NodeVerdict::Verified,
        Some(copy) if copy.counts => NodeVerdict::Holds,
        Some(copy) if copy.bad.is_some() => NodeVerdict::Bad,
        _ if leases.of_chunk(chunk.chunk, chunk.epoch).any(|(target, _)| target == node) => NodeVerdict::Receives,
        Some(_) => NodeVerdict::StoreLost,
        _ if facts.health != Health::Alive || !facts.mode.stays() || !facts.is_reachable => NodeVerdict::Unusable,
        _ if !facts.takes_chunks || facts.available_bytes < u64::from(chunk.length) => NodeVerdict::NoRoom,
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
        replication: group.replication,
        live: chunk.live(view.nodes),
        waits,
        is_misplaced: chunk.is_misplaced(view.nodes),
        nodes,
    })
}
