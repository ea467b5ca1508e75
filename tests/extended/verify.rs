//! Tests `verify`, which checks every replica of a file's chunks.

use dfs_client::{Client, Selection, Verification};
use dfs_tests::cluster::{Cluster, bytes};

/// Tests guarantee A87 (`docs/reference/guarantees.md`).
#[test]
fn verify_names_what_it_cannot_check() {
    let cluster = Cluster::start(1, 3);
    cluster.run(&["verify", "--all"]).succeeds();
    cluster.run(&["verify", "--name", "a"]).fails(3, "no such file: a");
    cluster.run(&["verify", "--prefix", "a"]).fails(3, "no file name begins with \"a\"");

    cluster.put_replicated("a", b"content");
    cluster.launcher(&["kill", "storage-2"]).succeeds();
    let result = cluster
        .run(&["verify", "--name", "a", "--timeout", "2s"])
        .fails(5, "1 copy was not checked");
    // The row of storage-2 shows 0 damaged replicas, 0 missing, and 1 not checked.
    let lines: Vec<&str> = result.stdout.lines().collect();
    assert!(
        lines[2].starts_with("storage-2") && lines[2].ends_with(" 0        0            1"),
        "{}",
        result.stdout
    );
    assert!(
        result.stdout.contains("checked 2 copies of 1 chunk in 1 file (7 B)"),
        "{}",
        result.stdout
    );
}

#[tokio::test]
async fn the_progress_counts_the_trash_too_and_shared_data_once() {
    let cluster = Cluster::shared();
    cluster.put("measured/deleted", &bytes(300_000, 1));
    cluster.put("measured/file", &bytes(1000, 2));
    cluster.run(&["rm", "measured/deleted"]).succeeds();
    cluster.run(&["cp", "measured/file", "measured/copy"]).succeeds();

    let client = Client::connect(cluster.path()).await.unwrap();
    let selection = Selection::Prefix("measured/".into());
    let results = Verification::default();
    client.verify_all(selection.text(), &results).await.unwrap();

    assert_eq!(client.measure_verification(&selection).await.unwrap(), 301_000);
    assert_eq!(results.distinct_bytes(), 301_000);
}
