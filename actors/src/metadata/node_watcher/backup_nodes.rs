//! Chooses the storage nodes that keep backups of the metadata.

use dfs_core::id::NodeId;
use dfs_core::limit::BACKUP_NODES;
use dfs_core::location::{self, Domains};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A backup node is replaced after this long without a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);
/// How long the choice of backup nodes is cached. It must expire, because nodes can go offline.
const CHOICE_KEPT: Duration = Duration::from_secs(1);

/// Tracks the candidates for keeping backups, and the chosen nodes. Clones share the data.
#[derive(Clone, Debug, Default)]
pub struct BackupNodes(Arc<Mutex<BackupChoice>>);

#[derive(Debug, Default)]
struct BackupChoice {
    nodes: BTreeMap<NodeId, BackupCandidate>,
    chosen: Vec<NodeId>,
    chosen_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct BackupCandidate {
    last_heartbeat: Instant,
    has_space: bool,
    domains: Domains,
}

impl BackupChoice {
    /// Drops the silent candidates, and chooses the backup nodes from the rest.
    fn refresh(&mut self, now: Instant) {
        self.nodes.retain(|_, node| now.duration_since(node.last_heartbeat) < SILENCE_MAX);

        // Use full nodes only if too few nodes have free space.
        let mut chosen = Vec::new();
        let mut used_domains = Vec::new();
        for has_space in [true, false] {
            let nodes = self.nodes.iter().filter(|(_, node)| node.has_space == has_space);
            let nodes = nodes.map(|(id, node)| (*id, node.domains)).collect();
            chosen.extend(location::spread(nodes, BACKUP_NODES - chosen.len(), &mut used_domains));
        }

        self.chosen = chosen;
        self.chosen_at = Some(now);
    }
}

impl BackupNodes {
    /// Records a storage node's heartbeat, and returns true if the node should keep backups.
    ///
    /// `has_space` is true if the node accepts chunks. The choice prefers nodes with free space,
    /// and then different failure domains. Ties go to the lowest id, so that the choice rarely
    /// changes.
    pub fn choose(&self, node: NodeId, domains: Domains, has_space: bool) -> bool {
        let now = Instant::now();
        let mut choice = self.0.lock();
        let previous =
            choice.nodes.insert(node, BackupCandidate { last_heartbeat: now, has_space, domains });

        let has_changed = previous
            .is_none_or(|previous| (previous.has_space, previous.domains) != (has_space, domains));
        let is_stale =
            choice.chosen_at.is_none_or(|chosen_at| now.duration_since(chosen_at) >= CHOICE_KEPT);
        if has_changed || is_stale {
            choice.refresh(now);
        }

        choice.chosen.contains(&node)
    }

    /// Returns true if this node was chosen to keep backups.
    #[must_use]
    pub fn is_chosen(&self, node: NodeId) -> bool {
        self.0.lock().chosen.contains(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backups_are_spread_over_zones_and_then_hosts() {
        let nodes = BackupNodes::default();
        // The (zone, host) of nodes 1 to 6.
        let places = [(1, 1), (1, 1), (1, 2), (2, 3), (2, 3), (2, 4)];
        // Sends a heartbeat from each node, and returns the nodes that are told to keep backups.
        // Each zone has a single rack.
        let round = || -> Vec<u64> {
            let keeps = |(node, (zone, host))| {
                let has_space = true;
                nodes.choose(NodeId(node), Domains([zone, zone, host]), has_space).then_some(node)
            };
            (1..).zip(places).filter_map(keeps).collect()
        };

        // The first round only introduces the nodes. The choice then covers both zones and three
        // hosts.
        round();
        assert_eq!(round(), [1, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn others_take_over_from_nodes_that_are_silent_or_full() {
        let nodes = BackupNodes::default();
        // Sends heartbeats from nodes 1 to 5, except `silent_node`, and returns the nodes chosen to
        // keep backups.
        let chosen = |has_space: fn(u64) -> bool, silent_node: u64| -> Vec<u64> {
            let live_nodes = || (1..=5).filter(|node| *node != silent_node);
            // Send two rounds of heartbeats, so that the second choice considers all nodes.
            for node in live_nodes() {
                nodes.choose(NodeId(node), Domains::default(), has_space(node));
            }
            live_nodes()
                .filter(|node| nodes.choose(NodeId(*node), Domains::default(), has_space(*node)))
                .collect()
        };

        let none_silent = 0;
        assert_eq!(chosen(|_| true, none_silent), [1, 2, 3]);
        // Node 4 replaces node 2, which is full.
        assert_eq!(chosen(|node| node != 2, none_silent), [1, 3, 4]);
        assert_eq!(
            chosen(|_| false, none_silent),
            [1, 2, 3],
            "the metadata changes even if all disks are full"
        );

        tokio::time::advance(SILENCE_MAX).await;
        let silent_node = 1;
        assert_eq!(chosen(|_| true, silent_node), [2, 3, 4]);
    }
}
