//! Replaces a node's failed disk, by allowing the node to start on a new one.

use crate::directory::MachineDirectory;
use crate::disk::{NamedPath, NewDirectory};
use crate::disks::DiskChoice;
use crate::encryption::{self, Exposure};
use crate::file::{MachineFile, MachineNode};
use crate::label::{DiskLabel, mount_advice};
use crate::mount_point;
use crate::retirement::{REGISTER_TIMEOUT, RETRY, check_unused, registration_timeout};
use crate::system::Lock;
use crate::system::System;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, ClusterNodes, advice};
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::{Health, StorageNodeInfo};
use dfs_transport::world::World;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A storage node that has been silent this long may have exited, even if it counts as alive.
const WORKING_SILENCE_MS: u64 = 5000;
/// How long to wait for the cluster's settings. `--force` must also work without a leader.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to give a node another disk.
#[derive(Debug)]
pub struct Replacement {
    /// The disk that has failed.
    pub old: DiskChoice,
    /// The directory on the new disk, if its path differs from the old one.
    pub new: Option<NamedPath>,
    /// True if the disk already holds this node's data, which should be kept.
    pub keep_data: bool,
    /// True if the directory may be on another node's disk or on the system disk.
    pub same_disk: bool,
    /// True to skip asking the cluster whether it still needs the old disk.
    pub force: bool,
}

impl Replacement {
    /// Replaces the disk. Returns the node and its new directory.
    pub async fn run(
        &self,
        world: &World,
        directory: &MachineDirectory,
        earlier_file: &MachineFile,
        client: &Client,
    ) -> Result<(NodeName, PathBuf), Failure> {
        // Check the disk once before taking the lock, so that a hanging disk stalls only this
        // command. The check is repeated under the lock.
        let old_node = self.old.find(directory, earlier_file)?;
        self.check_disk(directory, earlier_file, old_node)?;

        let (_lock, mut file) = directory.lock_and_read(earlier_file).await?;
        let name = old_node.name;
        let old_path = directory.data_of(old_node).unwrap_or_default();
        let Some(index) = file.nodes.iter().position(|node| node == old_node) else {
            return Err(Failure::refused(format_args!(
                "another command replaced or removed {name}"
            ))
            .hint(advice!("see {}", "disks list")));
        };
        let (disk, mut warnings) = self.check_disk(directory, &file, old_node)?;

        // Unless forced, check that the cluster no longer needs the old disk. Hold a stopped node's
        // lock, so that it cannot start meanwhile.
        let mut _node_lock = None;
        if !self.force {
            let (lock, nodes) = wait_for_state(directory, client, name).await?;
            _node_lock = lock;

            let is_unregistered =
                name.role == Role::Storage && storage_info(&nodes, name).is_none();
            if is_unregistered && !self.keep_data {
                check_unused(world, directory, old_node).await?;
            }
            check_old_disk_unneeded(client, &nodes, name).await?;
        }

        let exposure = new_exposure(directory, &file, name, disk.path());
        warnings.extend(self.check_encryption(client, exposure).await?);

        // Record the new disk. The incremented `replacements` counter makes the service restart the
        // node.
        disk.prepare(file.label_of(old_node))?;
        let data = if old_path == disk.path() {
            old_node.data.clone()
        } else {
            Some(disk.path().to_owned())
        };
        let replacements = old_node.replacements + 1;
        // A new disk in another directory may have another class.
        let class = old_node.class.filter(|_| data == old_node.data);
        file.nodes[index] = MachineNode { data, replacements, class, ..old_node.clone() };
        directory.write(&file)?;

        for warning in warnings {
            directory.note(format_args!("warning: {warning}"));
        }
        Ok((name, disk.path().to_owned()))
    }

    /// Fails for an `exposure`, unless the cluster is known not to be encrypted.
    ///
    /// Returns a warning instead if the operator has accepted it, or if the disk is not new.
    async fn check_encryption(
        &self,
        client: &Client,
        exposure: Option<Exposure>,
    ) -> Result<Option<String>, Failure> {
        let Some(exposure) = exposure else { return Ok(None) };
        let settings = if self.force {
            timeout(SETTINGS_TIMEOUT, client.admin().settings()).await.ok().and_then(Result::ok)
        } else {
            Some(client.admin().settings().await?)
        };

        let refusal = match settings {
            Some(settings) if !settings.is_encrypted => return Ok(None),
            Some(_) => exposure.refusal(),
            None => Failure {
                message: format!("the cluster does not answer; if it is encrypted, {exposure}"),
                ..exposure.refusal()
            },
        };
        if self.same_disk || self.keep_data { Ok(Some(refusal.message)) } else { Err(refusal) }
    }

    /// Resolves and checks a node's new directory. Returns it with any warnings about its disk.
    fn check_disk(
        &self,
        directory: &MachineDirectory,
        file: &MachineFile,
        node: &MachineNode,
    ) -> Result<(NewDirectory, Vec<String>), Failure> {
        let old_path = directory.data_of(node).unwrap_or_default();
        // Without a new path, the new disk is mounted at the old one. If that path comes from
        // `machine.toml`, which the service user can edit, do not resolve it as root.
        let disk = match (&self.new, &self.old) {
            (Some(path), _) => NewDirectory::named(path, directory),
            (None, DiskChoice::Directory(path)) => {
                NewDirectory::named(&path.without_host(&file.name), directory)
            }
            (None, DiskChoice::Node(_)) => NewDirectory::of_service(&old_path, directory),
        }?;
        self.check_content(&*directory.system, &disk, file, file.label_of(node))?;

        // The directory must not overlap a storage node's. Only a storage node also needs a disk of
        // its own.
        let is_storage = node.name.role == Role::Storage;
        let other_nodes = file.nodes_of(Role::Storage).filter(|other| other.name != node.name);
        let other_paths: Vec<_> =
            other_nodes.filter_map(|other| directory.data_of(other)).collect();
        disk.check_separate(&[], &other_paths, self.same_disk || !is_storage)?;

        let mut warnings = Vec::new();
        if is_storage && !self.same_disk && !self.keep_data {
            warnings.extend(mount_point::check(directory, disk.path())?);
        }
        if is_storage {
            warnings.extend(disk.check_space(file.reserve())?);
        }
        Ok((disk, warnings))
    }

    /// Checks that the directory is empty, or with `--keep-data` that it has the label `own_label`.
    fn check_content(
        &self,
        system: &dyn System,
        disk: &NewDirectory,
        file: &MachineFile,
        own_label: DiskLabel,
    ) -> Result<(), Failure> {
        let path_text = disk.path().display();

        match DiskLabel::read(system, disk.path()).ok().flatten() {
            // The disks of two of this machine's nodes were mixed up.
            Some(label)
                if label != own_label
                    && file.nodes.iter().any(|node| file.label_of(node) == label) =>
            {
                Err(Failure::already_exists(format_args!(
                    "{path_text} holds the disk of {}",
                    label.node
                ))
                .hint(mount_advice()))
            }
            Some(label)
                if self.keep_data && label == own_label && own_label.node.role == Role::Storage =>
            {
                Ok(())
            }
            _ if self.keep_data => Err(Failure::usage(format_args!(
                "{path_text} contains no chunks of {}",
                own_label.node
            ))
            .hint("mount its disk, or omit --keep-data")),
            _ => disk.check_empty().map_err(|failure| match (failure.kind, &self.new) {
                (FailureKind::AlreadyExists, None) => failure
                    .hint("mount the new disk there, or move the data aside; nothing was deleted"),
                _ => failure,
            }),
        }
    }
}

/// Returns a data disk that would begin to hold keys if `node` used the directory `path`.
fn new_exposure(
    directory: &MachineDirectory,
    file: &MachineFile,
    node: NodeName,
    path: &Path,
) -> Option<Exposure> {
    let new_path = [path.to_owned()];
    if node.role == Role::Storage {
        let keys = encryption::key_directories(directory, file);
        return encryption::exposures(directory, &new_path, &keys).pop();
    }

    // Ignore the disks that hold the machine's own keys already.
    let mut data = encryption::data_directories(directory, file);
    let exposed = encryption::exposures(directory, &data, &[directory.root().to_owned()]);
    data.retain(|path| exposed.iter().all(|exposure| exposure.data != *path));
    encryption::exposures(directory, &data, &new_path).pop()
}

fn storage_info(nodes: &ClusterNodes, node: NodeName) -> Option<&StorageNodeInfo> {
    nodes.storage.iter().find(|info| info.address.node == node.id)
}

/// Waits until a starting storage node has reported to the cluster, or has exited.
///
/// Until then, the node looks unused, although it is about to receive data. Returns the node's
/// lock, which is free only if the node is not running, and the cluster's node list.
async fn wait_for_state(
    directory: &MachineDirectory,
    client: &Client,
    node: NodeName,
) -> Result<(Option<Lock>, ClusterNodes), Failure> {
    let deadline = Instant::now() + REGISTER_TIMEOUT;
    while Instant::now() < deadline {
        let lock = directory.node_lock(node).try_acquire().await?;
        let nodes = client.admin().nodes().await?;

        // A node's state is known once it has reported its load, or the leader has noticed its
        // silence.
        let has_known_state = |info: &StorageNodeInfo| {
            info.load.is_some() || matches!(info.health, Health::Suspect | Health::Dead)
        };
        // Getting the lock means that the node is not running. Only storage nodes need waiting for.
        if lock.is_some()
            || node.role != Role::Storage
            || storage_info(&nodes, node).is_some_and(has_known_state)
        {
            return Ok((lock, nodes));
        }
        sleep(RETRY).await;
    }

    Err(registration_timeout(node))
}

/// Fails if the cluster still needs the node's old disk.
///
/// The replicas on that disk no longer count once the node starts with the new one.
async fn check_old_disk_unneeded(
    client: &Client,
    nodes: &ClusterNodes,
    node: NodeName,
) -> Result<(), Failure> {
    if node.role == Role::Metadata {
        let is_working = nodes
            .metadata
            .iter()
            .any(|member| member.address.node == node.id && member.replicates());
        let failure = Failure::refused(format_args!("{node} still works"))
            .hint("stop the service, and run this again ten seconds later");
        return if is_working { Err(failure) } else { Ok(()) };
    }

    // The cluster has no replicas on a storage node that it does not know.
    let Some(info) = storage_info(nodes, node) else {
        return Ok(());
    };
    let is_working = info.health == Health::Alive
        && info.silent_ms < Some(WORKING_SILENCE_MS)
        && info.load.is_some_and(|load| !load.refuses_chunks || load.is_waiting_for_key);
    if is_working {
        return Err(Failure::refused(format_args!("the disk of {node} still works")).hint(
            advice!(
                "use {} and {}, which keep all copies; or add --force",
                "disks add",
                "disks remove"
            ),
        ));
    }

    // Count the chunks that no other live node has. The per-file callback is not needed, so it is
    // `drop`.
    match client.admin().count_remaining_copies(node.id, drop).await?.unavailable {
        0 => Ok(()),
        chunks => Err(Failure::refused(format_args!(
            "no other live node has {chunks} of the chunks on {node}"
        ))
        .hint(
            "start the nodes that are down, or mount its old disk again; --force abandons these \
             chunks",
        )),
    }
}
