//! Tests that operators can take storage nodes out of service without losing files.

use dfs_tests::cluster::{bytes, wait_until};
use dfs_tests::health::{copies, health, start_cluster};

/// Tests promises A88, A89 and A90 (`docs/PROMISES.md`).
#[test]
fn a_drained_node_is_removed_and_nothing_is_missing() {
    let cluster = start_cluster(1, 4);
    let content = bytes(9_000_000, 1);
    cluster.put_replicated("a", &content);
    let holders: Vec<String> = copies(&cluster, "a")[0].0.iter().map(|node| format!("storage-{node}")).collect();
    let (node, other) = (holders[0].as_str(), holders[1].as_str());
    cluster.run(&["drain", "storage-9"]).fails(3, "there is no node storage-9");
    cluster.run(&["nodes", "remove", node, "--force"]).fails(6, "neither dead nor drained");
    cluster.run(&["replication", "--name", "a", "--copies", "4"]).succeeds();
    let stuck = cluster.run(&["drain", node]);
    assert!(stuck.stderr.contains("a needs 4 copies"), "{}", stuck.stderr);
    cluster.run(&["replication", "--name", "a", "--copies", "3"]).succeeds();
    let drained = cluster.run(&["drain", node]).succeeds();
    assert!(drained.stderr.contains("may be switched off"), "{}", drained.stderr);
    cluster.run(&["drain", other]).fails(6, "only 2 would be left");
    cluster.launcher(&["kill", node]).succeeds();
    cluster.run(&["nodes", "remove", node]).succeeds();
    assert!(copies(&cluster, "a").iter().all(|(holders, _)| holders.len() == 3));
    assert_eq!(cluster.json(&["status"])["storage"]["nodes"], 3);
    assert!(cluster.get("a") == content);
    cluster.run(&["maintenance", other]).succeeds();
    cluster.run(&["maintenance", &holders[2]]).fails(6, "a write needs 2 storage nodes");
    cluster.run(&["maintenance", &holders[2], "--force"]).succeeds();
}

/// Tests promises A89 and A91 (`docs/PROMISES.md`).
#[test]
fn files_without_a_live_copy_are_named_and_their_node_is_removed_only_by_force() {
    let cluster = start_cluster(1, 2);
    cluster.run(&["settings", "set", "replication=1"]).succeeds();
    cluster.put("photos/a", b"content");
    cluster.run(&["copy", "--from", "photos/a", "--to", "photos/b"]).succeeds();
    let holder = *copies(&cluster, "photos/a")[0].0.first().unwrap();
    let node = format!("storage-{holder}");
    cluster.launcher(&["kill", &node]).succeeds();
    wait_until("the node is dead", || health(&cluster, holder) == "dead");
    let listed = cluster.run(&["fsck"]).fails(7, "1 chunk has no live copy").stdout;
    assert!(listed.contains("photos/a") && listed.contains("photos/b"), "{listed}");
    cluster.run(&["nodes", "remove", &node]).fails(6, "the only copy of 1 chunk, such as of photos/");
    cluster.run(&["nodes", "remove", &node, "--force"]).succeeds();
    cluster.run(&["fsck"]).fails(7, "1 chunk has no live copy");
}
