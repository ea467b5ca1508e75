//! `meta confirm`: accepts the recovered rights or locks, although withdrawals may be missing.

use crate::command::connect::ClusterArgs;
use crate::view::output::note;
use clap::{Args, ValueEnum};
use dfs_client::failure::Failure;
use dfs_core::model::WithdrawalKind;

const EXAMPLES: &str = "\
Examples:
  dfs-cli meta confirm rights
  dfs-cli meta confirm locks

A recovery gets later withdrawals and object locks back from the revocation list. If some did not \
fit in that list, `dfs-cli status` asks for this command. First repeat what was withdrawn or \
locked since the backup.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ConfirmArgs {
    /// What you have checked
    subject: Subject,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Subject {
    /// Serve users and gateways again, with the present grants, groups and access keys
    Rights,
    /// Allow the deletion of recovered versions that have no retention or legal hold
    Locks,
}

impl ConfirmArgs {
    pub fn run(self) -> Result<(), Failure> {
        let kind = match self.subject {
            Subject::Rights => WithdrawalKind::Rights,
            Subject::Locks => WithdrawalKind::Locks,
        };

        self.cluster.run(async |_, client| {
            if client.admin().confirm_recovery(kind).await? {
                note(format_args!("confirmed the recovered {kind}"));
            } else {
                note(format_args!("the {kind} need no confirmation"));
            }
            Ok(())
        })
    }
}
