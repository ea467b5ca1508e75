//! `set-address`: changes the address of this machine, or where it looks for the metadata nodes.

use crate::command::machine_options::MachineArgs;
use crate::command::own_client_file::default_path;
use crate::command::runtime::run_interruptible;
use crate::view::output::note;
use clap::Args;
use dfs_client::ShellCommand;
use dfs_client::failure::Failure;
use dfs_core::types::id::Role;
use dfs_machine::address::AddressChange;
use dfs_transport::address::HostAddress;
use std::net::IpAddr;

const EXAMPLES: &str = "\
Examples:
  dfs-cli set-address 10.0.0.14                    this machine has a new address
  dfs-cli set-address --metadata 10.0.0.11:7001    all known metadata nodes have moved

Run it as root on the machine. The service restarts its nodes, which report the new address to \
the cluster. No data is moved.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct SetAddressArgs {
    /// Address that others use to reach this machine
    #[arg(value_name = "IP", required_unless_present = "metadata")]
    address: Option<IpAddr>,
    /// Accept an address that is not on any local interface, for use behind NAT
    #[arg(long, requires = "address")]
    nat: bool,
    /// Addresses of metadata nodes, with their ports
    #[arg(long, value_name = "ADDRESS,…", value_delimiter = ',')]
    metadata: Vec<HostAddress>,
    #[command(flatten)]
    machine: MachineArgs,
}

impl SetAddressArgs {
    /// Saves a new address for this machine or for the metadata nodes, and prints the next steps.
    pub fn run(self) -> Result<(), Failure> {
        let directory = self.machine.open()?;
        let client_file = default_path().ok();
        let change =
            AddressChange { own: self.address, is_translated: self.nat, metadata: self.metadata };
        let (file, updated_client_file) = run_interruptible(async |world| {
            change.run(&world, &directory, client_file.as_deref()).await
        })?;

        let suffix =
            if updated_client_file { " these addresses, as does your client file" } else { "" };
        note(format_args!("{} now has{suffix}:", file.name));
        super::report(&directory, &file)?;

        // If this machine's address changed, other machines may no longer find its metadata node.
        if change.own.is_some() {
            for node in file.nodes_of(Role::Metadata) {
                let address = file.address_of(node);
                note(format_args!(
                    "if no other metadata node has kept its address, run this on the other \
                     machines: {}",
                    ShellCommand::dfs("set-address").option("--metadata", address.to_string())
                ));
            }
        }
        Ok(())
    }
}
