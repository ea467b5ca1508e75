//! Limits repair on the hosts that serve clients.
//!
//! The disks of a host share its processors and its link, so a client on one disk throttles them
//! all. Such a host has few orders at a time. It carries them out at full speed, and then gets no
//! more until repair has used only `repair_share` percent of its time. Work on several disks at
//! once counts once, so a host with more disks still repairs faster.
//!
//! Only planning is throttled. No order waits on a node, and so none holds up an urgent one. Chunks
//! with one replica left are exempt. See docs/internals/repair.md.

use super::{KnownNodes, NodeFacts, OrderLeases};
use dfs_core::limit::{
    ORDER_CHUNKS_MAX, REPAIR_BYTES_PER_NODE_MAX, REPAIR_COPIES_PER_NODE_MAX,
    REPAIR_COPIES_PER_THROTTLED_HOST_MAX,
};
use dfs_core::placement::location::DomainKind;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::RepairActivity;
use dfs_core::wire::metadata::Health;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest pause of a host, so that repair never starves.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// How much of an overlong pause a host may make up for. Pauses end with a round of planning, and
/// rounds can be this far apart.
const CREDIT_MAX: Duration = Duration::from_secs(1);

/// How much routine work repair may give to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Throttle {
    /// The usual limits apply.
    #[default]
    Off,
    /// Half of the usual limits apply.
    Halved,
    /// The node gets no new work.
    Paused,
}

impl Throttle {
    /// Returns true if a node that works on `chunks` of `bytes` may take another `length` bytes.
    ///
    /// Unless the node is paused, a single chunk is always allowed, whatever its size.
    pub(super) fn allows(self, chunks: usize, bytes: u64, length: u32) -> bool {
        let (chunks, bytes) = match self {
            Throttle::Off => (chunks, bytes),
            Throttle::Halved => (2 * chunks, 2 * bytes),
            Throttle::Paused => return false,
        };

        let bytes_fit = bytes.saturating_add(u64::from(length)) <= REPAIR_BYTES_PER_NODE_MAX;
        chunks == 0 || (chunks < REPAIR_COPIES_PER_NODE_MAX && bytes_fit)
    }
}

/// Whether a piece of repair work gives way to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pacing {
    Throttled,
    FullSpeed,
}

impl Pacing {
    /// Returns the pacing of a chunk with this many live replicas, or their equivalent in shards.
    pub fn of(live_replicas: u32) -> Pacing {
        if live_replicas < 2 { Pacing::FullSpeed } else { Pacing::Throttled }
    }

    /// Returns the throttle that applies to such work on `node`.
    pub fn on(self, node: &NodeFacts) -> Throttle {
        if self == Pacing::Throttled { node.throttle } else { Throttle::Off }
    }
}

/// Tracks which hosts serve clients, and how much of their time repair has used.
#[derive(Clone, Debug, Default)]
pub struct HostThrottle {
    /// The nodes that had clients at their last heartbeat.
    serving_nodes: BTreeSet<NodeId>,
    /// The hosts that serve clients.
    hosts: BTreeMap<u64, HostTime>,
}

#[derive(Clone, Copy, Debug, Default)]
struct HostTime {
    /// Work before this time is already counted.
    counted_until: Duration,
    /// The host gets no routine work before this time.
    paused_until: Duration,
}

fn host_of(node: &NodeFacts) -> u64 {
    DomainKind::Host.of(node.domains)
}

impl HostThrottle {
    /// Records what a node has reported in a heartbeat.
    pub fn handle_heartbeat(
        &mut self,
        node: NodeId,
        activity: &RepairActivity,
        nodes: &KnownNodes,
        settings: &ClusterSettings,
        now: Duration,
    ) {
        if activity.has_clients {
            self.serving_nodes.insert(node);
        } else {
            self.serving_nodes.remove(&node);
        }

        let host = nodes.get(&node).and_then(|facts| self.hosts.get_mut(&host_of(facts)));
        let Some(host) = host.filter(|_| !activity.work_time.is_zero()) else { return };

        // Leave out the time that overlaps the work of the host's other disks.
        let work_time = activity.work_time.min(now.saturating_sub(host.counted_until));
        host.counted_until = now;

        let period = work_time * 100 / settings.repair_share.clamp(1, 100) as u32;
        let start = host.paused_until.max(now.saturating_sub(work_time + CREDIT_MAX));
        host.paused_until = (start + period).min(now + PAUSE_MAX);
    }

    /// Sets the throttle of all `nodes`. Call this before each round of planning.
    pub fn apply(
        &mut self,
        nodes: &mut KnownNodes,
        leases: &OrderLeases,
        settings: &ClusterSettings,
        now: Duration,
    ) {
        let is_alive = |facts: &&NodeFacts| facts.health == Health::Alive;
        let serving_nodes = self.serving_nodes.iter().filter_map(|node| nodes.get(node));
        let mut chunks_by_host: BTreeMap<u64, usize> = serving_nodes
            .filter(|facts| is_alive(facts) && settings.repair_share < 100)
            .map(|facts| (host_of(facts), 0))
            .collect();
        self.hosts.retain(|host, _| chunks_by_host.contains_key(host));

        // Count at most one order for each disk, so that a hung disk cannot stop its host.
        for (_, facts, workload) in leases.with_workloads(nodes) {
            if let Some(chunks) = chunks_by_host.get_mut(&host_of(facts)) {
                *chunks +=
                    ORDER_CHUNKS_MAX.min(workload.sends + workload.takes + workload.verifies);
            }
        }

        for facts in nodes.values_mut() {
            let host = host_of(facts);
            facts.throttle = chunks_by_host.get(&host).map_or(Throttle::Off, |chunks| {
                let is_resting = now < self.hosts.entry(host).or_default().paused_until;
                let has_enough = *chunks >= REPAIR_COPIES_PER_THROTTLED_HOST_MAX;
                if is_resting || has_enough { Throttle::Paused } else { Throttle::Halved }
            });
        }
    }
}
