//! Starts clusters that detect failures quickly, and reads the health of their nodes and files.

use crate::cluster::Cluster;
use std::collections::BTreeSet;
use std::time::Duration;

/// In a [`fast_cluster`], a storage node counts as dead after this time without a heartbeat.
pub const DEAD_AFTER: Duration = Duration::from_secs(4);

/// Starts a cluster that detects failed storage nodes within seconds.
pub fn fast_cluster(metadata: u16, storage: u16) -> Cluster {
    let cluster = Cluster::start(metadata, storage);
    speed_up_failure_detection(&cluster);
    cluster
}

/// Shortens the timeouts of failure detection, and restarts the leader.
pub fn speed_up_failure_detection(cluster: &Cluster) {
    let dead_after = format!("dead_after_ms={}ms", DEAD_AFTER.as_millis());
    cluster
        .run(&[
            "settings",
            "set",
            "heartbeat_interval_ms=300ms",
            "suspect_after_ms=2s",
            &dead_after,
        ])
        .succeeds();
    cluster.launcher(&["restart", &cluster.leader()]).succeeds();
}

/// Starts a cluster that declares storage nodes dead after 5 s without a heartbeat.
pub fn start_cluster(metadata: u16, storage: u16) -> Cluster {
    let cluster = Cluster::start(metadata, storage);
    let timeouts = ["heartbeat_interval_ms=500ms", "suspect_after_ms=2s", "dead_after_ms=5s"];
    cluster.run(&[&["settings", "set"][..], &timeouts].concat()).succeeds();
    cluster
}

/// The storage nodes that have a replica of one chunk.
pub struct ChunkReplicas {
    pub holders: BTreeSet<u64>,
    /// The holders that have read their replica back and checked it.
    pub verified: BTreeSet<u64>,
}

/// Returns the replicas of each chunk of a file.
pub fn copies(cluster: &Cluster, name: &str) -> Vec<ChunkReplicas> {
    let file = cluster.json(&["stat", "--name", name]);
    let groups = file["groups"].as_array().expect("groups").iter();
    let chunks = groups.flat_map(|group| group["chunks"].as_array().expect("chunks").clone());

    let nodes = |list: &serde_json::Value| {
        list.as_array().expect("nodes").iter().filter_map(|node| node.as_u64()).collect()
    };
    chunks
        .map(|chunk| ChunkReplicas {
            holders: nodes(&chunk["holders"]),
            verified: nodes(&chunk["verified"]),
        })
        .collect()
}

/// Returns the health of a storage node, such as `alive` or `dead`.
pub fn health(cluster: &Cluster, node: u64) -> String {
    let nodes = cluster.json(&["nodes"]);
    let storage = nodes["storage"].as_array().expect("storage nodes");
    let entry = storage.iter().find(|entry| entry["id"] == node).expect("the node");
    entry["state"].as_str().expect("its state").to_owned()
}

/// How long repair may take.
///
/// It covers detecting the dead node, waiting for the upload's late replicas, copying, and a
/// margin.
pub const REPAIRED_WITHIN: Duration = Duration::from_secs(120);
