//! `cluster`: runs a local cluster of real processes, and manages the user's cluster names.

pub mod env;
pub mod name;
mod up;

use crate::command::build;
use crate::command::confirmation::confirmed;
use crate::command::connect::{ClusterArgs, ClusterChoice};
use crate::command::runtime::{run, run_interruptible};
use crate::view::output::{Format, note, print, show};
use crate::view::table::{Table, count};
use clap::{Args, Subcommand};
use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_client::naming::base_directory::BaseDirectory;
use dfs_client::naming::cluster_name::{ClusterName, ClusterNames};
use dfs_core::types::id::NodeName;
use dfs_lab::launcher::report::LocalClusterReport;
use dfs_lab::launcher::{Launcher, LocalNode, RequestedShape};
use dfs_transport::world::World;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli cluster up                   3 metadata nodes, 3 storage nodes and an S3 gateway
  dfs-cli cluster up -m 1 -s 2 -d      a small cluster in the background
  dfs-cli cluster kill storage-2       simulate a crash
  dfs-cli cluster down --purge         stop the cluster and delete its data
  dfs-cli cluster add prod prod.toml   name any cluster, for --cluster prod

Without --cluster or DFS_CLUSTER, the cluster is in $XDG_STATE_HOME/dfs/cluster or \
~/.local/state/dfs/cluster.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ClusterVerbArgs {
    #[command(subcommand)]
    verb: ClusterVerb,
}

#[derive(Debug, Subcommand)]
enum ClusterVerb {
    /// Start a local cluster, or the stopped nodes of an existing one
    #[command(after_help = "Examples:\n  dfs-cli cluster up\n  dfs-cli cluster up -m 1 -s 1 -g 0 \
         --cluster small -d\n  dfs-cli cluster up --hosts 4 -s 8\n\nA new name creates a new \
         cluster in ~/.local/state/dfs/clusters/. A cluster with a gateway gets the user dev, who \
         can create buckets; the output includes this user's access key.")]
    Up {
        #[command(flatten)]
        shape: ShapeArgs,
        /// Leave the cluster running in the background
        #[arg(short, long)]
        detach: bool,
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Show the cluster's processes
    #[command(after_help = "Examples:\n  dfs-cli cluster status\n  dfs-cli cluster status --json \
                            | jq '.nodes[].pid'")]
    Status {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Print the environment variables for S3 clients
    #[command(after_help = "Example:\n  eval \"$(dfs-cli cluster env)\" && aws s3 mb s3://images")]
    Env {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Show the last lines of the nodes' logs
    #[command(after_help = "Examples:\n  dfs-cli cluster logs\n  dfs-cli cluster logs metadata-1 \
                            --lines 200")]
    Logs {
        /// Node whose log to show, such as metadata-1 [default: all]
        node: Option<NodeName>,
        /// Number of lines per node
        #[arg(long, value_name = "N", default_value_t = 20)]
        lines: usize,
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Kill a node with SIGKILL, to simulate a crash
    #[command(after_help = "Example:\n  dfs-cli cluster kill storage-2")]
    Kill(NodeArgs),
    /// Shut a node down with SIGTERM
    #[command(after_help = "Example:\n  dfs-cli cluster stop metadata-1")]
    Stop(NodeArgs),
    /// Restart a node, or start it if it is not running
    #[command(after_help = "Example:\n  dfs-cli cluster restart storage-2")]
    Restart(NodeArgs),
    /// Stop the cluster
    #[command(after_help = "Examples:\n  dfs-cli cluster down\n  dfs-cli cluster down --purge \
                            --cluster small")]
    Down {
        /// Also delete the cluster directory and all its data
        #[arg(long)]
        purge: bool,
        /// With --purge: do not ask for confirmation on a terminal
        #[arg(short, long, requires = "purge")]
        yes: bool,
        #[command(flatten)]
        directory: DirectoryArgs,
    },
    /// Give a name to a local or remote cluster
    #[command(after_help = "Example:\n  dfs-cli cluster add prod /etc/dfs/client.toml\n  dfs-cli \
                            ls --cluster prod\n\nNames are links in \
                            $XDG_CONFIG_HOME/dfs/clusters or ~/.config/dfs/clusters.")]
    Add {
        /// The new name
        name: ClusterName,
        /// Cluster directory or cluster file
        path: PathBuf,
    },
    /// List named clusters
    #[command(visible_alias = "ls", after_help = "Example:\n  dfs-cli cluster list")]
    List {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
    },
    /// Remove a cluster's name without changing the cluster
    #[command(after_help = "Example:\n  dfs-cli cluster forget prod")]
    Forget {
        /// The name to remove
        name: ClusterName,
    },
}

#[derive(Args, Debug)]
struct NodeArgs {
    /// Name of the node, such as metadata-1, storage-2 or gateway-1
    node: NodeName,
    #[command(flatten)]
    directory: DirectoryArgs,
}

/// Selects a local cluster.
#[derive(Args, Debug)]
pub struct DirectoryArgs {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Directory of the cluster; like --cluster, but never treated as a name
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    dir: Option<PathBuf>,
}

impl DirectoryArgs {
    /// Selects the same cluster as the client options in `cluster`.
    pub fn of(cluster: &ClusterArgs) -> DirectoryArgs {
        DirectoryArgs { choice: cluster.choice.clone(), dir: None }
    }

    /// Returns the launcher of the selected local cluster.
    pub fn launcher(&self, world: &World) -> Result<Launcher, Failure> {
        let path = match &self.dir {
            Some(path) => path.clone(),
            None => self.choice.local_path()?,
        };
        Launcher::find(world, &path, build::program())
    }

    /// Returns true if the user gave `--dir` or `--cluster`.
    pub fn has_option(&self) -> bool {
        self.dir.is_some() || self.choice.cluster.is_some()
    }

    /// Returns the name by which the cluster is selected, if any.
    fn name(&self) -> Option<ClusterName> {
        if self.dir.is_some() { None } else { self.choice.name() }
    }

    /// If `--cluster` gives an unknown name, registers it as a link to a new cluster directory.
    fn reserve_name(&self) -> Result<(), Failure> {
        if let Some(name) = self.name()
            && name.path().is_err()
        {
            ClusterNames::of_user()?.add(&name, &directory_for(&name)?)?;
        }
        Ok(())
    }

    /// Removes the name that `cluster up` registered, if the cluster's directory does not exist.
    ///
    /// The directory is missing after a failed start, and after `cluster down --purge`. Names that
    /// the user linked to other directories are kept.
    fn release_name(&self) -> Result<(), Failure> {
        let Some(name) = self.name() else { return Ok(()) };

        let is_unused =
            name.path().is_ok_and(|path| !path.exists() && Ok(path) == directory_for(&name));
        if is_unused {
            ClusterNames::of_user()?.forget(&name)?;
        }
        Ok(())
    }
}

/// Returns the directory in which `cluster up` creates a cluster with a new name.
fn directory_for(name: &ClusterName) -> Result<PathBuf, Failure> {
    Ok(BaseDirectory::State.path()?.join("clusters").join(name.to_string()))
}

impl ClusterVerbArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            // `up` handles Ctrl-C itself.
            ClusterVerb::Up { shape, detach, directory } => run(async |world| {
                directory.reserve_name()?;
                let outcome =
                    up::up(&directory.launcher(&world)?, directory.name(), shape.into(), detach)
                        .await;
                // Forget the new name again if the cluster's directory was never created.
                outcome.and(directory.release_name())
            }),
            verb => run_interruptible(async |world| verb.run(&world).await),
        }
    }
}

impl ClusterVerb {
    async fn run(self, world: &World) -> Result<(), Failure> {
        match self {
            // `ClusterVerbArgs::run` handles `up`.
            ClusterVerb::Up { .. } => {}
            ClusterVerb::Add { name, path } => return name::add(&name, &path),
            ClusterVerb::List { json } => return name::list(json),
            ClusterVerb::Forget { name } => return name::forget(&name),
            ClusterVerb::Status { json, directory } => {
                let launcher = directory.launcher(world)?;
                let nodes = launcher.nodes()?;
                let root = launcher.layout().root().display();
                return show(
                    json,
                    || LocalClusterReport::new(&root.to_string(), &nodes),
                    || format!("{root}\n{}", table(&nodes)),
                );
            }
            ClusterVerb::Env { json, directory } => {
                let format = if json { Format::Json } else { Format::Text };
                return env::print(&directory.launcher(world)?.s3()?, format);
            }
            ClusterVerb::Logs { node, lines, directory } => {
                return logs(&directory.launcher(world)?, node, lines);
            }
            ClusterVerb::Kill(NodeArgs { node, directory }) => {
                directory.launcher(world)?.kill(node).await?;
                note(advice!("killed {node}; {} takes a few seconds to notice", "status"));
            }
            ClusterVerb::Stop(NodeArgs { node, directory }) => {
                directory.launcher(world)?.stop(node).await?;
                note(format_args!("stopped {node}"));
            }
            ClusterVerb::Restart(NodeArgs { node, directory }) => {
                directory.launcher(world)?.restart(node).await?;
                note(format_args!("{node} is ready"));
            }
            ClusterVerb::Down { purge, yes, directory } => {
                return down(world, &directory, purge, yes).await;
            }
        }
        Ok(())
    }
}

/// Stops a local cluster. With `purge`, also deletes its data, and asks first on a terminal.
async fn down(
    world: &World,
    directory: &DirectoryArgs,
    purge: bool,
    is_confirmed: bool,
) -> Result<(), Failure> {
    let launcher = directory.launcher(world)?;
    let root = launcher.layout().root().display();

    let has_data = launcher.layout().record().exists();
    let must_ask = purge && has_data && !is_confirmed && std::io::stdin().is_terminal();
    if must_ask
        && !confirmed(world, format!("Delete the cluster in {root} with all its files? [y/N] "))
            .await?
    {
        return Err(Failure::other("nothing was stopped or deleted"));
    }

    let stopped_nodes = if purge { launcher.purge().await? } else { launcher.down().await? };
    let nodes = count(stopped_nodes.len() as u64, "node", "nodes");
    note(format_args!("stopped {nodes}; {}", what_is_left(launcher.layout().root(), purge)));

    directory.release_name()
}

/// Describes the state of the cluster directory after `cluster down`.
fn what_is_left(root: &Path, purge: bool) -> String {
    let directory = root.display();
    match (purge, root.exists()) {
        (false, _) => format!("the data remains in {directory}"),
        (true, false) => format!("deleted {directory}"),
        (true, true) => format!("deleted the data; {directory} contains other files"),
    }
}

fn table(nodes: &[LocalNode]) -> Table<4> {
    let mut table = Table::new(["NODE", "STATE", ">PID", "ADDRESS"]);
    for node in nodes {
        let state = if node.pid.is_some() { "running" } else { "stopped" };
        let pid = node.pid.map_or("-".to_owned(), |pid| pid.to_string());
        table.row([&node.name, &state, &pid, &node.address]);
    }
    table
}

/// Prints the last `lines` lines of one node's log, or of every node's log.
fn logs(launcher: &Launcher, node: Option<NodeName>, lines: usize) -> Result<(), Failure> {
    let names = match node {
        Some(name) => vec![name],
        None => launcher.nodes()?.into_iter().map(|node| node.name).collect(),
    };

    for name in names {
        let lines = launcher.log_tail(name, lines)?.join("\n");
        let heading = if node.is_none() { format!("==> {name} <==\n") } else { String::new() };
        print(format_args!("{heading}{lines}\n"))?;
    }
    Ok(())
}

/// The requested numbers of nodes. An omitted number keeps its current or default value.
#[derive(Args, Clone, Copy, Debug, Default)]
struct ShapeArgs {
    /// Number of metadata nodes: 1, 3, 5 or 7 [default: 3]
    #[arg(short, long, value_name = "N")]
    metadata: Option<u16>,
    /// Number of storage nodes [default: 3]
    #[arg(short, long, value_name = "N")]
    storage: Option<u16>,
    /// Number of S3 gateways; more can be added later [default: 1]
    #[arg(short, long, value_name = "N")]
    gateways: Option<u16>,
    /// Number of hosts (h1, h2, …) to spread the nodes across [default: 1]
    #[arg(long, value_name = "N")]
    hosts: Option<u16>,
    /// Encrypt the chunks and the metadata backups of a new cluster
    #[arg(long)]
    encrypt: bool,
}

impl From<ShapeArgs> for RequestedShape {
    fn from(
        ShapeArgs { metadata, storage, gateways, hosts, encrypt }: ShapeArgs,
    ) -> RequestedShape {
        RequestedShape { metadata, storage, gateways, hosts, is_encrypted: encrypt }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::value;

    #[test]
    fn a_directory_that_stays_is_not_said_to_be_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let existing_path = directory.path();
        let missing_path = directory.path().join("gone");

        // The second argument is `--purge`.
        assert!(what_is_left(existing_path, false).starts_with("the data remains in"));
        assert!(what_is_left(&missing_path, true).starts_with("deleted /"));
        assert!(what_is_left(existing_path, true).ends_with("contains other files"));
    }

    #[test]
    fn a_node_that_does_not_run_has_no_pid() {
        let log = PathBuf::from("/c/nodes/storage-2/log");
        let node = LocalNode {
            name: "storage-2".parse().unwrap(),
            address: ([127, 0, 0, 1], 20_001).into(),
            pid: None,
            log,
        };

        let text = table(std::slice::from_ref(&node)).to_string();
        assert_eq!(text.lines().nth(1), Some("storage-2  stopped    -  127.0.0.1:20001"));

        let json = value(&LocalClusterReport::new("/c", &[node]));
        assert!(json["nodes"][0]["pid"].is_null(), "{json}");
    }
}
