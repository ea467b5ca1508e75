use super::*;
use crate::view::json::tests::{assert_documented, value};
use dfs_core::capacity::UsableSpace;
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
        fault: None,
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
        domains: Default::default(),
        cluster: ClusterId(1),
        problems: Vec::new(),
        history: Default::default(),
        unknown_chunks: 0,
        unknown_bytes: 0,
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
        freeing_waits: None,
        storage_nodes: 4,
        storage_alive: 1,
        storage_suspect: 1,
        storage_dead: 1,
        storage_troubled: vec![dead, full],
        storage_troubled_more: 7,
        files: 5,
        file_bytes: 6 << 20,
        open_uploads: 0,
        usable: UsableSpace {
            free_bytes: 1 << 20,
            total_bytes: 3 << 20,
            stranded_bytes: 1 << 29,
            limited_by: vec![NodeId(2)],
        },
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
        "           metadata-1 has diverged from the other metadata nodes: move its data directory aside, use --join\n",
        "storage    1 of 4 alive, 1 suspect, 1 dead, 1 unknown\n",
        "           storage-2 is dead: no heartbeat for 30100 ms; last heartbeat 40.1 s ago\n",
        "           storage-4 is alive; read-only because its disk is full or failed; slow, so it gets less work\n",
        "           and 7 more: see `dfs-cli nodes`\n",
        "space      1 MiB free of 3 MiB for files; disks: 1 GiB free of 2 GiB\n",
        "limited by storage-2; 512 MiB on other nodes cannot be used for 3 copies\n",
        "deleted    3 MiB can be restored, for up to 24 h; 1 MiB to be freed by the storage nodes\n",
        "copies     replication 3; 17 copies pending\n",
        "backups    latest 12 min 0 s ago; 3 storage nodes have a recent one\n",
    ] {
        assert!(screen.contains(lines), "{lines} is not in\n{screen}");
    }
    let json = value(&StatusReport::from(&summary));
    let dead = &json["storage"]["unhealthy"][0];
    assert_eq!((&dead["state"], &dead["state_for_ms"]), (&"dead".into(), &10_000.into()));
    assert_eq!((&dead["cause"], &dead["last_contact_ms"]), (&"no heartbeat for 30100 ms".into(), &40_100.into()));
    assert!(json["leader"]["name"] == "metadata-2" && json["repair"].is_null(), "{json}");
}

#[test]
fn the_worst_problem_decides_the_health() {
    let quiet = ClusterSummary { metadata_troubled: Vec::new(), storage_troubled: Vec::new(), ..summary() };
    let health = |repair| health(&ClusterSummary { repair, ..quiet.clone() }.diagnosed());
    assert!(health(RepairSummary::default()).starts_with("unknown\nunknown: the leader has not finished"));
    assert_eq!(health(RepairSummary { listened: true, swept: Some(Duration::ZERO), ..RepairSummary::default() }), "ok");
    let lacking = health(under_replicated());
    assert!(lacking.starts_with("critical\ncritical: 1 chunk cannot be read"), "{lacking}");
    assert!(lacking.ends_with("\nwarning: 11 chunks have too few copies"), "{lacking}");
}

#[test]
fn old_metadata_comes_before_notices_and_hides_its_consequences() {
    use dfs_core::health::Problem;
    let problems = vec![Problem::FewHosts(1), Problem::MetadataOutdated("storage-1".parse().unwrap())];
    let found = ClusterSummary { problems, repair: under_replicated(), ..summary() }.diagnosed().problems;
    assert_eq!(found.iter().map(Problem::kind).collect::<Vec<_>>(), ["metadata_outdated", "few_hosts"]);
}

#[test]
fn every_field_is_documented() {
    let summary = ClusterSummary { repair: under_replicated(), ..summary() }.diagnosed();
    assert_documented("status", &[value(&StatusReport::from(&summary))]);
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
