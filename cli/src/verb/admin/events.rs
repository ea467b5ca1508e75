//! `events`: lists the cluster's event log, which records its decisions.

use super::nodes::mode::parse_storage_node;
use crate::command::connect::ClusterArgs;
use crate::view::json;
use crate::view::output::print;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::{DiskLabels, EventReport};
use dfs_client::{Client, ClientError, ErrorKind};
use dfs_core::wire::metadata::{Decision, Event, StorageNodeInfo};
use std::time::Duration;
use tokio::time::sleep;

/// How often `--follow` polls for new events.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  dfs-cli events
  dfs-cli events --node storage-2 --follow

Times are in UTC. The cluster keeps the last 10,000 events.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct EventsArgs {
    /// Number of events to list
    #[arg(long, value_name = "N", default_value_t = 50)]
    last: usize,
    /// List only the events about this storage node
    #[arg(long, value_parser = parse_storage_node)]
    node: Option<dfs_client::NodeChoice>,
    /// Keep listing new events
    #[arg(short, long)]
    follow: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl EventsArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.cluster.run(async |_, client| {
            let node = match &self.node {
                Some(node) => Some(client.admin().resolve(node).await?),
                None => None,
            };

            let mut known_nodes = Vec::new();
            let mut next_number = 0;
            let mut limit = self.last;
            loop {
                let batch = fetch_events(client, next_number, &mut known_nodes).await;
                let (mut events, labels) = match batch {
                    // Once events have arrived, `--follow` keeps polling through an outage.
                    Err(error) if next_number > 0 && error.kind() == ErrorKind::Unavailable => {
                        (Vec::new(), DiskLabels::default())
                    }
                    result => result?,
                };
                next_number = events.last().map_or(next_number, |(last, _)| last + 1);

                events.retain(|(_, event)| {
                    node.is_none_or(|node| event.decision.storage_node() == Some(node.id))
                });
                for (number, event) in &events[events.len().saturating_sub(limit)..] {
                    let line = if self.json {
                        json::line(&EventReport::new(*number, event, &labels))
                    } else {
                        dfs_client::report::event_line(*number, event, &labels)
                    };
                    print(line + "\n")?;
                }

                if !self.follow {
                    return Ok(());
                }
                // `--last` only limits the first batch.
                limit = usize::MAX;
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}

/// Fetches the events from number `first` onwards, and the labels for their disks.
///
/// `known_nodes` caches the list of storage nodes between calls.
async fn fetch_events(
    client: &Client,
    first: u64,
    known_nodes: &mut Vec<StorageNodeInfo>,
) -> Result<(Vec<(u64, Event)>, DiskLabels), ClientError> {
    let events = client.admin().events(first).await?;
    if events.iter().any(|(_, event)| has_unknown_disk(&event.decision, known_nodes)) {
        *known_nodes = client.admin().nodes().await?.storage;
    }

    let labels = DiskLabels::new(known_nodes.iter(), &events);
    Ok((events, labels))
}

/// Returns true if `decision` is about a storage node whose disk may be missing from `known_nodes`.
fn has_unknown_disk(decision: &Decision, known_nodes: &[StorageNodeInfo]) -> bool {
    let Some(id) = decision.storage_node() else { return false };

    // A node can restart with another disk.
    matches!(decision, Decision::StorageNodeStarted { .. })
        || !known_nodes.iter().any(|node| node.address.node == id && node.disk.is_some())
}

#[cfg(test)]
mod tests;
