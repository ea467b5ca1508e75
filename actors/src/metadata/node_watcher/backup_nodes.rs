//! Chooses the storage nodes that keep backups of the metadata.

use dfs_core::id::NodeId;
use dfs_core::limit::BACKUP_NODES;
use dfs_core::location::{self, Domains};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time without a heartbeat after which another storage node keeps backups.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);
/// Time after which the choice is made again although no node has reported a change. Nodes may have fallen silent.
const CHOICE_KEPT: Duration = Duration::from_secs(1);

/// The storage nodes that have sent heartbeats, and those of them that keep backups. Clones share the same data.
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

impl BackupNodes {
    /// Records a heartbeat of a storage node, and returns true if this node should keep backups. `has_space` is true if
    /// the node accepts chunks. Nodes with room are preferred, then those in other failure domains, then those with the
    /// lowest ids, so that the choice seldom changes.
    pub fn choose(&self, node: NodeId, domains: Domains, has_space: bool) -> bool {
        let now = Instant::now();
        let mut choice = self.0.lock();
        let known = choice.nodes.insert(node, BackupCandidate { last_heartbeat: now, has_space, domains });
        let has_changed = known.is_none_or(|known| (known.has_space, known.domains) != (has_space, domains));
        if has_changed || choice.chosen_at.is_none_or(|at| now.duration_since(at) >= CHOICE_KEPT) {
            choice.nodes.retain(|_, node| now.duration_since(node.last_heartbeat) < SILENCE_MAX);
            let (mut chosen, mut taken) = (Vec::new(), Vec::new());
            for has_space in [true, false] {
                let nodes = choice.nodes.iter().filter(|(_, node)| node.has_space == has_space);
                let nodes = nodes.map(|(id, node)| (*id, node.domains)).collect();
                chosen.extend(location::spread(nodes, BACKUP_NODES - chosen.len(), &mut taken));
            }
            (choice.chosen, choice.chosen_at) = (chosen, Some(now));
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
        let places = [(1, 1), (1, 1), (1, 2), (2, 3), (2, 3), (2, 4)];
        let round = || -> Vec<u64> {
            let keeps =
                |(node, (zone, host))| nodes.choose(NodeId(node), Domains([zone, zone, host]), true).then_some(node);
            (1..).zip(places).filter_map(keeps).collect()
        };
        round();
        assert_eq!(round(), [1, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn others_take_over_from_nodes_that_are_silent_or_full() {
        let nodes = BackupNodes::default();
        let chosen = |has_space: fn(u64) -> bool, silent: u64| -> Vec<u64> {
            let beating = || (1..=5).filter(|node| *node != silent);
            // The second round knows all nodes of the first.
            for node in beating() {
                nodes.choose(NodeId(node), Domains::default(), has_space(node));
            }
            beating().filter(|node| nodes.choose(NodeId(*node), Domains::default(), has_space(*node))).collect()
        };
        assert_eq!(chosen(|_| true, 0), [1, 2, 3]);
        assert_eq!(chosen(|node| node != 2, 0), [1, 3, 4]);
        assert_eq!(chosen(|_| false, 0), [1, 2, 3], "the metadata changes even if all disks are full");
        tokio::time::advance(SILENCE_MAX).await;
        assert_eq!(chosen(|_| true, 1), [2, 3, 4]);
    }
}
