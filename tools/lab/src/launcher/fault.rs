//! Injects faults into the nodes of a local cluster.

use super::Launcher;
use super::stop::not_running;
use dfs_client::failure::{Failure, plain};
use dfs_client::{advice, local_file};
use dfs_core::types::id::NodeName;
use dfs_nodes::fault::NodeFault;
use rustix::process::Signal;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

impl Launcher {
    /// Keeps other commands from injecting faults while the returned file is open.
    pub fn lock_faults(&self) -> Result<File, Failure> {
        // Fail if the directory has no cluster.
        self.record()?;
        let path = self.layout.root().join("nodes/chaos.lock");
        let file = File::create(&path).map_err(Failure::cannot("lock", &path))?;

        if !local_file::try_lock(&file, &path) {
            return Err(Failure::refused(advice!(
                "another {} is running on this cluster",
                "chaos"
            )));
        }
        Ok(file)
    }

    /// Sends a signal to a node, and does not wait for its effect.
    pub fn send(&self, name: NodeName, signal: Signal) -> Result<(), Failure> {
        let process = self.running(name).ok_or_else(|| not_running(name))?;
        process.signal(signal).map(drop).map_err(|cause| {
            Failure::other(format_args!("cannot signal {name}: {}", plain(&cause)))
        })
    }

    /// Makes a node simulate `fault`, or stop doing so with `None`. A restart also clears it.
    pub fn set_fault(&self, name: NodeName, fault: Option<NodeFault>) -> Result<(), Failure> {
        let content = match fault {
            Some(fault) => vec![fault as u8],
            None => Vec::new(),
        };
        local_file::replace(&self.layout.fault(name), &content, 0o600)?;

        // The signal makes the node read the file.
        self.send(name, Signal::USR1)
    }

    /// Deletes the data of a node that is not running.
    pub fn wipe(&self, name: NodeName) -> Result<(), Failure> {
        let data = self.layout.node(name).join("data");
        std::fs::remove_dir_all(&data).map_err(Failure::cannot("remove", &data))
    }

    /// Finds `pattern` in a storage node's newest chunks, and flips one of its bits on disk.
    pub async fn flip_bit(&self, name: NodeName, pattern: Vec<u8>) -> Result<(), Failure> {
        let segments = self.layout.node(name).join("data/segments");
        let flip =
            move || flip_bit(&segments, &pattern).map_err(Failure::cannot("damage", &segments));
        self.world.scope.blocking(flip).await.map_err(|_| Failure::interrupted())?
    }
}

/// Searches the segment files for `pattern`, newest data first, and flips a bit in it.
fn flip_bit(directory: &Path, pattern: &[u8]) -> io::Result<()> {
    const STEP: usize = 1 << 20;
    let mut paths = std::fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.sort();

    // Let the reads overlap, so that a pattern across a boundary is found too.
    let mut buffer = vec![0; STEP + pattern.len()];
    for path in paths.iter().rev() {
        let file = File::options().read(true).write(true).open(path)?;
        for offset in
            (0..=file.metadata()?.len() / STEP as u64).rev().map(|step| step * STEP as u64)
        {
            let length = file.read_at(&mut buffer, offset)?;
            if let Some(position) = memchr::memmem::find(&buffer[..length], pattern) {
                return file
                    .write_all_at(&[buffer[position] ^ 1], offset + position as u64)
                    .and_then(|()| file.sync_data());
            }
        }
    }

    Err(io::Error::other("the chunk was not found"))
}
