//! `meta discard-unknown`: deletes the chunks of files that were lost in a metadata recovery.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::runtime::run_with_client;
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::types::unit::ByteCount;

const EXAMPLES: &str = "\
Example:
  dfs-cli meta discard-unknown

After `meta recover`, storage nodes keep the chunks of files that are missing from the recovered \
metadata, because a newer backup could bring these files back. `dfs-cli status` shows their size. \
This command deletes them permanently. Use it once you have checked the result of the recovery. \
Parity is kept for as long as a known file needs it.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DiscardArgs {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl DiscardArgs {
    /// Asks for confirmation, then deletes the chunks that the recovered metadata does not know.
    pub fn run(self) -> Result<(), Failure> {
        check_can_confirm(self.yes)?;

        run_with_client(
            |world| self.cluster.client(world),
            async |world, client| {
                let status = client.admin().status().await?;
                let replicas = count(status.unknown_chunks, "replica", "replicas");
                let amount = format!("{replicas} ({})", ByteCount(status.unknown_bytes));

                let question = format!(
                    "storage nodes found {amount} of files that were lost in a \
                     recovery\npermanently delete these and any others, so that no backup can \
                     bring the files back? [y/N] "
                );
                if !self.yes && !confirmed(world, question).await? {
                    return Err(Failure::new(FailureKind::Other, "nothing was deleted"));
                }

                // `status.history` changes with each metadata recovery. Passing it makes the
                // request fail if another recovery happened while the user was answering.
                client.admin().discard_unknown_chunks(status.history).await?;
                note(format_args!(
                    "discarded the unknown chunks; the storage nodes are deleting them ({amount} \
                     so far)"
                ));
                Ok(())
            },
        )
    }
}
