//! `status`: shows the state of the cluster on one screen.

use crate::certificate::expiry_warning;
use crate::connect::ClusterArgs;
use crate::failure::Failure;
use crate::leaderless::{self, Leaderless};
use crate::moment::{span, span_ms};
use crate::node_report::{self, NodeReport};
use crate::output::{note, show};
use crate::runtime::run_with_client;
use crate::table::{count, labelled};
use clap::Args;
use dfs_client::Client;
use dfs_core::id::{NodeName, Role};
use dfs_core::repair::RepairSummary;
use dfs_core::settings::SettingKey;
use dfs_core::time::{ClusterTime, WallTime, whole_milliseconds};
use dfs_core::unit::{ByteCount, Milliseconds};
use dfs_core::wire::metadata::{ClusterSummary, Health, MetadataNodeInfo, NodeMode, UnhealthyNode};
use futures_util::future::join_all;
use serde_json::{Value, json};

const EXAMPLES: &str = "\
Examples:
  dfs-cli status
  dfs-cli status --actors
  dfs-cli status --json | jq .storage.alive

Without a metadata leader it shows what the metadata nodes know, and exits with code 5.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct StatusArgs {
    /// Show the actors (restartable components) of all nodes instead
    #[arg(long)]
    actors: bool,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl StatusArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.looking_client(world),
            async |world, client| {
                if self.actors {
                    return match client.nodes().await {
                        Ok(nodes) => self.show_actors(&node_report::fetch_all(client, &nodes).await),
                        Err(error) => {
                            Err(leaderless::explain(client, error, |known| self.show_actors(&known.members)).await)
                        }
                    };
                }
                match client.status().await {
                    Ok(summary) => {
                        warn_of_expiry(client, world.wall_clock.now()).await;
                        let listen_ms = client.settings().await?.dead_after_ms;
                        show(self.json, || json(&summary), || screen(&summary, listen_ms))
                    }
                    Err(error) => {
                        let show = |known: &Leaderless| show(self.json, || known.json(), || known.screen());
                        Err(leaderless::explain(client, error, show).await)
                    }
                }
            },
        )
    }

    fn show_actors(&self, nodes: &[NodeReport]) -> Result<(), Failure> {
        let json = || json!({ "nodes": nodes.iter().map(node_report::json).collect::<Vec<_>>() });
        show(self.json, json, || node_report::actors_table(nodes))
    }
}

/// Warns about the certificate of a node that expires first, if that is soon. Nodes that do not respond are left out.
async fn warn_of_expiry(client: &Client, now: WallTime) {
    let Ok(nodes) = client.nodes().await else { return };
    let describe = async |node: &MetadataNodeInfo| {
        let description = client.describe_node(node.address.address, Role::Metadata).await.ok()?;
        Some((description.certificate_expires, NodeName::metadata(node.address.node)))
    };
    let metadata = join_all(nodes.metadata.iter().filter(|node| node.responds()).map(describe)).await;
    let storage =
        nodes.storage.iter().map(|node| Some((node.load?.certificate_expires?, NodeName::storage(node.address.node))));
    let first = storage.chain(metadata).flatten().min();
    if let Some(warning) = first.and_then(|(expires, node)| expiry_warning(&node, expires, now)) {
        note(format_args!("warning: {warning}"));
    }
}

/// Formats the state of the cluster for people. `listen_ms` is how long a new leader waits for reports before it
/// declares storage nodes dead.
fn screen(summary: &ClusterSummary, listen_ms: u64) -> String {
    let leader = NodeName::metadata(summary.leader.node);
    let (address, term, applied) = (summary.leader.address, summary.term, summary.applied);
    let (files, bytes) = (count(summary.files, "file", "files"), ByteCount(summary.file_bytes));
    let uploads = count(summary.open_uploads, "open upload", "open uploads");
    let space = match summary.storage_alive {
        0 => "unknown: no storage node is alive".to_owned(),
        _ => format!("{} free of {}", ByteCount(summary.available_bytes), ByteCount(summary.capacity_bytes)),
    };
    let copies = count(summary.pending_copies, "copy", "copies");
    labelled([
        ("cluster", summary.cluster.to_string()),
        ("leader", format!("{leader} at {address} (term {term}, log index {applied})")),
        ("metadata", metadata(summary)),
        ("storage", storage(summary)),
        ("files", format!("{files}, {bytes}; {uploads}")),
        ("space", space),
        ("deleted", deleted(summary)),
        ("copies", format!("replication {}; {copies} pending", summary.replication)),
        ("backups", backups(summary)),
        ("repair", repair(&summary.repair, summary.pending_copies, listen_ms)),
    ])
}

/// Describes the space of deleted files that is not free yet.
fn deleted(summary: &ClusterSummary) -> String {
    let grace = SettingKey::DeleteGraceMs.setting().shown(summary.delete_grace_ms);
    let restorable = format!("{} can be restored, for up to {grace}", ByteCount(summary.restorable_bytes));
    let freed = format!("{} to be freed by the storage nodes", ByteCount(summary.pending_deletion_bytes));
    match (summary.restorable_bytes, summary.pending_deletion_bytes) {
        (0, 0) => "nothing".to_owned(),
        (_, 0) => restorable,
        (0, _) => freed,
        _ => format!("{restorable}; {freed}"),
    }
}

/// Describes the backups of the metadata that storage nodes keep.
fn backups(summary: &ClusterSummary) -> String {
    match summary.backup_age_ms {
        Some(age_ms) => {
            let nodes = count(u64::from(summary.backups), "storage node", "storage nodes");
            format!("latest {} ago, on {nodes}", span_ms(age_ms))
        }
        None => "none yet".to_owned(),
    }
}

fn metadata(summary: &ClusterSummary) -> String {
    let mut text = format!("{} of {} responding", summary.metadata_responding, summary.metadata_nodes);
    for node in &summary.metadata_troubled {
        let name = NodeName::metadata(node.address.node);
        if node.differs {
            text += &format!(
                "\n{name} has diverged from the other metadata nodes: stop it, empty its data directory, use --join"
            );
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
        text += &format!("\n{} is {}", NodeName::storage(node.address.node), condition(node, summary.cluster_time));
    }
    match summary.storage_troubled_more {
        0 => text,
        more => text + &format!("\nand {more} more: see `dfs-cli nodes`"),
    }
}

/// Describes what is wrong with a storage node, and how the leader knows.
fn condition(node: &UnhealthyNode, now: ClusterTime) -> String {
    let mut text = node.health.to_string();
    if let (Health::Suspect | Health::Dead, Some(change)) = (node.health, node.changed) {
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
fn repair(repair: &RepairSummary, pending_copies: u64, listen_ms: u64) -> String {
    if !repair.listened {
        let limit = Milliseconds(listen_ms);
        return format!("unknown: the new leader is waiting for storage nodes to report (up to {limit})");
    }
    let scan = match repair.swept {
        Some(ago) => format!("last scan {} ago", span(ago)),
        None => "the first scan is not finished".to_owned(),
    };
    if repair.chunks_below == 0 {
        return match repair.swept {
            Some(_) if repair.copies_under_way > 0 => {
                format!("moving {}; {scan}", count(repair.copies_under_way, "copy", "copies"))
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
    text += &format!("\n{copies} to make ({bytes}), {} in progress", repair.copies_under_way);
    if let Some(eta) = repair.eta {
        text += &format!(", about {} left", span(eta));
    }
    for (reason, number) in &repair.held_back {
        text += &format!("\n{} waiting: {reason}", chunks(*number));
    }
    text + "\n" + &scan
}

fn json(summary: &ClusterSummary) -> Value {
    let unhealthy = |node: &UnhealthyNode| {
        json!({
            "name": NodeName::storage(node.address.node).to_string(),
            "address": node.address.address.to_string(),
            "state": node.health.to_string(),
            "state_for_ms": node.changed.map(|change| whole_milliseconds(summary.cluster_time.since(change.at))),
            "cause": node.changed.map(|change| change.cause.to_string()),
            "last_contact_ms": node.silent_ms,
            "mode": node.mode.to_string(),
            "read_only": node.refuses_chunks,
            "slow": node.slow,
            "unreachable": node.unreachable.is_some(),
        })
    };
    let metadata_names = |is_listed: fn(&&MetadataNodeInfo) -> bool| -> Vec<String> {
        let nodes = summary.metadata_troubled.iter().filter(is_listed);
        nodes.map(|node| NodeName::metadata(node.address.node).to_string()).collect()
    };
    let has_storage = summary.storage_alive > 0;
    let repair = &summary.repair;
    let waiting = repair.held_back.iter();
    let waiting = waiting.map(|(reason, chunks)| json!({ "reason": reason.to_string(), "chunks": chunks }));
    json!({
        "cluster": summary.cluster.to_string(),
        "leader": {
            "name": NodeName::metadata(summary.leader.node).to_string(),
            "address": summary.leader.address.to_string(),
            "term": summary.term,
            "applied_index": summary.applied,
        },
        "metadata": {
            "nodes": summary.metadata_nodes,
            "responding": summary.metadata_responding,
            "not_responding": metadata_names(|node| !node.responds()),
            "catching_up": metadata_names(|node| node.responds() && !node.votes),
            "differing": metadata_names(|node| node.differs),
        },
        "storage": {
            "nodes": summary.storage_nodes,
            "alive": summary.storage_alive,
            "suspect": summary.storage_suspect,
            "dead": summary.storage_dead,
            "unhealthy": summary.storage_troubled.iter().map(unhealthy).collect::<Vec<_>>(),
            "unhealthy_omitted": summary.storage_troubled_more,
        },
        "backups": { "nodes": summary.backups, "latest_age_ms": summary.backup_age_ms },
        "files": summary.files,
        "file_bytes": summary.file_bytes,
        "open_uploads": summary.open_uploads,
        "restorable_bytes": summary.restorable_bytes,
        "pending_deletion_bytes": summary.pending_deletion_bytes,
        "capacity_bytes": has_storage.then_some(summary.capacity_bytes),
        "available_bytes": has_storage.then_some(summary.available_bytes),
        "replication": summary.replication,
        "pending_copies": summary.pending_copies,
        "repair": repair.listened.then(|| json!({
            "last_scan_ms": repair.swept.map(whole_milliseconds),
            "under_replicated_chunks": repair.chunks_below,
            "under_replicated_files": repair.files_below,
            "unavailable_chunks": repair.chunks_unavailable,
            "unavailable_files": repair.files_unavailable,
            "missing_copies": repair.copies_missing,
            "missing_bytes": repair.bytes_missing,
            "truncated": repair.more,
            "copies_in_progress": repair.copies_under_way,
            "copies_made": repair.copies_made,
            "copies_failed": repair.orders_failed,
            "eta_ms": repair.eta.map(whole_milliseconds),
            "waiting": waiting.collect::<Vec<_>>(),
        })),
        "cluster_time_ms": summary.cluster_time.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::tests::assert_documented;
    use dfs_core::id::{ClusterId, NodeId};
    use dfs_core::liveness::{HealthCause, HealthChange};
    use dfs_core::repair::WaitReason;
    use dfs_core::time::ClusterTime;
    use dfs_core::wire::NodeAddress;
    use std::collections::BTreeMap;
    use std::time::Duration;

    fn summary() -> ClusterSummary {
        let at = |node: u64, port: u16| NodeAddress { node: NodeId(node), address: ([127, 0, 0, 1], port).into() };
        let silent = MetadataNodeInfo {
            address: at(3, 7003),
            leads: false,
            term: 3,
            matched: None,
            silent_ms: Some(9_000),
            votes: true,
            differs: false,
        };
        let differing = MetadataNodeInfo { address: at(1, 7001), silent_ms: Some(10), differs: true, ..silent.clone() };
        let died = HealthChange {
            at: ClusterTime(51_000),
            from: Health::Suspect,
            to: Health::Dead,
            cause: HealthCause::Silence { silent_ms: 30_100 },
        };
        let dead = UnhealthyNode {
            unreachable: None,
            mode: NodeMode::Active,
            address: at(2, 7102),
            health: Health::Dead,
            changed: Some(died),
            silent_ms: Some(40_100),
            refuses_chunks: false,
            slow: false,
        };
        let full = UnhealthyNode {
            unreachable: None,
            mode: NodeMode::Active,
            address: at(4, 7104),
            health: Health::Alive,
            changed: None,
            silent_ms: Some(300),
            refuses_chunks: true,
            slow: true,
        };
        ClusterSummary {
            cluster: ClusterId(1),
            leader: at(2, 7002),
            term: 3,
            applied: 4,
            cluster_time: ClusterTime(61_000),
            backups: 3,
            backup_age_ms: Some(720_000),
            metadata_nodes: 3,
            metadata_responding: 2,
            metadata_troubled: vec![silent, differing],
            restorable_bytes: 3 << 20,
            delete_grace_ms: 24 * 3_600_000,
            pending_deletion_bytes: 1 << 20,
            storage_nodes: 4,
            storage_alive: 1,
            storage_suspect: 1,
            storage_dead: 1,
            storage_troubled: vec![dead, full],
            storage_troubled_more: 7,
            files: 5,
            file_bytes: 6 << 20,
            open_uploads: 0,
            capacity_bytes: 2 << 30,
            available_bytes: 1 << 30,
            replication: 3,
            pending_copies: 17,
            repair: RepairSummary::default(),
        }
    }

    fn under_replicated() -> RepairSummary {
        RepairSummary {
            listened: true,
            swept: Some(Duration::from_secs(5)),
            chunks_below: 12,
            chunks_unavailable: 1,
            files_below: 5,
            files_unavailable: 1,
            copies_missing: 13,
            bytes_missing: 13 << 20,
            copies_under_way: 4,
            eta: Some(Duration::from_secs(90)),
            held_back: BTreeMap::from([(WaitReason::NoTarget, 3)]),
            ..RepairSummary::default()
        }
    }

    #[test]
    fn what_the_leader_does_not_know_is_not_called_healthy() {
        let summary = summary();
        let silent = ClusterSummary { storage_alive: 0, capacity_bytes: 0, available_bytes: 0, ..summary.clone() };
        let silent = screen(&silent, 30_000);
        assert!(silent.contains("space      unknown: no storage node is alive\n"), "{silent}");
        let repair = "repair     unknown: the new leader is waiting for storage nodes to report (up to 30 s)\n";
        assert!(silent.contains(repair), "{silent}");
        let screen = screen(&summary, 30_000);
        for lines in [
            "leader     metadata-2 at 127.0.0.1:7002 (term 3, log index 4)\n",
            "metadata   2 of 3 responding\n           metadata-3 has not responded for 9.0 s\n",
            "           metadata-1 has diverged from the other metadata nodes: stop it, empty its data directory, use --join\n",
            "storage    1 of 4 alive, 1 suspect, 1 dead, 1 unknown\n",
            "           storage-2 is dead: no heartbeat for 30100 ms; last heartbeat 40.1 s ago\n",
            "           storage-4 is alive; read-only because its disk is full or failed; slow, so it gets less work\n",
            "           and 7 more: see `dfs-cli nodes`\n",
            "space      1 GiB free of 2 GiB\n",
            "deleted    3 MiB can be restored, for up to 24 h; 1 MiB to be freed by the storage nodes\n",
            "copies     replication 3; 17 copies pending\n",
            "backups    latest 12 min 0 s ago, on 3 storage nodes\n",
        ] {
            assert!(screen.contains(lines), "{lines} is not in\n{screen}");
        }
        let json = json(&summary);
        let dead = &json["storage"]["unhealthy"][0];
        assert_eq!((&dead["state"], &dead["state_for_ms"]), (&"dead".into(), &10_000.into()));
        assert_eq!((&dead["cause"], &dead["last_contact_ms"]), (&"no heartbeat for 30100 ms".into(), &40_100.into()));
        assert!(json["leader"]["name"] == "metadata-2" && json["repair"].is_null(), "{json}");
    }

    #[test]
    fn every_field_is_documented() {
        let summary = ClusterSummary { repair: under_replicated(), ..summary() };
        assert_documented("status", &[json(&summary)]);
    }

    #[test]
    fn nothing_is_called_whole_that_was_not_looked_at() {
        let listened = RepairSummary { listened: true, ..RepairSummary::default() };
        let repair = |known: &RepairSummary| super::repair(known, 0, 30_000);
        assert_eq!(repair(&listened), "unknown: the first scan is not finished");
        let swept = RepairSummary { swept: Some(Duration::from_secs(5)), ..listened };
        assert_eq!(repair(&swept), "nothing to do; last scan 5.0 s ago");
        assert!(super::repair(&swept, 1, 30_000).starts_with("waiting for the pending copies;"));
        let lacking = repair(&under_replicated());
        assert_eq!(
            lacking,
            "12 chunks of 5 files under-replicated, 1 chunk of 1 file unavailable\n\
             13 copies to make (13 MiB), 4 in progress, about 1 min 30 s left\n\
             3 chunks waiting: no other node can take a copy\n\
             last scan 5.0 s ago"
        );
        assert!(repair(&RepairSummary { more: true, ..under_replicated() }).starts_with("more than 12 chunks"));
    }
}
