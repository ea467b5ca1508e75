//! The benchmark's directory.
//!
//! ```text
//! DIR/bench-scale.lock         marks the directory as the benchmark's; locked during a run
//! DIR/state-FILES-HOSTSxDISKS/ a generated Raft snapshot and its cluster id, kept for later runs
//! DIR/run/                     the running cluster; deleted afterwards
//! DIR/logs/                    the logs of the last cluster
//! ```

use crate::failed;
use crate::synthetic::SyntheticCluster;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file;
use dfs_core::types::unit::ByteCount;
use dfs_engine::raft::seed::SNAPSHOT_PATH;
use dfs_machine::certificate::create_private;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const LOCK: &str = "bench-scale.lock";
/// The approximate size of one file's metadata.
const STATE_BYTES_PER_FILE: u64 = 250;
/// A run needs this many times the state: for stores, snapshots, backups and the nodes' reserve.
const STATE_COPIES: u64 = 10;
/// The space for Raft logs and new chunks.
const FIXED_BYTES: u64 = 1 << 30;

/// The locked directory. Dropping it deletes the files of the running cluster.
pub struct Workspace {
    root: PathBuf,
    _lock: File,
}

impl Workspace {
    /// Creates or opens the directory, and deletes the cluster of an interrupted run.
    ///
    /// # Errors
    /// The directory has other files, or another benchmark uses it.
    pub fn open(directory: &Path) -> Result<Workspace, Failure> {
        let unusable = |cause: io::Error| Failure::local_file("use", directory, &cause);
        create_private(directory)?;
        let root = directory.canonicalize().map_err(unusable)?;

        let lock_path = root.join(LOCK);
        if !lock_path.exists() && fs::read_dir(&root).map_err(unusable)?.next().is_some() {
            let message = format!("{} contains other files", root.display());
            return Err(Failure::new(FailureKind::AlreadyExists, message)
                .hint("choose a new or empty directory with --dir"));
        }

        let lock = File::create(&lock_path).map_err(unusable)?;
        if !local_file::try_lock(&lock, &lock_path) {
            return Err(failed(format!("another benchmark is running in {}", root.display()))
                .hint("try again when it has finished"));
        }

        let workspace = Workspace { root, _lock: lock };
        remove_tree(&workspace.run())?;
        Ok(workspace)
    }

    pub fn state(&self, size: SyntheticCluster) -> PathBuf {
        self.root.join(format!("state-{}-{}x{}", size.files, size.hosts, size.disks_per_host))
    }

    pub fn run(&self) -> PathBuf {
        self.root.join("run")
    }

    pub fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    /// Checks that the disk can hold the states that are not generated yet, and the largest run.
    ///
    /// `chunk_bytes` is the size of the generated chunks that are really stored.
    pub fn check_space(&self, sizes: &[SyntheticCluster], chunk_bytes: u64) -> Result<(), Failure> {
        let state_bytes = |size: &SyntheticCluster| size.files * STATE_BYTES_PER_FILE;
        let new_sizes = sizes.iter().filter(|size| !self.state(**size).exists());
        let run_bytes =
            FIXED_BYTES + STATE_COPIES * sizes.iter().map(state_bytes).max().unwrap_or(0);
        let need = ByteCount(run_bytes + chunk_bytes + new_sizes.map(state_bytes).sum::<u64>());

        let space = rustix::fs::statvfs(&self.root).map_err(failed)?;
        let free_space = ByteCount(space.f_bavail * space.f_frsize);
        if free_space >= need {
            return Ok(());
        }

        let root = self.root.display();
        let message = format!("the benchmark needs {need}, but {root} has {free_space} free");
        Err(Failure::new(FailureKind::LocalFile, message)
            .hint("lower --files, or choose a larger disk with --dir"))
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        // After an error, the next run tries again.
        let _ = remove_tree(&self.run());
    }
}

/// Deletes a directory with its contents, if it exists.
pub fn remove_tree(path: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
            Err(Failure::local_file("delete", path, &cause))
        }
        _ => Ok(()),
    }
}

/// Copies a metadata node's directory, with hard links for the large files that never change.
pub fn clone_metadata(source: &Path, target: &Path) -> io::Result<()> {
    fs::create_dir(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let original = entry.path();
        let copy = target.join(entry.file_name());

        if entry.file_type()?.is_dir() {
            clone_metadata(&original, &copy)?;
        } else if source.ends_with("tables") || original.ends_with(SNAPSHOT_PATH) {
            fs::hard_link(original, copy)?;
        } else {
            fs::copy(original, copy)?;
        }
    }
    Ok(())
}
