//! Tests metadata nodes: finding the leader, failover, restarts and snapshots.

use dfs_tests::cluster::{Cluster, bytes};

/// Tests guarantee A29 (`docs/reference/guarantees.md`).
///
/// The client is configured with an address where no node runs, and with the
/// host name of a node that is not the leader.
#[test]
fn a_client_finds_the_leader_from_a_dead_address_and_a_follower() {
    let cluster = Cluster::start(3, 3);
    cluster.put("a29/file", b"found");

    let leader = cluster.leader();
    let nodes = cluster.json(&["nodes"]);
    let follower = nodes["metadata"]
        .as_array()
        .unwrap()
        .iter()
        .find(|node| node["name"] != leader.as_str())
        .unwrap();

    let settings = std::fs::read_to_string(cluster.path().join("client.toml")).unwrap();
    let other_settings: String = settings
        .lines()
        .filter(|line| !line.starts_with("addresses"))
        .collect::<Vec<_>>()
        .join("\n");
    let file = cluster.path().join(format!("a29-{}.toml", std::process::id()));
    let address = follower["address"].as_str().unwrap().replace("127.0.0.1", "localhost");
    std::fs::write(
        &file,
        format!("addresses = [\"127.0.0.1:9\", \"{address}\"]\n{other_settings}\n"),
    )
    .unwrap();

    for _ in 0..3 {
        cluster.run(&["stat", "-n", "a29/file", "--cluster", file.to_str().unwrap()]).succeeds();
    }
    std::fs::remove_file(file).unwrap();
}

/// Tests guarantee A33 (`docs/reference/guarantees.md`).
#[test]
fn nothing_is_lost_when_all_metadata_nodes_are_killed_at_once() {
    let cluster = Cluster::start(3, 3);
    let content = bytes(200_000, 33);
    for round in 0..5 {
        cluster.put(&format!("file-{round}"), &content);
    }
    cluster.run(&["delete", "-n", "file-3"]).succeeds();

    for node in ["metadata-1", "metadata-2", "metadata-3"] {
        cluster.launcher(&["kill", node]).succeeds();
    }
    cluster.launcher(&["up", "-d"]).succeeds();

    assert_eq!(cluster.names(""), ["file-0", "file-1", "file-2", "file-4"]);
    assert_eq!(cluster.get("file-4"), content);
    cluster.put("file-5", &content);
}
