//! Explains where the replicas of a chunk are, and what its repair waits for.

use super::stripe::{StripeFacts, live, staying};
use super::{
    ChunkFacts, ClusterView, GroupFacts, KnownNodes, NodeFacts, OrderLeases, RepairBacklog, plan,
};
use dfs_core::model::WaitReason;
use dfs_core::types::id::{ChunkIndex, NodeId};
use dfs_core::wire::metadata::Health;
use dfs_core::wire::metadata::{ChunkExplanation, ExplainedStripe, NodeVerdict};

/// Explains the chunk of these groups that is in the worst state.
///
/// Returns `None` if the groups have no data chunks.
#[must_use]
pub fn explain(
    groups: &[GroupFacts],
    view: &ClusterView<'_>,
    leases: &OrderLeases,
    backlog: &RepairBacklog,
) -> Option<ChunkExplanation> {
    let (group, chunk) = worst_chunk(groups, view.nodes)?;
    let stripe = group
        .coding()
        .and_then(|facts| Some((facts.coding.stage, facts.stripe_of(chunk.chunk)?.0)));

    // Get the reason for waiting from a dry run of the planner. It plans all stripes of the group,
    // so ignore the other stripes.
    let since = backlog.since((group.blob, group.group)).unwrap_or(view.now);
    let mut dry_run =
        plan(&[(group.with_chunks(vec![chunk.clone()]), since)], view, &mut leases.clone());
    if let Some((_, stripe)) = stripe {
        dry_run
            .held_back
            .retain(|wait| stripe.shards.iter().any(|shard| shard.chunk == wait.chunk));
    }
    // An unavailable chunk has its own reason: repair may salvage it while other shards wait.
    if group.live_redundancy(chunk, view.nodes).copies == 0 {
        dry_run.held_back.retain(|wait| wait.chunk == chunk.chunk);
    }
    let waits = match dry_run.held_back.first() {
        Some(wait) => Some(wait.why),
        // Replicas are missing and the planner held nothing back, so they are about to be made.
        None if group.worth(chunk, &staying(view.nodes)).missing() > 0 => {
            Some(WaitReason::UnderWay)
        }
        None => None,
    };

    let stripe = stripe.map(|(stage, stripe)| ExplainedStripe {
        stage,
        margin: group.margin(chunk, &live(view.nodes)),
        shards: shard_holders(stripe, view.nodes),
    });
    let redundancy = group.live_redundancy(chunk, view.nodes);
    Some(ChunkExplanation {
        chunk: chunk.chunk,
        replication: redundancy.wanted as u8,
        live: redundancy.copies,
        waits,
        is_misplaced: is_misplaced(group, chunk, view.nodes),
        class: view.nodes.values().any(|node| node.class.is_some()).then_some(group.class),
        nodes: node_verdicts(chunk, waits, view, leases),
        stripe,
        tolerance: group.tolerance(chunk, &live(view.nodes)),
    })
}

/// Returns the data chunk that has the least redundancy, with its group.
fn worst_chunk<'g>(
    groups: &'g [GroupFacts],
    nodes: &KnownNodes,
) -> Option<(&'g GroupFacts, &'g ChunkFacts)> {
    let data_groups = groups.iter().filter(|group| !group.group.is_parity());
    let chunks = data_groups.flat_map(|group| group.chunks.iter().map(move |chunk| (group, chunk)));

    // Compare live replicas first, then replicas on nodes that are not draining. On a tie, a chunk
    // that survives only through parity is worse, then a misplaced one, then one that
    // survives fewer failures, and then one with a replica on the wrong class of disk.
    chunks.min_by_key(|(group, chunk)| {
        let redundancy = group.live_redundancy(chunk, nodes);
        let live_replicas = redundancy.copies.min(redundancy.wanted);
        let staying_replicas = group.worth(chunk, &staying(nodes)).copies.min(redundancy.wanted);
        let has_replica = chunk.live(nodes) > 0;
        let is_well_placed = !is_misplaced(group, chunk, nodes);
        let tolerance = group.tolerance(chunk, &live(nodes));
        let has_its_class = chunk.in_service(nodes).all(|(_, node)| !node.lacks_class(group.class));
        (live_replicas, staying_replicas, has_replica, is_well_placed, tolerance, has_its_class)
    })
}

/// Returns true if a chunk without parity could be spread better over failure domains.
fn is_misplaced(group: &GroupFacts, chunk: &ChunkFacts, nodes: &KnownNodes) -> bool {
    group.coding().is_none() && chunk.is_misplaced(nodes)
}

/// Returns each shard of a stripe with the nodes that have a live replica of it.
fn shard_holders(stripe: &StripeFacts, nodes: &KnownNodes) -> Vec<(ChunkIndex, Vec<NodeId>)> {
    let shards = stripe.shards.iter().zip(stripe.holders(&live(nodes)));
    shards
        .map(|(shard, holders)| {
            (shard.chunk.index, holders.iter().map(|holder| holder.node).collect())
        })
        .collect()
}

/// Returns for every storage node why it has a replica of `chunk` or not, holders first.
fn node_verdicts(
    chunk: &ChunkFacts,
    wait: Option<WaitReason>,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> Vec<(NodeVerdict, NodeId)> {
    let used_domains = chunk.domains(view.nodes);
    let overlap = |node: NodeId| view.nodes[&node].domains.overlap(&used_domains);
    let mut verdicts: Vec<_> = view
        .nodes
        .iter()
        .map(|(node, facts)| (node_verdict(chunk, *node, facts, view, leases), *node))
        .collect();

    // Of the nodes that could take a replica, mark those outside the best failure domains as
    // `SameDomain`. If the chunk is waiting for another host, mark them all.
    let awaits_host = matches!(wait, Some(WaitReason::HostAwaited | WaitReason::HostsTooFull));
    let free_nodes = verdicts.iter().filter(|(verdict, _)| *verdict == NodeVerdict::Free);
    let least_overlap = free_nodes.map(|(_, node)| overlap(*node)).min();
    for (verdict, node) in &mut verdicts {
        if *verdict == NodeVerdict::Free && (awaits_host || Some(overlap(*node)) > least_overlap) {
            *verdict = NodeVerdict::SameDomain;
        }
    }

    verdicts.sort_unstable();
    verdicts
}

/// Returns why one node has a replica of `chunk` or not, regardless of failure domains.
fn node_verdict(
    chunk: &ChunkFacts,
    node: NodeId,
    facts: &NodeFacts,
    view: &ClusterView<'_>,
    leases: &OrderLeases,
) -> NodeVerdict {
    match chunk.copies.iter().find(|copy| copy.node == node) {
        Some(copy) if copy.verified => NodeVerdict::Verified,
        Some(copy) if copy.counts => NodeVerdict::Holds,
        Some(copy) if copy.bad.is_some() => NodeVerdict::Bad,
        _ if leases.of_chunk(chunk.chunk, chunk.epoch).any(|(target, _)| target == node) => {
            NodeVerdict::Receives
        }
        // The recorded replica is neither valid nor reported bad, so its data directory was
        // replaced.
        Some(_) => NodeVerdict::StoreLost,
        // The node has no replica. Tell whether it could take one.
        None if facts.health != Health::Alive || !facts.mode.stays() || !facts.is_reachable => {
            NodeVerdict::Unusable
        }
        None if !facts.takes_chunks || facts.available_bytes < u64::from(chunk.length) => {
            NodeVerdict::NoSpace
        }
        None if leases.is_avoided(chunk.chunk, node, view.now) => NodeVerdict::Failed,
        None => NodeVerdict::Free,
    }
}
