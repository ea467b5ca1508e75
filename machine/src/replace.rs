//! Lets a node start on a disk that the cluster does not know.

use crate::directory::MachineDirectory;
use crate::disk::{NamedPath, NewDirectory};
use crate::disks::DiskChoice;
use crate::file::{MachineFile, MachineNode};
use crate::label::{DiskLabel, MOUNT_ADVICE};
use crate::mount_point;
use crate::retirement::{REGISTER_WITHIN, RETRY, check_unused, registration_timeout};
use crate::system::Lock;
use crate::system::System;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, ClusterNodes};
use dfs_core::id::{NodeName, Role};
use dfs_core::wire::metadata::{Health, StorageNodeInfo};
use dfs_transport::world::World;
use std::path::PathBuf;
use tokio::time::{Instant, sleep};

/// A storage node that was silent for this long may have ended, although it still counts as alive.
const WORKING_SILENCE_MS: u64 = 5000;

/// A request to give a node another disk.
#[derive(Debug)]
pub struct Replacement {
    /// The disk that has failed.
    pub old: DiskChoice,
    /// The directory on the new disk, if it is another one.
    pub new: Option<NamedPath>,
    /// True if the disk has data of this node, which is kept.
    pub keep_data: bool,
    /// True if the directory may be on the disk of another node, or on that of the system.
    pub same_disk: bool,
    /// True if the cluster is not asked whether it still needs the old disk.
    pub force: bool,
}

impl Replacement {
    /// Replaces the disk. Returns the node and its new directory.
    pub async fn run(
        &self,
        world: &World,
        directory: &MachineDirectory,
        known: &MachineFile,
        client: &Client,
    ) -> Result<(NodeName, PathBuf), Failure> {
        // The first check runs without the lock, so that a hanging disk does not block other commands.
        let chosen = self.old.find(directory, known)?;
        self.check_disk(directory, known, chosen)?;
        let (_lock, mut file) = directory.lock_and_read(known).await?;
        let (name, present) = (chosen.name, directory.data_of(chosen).unwrap_or_default());
        let Some(place) = file.nodes.iter().position(|node| node == chosen) else {
            return Err(Failure::new(
                FailureKind::Refused,
                format_args!("another command has replaced or removed {name}"),
            )
            .hint("see `dfs-cli disks list`"));
        };
        let (disk, warnings) = self.check_disk(directory, &file, chosen)?;
        let mut _node_lock = None;
        if !self.force {
            let nodes;
            (_node_lock, nodes) = wait_for_state(directory, client, name).await?;
            if name.role == Role::Storage && storage_info(&nodes, name).is_none() && !self.keep_data {
                check_unused(world, directory, chosen).await?;
            }
            check_lost(client, &nodes, name).await?;
        }

        disk.prepare(file.label_of(chosen))?;
        let data = if present == disk.path() { chosen.data.clone() } else { Some(disk.path().to_owned()) };
        file.nodes[place] = MachineNode { data, replacements: chosen.replacements + 1, ..chosen.clone() };
        directory.write(&file)?;
        for warning in warnings {
            directory.note(format_args!("warning: {warning}"));
        }
        Ok((name, disk.path().to_owned()))
    }

    /// Finds and checks the new directory of a node. Returns it, and warnings about its disk. Changes nothing.
    fn check_disk(
        &self,
        directory: &MachineDirectory,
        file: &MachineFile,
        node: &MachineNode,
    ) -> Result<(NewDirectory, Vec<String>), Failure> {
        let present = directory.data_of(node).unwrap_or_default();
        let disk = match (&self.new, &self.old) {
            (Some(named), _) => NewDirectory::named(named, directory),
            (None, DiskChoice::Directory(named)) => NewDirectory::named(&named.without_host(&file.name), directory),
            (None, DiskChoice::Node(_)) => NewDirectory::of_service(&present, directory),
        }?;
        self.check_content(&*directory.system, &disk, file, file.label_of(node))?;
        let is_storage = node.name.role == Role::Storage;
        let others = file.nodes_of(Role::Storage).filter(|other| other.name != node.name);
        let others: Vec<_> = others.filter_map(|other| directory.data_of(other)).collect();
        disk.check_apart(&[], &others, self.same_disk || !is_storage)?;
        let mut warnings = Vec::new();
        if is_storage && !self.same_disk && !self.keep_data {
            warnings.extend(mount_point::check(directory, disk.path())?);
        }
        if is_storage {
            warnings.extend(disk.check_space(file.reserve())?);
        }
        Ok((disk, warnings))
    }

    /// Checks that the directory is empty, or with `--keep-data` that it has the label `own`.
    fn check_content(
        &self,
        system: &dyn System,
        disk: &NewDirectory,
        file: &MachineFile,
        own: DiskLabel,
    ) -> Result<(), Failure> {
        let shown = disk.path().display();
        match DiskLabel::read(system, disk.path()).ok().flatten() {
            Some(found) if found != own && file.nodes.iter().any(|node| file.label_of(node) == found) => {
                Err(Failure::new(FailureKind::AlreadyExists, format_args!("{shown} has the disk of {}", found.node))
                    .hint(MOUNT_ADVICE))
            }
            Some(found) if self.keep_data && found == own && own.node.role == Role::Storage => Ok(()),
            _ if self.keep_data => {
                Err(Failure::new(FailureKind::Usage, format_args!("{shown} has no chunks of {}", own.node))
                    .hint("mount its disk, or leave out --keep-data"))
            }
            _ => disk.check_empty().map_err(|failure| match (failure.kind, &self.new) {
                (FailureKind::AlreadyExists, None) => {
                    failure.hint("mount the new disk there, or move the data aside; nothing was deleted")
                }
                _ => failure,
            }),
        }
    }
}

fn storage_info(nodes: &ClusterNodes, node: NodeName) -> Option<&StorageNodeInfo> {
    nodes.storage.iter().find(|info| info.address.node == node.id)
}

/// Waits while a storage node is starting, because it is about to get data. Returns the lock of a node that does not run, and all nodes.
async fn wait_for_state(
    directory: &MachineDirectory,
    client: &Client,
    node: NodeName,
) -> Result<(Option<Lock>, ClusterNodes), Failure> {
    let end = Instant::now() + REGISTER_WITHIN;
    while Instant::now() < end {
        let (lock, nodes) = (directory.node_lock(node).try_acquire().await?, client.admin().nodes().await?);
        let is_known =
            |info: &StorageNodeInfo| info.load.is_some() || matches!(info.health, Health::Suspect | Health::Dead);
        if lock.is_some() || node.role != Role::Storage || storage_info(&nodes, node).is_some_and(is_known) {
            return Ok((lock, nodes));
        }
        sleep(RETRY).await;
    }
    Err(registration_timeout(node))
}

/// Fails if the cluster still needs the old disk of a node. Its copies stop counting when the node starts with the new one.
async fn check_lost(client: &Client, nodes: &ClusterNodes, node: NodeName) -> Result<(), Failure> {
    if node.role == Role::Metadata {
        let is_well = nodes.metadata.iter().any(|member| member.address.node == node.id && member.replicates());
        let failure = Failure::new(FailureKind::Refused, format_args!("{node} still works"))
            .hint("stop the service, and run this again ten seconds later");
        return if is_well { Err(failure) } else { Ok(()) };
    }
    let Some(info) = storage_info(nodes, node) else {
        return Ok(());
    };
    if info.health == Health::Alive
        && info.silent_ms < Some(WORKING_SILENCE_MS)
        && info.load.is_some_and(|load| !load.refuses_chunks)
    {
        return Err(Failure::new(FailureKind::Refused, format_args!("the disk of {node} still works"))
            .hint("use `dfs-cli disks add` and `dfs-cli disks remove`, which keep all copies; or --force"));
    }
    match client.admin().count_copies(Some(node.id), drop).await?.unavailable {
        0 => Ok(()),
        chunks => Err(Failure::new(
            FailureKind::Refused,
            format_args!("no other live node has {chunks} of the chunks of {node}"),
        )
        .hint("start the nodes that are down, or mount its old disk again; --force gives these chunks up")),
    }
}
