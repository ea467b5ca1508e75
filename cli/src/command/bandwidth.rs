//! `--bwlimit`: limits the rate at which a command sends and receives the contents of files.

use crate::command::connect;
use crate::command::connect::ClusterArgs;
use crate::command::remote_path::RemotePath;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientSettings};
use dfs_transport::world::World;
use std::num::NonZeroU64;
use std::str::FromStr;

/// The lowest limit, in bytes per second. Below it, the packets that keep connections alive outweigh the contents.
const RATE_MIN: f64 = 1024.0;

/// Options of every command that transfers the contents of files.
#[derive(Args, Clone, Debug, Default)]
pub struct TransferArgs {
    #[command(flatten)]
    pub bandwidth: BandwidthArgs,
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Accepted as in rclone. A terminal shows the progress anyway.
    #[arg(short = 'P', long = "progress", hide = true)]
    _progress: bool,
}

/// The option `--bwlimit`.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct BandwidthArgs {
    /// Send at most this much per second, and receive as much, such as 500K or 10MiB; a plain number is KiB
    #[arg(long, value_name = "RATE")]
    bwlimit: Option<RateLimit>,
}

impl BandwidthArgs {
    /// Returns these settings with the limit.
    pub fn limit(self, settings: ClientSettings) -> ClientSettings {
        ClientSettings { bytes_per_second_max: self.bwlimit.and_then(|limit| limit.0), ..settings }
    }
}

impl TransferArgs {
    /// Returns these options for the cluster that the arguments are in, like [`ClusterArgs::of`].
    pub fn of<'a>(&self, paths: impl IntoIterator<Item = &'a RemotePath>) -> Result<TransferArgs, Failure> {
        Ok(TransferArgs { cluster: self.cluster.of(paths)?, ..*self })
    }

    /// Creates a client of the cluster, like [`ClusterArgs::client`]. All its transfers share the limit.
    pub fn client(&self, world: &World) -> Result<Client, Failure> {
        connect::open(world, &self.cluster.path()?, self.bandwidth.limit(self.cluster.settings()))
    }
}

/// Bytes per second, written as for rsync and rclone. `0` and `off` mean no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RateLimit(Option<NonZeroU64>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum InvalidRate {
    #[error("write bytes per second with K, M or G, such as 500K or 1.5MiB, or 0 for no limit")]
    Malformed,
    #[error("the lowest limit is 1KiB; 0 means no limit")]
    TooLow,
}

impl FromStr for RateLimit {
    type Err = InvalidRate;

    fn from_str(text: &str) -> Result<RateLimit, InvalidRate> {
        if text == "off" {
            return Ok(RateLimit(None));
        }
        let text = text.strip_suffix("/s").unwrap_or(text);
        let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
        let number: f64 = number.parse().map_err(|_| InvalidRate::Malformed)?;
        // `Mb` is left out, because it may mean bits.
        let unit: u32 = match unit.trim_start() {
            "B" => 1,
            "" | "k" | "K" | "Ki" | "KiB" => 1 << 10,
            "m" | "M" | "Mi" | "MiB" => 1 << 20,
            "g" | "G" | "Gi" | "GiB" => 1 << 30,
            "kB" | "KB" => 1_000,
            "MB" => 1_000_000,
            "GB" => 1_000_000_000,
            _ => return Err(InvalidRate::Malformed),
        };
        match number * f64::from(unit) {
            rate if rate > 0.0 && rate < RATE_MIN => Err(InvalidRate::TooLow),
            rate => Ok(RateLimit(NonZeroU64::new(rate as u64))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_written_as_for_rsync_and_rclone() {
        let rate = |text: &str| text.parse::<RateLimit>().map(|limit| limit.0.map_or(0, NonZeroU64::get));
        for (text, bytes) in
            [("500", 512_000), ("500k", 512_000), ("1.5M", 3 << 19), ("10 MiB/s", 10 << 20), ("2MB", 2_000_000)]
        {
            assert_eq!(rate(text), Ok(bytes), "{text}");
        }
        assert_eq!([rate("0"), rate("off"), rate("0.1B")], [Ok(0), Ok(0), Err(InvalidRate::TooLow)]);
        for wrong in ["", "fast", "-1M", "1e3", "1..2M", "10Mbit", "10Mb", "inf"] {
            assert_eq!(rate(wrong), Err(InvalidRate::Malformed), "{wrong}");
        }
    }
}
