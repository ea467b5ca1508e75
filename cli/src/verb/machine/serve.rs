//! `serve`: the service of a machine.

use crate::command::machine_options::MachineArgs;
use crate::command::runtime;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_machine::interrupt::Interrupt;
use dfs_machine::node::background::report_repeats;
use dfs_machine::serve::{prepare, serve};
use dfs_nodes::logging;
use dfs_nodes::settings::{LogFilter, LogFormat};
use std::sync::Arc;

const EXAMPLES: &str = "\
Examples:
  systemctl enable --now dfs
  dfs-cli serve --dir /srv/dfs

It runs what `dfs-cli init` or `dfs-cli join` has set up: one process for each disk, and for a metadata node, a gateway and each mirror. A disk that fails, hangs or is not mounted stops only its own. All log to standard error.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ServeArgs {
    /// End the service when the parent process with this id ends
    #[arg(long, value_name = "PID", hide = true)]
    end_with_parent: Option<i32>,
    /// Run only the mirror of the directory with this id, as the service does
    #[arg(long, value_name = "INODE", hide = true)]
    mirror: Option<u64>,
    #[command(flatten)]
    machine: MachineArgs,
}

impl ServeArgs {
    pub fn run(self) -> Result<(), Failure> {
        let directory = self.machine.open()?;
        let file = prepare(&directory)?;
        self.end_with_parent.map(dfs_machine::node::end_with).transpose()?;
        if let Some(root) = self.mirror {
            // The service has started this process as `/proc/self/exe`, so `ps` would call it `exe`.
            let _ = rustix::thread::set_name(c"dfs-cli");
            runtime::avoid_huge_pages();
            return runtime::run(async |world| {
                let repeats = logging::start(format!("mirror-{root}"), &LogFilter::default(), LogFormat::Text, None)?;
                let _reporting = report_repeats(&world.scope, repeats);
                let mut interrupt = Interrupt::listen()?;
                tokio::select! {
                    ended = dfs_machine::mirror::run(&world, &directory, dfs_client::InodeId(root)) => ended,
                    () = interrupt.received() => Ok(()),
                }
            });
        }
        runtime::run(async |world| {
            let repeats = logging::start("service", &LogFilter::default(), LogFormat::Text, None)?;
            let _reporting = report_repeats(&world.scope, repeats);
            let mut interrupt = Interrupt::listen()?;
            serve(&world, &directory, file, Arc::default(), async || interrupt.received().await).await
        })
    }
}
