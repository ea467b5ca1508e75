//! Tests that operators can take storage nodes out of service without losing files.

use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::health::copies;

/// Tests guarantees A88, A89 and A90 (`docs/reference/guarantees.md`).
#[test]
fn a_drained_node_is_removed_and_nothing_is_missing() {
    let cluster = Cluster::start(1, 4);
    cluster.run(&["settings", "set", "heartbeat_interval_ms=500ms"]).succeeds();
    let content = bytes(9_000_000, 1);
    cluster.put_replicated("a", &content);
    let holders: Vec<String> =
        copies(&cluster, "a")[0].holders.iter().map(|node| format!("storage-{node}")).collect();
    let node = holders[0].as_str();
    let other = holders[1].as_str();

    cluster.run(&["drain", "storage-9"]).fails(3, "there is no node storage-9");
    cluster.run(&["nodes", "remove", node, "--force"]).fails(6, "neither dead nor drained");

    // A file that needs all four nodes blocks the drain.
    cluster.run(&["replication", "--name", "a", "--copies", "4"]).succeeds();
    let blocked_drain = cluster.run(&["drain", node]);
    assert!(blocked_drain.stderr.contains("a needs 4 copies"), "{}", blocked_drain.stderr);

    cluster.run(&["replication", "--name", "a", "--copies", "3"]).succeeds();
    let drain = cluster.run(&["drain", node]).succeeds();
    assert!(drain.stderr.contains("can be switched off"), "{}", drain.stderr);
    cluster.run(&["drain", other]).fails(6, "only 2 would be left");

    cluster.launcher(&["kill", node]).succeeds();
    cluster.run(&["nodes", "remove", node]).succeeds();
    let replica_counts = || copies(&cluster, "a").into_iter().map(|chunk| chunk.holders.len());
    assert!(replica_counts().all(|count| count >= 3));
    wait_until("no surplus replica is left", || replica_counts().all(|count| count == 3));
    assert_eq!(cluster.json(&["status"])["storage"]["nodes"], 3);
    assert!(cluster.get("a") == content);

    // Three nodes remain. Taking a second one into maintenance would break the write quorum.
    cluster.run(&["maintenance", other]).succeeds();
    cluster.run(&["maintenance", &holders[2]]).fails(6, "a write needs 2 storage nodes");
    cluster.run(&["maintenance", &holders[2], "--force"]).succeeds();
}

/// Tests guarantee A90 (`docs/reference/guarantees.md`).
#[test]
fn maintenance_does_not_rely_on_a_node_whose_heartbeat_is_overdue() {
    let cluster = Cluster::start(1, 3);
    cluster.launcher(&["kill", "storage-1"]).succeeds();
    wait_until("the heartbeat of storage-1 is overdue", || {
        let status = cluster.run(&["status"]).stdout;
        status.contains("overdue from storage-1") || status.contains("storage-1 is silent")
    });

    cluster.run(&["maintenance", "storage-2"]).fails(6, "a write needs 2 storage nodes");
}
