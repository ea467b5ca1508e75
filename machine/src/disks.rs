//! Lists, adds and removes the disks of a machine, with the identity of its host.

use crate::directory::MachineDirectory;
use crate::disk::NamedPath;
use crate::enrolment::{Enrolment, Waivers};
use crate::file::{MachineFile, MachineNode};
use crate::probe::DiskCondition;
pub use crate::retirement::Removal;
use crate::retirement::retire;
use crate::{network, original, probe, serve};
use dfs_client::failure::Failure;
use dfs_client::report::words;
use dfs_client::{Client, ClusterNodes, advice};
use dfs_core::placement::class::DiskClass;
use dfs_core::types::id::{NodeName, Role};
use dfs_transport::world::World;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// How long `list` waits for a disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// A node of this machine.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DiskReport {
    /// The name of the node, such as `storage-3`.
    pub node: String,
    /// Its data directory. A gateway has none.
    pub directory: Option<PathBuf>,
    /// Its UDP port, or the TCP port of a gateway.
    pub port: u16,
    /// Its state as in `nodes`, or `not in the cluster`; absent for a gateway.
    pub state: Option<String>,
    /// The result of testing its directory: `ok`, `no data`, `of NODE` if it holds another node's
    /// disk, `of an earlier release`, `fails`, `no response` or `unknown`. `doctor` gives the
    /// details.
    pub disk: Option<String>,
    /// The size of its chunks.
    pub used_bytes: Option<u64>,
    /// The space that is left for chunks.
    pub free_bytes: Option<u64>,
}

/// How the command line names a disk of this machine.
#[derive(Clone, Debug)]
pub enum DiskChoice {
    /// By the name of its node.
    Node(NodeName),
    /// By its directory.
    Directory(NamedPath),
}

impl From<OsString> for DiskChoice {
    fn from(argument: OsString) -> DiskChoice {
        match argument.to_str().and_then(|text| text.parse().ok()) {
            Some(name) => DiskChoice::Node(name),
            None => DiskChoice::Directory(argument.into()),
        }
    }
}

impl DiskChoice {
    /// Finds the node that a command-line argument names, by node name or by data directory.
    ///
    /// Avoids accessing the disk where possible, because it may hang.
    pub fn find<'f>(
        &self,
        directory: &MachineDirectory,
        file: &'f MachineFile,
    ) -> Result<&'f MachineNode, Failure> {
        let nodes = || file.nodes.iter().filter(|node| node.data.is_some());
        let node_at = |path: Option<PathBuf>| nodes().find(|node| directory.data_of(node) == path);

        let (chosen_node, argument) = match self {
            DiskChoice::Node(name) => (nodes().find(|node| node.name == *name), name.to_string()),
            DiskChoice::Directory(named_path) => {
                let local_path = named_path.without_host(&file.name);
                let path = local_path.path();
                // Resolve links only if the plain path matches no node, because resolving touches
                // the disk.
                let chosen_node = node_at(std::path::absolute(path).ok())
                    .or_else(|| node_at(directory.system.resolve(path).ok()));
                (chosen_node, named_path.path().display().to_string())
            }
        };

        chosen_node.ok_or_else(|| {
            Failure::not_found(format_args!("{argument} is not one of this machine's disks"))
                .hint(advice!("see {}", "disks list"))
        })
    }
}

/// Describes the machine's nodes.
///
/// If the cluster cannot be queried, returns reports with only local information, and the error.
pub async fn list(
    directory: &MachineDirectory,
    file: &MachineFile,
    client: &Client,
) -> (Vec<DiskReport>, Option<Failure>) {
    // Test each disk directly. The cluster's view can be stale: it notices a hanging disk only
    // after many seconds, and only while the disk is in use.
    let probe_disk = async |node| {
        Some(probe::test(&directory.data_of(node)?, Some(file.label_of(node)), DISK_TIMEOUT).await)
    };
    let admin = client.admin();
    let (cluster_nodes, disks) =
        tokio::join!(admin.nodes(), join_all(file.nodes.iter().map(probe_disk)));

    let reports = file
        .nodes
        .iter()
        .zip(disks)
        .map(|(node, disk)| describe(directory, node, disk, cluster_nodes.as_ref().ok()));
    (reports.collect(), cluster_nodes.err().map(Failure::from))
}

/// Builds a node's row for `disks list`, from a local disk test and the cluster's node list.
///
/// `cluster_nodes` is `None` if the cluster could not be queried.
fn describe(
    directory: &MachineDirectory,
    node: &MachineNode,
    disk: Option<DiskCondition>,
    cluster_nodes: Option<&ClusterNodes>,
) -> DiskReport {
    let NodeName { role, id } = node.name;

    let storage = cluster_nodes.and_then(|cluster_nodes| {
        cluster_nodes.storage.iter().find(|info| role == Role::Storage && info.address.node == id)
    });
    let member = cluster_nodes.and_then(|cluster_nodes| {
        cluster_nodes.metadata.iter().find(|info| role == Role::Metadata && info.address.node == id)
    });
    let state = match (storage, member) {
        (Some(info), _) => words::storage_state(info),
        (None, Some(info)) if info.responds() => words::member_role(info).to_owned(),
        (None, Some(_)) => "silent".to_owned(),
        (None, None) => "not in the cluster".to_owned(),
    };
    let load = storage.and_then(|info| info.load);

    DiskReport {
        node: node.name.to_string(),
        directory: directory.data_of(node),
        port: node.port,
        state: (cluster_nodes.is_some() && role != Role::Gateway).then_some(state),
        disk: disk.map(|disk| match disk {
            DiskCondition::Works { .. } => "ok".to_owned(),
            DiskCondition::Unlabelled => "no data".to_owned(),
            DiskCondition::OfOtherNode(other) => format!("of {other}"),
            DiskCondition::OfEarlierRelease => "of an earlier release".to_owned(),
            DiskCondition::Fails(_) | DiskCondition::Refuses(_) => "fails".to_owned(),
            DiskCondition::Silent => "no response".to_owned(),
            DiskCondition::Unknown(_) => "unknown".to_owned(),
        }),
        used_bytes: load.map(|load| load.chunk_bytes),
        free_bytes: load.map(|load| load.available_bytes),
    }
}

/// Adds a storage node for each directory in `data` that has none yet.
///
/// Returns the current `machine.toml`, and whether any node was added.
pub async fn add(
    world: &World,
    directory: &MachineDirectory,
    earlier_file: &MachineFile,
    client: &Client,
    data: &[NamedPath],
    waivers: Waivers,
) -> Result<(MachineFile, bool), Failure> {
    let (_lock, file) = directory.lock_and_read(earlier_file).await?;
    let mut enrolment = Enrolment::new(directory, file);
    enrolment.add_disks(data, waivers.same_disk)?;

    if enrolment.is_empty() {
        return Ok((enrolment.file, false));
    }

    enrolment.check_nodes(world, client, waivers).await?;
    Ok((enrolment.complete(world, client).await?, true))
}

/// Sets the class of a disk in `machine.toml`. With `None`, its node detects the class again.
///
/// The service restarts the node if that changes the file. Returns the node and its new class.
pub async fn set_class(
    directory: &MachineDirectory,
    earlier_file: &MachineFile,
    disk: &DiskChoice,
    class: Option<DiskClass>,
) -> Result<(NodeName, DiskClass), Failure> {
    let (_lock, mut file) = directory.lock_and_read(earlier_file).await?;
    let node = MachineNode { class, ..disk.find(directory, &file)?.clone() };
    let Some(new_class) = directory.class_of(&file, &node) else {
        return Err(Failure::usage(format_args!(
            "{} is not a storage node, so it has no class",
            node.name
        ))
        .hint(advice!("see {}", "disks list")));
    };

    for entry in file.nodes.iter_mut().filter(|entry| entry.name == node.name) {
        entry.class = class;
    }
    directory.write(&file)?;
    Ok((node.name, new_class))
}

impl MachineDirectory {
    /// Returns the class that a node reports when it starts, or `None` if it is no storage node.
    pub fn class_of(&self, file: &MachineFile, node: &MachineNode) -> Option<DiskClass> {
        let data = self.data_of(node).filter(|_| node.name.role == Role::Storage)?;
        let detect = || Some(self.system.file_system_for(&data).ok()?.class);
        Some(file.configured_class(node).or_else(detect).unwrap_or_default())
    }
}

/// Moves all data off a disk, and removes its node.
pub async fn remove(
    world: &World,
    directory: &MachineDirectory,
    file: &MachineFile,
    client: &Client,
    disk: &DiskChoice,
) -> Result<(NodeName, Removal), Failure> {
    let node = disk.find(directory, file)?;
    if node.name.role != Role::Storage {
        return Err(Failure::usage(format_args!("{} is not a storage node", node.name))
            .hint(advice!("{} removes it along with its machine", "leave")));
    }

    // Refuse to run on a cloned machine, which would remove the original machine's node.
    original::check(file, node, &client.admin().nodes().await?)?;

    // Drain the node, and remove it from the cluster.
    let retirement = retire(world, directory, client, &[node]).await?;

    // Remove the node from `machine.toml`, which makes the service stop its process.
    let (_lock, mut file) = directory.lock_and_read(file).await?;
    let removed_nodes: Vec<_> =
        file.nodes.extract_if(.., |entry| entry.name == node.name).collect();
    directory.write(&file)?;
    directory.remove_identity(node.name)?;

    // Wait until the node's process has released its port. Skip that if another command removed the
    // node first, because a new node may already use the port.
    let is_stopped = || removed_nodes.is_empty() || network::bind(world, &file, node.port).is_ok();
    serve::wait_for_stop(directory, &removed_nodes, is_stopped).await?;
    Ok((node.name, retirement.removals[&node.name]))
}
