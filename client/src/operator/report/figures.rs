//! The figures of `status`: nodes, files, space and repair.

use crate::operator::report::moment::{span, span_ms};
use crate::operator::report::words;
use dfs_core::id::NodeName;
use dfs_core::liveness::HealthCause;
use dfs_core::location::LEVELS;
use dfs_core::repair::RepairSummary;
use dfs_core::settings::SettingKey;
use dfs_core::time::ClusterTime;
use dfs_core::unit::{ByteCount, Milliseconds, count};
use dfs_core::wire::metadata::{ClusterSummary, Health, NodeMode, UnhealthyNode};

/// Returns the figures of a cluster, each with its label. `listen_ms` is how long a new leader waits for reports before it
/// declares storage nodes dead.
pub fn all(summary: &ClusterSummary, listen_ms: u64) -> Vec<(&'static str, String)> {
    let leader = NodeName::metadata(summary.leader.node);
    let (address, term, applied) = (summary.leader.address, summary.term, summary.applied);
    let (files, bytes) = (count(summary.files, "file", "files"), ByteCount(summary.file_bytes));
    let uploads = count(summary.open_uploads, "open upload", "open uploads");
    let copies = count(summary.pending_copies, "copy", "copies");
    let gateways = summary
        .gateways
        .iter()
        .map(|it| format!("gateway-{} on {} is {}", it.address.node, it.host, words::gateway_state(it)));
    let mirrors = summary.mirrors.iter().map(|it| format!("{}: {}", super::mirror_name(it), super::mirror_line(it)));
    let lines = [
        ("cluster", summary.cluster.to_string()),
        ("leader", format!("{leader} at {address} (term {term}, log index {applied})")),
        ("metadata", metadata(summary)),
        ("storage", storage(summary)),
        ("gateways", gateways.collect::<Vec<_>>().join("\n")),
        ("files", format!("{files}, {bytes}; {uploads}")),
        ("space", space(summary)),
        ("deleted", deleted(summary)),
        ("copies", format!("replication {}; {copies} pending", summary.replication)),
        ("erasure", summary.coding.map(super::coding_line).unwrap_or_default()),
        ("domains", domains(summary)),
        ("balance", words::balance_progress(&summary.repair)),
        ("backups", backups(summary)),
        ("mirrors", mirrors.collect::<Vec<_>>().join("\n")),
        ("repair", repair(&summary.repair, summary.pending_copies, listen_ms)),
    ];
    lines.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

/// Describes the space for files, what limits it, and the space of the disks.
fn space(summary: &ClusterSummary) -> String {
    if summary.storage_alive == 0 {
        return "unknown: no storage node is alive".to_owned();
    }
    let usable = &summary.usable;
    let mut text = format!("{} free of {} for files", ByteCount(usable.free_bytes), ByteCount(usable.total_bytes));
    text += &format!("; disks: {} free of {}", ByteCount(summary.available_bytes), ByteCount(summary.capacity_bytes));
    if !usable.limited_by.is_empty() {
        let (nodes, stranded) = (
            usable.limited_by.iter().map(|node| summary.label(*node)).collect::<Vec<_>>().join(", "),
            ByteCount(usable.stranded_bytes),
        );
        text += &format!(
            "\nlimited by {nodes}; {stranded} on other nodes cannot be used for {} copies",
            summary.replication
        );
    }
    text
}

/// Returns the numbers of failure domains, and the smallest kind of which there are too few for all copies.
fn domains(summary: &ClusterSummary) -> String {
    let levels = LEVELS.into_iter().zip(summary.domains).filter(|(level, number)| *number > 1 || *level == "host");
    let text = levels.clone().map(|(level, number)| count(number as u64, level, &format!("{level}s")));
    let text = text.collect::<Vec<_>>().join(", ");
    match levels.rev().find(|(_, number)| (1..summary.replication.into()).contains(number)) {
        Some((level, _)) => format!("{text}; copies of a chunk have to share a {level}"),
        None => text,
    }
}

/// Describes the space of deleted files that is not free yet.
fn deleted(summary: &ClusterSummary) -> String {
    let grace = SettingKey::DeleteGraceMs.setting().shown(summary.delete_grace_ms);
    let restorable = format!("{} can be restored, for up to {grace}", ByteCount(summary.restorable_bytes));
    let waits = summary.freeing_waits.map(|wait| format!(", waiting for {wait}")).unwrap_or_default();
    let freed = format!("{} to be freed by the storage nodes{waits}", ByteCount(summary.pending_deletion_bytes));
    let kept = format!("{} in snapshots", ByteCount(*summary.snapshot_bytes));
    let parts = [
        (summary.restorable_bytes, restorable),
        (*summary.snapshot_bytes, kept),
        (summary.pending_deletion_bytes, freed),
    ];
    let parts = Vec::from_iter(parts.into_iter().filter(|(bytes, _)| *bytes > 0).map(|(_, text)| text));
    if parts.is_empty() { "nothing".to_owned() } else { parts.join("; ") }
}

/// Describes the backups of the metadata that storage nodes keep.
fn backups(summary: &ClusterSummary) -> String {
    match summary.backup_age_ms {
        Some(age_ms) => {
            let nodes = count(u64::from(summary.backups), "storage node has", "storage nodes have");
            format!("latest {} ago; {nodes} a recent one", span_ms(age_ms))
        }
        None => "none yet".to_owned(),
    }
}

fn metadata(summary: &ClusterSummary) -> String {
    let mut text = format!("{} of {} responding", summary.metadata_responding, summary.metadata_nodes);
    for node in &summary.metadata_troubled {
        let name = NodeName::metadata(node.address.node);
        if node.differs {
            text += &format!("\n{name} has diverged from the other metadata nodes");
        } else if let Some(fault) = node.fault {
            text += &format!("\n{name}: {}", fault.word());
        } else if node.responds() {
            let percent = node.matched.unwrap_or(0).min(summary.applied) * 100 / summary.applied.max(1);
            text += &format!("\n{name} is catching up ({percent} %) and has no vote yet");
        } else {
            let silence = node.silent_ms.map_or_else(String::new, |silent_ms| format!(" for {}", span_ms(silent_ms)));
            text += &format!("\n{name} has not responded{silence}");
        }
    }
    text
}

fn storage(summary: &ClusterSummary) -> String {
    let mut text = format!("{} of {} alive", summary.storage_alive, summary.storage_nodes);
    let known = summary.storage_alive + summary.storage_suspect + summary.storage_dead;
    for (nodes, state) in [
        (summary.storage_suspect, "suspect"),
        (summary.storage_dead, "dead"),
        (summary.storage_nodes.saturating_sub(known), "unknown"),
    ] {
        if nodes > 0 {
            text += &format!(", {nodes} {state}");
        }
    }
    for node in &summary.storage_troubled {
        let (name, state) = (NodeName::storage(node.address.node), condition(node, summary.cluster_time));
        text += &summary
            .disks
            .get(&name.id)
            .map_or(format!("\n{name} is {state}"), |disk| format!("\n{disk}: {name} is {state}"));
    }
    match summary.storage_troubled_more {
        0 => text,
        more => text + &format!("\nand {more} more: see `dfs-cli nodes`"),
    }
}

/// Describes what is wrong with a storage node, and how the leader knows.
pub fn condition(node: &UnhealthyNode, now: ClusterTime) -> String {
    let mut text = node.health.to_string();
    if let (Health::Suspect | Health::Dead, Some(change)) = (node.health, node.changed)
        // The time of the last heartbeat says the same.
        && !(matches!(change.cause, HealthCause::Silence { .. }) && node.silent_ms.is_some())
    {
        text += &format!(": {}", change.cause);
    }
    if let (Health::Suspect | Health::Dead, Some(silent_ms)) = (node.health, node.silent_ms) {
        text += &format!("; last heartbeat {} ago", span_ms(silent_ms));
    }
    match node.mode {
        NodeMode::Active => {}
        NodeMode::Maintenance { until } => text += &format!("; in maintenance for another {}", span(until.since(now))),
        mode => text += &format!("; {mode}"),
    }
    if node.refuses_chunks {
        text += "; read-only because its disk is full or failed";
    }
    if let Some(unreachable) = &node.unreachable {
        let by: Vec<String> = unreachable.by.iter().map(|by| NodeName::storage(*by).to_string()).collect();
        text += &format!(
            "; unreachable from {} for {}: check its network and firewall",
            by.join(", "),
            span(unreachable.time)
        );
    } else if node.slow {
        text += "; slow, so it gets less work";
    }
    text
}

/// Describes the progress of repair. Does not report a healthy cluster before the leader has searched all chunks for
/// missing copies. `listen_ms` is how long a new leader waits for reports from storage nodes.
pub fn repair(repair: &RepairSummary, pending_copies: u64, listen_ms: u64) -> String {
    if !repair.listened && repair.swept.is_none() {
        let limit = Milliseconds(listen_ms);
        return format!("unknown: the new leader is waiting for storage nodes to report (up to {limit})");
    }
    let scan = match repair.swept {
        Some(ago) => format!("last scan {} ago", span(ago)),
        None => "the first scan is not finished".to_owned(),
    };
    let left =
        repair.eta.filter(|eta| !eta.is_zero()).map(|eta| format!(", about {} left", span(eta))).unwrap_or_default();
    if repair.chunks_below == 0 {
        return match repair.swept {
            Some(_) if repair.copies_under_way > 0 => {
                format!("moving {}{left}; {scan}", count(repair.copies_under_way, "copy", "copies"))
            }
            Some(_) if pending_copies > 0 => format!("waiting for the pending copies; {scan}"),
            Some(_) => format!("nothing to do; {scan}"),
            None => format!("unknown: {scan}"),
        };
    }
    let chunks = |number| count(number, "chunk", "chunks");
    let files = |number| count(number, "file", "files");
    let mut text = if repair.more { "more than ".to_owned() } else { String::new() };
    text += &format!("{} of {} under-replicated", chunks(repair.chunks_below), files(repair.files_below));
    if repair.chunks_unavailable > 0 {
        text += &format!(", {} of {} unavailable", chunks(repair.chunks_unavailable), files(repair.files_unavailable));
    }
    let (copies, bytes) = (count(repair.copies_missing, "copy", "copies"), ByteCount(repair.bytes_missing));
    text += &format!("\n{copies} to make ({bytes}), {} in progress{left}", repair.copies_under_way);
    for (reason, number) in &repair.held_back {
        text += &format!("\n{} waiting: {reason}", chunks(*number));
    }
    text + "\n" + &scan
}
