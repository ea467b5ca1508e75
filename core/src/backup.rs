//! Chooses the storage nodes that keep metadata backups, and tracks what they cover. See ADR 0072.
//!
//! A recovery from a backup that predates a deletion brings back records of chunks that are gone.
//! So deletions wait for backups. One backup is not enough, because its host can fail together with
//! the metadata: like a write, a backup must be on W hosts.

use crate::erasure::LIKE_COPIES;
use crate::health::is_backup_recent;
use crate::id::NodeId;
use crate::limit::BACKUP_NODES;
use crate::location::{DomainKind, Domains};
use crate::quorum::WriteQuorum;
use crate::settings::{ClusterSettings, write_quorum};
use crate::wire::metadata::{Health, StorageLoad};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(test)]
mod tests;

/// If nodes whose backups have failed must be chosen, they take turns of at least this length.
const TURN_MIN: Duration = Duration::from_secs(10 * 60);

/// What the leader knows about a registered storage node, apart from its backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupCandidate {
    /// The node's failure domains.
    pub domains: Domains,
    /// The node's health.
    pub health: Health,
    /// True if the node is about to leave the cluster.
    pub is_draining: bool,
}

/// The last Raft log indexes that enough backups contain. `None` if there are too few backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupCoverage {
    /// Backups on W hosts reach this index. Parity up to it may replace replicas.
    pub for_coding: Option<u64>,
    /// Blobs that were freed up to this index may be deleted.
    ///
    /// This needs W hosts too, or all live hosts on which a backup fits if those are fewer.
    /// Otherwise a full cluster could never be emptied.
    pub for_freeing: Option<u64>,
}

/// The leader's record of the backups on all storage nodes.
///
/// All times are durations since any fixed moment.
#[derive(Clone, Debug, Default)]
pub struct BackupTracker {
    settings: ClusterSettings,
    nodes: BTreeMap<NodeId, TrackedNode>,
    /// The nodes that should keep backups, each with the time when it was chosen.
    chosen: BTreeMap<NodeId, Duration>,
    /// True once `nodes` includes the registered nodes that have sent no heartbeat.
    knows_all_nodes: bool,
    coverage: BackupCoverage,
}

#[derive(Clone, Copy, Debug)]
struct TrackedNode {
    candidate: BackupCandidate,
    /// The load in the node's last heartbeat. `None` if it has sent none to this leader.
    load: Option<StorageLoad>,
    /// The last log index in the node's newest backup.
    last_index: Option<u64>,
    /// Kept until the node stores a backup, because only chosen nodes report their failures.
    failure: Option<BackupFailure>,
    /// True if the node must not see the metadata. It then counts like a dead one.
    is_excluded: bool,
}

/// A chosen node's failure to store a backup.
#[derive(Clone, Copy, Debug)]
struct BackupFailure {
    noticed_at: Duration,
    /// True if the backup did not fit. Otherwise it is overdue for an unknown reason.
    lacks_space: bool,
}

impl TrackedNode {
    fn new(candidate: BackupCandidate) -> TrackedNode {
        TrackedNode { candidate, load: None, last_index: None, failure: None, is_excluded: false }
    }

    /// Returns true unless the node is dead or excluded, or its disk hangs.
    fn is_live(&self) -> bool {
        !self.is_excluded
            && self.candidate.health != Health::Dead
            && self.load.is_none_or(|load| !load.disk_hangs)
    }

    /// Returns true unless the node's last backup failed for lack of space.
    fn fits_backup(&self) -> bool {
        self.failure.is_none_or(|failure| !failure.lacks_space)
    }
}

impl BackupTracker {
    /// Updates the list of registered nodes and their health. Call this every second.
    pub fn observe(
        &mut self,
        candidates: &BTreeMap<NodeId, BackupCandidate>,
        settings: &ClusterSettings,
        now: Duration,
    ) {
        self.settings.clone_from(settings);
        self.nodes.retain(|id, _| candidates.contains_key(id));
        for (id, candidate) in candidates {
            let node = self.nodes.entry(*id).or_insert_with(|| TrackedNode::new(*candidate));
            node.candidate = *candidate;
        }

        self.knows_all_nodes = true;
        self.refresh(now);
    }

    /// Records a node's heartbeat. `last_index` is the last log index in its newest backup.
    pub fn handle_heartbeat(
        &mut self,
        id: NodeId,
        candidate: BackupCandidate,
        load: StorageLoad,
        last_index: Option<u64>,
        now: Duration,
    ) {
        let node = self.nodes.entry(id).or_insert_with(|| TrackedNode::new(candidate));
        let has_changed =
            node.load.is_none() || node.candidate != candidate || node.last_index != last_index;

        // In an idle cluster, a new backup has the same index as the previous one.
        let is_younger = load.backup_age_ms < node.load.and_then(|load| load.backup_age_ms);
        let has_new_backup = last_index.is_some() && (last_index > node.last_index || is_younger);
        let failure = if has_new_backup { None } else { node.failure };
        *node =
            TrackedNode { candidate, load: Some(load), last_index, failure, is_excluded: false };

        if has_changed {
            self.refresh(now);
        }
    }

    /// Keeps backups off a node until [`BackupTracker::handle_heartbeat`] is next called for it.
    pub fn exclude(&mut self, id: NodeId, now: Duration) {
        if let Some(node) = self.nodes.get_mut(&id)
            && !node.is_excluded
        {
            *node = TrackedNode { is_excluded: true, ..TrackedNode::new(node.candidate) };
            self.refresh(now);
        }
    }

    /// Returns true if a node has sent a heartbeat, and should keep backups.
    #[must_use]
    pub fn is_chosen(&self, id: NodeId) -> bool {
        self.chosen.contains_key(&id) && self.nodes[&id].load.is_some()
    }

    /// Returns how much of the Raft log is in enough backups.
    #[must_use]
    pub fn coverage(&self) -> BackupCoverage {
        self.coverage
    }

    /// Returns true if freeing is blocked by nodes whose backups are overdue.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        let expected_nodes = self.chosen_domains(TrackedNode::fits_backup);
        let working_nodes = self.chosen_domains(|node| node.failure.is_none());
        !self.quorum_within(&expected_nodes).is_met(&working_nodes)
    }

    /// Updates the failures, the choice of nodes and the coverage.
    fn refresh(&mut self, now: Duration) {
        self.note_failures(now);
        self.choose(now);

        // A new leader must not mistake the first node that reports for the whole cluster.
        if self.knows_all_nodes {
            let all_nodes: Vec<_> =
                self.nodes.values().map(|node| node.candidate.domains).collect();
            let expected_nodes = self.chosen_domains(TrackedNode::fits_backup);
            self.coverage = BackupCoverage {
                for_coding: self.index_covered_by(self.quorum_within(&all_nodes)),
                for_freeing: self.index_covered_by(self.quorum_within(&expected_nodes)),
            };
        }
    }

    /// Marks the chosen nodes whose backup did not fit, or is overdue.
    fn note_failures(&mut self, now: Duration) {
        for (id, chosen_at) in &self.chosen {
            let Some(node) = self.nodes.get_mut(id) else { continue };
            let Some(load) = node.load else { continue };

            let turn = now.saturating_sub(*chosen_at);
            let turn_ms = u64::try_from(turn.as_millis()).unwrap_or(u64::MAX);
            let waited_ms = load.backup_age_ms.map_or(turn_ms, |age_ms| age_ms.min(turn_ms));
            let lacks_space = load.lacks_space_for_backup;
            let has_failed = lacks_space || !is_backup_recent(waited_ms, &self.settings);

            if has_failed && (node.failure.is_none() || turn >= TURN_MIN) {
                node.failure = Some(BackupFailure { noticed_at: now, lacks_space });
            }
        }
    }

    /// Chooses live nodes on as many hosts as possible.
    ///
    /// Among those it prefers nodes whose backups have not failed, then nodes with free space, then
    /// other zones and racks. Ties go to the lowest id, so that the choice rarely changes.
    fn choose(&mut self, now: Duration) {
        let mut chosen = BTreeMap::new();
        let mut used_domains = Vec::new();

        for _ in 0..BACKUP_NODES.max(self.hosts_needed().into()) {
            let rank = |node: &TrackedNode| {
                let overlap = node.candidate.domains.overlap(&used_domains);
                let shares_host = overlap.0[DomainKind::Host as usize] > 0;
                let failed_at = node.failure.map(|failure| failure.noticed_at);
                let is_full = node.load.is_some_and(|load| load.refuses_chunks);
                (shares_host, failed_at, node.candidate.is_draining, is_full, overlap)
            };
            let best_node = self
                .nodes
                .iter()
                .filter(|(id, node)| node.is_live() && !chosen.contains_key(*id))
                .min_by_key(|(_, node)| rank(node));
            let Some((id, node)) = best_node else { break };

            chosen.insert(*id, self.chosen.get(id).copied().unwrap_or(now));
            used_domains.push(node.candidate.domains);
        }

        self.chosen = chosen;
    }

    /// Returns W. It is at least two, because files can have more replicas than the default.
    fn hosts_needed(&self) -> u8 {
        write_quorum(self.settings.replication.max(LIKE_COPIES))
    }

    /// Returns a quorum of W disks on W hosts, or of as many as `nodes` can provide.
    fn quorum_within(&self, nodes: &[Domains]) -> WriteQuorum {
        let at_most_w = |count: usize| count.min(self.hosts_needed().into()) as u8;
        let hosts = at_most_w(DomainKind::Host.count(nodes));
        WriteQuorum { copies: at_most_w(nodes.len()), domains: [1, 1, hosts] }
    }

    /// Returns the failure domains of the chosen nodes that pass `filter`.
    fn chosen_domains(&self, filter: impl Fn(&TrackedNode) -> bool) -> Vec<Domains> {
        let nodes = self.chosen.keys().map(|id| &self.nodes[id]);
        nodes.filter(|node| filter(node)).map(|node| node.candidate.domains).collect()
    }

    /// Returns the highest log index that the backups on a quorum of live nodes contain.
    fn index_covered_by(&self, quorum: WriteQuorum) -> Option<u64> {
        let mut holders: Vec<_> = self
            .nodes
            .values()
            .filter(|node| node.candidate.health == Health::Alive && node.is_live())
            .filter(|node| node.last_index.is_some())
            .collect();
        holders.sort_by_key(|node| Reverse(node.last_index));

        // Add the backups from the newest to the oldest, until they form a quorum.
        let mut domains = Vec::new();
        for holder in holders {
            domains.push(holder.candidate.domains);
            if quorum.is_met(&domains) {
                return holder.last_index;
            }
        }
        None
    }
}
