//! Starts clusters that detect failures quickly, and reads the health of their nodes and files.

use crate::cluster::Cluster;
use std::collections::BTreeSet;
use std::time::Duration;

/// In these clusters, a storage node counts as dead after this time without a heartbeat.
pub const DEAD_AFTER: Duration = Duration::from_secs(4);

/// Starts a cluster that detects failed storage nodes within seconds.
pub fn fast_cluster(metadata: u16, storage: u16) -> Cluster {
    let cluster = Cluster::start(metadata, storage);
    shorten_windows(&cluster);
    cluster
}

pub fn shorten_windows(cluster: &Cluster) {
    let dead_after = format!("dead_after_ms={}ms", DEAD_AFTER.as_millis());
    cluster.run(&["settings", "set", "heartbeat_interval_ms=300ms", "suspect_after_ms=2s", &dead_after]).succeeds();
    cluster.launcher(&["restart", &cluster.leader()]).succeeds();
}

/// Starts a cluster that declares storage nodes dead after 5 s without a heartbeat.
pub fn start_cluster(metadata: u16, storage: u16) -> Cluster {
    let cluster = Cluster::start(metadata, storage);
    let windows = ["heartbeat_interval_ms=500ms", "suspect_after_ms=2s", "dead_after_ms=5s"];
    cluster.run(&[&["settings", "set"][..], &windows].concat()).succeeds();
    cluster
}

/// Returns two sets of nodes for each chunk of a file: those that have a copy, and those that have verified their copy.
pub fn copies(cluster: &Cluster, name: &str) -> Vec<(BTreeSet<u64>, BTreeSet<u64>)> {
    let file = cluster.json(&["stat", "--name", name]);
    let groups = file["groups"].as_array().expect("groups").iter();
    let chunks = groups.flat_map(|group| group["chunks"].as_array().expect("chunks").clone());
    let nodes =
        |list: &serde_json::Value| list.as_array().expect("nodes").iter().filter_map(|it| it.as_u64()).collect();
    chunks.map(|chunk| (nodes(&chunk["holders"]), nodes(&chunk["verified"]))).collect()
}

/// Returns the health of a storage node, such as `alive` or `dead`.
pub fn health(cluster: &Cluster, node: u64) -> String {
    let nodes = cluster.json(&["nodes"]);
    let storage = nodes["storage"].as_array().expect("storage nodes").iter();
    let found = storage.clone().find(|other| other["id"] == node).expect("the node");
    found["state"].as_str().expect("its state").to_owned()
}

/// How long repair may take: detecting the dead node, waiting for late copies of the upload, copying, and some reserve.
pub const REPAIRED_WITHIN: Duration = Duration::from_secs(120);
