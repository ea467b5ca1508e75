//! Chooses the storage nodes that keep metadata backups, and tracks what they cover. See
//! docs/internals/recovery.md.
//!
//! A recovery from a backup that predates a deletion brings back records of chunks that are gone.
//! So deletions wait for backups. One backup is not enough, because its host can fail together with
//! the metadata: like a write, a backup must be on W hosts.
//!
//! The tracker also knows the backups that are no longer updated. It reports those that go beyond a
//! recovery, and decides when the others are obsolete. See docs/internals/recovery.md.

use dfs_core::health::is_backup_recent;
use dfs_core::limit::BACKUP_NODES;
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::placement::erasure::LIKE_COPIES;
use dfs_core::placement::location::{DomainKind, Domains};
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::settings::{ClusterSettings, write_quorum};
use dfs_core::types::backup::{Ancestry, BackupId};
use dfs_core::types::id::{History, NodeId};
use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::metadata::{DiscardRisks, Health, HeldBackups};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(test)]
mod tests;

/// If nodes whose backups have failed must be chosen, they take turns of at least this length.
const TURN_MIN: Duration = Duration::from_secs(10 * 60);
/// A new leader waits at most this long for all nodes to report which backups they have.
const REPORTS_WITHIN: Duration = Duration::from_secs(10);
/// A node that was chosen this long ago is probably fetching a large base, and keeps its place.
const INCUMBENT_AFTER: Duration = Duration::from_secs(30);
/// The slowest fetch of a base that does not count as a failure: 10 MB/s.
const BASE_BYTES_PER_MS_MIN: u64 = 10_000;
/// A backup that lacks this many log entries is extended soon, before the members purge them.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// The maximum age of such a backup, in milliseconds.
const LAGGING_AGE_MS: u64 = 15_000;
/// The maximum age of a backup that lacks an entry which protects data, in milliseconds.
const URGENT_AGE_MS: u64 = 2_000;

/// Returns how old a backup may get before the Raft log moves too far ahead, in milliseconds.
#[must_use]
pub fn age_limit_for_lag_ms(last_index: Option<u64>, applied_index: u64) -> u64 {
    let lag = last_index.map_or(0, |index| applied_index.saturating_sub(index));
    if lag >= LAG_ENTRIES_MAX { LAGGING_AGE_MS } else { u64::MAX }
}

/// Returns how old a backup may get if it must reach the log index `urgent`, in milliseconds.
#[must_use]
pub fn age_limit_for_urgent_ms(last_index: Option<u64>, urgent: Option<u64>) -> u64 {
    if last_index < urgent { URGENT_AGE_MS } else { u64::MAX }
}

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
    /// When the interval of backups was last shortened. Nodes cannot be late from before then.
    interval_shortened_at: Duration,
    nodes: BTreeMap<NodeId, TrackedNode>,
    /// The newest backup of each history on each node, if its last heartbeat listed them.
    held: BTreeMap<NodeId, Vec<BackupId>>,
    /// The nodes that should keep backups, each with the time when it was chosen.
    chosen: BTreeMap<NodeId, Duration>,
    /// Since when `nodes` includes the registered nodes that have sent no heartbeat.
    complete_since: Option<Duration>,
    coverage: BackupCoverage,
}

#[derive(Clone, Copy, Debug)]
struct TrackedNode {
    candidate: BackupCandidate,
    /// The load in the node's last heartbeat. `None` if it has sent none to this leader.
    load: Option<StorageLoad>,
    /// The last log index in the node's newest backup.
    last_index: Option<u64>,
    /// The highest `last_index` so far. It outlasts a restart of the node, and a damaged backup.
    highest_index: Option<u64>,
    /// When the node last took a backup. It also outlasts a restart and damage.
    backed_up_at: Option<Duration>,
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
        TrackedNode {
            candidate,
            load: None,
            last_index: None,
            highest_index: None,
            backed_up_at: None,
            failure: None,
            is_excluded: false,
        }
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
        if settings.backup_interval_ms < self.settings.backup_interval_ms {
            self.interval_shortened_at = now;
        }
        self.settings.clone_from(settings);

        self.nodes.retain(|id, _| candidates.contains_key(id));
        self.held.retain(|id, _| candidates.contains_key(id));
        for (id, candidate) in candidates {
            let node = self.nodes.entry(*id).or_insert_with(|| TrackedNode::new(*candidate));
            node.candidate = *candidate;
        }

        self.complete_since.get_or_insert(now);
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
        let old_age_ms = node.load.and_then(|load| load.backup_age_ms).unwrap_or(u64::MAX);
        let is_younger = load.backup_age_ms.is_some_and(|age_ms| age_ms < old_age_ms);
        let has_new_backup =
            last_index.is_some() && (last_index > node.highest_index || is_younger);
        let failure = if has_new_backup { None } else { node.failure };
        let age = load.backup_age_ms.map(Duration::from_millis);
        let backed_up_at = age.map(|age| now.saturating_sub(age)).or(node.backed_up_at);
        let highest_index = node.highest_index.max(last_index);
        *node = TrackedNode {
            candidate,
            load: Some(load),
            last_index,
            highest_index,
            backed_up_at,
            failure,
            is_excluded: false,
        };

        if has_changed {
            self.refresh(now);
        }
    }

    /// Records the backups on a node's disk. `None` means that the node could not list them.
    pub fn handle_held_backups(&mut self, id: NodeId, backups: Option<Vec<BackupId>>) {
        match backups {
            Some(backups) => self.held.insert(id, backups),
            None => self.held.remove(&id),
        };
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

    /// Returns true if a node is chosen, and should be asked for backups now.
    ///
    /// A new leader first waits for the other nodes' heartbeats, which may change the choice.
    #[must_use]
    pub fn should_fetch(&self, id: NodeId, now: Duration) -> bool {
        self.is_chosen(id) && self.is_settled(now)
    }

    /// Returns the backups of other histories that have changes which the metadata lacks.
    #[must_use]
    pub fn unrecovered(&self, history: History, ancestry: &Ancestry) -> HeldBackups {
        let mut unrecovered = HeldBackups::new();
        for (id, backups) in &self.held {
            for backup in backups.iter().filter(|held| ancestry.is_exceeded_by(history, **held)) {
                unrecovered.entry(*backup).or_default().push(*id);
            }
        }
        unrecovered
    }

    /// Returns true if a node has listed its backups, and none goes beyond a recovery.
    #[must_use]
    pub fn has_only_recovered(&self, id: NodeId, history: History, ancestry: &Ancestry) -> bool {
        let is_recovered = |backup: &BackupId| !ancestry.is_exceeded_by(history, *backup);
        self.held.get(&id).is_some_and(|backups| backups.iter().all(is_recovered))
    }

    /// Returns the risks of discarding what recoveries left on these nodes.
    ///
    /// Returns `None` while a new leader waits for heartbeats.
    pub fn discard_risks(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        history: History,
        ancestry: &Ancestry,
        now: Duration,
    ) -> Option<DiscardRisks> {
        let is_offline = |id: &NodeId| {
            !self.held.contains_key(id)
                || self.nodes.get(id).is_none_or(|node| node.candidate.health != Health::Alive)
        };
        self.is_settled(now).then(|| DiscardRisks {
            backups: self.unrecovered(history, ancestry),
            offline: nodes.filter(is_offline).collect(),
        })
    }

    /// Returns a backup that a node should delete, if it has one.
    ///
    /// Pass `discarded` only if an operator has discarded what recoveries left on this node.
    #[must_use]
    pub fn obsolete_backup(
        &self,
        id: NodeId,
        history: History,
        discarded: Option<&Ancestry>,
        now: Duration,
    ) -> Option<BackupId> {
        // The current history needs backups first, unless the old ones take their space.
        let is_backed_up =
            self.coverage.for_freeing.is_some() || !self.nodes.get(&id)?.fits_backup();

        self.held.get(&id)?.iter().copied().find(|backup| {
            if backup.history == history.number() {
                let is_former_holder = !self.chosen.contains_key(&id) && self.is_settled(now);
                is_former_holder && self.coverage.for_coding > Some(backup.entry)
            } else {
                is_backed_up
                    && discarded.is_some_and(|known| !known.is_exceeded_by(history, *backup))
            }
        })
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

    /// Returns true once all live nodes have sent a heartbeat to this leader, or had time to.
    fn is_settled(&self, now: Duration) -> bool {
        let have_all_reported =
            || self.nodes.values().all(|node| node.load.is_some() || !node.is_live());
        self.complete_since
            .is_some_and(|since| now >= since + REPORTS_WITHIN || have_all_reported())
    }

    /// Updates the failures, the choice of nodes and the coverage.
    fn refresh(&mut self, now: Duration) {
        self.note_failures(now);
        self.choose(now);

        // A new leader must not mistake the first node that reports for the whole cluster.
        if self.complete_since.is_some() {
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
        // Allow time for a base. Otherwise nodes could take turns without ever finishing one.
        let sizes = self.nodes.values().filter_map(|node| Some(node.load?.backup_bytes));
        let base_ms = sizes.max().unwrap_or(0) / BASE_BYTES_PER_MS_MIN;

        for (id, chosen_at) in &self.chosen {
            let Some(node) = self.nodes.get_mut(id) else { continue };
            let Some(load) = node.load else { continue };

            let turn = now.saturating_sub(*chosen_at);
            let known_age = node.backed_up_at.map_or(turn, |time| now.saturating_sub(time));
            let age = load.backup_age_ms.map_or(known_age, Duration::from_millis);
            let notice = turn.min(now.saturating_sub(self.interval_shortened_at));
            let waited_ms = whole_milliseconds(age.min(notice));
            let lacks_space = load.lacks_space_for_backup;
            let has_failed =
                lacks_space || !is_backup_recent(waited_ms.saturating_sub(base_ms), &self.settings);

            if has_failed && (node.failure.is_none() || turn >= TURN_MIN) {
                node.failure = Some(BackupFailure { noticed_at: now, lacks_space });
            }
        }
    }

    /// Chooses live nodes on as many hosts as possible.
    ///
    /// Among those it prefers nodes whose backups have not failed, then nodes with free space, then
    /// other zones and racks, and then the newest backups. A change costs a whole base, so a node
    /// that has a backup keeps its place on a full disk.
    fn choose(&mut self, now: Duration) {
        let mut chosen = BTreeMap::new();
        let mut used_domains = Vec::new();

        for _ in 0..BACKUP_NODES.max(self.hosts_needed().into()) {
            let rank = |id: &NodeId, node: &TrackedNode| {
                let overlap = node.candidate.domains.overlap(&used_domains);
                let shares_host = overlap.0[DomainKind::Host as usize] > 0;
                let failed_at = node.failure.map(|failure| failure.noticed_at);
                let is_incumbent =
                    self.chosen.get(id).is_some_and(|since| now >= *since + INCUMBENT_AFTER);
                let is_newcomer = node.highest_index.is_none() && !is_incumbent;
                let is_full = is_newcomer && node.load.is_some_and(|load| load.refuses_chunks);
                let head_start = Reverse((node.highest_index, is_incumbent));
                (shares_host, failed_at, node.candidate.is_draining, is_full, overlap, head_start)
            };
            let best_node = self
                .nodes
                .iter()
                .filter(|(id, node)| node.is_live() && !chosen.contains_key(*id))
                .min_by_key(|(id, node)| rank(id, node));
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
            // A restarted node reports no age until it has compared its backup with the log.
            .filter(|node| node.load.is_some_and(|load| load.backup_age_ms.is_some()))
            // The file may have been damaged while its node was offline.
            .filter(|node| node.load.is_some_and(|load| !load.is_backup_unchecked))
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
