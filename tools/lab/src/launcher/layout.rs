//! The files of a cluster directory.
//!
//! ```text
//! DIR/cluster.toml             ports of the nodes, id of the cluster
//! DIR/client.toml              cluster file for clients
//! DIR/s3.toml                  access key of the user `dev`, if the cluster has a gateway
//! DIR/password                 password of that user for the console
//! DIR/certs/                   the root key of the cluster, and the certificates of clients
//! DIR/hosts/NAME/              the directory of a machine, with the log and the process id of its service
//! DIR/nodes/NAME/              node.toml, data/, log and pid of a node
//! DIR/lock                     locked by the command that changes the directory
//! ```

use dfs_client::failure::Failure;
use dfs_core::types::id::NodeName;
use dfs_machine::certificate::create_private;
use dfs_machine::{format, local};
use std::io;
use std::path::{Path, PathBuf};

/// The paths of all files in the directory of a local cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout(PathBuf);

impl Layout {
    /// Returns the file paths for a cluster directory, which need not exist yet.
    pub fn of(directory: &Path) -> Result<Layout, Failure> {
        std::path::absolute(directory).map(Layout).map_err(Failure::cannot("find", directory))
    }

    /// Returns the cluster directory.
    pub fn root(&self) -> &Path {
        &self.0
    }

    /// Returns the file with the ports and the id of the cluster.
    pub fn record(&self) -> PathBuf {
        self.0.join(format::LOCAL_CLUSTER_FILE)
    }

    /// Returns the cluster file for clients.
    pub fn client(&self) -> PathBuf {
        self.0.join(dfs_client::cluster::FILE_NAME)
    }

    /// Returns the file with the access key of the user `dev`.
    pub fn access_key(&self) -> PathBuf {
        self.0.join("s3.toml")
    }

    /// Returns the file with the password of the user `dev`.
    pub fn password(&self) -> PathBuf {
        self.0.join("password")
    }

    /// Returns the directory with the certificates and keys.
    pub fn certificates(&self) -> PathBuf {
        self.0.join("certs")
    }

    /// Returns the directory that has one subdirectory for each machine.
    pub fn hosts(&self) -> PathBuf {
        self.0.join("hosts")
    }

    /// Returns the directory of the first machine, if this is a local cluster.
    pub fn first_machine(&self) -> Option<PathBuf> {
        std::fs::read_dir(self.hosts()).ok()?.flatten().map(|entry| entry.path()).min()
    }

    /// Returns the file that commands lock.
    pub fn lock(&self) -> PathBuf {
        self.0.join("lock")
    }

    /// Returns the directory of a node.
    pub fn node(&self, name: NodeName) -> PathBuf {
        self.0.join("nodes").join(name.to_string())
    }

    /// Returns the log of a node.
    pub fn log(&self, name: NodeName) -> PathBuf {
        self.node(name).join(local::LOG)
    }

    /// Returns the file with the process id of a node.
    pub fn pid(&self, name: NodeName) -> PathBuf {
        self.node(name).join(local::PID)
    }

    /// Returns the file from which a node reads the fault to simulate.
    pub fn fault(&self, name: NodeName) -> PathBuf {
        self.node(name).join(local::FAULT)
    }

    /// Creates the cluster directory, accessible only to its owner, unless it exists.
    pub fn create(&self) -> Result<(), Failure> {
        create_private(&self.0)
    }

    /// True if the cluster directory contains nothing but its lock file.
    pub fn is_empty(&self) -> Result<bool, Failure> {
        let names = || {
            std::fs::read_dir(&self.0)?
                .map(|entry| Ok(entry?.file_name()))
                .collect::<io::Result<Vec<_>>>()
        };
        let names = names().map_err(Failure::cannot("read", &self.0))?;
        Ok(names.iter().all(|name| name == "lock"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_new_directory_is_for_its_owner_alone() {
        let parent = tempfile::tempdir().unwrap();
        let layout = Layout::of(&parent.path().join("a/b")).unwrap();
        layout.create().unwrap();
        assert_eq!(layout.root().metadata().unwrap().permissions().mode() & 0o777, 0o700);

        // The directory counts as empty with only its lock file, but not with `cluster.toml`.
        std::fs::write(layout.lock(), "").unwrap();
        assert!(layout.is_empty().unwrap());
        std::fs::write(layout.record(), "").unwrap();
        assert!(!layout.is_empty().unwrap());
    }
}
