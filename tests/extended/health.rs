//! Tests which health the metadata nodes report for storage nodes while nodes fail.

use dfs_client::{Client, InodeId};
use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::fault::PausedNode;
use dfs_tests::health::{DEAD_AFTER, copies, fast_cluster, health, speed_up_failure_detection};
use dfs_tests::metrics::{metrics, value};
use std::time::{Duration, Instant};

/// An entry of a storage node's health history.
#[derive(Debug)]
struct HealthChange {
    cluster_time_ms: u64,
    state: String,
}

/// Returns a storage node's health changes, oldest first.
fn changes(cluster: &Cluster, node: u64) -> Vec<HealthChange> {
    let node = cluster.json(&["nodes", &format!("storage-{node}")]);
    let history = node["history"].as_array().expect("its history");

    history
        .iter()
        .map(|change| HealthChange {
            cluster_time_ms: change["cluster_time_ms"].as_u64().expect("a time"),
            state: change["to"].as_str().expect("a state").to_owned(),
        })
        .collect()
}

/// Returns each storage node's number of chunks, or `None` if the leader does not know it.
fn chunk_counts(cluster: &Cluster) -> Vec<Option<u64>> {
    let nodes = cluster.json(&["nodes"]);
    nodes["storage"]
        .as_array()
        .expect("storage nodes")
        .iter()
        .map(|node| node["chunks"].as_u64())
        .collect()
}

/// Returns the `repair` section of `status`.
///
/// It is null until the leader has received heartbeats for long enough to know which nodes are
/// dead.
fn repair(cluster: &Cluster) -> serde_json::Value {
    let status = cluster.run(&["status", "--json"]);
    let status: serde_json::Value = serde_json::from_str(&status.stdout).unwrap_or_default();
    status["repair"].clone()
}

/// Returns true if the leader has checked all chunks for missing replicas.
fn has_scanned(cluster: &Cluster) -> bool {
    repair(cluster)["last_scan_ms"].is_u64()
}

/// Waits until the leader has scanned all chunks, and any repairs had time to run.
fn wait_for_repair(cluster: &Cluster) {
    wait_until("the leader has scanned all chunks", || has_scanned(cluster));

    // Repair orders travel in the responses to heartbeats, so wait for several of them.
    let nodes = cluster.json(&["nodes"]);
    let nodes = nodes["storage"].as_array().expect("storage nodes").iter();
    let addresses: Vec<&str> =
        nodes.map(|node| node["address"].as_str().expect("an address")).collect();
    let heartbeats =
        |address: &str| value(&metrics(address), "dfs_heartbeats_total{outcome=\"done\"}");
    let before: Vec<f64> = addresses.iter().map(|address| heartbeats(address)).collect();
    wait_until("every node has sent several heartbeats", || {
        addresses.iter().zip(&before).all(|(address, before)| heartbeats(address) >= before + 8.0)
    });
}

fn all_have_three_copies(cluster: &Cluster, name: &str) -> bool {
    copies(cluster, name).iter().all(|chunk| chunk.holders.len() == 3)
}

/// Tests guarantee A36 (`docs/reference/guarantees.md`).
#[test]
fn a_silent_node_becomes_suspect_then_dead_and_alive_with_the_next_heartbeat() {
    let cluster = Cluster::start(1, 2);
    // Check the default timeouts, before the test shortens them.
    let report = cluster.json(&["settings", "show"]);
    let setting = |key: &str| {
        let settings = report["settings"].as_array().expect("settings").iter();
        settings.clone().find(|setting| setting["key"] == key).expect("the setting")["value"]
            .clone()
    };
    assert_eq!(
        ["heartbeat_interval_ms", "suspect_after_ms", "dead_after_ms"].map(setting),
        [3_000, 10_000, 30_000]
    );

    speed_up_failure_detection(&cluster);
    wait_until("the leader has listened, and both beat", || {
        repair(&cluster).is_object() && [1, 2].iter().all(|node| health(&cluster, *node) == "alive")
    });

    let paused = PausedNode::new(&cluster, "storage-2");
    let mut unhealthy = Vec::new();
    wait_until("only node 2 is unhealthy, and it is dead", || {
        let status = cluster.json(&["status"]);
        unhealthy = status["storage"]["unhealthy"].as_array().expect("unhealthy nodes").clone();
        matches!(&unhealthy[..], [node] if node["name"] == "storage-2" && node["state"] == "dead")
    });
    assert!(
        unhealthy[0]["cause"].as_str().is_some_and(|cause| cause.starts_with("no heartbeat for ")),
        "{unhealthy:?}"
    );

    // The node's history shows how long it was suspect.
    let mut history = Vec::new();
    wait_until("the change is recorded", || {
        history = changes(&cluster, 2);
        history.last().is_some_and(|change| change.state == "dead")
    });
    let [.., suspect, dead] = &history[..] else { panic!("{history:?}") };
    assert_eq!(suspect.state, "suspect");
    let took_ms = dead.cluster_time_ms - suspect.cluster_time_ms;
    assert!(
        took_ms >= 900,
        "suspect for only {took_ms} ms instead of two seconds, with checks once a second"
    );

    drop(paused);
    wait_until("node 2 is alive again", || health(&cluster, 2) == "alive");
    let node = cluster.json(&["nodes", "storage-2"]);
    assert_eq!(node["starts"], 1, "the process is the same");
    wait_until("the return is recorded", || {
        changes(&cluster, 2).last().is_some_and(|change| change.state == "alive")
    });
}

/// Tests guarantee A37 (`docs/reference/guarantees.md`).
///
/// If a storage node keeps sending heartbeats, a new leader never considers it
/// dead, and files stay readable.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn storage_nodes_stay_alive_when_the_metadata_leader_is_killed() {
    let cluster = fast_cluster(3, 3);
    let content = bytes(3_000_000, 37);
    cluster.put_replicated("file", &content);

    let leader = cluster.leader();
    cluster.launcher(&["kill", &leader]).succeeds();
    let kill_time = Instant::now();
    // Keep checking until the failure timeout has passed and the new leader reports on repair.
    wait_until("the next leader knows the nodes", || {
        let nodes = cluster.json(&["nodes"]);
        let storage = nodes["storage"].as_array().expect("storage nodes").iter();
        let states: Vec<&str> =
            storage.map(|node| node["state"].as_str().expect("a state")).collect();
        assert!(!states.contains(&"dead"), "{states:?}");
        assert!(cluster.get("file") == content);
        kill_time.elapsed() > DEAD_AFTER && repair(&cluster).is_object()
    });

    assert_ne!(cluster.leader(), leader);
    for node in 1..=3 {
        let changes = changes(&cluster, node);
        assert!(changes.iter().all(|change| change.state != "dead"), "{node}: {changes:?}");
    }
    assert!(all_have_three_copies(&cluster, "file"));
}

/// Tests guarantee A38 (`docs/reference/guarantees.md`).
///
/// All metadata nodes are down for longer than it takes to declare a storage
/// node dead.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn a_long_outage_of_metadata_costs_no_replica() {
    let cluster = fast_cluster(3, 3);
    let contents: Vec<Vec<u8>> = (0..3).map(|seed| bytes(5_000_000, seed)).collect();
    for (number, content) in contents.iter().enumerate() {
        cluster.put_replicated(&format!("file-{number}"), content);
    }
    // Each of the three files has two chunks.
    wait_until("every copy is made and reported", || {
        chunk_counts(&cluster) == [Some(6); 3]
            && (0..3).all(|number| all_have_three_copies(&cluster, &format!("file-{number}")))
    });

    for node in ["metadata-1", "metadata-2", "metadata-3"] {
        cluster.launcher(&["kill", node]).succeeds();
    }
    let kill_time = Instant::now();
    let storage = ["storage-1", "storage-2", "storage-3"].map(|node| cluster.address(node));
    let failures_metric = "dfs_heartbeats_total{outcome=\"failed\"}";
    wait_until("heartbeats have failed for a whole window", || {
        let all_have_failed =
            storage.iter().all(|node| value(&metrics(node), failures_metric) >= 2.0);
        all_have_failed && kill_time.elapsed() > DEAD_AFTER + Duration::from_secs(1)
    });

    cluster.launcher(&["up", "-d"]).succeeds();
    for (number, content) in contents.iter().enumerate() {
        assert!(
            cluster.get(&format!("file-{number}")) == *content,
            "file {number} is readable at once"
        );
    }

    wait_for_repair(&cluster);
    wait_until("all nodes report every replica", || chunk_counts(&cluster) == [Some(6); 3]);
    assert!((0..3).all(|number| all_have_three_copies(&cluster, &format!("file-{number}"))));
    for node in 1..=3 {
        let changes = changes(&cluster, node);
        assert!(changes.iter().all(|change| change.state != "dead"), "{node}: {changes:?}");
    }
    assert_eq!(repair(&cluster)["copies_made"], 0, "nothing was missing");
}

/// Tests guarantee A43 (`docs/reference/guarantees.md`).
///
/// Files are written before the leader knows the health of any storage node.
#[test]
fn files_written_right_after_the_start_keep_their_replicas() {
    let cluster = Cluster::start(1, 4);
    let content = bytes(9_000_000, 43);
    cluster.put_replicated("first", &content);
    speed_up_failure_detection(&cluster);
    // The file has three chunks, with three replicas each.
    let all_are_reported =
        |cluster: &Cluster| chunk_counts(cluster).into_iter().flatten().sum::<u64>() >= 9;
    wait_until("every copy is made", || {
        all_have_three_copies(&cluster, "first") && all_are_reported(&cluster)
    });

    // Give repair time to run. It must not move, delete or add any replica.
    let holders_before: Vec<_> =
        copies(&cluster, "first").into_iter().map(|chunk| chunk.holders).collect();
    let counts_before = chunk_counts(&cluster);
    let mut copies_made = None;
    wait_until("the leader reports on repair", || {
        copies_made = repair(&cluster)["copies_made"].as_u64();
        copies_made.is_some()
    });
    wait_for_repair(&cluster);

    let holders_after: Vec<_> =
        copies(&cluster, "first").into_iter().map(|chunk| chunk.holders).collect();
    assert_eq!(holders_after, holders_before);
    wait_until("no node has lost a replica", || {
        chunk_counts(&cluster).iter().zip(&counts_before).all(|(now, before)| now >= before)
    });
    wait_until("repair has made no copy", || {
        repair(&cluster)["copies_made"].as_u64() == copies_made
    });
    assert!(cluster.get("first") == content);
}

/// Tests guarantee A52 (`docs/reference/guarantees.md`).
///
/// `status` works while nodes are down, and does not report anything as healthy
/// that was not checked.
#[test]
fn status_works_while_nodes_are_down() {
    let cluster = fast_cluster(3, 3);
    cluster.put_replicated("file", &bytes(9_000_000, 52));

    // Keep the next leader undecided: it waits for `dead_after_ms` before it declares any node
    // dead.
    cluster.run(&["settings", "set", "dead_after_ms=1h"]).succeeds();
    let leader = cluster.leader();
    for node in ["storage-3", &leader] {
        cluster.launcher(&["kill", node]).succeeds();
    }

    // Runs `status`, which must never claim that repair has nothing to do.
    let checked_status = || {
        let screen = cluster.run(&["status"]);
        assert!(!screen.stdout.contains("nothing to do"), "{}", screen.stdout);
        screen
    };
    wait_until("the new leader does not know yet", || {
        let screen = checked_status();
        screen.code == 0
            && repair(&cluster).is_null()
            && screen.stdout.contains("repair     unknown")
    });

    // With short timeouts, storage-3 is declared dead. Each of the file's 3 chunks lacks a replica.
    speed_up_failure_detection(&cluster);
    wait_until("the missing copies are reported", || {
        checked_status();
        repair(&cluster)["under_replicated_chunks"] == 3
    });

    // On a busy machine, a running node can be late for one probe or heartbeat.
    wait_until("the status counts the nodes and files", || {
        let status = cluster.json(&["status"]);
        let figures = [
            ("metadata", "nodes", 3),
            ("metadata", "responding", 2),
            ("storage", "alive", 2),
            ("storage", "dead", 1),
            ("repair", "missing_copies", 3),
            ("repair", "under_replicated_files", 1),
            ("repair", "unavailable_files", 0),
        ];
        figures.into_iter().all(|(section, field, expected)| status[section][field] == expected)
    });

    wait_until("exactly the running nodes list their actors", || {
        let actors = cluster.json(&["status", "--actors"]);
        actors["nodes"].as_array().expect("nodes").iter().all(|node| {
            let is_down = node["name"] == "storage-3" || node["name"] == leader.as_str();
            (node["responding"] == false, node["actors"].is_null()) == (is_down, is_down)
        })
    });

    // Without a live storage node, the capacity is reported as unknown.
    for node in ["storage-1", "storage-2"] {
        cluster.launcher(&["kill", node]).succeeds();
    }
    wait_until("no storage node is alive", || cluster.json(&["status"])["storage"]["alive"] == 0);
    let status = cluster.json(&["status"]);
    assert!(status["capacity_bytes"].is_null() && status["available_bytes"].is_null(), "{status}");
    wait_until("every chunk is reported as unavailable", || {
        repair(&cluster)["unavailable_chunks"] == 3
    });
}

#[test]
fn a_storage_node_logs_that_it_has_lost_and_found_the_metadata() {
    let cluster = Cluster::start(1, 1);
    let has_logged = |text| cluster.launcher(&["logs", "storage-1"]).stdout.contains(text);

    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    wait_until("the node warns", || has_logged("cannot reach the metadata leader"));

    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    wait_until("the node reports the end", || has_logged("answering heartbeats again"));
}

#[test]
fn the_free_space_includes_dead_nodes_only_if_no_other_node_is_left() {
    let cluster = fast_cluster(1, 3);
    wait_until("all nodes are alive", || (1..=3).all(|node| health(&cluster, node) == "alive"));

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let free_bytes = || {
        runtime.block_on(async {
            let client = Client::connect(cluster.path()).await.unwrap();
            client.tree().space(InodeId::ROOT).await.unwrap().free_bytes
        })
    };
    let kill = |nodes: &[u64]| {
        for node in nodes {
            cluster.launcher(&["kill", &format!("storage-{node}")]).succeeds();
        }
        wait_until("they are dead", || nodes.iter().all(|node| health(&cluster, *node) == "dead"));
    };

    // The nodes share a file system, and each stores one replica. A single node therefore has
    // three times as much usable space as all three together.
    let threshold = 2 * free_bytes();
    kill(&[2, 3]);
    wait_until("only the live node counts", || free_bytes() > threshold);

    kill(&[1]);
    wait_until("all nodes count", || (1..threshold).contains(&free_bytes()));
}
