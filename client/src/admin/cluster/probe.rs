//! Finds storage nodes that have crashed too recently for the leader to know.

use super::Admin;
use dfs_core::types::id::{NodeId, Role};
use dfs_core::wire::metadata::{Health, StorageNodeInfo};
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The maximum number of nodes that one command probes.
const PROBES_MAX: usize = 32;

impl Admin<'_> {
    /// Returns the nodes that the leader considers alive, but that do not respond to this client.
    ///
    /// Takes at most a second. In a long list, probes only the nodes with the oldest heartbeats.
    pub async fn unresponsive_nodes(self, nodes: &[StorageNodeInfo]) -> BTreeSet<NodeId> {
        let mut live_nodes: Vec<_> =
            nodes.iter().filter(|node| node.health == Health::Alive).collect();
        live_nodes.sort_by_key(|node| Reverse(node.silent_ms));

        let mut probes = Vec::new();
        for node in live_nodes.into_iter().take(PROBES_MAX) {
            probes.push(async move {
                // Try twice, because a slow handshake can use up the first attempt.
                let describe = || self.describe_node(node.address.address, Role::Storage);
                let is_silent = describe().await.is_err() && describe().await.is_err();
                is_silent.then_some(node.address.node)
            });
        }
        join_all(probes).await.into_iter().flatten().collect()
    }
}
