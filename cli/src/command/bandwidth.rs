//! `--bwlimit`: limits the rate at which a command sends and receives the contents of files.

use crate::command::connect;
use crate::command::connect::ClusterArgs;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::rate_limit::RateLimit;
use dfs_client::{Client, ClientSettings};
use dfs_transport::world::World;

/// Options of every command that transfers the contents of files.
#[derive(Args, Clone, Debug, Default)]
pub struct TransferArgs {
    #[command(flatten)]
    pub bandwidth: BandwidthArgs,
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Ignored, for compatibility with rclone. Progress is always shown on a terminal.
    #[arg(short = 'P', long = "progress", hide = true)]
    _progress: bool,
}

/// The option `--bwlimit`.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct BandwidthArgs {
    /// Bandwidth limit per second in each direction, such as 500K or 10MiB; a plain number means
    /// KiB
    #[arg(long, value_name = "RATE")]
    bwlimit: Option<RateLimit>,
}

impl BandwidthArgs {
    /// Returns `settings` with the bandwidth limit applied.
    pub fn limit(self, settings: ClientSettings) -> ClientSettings {
        ClientSettings { bytes_per_second_max: self.bwlimit.and_then(|limit| limit.0), ..settings }
    }
}

impl TransferArgs {
    /// Returns these options for the cluster that `paths` are in. Fails if they are in several.
    pub fn of<'a>(
        &self,
        paths: impl IntoIterator<Item = &'a RemotePath>,
    ) -> Result<TransferArgs, Failure> {
        Ok(TransferArgs { cluster: self.cluster.of(paths)?, ..*self })
    }

    /// Creates a client of the cluster. All its transfers share the limit of `--bwlimit`.
    pub fn client(&self, world: &World) -> Result<Client, Failure> {
        connect::open(world, &self.cluster.path()?, self.bandwidth.limit(self.cluster.settings()))
    }
}
