//! Explains where a chunk is stored, which failures it survives, and what its repair waits for.

use super::receipt::{ChunkForm, receipts};
use crate::files::client::Client;
use crate::operator::failure::Failure;
use crate::operator::report::{ChunkAnswer, coding_shortage, survival_text, words};
use dfs_core::advice;
use dfs_core::health::NodeDoubts;
use dfs_core::placement::survival::Survival;
use dfs_core::types::id::{ChunkIndex, NodeId, NodeName};
use dfs_core::wire::metadata::{
    BlobReference, ChunkExplanation, Health, NodeVerdict, ReceiptFilter, StorageNodeInfo,
};
use std::collections::BTreeSet;

/// Maximum number of storage nodes that are shown for a chunk.
const NODES_MAX: usize = 32;

/// Reports a chunk's redundancy, locations and recent replica changes, and what to do next.
pub async fn chunk(
    client: &Client,
    explanation: &ChunkExplanation,
) -> Result<ChunkAnswer, Failure> {
    let blob = explanation.chunk.blob.number;
    let mut storage_nodes = client.admin().nodes().await?.storage;
    let unresponsive = probe_shown_nodes(client, explanation, &mut storage_nodes).await;
    let silent_holders: Vec<NodeName> = unresponsive
        .iter()
        .filter(|id| is_holder(explanation, **id))
        .map(|id| NodeName::storage(*id))
        .collect();

    let filter = ReceiptFilter::Chunk(blob, explanation.chunk.index);
    let form = if explanation.stripe.is_some() { ChunkForm::Shard } else { ChunkForm::Unspecified };
    let mut receipts = receipts(client, filter, form).await?;
    if receipts.is_empty() {
        receipts.push(
            "none recorded; during an upload, nodes are chosen by failure domain, class, free \
             space and load"
                .to_owned(),
        );
    }

    let mut chunk_lines = vec![redundancy_text(explanation)];
    if !silent_holders.is_empty() {
        let names = words::names(&silent_holders);
        chunk_lines.push(format!("this count still includes {names}, which did not respond"));
    }
    chunk_lines.extend(survival_line(explanation, &storage_nodes));
    chunk_lines.extend(class_line(explanation, &storage_nodes));
    chunk_lines.extend(stripe_lines(client, explanation, &storage_nodes).await?);
    let references = client.admin().references_of(blob).await?;

    let is_undecodable = explanation.stripe.as_ref().is_some_and(|stripe| stripe.margin.is_none());
    let are_all_alive = storage_nodes.iter().all(|node| node.health == Health::Alive);
    let next_step = if is_undecodable && are_all_alive {
        advice!(
            "keep the disks: repair tries to combine damaged shards; if it fails, upload the file \
             again"
        )
    } else if is_undecodable {
        advice!("start a node that has any shard of the stripe; {} lists them", "stat --chunks")
    } else if explanation.waits.is_none() && !silent_holders.is_empty() {
        advice!(
            "check the nodes that do not respond; repair starts once the leader declares them dead"
        )
    } else {
        words::next_for_chunk(explanation)
    };

    Ok(ChunkAnswer {
        chunk: chunk_lines,
        references: references.iter().map(BlobReference::to_string).collect(),
        waits: explanation.waits.iter().map(ToString::to_string).collect(),
        next: vec![next_step.to_string()],
        nodes: node_table(explanation, &storage_nodes, &unresponsive),
        changes: receipts,
    })
}

/// Says how many live replicas a chunk has, or how many shards its stripe has.
pub(super) fn redundancy_text(explanation: &ChunkExplanation) -> String {
    let chunk = &explanation.chunk;
    let Some(stripe) = &explanation.stripe else {
        return format!(
            "{chunk} has {} of {} live copies",
            explanation.live, explanation.replication
        );
    };

    // The margin is `None` once too many shards are lost.
    let live_shards = stripe.shards.iter().filter(|(_, holders)| !holders.is_empty()).count();
    let shards = stripe.shards.len();
    let stage = stripe.stage.word();
    match stripe.margin {
        Some(_) => {
            format!("{chunk} is in a stripe ({stage}) with {live_shards} of {shards} shards")
        }
        None => format!("{chunk} is in a stripe ({stage}) with too few shards left to decode it"),
    }
}

/// Returns true if a node stores a replica of the chunk, or a shard of its stripe.
fn is_holder(explanation: &ChunkExplanation, id: NodeId) -> bool {
    let mut shards = explanation.stripe.iter().flat_map(|stripe| &stripe.shards);
    explanation.nodes.contains(&(NodeVerdict::Verified, id))
        || explanation.nodes.contains(&(NodeVerdict::Holds, id))
        || shards.any(|(_, holders)| holders.contains(&id))
}

/// Says which failures a readable chunk survives.
fn survival_line(explanation: &ChunkExplanation, nodes: &[StorageNodeInfo]) -> Option<String> {
    // The leader has already left out the dead nodes.
    let recorded = Survival::Tolerates(explanation.tolerance?);
    let holders = nodes
        .iter()
        .filter(|node| node.health != Health::Dead && is_holder(explanation, node.address.node));
    survival_text("it", NodeDoubts::of(holders).reduce(recorded))
}

/// Says which class of disks a chunk belongs on, and which holders have the other class.
fn class_line(explanation: &ChunkExplanation, nodes: &[StorageNodeInfo]) -> Option<String> {
    let class = explanation.class?;
    let holders = nodes.iter().filter(|node| is_holder(explanation, node.address.node));
    let other_holders: Vec<&StorageNodeInfo> =
        holders.clone().filter(|node| node.class != class).collect();

    let disks = class.plural();
    if other_holders.is_empty() {
        return Some(format!("it belongs on {disks}, and is stored on them"));
    }

    // A replica can move only to a disk that shares no more domains with the other replicas.
    let can_move = |holder: &&StorageNodeInfo| {
        let others = holders.clone().filter(|other| other.address != holder.address);
        let others = Vec::from_iter(others.map(|other| other.location.domains()));
        let overlap = |node: &StorageNodeInfo| node.location.domains().overlap(&others);
        nodes.iter().filter(|node| node.class == class && node.mode.stays()).any(|node| {
            !is_holder(explanation, node.address.node) && overlap(node) <= overlap(holder)
        })
    };
    let names = other_holders.iter().map(|node| NodeName::storage(node.address.node));
    let names = words::names(&Vec::from_iter(names));

    Some(if explanation.stripe.is_some() || other_holders.iter().any(can_move) {
        format!(
            "it prefers {disks}, but uses {names}; copies move while {disks} have free space and \
             spread them as well"
        )
    } else {
        format!("it prefers {disks}, but stays on {names}, which keeps its copies apart")
    })
}

/// Lists the nodes that hold each shard of a chunk's erasure-coded stripe.
///
/// For a replicated chunk, returns nothing, unless coding is enabled but lacks disks or hosts. One
/// line then says so.
async fn stripe_lines(
    client: &Client,
    explanation: &ChunkExplanation,
    nodes: &[StorageNodeInfo],
) -> Result<Vec<String>, Failure> {
    let Some(stripe) = &explanation.stripe else {
        let shortage = if client.is_coding().await? { coding_shortage(nodes) } else { None };
        return Ok(Vec::from_iter(
            shortage.map(|shortage| format!("it is not erasure coded: {shortage}")),
        ));
    };

    let shard_line = |(index, holders): &(ChunkIndex, Vec<NodeId>)| {
        let name = if index.group().is_parity() {
            format!("parity {}", index.slot())
        } else {
            format!("chunk {index}")
        };
        let holders: Vec<NodeName> = holders.iter().copied().map(NodeName::storage).collect();
        let place =
            if holders.is_empty() { "no live node".to_owned() } else { words::names(&holders) };
        format!("{name} is on {place}")
    };
    Ok(stripe.shards.iter().map(shard_line).collect())
}

/// Probes the nodes that [`node_table`] shows, and returns the ones that do not respond.
///
/// Marks them as suspect in `nodes`, so that the report does not rely on their replicas.
async fn probe_shown_nodes(
    client: &Client,
    explanation: &ChunkExplanation,
    nodes: &mut [StorageNodeInfo],
) -> BTreeSet<NodeId> {
    let shown_ids: Vec<_> = explanation.nodes.iter().take(NODES_MAX).map(|(_, id)| *id).collect();
    let shown_nodes: Vec<_> =
        nodes.iter().filter(|node| shown_ids.contains(&node.address.node)).cloned().collect();

    let unresponsive = client.admin().unresponsive_nodes(&shown_nodes).await;
    for node in nodes.iter_mut().filter(|node| unresponsive.contains(&node.address.node)) {
        node.health = Health::Suspect;
    }
    unresponsive
}

/// One row of [`node_table`].
struct NodeRow {
    name: String,
    place: String,
    state: String,
    verdict: &'static str,
}

/// Returns aligned lines that say why each storage node has or lacks a replica of a chunk.
fn node_table(
    explanation: &ChunkExplanation,
    nodes: &[StorageNodeInfo],
    unresponsive: &BTreeSet<NodeId>,
) -> Vec<String> {
    let has_shard = |id: NodeId| {
        let mut shards = explanation.stripe.iter().flat_map(|stripe| &stripe.shards);
        shards.any(|(_, holders)| holders.contains(&id))
    };

    let mut rows = Vec::new();
    for &(verdict, id) in explanation.nodes.iter().take(NODES_MAX) {
        let Some(node) = nodes.iter().find(|node| node.address.node == id) else { continue };
        // A node without this chunk may hold another shard of its stripe, which is the more useful
        // thing to say.
        let has_other_shard =
            matches!(verdict, NodeVerdict::Free | NodeVerdict::SameDomain) && has_shard(id);
        rows.push(NodeRow {
            name: NodeName::storage(id).to_string(),
            place: words::place(node),
            state: words::probed_state(node, unresponsive),
            verdict: if has_other_shard {
                "has another shard of the stripe"
            } else {
                words::verdict_text(verdict)
            },
        });
    }

    let name_width = rows.iter().map(|row| row.name.len()).max().unwrap_or(0);
    let place_width = rows.iter().map(|row| row.place.len()).max().unwrap_or(0);
    let state_width = rows.iter().map(|row| row.state.len()).max().unwrap_or(0);

    let mut lines = Vec::new();
    for NodeRow { name, place, state, verdict } in rows {
        lines.push(format!(
            "{name:name_width$}  {place:place_width$}  {state:state_width$}  {verdict}"
        ));
    }
    if explanation.nodes.len() > NODES_MAX {
        lines.push(format!("and {} more", explanation.nodes.len() - NODES_MAX));
    }
    lines
}
