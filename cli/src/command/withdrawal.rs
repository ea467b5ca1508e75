//! Names the journals that outlast a command which has withdrawn a right.
//!
//! Storage nodes accept a journal's records until the leader has closed it on one of them. The
//! leader waits for that before it replies, but not for ever.

use super::connect::ClusterArgs;
use crate::view::output::note;
use dfs_client::diagnosis::Diagnosis;
use dfs_client::failure::Failure;
use dfs_client::{Client, advice};
use dfs_core::limit::WITHDRAWAL_WAIT_MAX;
use dfs_core::wire::problem::ProblemKind;
use dfs_transport::world::World;
use tokio::time::Instant;

const RISK: &str = "a mount that has lost its right may still add synced writes to an open file";

impl ClusterArgs {
    /// Like [`ClusterArgs::run`], for a command that can withdraw rights.
    pub fn run_withdrawal(
        &self,
        command: impl AsyncFnOnce(&World, &Client) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.run(async |world, client| withdrawing(client, Box::pin(command(world, client))).await)
    }
}

/// Runs `work`, and warns if the leader has given up waiting for a journal meanwhile.
pub async fn withdrawing(
    client: &Client,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let start = Instant::now();
    work.await?;
    if start.elapsed() < WITHDRAWAL_WAIT_MAX {
        return Ok(());
    }

    let Ok(summary) = Box::pin(client.admin().status()).await else {
        let check = advice!("an administrator sees the journals that wait with {}", "status");
        note(format_args!("warning: if this took so long because of a journal, {RISK}; {check}"));
        return Ok(());
    };
    for problem in Diagnosis::of(&summary).problems {
        if problem.cause.kind() == ProblemKind::JournalsWaiting {
            note(format_args!("warning: {RISK}; {}; {}", problem.message, problem.advice));
        }
    }
    Ok(())
}
