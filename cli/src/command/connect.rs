//! Finds the cluster that a command should use, and creates a client for it.

use crate::command::failure::Failure;
use crate::lab::launcher::Layout;
use crate::local::certificate;
use crate::view::moment;
use clap::Args;
use dfs_client::cluster::ClusterFile;
use dfs_client::{Client, ClientError, ClientSettings};
use dfs_transport::world::World;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Environment variable with the path of a cluster file (the addresses and certificates that a client needs) or of its
/// directory. Used if `--cluster` is not given.
pub const CLUSTER_VARIABLE: &str = "DFS_CLUSTER";

/// Options of every command that connects to a cluster.
#[derive(Args, Clone, Debug, Default)]
pub struct ClusterArgs {
    /// Cluster directory or cluster file [default: $DFS_CLUSTER, or the local cluster]
    #[arg(long, value_name = "DIR|FILE")]
    pub cluster: Option<PathBuf>,
    /// How long to wait for a response from the cluster [default: 5s to connect, then 30s]
    #[arg(long, value_name = "TIME", value_parser = moment::parse_span)]
    pub timeout: Option<Duration>,
}

impl ClusterArgs {
    /// Returns the path of the cluster directory or cluster file: from `--cluster`, else from `$DFS_CLUSTER`, else the
    /// default directory of local clusters.
    ///
    /// # Errors
    /// Neither the option nor the variable is set, and there is no home directory.
    pub fn path(&self) -> Result<PathBuf, Failure> {
        if let Some(path) = &self.cluster {
            return Ok(path.clone());
        }
        match std::env::var_os(CLUSTER_VARIABLE).filter(|value| !value.is_empty()) {
            Some(path) => Ok(path.into()),
            None => Layout::default_directory(),
        }
    }

    /// Creates a client of the cluster. Does not connect yet.
    ///
    /// # Errors
    /// The cluster file cannot be found or read, or the client certificate cannot be used.
    pub fn client(&self, world: &World) -> Result<Client, Failure> {
        open(world, &self.path()?, self.settings())
    }

    /// Creates a client for commands that only show the state of the cluster. It waits for a leader for 5 s by default,
    /// because these commands can show some of the state without one.
    ///
    /// # Errors
    /// The same as for [`client`](Self::client).
    pub fn looking_client(&self, world: &World) -> Result<Client, Failure> {
        let timeout = self.timeout.unwrap_or(ClientSettings::default().connect_timeout);
        ClusterArgs { timeout: Some(timeout), ..self.clone() }.client(world)
    }

    fn settings(&self) -> ClientSettings {
        let usual = ClientSettings::default();
        let Some(timeout) = self.timeout else { return usual };
        ClientSettings {
            connect_timeout: timeout,
            operation_timeout: timeout,
            too_few_nodes_timeout: usual.too_few_nodes_timeout.min(timeout),
            read_timeout: timeout,
            ..usual
        }
    }
}

/// Creates a client from a cluster file (the addresses and certificates that a client needs), or from the directory
/// that contains one. Does not connect yet.
pub fn open(world: &World, path: &Path, settings: ClientSettings) -> Result<Client, Failure> {
    let file = ClusterFile::find(path).map_err(ClientError::from)?;
    certificate::refuse_exposed_key(&file.key)?;
    let identity = file.identity().map_err(ClientError::from)?;
    Ok(Client::new(world, identity, file.addresses, settings)?)
}
