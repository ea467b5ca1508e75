//! Damages, pauses and reconfigures the nodes of a cluster.

use crate::cluster::{Cluster, suspend};
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// Returns the files in which a storage node stores its chunks.
pub fn segments(cluster: &Cluster, node: &str) -> Vec<PathBuf> {
    let directory = cluster.data(node).join("segments");
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Damages the chunks of a storage node: flips a bit wherever `pattern` occurs. Returns the number of occurrences.
pub fn flip_bits(cluster: &Cluster, node: &str, pattern: &[u8]) -> usize {
    let mut flipped = 0;
    for path in segments(cluster, node) {
        let mut content = std::fs::read(&path).unwrap();
        // Most of a segment is still unused, and searching that would take seconds.
        while let Some(used) = content.strip_suffix(&[0; 4096]) {
            content.truncate(used.len());
        }
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        for place in
            content.windows(pattern.len()).enumerate().filter(|(_, window)| *window == pattern).map(|(place, _)| place)
        {
            file.write_all_at(&[content[place] ^ 1], place as u64).unwrap();
            flipped += 1;
        }
    }
    flipped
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

/// Adds a line to the settings of a node, and restarts it.
pub fn restart_with(cluster: &Cluster, node: &str, line: &str) {
    let settings = cluster.settings_file(node);
    std::fs::write(&settings, format!("{}{line}\n", std::fs::read_to_string(&settings).unwrap())).unwrap();
    cluster.launcher(&["restart", node]).succeeds();
}
