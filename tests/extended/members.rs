//! Tests how metadata nodes are replaced.

use dfs_tests::cluster::{Cluster, bytes, wait_until};

/// Tests guarantee A67 (`docs/reference/guarantees.md`).
#[test]
fn the_disks_of_all_metadata_nodes_can_be_replaced_one_after_the_other() {
    let cluster = Cluster::start(3, 1);
    let content = bytes(300_000, 67);
    cluster.put("before", &content);

    for node in ["metadata-2", "metadata-3", "metadata-1"] {
        cluster.launcher(&["stop", node]).succeeds();
        cluster.put(&format!("without-{node}"), node.as_bytes());
        std::fs::remove_dir_all(cluster.data(node)).expect("its data directory");

        // `restart` returns only when the node can vote again.
        cluster.launcher(&["restart", node]).succeeds();
        let status = cluster.json(&["status"]);
        let metadata = serde_json::json!({"nodes": 3, "responding": 3, "not_responding": [], "catching_up": [], "differing": []});
        assert_eq!(status["metadata"], metadata);
    }

    assert_eq!(cluster.names("").len(), 4);
    assert!(cluster.get("before") == content);
    assert_eq!(cluster.get("without-metadata-3"), b"metadata-3");
}

/// Tests guarantee A68 (`docs/reference/guarantees.md`).
#[test]
fn a_metadata_node_with_an_empty_disk_does_not_help_to_elect_one_that_was_behind() {
    let cluster = Cluster::start(3, 1);
    // metadata-3 misses five uploads.
    cluster.launcher(&["stop", "metadata-3"]).succeeds();
    for number in 0..5 {
        cluster.put(&format!("file-{number}"), b"content");
    }

    // metadata-2 loses its disk, and metadata-1 crashes.
    cluster.launcher(&["stop", "metadata-2"]).succeeds();
    std::fs::remove_dir_all(cluster.data("metadata-2")).expect("its data directory");
    cluster.launcher(&["kill", "metadata-1"]).succeeds();

    // Only metadata-1 has all files, so the other two must not elect a leader without it.
    cluster.launcher(&["up", "-d"]).succeeds();
    assert_eq!(cluster.names("").len(), 5);
    assert_eq!(cluster.get("file-4"), b"content");
}

/// Tests guarantee A52 (`docs/reference/guarantees.md`).
#[test]
fn a_cluster_stays_degraded_when_one_of_three_metadata_nodes_is_removed() {
    let cluster = Cluster::start(3, 1);
    let is_reported = || {
        let status = cluster.json(&["status"]);
        let problems = status["problems"].as_array().unwrap();
        problems.iter().any(|problem| problem["kind"] == "majority_on_one_host")
    };

    cluster.launcher(&["stop", "metadata-3"]).succeeds();
    wait_until("it is removed", || cluster.run(&["meta", "remove", "metadata-3"]).code == 0);
    wait_until("the risk is reported", is_reported);

    cluster.run(&["settings", "set", "warn_if_shrunk=0"]).succeeds();
    assert!(!is_reported());
}
