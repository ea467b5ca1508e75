//! `console`: turns the web console of this machine's gateway on or off.

use crate::command::machine_options::MachineArgs;
use crate::command::runtime::run_interruptible;
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::Failure;
use std::net::SocketAddr;

pub const DEFAULT_ADDRESS: &str = "127.0.0.1:9001";

const EXAMPLES: &str = "\
Examples:
  dfs-cli console 0.0.0.0:9001
  dfs-cli console --off

Run it as root on a machine with a gateway. The service restarts the gateway, whose certificate for \
HTTPS the console uses too. Then get a password with `dfs-cli users password`. See \
docs/using/console.md.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ConsoleArgs {
    /// TCP address to listen on
    #[arg(default_value = DEFAULT_ADDRESS)]
    address: SocketAddr,
    /// Stop serving the console
    #[arg(long, conflicts_with = "address")]
    off: bool,
    #[command(flatten)]
    machine: MachineArgs,
}

impl ConsoleArgs {
    pub fn run(self) -> Result<(), Failure> {
        let directory = self.machine.open()?;
        let address = (!self.off).then_some(self.address);
        let file = run_interruptible(async |_| {
            dfs_machine::console::set_address(&directory, address).await
        })?;

        note(format_args!("{} now has:", file.name));
        super::report(&directory, &file)
    }
}
