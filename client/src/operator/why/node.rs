//! Explains the state of a storage node, and which chunks depend on it.

use super::HISTORY_MAX;
use super::receipt::{ChunkForm, receipts};
use crate::files::client::Client;
use crate::operator::failure::Failure;
use crate::operator::report::{DiskLabels, WhyReport, event_line, figures, words};
use dfs_core::advice;
use dfs_core::model::HostDisk;
use dfs_core::types::id::NodeName;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::{
    ChunkTotals, CountMethod, Health, NodeMode, ReceiptFilter, StorageNodeInfo,
};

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

    // A node's receipts cover many chunks, so none is known to be a shard.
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
            advice!(
                "start its host and its service, and see {} there; if the host is lost, run {}",
                "doctor",
                ShellCommand::dfs("nodes remove").option("--host", info.location.host.to_string())
            )
            .to_string()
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
