//! `meta discard-unknown`: deletes the chunks of files that were lost in a metadata recovery.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::advice;
use dfs_client::diagnosis::unrecovered_backups;
use dfs_client::failure::Failure;
use dfs_core::types::id::NodeName;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::DiscardRisks;

const EXAMPLES: &str = "\
Examples:
  dfs-cli meta discard-unknown
  dfs-cli meta discard-unknown --force

After `meta recover`, storage nodes keep the chunks of files that are missing from the recovered \
metadata, because a newer backup could bring these files back. `dfs-cli status` shows their size. \
This command deletes them permanently, together with the backups from before the recovery. Use it \
once you have checked the result of the recovery. Parity is kept for as long as a known file needs \
it.

The command refuses if a storage node has a backup with changes that were not recovered, or is \
offline and may have one. An offline node keeps its chunks and backups until you run the command \
again.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DiscardArgs {
    /// Also abandon the changes in backups that go beyond the recovery
    #[arg(long)]
    force: bool,
    /// Continue although offline storage nodes may have such a backup
    #[arg(long)]
    skip_offline: bool,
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

        self.cluster.run(async |world, client| {
            let status = client.admin().status().await?;
            let risks = client.admin().discard_risks(status.history).await?;
            self.check_risks(&risks)?;

            let replicas = count(status.unknown_chunks, "replica", "replicas");
            let amount = format!("{replicas} ({})", ByteCount(status.unknown_bytes));

            let question = format!(
                "storage nodes found {amount} of files that were lost in a \
                     recovery\npermanently delete these and any others, so that no backup can \
                     bring the files back? [y/N] "
            );
            if !self.yes && !confirmed(world, question).await? {
                return Err(Failure::other("nothing was deleted"));
            }

            // `status.history` changes with each metadata recovery. Passing it makes the
            // request fail if another recovery happened while the user was answering.
            client.admin().discard_unknown_chunks(status.history, risks).await?;
            note(format_args!(
                "discarded the unknown chunks; the storage nodes are deleting them ({amount} \
                     so far)"
            ));
            Ok(())
        })
    }

    /// Prints each risk that a flag accepts, and fails at the first one that none does.
    fn check_risks(&self, risks: &DiscardRisks) -> Result<(), Failure> {
        if !risks.backups.is_empty() {
            let message = unrecovered_backups(&risks.backups);
            if !self.force {
                return Err(Failure::refused(message).hint(advice!(
                    "get them with {}; --force destroys their files permanently",
                    "meta recover --from NODE:FILE --allow-older"
                )));
            }
            note(message);
        }

        if !risks.offline.is_empty() {
            let names: Vec<String> =
                risks.offline.iter().map(|node| NodeName::storage(*node).to_string()).collect();
            let message = format!(
                "cannot check {} for a newer backup, whose files this command would destroy",
                names.join(", ")
            );
            if !self.skip_offline {
                return Err(Failure::refused(message).hint(
                    "start the offline nodes, or remove those that are lost; to continue without \
                     them, add --skip-offline",
                ));
            }
            note(format_args!("{message}; run it again once they are back or removed"));
        }
        Ok(())
    }
}
