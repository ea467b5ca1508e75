//! Finds the data disks that encryption at rest does not protect, because they also hold keys.

use crate::directory::MachineDirectory;
use crate::file::MachineFile;
use dfs_core::types::id::Role;
use std::path::{Path, PathBuf};

/// Returns a warning for each data disk that holds the machine's keys or a metadata directory.
pub fn unprotected_disks(directory: &MachineDirectory, file: &MachineFile) -> Vec<String> {
    let metadata = file.nodes_of(Role::Metadata).filter_map(|node| directory.data_of(node));
    let secrets: Vec<_> = [directory.root().to_owned()].into_iter().chain(metadata).collect();
    disks_that_hold(directory, file, &secrets)
}

/// Returns a warning for each data directory that shares a disk with one of the `secrets`.
pub fn disks_that_hold(
    directory: &MachineDirectory,
    file: &MachineFile,
    secrets: &[PathBuf],
) -> Vec<String> {
    let disks_of = |path: &Path| {
        let file_system = directory.system.file_system_for(path);
        file_system.map_or_default(|file_system| file_system.disks)
    };
    let warning = |data: PathBuf| {
        let disks = disks_of(&data);
        let secret = secrets.iter().find(|secret| !disks_of(secret).is_disjoint(&disks))?;
        Some(format!(
            "encryption does not protect {}, because its disk also holds the keys in {}",
            data.display(),
            secret.display()
        ))
    };

    // Skip the nodes of a local test cluster, for which `cluster up` warns once.
    let nodes = file.nodes_of(Role::Storage).filter(|node| node.home.is_none());
    nodes.filter_map(|node| directory.data_of(node)).filter_map(warning).collect()
}
