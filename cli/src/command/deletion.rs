//! Lists the data that a new setting would delete, and asks first.
//!
//! The list and the question go to standard error, so they never mix with `--json`. A change that
//! deletes nothing needs neither a terminal nor `--yes`.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::operation::PlannedChange;
use dfs_client::{Deletion, World};

// The option of each command whose setting can delete data.
#[derive(Args, Debug)]
pub struct DeletionArgs {
    /// Do not ask for confirmation if the change deletes data
    #[arg(short, long)]
    yes: bool,
}

impl DeletionArgs {
    /// Makes a change once its deletions are confirmed, and reports it.
    pub async fn apply(&self, world: &World, plan: PlannedChange<'_>) -> Result<(), Failure> {
        self.confirm(world, &plan.deletions).await?;
        plan.apply().await?.into_iter().for_each(note);
        Ok(())
    }

    /// Prints `deletions`, and fails unless there are none or the user accepts them.
    pub async fn confirm(&self, world: &World, deletions: &[Deletion]) -> Result<(), Failure> {
        print_deletions(deletions);
        if deletions.is_empty() || self.yes {
            return Ok(());
        }

        check_can_confirm(self.yes).map_err(|failure| {
            failure
                .hint("nothing was changed; use --yes only if you no longer need the listed data")
        })?;
        confirmed(world, "permanently delete this data? [y/N] ".to_owned())
            .await?
            .ok_or_else(|| Failure::other("nothing was changed"))
    }
}

/// Lists the data that a change would delete, on standard error.
pub fn print_deletions(deletions: &[Deletion]) {
    deletions.iter().flat_map(Deletion::lines).for_each(note);
}
