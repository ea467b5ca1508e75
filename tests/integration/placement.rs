//! Tests replica counts, and the commands that explain them.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::health::{copies, start_cluster};
use dfs_tests::status::wait_for_output;

/// Tests guarantees A96, A98 and A99 (`docs/reference/guarantees.md`).
#[test]
fn files_inherit_the_copies_of_their_directory() {
    let cluster = start_cluster(1, 3);
    for name in ["d/old", "d/own/old", "other"] {
        cluster.put_replicated(name, b"content");
    }

    cluster.run(&["replication", "-n", "d", "--copies", "4"]).fails(6, "4 copies");
    cluster.run(&["replication", "-n", "nothing", "--copies", "2"]).fails(3, "nothing");
    cluster.run(&["replication", "-n", "d/own", "--copies", "1"]).succeeds();
    cluster.run(&["replication", "-n", "d/", "--copies", "2"]).succeeds();
    cluster.put("d/below/new", b"content");

    for (name, expected) in [("d/old", 2), ("d/own/old", 1), ("d/below/new", 2), ("other", 3)] {
        assert_eq!(cluster.run(&["replication", "-n", name]).stdout, format!("{expected}\n"));
        wait_until(name, || copies(&cluster, name)[0].holders.len() == expected);
        assert_eq!(cluster.get(name), b"content");
    }

    cluster.launcher(&["kill", "storage-3"]).succeeds();
    wait_for_output(&cluster, &["why", "other"], "start or add a storage node");
    wait_for_output(&cluster, &["why", "storage-3"], "start it");
    wait_for_output(
        &cluster,
        &["events", "--node", "storage-3"],
        "storage-3 was marked dead: no heartbeat",
    );
    wait_for_output(&cluster, &["top", "--count", "1"], "dead, no response");
    cluster.run(&["why", "99:0"]).fails(3, "no chunk 99:0");
}

#[test]
fn why_counts_the_copies_on_nodes_that_have_just_registered() {
    let cluster = Cluster::start(1, 3);
    cluster.put_replicated("a", b"content");

    // On a busy machine, a node can be late for the command's probe.
    let mut output = String::new();
    wait_until("all nodes respond", || {
        output = cluster.run(&["why", "a"]).succeeds().stdout;
        !output.contains("no response")
    });
    assert!(output.contains("3 of 3 live copies"), "{output}");
}
