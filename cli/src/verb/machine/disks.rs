//! `disks`: lists, adds, replaces and removes the disks of this machine, with the identity of the host.

mod replace;

use super::retirement::retire;
use super::serve;
use crate::command::runtime::run_with_client;
use crate::machine::directory::{MachineArgs, MachineDirectory};
use crate::machine::disk::NamedPath;
use crate::machine::enrolment::{CheckArgs, Enrolment};
use crate::machine::file::{MachineFile, MachineNode};
use crate::machine::probe::DiskCondition;
use crate::machine::{enrolment, network, original, probe};
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{Args, Subcommand};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::words;
use dfs_client::{Client, ClusterNodes};
use dfs_core::id::{NodeName, Role};
use dfs_core::unit::ByteCount;
use dfs_transport::world::World;
use futures_util::future::join_all;
use replace::ReplaceArgs;
use schemars::JsonSchema;
use serde::Serialize;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli disks list
  dfs-cli disks add /mnt/disk3
  dfs-cli disks replace /mnt/disk2
  dfs-cli disks remove /mnt/disk1

Run them as root on the machine. They need no invitation, and the service follows them at once.";

/// How long `list` waits for a disk.
const DISK_WITHIN: Duration = Duration::from_secs(3);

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
        data: Vec<NamedPath>,
        #[command(flatten)]
        checks: CheckArgs,
        #[command(flatten)]
        machine: MachineArgs,
    },
    /// Give a node an empty disk in place of one that has failed
    Replace(ReplaceArgs),
    /// Move all data off a disk, and remove its node
    #[command(
        after_help = "Example:\n  dfs-cli disks remove /mnt/disk1\n\nIt can be interrupted and repeated. The files on the disk are not deleted."
    )]
    Remove {
        /// The disk: its directory, or the name of its node
        #[arg(value_name = "DIR|NODE")]
        disk: DiskChoice,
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
    /// The result of a test of its directory: `ok`, `no data`, `of NODE` if it has the disk of another node, `fails`, `no response` or
    /// `unknown`. `doctor` has the details.
    disk: Option<String>,
    /// The size of its chunks.
    used_bytes: Option<u64>,
    /// The space that is left for chunks.
    free_bytes: Option<u64>,
}

impl DisksArgs {
    pub fn run(self) -> Result<(), Failure> {
        let (DisksVerb::List { machine, .. }
        | DisksVerb::Add { machine, .. }
        | DisksVerb::Replace(ReplaceArgs { machine, .. })
        | DisksVerb::Remove { machine, .. }) = &self.verb;
        let directory = machine.open()?;
        let file = directory.read()?;
        run_with_client(
            |world| directory.client(world, &file),
            async |world, client| match &self.verb {
                DisksVerb::List { json, .. } => list(&directory, &file, client, *json).await,
                DisksVerb::Add { data, checks, .. } => add(world, &directory, &file, client, data, *checks).await,
                DisksVerb::Replace(arguments) => arguments.run(world, &directory, &file, client).await,
                DisksVerb::Remove { disk, .. } => {
                    remove(world, &directory, &file, client, disk.find(&directory, &file)?).await
                }
            },
        )
    }
}

/// How the command line names a disk of this machine.
#[derive(Clone, Debug)]
enum DiskChoice {
    Node(NodeName),
    Directory(NamedPath),
}

impl From<OsString> for DiskChoice {
    fn from(argument: OsString) -> DiskChoice {
        let name = argument.to_str().and_then(|text| text.parse().ok());
        name.map_or_else(|| DiskChoice::Directory(argument.into()), DiskChoice::Node)
    }
}

impl DiskChoice {
    /// Finds the node, if possible without touching a disk that may hang.
    fn find<'f>(&self, directory: &MachineDirectory, file: &'f MachineFile) -> Result<&'f MachineNode, Failure> {
        let nodes = || file.nodes.iter().filter(|node| node.data.is_some());
        let with = |path: Option<PathBuf>| nodes().find(|node| directory.data_of(node) == path);
        let (found, given) = match self {
            DiskChoice::Node(name) => (nodes().find(|node| node.name == *name), name.to_string()),
            DiskChoice::Directory(named) => {
                let path = named.path();
                let found = with(std::path::absolute(path).ok()).or_else(|| with(path.canonicalize().ok()));
                (found, path.display().to_string())
            }
        };
        found.ok_or_else(|| {
            Failure::new(FailureKind::NotFound, format_args!("{given} is no disk of this machine"))
                .hint("see `dfs-cli disks list`")
        })
    }
}

async fn list(directory: &MachineDirectory, file: &MachineFile, client: &Client, as_json: bool) -> Result<(), Failure> {
    // The cluster learns only after many seconds that a disk hangs, and only if its node uses it.
    let test = async |node| Some(probe::test(&directory.data_of(node)?, Some(file.label_of(node)), DISK_WITHIN).await);
    let admin = client.admin();
    let (known, disks) = tokio::join!(admin.nodes(), join_all(file.nodes.iter().map(test)));
    let reports = file.nodes.iter().zip(disks).map(|(node, disk)| describe(directory, node, disk, known.as_ref().ok()));
    if as_json {
        print_lines(reports)?;
    } else {
        let mut table = Table::new(["NODE", ">PORT", "STATE", "DISK", ">USED", ">FREE", "DIRECTORY"]);
        for DiskReport { node, directory, port, state, disk, used_bytes, free_bytes } in reports {
            let [used, free] = [used_bytes, free_bytes]
                .map(|bytes| bytes.map_or("-".to_owned(), |bytes| ByteCount(bytes).to_string()));
            table.row([
                &node,
                &port,
                &state.as_deref().unwrap_or("-"),
                &disk.as_deref().unwrap_or("-"),
                &used,
                &free,
                &directory.unwrap_or_default().display(),
            ]);
        }
        print(table)?;
    }
    Ok(known.map(drop)?)
}

fn describe(
    directory: &MachineDirectory,
    node: &MachineNode,
    disk: Option<DiskCondition>,
    known: Option<&ClusterNodes>,
) -> DiskReport {
    let NodeName { role, id } = node.name;
    let storage =
        known.and_then(|known| known.storage.iter().find(|info| role == Role::Storage && info.address.node == id));
    let member =
        known.and_then(|known| known.metadata.iter().find(|info| role == Role::Metadata && info.address.node == id));
    let member = member.map(|info| if info.responds() { words::member_role(info) } else { "silent" }.to_owned());
    let state = storage.map(words::storage_state).or(member).unwrap_or_else(|| "not in the cluster".to_owned());
    let load = storage.and_then(|info| info.load);
    DiskReport {
        node: node.name.to_string(),
        directory: directory.data_of(node),
        port: node.port,
        state: (known.is_some() && role != Role::Gateway).then_some(state),
        disk: disk.map(|disk| match disk {
            DiskCondition::Works { .. } => "ok".to_owned(),
            DiskCondition::Unlabelled => "no data".to_owned(),
            DiskCondition::OfOtherNode(other) => format!("of {other}"),
            DiskCondition::Fails(_) => "fails".to_owned(),
            DiskCondition::Silent => "no response".to_owned(),
            DiskCondition::Unknown(_) => "unknown".to_owned(),
        }),
        used_bytes: load.map(|load| load.chunk_bytes),
        free_bytes: load.map(|load| load.available_bytes),
    }
}

async fn add(
    world: &World,
    directory: &MachineDirectory,
    known: &MachineFile,
    client: &Client,
    data: &[NamedPath],
    checks: CheckArgs,
) -> Result<(), Failure> {
    let (_lock, mut file) = directory.lock_and_read(known).await?;
    let mut enrolment = Enrolment::new(directory, file.clone());
    enrolment.add_disks(data, checks.disks)?;
    if enrolment.is_empty() {
        note(
            "nothing to add; for a new disk in the place of an old one, use `dfs-cli disks replace`. This machine has:",
        );
    } else {
        enrolment.check_nodes(client, checks).await?;
        file = enrolment.complete(world, client).await?;
        note(format_args!("{} now has:", file.name));
    }
    enrolment::report(directory, &file)
}

async fn remove(
    world: &World,
    directory: &MachineDirectory,
    file: &MachineFile,
    client: &Client,
    node: &MachineNode,
) -> Result<(), Failure> {
    if node.name.role != Role::Storage {
        return Err(Failure::new(FailureKind::Usage, format_args!("{} is no storage node", node.name))
            .hint("`dfs-cli leave` removes it with its machine"));
    }
    original::check(file, node, &client.admin().nodes().await?)?;
    let retirement = retire(world, directory, client, &[node]).await?;
    let (_lock, mut file) = directory.lock_and_read(file).await?;
    let removed: Vec<_> = file.nodes.extract_if(.., |known| known.name == node.name).collect();
    directory.write(&file)?;
    directory.remove_identity(node.name)?;
    // If another command has removed the node, a new one may have its port.
    let is_stopped = async || removed.is_empty() || network::bind(&file, node.port).await.is_ok();
    serve::wait_for_stop(directory, &removed, is_stopped).await?;
    if retirement.drained.contains(&node.name) {
        // The directory may have the disk of another node.
        note(format_args!("removed {0}; the disk whose file NODE names {0} can be wiped", node.name));
    } else if retirement.locks.is_empty() {
        note(format_args!(
            "removed {}; it had already left the cluster, so keep its disk until `dfs-cli fsck` succeeds",
            node.name
        ));
    } else {
        note(format_args!("removed {}; the cluster did not know it, so nothing was moved", node.name));
    }
    Ok(())
}
