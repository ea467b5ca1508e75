//! `disks`: lists, adds, replaces and removes the disks of this machine, with the identity of the host.

use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::runtime::run_with_client;
use crate::machine::directory::{MachineArgs, MachineDirectory};
use crate::machine::disk;
use crate::machine::enrolment::{self, Enrolment};
use crate::machine::file::{MachineFile, MachineNode};
use crate::verb::admin::nodes::{self, mode};
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{Args, Subcommand};
use dfs_client::{Client, ClusterNodes};
use dfs_core::id::{NodeName, Role};
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{Health, NodeMode};
use dfs_transport::world::World;
use schemars::JsonSchema;
use serde::Serialize;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli disks list
  dfs-cli disks add /mnt/disk3
  dfs-cli disks replace /mnt/disk2
  dfs-cli disks remove /mnt/disk1

Run them as root on the machine. They need no invitation, and the service follows them at once.";

const REPLACE_EXAMPLES: &str = "\
Examples:
  dfs-cli disks replace /mnt/disk2                 a new disk is mounted in its place
  dfs-cli disks replace storage-4 /mnt/disk5
  dfs-cli disks replace metadata-2                 after its data was lost, or moved aside

The node keeps its number and port, and starts without data. Repair then makes its copies again. For a disk that still works, add the new one and remove the old one instead.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DisksArgs {
    #[command(subcommand)]
    verb: DisksVerb,
}

#[derive(Debug, Subcommand)]
enum DisksVerb {
    /// List the nodes of this machine with their directories and states
    #[command(after_help = "Example:\n  dfs-cli disks list")]
    List {
        /// Print JSON (described in docs/JSON.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        machine: MachineArgs,
    },
    /// Add a storage node for each new disk
    #[command(after_help = "Example:\n  dfs-cli disks add /mnt/disk3 /mnt/disk4")]
    Add {
        /// One empty directory on each disk
        #[arg(value_name = "DIR", required = true)]
        data: Vec<PathBuf>,
        /// Accept several directories on one disk, for a trial
        #[arg(long)]
        same_disk: bool,
        /// Go on although the metadata leader cannot reach the new ports
        #[arg(long)]
        no_port_check: bool,
        #[command(flatten)]
        machine: MachineArgs,
    },
    /// Give a node an empty disk in place of one that has failed
    #[command(after_help = REPLACE_EXAMPLES)]
    Replace {
        /// The failed disk: its directory, or the name of its node
        #[arg(value_name = "DIR|NODE")]
        old: PathBuf,
        /// Empty directory on the new disk [default: the same]
        #[arg(value_name = "NEW")]
        new: Option<PathBuf>,
        /// Accept a directory on the disk of another one, for a trial
        #[arg(long)]
        same_disk: bool,
        /// Go on although some chunks have no other copy
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        machine: MachineArgs,
    },
    /// Move all data off a disk, and remove its node
    #[command(
        after_help = "Example:\n  dfs-cli disks remove /mnt/disk1\n\nIt can be interrupted and repeated. The files on the disk are not deleted."
    )]
    Remove {
        /// The disk: its directory, or the name of its node
        #[arg(value_name = "DIR|NODE")]
        disk: PathBuf,
        #[command(flatten)]
        machine: MachineArgs,
    },
}

/// A node of this machine.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DiskReport {
    /// The name of the node, such as `storage-3`.
    node: String,
    /// Its data directory. A gateway has none.
    directory: Option<PathBuf>,
    /// Its UDP port, or the TCP port of a gateway.
    port: u16,
    /// Its state as in `nodes`, or `not in the cluster`. The cluster does not track gateways.
    state: Option<String>,
    /// The size of its chunks.
    used_bytes: Option<u64>,
    /// The space that is left for chunks.
    free_bytes: Option<u64>,
}

impl DisksArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (DisksVerb::List { machine, .. }
        | DisksVerb::Add { machine, .. }
        | DisksVerb::Replace { machine, .. }
        | DisksVerb::Remove { machine, .. }) = &self.verb;
        let directory = machine.open()?;
        let file = directory.read()?;
        run_with_client(
            |world| directory.client(world, &file),
            async |world, client| match &self.verb {
                DisksVerb::List { json, .. } => list(&directory, &file, client, *json).await,
                DisksVerb::Add { data, same_disk, no_port_check, .. } => {
                    add(world, &directory, client, data, *same_disk, !no_port_check).await
                }
                DisksVerb::Replace { old, new, same_disk, force, .. } => {
                    let node = find(&directory, &file, old)?;
                    // The user of the service can change `machine.toml`. Root gives away only a directory that it has named.
                    let is_named = new.is_some() || *old != Path::new(&node.name.to_string());
                    let mut directory = directory.clone();
                    if !is_named {
                        directory.privileges = directory.privileges.of_owner();
                    }
                    let path = new_directory(&directory, &file, node, new.as_deref(), *same_disk)?;
                    check_lost(client, node.name, *force).await?;
                    replace(&directory, &file, node, path)
                }
                DisksVerb::Remove { disk, .. } => remove(&directory, client, find(&directory, &file, disk)?).await,
            },
        )
    }
}

/// Finds a node by its name or directory, without touching a disk that may hang.
fn find<'f>(directory: &MachineDirectory, file: &'f MachineFile, given: &Path) -> Result<&'f MachineNode, Failure> {
    let with = |path: Option<PathBuf>| file.nodes.iter().find(|node| path.is_some() && directory.data_of(node) == path);
    let named = file.nodes.iter().find(|node| node.data.is_some() && given == Path::new(&node.name.to_string()));
    named.or_else(|| with(std::path::absolute(given).ok())).or_else(|| with(given.canonicalize().ok())).ok_or_else(
        || {
            Failure::new(Exit::NotFound, format_args!("{} is no disk of this machine", given.display()))
                .hint("see `dfs-cli disks list`")
        },
    )
}

async fn list(directory: &MachineDirectory, file: &MachineFile, client: &Client, as_json: bool) -> Result<(), Failure> {
    let known = client.admin().nodes().await;
    let reports = file.nodes.iter().map(|node| describe(directory, node, known.as_ref().ok()));
    if as_json {
        print_lines(reports)?;
    } else {
        let mut table = Table::new(["NODE", ">PORT", "STATE", ">USED", ">FREE", "DIRECTORY"]);
        for DiskReport { node, directory, port, state, used_bytes, free_bytes } in reports {
            let [used, free] = [used_bytes, free_bytes]
                .map(|bytes| bytes.map_or("-".to_owned(), |bytes| ByteCount(bytes).to_string()));
            table.row([
                &node,
                &port,
                &state.as_deref().unwrap_or("-"),
                &used,
                &free,
                &directory.unwrap_or_default().display(),
            ]);
        }
        print(table)?;
    }
    Ok(known.map(drop)?)
}

fn describe(directory: &MachineDirectory, node: &MachineNode, known: Option<&ClusterNodes>) -> DiskReport {
    let NodeName { role, id } = node.name;
    let storage =
        known.and_then(|known| known.storage.iter().find(|info| role == Role::Storage && info.address.node == id));
    let member =
        known.and_then(|known| known.metadata.iter().find(|info| role == Role::Metadata && info.address.node == id));
    let member = member.map(|info| if info.responds() { nodes::role(info) } else { "silent" }.to_owned());
    let state = storage.map(nodes::state).or(member).unwrap_or_else(|| "not in the cluster".to_owned());
    let load = storage.and_then(|info| info.load);
    DiskReport {
        node: node.name.to_string(),
        directory: directory.data_of(node),
        port: node.port,
        state: (known.is_some() && role != Role::Gateway).then_some(state),
        used_bytes: load.map(|load| load.chunk_bytes),
        free_bytes: load.map(|load| load.available_bytes),
    }
}

async fn add(
    world: &World,
    directory: &MachineDirectory,
    client: &Client,
    data: &[PathBuf],
    may_share_disk: bool,
    checks_ports: bool,
) -> Result<(), Failure> {
    let (_lock, mut file) = (directory.lock()?, directory.read()?);
    let mut enrolment = Enrolment::new(directory, file.clone());
    enrolment.add_disks(data, may_share_disk)?;
    if enrolment.is_empty() {
        note(
            "nothing to add; for a new disk in the place of an old one, use `dfs-cli disks replace`. This machine has:",
        );
    } else {
        enrolment.check_free().await?;
        if checks_ports {
            enrolment.check_open(client).await?;
        }
        file = enrolment.complete(world, client).await?;
        note(format_args!("{} now has:", file.name));
    }
    enrolment::report(directory, &file)
}

/// Returns the checked directory for the new disk of a node.
fn new_directory(
    directory: &MachineDirectory,
    file: &MachineFile,
    node: &MachineNode,
    new: Option<&Path>,
    may_share_disk: bool,
) -> Result<PathBuf, Failure> {
    let path = new.map(Path::to_owned).or_else(|| directory.data_of(node)).unwrap_or_default();
    let path = disk::resolve(&path, directory.privileges)?;
    disk::check_empty(&path, directory.privileges).map_err(|failure| match (failure.exit, new) {
        (Exit::AlreadyExists, None) => {
            failure.hint("mount the new disk there, or move the data aside; nothing was deleted")
        }
        _ => failure,
    })?;
    let others = file
        .nodes_of(Role::Storage)
        .filter(|other| other.name != node.name)
        .filter_map(|other| directory.data_of(other));
    disk::check_apart(
        std::slice::from_ref(&path),
        &others.collect::<Vec<_>>(),
        may_share_disk || node.name.role != Role::Storage,
    )?;
    Ok(path)
}

/// Fails if the cluster still needs the old disk of a node. Its copies stop counting when the node starts with the new one.
async fn check_lost(client: &Client, node: NodeName, force: bool) -> Result<(), Failure> {
    let nodes = client.admin().nodes().await?;
    if node.role == Role::Metadata {
        let is_well = nodes.metadata.iter().any(|member| member.address.node == node.id && member.replicates());
        let failure = Failure::new(Exit::Refused, format_args!("{node} still works"))
            .hint("stop the service, and run this again");
        return if is_well && !force { Err(failure) } else { Ok(()) };
    }
    let Some(info) = nodes.storage.iter().find(|info| info.address.node == node.id).filter(|_| !force) else {
        return Ok(());
    };
    if info.health == Health::Alive
        && info.silent_ms < Some(WORKING_SILENCE_MS)
        && info.load.is_some_and(|load| !load.refuses_chunks)
    {
        return Err(Failure::new(Exit::Refused, format_args!("the disk of {node} still works"))
            .hint("use `dfs-cli disks add` and `dfs-cli disks remove`, which keep all copies; or --force"));
    }
    match client.admin().count_copies(Some(node.id), drop).await?.unavailable {
        0 => Ok(()),
        chunks => {
            Err(Failure::new(Exit::Refused, format_args!("no other live node has {chunks} of the chunks of {node}"))
                .hint("start the nodes that are down, or mount its old disk again; --force gives these chunks up"))
        }
    }
}

/// A storage node that was silent for this long may have ended, although it still counts as alive.
const WORKING_SILENCE_MS: u64 = 5000;

fn replace(directory: &MachineDirectory, file: &MachineFile, node: &MachineNode, path: PathBuf) -> Result<(), Failure> {
    disk::prepare(&path, directory.privileges, node.name, file.cluster)?;
    let data = if directory.data_of(node).as_ref() == Some(&path) { node.data.clone() } else { Some(path.clone()) };
    let new = MachineNode { data, replacements: node.replacements + 1, ..node.clone() };
    directory.update(|file| {
        file.nodes.iter_mut().filter(|known| known.name == node.name).for_each(|known| *known = new.clone())
    })?;
    note(format_args!(
        "{} starts again in {}; `dfs-cli status` shows when it has its data back",
        node.name,
        path.display()
    ));
    Ok(())
}

async fn remove(directory: &MachineDirectory, client: &Client, node: &MachineNode) -> Result<(), Failure> {
    if node.name.role != Role::Storage {
        return Err(Failure::new(Exit::Usage, format_args!("{} is no storage node", node.name))
            .hint("`dfs-cli leave` removes it with its machine"));
    }
    retire(client, &[node.name]).await?;
    directory.update(|file| file.nodes.retain(|known| known.name != node.name))?;
    directory.remove_identity(node.name)?;
    note(format_args!("removed {}; {} can be wiped", node.name, directory.data_of(node).unwrap_or_default().display()));
    Ok(())
}

/// Drains and removes those of these storage nodes that are in the cluster.
pub async fn retire(client: &Client, nodes: &[NodeName]) -> Result<(), Failure> {
    let known = client.admin().nodes().await?.storage;
    let nodes: Vec<NodeName> =
        nodes.iter().copied().filter(|node| known.iter().any(|info| info.address.node == node.id)).collect();
    mode::begin_drains(client, &nodes).await?;
    for node in &nodes {
        mode::follow_drain(client, *node).await?;
    }
    for node in nodes {
        client.admin().set_node_mode(node.id, NodeMode::Removed).await?;
    }
    Ok(())
}
