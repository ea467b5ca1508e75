//! The options of the commands that work on this machine.

use crate::command::build;
use clap::Args;
use dfs_client::advice;
use dfs_client::failure::{CHECK_CLUSTER, Failure, FailureKind};
use dfs_core::types::unit::ByteCount;
use dfs_machine::directory::{DEFAULT, FILE, MachineDirectory, is_service_stopped, start_command};
use dfs_machine::enrolment::{HostOptions, Waivers, domain_name};
use std::net::IpAddr;
use std::path::PathBuf;

/// The option with which commands select the directory of the machine.
#[derive(Args, Clone, Debug, Default)]
pub struct MachineArgs {
    /// Directory for this machine's settings and keys [default: $DFS_MACHINE, or /var/lib/dfs]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

impl MachineArgs {
    /// Returns the absolute path of the machine's directory.
    pub fn path(&self) -> PathBuf {
        let variable =
            || std::env::var_os("DFS_MACHINE").filter(|value| !value.is_empty()).map(PathBuf::from);
        let path = self.dir.clone().or_else(variable).unwrap_or_else(|| DEFAULT.into());
        std::path::absolute(&path).unwrap_or(path)
    }

    /// Returns true if the machine joined a cluster, and this user can access its directory.
    pub fn has_joined(&self) -> bool {
        self.path().join(FILE).exists()
    }

    /// Explains how to get a client file, unless this machine is known to be in no cluster.
    pub fn missing_client_file(&self) -> Option<Failure> {
        let message = match self.path().join(FILE).try_exists() {
            Ok(true) => "this machine is in a cluster, but you have no client file for it",
            Ok(false) => return None,
            // Only root and the service can look into the machine's directory.
            Err(_) => "you have no client file for any cluster",
        };

        Some(Failure::not_found(message).hint(advice!(
            "run {} (or `invite user NAME`) where {} was run, then {} here; or pass a client file \
             with --cluster",
            "invite admin NAME",
            "init",
            "join INVITATION"
        )))
    }

    /// Advises starting this machine's service, if it is stopped and the cluster is unavailable.
    pub fn with_service_hint(&self, failure: Failure) -> Failure {
        let path = self.path();
        if failure.kind != FailureKind::Unavailable || !is_service_stopped(&path) {
            return failure;
        }

        let hint = advice!(
            "this machine's service is not running: start it with {}",
            start_command(&path)
        );
        if failure.hint == Some(CHECK_CLUSTER.into()) {
            failure.hint(hint)
        } else {
            failure.add_hint(hint)
        }
    }

    /// Opens the existing directory with this machine's settings and keys.
    pub fn open(&self) -> Result<MachineDirectory, Failure> {
        MachineDirectory::open(self.path(), build::program())
    }

    /// Creates the directory for this machine's settings and keys.
    pub fn create(&self) -> Result<MachineDirectory, Failure> {
        MachineDirectory::create(self.path(), build::program())
    }
}

/// The options that describe a machine when it first joins.
#[derive(Args, Clone, Debug)]
pub struct HostArgs {
    /// Address that others use to reach this machine [default: its address on the route to the
    /// cluster]
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// UDP port for a metadata node; disks use the following ports, one each [default: 7001]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..65_000))]
    port: Option<u16>,
    /// Name of this machine in the cluster [default: its host name]
    #[arg(long, value_name = "NAME", value_parser = domain_name)]
    name: Option<String>,
    /// Zone of this machine, such as a room or a site; copies are spread over zones first
    #[arg(long, value_name = "NAME", value_parser = domain_name)]
    zone: Option<String>,
    /// Rack of this machine within its zone
    #[arg(long, value_name = "NAME", value_parser = domain_name)]
    rack: Option<String>,
    /// Space to keep free on each disk [default: 1GiB or 5%, whichever is larger]
    #[arg(long, value_name = "SIZE")]
    reserve_bytes: Option<ByteCount>,
}

impl From<HostArgs> for HostOptions {
    fn from(HostArgs { address, port, name, zone, rack, reserve_bytes }: HostArgs) -> HostOptions {
        HostOptions { address, port, name, zone, rack, reserve_bytes }
    }
}

/// The option of all commands that take a new disk.
#[derive(Args, Clone, Copy, Debug)]
pub struct DiskArgs {
    /// For trials: allow several directories on one disk, a disk that is not mounted, or an
    /// encrypted disk that also holds keys
    #[arg(long)]
    pub same_disk: bool,
}

/// The options that skip checks of the nodes that a machine adds to a running cluster.
#[derive(Args, Clone, Copy, Debug)]
pub struct CheckArgs {
    #[command(flatten)]
    pub disks: DiskArgs,
    /// Continue even if the metadata leader cannot reach the new ports
    #[arg(long)]
    no_port_check: bool,
}

impl From<CheckArgs> for Waivers {
    fn from(arguments: CheckArgs) -> Waivers {
        Waivers { same_disk: arguments.disks.same_disk, closed_ports: arguments.no_port_check }
    }
}
