//! `leave`: removes this machine from its cluster.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::machine_options::MachineArgs;
use crate::command::runtime::run_interruptible;
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::{ShellCommand, advice};
use dfs_machine::directory::systemd_command;
use dfs_machine::disks::Removal;
use dfs_machine::leave::{Departure, LeftData, last_gateways, leave};

const EXAMPLES: &str = "\
Example:
  dfs-cli leave

Run it as root on the machine, while its service is running. It waits until all chunks have been \
copied elsewhere, removes the nodes, and revokes the machine's keys. No data is deleted. If the \
machine is no longer available, an administrator can run `dfs-cli nodes remove --host NAME`.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct LeaveArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Only forget the cluster; use this if it no longer exists, it has removed this machine, or
    /// this machine is a clone
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    machine: MachineArgs,
}

impl LeaveArgs {
    /// Moves all data off this machine and removes it from the cluster, after a confirmation.
    ///
    /// With `--force`, the machine only forgets the cluster, and no data moves.
    pub fn run(self) -> Result<(), Failure> {
        let directory = self.machine.open()?;
        let file = directory.read()?;
        check_can_confirm(self.yes)?;

        run_interruptible(async |world| {
            for gateway in last_gateways(&world, &directory, &file).await {
                note(advice!(
                    "warning: {gateway} will be removed with this machine, and no other gateway is \
                     running; S3 clients need one, so add another with {}",
                    "invite gateway"
                ));
            }

            let action = if self.force { "delete the keys of" } else { "move all data off" };
            if !self.yes
                && !confirmed(
                    &world,
                    format!("{action} {} and leave the cluster? [y/N] ", file.name),
                )
                .await?
            {
                return Err(Failure::other("this machine stays in the cluster"));
            }

            let departure = if self.force { Departure::Forced } else { Departure::Orderly };
            let remaining_data = leave(&world, &directory, file.clone(), departure).await?;
            let outcome = if self.force {
                "forgot the cluster without moving any data"
            } else {
                "has left the cluster"
            };
            let advice = systemd_command(directory.root(), "systemctl disable")
                .map_or_default(|command| format!("; disable it: {command}"));
            note(format_args!("{} {outcome}, and its service will exit{advice}", file.name));

            for LeftData { node, directory, removal } in remaining_data {
                let advice = advice!(
                    "; it had already left the cluster, so keep it until {} succeeds",
                    "fsck"
                );
                let advice = if removal == Some(Removal::Earlier) { advice } else { advice!("") };
                note(format_args!("{node}'s data is still in {}{advice}", directory.display()));
            }
            Ok(())
        })
        .map_err(|failure| {
            let drain = ShellCommand::dfs("drain").option("--host", file.name.to_string());
            super::explain_interruption(failure, drain)
        })
    }
}
