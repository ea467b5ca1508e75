//! Tests that the metadata can be recovered after the disks of most metadata nodes were lost.

use dfs_tests::cluster::{Cluster, TIMEOUT, bytes, wait_until, wait_within};
use dfs_tests::recovery::{NODES, lose_disks, recover, text};

/// Tests guarantee A72 (`docs/reference/guarantees.md`).
///
/// One metadata node has kept its disk, and no backup is needed.
#[test]
fn one_metadata_disk_is_enough_to_recover_all_names() {
    let cluster = Cluster::start(3, 3);
    let content = bytes(300_000, 73);
    cluster.put("file", &content);

    // `recover` runs `meta recover` on metadata-1.
    // A recovery is refused while this node or another metadata node runs.
    recover(&cluster, &[]).fails(1, "in use by another process");
    let backup = cluster.path().join("copy.backup");
    cluster.run(&["meta", "backup", text(&backup)]).succeeds();
    cluster.put("later", &content);
    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    recover(&cluster, &[]).fails(1, "is running and has its metadata");

    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    wait_until("metadata-1 has caught up", || {
        let nodes = cluster.json(&["nodes"]);
        let log_indexes: Vec<_> = nodes["metadata"]
            .as_array()
            .expect("nodes")
            .iter()
            .map(|node| &node["log_index"])
            .collect();
        log_indexes.windows(2).all(|pair| pair[0] == pair[1])
    });

    // Lose all metadata disks except the first.
    let lost_disks = lose_disks(&cluster);
    std::fs::rename(lost_disks.path().join("metadata-1"), cluster.data("metadata-1"))
        .expect("its data");
    recover(&cluster, &["--from", text(&backup)])
        .fails(1, "the data directory already contains metadata");
    let dry_run = recover(&cluster, &["--dry-run"]).succeeds();
    assert!(dry_run.stderr.contains("about 2 files"), "{}", dry_run.stderr);

    let result = recover(&cluster, &["--lost", "metadata-2,metadata-3"]).succeeds();
    assert!(result.stderr.contains("recovered 2 files"), "{}", result.stderr);
    for node in NODES {
        cluster.launcher(&["restart", node]).succeeds();
    }
    assert_eq!(cluster.get("later"), content);
}

/// Tests guarantee A221 (`docs/reference/guarantees.md`).
#[test]
fn a_coded_file_survives_a_backup_from_before_its_parity_and_a_dead_disk() {
    let cluster = Cluster::empty();
    cluster.launcher(&["up", "-d", "-m", "1", "-s", "6", "-g", "0", "--hosts", "3"]).succeeds();
    let settings = [
        "heartbeat_interval_ms=500ms",
        "suspect_after_ms=3s",
        "dead_after_ms=6s",
        "backup_interval_ms=2s",
    ];
    cluster.run(&[&["settings", "set"][..], &settings].concat()).succeeds();
    cluster.run(&["erasure", "on", "--yes"]).succeeds();

    let content = bytes(2 << 20, 221);
    cluster.put_replicated("file", &content);
    let scratch = cluster.scratch();
    let backup = scratch.path().join("nightly.backup");
    cluster.run(&["meta", "backup", text(&backup)]).succeeds();

    // Code the file, and find the only disk that still has its first chunk.
    cluster.run(&["settings", "set", "erasure_after_ms=0s"]).succeeds();
    let holders = || cluster.json(&["stat", "file"])["groups"][0]["chunks"][0]["holders"].clone();
    wait_within(3 * TIMEOUT, "the chunk has one replica", || holders()[1].is_null());
    let dead_node = format!("storage-{}", holders()[0]);

    for node in [dead_node.as_str(), "metadata-1"] {
        cluster.launcher(&["kill", node]).succeeds();
        std::fs::remove_dir_all(cluster.data(node)).expect("its data");
    }
    recover(&cluster, &["--from", text(&backup)]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    cluster.run(&["certs", "admit", "--without", &dead_node]).succeeds();
    cluster.run(&["meta", "discard-unknown", "--yes"]).succeeds();

    wait_within(3 * TIMEOUT, "repair has decoded the chunk", || {
        let file = cluster.json(&["stat", "file"]);
        !file["groups"][0]["chunks"][0]["verified"][0].is_null()
    });
    assert_eq!(cluster.get("file"), content);
}
