//! Finds the data disks that encryption at rest does not protect, because they also hold keys.

use crate::directory::MachineDirectory;
use crate::file::MachineFile;
use dfs_client::failure::Failure;
use dfs_core::types::id::Role;
use std::fmt;
use std::path::{Path, PathBuf};

/// A data directory whose disk also holds keys.
#[derive(Debug)]
pub struct Exposure {
    pub data: PathBuf,
    keys: PathBuf,
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "encryption does not protect {}, because its disk also holds the keys in {}",
            self.data.display(),
            self.keys.display()
        )
    }
}

impl Exposure {
    /// Returns the failure of a command that would cause this exposure.
    pub fn refusal(&self) -> Failure {
        Failure::refused(self)
            .hint("keep the data and the keys on different disks, or accept this with --same-disk")
    }
}

/// Returns the directories with the machine's keys: its own, and those of its metadata nodes.
pub fn key_directories(directory: &MachineDirectory, file: &MachineFile) -> Vec<PathBuf> {
    let metadata = file.nodes_of(Role::Metadata).filter_map(|node| directory.data_of(node));
    [directory.root().to_owned()].into_iter().chain(metadata).collect()
}

/// Returns the directories of the machine's storage nodes.
pub fn data_directories(directory: &MachineDirectory, file: &MachineFile) -> Vec<PathBuf> {
    // Skip the nodes of a local test cluster, for which `cluster up` warns once.
    let nodes = file.nodes_of(Role::Storage).filter(|node| node.home.is_none());
    nodes.filter_map(|node| directory.data_of(node)).collect()
}

/// Returns a warning for each data disk that holds the machine's keys or a metadata directory.
pub fn unprotected_disks(directory: &MachineDirectory, file: &MachineFile) -> Vec<String> {
    let data = data_directories(directory, file);
    let exposures = exposures(directory, &data, &key_directories(directory, file));
    exposures.iter().map(Exposure::to_string).collect()
}

/// Returns the `data` directories that share a disk with one of the `keys`.
pub fn exposures(
    directory: &MachineDirectory,
    data: &[PathBuf],
    keys: &[PathBuf],
) -> Vec<Exposure> {
    let disks_of = |path: &Path| {
        let file_system = directory.system.file_system_for(path);
        file_system.map_or_default(|file_system| file_system.disks)
    };
    let exposure = |data: &PathBuf| {
        let disks = disks_of(data);
        let keys = keys.iter().find(|keys| !disks_of(keys).is_disjoint(&disks))?;
        Some(Exposure { data: data.clone(), keys: keys.clone() })
    };
    data.iter().filter_map(exposure).collect()
}
