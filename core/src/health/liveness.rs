//! Judges the health of storage nodes by their heartbeats. Runs on the metadata leader.
//!
//! Each newly elected leader starts with a new [`HealthTracker`]. The silence of a node counts from
//! the last heartbeat that this leader received, or from the election. No node is considered dead
//! until the leader has listened for `dead_after_ms`. Time in which the leader's own process was
//! paused does not count as silence.
//!
//! Excluded: clocks, and decisions about replicas. A dead node's replicas stay recorded, and
//! readers skip them. Times are durations since any fixed moment.

use crate::health::slowness::PeerReports;
use crate::health::{DiskPresence, HostAbsences};
use crate::limit::{HEALTH_HISTORY_MAX, LEADER_HELD_UP_MIN_MS, LEADER_HELD_UP_MS, PROBED_NODES};
use crate::model::{DescribedNodes, Health, HealthCause, HealthChange};
use crate::placement::PlacementCandidate;
use crate::placement::capacity::StorageLoad;
use crate::placement::class::DiskClass;
use crate::placement::location::{DomainKind, Domains};
use crate::settings::ClusterSettings;
use crate::types::id::{Incarnation, NodeId, NodeName};
use crate::types::time::{ClusterTime, whole_milliseconds};
use crate::wire::membership::SlowPeer;
use crate::wire::metadata::Unreachable;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Whether the sender of a heartbeat keeps running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The node is shutting down, so it gets no new work.
    Leaving,
    /// The node keeps running.
    Staying,
}

/// Tracks the health of all storage nodes for one leader.
#[derive(Clone, Debug)]
pub struct HealthTracker {
    settings: ClusterSettings,
    /// Changed settings, and the time when they take effect.
    next_settings: Option<(Duration, ClusterSettings)>,
    became_leader_at: Duration,
    /// The time of the last call to [`HealthTracker::advance`].
    last_active_at: Duration,
    heartbeats: BTreeMap<NodeId, LastHeartbeat>,
    slow_peers: PeerReports,
    /// When each failing probe was first reported, keyed by (probed node, reporter).
    unreached: BTreeMap<(NodeId, NodeId), Duration>,
    history: BTreeMap<NodeId, VecDeque<HealthChange>>,
    absences: HostAbsences,
}

/// The last heartbeat or registration of a storage node.
#[derive(Clone, Copy, Debug)]
struct LastHeartbeat {
    at: Duration,
    incarnation: Incarnation,
    load: StorageLoad,
    leaving: bool,
}

/// The leader's view of one storage node's health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// The health of the node, such as alive or dead.
    pub health: Health,
    /// Time since the node's last heartbeat to this leader; absent if there was none.
    pub silent: Option<Duration>,
    /// The load of the node, as reported in its last heartbeat.
    pub load: Option<StorageLoad>,
    /// The last changes of the node's health, oldest first.
    pub history: Vec<HealthChange>,
    /// The nodes that report this node as slow, with their reports.
    pub slow_for: Vec<(NodeId, SlowPeer)>,
    /// True if enough other nodes report this node as slow. It then gets less work.
    pub slow: bool,
    /// Present if the node is alive, but other storage nodes cannot reach it.
    pub unreachable: Option<Unreachable>,
    /// How much longer repair waits for the node, because its host seems to be rebooting.
    pub awaited_for: Option<Duration>,
}

impl HealthTracker {
    /// Creates the tracker for a leader that was elected at `became_leader_at`.
    #[must_use]
    pub fn new(settings: ClusterSettings, became_leader_at: Duration) -> HealthTracker {
        HealthTracker {
            settings,
            next_settings: None,
            became_leader_at,
            last_active_at: became_leader_at,
            heartbeats: BTreeMap::new(),
            slow_peers: PeerReports::default(),
            unreached: BTreeMap::new(),
            history: BTreeMap::new(),
            absences: HostAbsences::default(),
        }
    }

    /// Changes the settings.
    ///
    /// Nodes may still use the old heartbeat interval, so the longer of the old and new time-outs
    /// apply until the old `suspect_after_ms` has passed.
    pub fn change_settings(&mut self, settings: ClusterSettings, now: Duration) {
        let lenient = settings.lenient(&self.settings);
        self.next_settings = Some((now.saturating_add(self.settings.suspect_after()), settings));
        self.settings = lenient;
    }

    /// Applies pending settings, and returns the length of any pause of this process.
    ///
    /// Call this before the other methods, and at least once per second.
    ///
    /// A long gap since the last call means that this process was paused and may have missed
    /// heartbeats. The gap counts neither as the nodes' silence, nor towards the time that a new
    /// leader must wait before declaring nodes dead.
    pub fn advance(&mut self, now: Duration) -> Option<Duration> {
        if let Some((_, settings)) = self.next_settings.take_if(|(at, _)| *at <= now) {
            self.settings = settings;
        }

        let gap = now.saturating_sub(self.last_active_at);
        self.last_active_at = self.last_active_at.max(now);
        let suspect_after =
            self.settings.suspect_after().max(Duration::from_millis(LEADER_HELD_UP_MIN_MS));
        let gap_max = suspect_after.min(Duration::from_millis(LEADER_HELD_UP_MS));
        if gap <= gap_max {
            return None;
        }

        // Shift the timestamps forward, as if the pause had not happened.
        self.became_leader_at += gap;
        for heartbeat in self.heartbeats.values_mut() {
            heartbeat.at += gap;
        }
        Some(gap)
    }

    /// Records a node's heartbeat or registration, unless it is from an older incarnation.
    pub fn record_heartbeat(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        load: StorageLoad,
        presence: Presence,
        now: Duration,
    ) {
        let last = self.heartbeats.get(&node);
        if last.is_none_or(|last| incarnation >= last.incarnation) {
            let at = last.map_or(now, |last| now.max(last.at));
            self.heartbeats.insert(
                node,
                LastHeartbeat { at, incarnation, load, leaving: presence == Presence::Leaving },
            );
        }
    }

    /// Records which other storage nodes the node `reporter` reports as slow.
    pub fn record_slow_peers(&mut self, reporter: NodeId, slow: Vec<SlowPeer>, now: Duration) {
        self.slow_peers.record(reporter, slow, now);
    }

    /// Returns the nodes that `node` should probe: the next live ones in a ring ordered by id.
    #[must_use]
    pub fn probed_by(&self, node: NodeId, now: Duration) -> Vec<NodeId> {
        let ring = self
            .heartbeats
            .range(node..)
            .chain(self.heartbeats.range(..node))
            .map(|(other, _)| *other);
        ring.filter(|other| *other != node && self.health(*other, now) == Health::Alive)
            .take(PROBED_NODES)
            .collect()
    }

    /// Records which nodes `reporter` failed to reach, replacing its previous report.
    ///
    /// Only the nodes from [`HealthTracker::probed_by`] count.
    pub fn record_unreached(&mut self, reporter: NodeId, unreached: &[NodeId], now: Duration) {
        let mut failed_nodes = self.probed_by(reporter, now);
        failed_nodes.retain(|node| unreached.contains(node));

        // Drop the reporter's resolved failures. Those that persist keep the time of their first
        // report.
        self.unreached
            .retain(|(node, prober), _| *prober != reporter || failed_nodes.contains(node));
        for node in failed_nodes {
            self.unreached.entry((node, reporter)).or_insert(now);
        }
    }

    /// Returns the reports about a live node that none of its probers can reach.
    ///
    /// One report is not enough, because the reporter's own network may be at fault.
    #[must_use]
    pub fn unreachable(&self, node: NodeId, now: Duration) -> Option<Unreachable> {
        let is_alive = |node| self.health(node, now) == Health::Alive;
        // `unreached` maps (probed node, reporter) to the time since which that probe has failed.
        let reports = self
            .unreached
            .range((node, NodeId(0))..=(node, NodeId(u64::MAX)))
            .filter(|((_, reporter), _)| is_alive(*reporter));
        let time = now.saturating_sub(reports.clone().map(|(_, since)| *since).min()?);
        let reporters: Vec<NodeId> = reports.map(|((_, reporter), _)| *reporter).collect();

        let is_unreachable = reporters.len() >= PROBED_NODES && is_alive(node);
        is_unreachable.then_some(Unreachable { by: reporters, time })
    }

    /// Returns the health of a registered storage node.
    #[must_use]
    pub fn health(&self, node: NodeId, now: Duration) -> Health {
        self.judge(node, now).0
    }

    /// Returns a node's health and the reason for it.
    fn judge(&self, node: NodeId, now: Duration) -> (Health, HealthCause) {
        let heartbeat = self.heartbeats.get(&node);
        let silence =
            now.saturating_sub(heartbeat.map_or(self.became_leader_at, |heartbeat| heartbeat.at));
        let silent_ms = whole_milliseconds(silence);
        let silence_cause = match heartbeat {
            Some(_) => HealthCause::Silence { silent_ms },
            None => HealthCause::NeverHeard { listened_ms: silent_ms },
        };

        match heartbeat {
            _ if silence >= self.settings.dead_after() => (Health::Dead, silence_cause),
            _ if silence >= self.settings.suspect_after() => (Health::Suspect, silence_cause),
            Some(heartbeat) if heartbeat.leaving => (Health::Suspect, HealthCause::Leaving),
            Some(heartbeat) => {
                (Health::Alive, HealthCause::Heartbeat { incarnation: heartbeat.incarnation })
            }
            None => (Health::Unknown, silence_cause),
        }
    }

    /// Returns true once this leader has received heartbeats for long enough to consider a node
    /// dead.
    #[must_use]
    pub fn has_listened(&self, now: Duration) -> bool {
        now.saturating_sub(self.became_leader_at) >= self.settings.dead_after()
    }

    /// Updates the health of the registered `nodes`. Returns the changes since the last call.
    pub fn update(
        &mut self,
        nodes: impl IntoIterator<Item = NodeId>,
        now: Duration,
        time: ClusterTime,
    ) -> Vec<(NodeId, HealthChange)> {
        let mut changes = Vec::new();
        for node in nodes {
            let (to, cause) = self.judge(node, now);
            let history = self.history.entry(node).or_default();
            let from = history.back().map_or(Health::Unknown, |last| last.to);
            if from == to {
                continue;
            }

            if history.len() >= HEALTH_HISTORY_MAX {
                history.pop_front();
            }
            let change = HealthChange { at: time, from, to, cause };
            history.push_back(change);
            changes.push((node, change));
        }
        changes
    }

    /// Decides which silent nodes repair should wait for, because their host seems to be rebooting.
    ///
    /// Call this about once per second.
    pub fn update_absences(
        &mut self,
        registered: impl Iterator<Item = (NodeId, Domains)>,
        described: &DescribedNodes,
        now: Duration,
    ) {
        let presence = |(node, domains)| {
            let description = described.0.get(&NodeName::storage(node));
            let disk = description.and_then(|description| description.node.disk.as_ref());
            DiskPresence {
                node,
                host: DomainKind::Host.of(domains),
                health: self.health(node, now),
                has_failed: disk.is_some_and(|disk| disk.fault.is_some()),
                is_stopping: description.is_some_and(|description| description.is_stopping),
            }
        };

        let disks = registered.map(presence).collect();
        let delay = Duration::from_millis(self.settings.host_repair_delay_ms);
        self.absences.update(disks, delay, now);
    }

    /// Returns how much longer repair waits for a node whose host seems to be rebooting.
    #[must_use]
    pub fn awaited_for(&self, node: NodeId) -> Option<Duration> {
        self.absences.awaited_for(node)
    }

    /// Returns the load from the node's last heartbeat to this leader, if there was one.
    #[must_use]
    pub fn load(&self, node: NodeId) -> Option<StorageLoad> {
        self.heartbeats.get(&node).map(|last| last.load)
    }

    /// Returns everything that the leader knows about the health of a node.
    #[must_use]
    pub fn status(&self, node: NodeId, now: Duration) -> NodeStatus {
        NodeStatus {
            health: self.health(node, now),
            silent: self.heartbeats.get(&node).map(|last| now.saturating_sub(last.at)),
            load: self.load(node),
            history: self.history.get(&node).into_iter().flatten().copied().collect(),
            slow_for: self.slow_peers.about(node, now),
            slow: self.is_slow(node, now),
            unreachable: self.unreachable(node, now),
            awaited_for: self.awaited_for(node),
        }
    }

    /// Returns true if enough nodes report this node as slow.
    ///
    /// Nodes that are silent or shutting down never count as slow.
    fn is_slow(&self, node: NodeId, now: Duration) -> bool {
        matches!(self.health(node, now), Health::Alive | Health::Unknown)
            && self.slow_peers.is_slow(node, now)
    }

    /// Returns the registered nodes that can receive new chunks.
    ///
    /// Live nodes are preferred. Nodes that have not yet sent a heartbeat to this leader also
    /// qualify, so that writes continue after an election. Nodes with a full or failed disk are
    /// excluded.
    #[must_use]
    pub fn candidates(
        &self,
        registered: impl IntoIterator<Item = (NodeId, Domains, Option<DiskClass>)>,
        now: Duration,
    ) -> Vec<PlacementCandidate> {
        let candidate = |(node, domains, class)| {
            // `fresh` marks a preferred node: it sends heartbeats, and its peers can reach it.
            let fresh = match self.health(node, now) {
                Health::Alive => self.unreachable(node, now).is_none(),
                Health::Unknown => false,
                Health::Suspect | Health::Dead => return None,
            };

            let StorageLoad { available_bytes, chunk_bytes, writes, refuses_chunks, .. } =
                self.load(node).unwrap_or_default();
            let slow = self.is_slow(node, now);
            (!refuses_chunks).then_some(PlacementCandidate {
                node,
                available_bytes,
                chunk_bytes,
                writes,
                fresh,
                slow,
                domains,
                class,
            })
        };

        registered.into_iter().filter_map(candidate).collect()
    }
}

#[cfg(test)]
mod tests;
