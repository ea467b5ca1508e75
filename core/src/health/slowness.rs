//! Detects storage nodes that take far longer than their peers for the same work.
//!
//! Clients compare the read times of storage nodes. Storage nodes compare the nodes to which they
//! forward chunks, by the time to store a replica and by the network round trip. Nodes are only
//! compared with each other, so a cluster that is slow as a whole has no slow nodes. A node may
//! blame others for its own fault, so the leader believes a report only if several nodes agree. The
//! leader then gives the slow node less work, but never treats it as dead.
//!
//! This finds nodes that are slow but send their heartbeats in time: *fail-slow* hardware (Gunawi
//! et al., "Fail-Slow at Scale", FAST 2018). Times are durations since any fixed moment.

use crate::limit::{SLOW_PEERS_REPORTED_MAX, STRAGGLER_WAIT_MS};
use crate::types::id::NodeId;
use crate::wire::membership::{PeerTimes, SlowPeer};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a measured latency or a report of a slow node stays valid.
pub const REMEMBERED: Duration = Duration::from_secs(30);
/// Minimum number of measured latencies before a node is compared with others.
pub const SAMPLES_MIN: u32 = 4;
/// A slow node's latency is more than this many times the usual one (the median or minimum of all
/// nodes).
const SLOW_FACTOR: u32 = 3;
/// A slow node's latency also exceeds the usual one by more than this.
const SLOW_DIFFERENCE: Duration = Duration::from_millis(50);
/// Weight of a new latency in the moving average, as 1/n: 4 means a quarter.
const SMOOTHING: u32 = 4;
/// Minimum number of nodes that must report a node as slow before the leader believes them.
const REPORTERS_MIN: usize = 2;
/// The leader believes that a node is slow only if at least 1/n of the other nodes report it.
const REPORTERS_SHARE: usize = 3;
/// A client avoids a primary that is this much slower than the quickest one, beyond the factor.
const SLOW_PRIMARY_DIFFERENCE: Duration = Duration::from_millis(5);
/// A [`StragglerAllowance`] grows by 1/n of the time that passes.
const ALLOWANCE_DIVISOR: u32 = 100;
/// The size of a full [`StragglerAllowance`].
const ALLOWANCE_MAX: Duration = Duration::from_millis(STRAGGLER_WAIT_MS);

/// Recent latencies of each node for one kind of work, such as reads.
#[derive(Clone, Debug, Default)]
pub struct PeerLatencies(BTreeMap<NodeId, Latency>);

/// The moving average of one node's latency.
#[derive(Clone, Copy, Debug)]
struct Latency {
    average: Duration,
    samples: u32,
    /// When the latest sample was taken.
    last: Duration,
}

impl Latency {
    fn recent(&self, now: Duration) -> Option<Duration> {
        (self.samples >= SAMPLES_MIN && now < self.last + REMEMBERED).then_some(self.average)
    }
}

impl PeerLatencies {
    /// Adds a latency to the moving average of a node.
    pub fn record(&mut self, peer: NodeId, latency: Duration, now: Duration) {
        // Forget the nodes whose last sample is older than `REMEMBERED`.
        self.0.retain(|_, entry| now < entry.last + REMEMBERED);

        let entry =
            self.0.entry(peer).or_insert(Latency { average: latency, samples: 0, last: now });
        let average = (entry.average * (SMOOTHING - 1) + latency) / SMOOTHING;
        *entry = Latency { average, samples: entry.samples.saturating_add(1), last: now };
    }

    /// Returns the average latency of each node that has at least [`SAMPLES_MIN`] recent
    /// measurements.
    pub fn recent(&self, now: Duration) -> impl Iterator<Item = (NodeId, Duration)> {
        self.0.iter().filter_map(move |(peer, entry)| Some((*peer, entry.recent(now)?)))
    }

    /// Returns one node's latency from [`recent`](Self::recent).
    #[must_use]
    pub fn recent_of(&self, peer: NodeId, now: Duration) -> Option<Duration> {
        self.0.get(&peer)?.recent(now)
    }

    /// Returns the lowest latency in [`recent`](Self::recent), or zero.
    #[must_use]
    pub fn quickest(&self, now: Duration) -> Duration {
        self.recent(now).map(|(_, latency)| latency).min().unwrap_or_default()
    }

    /// Returns the nodes that take far longer than the quickest one to acknowledge small writes.
    ///
    /// A mistake only changes which replica is the primary, so a small difference is enough.
    #[must_use]
    pub fn slow_primaries(&self, now: Duration) -> Vec<NodeId> {
        let limit = self.quickest(now) * SLOW_FACTOR + SLOW_PRIMARY_DIFFERENCE;
        let slow_nodes = self.recent(now).filter(|(_, latency)| *latency > limit);
        slow_nodes.map(|(node, _)| node).take(SLOW_PEERS_REPORTED_MAX).collect()
    }
}

/// The extra time for which a primary may keep its clients waiting for the last replicas of small
/// chunks: a token bucket.
///
/// It absorbs a rare hiccup, which is cheaper to wait for than to record later. A disk that stays
/// slow empties it, and then delays the primary's writes for only a hundredth of the time.
#[derive(Clone, Copy, Debug, Default)]
pub struct StragglerAllowance {
    /// When the bucket will be full again.
    full_at: Duration,
}

impl StragglerAllowance {
    /// Returns the time that is left, at most [`STRAGGLER_WAIT_MS`].
    #[must_use]
    pub fn available(&self, now: Duration) -> Duration {
        ALLOWANCE_MAX.saturating_sub(self.full_at.saturating_sub(now) / ALLOWANCE_DIVISOR)
    }

    /// Subtracts a wait. Concurrent waits can empty the bucket, but leave no debt.
    pub fn spend(&mut self, wait: Duration, now: Duration) {
        let remaining = self.available(now).saturating_sub(wait);
        self.full_at = now + ALLOWANCE_MAX.saturating_sub(remaining) * ALLOWANCE_DIVISOR;
    }
}

/// Returns true if `latency` is more than three times the usual latency, and more than 50 ms
/// longer.
#[must_use]
pub fn is_slow(latency: Duration, usual: Duration) -> bool {
    latency > usual * SLOW_FACTOR && latency > usual + SLOW_DIFFERENCE
}

/// Latencies of the storage nodes to which this node forwards chunks, as measured by this node.
#[derive(Clone, Debug, Default)]
pub struct ReplicaLatencies {
    copies: PeerLatencies,
    round_trips: PeerLatencies,
}

impl ReplicaLatencies {
    /// Records how long the node `replica` took to store a chunk, and the round-trip time to it.
    ///
    /// If the copy failed, `copy` is the time until the sender abandoned it.
    pub fn record(&mut self, replica: NodeId, copy: Duration, round_trip: Duration, now: Duration) {
        self.copies.record(replica, copy, now);
        self.round_trips.record(replica, round_trip, now);
    }

    /// Returns the storage nodes that are much slower than the others, at most
    /// [`SLOW_PEERS_REPORTED_MAX`].
    #[must_use]
    pub fn slow(&self, now: Duration) -> Vec<SlowPeer> {
        let copies: BTreeMap<_, _> = self.copies.recent(now).collect();
        let round_trips: BTreeMap<_, _> = self.round_trips.recent(now).collect();
        let usual_copy = lower_median(&copies);
        let usual_round_trip = lower_median(&round_trips);
        let usual = PeerTimes::new(usual_copy, usual_round_trip);

        // Both maps have the same keys, because `record` always updates both.
        copies
            .iter()
            .zip(round_trips.values())
            .filter(|((_, copy), trip)| {
                is_slow(**copy, usual_copy) || is_slow(**trip, usual_round_trip)
            })
            .map(|((node, copy), trip)| SlowPeer {
                node: *node,
                times: PeerTimes::new(*copy, *trip),
                usual,
            })
            .take(SLOW_PEERS_REPORTED_MAX)
            .collect()
    }
}

/// Returns the median latency (the lower one for an even count), or zero if there are none.
fn lower_median(latencies: &BTreeMap<NodeId, Duration>) -> Duration {
    let mut values: Vec<Duration> = latencies.values().copied().collect();
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or_default()
}

/// The leader's record of which storage nodes report which others as slow.
#[derive(Clone, Debug, Default)]
pub struct PeerReports {
    /// The time of each node's latest report.
    reported: BTreeMap<NodeId, Duration>,
    /// The reports that name a slow node. Empty reports are left out, because each placement scans
    /// this map for every node.
    reports: BTreeMap<NodeId, PeerReport>,
}

/// The last report of one storage node about slow nodes.
#[derive(Clone, Debug)]
struct PeerReport {
    at: Duration,
    slow: Vec<SlowPeer>,
}

impl PeerReports {
    /// Replaces the previous report of `reporter` about slow nodes.
    ///
    /// Only the first [`SLOW_PEERS_REPORTED_MAX`] nodes are kept.
    pub fn record(&mut self, reporter: NodeId, mut slow: Vec<SlowPeer>, now: Duration) {
        slow.truncate(SLOW_PEERS_REPORTED_MAX);
        slow.retain(|peer| peer.node != reporter);

        // `reported` tracks every active reporter. `reports` keeps only recent reports that name a
        // node.
        self.reported.insert(reporter, now);
        self.reports.insert(reporter, PeerReport { at: now, slow });
        self.reports.retain(|_, report| !report.slow.is_empty() && now < report.at + REMEMBERED);
    }

    /// Returns the recent reports that `node` is slow, each with the id of the node that sent it.
    #[must_use]
    pub fn about(&self, node: NodeId, now: Duration) -> Vec<(NodeId, SlowPeer)> {
        let mut reports = Vec::new();
        for (reporter, report) in &self.reports {
            if now < report.at + REMEMBERED
                && let Some(peer) = report.slow.iter().find(|peer| peer.node == node)
            {
                reports.push((*reporter, *peer));
            }
        }
        reports
    }

    /// Returns true if enough other nodes report `node` as slow.
    ///
    /// That takes at least two nodes, and at least a third of all nodes that reported recently.
    #[must_use]
    pub fn is_slow(&self, node: NodeId, now: Duration) -> bool {
        let reporters = self.about(node, now).len();
        if reporters < REPORTERS_MIN {
            return false;
        }

        let active_peers =
            self.reported.iter().filter(|(peer, time)| **peer != node && now < **time + REMEMBERED);
        reporters >= active_peers.count().div_ceil(REPORTERS_SHARE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(100);

    fn millis(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    /// Records several samples of each `(node, copy_ms, round_trip_ms)`.
    fn latencies(times: &[(u64, u64, u64)]) -> ReplicaLatencies {
        let mut latencies = ReplicaLatencies::default();
        for _ in 0..8 {
            for (node, copy, round_trip) in times {
                latencies.record(NodeId(*node), millis(*copy), millis(*round_trip), START);
            }
        }
        latencies
    }

    /// Returns the ids of the nodes that count as slow, given each
    /// `(node, copy_ms, round_trip_ms)`.
    fn slow(times: &[(u64, u64, u64)]) -> Vec<u64> {
        latencies(times).slow(START).iter().map(|peer| peer.node.0).collect()
    }

    #[test]
    fn a_peer_is_slow_if_others_are_much_quicker() {
        // Each tuple is (node, time to store a chunk in ms, round-trip time in ms). `slow` returns
        // the ids of the slow nodes.
        assert_eq!(slow(&[(1, 10, 1), (2, 300, 1)]), [2]);
        assert_eq!(slow(&[(1, 10, 1), (2, 12, 90), (3, 9, 2)]), [2], "by its round trip");
        assert!(slow(&[(1, 10, 1), (2, 55, 1)]).is_empty(), "a small difference does not count");
        assert!(
            slow(&[(1, 900, 1), (2, 1500, 1), (3, 1200, 1)]).is_empty(),
            "nor does what all peers share"
        );
        assert!(slow(&[(1, 900, 1)]).is_empty(), "there is nothing to compare one peer with");

        let reports = latencies(&[(1, 10, 1), (2, 300, 4)]).slow(START);
        assert_eq!(reports[0].times, PeerTimes { copy_ms: 300, round_trip_ms: 4 });
        assert_eq!(reports[0].usual, PeerTimes { copy_ms: 10, round_trip_ms: 1 });
    }

    #[test]
    fn a_client_avoids_a_primary_that_is_a_few_times_slower() {
        let slow = |times: &[(u64, u64, u64)]| latencies(times).copies.slow_primaries(START);

        assert_eq!(slow(&[(1, 1, 0), (2, 20, 0), (3, 6, 0)]), [NodeId(2)]);
        assert!(slow(&[(1, 20, 0), (2, 60, 0)]).is_empty());
        assert!(slow(&[(1, 900, 0)]).is_empty());
    }

    #[test]
    fn the_allowance_for_stragglers_is_a_hundredth_of_the_time() {
        let mut allowance = StragglerAllowance::default();
        allowance.spend(millis(50), START);
        assert_eq!(allowance.available(START), millis(150));

        allowance.spend(millis(5000), START);
        assert_eq!(allowance.available(START), millis(0));
        assert_eq!(allowance.available(START + millis(1000)), millis(10));
        assert_eq!(allowance.available(START + millis(100_000)), millis(200));
    }

    /// A peer counts as slow only after enough samples, and samples expire.
    #[test]
    fn a_few_copies_prove_nothing_and_old_ones_are_forgotten() {
        // Node 1 stores a chunk in 10 ms, and node 2 will take 300 ms. Round trips take 1 ms.
        let mut latencies = latencies(&[(1, 10, 1)]);
        for samples in 1..=SAMPLES_MIN {
            assert!(latencies.slow(START).is_empty(), "{samples}");
            latencies.record(NodeId(2), millis(300), millis(1), START);
        }

        // With enough samples, node 2 is slow until they expire after `REMEMBERED`.
        assert_eq!(latencies.slow(START).len(), 1);
        assert!(latencies.slow(START + REMEMBERED).is_empty());

        // A peer that is quick again soon stops being slow.
        for _ in 0..12 {
            latencies.record(NodeId(2), millis(10), millis(1), START);
        }
        assert!(latencies.slow(START).is_empty());

        latencies.record(NodeId(3), millis(1), millis(1), START + REMEMBERED);
        assert_eq!(latencies.copies.0.len(), 1, "old latencies are dropped");
    }

    /// A node is slow if at least two nodes, and a third of all reporters, say so.
    #[test]
    fn the_leader_believes_several_reporters_that_are_a_third_of_all_nodes() {
        let times = PeerTimes { copy_ms: 300, round_trip_ms: 1 };
        let peer = |node| SlowPeer { node: NodeId(node), times, usual: times };
        let mut reports = PeerReports::default();

        // `record` takes the reporter and the nodes that it finds slow. Node 9 needs two reporters.
        reports.record(NodeId(1), vec![peer(9)], START);
        assert!(!reports.is_slow(NodeId(9), START), "it may be the reporter's own fault");

        reports.record(NodeId(2), vec![peer(9), peer(2)], START);
        assert!(reports.is_slow(NodeId(9), START));
        assert!(reports.about(NodeId(2), START).is_empty(), "nobody reports itself");
        assert_eq!(reports.about(NodeId(9), START), [(NodeId(1), peer(9)), (NodeId(2), peer(9))]);

        // Two reporters of seven are not enough, three are.
        for node in 3..=7 {
            reports.record(NodeId(node), Vec::new(), START);
        }
        assert!(!reports.is_slow(NodeId(9), START));
        reports.record(NodeId(3), vec![peer(9)], START);
        assert!(reports.is_slow(NodeId(9), START));

        // An empty report withdraws the earlier one, and reports expire.
        reports.record(NodeId(3), Vec::new(), START);
        assert!(!reports.is_slow(NodeId(9), START));
        assert!(reports.about(NodeId(9), START + REMEMBERED).is_empty());

        // An oversized report is truncated.
        reports.record(NodeId(1), vec![peer(3); 1000], START);
        assert_eq!(reports.reports[&NodeId(1)].slow.len(), SLOW_PEERS_REPORTED_MAX);
    }
}
