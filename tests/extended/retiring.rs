//! Tests that operators can take storage nodes out of service without losing files.

use dfs_tests::cluster::wait_until;
use dfs_tests::health::{copies, health, start_cluster};

/// Tests guarantees A89 and A91 (`docs/reference/guarantees.md`).
#[test]
fn files_without_a_live_copy_are_named_and_their_node_is_removed_only_by_force() {
    let cluster = start_cluster(1, 2);
    cluster.run(&["settings", "set", "replication=1"]).succeeds();
    cluster.put("photos/a", b"content");
    // The copy shares the original's chunk, so both files depend on one replica.
    cluster.run(&["copy", "--from", "photos/a", "--to", "photos/b"]).succeeds();

    let holder = *copies(&cluster, "photos/a")[0].holders.first().unwrap();
    let node = format!("storage-{holder}");
    cluster.launcher(&["kill", &node]).succeeds();
    wait_until("the node is dead", || health(&cluster, holder) == "dead");

    let report = cluster.run(&["fsck"]).fails(7, "1 chunk has no live copy").stdout;
    assert!(report.contains("photos/a") && report.contains("photos/b"), "{report}");

    // Removing the node needs `--force`, and `fsck` still reports the loss afterwards.
    cluster
        .run(&["nodes", "remove", &node])
        .fails(6, "the only copy of 1 chunk, for example in photos/");
    cluster.run(&["nodes", "remove", &node, "--force"]).succeeds();
    cluster.run(&["fsck"]).fails(7, "1 chunk has no live copy");
}
