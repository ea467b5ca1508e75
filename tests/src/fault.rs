//! Damages, pauses and reconfigures the nodes of a cluster.

use crate::cluster::{Cluster, suspend};
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// Returns the files in which a storage node stores its chunks.
pub fn segments(cluster: &Cluster, node: &str) -> Vec<PathBuf> {
    let directory = cluster.data(node).join("segments");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Damages a storage node's chunks by flipping a bit wherever `pattern` occurs.
///
/// Returns the number of occurrences.
pub fn flip_bits(cluster: &Cluster, node: &str, pattern: &[u8]) -> usize {
    let mut flip_count = 0;

    for path in segments(cluster, node) {
        let mut content = std::fs::read(&path).unwrap();
        // Cut off the trailing zeros. Most of a segment is unused, and searching it would take
        // seconds.
        while let Some(used_part) = content.strip_suffix(&[0; 4096]) {
            content.truncate(used_part.len());
        }

        let file = std::fs::File::options().write(true).open(&path).unwrap();
        for (offset, window) in content.windows(pattern.len()).enumerate() {
            if window == pattern {
                file.write_all_at(&[content[offset] ^ 1], offset as u64).unwrap();
                flip_count += 1;
            }
        }
    }

    flip_count
}

/// Pauses the process of a node. Dropping this value resumes the process.
pub struct PausedNode(Pid);

impl PausedNode {
    pub fn new(cluster: &Cluster, node: &str) -> PausedNode {
        let pid = cluster.process(node);
        suspend(pid);
        PausedNode(pid)
    }
}

impl Drop for PausedNode {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// Adds a line to a node's settings, and restarts the node.
pub fn restart_with(cluster: &Cluster, node: &str, line: &str) {
    let settings = cluster.settings_file(node);
    std::fs::write(&settings, format!("{}{line}\n", std::fs::read_to_string(&settings).unwrap()))
        .unwrap();
    cluster.launcher(&["restart", node]).succeeds();
}
