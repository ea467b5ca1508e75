//! Tests how clusters are started, configured and stopped.

use dfs_tests::cluster::{
    Cluster, CommandResult, TIMEOUT, executable, finish, signal, suspend, wait_until,
};
use rustix::process::{Signal, kill_process};
use std::net::UdpSocket;
use std::path::Path;
use std::process::Child;
use tempfile::TempDir;

/// Tests guarantee A63 (`docs/reference/guarantees.md`).
#[test]
fn a_taken_port_stops_one_node_and_not_the_cluster() {
    let cluster = Cluster::start(3, 3);
    let metadata_2 = cluster.address("metadata-2");
    let metadata_3 = cluster.address("metadata-3");
    let storage_1 = cluster.address("storage-1");
    cluster.launcher(&["down"]).succeeds();

    // If a majority of the metadata nodes cannot start, the launcher stops all nodes.
    let sockets = [take_port(&metadata_2), take_port(&metadata_3)];
    let result = cluster.launcher(&["up", "-d"]).fails(1, "metadata-2 exited during startup");
    assert!(result.stderr.contains("the cluster needs 2 of 3 metadata nodes"), "{}", result.stderr);
    let status = cluster.launcher(&["status"]).succeeds().stdout;
    assert!(!status.contains("running"), "{status}");
    drop(sockets);

    // With a majority, the cluster runs without the nodes that failed.
    let sockets = [take_port(&metadata_3), take_port(&storage_1)];
    let result = cluster.launcher(&["up", "-d"]);
    assert_eq!(result.code, 10, "{}", result.stderr);
    for text in [
        "metadata-3 exited during startup; last log message: cannot listen on 127.0.0.1",
        "storage-1 exited during startup; last log message: cannot listen on 127.0.0.1",
        "the cluster is running, but metadata-3, storage-1 did not start",
        "dfs-cli cluster restart NODE --cluster",
    ] {
        assert!(result.stderr.contains(text), "{text:?} is not in:\n{}", result.stderr);
    }
    cluster.put("file", b"content");

    drop(sockets);
    cluster.launcher(&["restart", "storage-1"]).succeeds();
    cluster.launcher(&["up", "-d"]).succeeds();
    assert_eq!(cluster.get("file"), b"content");
}

/// Occupies a UDP port, so that its node cannot start.
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn take_port(address: &str) -> UdpSocket {
    let mut socket = None;
    // Retry, because another test may be using the port for a moment.
    wait_until("the port is free", || {
        socket = UdpSocket::bind(address).ok();
        socket.is_some()
    });
    socket.expect("a socket")
}

/// The metadata leader fails to reach the killed node ten times a second.
#[test]
fn a_node_that_stays_down_does_not_fill_the_log() {
    let cluster = Cluster::start(3, 1);
    let leader = cluster.leader();
    let follower = if leader == "metadata-1" { "metadata-2" } else { "metadata-1" };
    let log = || {
        std::fs::read_to_string(cluster.path().join("nodes").join(&leader).join("log"))
            .expect("a log")
    };
    let lines_before = log().lines().count();

    cluster.launcher(&["kill", follower]).succeeds();
    wait_until("the leader has not reached the node for 15 s", || {
        let nodes =
            cluster.json(&["nodes"])["metadata"].as_array().expect("metadata nodes").clone();
        nodes.iter().any(|node| {
            node["name"] == follower && node["last_contact_ms"].as_u64() >= Some(15_000)
        })
    });

    let lines = log().lines().skip(lines_before).map(str::to_owned).collect::<Vec<_>>();
    assert!((1..20).contains(&lines.len()), "{} lines:\n{}", lines.len(), lines.join("\n"));

    // When the failures stop, the leader logs a summary of the repeats that it suppressed.
    cluster.launcher(&["restart", follower]).succeeds();
    wait_until("the log shows how often the leader failed", || {
        log().contains(", then no more: openraft")
    });
}

/// Tests guarantees A63 and A65 (`docs/reference/guarantees.md`).
///
/// Numbers of nodes are refused if they are invalid or differ from
/// those of the existing cluster.
#[test]
fn invalid_numbers_of_nodes_are_refused() {
    let directory = TempDir::new().unwrap();
    let up = |arguments: &[&str]| {
        let mut command = executable();
        command
            .args(["cluster", "up", "-d", "--dir"])
            .arg(directory.path().join("cluster"))
            .args(arguments);
        CommandResult::run(command)
    };

    up(&["-m", "2"]).fails(2, "-m 1 or -m 3");
    up(&["-m", "0"]).fails(2, "metadata");
    up(&["-s", "0"]).fails(2, "storage");
    assert!(!directory.path().join("cluster").exists());

    let cluster = Cluster::start(1, 1);
    cluster.launcher(&["up", "-d", "-m", "1", "-s", "3"]).fails(2, "-s 1");
    cluster.launcher(&["kill", "storage-9"]).fails(3, "storage-9");
}

/// Starts a second process with `storage-1`'s configuration, but another data directory.
fn start_duplicate(cluster: &Cluster, data: &Path, extra_arguments: &[&str]) -> Child {
    let mut command = executable();
    command.current_dir(cluster.path().join("nodes/storage-1"));
    command
        .args([
            "node",
            "storage",
            "--join",
            "--config",
            "node.toml",
            "--listen",
            "127.0.0.1:0",
            "--data",
        ])
        .arg(data)
        .args(extra_arguments);
    command.spawn().expect("the program starts")
}

/// The first process is suspended while the second one registers.
///
/// When the first one resumes, it logs that the cluster refuses it, and exits.
#[test]
fn a_second_process_of_a_node_replaces_a_silent_one() {
    let cluster = Cluster::start(1, 1);
    cluster
        .run(&["settings", "set", "heartbeat_interval_ms=200ms", "suspect_after_ms=1s"])
        .succeeds();
    let data = cluster.scratch();

    let first_process = cluster.process("storage-1");
    suspend(first_process);
    let duplicate = start_duplicate(&cluster, data.path(), &[]);
    wait_until("the second process has registered", || {
        cluster.json(&["nodes"])["storage"][0]["starts"] == 2
    });

    kill_process(first_process, Signal::CONT).unwrap();
    wait_until("the first process ends", || {
        let status = cluster.launcher(&["status", "--json"]).succeeds().stdout;
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        let nodes = status["nodes"].as_array().expect("nodes").clone();
        nodes.iter().any(|node| node["name"] == "storage-1" && node["pid"].is_null())
    });
    let log = cluster.launcher(&["logs", "storage-1", "--lines", "200"]).succeeds().stdout;
    assert!(log.contains("the cluster refuses this node"), "{log}");

    // The second process remains registered.
    let storage = || cluster.json(&["nodes"])["storage"][0].clone();
    wait_until("the second process is the node", || storage()["state"] == "alive");
    assert_eq!(storage()["starts"], 2);

    signal(&duplicate, Signal::TERM);
    assert!(finish(duplicate, TIMEOUT).status.success());
}

/// Tests guarantee A66 (`docs/reference/guarantees.md`).
///
/// If an actor (a restartable part of a node) keeps failing, the node exits. `status --actors`
/// lists all actors.
#[test]
fn a_node_ends_if_an_actor_keeps_failing() {
    let cluster = Cluster::start(1, 1);
    let nodes = cluster.json(&["status", "--actors"])["nodes"].as_array().expect("nodes").clone();
    let names: Vec<String> = nodes
        .iter()
        .flat_map(|node| node["actors"].as_array().cloned().unwrap_or_default())
        .map(|actor| {
            format!("{} {}", actor["name"].as_str().unwrap_or_default(), actor["restarts"])
        })
        .collect();
    assert!(nodes.len() == 2 && names.contains(&"HeartbeatActor 0".to_owned()), "{names:?}");

    cluster.launcher(&["stop", "storage-1"]).succeeds();
    // Prepare a node that cannot save its cluster id. Let it create its store without reaching a
    // metadata node, and then put a directory where it would write the id.
    let data = cluster.scratch();
    let first_run = start_duplicate(&cluster, data.path(), &["--metadata", "127.0.0.1:1"]);
    wait_until("the store exists", || data.path().join("STORE").exists());
    signal(&first_run, Signal::KILL);
    finish(first_run, TIMEOUT);
    std::fs::create_dir(data.path().join("STORE.new")).unwrap();

    let output = finish(start_duplicate(&cluster, data.path(), &[]), TIMEOUT);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(stderr.contains("HeartbeatActor failed 6 times within 60s"), "{stderr}");
}

#[test]
fn a_restarted_local_cluster_skips_removed_nodes_and_prints_no_outdated_password() {
    let cluster = Cluster::with_gateways(1, 2, 1);
    let password = std::fs::read_to_string(cluster.path().join("password")).unwrap();
    let up = || cluster.launcher(&["up", "-d"]).succeeds().stderr;
    assert!(up().contains(password.trim()));

    cluster.run(&["users", "password", "dev"]).succeeds();
    cluster.run(&["settings", "set", "replication=1"]).succeeds();
    cluster.run(&["drain", "storage-2"]).succeeds();
    cluster.launcher(&["stop", "storage-2"]).succeeds();
    cluster.run(&["nodes", "remove", "storage-2"]).succeeds();

    let notes = up();
    assert!(notes.contains("storage-2 is not in service"), "{notes}");
    assert!(!notes.contains(password.trim()) && notes.contains("users password"), "{notes}");
}

#[test]
fn an_endless_file_in_an_option_is_an_error() {
    for line in
        ["ls --cluster /dev/zero", "node storage --config /dev/zero", "certs show /dev/zero"]
    {
        let mut command = executable();
        command.args(line.split(' '));
        let result = CommandResult::run(command);
        assert!(result.code != 0 && result.stderr.contains("larger than 16 MiB"), "{result:?}");
    }
}
