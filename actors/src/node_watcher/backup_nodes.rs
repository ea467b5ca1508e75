//! Chooses the storage nodes that keep backups of the metadata.

use dfs_core::id::NodeId;
use dfs_core::limit::BACKUP_NODES;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time without a heartbeat after which another storage node keeps backups.
const SILENCE_MAX: Duration = Duration::from_secs(10 * 60);

/// The storage nodes that have sent heartbeats: when the last one came, and whether the node accepts chunks.
/// Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct BackupNodes(Arc<Mutex<BTreeMap<NodeId, (Instant, bool)>>>);

impl BackupNodes {
    /// Records a heartbeat of a storage node, and returns true if this node should keep backups. `has_room` is true if
    /// the node accepts chunks. Nodes with room are preferred, then those with the lowest ids, so that the choice
    /// seldom changes.
    pub fn choose(&self, node: NodeId, has_room: bool) -> bool {
        let now = Instant::now();
        let mut nodes = self.0.lock();
        nodes.insert(node, (now, has_room));
        let recent = || nodes.iter().filter(|(_, (last, _))| now.duration_since(*last) < SILENCE_MAX);
        let preferred = |has: bool| recent().filter(move |(_, (_, room))| *room == has).map(|(node, _)| *node);
        preferred(true).chain(preferred(false)).take(BACKUP_NODES).any(|chosen| chosen == node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn others_take_over_from_nodes_that_are_silent_or_full() {
        let nodes = BackupNodes::default();
        let chosen = |has_room: fn(u64) -> bool, silent: u64| -> Vec<u64> {
            let beating = || (1..=5).filter(|node| *node != silent);
            // The second round knows all nodes of the first.
            for node in beating() {
                nodes.choose(NodeId(node), has_room(node));
            }
            beating().filter(|node| nodes.choose(NodeId(*node), has_room(*node))).collect()
        };
        assert_eq!(chosen(|_| true, 0), [1, 2, 3]);
        assert_eq!(chosen(|node| node != 2, 0), [1, 3, 4]);
        assert_eq!(chosen(|_| false, 0), [1, 2, 3], "the metadata changes even if all disks are full");
        tokio::time::advance(SILENCE_MAX).await;
        assert_eq!(chosen(|_| true, 1), [2, 3, 4]);
    }
}
