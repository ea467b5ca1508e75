//! Finds the cluster that a command should use, and creates a client for it.

use super::runtime::run_with_client;
use crate::command::machine_options::MachineArgs;
use crate::command::own_client_file;
use crate::view::output::note;
use clap::Args;
use dfs_client::cluster::FILE_NAME;
use dfs_client::failure::Failure;
use dfs_client::local_file;
use dfs_client::naming::base_directory::local_cluster;
use dfs_client::naming::cluster_name::ClusterName;
use dfs_client::report::moment;
use dfs_client::{Client, ClientSettings, ShellCommand};
use dfs_core::model::refusal::Refusal;
use dfs_machine::directory::HOST;
use dfs_machine::format;
use dfs_machine::system::Linux;
use dfs_transport::world::World;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

/// Environment variable that selects the cluster if `--cluster` is not given.
pub const CLUSTER_VARIABLE: &str = "DFS_CLUSTER";

/// The option with which every command selects its cluster.
#[derive(Args, Clone, Debug, Default)]
pub struct ClusterChoice {
    /// Cluster name, or path to a cluster directory or file [default: $DFS_CLUSTER, the local
    /// cluster, or the one you joined]
    #[arg(long, value_name = "NAME|PATH")]
    pub cluster: Option<PathBuf>,
}

impl ClusterChoice {
    /// Returns the name or path from `--cluster`, else from `$DFS_CLUSTER`.
    pub fn given(&self) -> Option<PathBuf> {
        let variable = || {
            std::env::var_os(CLUSTER_VARIABLE).filter(|value| !value.is_empty()).map(PathBuf::from)
        };
        self.cluster.clone().or_else(variable)
    }

    /// Returns the cluster's name, if the user selected the cluster by name and not by path.
    ///
    /// An argument such as `prod` could be either. It is taken as a path only if no cluster has
    /// that name and such a local path exists.
    pub fn name(&self) -> Option<ClusterName> {
        let argument = self.given()?;
        let name: ClusterName = argument.to_str()?.parse().ok()?;

        let is_local_path = name.path().is_err() && argument.exists();
        if is_local_path { None } else { Some(name) }
    }

    /// Returns the path of the cluster directory or cluster file.
    ///
    /// The default is the local cluster or, if there is none, the cluster that this user joined.
    /// The local cluster comes first, so that an experiment does not reach a production cluster by
    /// accident. If both exist, prints which one is used.
    ///
    /// # Errors
    /// No cluster has the given name, there is no home directory, or the user of a cluster's
    /// machine has no client file.
    pub fn path(&self) -> Result<PathBuf, Failure> {
        let path = self.path_without_note()?;
        let is_missing =
            self.given().is_none() && !path.is_file() && !path.join(FILE_NAME).exists();
        if is_missing && let Some(failure) = MachineArgs::default().missing_client_file() {
            return Err(failure);
        }

        if let Some(joined) = self.joined_default()
            && joined != path
        {
            note_local_cluster(
                &path,
                &format!("the one you joined ({})", ShellCommand::of_option("--cluster", &joined)),
            );
        }
        Ok(path)
    }

    /// Returns the same as [`ClusterChoice::path`], for a command that does not use the cluster.
    pub fn path_without_note(&self) -> Result<PathBuf, Failure> {
        let path = self.local_path()?;
        match self.joined_default() {
            Some(client_file) if !path.join(FILE_NAME).exists() => Ok(client_file),
            _ => Ok(path),
        }
    }

    /// Returns the client file of the cluster that this user joined, unless a cluster is given.
    pub fn joined_default(&self) -> Option<PathBuf> {
        own_client_file::default_path().ok().filter(|path| self.given().is_none() && path.exists())
    }

    /// Returns the path of the selected cluster, or by default that of the local test cluster.
    ///
    /// The commands that start and stop a local cluster use this.
    pub fn local_path(&self) -> Result<PathBuf, Failure> {
        match self.name() {
            Some(name) => name.path(),
            None => self.given().map_or_else(local_cluster, Ok),
        }
    }
}

/// Says, once per command, that the local cluster in `path` is used instead of `other`.
fn note_local_cluster(path: &Path, other: &str) {
    static NOTE: Once = Once::new();
    NOTE.call_once(|| {
        note(format_args!("using the local test cluster in {}, not {other}", path.display()));
    });
}

/// Options of every command that connects to a cluster.
#[derive(Args, Clone, Debug, Default)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub choice: ClusterChoice,
    /// How long to wait for a response from the cluster [default: 5s to connect, then 30s]
    #[arg(long, value_name = "TIME", value_parser = moment::parse_span)]
    pub timeout: Option<Duration>,
}

impl ClusterArgs {
    /// Returns the path of the selected cluster's directory or cluster file.
    pub fn path(&self) -> Result<PathBuf, Failure> {
        self.choice.path()
    }

    /// Returns the same options for the cluster with this name.
    ///
    /// # Errors
    /// No cluster has this name.
    pub fn named(&self, name: &ClusterName) -> Result<ClusterArgs, Failure> {
        Ok(ClusterArgs {
            choice: ClusterChoice { cluster: Some(name.path()?) },
            timeout: self.timeout,
        })
    }

    /// Creates a client of the cluster. Does not connect yet.
    ///
    /// # Errors
    /// The cluster file cannot be found or read, or the client certificate cannot be used.
    pub fn client(&self, world: &World) -> Result<Client, Failure> {
        open(world, &self.path()?, self.settings())
    }

    /// Connects to the cluster and runs a command on it, with [`run_with_client`].
    pub fn run<T>(
        &self,
        command: impl AsyncFnOnce(&World, &Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        run_with_client(|world| self.client(world), command)
    }

    /// Creates a client for commands that only show the state of the cluster.
    ///
    /// By default it waits only 5 s for a leader, because these commands can show some of the state
    /// without one. If this user has no cluster file, but can read the machine's directory, the
    /// client uses the host's key.
    ///
    /// # Errors
    /// The cluster file cannot be found or read, or the client certificate cannot be used.
    pub fn status_client(&self, world: &World) -> Result<Client, Failure> {
        let timeout = self.timeout.unwrap_or(ClientSettings::default().connect_timeout);
        let options = ClusterArgs { timeout: Some(timeout), ..self.clone() };

        let machine = MachineArgs::default();
        if self.choice.given().is_some() || !machine.has_joined() {
            return options.client(world);
        }

        match self.path() {
            Ok(path) if path.is_file() => return options.client(world),
            Ok(path) if path.join(FILE_NAME).exists() => {
                note_local_cluster(&path, "the one that this machine belongs to");
                return options.client(world);
            }
            _ => {}
        }

        let directory = machine.open()?;
        directory.client_of(HOST, world, &directory.read()?, options.settings())
    }

    /// Returns the client settings, with `--timeout` applied.
    pub fn settings(&self) -> ClientSettings {
        let defaults = ClientSettings::default();
        let Some(timeout) = self.timeout else { return defaults };

        ClientSettings {
            connect_timeout: timeout,
            operation_timeout: timeout,
            too_few_nodes_timeout: defaults.too_few_nodes_timeout.min(timeout),
            trash_timeout: defaults.trash_timeout.min(timeout),
            space_timeout: timeout,
            read_timeout: timeout,
            overload_timeout: timeout,
            ..defaults
        }
    }
}

/// Creates a client from a cluster file, or from the directory that contains one.
///
/// The file holds the addresses and certificates that a client needs. The client does not connect
/// yet.
pub fn open(world: &World, path: &Path, settings: ClientSettings) -> Result<Client, Failure> {
    // A stopped local cluster of an earlier release would only seem not to respond.
    if let Some(directory) = local_cluster_of(path) {
        format::check_directory(&Linux, directory)?;
    }

    let client = Client::from_file(world, path, settings)?;
    client.on_space_wait(note_space_wait);
    Ok(client)
}

/// Returns the directory of the local cluster (`cluster up`) that `path` selects, if it is one.
pub fn local_cluster_of(path: &Path) -> Option<&Path> {
    let directory = if path.is_dir() { path } else { local_file::directory_of(path) };
    directory.join(format::LOCAL_CLUSTER_FILE).exists().then_some(directory)
}

/// Says, once per command, why a write waits.
fn note_space_wait(refusal: &Refusal) {
    static NOTE: Once = Once::new();
    NOTE.call_once(|| note(format_args!("waiting for space: {refusal}")));
}
