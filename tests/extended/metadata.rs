//! Tests metadata nodes: finding the leader, failover, restarts and snapshots.

use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::raft::inspect;
use dfs_tests::cluster::{Cluster, bytes, finish, wait_until};
use dfs_tests::health::fast_cluster;
use dfs_tests::metrics::{metrics, value};
use std::io::Write;
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Tests guarantee A30 (`docs/reference/guarantees.md`).
///
/// The leader is killed with SIGKILL. This test allows a longer outage than the guarantee, because
/// the machine may be busy. The simulator checks the guaranteed limit.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn work_continues_soon_after_the_leader_is_killed() {
    let cluster = Cluster::start(3, 3);
    let content = bytes(3_000_000, 30);
    cluster.put("before", &content);

    let leader = cluster.leader();
    cluster.launcher(&["kill", &leader]).succeeds();
    let kill_time = Instant::now();
    cluster.put("after", &content);
    let outage = kill_time.elapsed();

    assert!(
        outage < Duration::from_secs(15),
        "a write took {outage:?} after the leader was killed"
    );
    assert_eq!(cluster.get("before"), content);
    assert_eq!(cluster.get("after"), content);
    assert_ne!(cluster.leader(), leader);
    assert_eq!(cluster.names(""), ["after", "before"]);

    cluster.launcher(&["restart", &leader]).succeeds();
    wait_until("the old leader is back", || {
        let status = cluster.json(&["status"]);
        status["metadata"]["responding"] == 3
    });
}

/// Tests guarantee A35 (`docs/reference/guarantees.md`).
#[test]
fn a_single_metadata_node_keeps_its_state() {
    let cluster = Cluster::start(1, 1);
    let content = bytes(100_000, 35);
    cluster.put("only", &content);

    cluster.launcher(&["kill", "metadata-1"]).succeeds();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();

    assert_eq!(cluster.get("only"), content);
    cluster.put("another", &content);
    assert_eq!(cluster.names(""), ["another", "only"]);
}

/// Tests guarantee A52 (`docs/reference/guarantees.md`).
///
/// Without a leader, `status` and `nodes` show which metadata nodes respond.
#[test]
fn without_a_leader_status_shows_which_nodes_respond() {
    let cluster = Cluster::start(3, 1);
    let leader = cluster.leader();
    let follower = if leader == "metadata-1" { "metadata-2" } else { "metadata-1" };
    cluster.launcher(&["kill", &leader]).succeeds();
    cluster.launcher(&["kill", follower]).succeeds();

    // Each command fails because the cluster is unavailable (exit code 5), but prints what it
    // knows.
    let run = |arguments: &[&str]| cluster.run(&[arguments, &["--timeout", "2s"]].concat());
    let result = run(&["status"]).fails(
        5,
        "1 of 3 metadata nodes is responding, but a majority is needed: start the others",
    );
    assert!(result.stdout.starts_with("unavailable: 1 problem\n"), "{}", result.stdout);
    assert_eq!(run(&["status", "--check"]).code, 2);
    assert!(result.stdout.contains("leader     none in term"), "{}", result.stdout);
    assert_eq!(result.stdout.matches(": no response").count(), 2, "{}", result.stdout);
    assert!(result.stdout.contains("storage    unknown without a leader"), "{}", result.stdout);

    let result = run(&["nodes"]).fails(5, "no response from the metadata leader for");
    assert_eq!(result.stdout.matches("  no response").count(), 2, "{}", result.stdout);

    let result = run(&["status", "--actors"]).fails(5, "no response from the metadata leader for");
    assert!(result.stdout.contains("RaftActor"), "{}", result.stdout);

    let result = run(&["status", "--json"]).fails(5, "no response from the metadata leader for");
    let status: serde_json::Value = serde_json::from_str(&result.stdout).unwrap();
    let responding = status["metadata"]
        .as_array()
        .expect("members")
        .iter()
        .filter(|member| member["responding"] == true);
    assert_eq!(
        (&status["leader"], &status["storage"], responding.count()),
        (&().into(), &().into(), 1),
        "{status}"
    );
}

/// Tests guarantee A52 (`docs/reference/guarantees.md`).
///
/// A leader that cannot reach a majority refuses heartbeats, and does not
/// declare storage nodes dead.
#[test]
fn a_leader_without_quorum_does_not_declare_storage_nodes_dead() {
    let cluster = fast_cluster(3, 2);
    let leader = cluster.leader();
    for follower in ["metadata-1", "metadata-2", "metadata-3"]
        .into_iter()
        .filter(|follower| *follower != leader)
    {
        cluster.launcher(&["kill", follower]).succeeds();
    }

    let scratch = cluster.scratch();
    let path = scratch.path().join("a");
    std::fs::write(&path, bytes(1000, 52)).expect("a file");
    let path = path.to_str().expect("UTF-8");

    // Together, the uploads take long enough for storage nodes to count as silent.
    for _ in 0..4 {
        cluster.run(&["upload", "-f", path, "--timeout", "2s"]).fails(5, "");
    }

    // The metrics that are used for alarms also show that there is no leader.
    let page = metrics(&cluster.address(&leader));
    assert_eq!(
        (value(&page, "dfs_raft_is_leader"), value(&page, "dfs_raft_leader_known")),
        (0.0, 0.0)
    );
}

/// The minimum number of Raft log entries between two snapshots in this test.
const SNAPSHOT_ENTRIES: u64 = 100;

/// A workload that uploads one directory of small files again and again.
///
/// Every upload must succeed.
struct RepeatedUpload<'c> {
    cluster: &'c Cluster,
    tree: tempfile::TempDir,
    stopped: AtomicBool,
}

impl<'c> RepeatedUpload<'c> {
    const FILES: usize = 60;

    fn new(cluster: &'c Cluster) -> RepeatedUpload<'c> {
        let tree = cluster.scratch();
        for number in 0..RepeatedUpload::FILES {
            std::fs::write(tree.path().join(format!("f{number:02}")), bytes(700, number as u64))
                .expect("a file");
        }
        RepeatedUpload { cluster, tree, stopped: AtomicBool::new(false) }
    }

    /// Starts uploading the directory to `load/ROUND`.
    fn upload(&self, round: usize) -> Child {
        let mut command = self.cluster.command(&["upload", "-r"]);
        command.arg(self.tree.path()).args(["-n", &format!("load/{round:03}"), "--timeout", "30s"]);
        command.spawn().expect("the executable starts")
    }

    /// Repeats the upload until `stopped` is set. Returns the number of uploads.
    fn run(&self) -> usize {
        for round in 0.. {
            if self.stopped.load(Ordering::Relaxed) {
                return round;
            }

            let output = finish(self.upload(round), Duration::from_secs(60));
            assert!(
                output.status.success(),
                "round {round}: {}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
        unreachable!("the uploads are stopped")
    }
}

/// Stops the repeated uploads when dropped, even if the test panics.
struct StopOnDrop<'l>(&'l AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Tests guarantees A30, A32 and A33 (`docs/reference/guarantees.md`).
///
/// Clients write all the time while one metadata node is down.
/// When it returns, the log entries that it needs have been deleted, so it receives a snapshot.
///
/// Then the leader is killed. No acknowledged file is lost, and no log grows without limit.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn a_follower_far_behind_catches_up_by_a_snapshot_under_load() {
    const NODES: [&str; 3] = ["metadata-1", "metadata-2", "metadata-3"];
    let cluster = Cluster::start(3, 3);
    for node in NODES {
        let settings = cluster.path().join("nodes").join(node).join("node.toml");
        let mut file = std::fs::File::options().append(true).open(settings).expect("its settings");
        writeln!(file, "snapshot_entries = {SNAPSHOT_ENTRIES}").expect("a setting");
        cluster.launcher(&["restart", node]).succeeds();
    }

    let addresses = NODES.map(|node| (node, cluster.address(node)));
    let address = |node: &str| &addresses.iter().find(|(name, _)| *name == node).expect("a node").1;
    let metric = |node: &str, sample: &str| value(&metrics(address(node)), sample);

    let load = RepeatedUpload::new(&cluster);
    let rounds = std::thread::scope(|scope| {
        let uploader = scope.spawn(|| load.run());
        let stop_guard = StopOnDrop(&load.stopped);

        // Keep a follower down until the other nodes have purged the entries that it needs.
        let leader = cluster.leader();
        let follower = NODES.into_iter().find(|node| *node != leader).expect("a follower");
        cluster.launcher(&["kill", follower]).succeeds();
        let installed_snapshots = || {
            let log =
                std::fs::read_to_string(cluster.path().join("nodes").join(follower).join("log"))
                    .expect("a log");
            log.matches("installed a metadata snapshot from the leader").count()
        };
        let index_at_kill = metric(&leader, "dfs_raft_last_index");
        let installs_before = installed_snapshots();
        wait_until("the entries that the follower needs are purged", || {
            NODES
                .iter()
                .filter(|node| **node != follower)
                .all(|node| metric(node, "dfs_raft_purged_index") > index_at_kill)
        });

        cluster.launcher(&["restart", follower]).succeeds();
        let applied_index = metric(&cluster.leader(), "dfs_raft_applied_index");
        wait_until("the follower has caught up", || {
            metric(follower, "dfs_raft_applied_index") >= applied_index
        });
        // The follower reports the new applied index before it finishes installing the snapshot.
        wait_until(&format!("the follower installed a snapshot after {index_at_kill}"), || {
            metric(follower, "dfs_raft_snapshot_index") > index_at_kill
                && installed_snapshots() > installs_before
        });

        // Force a failover while the uploads continue.
        let leader = cluster.leader();
        cluster.launcher(&["kill", &leader]).succeeds();
        wait_until("there is another leader", || {
            let nodes = cluster.run(&["status", "--json"]);
            nodes.code == 0 && cluster.leader() != leader
        });
        cluster.launcher(&["restart", &leader]).succeeds();
        wait_until("all three nodes respond", || {
            cluster.json(&["status"])["metadata"]["responding"] == 3
        });

        drop(stop_guard);
        uploader.join().expect("every upload succeeds")
    });

    // Every acknowledged file exists, and the last round's files have the right content.
    let expected: Vec<String> = (0..rounds)
        .flat_map(|round| {
            (0..RepeatedUpload::FILES).map(move |number| format!("load/{round:03}/f{number:02}"))
        })
        .collect();
    assert!(cluster.names("load/") == expected, "{rounds} rounds");

    let copy = cluster.scratch();
    let last_upload = format!("load/{:03}", rounds - 1);
    let target = copy.path().join("last");
    cluster
        .run(&["download", "-r", &last_upload, "-o", target.to_str().expect("a path")])
        .succeeds();
    for number in 0..RepeatedUpload::FILES {
        let content = std::fs::read(target.join(format!("f{number:02}"))).expect("a file");
        assert!(content == bytes(700, number as u64));
    }

    for node in NODES {
        cluster.launcher(&["stop", node]).succeeds();
        let disk = DirectoryDisk::open(&cluster.data(node)).expect("its data directory");
        let log = inspect::log(&disk, 0).expect("its log");
        let entries = log.entries.len() as u64;
        let last_index = log.entries.last().expect("an entry").place.index;

        // The log has been truncated. A snapshot is due when the log is as large as the state, and
        // the state is smaller than all entries together.
        assert!(
            entries <= last_index * 3 / 4 + SNAPSHOT_ENTRIES * 2,
            "{node}: {entries} of {last_index} entries"
        );
    }
}
