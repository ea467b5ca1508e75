//! Tests failure domains, and the commands that explain where replicas are.

use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::fault::restart_with;
use dfs_tests::health::copies;
use dfs_tests::status::wait_for_output;
use dfs_tests::upload::{CHUNK, CHUNKS, upload_with_pause};

#[test]
fn a_running_upload_follows_a_change_of_its_directorys_copies() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let file = scratch.path().join("file");
    std::fs::write(&file, bytes(CHUNKS * CHUNK, 1)).unwrap();
    cluster.put("late-copies/first", b"content");

    for count in [1, 2] {
        let name = format!("late-copies/{count}");
        upload_with_pause(&cluster, &file, &name, |_| {
            let change = ["replication", "late-copies", "--copies", &count.to_string()];
            let notes = cluster.run(&change).succeeds().stderr;
            assert!(!notes.contains("not applied"), "{notes}");
        })
        .succeeds();

        assert_eq!(cluster.run(&["replication", &name]).stdout, format!("{count}\n"));
        wait_until("each chunk has the new number of replicas", || {
            copies(&cluster, &name).iter().all(|chunk| chunk.holders.len() == count)
        });
    }
}

#[test]
fn a_copy_of_a_file_with_one_replica_is_acknowledged_with_a_write_quorum() {
    let cluster = Cluster::shared();
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).succeeds();
    run("mkdir one-replica");
    run("replication one-replica --copies 1");
    cluster.put("one-replica/f", &bytes(300_000, 2));

    run("cp one-replica/f three-replicas/f");
    let chunks = copies(&cluster, "three-replicas/f");
    assert!(chunks.iter().all(|chunk| chunk.holders.len() >= 2));
    assert_eq!(copies(&cluster, "one-replica/f")[0].holders.len(), 1);

    // The copy has its own chunks, and still counts as equal.
    let report = run("sync dfs:one-replica dfs:three-replicas").stderr;
    assert!(!report.contains("copied"), "{report}");
}

/// Tests guarantees A95 and A99 (`docs/reference/guarantees.md`).
#[test]
fn a_copy_moves_to_a_new_zone_and_the_cluster_says_why() {
    let cluster = Cluster::start(1, 4);
    cluster.run(&["settings", "set", "rebalance_mib_per_s=0"]).succeeds();

    // Add a second host first. If all replicas were on one host, repair would move one at once.
    restart_with(&cluster, "storage-3", "host = \"elm\"");
    wait_for_output(&cluster, &["nodes"], "elm");
    cluster.run(&["drain", "storage-4", "--no-wait"]).succeeds();
    cluster.put_replicated("a", b"content");

    // Move the empty node to a new zone. The chunk stays misplaced while rebalancing is off.
    restart_with(&cluster, "storage-4", "zone = \"west\"");
    cluster.run(&["drain", "storage-4", "--cancel"]).succeeds();
    wait_for_output(&cluster, &["fsck"], "1 misplaced");
    wait_for_output(&cluster, &["status"], "2 zones");
    wait_for_output(&cluster, &["why", "a"], "should move");
    cluster.run(&["replication", "-n", "a", "--copies", "4"]).fails(6, "the cluster has only 2");
    cluster.run(&["rebalance"]).fails(6, "rebalancing is off");

    cluster.run(&["settings", "set", "rebalance_mib_per_s=1"]).succeeds();
    wait_for_output(
        &cluster,
        &["why", "a"],
        "to storage-4 and read back, because its copies shared",
    );
    wait_until("another copy is gone", || copies(&cluster, "a")[0].holders.len() == 3);
    assert!(copies(&cluster, "a")[0].holders.contains(&4));
}

#[test]
fn a_killed_node_is_not_called_alive_while_the_leader_still_waits_for_it() {
    let cluster = Cluster::start(1, 3);
    cluster.run(&["settings", "set", "suspect_after_ms=10min", "dead_after_ms=1h"]).succeeds();
    cluster.put_replicated("a", b"content");
    cluster.launcher(&["kill", "storage-2"]).succeeds();

    for command in [&["why", "a"][..], &["nodes"]] {
        let output = cluster.run(command).succeeds().stdout;
        let is_reported = |line: &str| line.contains("storage-2") && line.contains("no response");
        assert!(output.lines().any(is_reported) && !output.contains("nothing to do"), "{output}");
    }

    let output = cluster.run(&["why", "storage-2"]).succeeds().stdout;
    assert!(output.contains("is not responding"), "{output}");
}
