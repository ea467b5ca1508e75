//! Judges the health of storage nodes by their heartbeats. Runs on the metadata leader.
//!
//! Each newly elected leader starts with a new [`HealthTracker`]. The silence of a node counts from the last heartbeat
//! that this leader received, or from the election. No node is considered dead until the leader has listened for
//! `dead_after_ms`. Time in which the leader's own process was paused does not count as silence.
//!
//! Excluded: clocks, and decisions about copies. The copies of a dead node stay recorded, and readers skip them. Times
//! are durations since any fixed moment.

use crate::host::{DescribedNodes, DiskPresence, HostAbsences};
use crate::id::NodeName;
use crate::id::{Incarnation, NodeId};
use crate::limit::{HEALTH_HISTORY_MAX, LEADER_HELD_UP_MIN_MS, LEADER_HELD_UP_MS, PROBED_NODES};
use crate::location::DomainKind;
use crate::location::Domains;
use crate::model::Health;
use crate::placement::PlacementCandidate;
use crate::settings::ClusterSettings;
use crate::slowness::{PeerReports, SlowPeer};
use crate::time::{ClusterTime, whole_milliseconds};
use crate::wire::metadata::StorageLoad;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

/// What one leader knows about the health of all storage nodes.
#[derive(Clone, Debug)]
pub struct HealthTracker {
    settings: ClusterSettings,
    /// Changed settings, and the time when they take effect.
    next_settings: Option<(Duration, ClusterSettings)>,
    became_leader_at: Duration,
    last_active_at: Duration,
    heartbeats: BTreeMap<NodeId, LastHeartbeat>,
    slow_peers: PeerReports,
    /// Since when the first node cannot be reached by the second one.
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

/// What the leader knows about the health of one storage node.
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
    /// For how much longer repair waits for the node, because its host seems to reboot.
    pub awaited_for: Option<Duration>,
}

/// The reports about a storage node that others cannot reach. It is chosen last for new chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreachable {
    /// The storage nodes that have tried.
    pub by: Vec<NodeId>,
    /// Time since this leader received the first of their reports.
    pub time: Duration,
}

/// One change of a storage node's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthChange {
    /// When the leader noticed the change, in cluster time.
    pub at: ClusterTime,
    /// The health of the node before the change.
    pub from: Health,
    /// The health of the node after the change.
    pub to: Health,
    /// Why the health of the node changed.
    pub cause: HealthCause,
}

/// Why the health of a storage node changed. Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthCause {
    /// The node registered or sent a heartbeat.
    Heartbeat {
        /// The incarnation of the node (number of its process start) that sent the message.
        incarnation: Incarnation,
    },
    /// The node stopped sending heartbeats.
    Silence {
        /// Milliseconds since the node's last heartbeat.
        silent_ms: u64,
    },
    /// The node has not sent a heartbeat since this leader was elected.
    NeverHeard {
        /// Milliseconds since the leader was elected.
        listened_ms: u64,
    },
    /// The node is shutting down.
    Leaving,
}

impl fmt::Display for HealthCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HealthCause::Heartbeat { incarnation } => write!(f, "heartbeat of incarnation {incarnation}"),
            HealthCause::Silence { silent_ms } => write!(f, "no heartbeat for {silent_ms} ms"),
            HealthCause::NeverHeard { listened_ms } => {
                write!(f, "no heartbeat since the leader was elected {listened_ms} ms ago")
            }
            HealthCause::Leaving => f.write_str("shut down cleanly"),
        }
    }
}

impl HealthTracker {
    /// Starts to track the health of storage nodes for a leader that was elected at `became_leader_at`.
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

    /// Changes the settings. The longer of the old and the new time-outs apply until the old `suspect_after_ms` has
    /// passed, because nodes may still use the old heartbeat interval.
    pub fn change_settings(&mut self, settings: ClusterSettings, now: Duration) {
        let lenient = settings.lenient(&self.settings);
        self.next_settings = Some((now.saturating_add(self.settings.suspect_after()), settings));
        self.settings = lenient;
    }

    /// Detects whether this process was paused, and applies changed settings when they are due. Call this before all
    /// other functions, and at least every second.
    ///
    /// A long gap since the last call means that this process was paused and may have missed heartbeats. The gap then
    /// does not count as silence of the nodes. Nor does it count as a part of the time for which a new leader must
    /// listen before it declares nodes dead. Returns the length of such a gap.
    pub fn advance(&mut self, now: Duration) -> Option<Duration> {
        if let Some((_, settings)) = self.next_settings.take_if(|(at, _)| *at <= now) {
            self.settings = settings;
        }
        let gap = now.saturating_sub(self.last_active_at);
        self.last_active_at = self.last_active_at.max(now);
        let window = self.settings.suspect_after().max(Duration::from_millis(LEADER_HELD_UP_MIN_MS));
        if gap <= window.min(Duration::from_millis(LEADER_HELD_UP_MS)) {
            return None;
        }
        self.became_leader_at += gap;
        self.heartbeats.values_mut().for_each(|last| last.at += gap);
        Some(gap)
    }

    /// Records a heartbeat or a registration of a node. `leaving` means that the node is shutting down, so it gets no
    /// new work. Messages from earlier process starts of the node are ignored.
    pub fn record_heartbeat(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        load: StorageLoad,
        leaving: bool,
        now: Duration,
    ) {
        let last = self.heartbeats.get(&node);
        if last.is_none_or(|last| incarnation >= last.incarnation) {
            let at = last.map_or(now, |last| now.max(last.at));
            self.heartbeats.insert(node, LastHeartbeat { at, incarnation, load, leaving });
        }
    }

    /// Records which other storage nodes the node `reporter` reports as slow.
    pub fn record_slow_peers(&mut self, reporter: NodeId, slow: Vec<SlowPeer>, now: Duration) {
        self.slow_peers.record(reporter, slow, now);
    }

    /// Returns the nodes that a storage node should try to reach: the next live ones in a ring, ordered by id.
    #[must_use]
    pub fn probed_by(&self, node: NodeId, now: Duration) -> Vec<NodeId> {
        let ring = self.heartbeats.range(node..).chain(self.heartbeats.range(..node)).map(|(other, _)| *other);
        ring.filter(|other| *other != node && self.health(*other, now) == Health::Alive).take(PROBED_NODES).collect()
    }

    /// Records which of its [`HealthTracker::probed_by`] the node `reporter` cannot reach.
    pub fn record_unreached(&mut self, reporter: NodeId, unreached: &[NodeId], now: Duration) {
        let mut failed = self.probed_by(reporter, now);
        failed.retain(|node| unreached.contains(node));
        self.unreached.retain(|(node, by), _| *by != reporter || failed.contains(node));
        for node in failed {
            self.unreached.entry((node, reporter)).or_insert(now);
        }
    }

    /// Returns the reports about a live node if none of the nodes that try can reach it. One report alone may be caused by the
    /// network of its sender.
    #[must_use]
    pub fn unreachable(&self, node: NodeId, now: Duration) -> Option<Unreachable> {
        let is_alive = |node| self.health(node, now) == Health::Alive;
        let reports =
            self.unreached.range((node, NodeId(0))..=(node, NodeId(u64::MAX))).filter(|((_, by), _)| is_alive(*by));
        let time = now.saturating_sub(reports.clone().map(|(_, since)| *since).min()?);
        let by: Vec<NodeId> = reports.map(|((_, by), _)| *by).collect();
        (by.len() >= PROBED_NODES && is_alive(node)).then_some(Unreachable { by, time })
    }

    /// Returns the health of a registered storage node.
    #[must_use]
    pub fn health(&self, node: NodeId, now: Duration) -> Health {
        self.judge(node, now).0
    }

    fn judge(&self, node: NodeId, now: Duration) -> (Health, HealthCause) {
        let last = self.heartbeats.get(&node);
        let silence = now.saturating_sub(last.map_or(self.became_leader_at, |last| last.at));
        let silent_ms = whole_milliseconds(silence);
        let silent = match last {
            Some(_) => HealthCause::Silence { silent_ms },
            None => HealthCause::NeverHeard { listened_ms: silent_ms },
        };
        match last {
            _ if silence >= self.settings.dead_after() => (Health::Dead, silent),
            _ if silence >= self.settings.suspect_after() => (Health::Suspect, silent),
            Some(last) if last.leaving => (Health::Suspect, HealthCause::Leaving),
            Some(last) => (Health::Alive, HealthCause::Heartbeat { incarnation: last.incarnation }),
            None => (Health::Unknown, silent),
        }
    }

    /// Returns true once this leader has received heartbeats for long enough to consider a node dead.
    #[must_use]
    pub fn has_listened(&self, now: Duration) -> bool {
        now.saturating_sub(self.became_leader_at) >= self.settings.dead_after()
    }

    /// Updates the health of the registered `nodes` and returns the changes since the last call. `time` is cluster
    /// time.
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
            if from != to {
                if history.len() >= HEALTH_HISTORY_MAX {
                    history.pop_front();
                }
                let change = HealthChange { at: time, from, to, cause };
                history.push_back(change);
                changes.push((node, change));
            }
        }
        changes
    }

    /// Decides which of the `registered` nodes are expected back. Call this about once per second.
    pub fn update_absences(
        &mut self,
        registered: impl Iterator<Item = (NodeId, Domains)>,
        described: &DescribedNodes,
        now: Duration,
    ) {
        let presence = |(node, domains)| {
            let described = described.0.get(&NodeName::storage(node));
            DiskPresence {
                node,
                host: DomainKind::Host.of(domains),
                health: self.health(node, now),
                has_failed: described.and_then(|it| it.node.disk.as_ref()).is_some_and(|disk| disk.fault.is_some()),
                is_stopping: described.is_some_and(|it| it.is_stopping),
            }
        };
        let (disks, delay) =
            (registered.map(presence).collect(), Duration::from_millis(self.settings.host_repair_delay_ms));
        self.absences.update(disks, delay, now);
    }

    /// Returns for how much longer repair waits for a silent node, because its host seems to reboot.
    #[must_use]
    pub fn awaited_for(&self, node: NodeId) -> Option<Duration> {
        self.absences.awaited_for(node)
    }

    /// Returns the load that a node reported in its last heartbeat, or `None` if this leader has received no heartbeat
    /// from it.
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

    /// Returns true if enough nodes report this node as slow. Nodes that are silent or shutting down never count as
    /// slow.
    fn is_slow(&self, node: NodeId, now: Duration) -> bool {
        matches!(self.health(node, now), Health::Alive | Health::Unknown) && self.slow_peers.is_slow(node, now)
    }

    /// Returns the registered nodes that can get new chunks: nodes that are alive and, with lower preference, nodes
    /// that have not sent a heartbeat to a new leader yet. So writes continue after an election. Nodes that reported a
    /// full or failed disk are left out.
    #[must_use]
    pub fn candidates(
        &self,
        registered: impl IntoIterator<Item = (NodeId, Domains)>,
        now: Duration,
    ) -> Vec<PlacementCandidate> {
        let candidate = |(node, domains)| {
            let fresh = match self.health(node, now) {
                Health::Alive => self.unreachable(node, now).is_none(),
                Health::Unknown => false,
                Health::Suspect | Health::Dead => return None,
            };
            let StorageLoad { available_bytes, writes, refuses_chunks, .. } = self.load(node).unwrap_or_default();
            let slow = self.is_slow(node, now);
            (!refuses_chunks).then_some(PlacementCandidate { node, available_bytes, writes, fresh, slow, domains })
        };
        registered.into_iter().filter_map(candidate).collect()
    }
}

#[cfg(test)]
mod tests;
