//! Guarantee 102 for syncs that go to a journal: they survive the death of any process.

use dfs_tests::cluster::{Cluster, signal, wait_until};
use dfs_tests::mount::{Mounted, wait_for_exit};
use dfs_tests::needs;
use rustix::process::Signal;
use std::fs;
use std::sync::Arc;

const SCRIPT: &str = r#"python3 -B "$TESTS/extended/mount/journal.py""#;
const NODES: [&str; 6] =
    ["metadata-1", "metadata-2", "metadata-3", "storage-1", "storage-2", "storage-3"];

/// Runs SQLite and queued `O_DSYNC` writes, and kills their mount together with `last_victims`.
///
/// `faults` gets a function that waits for further acknowledged writes.
fn survive(cluster: &Arc<Cluster>, faults: impl FnOnce(&dyn Fn()), last_victims: &[&str]) {
    let mount = Mounted::new(Arc::clone(cluster), &[]);
    let writers = mount.shell(&format!("exec {SCRIPT} write")).spawn().unwrap();

    // Each acknowledged write adds a byte to a local file.
    let counts = || {
        ["rows", "blocks"]
            .map(|name| fs::metadata(mount.local.path().join(name)).map_or(0, |file| file.len()))
    };
    let go_on = || {
        let [rows, blocks] = counts();
        wait_until("both programs go on", || counts()[0] > rows + 60 && counts()[1] > blocks + 600);
    };
    go_on();
    faults(&go_on);

    let processes: Vec<_> = last_victims.iter().map(|node| cluster.process(node)).collect();
    signal(&mount.process, Signal::KILL);
    for process in processes {
        rustix::process::kill_process(process, Signal::KILL).unwrap();
    }
    wait_for_exit(writers);
    // `restart` would wait for a leader before the second metadata node has started.
    if !last_victims.is_empty() {
        cluster.launcher(&["up", "-d"]).succeeds();
    }

    for name in ["db", "db-wal", "image"] {
        fs::write(mount.local.path().join(name), mount.stored(name)).unwrap();
    }
    let mut check = std::process::Command::new("python3");
    check.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/extended/mount/journal.py")).arg("check");
    assert!(check.env("LOCAL", mount.local.path()).status().unwrap().success());
}

#[test]
fn synced_writes_survive_the_death_of_the_mount_of_nodes_and_of_all_at_once() {
    needs!("python3");
    let cluster = Arc::new(Cluster::start(3, 3));

    survive(&cluster, |_| {}, &[]);
    survive(&cluster, |_| {}, &NODES);

    // Two of the three storage nodes include one of each journal.
    let kill_in_turn = |go_on: &dyn Fn()| {
        for node in [cluster.leader().as_str(), "storage-1"] {
            cluster.launcher(&["kill", node]).succeeds();
            go_on();
            cluster.launcher(&["restart", node]).succeeds();
        }
        go_on();
    };
    survive(&cluster, kill_in_turn, &["storage-2"]);

    let logs =
        NODES.map(|node| cluster.launcher(&["logs", node, "--lines", "9999"]).succeeds().stdout);
    assert!(logs.iter().any(|log| log.contains("replayed a journal")), "no journal was used");
}
