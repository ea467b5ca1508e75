//! What nodes report about themselves: their process, and the state of their actors (components that are restarted
//! after a failure).

use crate::view::moment::span_ms;
use crate::view::table::Table;
use dfs_client::report::{ProcessReport, ProcessesReport};
use dfs_client::{Client, ClusterNodes};
use dfs_core::id::NodeName;
use dfs_core::wire::metadata::{ActorInfo, NodeDescription};
use futures_util::StreamExt;
use std::net::SocketAddr;

/// Maximum number of nodes that are asked for their reports at the same time.
const REQUESTS_MAX: usize = 16;

/// What one node reports about itself, or why it did not respond.
#[derive(Clone, Debug)]
pub struct NodeReport {
    pub name: NodeName,
    pub address: SocketAddr,
    pub description: Result<NodeDescription, String>,
}

impl NodeReport {
    /// Returns the form for programs.
    pub fn process(&self) -> ProcessReport {
        ProcessReport::new(self.name, self.address, self.description.as_ref().map_err(String::as_str))
    }
}

/// Requests the report of one node, without retries.
pub async fn fetch(client: &Client, name: NodeName, address: SocketAddr) -> NodeReport {
    let description = client.admin().describe_node(address, name.role).await.map_err(|error| error.to_string());
    NodeReport { name, address, description }
}

/// Requests the reports of all nodes in a cluster. Returns metadata nodes first, then storage nodes.
pub async fn fetch_all(client: &Client, nodes: &ClusterNodes) -> Vec<NodeReport> {
    let metadata = nodes.metadata.iter().map(|node| (NodeName::metadata(node.address.node), node.address.address));
    let storage = nodes.storage.iter().map(|node| (NodeName::storage(node.address.node), node.address.address));
    let requests = metadata.chain(storage).map(|(name, address)| fetch(client, name, address));
    futures_util::stream::iter(requests).buffered(REQUESTS_MAX).collect().await
}

/// Formats a table with the actors (restartable components) of all nodes. A node that did not respond has one row with
/// the reason.
pub fn actors_table(nodes: &[NodeReport]) -> String {
    let mut table = Table::new(["NODE", "ACTOR", "STATE", ">RESTARTS", "LAST FAILURE"]);
    for node in nodes {
        match &node.description {
            Ok(description) => {
                for actor in &description.actors {
                    let failure = last_failure(actor).unwrap_or_else(|| "-".to_owned());
                    table.row([&node.name, &actor.name, &state(actor), &actor.restarts, &failure]);
                }
            }
            Err(cause) => table.row([&node.name, &"?", &"?", &"?", cause]),
        }
    }
    table.to_string()
}

pub fn state(actor: &ActorInfo) -> &'static str {
    if actor.running { "running" } else { "stopped" }
}

/// Describes when and why an actor (a restartable component of a node) last failed, such as `12.3 s ago: disk full`.
/// Returns `None` if it has not failed.
pub fn last_failure(actor: &ActorInfo) -> Option<String> {
    let failure = actor.last_failure.as_ref()?;
    Some(format!("{} ago: {}", span_ms(failure.ago_ms), failure.reason))
}

/// Returns the reports of these nodes in the form for programs.
pub fn processes(nodes: &[NodeReport]) -> ProcessesReport {
    ProcessesReport { nodes: nodes.iter().map(NodeReport::process).collect() }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::view::json::tests::value;
    use dfs_core::id::Role;
    use dfs_core::wire::metadata::{ActorFailure, NodeWork, ProcessUsage};

    /// Returns the report of a node with one actor that has been restarted.
    pub fn report(name: &str) -> NodeReport {
        let name: NodeName = name.parse().unwrap();
        let failure = ActorFailure { ago_ms: 61_000, reason: "disk full".to_owned() };
        let actor = ActorInfo { name: "RaftActor".to_owned(), running: true, restarts: 2, last_failure: Some(failure) };
        let description = NodeDescription {
            issuer: None,
            cluster: None,
            requests: Vec::new(),
            certificate_expires: dfs_core::time::WallTime(0),
            role: name.role,
            node: name.id,
            build: dfs_core::build::Build::default(),
            ready: true,
            votes: (name.role == Role::Metadata).then_some(true),
            fault: None,
            actor_restarts: 2,
            uptime_ms: 5_000,
            actors: vec![actor],
            process: Some(ProcessUsage { cpu_ms: 100, resident_bytes: 1 << 20, resident_peak_bytes: 2 << 20 }),
            work: NodeWork {
                received_bytes: 0,
                sent_bytes: 1000,
                syncs: 10,
                log_index: (name.role == Role::Metadata).then_some(7),
            },
            metrics: Some("127.0.0.1:7001".parse().unwrap()),
        };
        NodeReport { name, address: "127.0.0.1:7001".parse().unwrap(), description: Ok(description) }
    }

    /// Returns the report of a node that does not respond.
    pub fn no_report(name: &str) -> NodeReport {
        NodeReport { description: Err("no response".to_owned()), ..report(name) }
    }

    #[test]
    fn a_restart_is_shown_with_its_reason_and_silence_as_silence() {
        let nodes = [report("metadata-1"), no_report("storage-1")];
        let shown = actors_table(&nodes);
        let lines: Vec<&str> = shown.lines().collect();
        assert!(lines[1].ends_with("RaftActor  running         2  1 min 1 s ago: disk full"), "{shown}");
        assert!(lines[2].starts_with("storage-1   ?") && lines[2].ends_with("no response"), "{shown}");
        let silent = value(&nodes[1].process());
        assert!(silent["responding"] == false && silent["ready"].is_null() && silent["actors"].is_null(), "{silent}");
    }
}
