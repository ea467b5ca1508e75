//! Simulates the loss of a cluster's metadata disks, and recovers the metadata.

use crate::cluster::Cluster;
use std::path::{Path, PathBuf};

pub const NODES: [&str; 3] = ["metadata-1", "metadata-2", "metadata-3"];

/// Kills the metadata nodes and moves their data to another directory. Returns that directory.
pub fn lose_disks(cluster: &Cluster) -> tempfile::TempDir {
    let old_disks = tempfile::tempdir_in(cluster.path()).expect("a directory");
    for node in NODES {
        cluster.launcher(&["kill", node]).succeeds();
        std::fs::rename(cluster.data(node), old_disks.path().join(node)).expect("its data");
    }
    old_disks
}

/// Runs `dfs-cli meta recover` for metadata node 1.
pub fn recover(cluster: &Cluster, arguments: &[&str]) -> crate::cluster::CommandResult {
    let config: PathBuf = cluster.data("metadata-1").with_file_name("node.toml");
    let config = config.to_str().expect("UTF-8");
    cluster.run(&[&["meta", "recover", "--config", config], arguments].concat())
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}
