//! Explains the state of a file, a chunk or a storage node, and says what to do.

use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::Failure;
use crate::operator::report::moment::span;
use crate::operator::report::{ChunkAnswer, WhyReport, coding_shortage, event_line, figures, margin_text, words};
use dfs_core::host::HostDisk;
use dfs_core::id::{ChunkIndex, NodeId, NodeName};
use dfs_core::meta::{CopyChange, ReceiptRecord};
use dfs_core::name::FileName;
use dfs_core::repair::{ChunkExplanation, NodeVerdict};
use dfs_core::unit::{ByteCount, count};
use dfs_core::wire::membership::CopyReason;
use dfs_core::wire::metadata::StorageLoad;
use dfs_core::wire::metadata::{
    BlobReference, ChunkTotals, ExplainChunks, Health, KeptBlob, NodeMode, ReceiptFilter, ReferenceNames,
    StorageNodeInfo,
};

/// Maximum number of receipts, of events and of other references that are shown.
const HISTORY_MAX: usize = 8;

/// Maximum number of storage nodes that are shown for a chunk.
const NODES_MAX: usize = 32;

/// Explains a file by its chunk that is in the worst state.
pub async fn file(client: &Client, name: FileName) -> Result<WhyReport, Failure> {
    let mut others = other_references(client, &name).await?;
    let info = match client.tree().stat(name).await {
        // A key that is deleted can still have older versions.
        Err(ClientError::NotFound { .. }) if !others.is_empty() => {
            let (reference, worst) = others.remove(0);
            let file = vec![format!("{reference}; no chunk under this name is in a worse state than this one")];
            return Ok(WhyReport::File { file, worst: chunk(client, &worst).await?, others: lacking(&others) });
        }
        info => info?,
    };
    let others = lacking(&others);
    let ranges = client.tree().extents(info.revision()).await?.iter().map(words::chunk_range).collect();
    let Some(worst) = client.admin().explain(ranges).await? else {
        let what = if info.size == 0 { "empty" } else { "one hole" };
        return Ok(WhyReport::FileWithoutChunks {
            file: vec![format!("{} is {what}, and needs no storage node", info.name)],
            others,
        });
    };
    let line = format!("{}, {}; no chunk of it is in a worse state than this one", info.name, ByteCount(info.size));
    Ok(WhyReport::File { file: vec![line], worst: chunk(client, &worst).await?, others })
}

/// Returns the other references of a name that are in the worst state, each with its worst chunk, and the worst first.
async fn other_references(client: &Client, name: &FileName) -> Result<Vec<(BlobReference, ChunkExplanation)>, Failure> {
    let (mut listing, mut found) =
        (client.tree().references(ReferenceNames { prefix: name.into(), is_whole: true }), Vec::new());
    while let Some(listed) = listing.next().await? {
        let blobs = if listed.may_read { client.tree().kept_blobs(&listed).await? } else { None };
        let range = |blob: &KeptBlob| {
            let last = u32::try_from(blob.chunk_size.chunk_count(blob.size).checked_sub(1)?).ok()?;
            Some(ExplainChunks { blob: blob.number, first: ChunkIndex(0), last: ChunkIndex(last) })
        };
        let worst = client.admin().explain(blobs.iter().flatten().filter_map(range).collect()).await?;
        found.extend(worst.map(|worst| (listed.reference, worst)));
        found.sort_by_key(|(_, worst)| worst.rank());
        found.truncate(HISTORY_MAX);
    }
    Ok(found)
}

fn lacking(references: &[(BlobReference, ChunkExplanation)]) -> Vec<String> {
    let lacking = references.iter().filter(|(_, worst)| worst.waits.is_some());
    lacking.map(|(reference, worst)| format!("{reference}: {}", live_copies(worst))).collect()
}

fn live_copies(told: &ChunkExplanation) -> String {
    match told.stripe.as_ref().map(|stripe| (stripe.stage.word(), stripe.margin)) {
        None => format!("{} has {} of {} live copies", told.chunk, told.live, told.replication),
        Some((stage, None)) => {
            format!("{} is in a stripe ({stage}) with too few members left to decode it", told.chunk)
        }
        Some((stage, Some(margin))) => format!("{} is in a stripe ({stage}), and {}", told.chunk, margin_text(margin)),
    }
}

/// Says where the shards of the stripe of a chunk are, or why the cluster can code nothing.
async fn stripe_lines(
    client: &Client,
    told: &ChunkExplanation,
    nodes: &[StorageNodeInfo],
) -> Result<Vec<String>, Failure> {
    let Some(stripe) = &*told.stripe else {
        let shortage = if client.is_coding().await? { coding_shortage(nodes) } else { None };
        return Ok(Vec::from_iter(shortage.map(|shortage| format!("it is not erasure coded: {shortage}"))));
    };
    let line = |(index, holders): &(ChunkIndex, Vec<NodeId>)| {
        let name =
            if index.group().is_parity() { format!("parity {}", index.slot()) } else { format!("chunk {index}") };
        let holders = Vec::from_iter(holders.iter().copied().map(NodeName::storage));
        format!("{name} is on {}", if holders.is_empty() { "no live node".to_owned() } else { words::names(&holders) })
    };
    Ok(stripe.shards.iter().map(line).collect())
}

/// Explains a chunk.
pub async fn chunk(client: &Client, told: &ChunkExplanation) -> Result<ChunkAnswer, Failure> {
    let known = client.admin().nodes().await?.storage;
    let has_shard = |id| told.stripe.iter().flat_map(|stripe| &stripe.shards).any(|(_, holders)| holders.contains(&id));
    let row = |(verdict, id): &(_, NodeId)| {
        let is_taken = matches!(verdict, NodeVerdict::Free | NodeVerdict::SameDomain) && has_shard(*id);
        let node = known.iter().find(|node| node.address.node == *id)?;
        Some([
            NodeName::storage(*id).to_string(),
            words::place(node),
            words::storage_state(node),
            if is_taken { "has another member of the stripe" } else { words::verdict_text(*verdict) }.to_owned(),
        ])
    };
    let rows: Vec<_> = told.nodes.iter().take(NODES_MAX).filter_map(row).collect();
    let [a, b, c] = [0, 1, 2].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    let nodes =
        rows.iter().map(|[name, place, state, verdict]| format!("{name:a$}  {place:b$}  {state:c$}  {verdict}"));
    let more = (told.nodes.len() > NODES_MAX).then(|| format!("and {} more", told.nodes.len() - NODES_MAX));
    let receipts =
        receipts(client, ReceiptFilter::Chunk(told.chunk.blob.number, told.chunk.index), told.stripe.is_some()).await?;
    let placed = "none is kept; at an upload, nodes are chosen by failure domain, free space and load";
    Ok(ChunkAnswer {
        chunk: [vec![live_copies(told)], stripe_lines(client, told, &known).await?].concat(),
        references: client
            .admin()
            .references_of(told.chunk.blob.number)
            .await?
            .iter()
            .map(BlobReference::to_string)
            .collect(),
        waits: Vec::from_iter(told.waits.map(|why| why.to_string())),
        next: vec![
            match &*told.stripe {
                Some(stripe) if stripe.margin.is_none() => {
                    "start a node that has any member of the stripe; `dfs-cli stat --chunks` lists them"
                }
                _ => words::next_for_chunk(told),
            }
            .to_owned(),
        ],
        nodes: nodes.chain(more).collect(),
        receipts: if receipts.is_empty() { vec![placed.to_owned()] } else { receipts },
    })
}

/// Explains a storage node.
pub async fn node(client: &Client, name: NodeName) -> Result<WhyReport, Failure> {
    let (info, summary) = (client.admin().storage_node(name).await?, client.admin().status().await?);
    let troubled = summary.storage_troubled.iter().find(|node| node.address.node == name.id);
    let state =
        troubled.map_or_else(|| words::storage_state(&info), |node| figures::condition(node, summary.cluster_time));
    let errors = |load: StorageLoad| count(load.disk_errors, "error", "errors");
    let disk = info.disk.as_ref().filter(|_| info.disk_fault().is_some()).map(words::disk_failure);
    let disk = disk.or(info.load.map(|load| format!("{} full; {} since its start", words::fill(&load), errors(load))));
    let left = client.admin().count_copies(Some(name.id), drop).await?;
    let (chunks, lacking, only) = (left.chunks, left.under_replicated, left.unavailable);
    let all = client.admin().events(0).await?;
    let about_node = all.iter().filter(|(_, event)| event.decision.storage_node() == Some(name.id));
    let events: Vec<String> = about_node.map(|(number, event)| event_line(*number, event)).collect();
    Ok(WhyReport::Node {
        node: vec![format!("{name} in {} is {state}", words::place(&info))],
        disk: Vec::from_iter(disk),
        chunks: vec![format!("{chunks} count on it; without it {lacking} lack a copy, and {only} have none")],
        next: vec![next_for(&info, name, left)],
        events: events[events.len().saturating_sub(HISTORY_MAX)..].to_vec(),
        receipts: receipts(client, ReceiptFilter::Node(name.id), false).await?,
    })
}

fn next_for(info: &StorageNodeInfo, name: NodeName, left: ChunkTotals) -> String {
    match (info.mode, info.health) {
        _ if let Some(HostDisk { host, disk }) = info.disk.as_ref().filter(|_| info.disk_fault().is_some()) => {
            match left.unavailable {
                0 => format!(
                    "mount a new disk there, and run on {host}: `dfs-cli disks replace {}`",
                    words::argument(disk.directory.clone())
                ),
                _ => "keep the disk, and try to mount it again: it has the only copies of some chunks".to_owned(),
            }
        }
        (NodeMode::Active, Health::Dead) if info.disk.is_some() && left.unavailable == 0 => {
            format!(
                "start its host and its service, and see `dfs-cli doctor` there; if the host is lost, run `dfs-cli nodes remove --host {}`",
                info.location.host
            )
        }
        (_, Health::Dead) if left.unavailable > 0 => "start it: it has the only copies of some chunks".to_owned(),
        (NodeMode::Maintenance { .. }, Health::Dead) => "start it before its maintenance ends".to_owned(),
        (NodeMode::Draining, _) if left.under_replicated == 0 => {
            format!("switch it off, and run `dfs-cli nodes remove {name}`")
        }
        (NodeMode::Draining, _) => format!("`dfs-cli drain {name}` shows what the drain waits for"),
        (_, Health::Dead) => format!("start it, or run `dfs-cli nodes remove {name}`"),
        (_, Health::Suspect | Health::Unknown) => "it is used again with its next heartbeat".to_owned(),
        _ if info.unreachable.is_some() => format!("let other nodes reach {} by UDP", info.address.address),
        _ if info.load.is_some_and(|load| load.disk_hangs) => "check its disk, which does not respond".to_owned(),
        _ if info.load.is_some_and(|load| load.refuses_chunks) => "make room on its disk, or see its log".to_owned(),
        _ if info.slow => "check its disk".to_owned(),
        _ => "nothing to do".to_owned(),
    }
}

/// Describes the last changes of copies. `is_shard` is true if they are known to be those of a shard of a stripe.
async fn receipts(client: &Client, filter: ReceiptFilter, is_shard: bool) -> Result<Vec<String>, Failure> {
    let (receipts, now) =
        (client.admin().receipts(filter, HISTORY_MAX).await?, client.admin().status().await?.cluster_time);
    let lines = receipts
        .iter()
        .rev()
        .map(|receipt| format!("{} ago: {}", span(now.since(receipt.at)), receipt_text(receipt, is_shard)));
    Ok(lines.collect())
}

fn receipt_text(receipt: &ReceiptRecord, is_shard: bool) -> String {
    let (index, source) = (receipt.chunk.index, NodeName::storage(receipt.source));
    let (chunk, is_shard) = match index.group().is_parity() {
        true => (
            format!("parity {} of group {} of blob {}", index.slot(), index.group().data(), receipt.chunk.blob.number),
            true,
        ),
        false => (receipt.chunk.to_string(), is_shard),
    };
    let (target, replaced, reason) = match receipt.change {
        CopyChange::Missing => return format!("{chunk} was missing on {source}"),
        CopyChange::Damaged => return format!("{chunk} was damaged on {source}"),
        CopyChange::Made { target, replaced, reason, .. } => (NodeName::storage(target), replaced, reason),
    };
    let old = replaced.map_or("a node".to_owned(), |node| NodeName::storage(node).to_string());
    let why = match reason {
        CopyReason::Found => return format!("{chunk} was found on {source} and read back"),
        CopyReason::StoreLost | CopyReason::TooFew if is_shard && replaced.is_none() => {
            "a copy of it was missing".to_owned()
        }
        CopyReason::Misplaced if is_shard => "each member of a stripe needs a disk of its own".to_owned(),
        CopyReason::NodeDead => format!("{old} was dead"),
        CopyReason::StoreLost => format!("{old} had lost its disk"),
        CopyReason::Drain => format!("{old} was draining"),
        CopyReason::TooFew => "it had too few copies".to_owned(),
        CopyReason::Misplaced => "its copies shared a failure domain".to_owned(),
        CopyReason::Rebalance => format!("{target} was emptier"),
    };
    // Say "sent" for a stripe shard, because its sender may have computed it instead of reading a copy.
    let sent = if is_shard { "sent" } else { "copied" };
    format!("{chunk} was {sent} from {source} to {target} and read back, because {why}")
}
