//! `rebalance`: follows the automatic rebalancing until it stops.

use crate::command::connect::ClusterArgs;
use crate::view::output::{note, print};
use crate::view::table::{Table, count};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::words;
use dfs_client::{Client, advice};
use dfs_core::model::BalanceState;
use dfs_core::types::id::NodeName;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::CountMethod;
use std::time::Duration;
use tokio::time::sleep;

/// Time before each poll. It is long enough for the leader to notice a new node.
const INTERVAL: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  dfs-cli rebalance
  dfs-cli settings set rebalance_mib_per_s=200      move faster, per disk; 0 stops

The cluster rebalances automatically, whether or not you run this command.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RebalanceArgs {
    /// Only show how full the nodes are
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl RebalanceArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.cluster.run(async |_, client| {
            if !self.no_wait {
                follow(client).await?;
            }

            let mut table = Table::new(["NODE", "LOCATION", "STATE", ">USED", ">FULL"]);
            for node in client.admin().nodes().await?.storage {
                let Some(load) = node.load else { continue };
                let name = NodeName::storage(node.address.node);
                let state = words::storage_state(&node);
                table.row([
                    &name,
                    &words::place(&node),
                    &state,
                    &ByteCount(load.chunk_bytes),
                    &words::fill(&load),
                ]);
            }
            print(table)
        })
    }
}

/// Prints the progress until the cluster is balanced.
///
/// Fails if rebalancing is off, or if some chunks remain misplaced: their replicas needlessly share
/// a host, rack or zone.
async fn follow(client: &Client) -> Result<(), Failure> {
    let mut last_balance = None;

    loop {
        sleep(INTERVAL).await;
        let repair = client.admin().status().await?.repair;
        let balance = repair.balance;
        if balance.state == BalanceState::Off {
            return Err(Failure::refused("rebalancing is off")
                .hint(advice!("run {}", "settings set rebalance_mib_per_s=32")));
        }

        if last_balance != Some(balance) {
            last_balance = Some(balance);
            note(words::balance_progress(&repair));
        }

        if balance.state == BalanceState::Balanced {
            let assessment =
                client.admin().assess_copies(None, CountMethod::Quick, |_, _| {}).await?;
            return match assessment.totals.misplaced {
                0 => Ok(()),
                chunks => Err(Failure::new(
                    FailureKind::Incomplete,
                    format_args!(
                        "{} misplaced and cannot move now",
                        count(chunks, "chunk is", "chunks are")
                    ),
                )
                .hint(advice!(
                    "{} lists the files, and {} the reasons",
                    "fsck",
                    "why FILE"
                ))),
            };
        }
    }
}
