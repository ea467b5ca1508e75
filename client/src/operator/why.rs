//! Explains the state of a file, a chunk or a storage node, and says what to do.

use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::Failure;
use crate::operator::report::moment::span;
use crate::operator::report::{
    ChunkAnswer, DiskLabels, WhyReport, coding_shortage, event_line, figures, survival_text, words,
};
use dfs_core::health::NodeDoubts;
use dfs_core::model::{CopyChange, HostDisk, ReceiptRecord};
use dfs_core::placement::survival::Survival;
use dfs_core::types::id::{ChunkIndex, NodeId, NodeName};
use dfs_core::types::name::FileName;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::membership::CopyReason;
use dfs_core::wire::metadata::{
    BlobReference, ChunkExplanation, ChunkTotals, CountMethod, ExplainChunks, Health, KeptBlob,
    NodeMode, NodeVerdict, ReceiptFilter, ReferenceNames, StorageNodeInfo,
};
use std::collections::BTreeSet;

/// Maximum length of each list in a report: replica changes, events, and other file versions.
const HISTORY_MAX: usize = 8;

/// Maximum number of storage nodes that are shown for a chunk.
const NODES_MAX: usize = 32;

/// A file version or other user of stored data, together with its least healthy chunk.
struct ReferenceHealth {
    reference: BlobReference,
    worst: ChunkExplanation,
}

/// Explains a file's state by describing its least healthy chunk.
pub async fn file(client: &Client, name: FileName) -> Result<WhyReport, Failure> {
    let mut others = other_references(client, &name).await?;
    let info = match client.tree().stat(name).await {
        // A deleted file can still have references, such as older versions. Explain the least
        // healthy one.
        Err(ClientError::NotFound { .. }) if !others.is_empty() => {
            let ReferenceHealth { reference, worst } = others.remove(0);
            let file = vec![format!(
                "{reference}; no chunk under this name is in a worse state than this one"
            )];
            return Ok(WhyReport::File {
                file,
                worst: chunk(client, &worst).await?,
                others: under_replicated_lines(&others),
            });
        }
        info => info?,
    };
    let others = under_replicated_lines(&others);

    // Given the chunk ranges of all extents, `explain` returns the least healthy chunk, or `None`
    // if there are no chunks.
    let ranges =
        client.tree().extents(info.revision()).await?.iter().map(words::chunk_range).collect();
    let Some(worst) = client.admin().explain(ranges).await? else {
        let contents = if info.size == 0 { "empty" } else { "one hole" };
        return Ok(WhyReport::FileWithoutChunks {
            file: vec![format!("{} is {contents}, and needs no storage node", info.name)],
            others,
        });
    };

    let line = format!(
        "{}, {}; none of its chunks is in a worse state than this one",
        info.name,
        ByteCount(info.size)
    );
    Ok(WhyReport::File { file: vec![line], worst: chunk(client, &worst).await?, others })
}

/// Returns the least healthy of a name's older versions, deleted files and uploads, worst first.
///
/// The file that currently has the name is not included.
async fn other_references(
    client: &Client,
    name: &FileName,
) -> Result<Vec<ReferenceHealth>, Failure> {
    let mut listing =
        client.tree().references(ReferenceNames { prefix: name.into(), is_whole: true });
    let mut references = Vec::new();

    while let Some(entry) = listing.next().await? {
        // Find the entry's least healthy chunk. Skip an entry that is empty, or that the user may
        // not read.
        let blobs = if entry.may_read { client.tree().kept_blobs(&entry).await? } else { None };
        let ranges = blobs.iter().flatten().filter_map(all_chunks).collect();
        let Some(worst) = client.admin().explain(ranges).await? else { continue };

        references.push(ReferenceHealth { reference: entry.reference, worst });
        references.sort_by_key(|health| health.worst.rank());
        references.truncate(HISTORY_MAX);
    }

    Ok(references)
}

/// Returns the range of all chunks in a blob, or `None` if the blob is empty.
fn all_chunks(blob: &KeptBlob) -> Option<ExplainChunks> {
    let chunk_count = blob.chunk_size.chunk_count(blob.size);
    let last = u32::try_from(chunk_count.checked_sub(1)?).ok()?;
    Some(ExplainChunks { blob: blob.number, first: ChunkIndex(0), last: ChunkIndex(last) })
}

/// Returns one line for each reference whose worst chunk is waiting for repair.
fn under_replicated_lines(references: &[ReferenceHealth]) -> Vec<String> {
    references
        .iter()
        .filter(|health| health.worst.waits.is_some())
        .map(|health| format!("{}: {}", health.reference, redundancy_text(&health.worst)))
        .collect()
}

/// Says how many live replicas a chunk has, or how many shards its stripe has.
fn redundancy_text(explanation: &ChunkExplanation) -> String {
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

    // A receipt is the cluster's record of one change to a chunk's replicas.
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
        "keep the disks: repair tries to combine damaged shards; if it fails, upload the file again"
    } else if is_undecodable {
        "start a node that has any shard of the stripe; `dfs-cli stat --chunks` lists them"
    } else if explanation.waits.is_none() && !silent_holders.is_empty() {
        "check the nodes that do not respond; repair starts once the leader declares them dead"
    } else {
        words::next_for_chunk(explanation)
    };

    Ok(ChunkAnswer {
        chunk: chunk_lines,
        references: references.iter().map(BlobReference::to_string).collect(),
        waits: explanation.waits.iter().map(ToString::to_string).collect(),
        next: vec![next_step.to_owned()],
        nodes: node_table(explanation, &storage_nodes, &unresponsive),
        changes: receipts,
    })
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

/// Reports a storage node's state, the chunks that depend on it, and what to do next.
pub async fn node(client: &Client, name: NodeName) -> Result<WhyReport, Failure> {
    let info = client.admin().storage_node(name).await?;
    let summary = client.admin().status().await?;
    let responds = client.admin().unresponsive_nodes(std::slice::from_ref(&info)).await.is_empty();
    let state = match summary.storage_troubled.iter().find(|node| node.address.node == name.id) {
        _ if !responds => format!("not responding; last heartbeat {}", words::ago(info.silent_ms)),
        Some(unhealthy_node) => figures::condition(unhealthy_node, summary.cluster_time),
        None => words::storage_state(&info),
    };

    // Count the chunks that would be unavailable without this node, and those that would lack a
    // replica. The latter number is an estimate if it is large.
    let assessment =
        client.admin().assess_copies(Some(name.id), CountMethod::Quick, |_, _| {}).await?;
    let mut totals = assessment.totals;
    if assessment.stored.is_some() {
        let estimate = client.admin().count_chunks_to_move(name.id, |_, _| {}).await?;
        totals = ChunkTotals { unavailable: totals.unavailable, ..estimate };
    }
    let up_to = if assessment.stored.is_some() { "up to " } else { "" };
    let ChunkTotals { chunks, under_replicated, unavailable, .. } = totals;

    // Fetch the event log from its start, and keep the events about this node.
    let all_events = client.admin().events(0).await?;
    let labels = DiskLabels::new([&info], &all_events);
    let node_events =
        all_events.iter().filter(|(_, event)| event.decision.storage_node() == Some(name.id));
    let events: Vec<String> =
        node_events.map(|(number, event)| event_line(*number, event, &labels)).collect();

    // Receipts are records of replica changes. A node's receipts cover many chunks, so none is
    // known to be a shard.
    Ok(WhyReport::Node {
        node: vec![format!("{name} in {} is {state}", words::place(&info))],
        disk: disk_line(&info).into_iter().collect(),
        chunks: vec![format!(
            "{chunks} depend on it; without it, {up_to}{under_replicated} would be missing a copy \
             and {unavailable} would have none"
        )],
        next: vec![next_for_node(&info, name, totals, responds)],
        events: events[events.len().saturating_sub(HISTORY_MAX)..].to_vec(),
        changes: receipts(client, ReceiptFilter::Node(name.id), ChunkForm::Unspecified).await?,
    })
}

/// Returns the node's disk if it has failed.
fn failed_disk(info: &StorageNodeInfo) -> Option<&HostDisk> {
    if info.disk_fault().is_some() { info.disk.as_ref() } else { None }
}

/// Describes a disk's failure, or else its usage and errors from the last heartbeat.
fn disk_line(info: &StorageNodeInfo) -> Option<String> {
    if let Some(disk) = failed_disk(info) {
        return Some(words::disk_failure(disk));
    }

    let load = info.load?;
    let errors = count(load.disk_errors, "error", "errors");
    Some(format!("{} full; {errors} since it started", words::fill(&load)))
}

/// Returns the recommended next step for a storage node.
///
/// `totals` counts the chunks that would be under-replicated or unavailable without this node.
fn next_for_node(
    info: &StorageNodeInfo,
    name: NodeName,
    totals: ChunkTotals,
    responds: bool,
) -> String {
    if let Some(HostDisk { host, disk }) = failed_disk(info) {
        if totals.unavailable > 0 {
            return "keep the disk, and try to mount it again: it has the only copies of some \
                    chunks"
                .to_owned();
        }
        let replace = ShellCommand::dfs("disks replace").local_path(&disk.directory);
        return format!("mount a new disk there, and run on {host}: `{replace}`");
    }

    let on_node = |verb| ShellCommand::dfs(verb).operand(name.to_string());
    match (info.mode, info.health) {
        _ if !responds => "check that it is running, and that this machine can reach it".to_owned(),
        (NodeMode::Active, Health::Dead) if info.disk.is_some() && totals.unavailable == 0 => {
            format!(
                "start its host and its service, and see `dfs-cli doctor` there; if the host is \
                 lost, run `{}`",
                ShellCommand::dfs("nodes remove").option("--host", info.location.host.to_string())
            )
        }
        (_, Health::Dead) if totals.unavailable > 0 => {
            "start it: it has the only copies of some chunks".to_owned()
        }
        (NodeMode::Maintenance { .. }, Health::Dead) => {
            "start it before its maintenance ends".to_owned()
        }
        (NodeMode::Draining, _) if totals.under_replicated == 0 => {
            format!("switch it off, and run `{}`", on_node("nodes remove"))
        }
        (NodeMode::Draining, _) => {
            format!("`{}` shows what the drain is waiting for", on_node("drain"))
        }
        (_, Health::Dead) => format!("start it, or run `{}`", on_node("nodes remove")),
        (_, Health::Suspect | Health::Unknown) => {
            "it will be used again after its next heartbeat".to_owned()
        }
        _ if info.unreachable.is_some() => {
            format!("allow other nodes to reach {} over UDP", info.address.address)
        }
        _ if info.load.is_some_and(|load| load.disk_hangs) => {
            "check its disk, which is not responding".to_owned()
        }
        _ if info.load.is_some_and(|load| load.is_waiting_for_key) => {
            "keep its disk: it is waiting for its key, and its log says why".to_owned()
        }
        _ if info.load.is_some_and(|load| load.refuses_chunks) => {
            "free up space on its disk, or see its log".to_owned()
        }
        _ if info.is_unchecked() => "wait: it is checking its disk for missing copies".to_owned(),
        _ if info.slow => "check its disk".to_owned(),
        _ => "nothing to do".to_owned(),
    }
}

/// What is known about the chunk that receipts describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChunkForm {
    /// The chunk is a shard of a stripe.
    Shard,
    /// The chunk is not known to be a shard.
    Unspecified,
}

/// Describes the latest replica changes that match `filter`.
async fn receipts(
    client: &Client,
    filter: ReceiptFilter,
    form: ChunkForm,
) -> Result<Vec<String>, Failure> {
    let receipts = client.admin().receipts(filter, HISTORY_MAX).await?;
    let now = client.admin().status().await?.cluster_time;

    let lines = receipts.iter().rev().map(|receipt| {
        format!("{} ago: {}", span(now.since(receipt.at)), receipt_text(receipt, form))
    });
    Ok(lines.collect())
}

/// Describes one change to a chunk's replicas, and its reason.
fn receipt_text(receipt: &ReceiptRecord, form: ChunkForm) -> String {
    let index = receipt.chunk.index;
    let source = NodeName::storage(receipt.source);
    let is_parity = index.group().is_parity();
    let is_shard = form == ChunkForm::Shard || is_parity;
    let chunk = if is_parity {
        format!(
            "parity {} of group {} of blob {}",
            index.slot(),
            index.group().data(),
            receipt.chunk.blob.number
        )
    } else {
        receipt.chunk.to_string()
    };

    let (target, replaced, reason) = match receipt.change {
        CopyChange::Missing => return format!("{chunk} was missing on {source}"),
        CopyChange::Damaged => return format!("{chunk} was damaged on {source}"),
        CopyChange::Made { target, replaced, reason, .. } => {
            (NodeName::storage(target), replaced, reason)
        }
    };

    // A replica was made. `replaced` is the node whose replica it stands in for, if any.
    let old_node = replaced.map_or("a node".to_owned(), |node| NodeName::storage(node).to_string());
    let cause = match reason {
        CopyReason::Found => return format!("{chunk} was found on {source} and read back"),
        CopyReason::StoreLost | CopyReason::TooFew if is_shard && replaced.is_none() => {
            "a copy of it was missing".to_owned()
        }
        CopyReason::Misplaced if is_shard => {
            "each shard of a stripe needs a disk of its own".to_owned()
        }
        CopyReason::NodeDead => format!("{old_node} was dead"),
        CopyReason::StoreLost => format!("{old_node} had lost its disk"),
        CopyReason::Drain => format!("{old_node} was draining"),
        CopyReason::TooFew => "it had too few copies".to_owned(),
        CopyReason::Misplaced => "its copies shared a failure domain".to_owned(),
        CopyReason::Rebalance => format!("{target} was less full"),
        CopyReason::WrongClass => "a copy was on the wrong class of disk".to_owned(),
    };

    // Say "sent" for a shard, because the sender may have computed it instead of reading a replica.
    let verb = if is_shard { "sent" } else { "copied" };
    format!("{chunk} was {verb} from {source} to {target} and read back, because {cause}")
}
