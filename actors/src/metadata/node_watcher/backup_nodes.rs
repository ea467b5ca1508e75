//! Shares the leader's [`BackupTracker`] between the tasks that serve requests.

use dfs_core::placement::capacity::StorageLoad;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::backup::{Ancestry, BackupId};
use dfs_core::types::id::{History, NodeId};
use dfs_core::wire::metadata::{DiscardRisks, Health, HeldBackups};
use dfs_metadata::StorageNodes;
use dfs_metadata::backup::{BackupCandidate, BackupCoverage, BackupTracker};
use dfs_metadata::repair::{KnownNodes, NodeFacts};
use dfs_transport::lock::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// Tracks the storage nodes that keep backups of the metadata. Clones share the data.
#[derive(Clone, Debug)]
pub struct BackupNodes {
    tracker: Arc<Mutex<BackupTracker>>,
    /// The tracker gets all times as durations since this moment.
    started: Instant,
}

impl Default for BackupNodes {
    fn default() -> BackupNodes {
        BackupNodes { tracker: Arc::default(), started: Instant::now() }
    }
}

impl BackupNodes {
    /// Forgets all reports. Call this when this node loses the leadership.
    pub fn reset(&self) {
        *self.tracker.lock() = BackupTracker::default();
    }

    /// Updates the list of registered nodes and their health.
    pub fn observe(&self, nodes: &KnownNodes, settings: &ClusterSettings) {
        let describe = |node: &NodeFacts| BackupCandidate {
            domains: node.domains,
            health: node.health,
            is_draining: !node.mode.stays(),
        };
        let candidates = nodes.iter().map(|(id, node)| (*id, describe(node))).collect();
        self.tracker.lock().observe(&candidates, settings, self.started.elapsed());
    }

    /// Records a node's heartbeat. `last_index` is the last log index in its newest backup.
    pub fn record(
        &self,
        node: NodeId,
        registry: &StorageNodes,
        load: StorageLoad,
        last_index: Option<u64>,
    ) {
        let candidate = BackupCandidate {
            domains: registry.domains(node),
            health: Health::Alive,
            is_draining: registry.get(node).is_none_or(|record| !record.mode.stays()),
        };
        let now = self.started.elapsed();
        self.tracker.lock().handle_heartbeat(node, candidate, load, last_index, now);
    }

    /// Records the backups on a node's disk. `None` means that the node could not list them.
    pub fn record_held(&self, node: NodeId, backups: Option<Vec<BackupId>>) {
        self.tracker.lock().handle_held_backups(node, backups);
    }

    /// Returns the backups of other histories that have changes which the metadata lacks.
    #[must_use]
    pub fn unrecovered(&self, history: History, ancestry: &Ancestry) -> HeldBackups {
        self.tracker.lock().unrecovered(history, ancestry)
    }

    /// Returns true if a node has listed its backups, and none goes beyond a recovery.
    #[must_use]
    pub fn has_only_recovered(&self, node: NodeId, history: History, ancestry: &Ancestry) -> bool {
        self.tracker.lock().has_only_recovered(node, history, ancestry)
    }

    /// Returns the risks of discarding what recoveries left, or `None` until nodes have reported.
    #[must_use]
    pub fn discard_risks(
        &self,
        registry: &StorageNodes,
        history: History,
        ancestry: &Ancestry,
    ) -> Option<DiscardRisks> {
        let nodes = registry.iter().filter(|node| !node.has_discarded()).map(|node| node.node);
        self.tracker.lock().discard_risks(nodes, history, ancestry, self.started.elapsed())
    }

    /// Returns a backup that a node should delete. See [`BackupTracker::obsolete_backup`].
    #[must_use]
    pub fn obsolete(
        &self,
        node: NodeId,
        history: History,
        discarded: Option<&Ancestry>,
    ) -> Option<BackupId> {
        self.tracker.lock().obsolete_backup(node, history, discarded, self.started.elapsed())
    }

    /// Keeps backups off a node until [`BackupNodes::record`] is next called for it.
    pub fn exclude(&self, node: NodeId) {
        self.tracker.lock().exclude(node, self.started.elapsed());
    }

    /// Returns true if this node was chosen to keep backups.
    #[must_use]
    pub fn is_chosen(&self, node: NodeId) -> bool {
        self.tracker.lock().is_chosen(node)
    }

    /// Returns true if this node is chosen, and should be asked for backups now.
    #[must_use]
    pub fn should_fetch(&self, node: NodeId) -> bool {
        self.tracker.lock().should_fetch(node, self.started.elapsed())
    }

    /// Returns how much of the Raft log is in enough backups.
    #[must_use]
    pub fn coverage(&self) -> BackupCoverage {
        self.tracker.lock().coverage()
    }

    /// Returns true if freeing is blocked by nodes whose backups are overdue.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.tracker.lock().is_overdue()
    }
}
