//! Tests `verify`, which checks every replica of a file's chunks.

use dfs_tests::cluster::Cluster;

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
