//! `nodes`: shows the state of all nodes, or one node in detail.

pub mod mode;

use crate::command::connect::ClusterArgs;
use crate::command::runtime::run_with_client;
use crate::view::leaderless;
use crate::view::output::show;
use crate::view::table::Table;
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::report::words::{ago, or_unknown};
use dfs_client::report::{NodeDetail, NodesReport, words};
use dfs_client::{ClusterNodes, Leaderless, MemberDescriptions};
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{Health, MetadataNodeInfo, StorageNodeInfo};
use std::collections::{BTreeMap, BTreeSet};

const EXAMPLES: &str = "\
Examples:
  dfs-cli nodes
  dfs-cli nodes storage-2
  dfs-cli nodes remove storage-4
  dfs-cli nodes --json | jq '.storage[] | select(.state != \"alive\")'

Without a metadata leader, the command shows which metadata nodes respond, and exits with code 5.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub struct NodesArgs {
    #[command(subcommand)]
    verb: Option<NodesVerb>,
    /// Node to show in detail, such as storage-2 or h4:/mnt/disk1
    node: Option<dfs_client::NodeChoice>,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Subcommand)]
enum NodesVerb {
    /// Remove a dead or drained storage node from the cluster
    Remove(mode::RemoveArgs),
    /// Return a storage node to service after removal, draining or maintenance
    Activate(mode::ActivateArgs),
}

impl NodesArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Some(NodesVerb::Remove(arguments)) => arguments.run(),
            Some(NodesVerb::Activate(arguments)) => arguments.run(),
            None => self.show(),
        }
    }

    /// Prints all nodes, or the chosen node in detail.
    ///
    /// Without a leader, prints which metadata nodes respond, and fails.
    fn show(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.status_client(world),
            async |_, client| {
                let nodes = match client.admin().nodes().await {
                    Ok(nodes) => nodes,
                    Err(error) => {
                        let show_responders = |state: &Leaderless| {
                            show(self.json, || state.report(), || leaderless::table(state))
                        };
                        return Err(leaderless::explain(client, error, show_responders).await);
                    }
                };

                if let Some(choice) = &self.node {
                    let detail =
                        NodeDetail::fetch(client, &nodes, client.admin().resolve(choice).await?)
                            .await?;
                    return show(
                        self.json,
                        || detail.report(),
                        || crate::view::table::labelled(detail.lines()),
                    );
                }

                let members = client.admin().describe_members(&nodes.metadata).await;
                // The JSON contains only the leader's view.
                let unresponsive = if self.json {
                    BTreeSet::new()
                } else {
                    client.admin().unresponsive_nodes(&nodes.storage).await
                };
                show(
                    self.json,
                    || NodesReport::new(&nodes, &members),
                    || tables(&nodes, &members, &unresponsive),
                )
            },
        )
    }
}

/// Formats the overview of all nodes. The table of gateways is left out if there are none.
fn tables(
    nodes: &ClusterNodes,
    members: &MemberDescriptions,
    unresponsive: &BTreeSet<NodeId>,
) -> String {
    let mut by_host: Vec<&StorageNodeInfo> = nodes.storage.iter().collect();
    by_host.sort_by(|one, other| one.location.names().cmp(&other.location.names()));

    let metadata = metadata_table(nodes);
    let storage = storage_table(&by_host, unresponsive);
    let gateways = if nodes.gateways.is_empty() {
        String::new()
    } else {
        format!("{}\n", gateway_table(nodes))
    };
    format!("{metadata}\n{storage}\n{gateways}{}{}", hosts(&by_host), versions(nodes, members))
}

/// Builds the table of metadata nodes, with each node's last replicated log index (`matched`) and
/// the time since the leader heard from it.
fn metadata_table(nodes: &ClusterNodes) -> Table<7> {
    let mut table =
        Table::new(["METADATA", "ADDRESS", "ROLE", ">TERM", ">LOG INDEX", "LAST CONTACT", "HOST"]);
    for node in &nodes.metadata {
        let MetadataNodeInfo { address, leads, term, matched, silent_ms, .. } = node;
        let role = words::member_role(node);
        let contact = if *leads { "-".to_owned() } else { ago(*silent_ms) };

        table.row([
            &NodeName::metadata(address.node),
            &address.address,
            &role,
            term,
            &or_unknown(*matched),
            &contact,
            &node.host.as_deref().unwrap_or("-"),
        ]);
    }
    table
}

fn storage_table(nodes: &[&StorageNodeInfo], unresponsive: &BTreeSet<NodeId>) -> Table<9> {
    let mut table = Table::new([
        "STORAGE", "ADDRESS", "STATE", ">STARTS", ">USED", ">FREE", ">PENDING", "CLASS", "LOCATION",
    ]);
    for node in nodes {
        table.row([
            &NodeName::storage(node.address.node),
            &node.address.address,
            &words::probed_state(node, unresponsive),
            &node.incarnation,
            &or_unknown(node.load.map(|load| ByteCount(load.chunk_bytes))),
            &or_unknown(node.load.map(|load| ByteCount(load.available_bytes))),
            &or_unknown(node.load.map(|load| load.pending_copies)),
            &node.class,
            &words::place(node),
        ]);
    }
    table
}

fn gateway_table(nodes: &ClusterNodes) -> Table<4> {
    let mut table = Table::new(["GATEWAY", "ADDRESS", "STATE", "HOST"]);
    for node in &nodes.gateways {
        table.row([
            &format_args!("gateway-{}", node.address.node),
            &node.address.address,
            &words::gateway_state(node),
            &node.host,
        ]);
    }
    table
}

/// Formats a table with the totals of each host. `nodes` must be sorted by location.
///
/// The result is empty unless there are several hosts, and at least one has several disks.
fn hosts(nodes: &[&StorageNodeInfo]) -> String {
    // Group the storage nodes by host. Each storage node serves one disk.
    let hosts: Vec<_> = nodes.chunk_by(|one, other| one.location == other.location).collect();
    let mut table = Table::new(["HOST", "DISKS ALIVE", ">USED", ">FREE"]);
    for disks in &hosts {
        let live_disks = || disks.iter().filter(|disk| disk.health == Health::Alive);
        let sum = |bytes: fn(StorageLoad) -> u64| {
            ByteCount(live_disks().filter_map(|disk| disk.load).map(bytes).sum())
        };
        let state = format!("{} of {}", live_disks().count(), disks.len());
        table.row([
            &disks[0].location,
            &state,
            &sum(|load| load.chunk_bytes),
            &sum(|load| load.available_bytes),
        ]);
    }

    let is_informative = hosts.len() > 1 && hosts.len() < nodes.len();
    if is_informative { format!("{table}\n") } else { String::new() }
}

/// Formats a table of the versions that the nodes run. It has one row, except during an upgrade.
fn versions(nodes: &ClusterNodes, members: &MemberDescriptions) -> String {
    let metadata = nodes.metadata.iter().map(|node| node.address.node);
    let metadata = metadata
        .map(|node| (members.get(&node).map(|member| member.build), NodeName::metadata(node)));
    let storage =
        nodes.storage.iter().map(|node| (Some(node.build), NodeName::storage(node.address.node)));

    let mut builds = BTreeMap::<_, Vec<NodeName>>::new();
    for (build, name) in metadata.chain(storage) {
        builds.entry(build).or_default().push(name);
    }

    let mut table = Table::new(["VERSION", "NODES"]);
    for (build, names) in builds.iter().rev() {
        let names = if builds.len() == 1 { "all".to_owned() } else { words::names(names) };
        table.row([&or_unknown(*build), &names]);
    }
    table.to_string()
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::sample::*;

    /// Values that a node has not reported appear as `?`. Here, storage-2 has sent no heartbeat.
    #[test]
    fn what_is_not_known_is_shown_so() {
        let load = StorageLoad {
            capacity_bytes: 2 << 30,
            available_bytes: 1 << 30,
            chunk_bytes: 5 << 20,
            chunk_count: 7,
            pending_copies: 3,
            refuses_chunks: true,
            ..StorageLoad::default()
        };
        let read_only_node = StorageNodeInfo {
            health: Health::Alive,
            silent_ms: Some(1200),
            load: Some(load),
            ..storage_node(3)
        };
        // Node 1 is the leader, and last heard from node 2 1,200 ms ago.
        let metadata = vec![
            metadata_node(1, RaftRole::Leader, None),
            metadata_node(2, RaftRole::Follower, Some(1200)),
        ];
        let nodes = ClusterNodes {
            gateways: Default::default(),
            metadata,
            storage: vec![storage_node(2), read_only_node],
        };

        assert_eq!(
            tables(&nodes, &MemberDescriptions::new(), &BTreeSet::new()),
            "METADATA    ADDRESS         ROLE      TERM  LOG INDEX  LAST CONTACT  HOST\n\
             metadata-1  127.0.0.1:7102  leader       1          ?  -             -\n\
             metadata-2  127.0.0.1:7102  follower     1          ?  1.2 s ago     -\n\n\
             STORAGE    ADDRESS         STATE             STARTS   USED   FREE  PENDING  CLASS  LOCATION\n\
             storage-2  127.0.0.1:7102  unknown                4      ?      ?        ?  ssd\n\
             storage-3  127.0.0.1:7102  alive, read-only       4  5 MiB  1 GiB        3  ssd\n\n\
             VERSION           NODES\n\
             1.2.3+8d6aba2c31  storage-2, storage-3\n\
             ?                 metadata-1, metadata-2\n"
        );
    }
}
