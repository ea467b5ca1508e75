//! The lines that `status` prints about nodes, files, space and repair.

use crate::operator::report::moment::{span, span_ms};
use crate::operator::report::words;
use dfs_core::advice;
use dfs_core::health::ServiceMargin;
use dfs_core::model::HealthCause;
use dfs_core::placement::location::LEVELS;
use dfs_core::settings::SettingKey;
use dfs_core::types::id::NodeName;
use dfs_core::types::time::ClusterTime;
use dfs_core::types::unit::{ByteCount, Milliseconds, count};
use dfs_core::wire::metadata::{ClusterSummary, Health, NodeMode, RepairSummary, UnhealthyNode};
use dfs_core::wire::problem::ProblemKind;

/// Returns the labelled status lines of a cluster, omitting the empty ones.
///
/// `listen_ms` is how long a new leader waits for reports before it declares storage nodes dead.
pub fn all(
    summary: &ClusterSummary,
    service: Option<&ServiceMargin>,
    listen_ms: u64,
) -> Vec<(&'static str, String)> {
    let leader = NodeName::metadata(summary.leader.node);
    let address = summary.leader.address;
    let term = summary.term;
    let applied_index = summary.applied;
    let encryption = if summary.is_encrypted { "encrypted" } else { "not encrypted" };

    let files = count(summary.files, "file", "files");
    let bytes = ByteCount(summary.file_bytes);
    let uploads = count(summary.open_uploads, "open upload", "open uploads");
    let copies = count(summary.pending_copies, "copy", "copies");

    let gateways = summary.gateways.iter().map(|gateway| {
        format!(
            "gateway-{} on {} is {}",
            gateway.address.node,
            gateway.host,
            words::gateway_state(gateway)
        )
    });
    let mirrors = summary
        .mirrors
        .iter()
        .map(|mirror| format!("{}: {}", super::mirror_name(mirror), super::mirror_line(mirror)));

    let lines = [
        ("cluster", format!("{}; {encryption} at rest", summary.cluster)),
        ("leader", format!("{leader} at {address} (term {term}, log index {applied_index})")),
        ("metadata", metadata(summary)),
        ("storage", storage(summary)),
        ("gateways", gateways.collect::<Vec<_>>().join("\n")),
        ("files", format!("{files}, {bytes}; {uploads}")),
        ("space", space(summary)),
        ("classes", classes(summary)),
        ("deleted", deleted(summary)),
        ("copies", format!("replication {}; {copies} pending", summary.replication)),
        ("erasure", summary.coding.map_or_default(super::coding_line)),
        ("domains", domains(summary)),
        ("margin", super::survival_text("stored data", summary.survival.all).unwrap_or_default()),
        ("service", service.map_or_default(ToString::to_string)),
        ("balance", words::balance_progress(&summary.repair)),
        ("backups", backups(summary)),
        ("mirrors", mirrors.collect::<Vec<_>>().join("\n")),
        ("repair", repair(&summary.repair, summary.pending_copies, listen_ms)),
    ];
    lines.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

/// Describes the usable space for files, the nodes that limit it, and the raw disk space.
fn space(summary: &ClusterSummary) -> String {
    if summary.storage_alive == 0 {
        return "unknown: no storage node is alive".to_owned();
    }
    if let Some(refusal) = summary.space_outage() {
        return format!("unknown while disks are offline: {refusal}");
    }

    let usable = &summary.usable;
    let mut text = format!(
        "{} free of {} for files",
        ByteCount(usable.free_bytes),
        ByteCount(usable.total_bytes)
    );
    text += &format!(
        "; disks: {} free of {}",
        ByteCount(summary.available_bytes),
        ByteCount(summary.capacity_bytes)
    );

    // Each replica needs a node of its own, so once the nodes in `limited_by` are full, the free
    // space on the others is unusable ("stranded").
    if !usable.limited_by.is_empty() {
        let nodes = usable
            .limited_by
            .iter()
            .map(|node| summary.label(*node))
            .collect::<Vec<_>>()
            .join(", ");
        let stranded = ByteCount(usable.stranded_bytes);
        text += &format!(
            "\nlimited by {nodes}; {stranded} on other nodes cannot be used for {} copies",
            summary.replication
        );
    }

    text
}

/// Describes each class of disks in a line. The text is empty if the cluster has only one class.
fn classes(summary: &ClusterSummary) -> String {
    let lines = super::ClassReport::all(summary).into_iter().map(|report| {
        let disks = count(report.disks.into(), "disk", "disks");
        let free = ByteCount(report.available_bytes);
        let size = ByteCount(report.capacity_bytes);
        let wrong_class = report.wrong_class_text().map(|text| format!("; {text}"));
        format!(
            "{}: {disks}, {free} free of {size}{}",
            report.class,
            wrong_class.unwrap_or_default()
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Describes the failure domains, and warns if there are fewer of them than replicas.
fn domains(summary: &ClusterSummary) -> String {
    // Always show the hosts, but show zones and racks only if there are several.
    let levels = LEVELS
        .into_iter()
        .zip(summary.domains)
        .filter(|(level, number)| *number > 1 || *level == "host");
    let text =
        levels.clone().map(|(level, number)| count(number as u64, level, &format!("{level}s")));
    let text = text.collect::<Vec<_>>().join(", ");

    // Warn about the smallest kind of domain that replicas have to share.
    let is_too_few = |number: usize| number > 0 && number < usize::from(summary.replication);
    match levels.rev().find(|(_, number)| is_too_few(*number)) {
        Some((level, _)) => format!("{text}; copies of a chunk have to share a {level}"),
        None => text,
    }
}

/// Describes the space that deleted files still occupy.
fn deleted(summary: &ClusterSummary) -> String {
    let mut parts = Vec::new();
    if summary.restorable_bytes > 0 {
        let grace = SettingKey::DeleteGraceMs.setting().shown(summary.delete_grace_ms);
        let size = ByteCount(summary.restorable_bytes);
        parts.push(if summary.has(ProblemKind::TrashAtRisk) {
            format!("{size} can be restored, but may be freed early")
        } else {
            format!("{size} can be restored for up to {grace}")
        });
    }
    if summary.snapshot_bytes > 0 {
        parts.push(format!("{} in snapshots", ByteCount(summary.snapshot_bytes)));
    }
    if summary.pending_deletion_bytes > 0 {
        let obstacle = summary.freeing_waits.map_or_default(|wait| format!(", waiting for {wait}"));
        parts.push(format!(
            "{} to be freed by the storage nodes{obstacle}",
            ByteCount(summary.pending_deletion_bytes)
        ));
    }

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

/// Counts the responding metadata nodes, and adds a line for each unhealthy one.
fn metadata(summary: &ClusterSummary) -> String {
    let mut text =
        format!("{} of {} responding", summary.metadata_responding, summary.metadata_nodes);

    for node in &summary.metadata_troubled {
        let name = NodeName::metadata(node.address.node);
        if node.differs {
            text += &format!("\n{name} has diverged from the other metadata nodes");
        } else if let Some(fault) = node.fault {
            text += &format!("\n{name}: {}", fault.word());
        } else if node.responds() {
            // An unhealthy node that responds is still copying the log. Compare its log index
            // (`matched`) with the leader's.
            let percent =
                node.matched.unwrap_or(0).min(summary.applied) * 100 / summary.applied.max(1);
            text += &format!("\n{name} is catching up ({percent} %) and does not count yet");
        } else {
            let silence = node
                .silent_ms
                .map_or_else(String::new, |silent_ms| format!(" for {}", span_ms(silent_ms)));
            text += &format!("\n{name} has not responded{silence}");
        }
    }

    text
}

/// Counts the storage nodes in each state, and adds a line for each unhealthy one.
fn storage(summary: &ClusterSummary) -> String {
    let mut text = format!("{} of {} alive", summary.storage_alive, summary.storage_nodes);
    let known_nodes = summary.storage_alive + summary.storage_suspect + summary.storage_dead;
    for (nodes, state) in [
        (summary.storage_suspect, "suspect"),
        (summary.storage_dead, "dead"),
        (summary.storage_nodes.saturating_sub(known_nodes), "unknown"),
    ] {
        if nodes > 0 {
            text += &format!(", {nodes} {state}");
        }
    }

    for node in &summary.storage_troubled {
        let name = NodeName::storage(node.address.node);
        let state = condition(node, summary.cluster_time);
        text += &match summary.disks.get(&name.id) {
            Some(disk) => format!("\n{disk}: {name} is {state}"),
            None => format!("\n{name} is {state}"),
        };
    }

    // The summary lists a limited number of unhealthy nodes, and only counts the rest.
    match summary.storage_troubled_more {
        0 => text,
        more => text + &advice!("\nand {more} more: see {}", "nodes").to_string(),
    }
}

/// Describes what is wrong with a storage node, with the leader's evidence.
pub fn condition(node: &UnhealthyNode, now: ClusterTime) -> String {
    let mut text = node.health.to_string();

    if matches!(node.health, Health::Suspect | Health::Dead) {
        if let Some(change) = node.changed {
            // Omit silence as the cause if the time of the last heartbeat already shows it.
            let is_redundant =
                matches!(change.cause, HealthCause::Silence { .. }) && node.silent_ms.is_some();
            if !is_redundant {
                text += &format!(": {}", change.cause);
            }
        }
        if let Some(silent_ms) = node.silent_ms {
            text += &format!("; last heartbeat {} ago", span_ms(silent_ms));
        }
    }

    match node.mode {
        NodeMode::Active => {}
        NodeMode::Maintenance { until } => {
            text += &format!("; in maintenance for another {}", span(until.since(now)))
        }
        mode => text += &format!("; {mode}"),
    }

    if node.is_waiting_for_key {
        text += "; waiting for its key";
    } else if node.refuses_chunks {
        text += "; read-only because its disk is full or failed";
    }

    if let Some(unreachable) = &node.unreachable {
        let peers: Vec<String> =
            unreachable.by.iter().map(|peer| NodeName::storage(*peer).to_string()).collect();
        text += &format!(
            "; unreachable from {} for {}: check its network and firewall",
            peers.join(", "),
            span(unreachable.time)
        );
    } else if node.slow {
        text += "; slow, so it gets less work";
    }

    text
}

/// Describes the progress of repair.
///
/// Never reports a healthy cluster before the leader has scanned all chunks for missing replicas.
/// `listen_ms` is how long a new leader waits for reports from storage nodes.
pub fn repair(repair: &RepairSummary, pending_copies: u64, listen_ms: u64) -> String {
    // The new leader has neither finished waiting for reports (`listened`) nor completed a scan
    // (`swept`).
    if !repair.listened && repair.swept.is_none() {
        let limit = Milliseconds(listen_ms);
        return format!(
            "unknown: the new leader is waiting for storage nodes to report (up to {limit})"
        );
    }

    let scan = match repair.swept {
        Some(age) => format!("last scan {} ago", span(age)),
        None => "the first scan has not finished".to_owned(),
    };
    let time_left = match repair.eta {
        Some(eta) if !eta.is_zero() => format!(", about {} left", span(eta)),
        _ => String::new(),
    };

    // No chunk is known to be under-replicated. That is conclusive only after a complete scan
    // (`swept`).
    if repair.chunks_below == 0 {
        return match repair.swept {
            Some(_) if repair.copies_under_way > 0 => {
                format!(
                    "moving {}{time_left}; {scan}",
                    count(repair.copies_under_way, "copy", "copies")
                )
            }
            Some(_) if pending_copies > 0 => format!("waiting for the pending copies; {scan}"),
            Some(_) => format!("nothing to do; {scan}"),
            None => format!("unknown: {scan}"),
        };
    }

    // Report the chunks and files below their replication target. `more` means that the counts are
    // lower bounds.
    let chunks = |number| count(number, "chunk", "chunks");
    let files = |number| count(number, "file", "files");
    let mut text = if repair.more { "more than ".to_owned() } else { String::new() };
    text += &format!(
        "{} of {} under-replicated",
        chunks(repair.chunks_below),
        files(repair.files_below)
    );
    if repair.chunks_unavailable > 0 {
        text += &format!(
            ", {} of {} unavailable",
            chunks(repair.chunks_unavailable),
            files(repair.files_unavailable)
        );
    }

    let copies = count(repair.copies_missing, "copy", "copies");
    let bytes = ByteCount(repair.bytes_missing);
    text += &format!(
        "\n{copies} to make ({bytes}), {} in progress{time_left}",
        repair.copies_under_way
    );
    for (reason, number) in &repair.held_back {
        text += &format!("\n{} waiting: {reason}", chunks(*number));
    }

    text + "\n" + &scan
}
