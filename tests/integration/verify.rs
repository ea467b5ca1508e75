//! Tests `verify`, which checks every replica of a file's chunks.

use dfs_tests::cluster::{Cluster, bytes, wait_until, wait_within};
use dfs_tests::fault::flip_bits;
use dfs_tests::health::copies;
use dfs_tests::metrics::{metrics, value};
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

/// How long repair may take. For a minute, it avoids a node that had a damaged replica.
const REPAIRED_WITHIN: Duration = Duration::from_secs(240);

/// Returns the storage nodes that have a replica of any chunk of a file.
fn holders(cluster: &Cluster, name: &str) -> BTreeSet<u64> {
    copies(cluster, name).into_iter().flat_map(|chunk| chunk.holders).collect()
}

/// Runs `verify --all` and returns its exit code and its report.
fn verify_all(cluster: &Cluster) -> (i32, serde_json::Value) {
    let result = cluster.run(&["verify", "--all", "--json"]);
    let report = serde_json::from_str(&result.stdout);
    (
        result.code,
        report.unwrap_or_else(|error| panic!("{error}: {}\n{}", result.stdout, result.stderr)),
    )
}

/// Tests guarantee A87 (`docs/reference/guarantees.md`).
///
/// One replica is damaged, and another node loses its chunks. No client reads the files.
#[test]
fn damaged_and_missing_copies_are_found_and_replaced() {
    let cluster = Cluster::start(1, 5);
    // Save each node's empty index. With it, a disk without chunks looks intact.
    for node in 1..=5 {
        let data = cluster.data(&format!("storage-{node}"));
        assert!(
            Command::new("cp")
                .args(["-a", "stores", "older-stores"])
                .current_dir(data)
                .status()
                .unwrap()
                .success()
        );
    }

    let content = bytes(300_000, 87);
    cluster.put("d/a", &content);
    cluster.put("d/b", &bytes(5_000, 88));
    cluster.run(&["copy", "--from", "d/a", "--to", "copy"]).succeeds();
    wait_until("three copies of each", || {
        ["d/a", "d/b"].iter().all(|name| holders(&cluster, name).len() == 3)
    });

    let (code, report) = verify_all(&cluster);
    // `copy` shares the replicas of `d/a`.
    let counts = ["files", "chunks", "copies", "damaged", "missing", "not_checked"]
        .map(|key| report[key].as_u64());
    assert_eq!((code, counts), (0, [3, 2, 6, 0, 0, 0].map(Some)), "{report}");

    let emptied_node = *holders(&cluster, "d/b").first().expect("a holder");
    let damaged_node = holders(&cluster, "d/a")
        .into_iter()
        .find(|node| *node != emptied_node)
        .expect("another holder");
    assert_eq!(
        flip_bits(&cluster, &format!("storage-{damaged_node}"), &content[150_000..150_032]),
        1
    );

    let (code, report) = verify_all(&cluster);
    let counts = ["copies", "damaged", "missing", "not_checked", "lost_chunks"]
        .map(|key| report[key].as_u64());
    assert_eq!((code, counts), (7, [6, 1, 0, 0, 0].map(Some)), "{report}");

    let node_report = |node: u64| {
        let name = format!("storage-{node}");
        report["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .find(|node| node["name"] == name)
            .expect("the node")
            .clone()
    };
    assert_eq!(node_report(damaged_node)["damaged"], 1);
    let affected_names = report["affected_files"]
        .as_array()
        .unwrap()
        .iter()
        .map(|file| file["name"].as_str().unwrap());
    assert_eq!(affected_names.collect::<BTreeSet<_>>(), BTreeSet::from(["copy", "d/a"]));
    let address = cluster.address(&format!("storage-{damaged_node}"));
    wait_until("the damage is counted", || {
        value(&metrics(&address), "dfs_chunks_damaged_total") == 1.0
    });

    // Empty a node that holds `d/b`. It finds the loss when it starts, without `verify`.
    let node = format!("storage-{emptied_node}");
    cluster.launcher(&["stop", &node]).succeeds();
    for directory in ["segments", "stores"] {
        std::fs::remove_dir_all(cluster.data(&node).join(directory)).unwrap();
    }
    std::fs::rename(cluster.data(&node).join("older-stores"), cluster.data(&node).join("stores"))
        .unwrap();
    cluster.launcher(&["restart", &node]).succeeds();
    wait_until("the loss is recorded", || {
        cluster.run(&["why", "d/b"]).stdout.contains(&format!("was missing on {node}"))
    });

    wait_within(REPAIRED_WITHIN, "all copies are intact again", || {
        let (code, report) = verify_all(&cluster);
        code == 0 && report["copies_to_make"] == 0
    });
    wait_until("three copies of each again", || {
        ["d/a", "d/b"].iter().all(|name| holders(&cluster, name).len() == 3)
    });
}
