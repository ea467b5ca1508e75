//! Tests the verdict of `status`, and the figures about the whole cluster that the leader collects.

use dfs_core::types::traffic::Traffic;
use dfs_tests::cluster::{Cluster, CommandResult, bytes, executable, wait_until};
use dfs_tests::health::{copies, fast_cluster};
use dfs_tests::status::{ask, wait_for_check};

fn traffic(cluster: &Cluster) -> Traffic {
    ask(cluster, async |admin| admin.status().await).expect("a summary").traffic.totals
}

#[test]
fn a_new_cluster_is_healthy_as_soon_as_all_nodes_have_reported() {
    let cluster = Cluster::start(1, 1);
    // The restarted leader waits an hour before it declares nodes dead. The verdict must not wait
    // for that.
    cluster.run(&["settings", "set", "dead_after_ms=1h"]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();

    wait_for_check(&cluster, 0, "DFS OK - healthy\n");
    assert!(
        cluster.json(&["status"])["repair"].is_null(),
        "the leader still waits before it declares nodes dead"
    );
}

/// `status --check` reports UNKNOWN, with exit code 3, if it cannot find the cluster.
#[test]
fn a_check_that_cannot_ask_is_unknown() {
    let mut command = executable();
    command.args(["status", "--check", "--cluster", "/no/such/cluster"]);
    let check = CommandResult::run(command);
    assert!(
        check.code == 3 && check.stdout.starts_with("DFS UNKNOWN - "),
        "{}: {}",
        check.code,
        check.stdout
    );
}

#[test]
fn heartbeats_carry_traffic_and_versions() {
    const SIZE: u64 = 3_000_000;
    let cluster = fast_cluster(1, 2);
    cluster.run(&["settings", "set", "replication=1"]).succeeds();
    // Wait for the nodes to report, because the leader counts a node's traffic only after its first
    // heartbeat.
    wait_for_check(&cluster, 0, "DFS OK");

    cluster.put("file", &bytes(SIZE as usize, 35));
    cluster.get("file");
    // Checks that the totals include the upload, and this many reads and repairs of the file.
    let has_counted = |reads: u64, repairs: u64| {
        let traffic = traffic(&cluster);
        traffic.writes.bytes >= SIZE
            && traffic.reads.bytes >= reads * SIZE
            && traffic.repairs.bytes >= repairs * SIZE
    };
    wait_until("the write and the read are counted", || has_counted(1, 0));
    let Traffic { reads, writes, .. } = traffic(&cluster);
    assert!(
        reads.count > 0 && reads.time_us > 0 && writes.count > 0 && writes.time_us > 0,
        "{reads:?} {writes:?}"
    );

    for node in ["storage-1", "storage-2"] {
        cluster.launcher(&["restart", node]).succeeds();
    }
    cluster.get("file");
    wait_until("the totals continue after a restart", || has_counted(2, 0));

    let holder = copies(&cluster, "file")[0].holders.first().copied().expect("a copy");
    cluster.run(&["drain", &format!("storage-{holder}")]).succeeds();
    wait_until("the ordered copy is counted", || has_counted(2, 1));

    // `--version` ends with `VERSION` or `VERSION+COMMIT`.
    let mut command = executable();
    command.arg("--version");
    let output = CommandResult::run(command).succeeds().stdout;
    let build = output.trim().rsplit(' ').next().expect("a version");
    let (version, commit) =
        build.split_once('+').map_or((build, None), |(version, commit)| (version, Some(commit)));

    wait_until("all nodes report this build", || {
        let nodes = cluster.json(&["nodes"]);
        let all_nodes = [&nodes["metadata"][0], &nodes["storage"][0], &nodes["storage"][1]];
        all_nodes.iter().all(|node| node["version"] == version && node["commit"].as_str() == commit)
            && cluster.run(&["nodes"]).stdout.contains(build)
    });
}
