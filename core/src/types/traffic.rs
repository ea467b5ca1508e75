//! Counters of client reads, client writes and repair traffic.
//!
//! Each storage node counts its own [`Traffic`] since its process started, and sends it with every
//! heartbeat. The leader adds up the growth of these counters in a [`TrafficTracker`], so its sum
//! never falls when a node restarts or dies. A poller gets rates from two of its
//! [`TrafficSample`]s.
//!
//! This module reads no clock and keeps no history. Times are durations since any fixed moment.

use crate::types::id::{Incarnation, NodeId};
use crate::types::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The totals of the completed transfers of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferTotals {
    /// Number of transfers. Each is one chunk, or a part of one.
    pub count: u64,
    /// The total size of the transfers, before replication.
    pub bytes: u64,
    /// The total duration of the transfers on the storage nodes, in microseconds.
    pub time_us: u64,
}

impl TransferTotals {
    /// Counts one transfer.
    pub fn record(&mut self, bytes: u32, duration: Duration) {
        let time_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        *self = self.combine(
            TransferTotals { count: 1, bytes: bytes.into(), time_us },
            u64::saturating_add,
        );
    }

    /// Applies `operation` to each pair of counters.
    fn combine(self, other: TransferTotals, operation: fn(u64, u64) -> u64) -> TransferTotals {
        TransferTotals {
            count: operation(self.count, other.count),
            bytes: operation(self.bytes, other.bytes),
            time_us: operation(self.time_us, other.time_us),
        }
    }

    /// Converts the totals of one `interval` to rates and a mean latency.
    fn rate(self, interval: Duration) -> TransferRate {
        TransferRate {
            bytes_per_second: self.bytes as f64 / interval.as_secs_f64(),
            transfers_per_second: self.count as f64 / interval.as_secs_f64(),
            latency: self.time_us.checked_div(self.count).map(Duration::from_micros),
        }
    }
}

/// The totals of all kinds of transfers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Client reads.
    pub reads: TransferTotals,
    /// Client writes, counted by their primary.
    pub writes: TransferTotals,
    /// Transfers for repair, drains and rebalancing, counted by their sender.
    pub repairs: TransferTotals,
}

impl Traffic {
    /// Applies `operation`, such as addition, to each pair of corresponding counters.
    fn combine(self, other: Traffic, operation: fn(u64, u64) -> u64) -> Traffic {
        Traffic {
            reads: self.reads.combine(other.reads, operation),
            writes: self.writes.combine(other.writes, operation),
            repairs: self.repairs.combine(other.repairs, operation),
        }
    }
}

/// The rate of one kind of transfer during an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TransferRate {
    /// The throughput.
    pub bytes_per_second: f64,
    /// How many transfers ended per second.
    pub transfers_per_second: f64,
    /// The mean duration of a transfer; absent if none ended.
    pub latency: Option<Duration>,
}

/// The speed of all kinds of transfers during an interval. See [`Traffic`] for the kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TrafficRates {
    /// Client reads.
    pub reads: TransferRate,
    /// Client writes.
    pub writes: TransferRate,
    /// Transfers for repair, drains and rebalancing.
    pub repairs: TransferRate,
}

/// A reading of the leader's traffic counters for the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSample {
    /// The Raft term of the leader.
    pub term: u64,
    /// When the leader began to count. It begins again if its `NodeWatcher` restarts.
    pub began: ClusterTime,
    /// How long the leader has been counting, by its own clock.
    pub elapsed: Duration,
    /// The traffic since the leader began to count.
    pub totals: Traffic,
}

impl TrafficSample {
    /// Returns the rates since an earlier sample, or `None` if the leader changed in between.
    ///
    /// The totals grow in steps, one for each heartbeat. Rates are smooth if the samples are
    /// several heartbeats apart.
    #[must_use]
    pub fn rates_since(&self, earlier: &TrafficSample) -> Option<TrafficRates> {
        let counters_were_reset = self.term != earlier.term || self.began != earlier.began;
        if counters_were_reset || self.elapsed <= earlier.elapsed {
            return None;
        }

        let interval = self.elapsed - earlier.elapsed;
        let Traffic { reads, writes, repairs } =
            self.totals.combine(earlier.totals, u64::saturating_sub);
        Some(TrafficRates {
            reads: reads.rate(interval),
            writes: writes.rate(interval),
            repairs: repairs.rate(interval),
        })
    }
}

/// Adds up the traffic that storage nodes report to one leader. It keeps one small record per node.
#[derive(Clone, Debug)]
pub struct TrafficTracker {
    started_at: Duration,
    sum: TrafficSample,
    /// Each node's latest incarnation, and the highest counters that it has reported.
    reported: BTreeMap<NodeId, (Incarnation, Traffic)>,
}

impl TrafficTracker {
    /// Starts counting for the leader of `term`.
    ///
    /// `began` is the cluster time, and `now` is the time on the leader's own clock.
    #[must_use]
    pub fn new(term: u64, began: ClusterTime, now: Duration) -> TrafficTracker {
        let sum = TrafficSample { term, began, ..TrafficSample::default() };
        TrafficTracker { started_at: now, sum, reported: BTreeMap::new() }
    }

    /// Records the counters in a heartbeat or a registration. Messages can be repeated, and arrive
    /// out of order.
    pub fn record(&mut self, node: NodeId, incarnation: Incarnation, traffic: Traffic) {
        // Use a node's first report only as a baseline, because it includes traffic from before
        // this leader.
        let (latest_incarnation, baseline) =
            self.reported.entry(node).or_insert((incarnation, traffic));
        if incarnation > *latest_incarnation {
            // The node restarted, so its counters began at zero again.
            *latest_incarnation = incarnation;
            *baseline = Traffic::default();
        }

        // Add the growth since the highest counters so far, so that a late or repeated report adds
        // nothing. Ignore reports from an older incarnation.
        if incarnation == *latest_incarnation {
            let growth = traffic.combine(*baseline, u64::saturating_sub);
            *baseline = baseline.combine(traffic, u64::max);
            self.sum.totals = self.sum.totals.combine(growth, u64::saturating_add);
        }
    }

    /// Returns the traffic until `now`.
    #[must_use]
    pub fn sample(&self, now: Duration) -> TrafficSample {
        TrafficSample { elapsed: now.saturating_sub(self.started_at), ..self.sum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the counters after `count` reads of 1,000 bytes that took 2 ms each.
    fn reads(count: u64) -> Traffic {
        Traffic {
            reads: TransferTotals { count, bytes: count * 1000, time_us: count * 2000 },
            ..Traffic::default()
        }
    }

    /// Returns how many reads a leader counts from these `(node, incarnation, reads)` reports.
    fn counted(reports: &[(u64, u64, u64)]) -> u64 {
        let mut tracker = TrafficTracker::new(1, ClusterTime(0), SECOND);
        for (node, incarnation, count) in reports {
            tracker.record(NodeId(*node), Incarnation(*incarnation), reads(*count));
        }
        tracker.sample(SECOND).totals.reads.count
    }

    #[test]
    fn each_transfer_under_this_leader_counts_once() {
        // Each report is (node, incarnation, reads so far), and `counted` returns the leader's
        // total. A node's first report is its baseline, so these nodes add 3 and 4.
        assert_eq!(
            counted(&[(1, 1, 500), (2, 1, 70), (1, 1, 503), (2, 1, 74)]),
            7,
            "traffic of earlier leaders"
        );

        // Repeated and reordered reports add nothing.
        assert_eq!(
            counted(&[(1, 1, 0), (1, 1, 9), (1, 1, 4), (1, 1, 9), (1, 1, 10)]),
            10,
            "late heartbeats"
        );

        // The node serves 9 reads before its restart and 3 after. The old process's late 99 is
        // ignored.
        assert_eq!(
            counted(&[(1, 1, 0), (1, 1, 9), (1, 2, 2), (1, 1, 99), (1, 2, 3)]),
            12,
            "a restart"
        );
    }

    #[test]
    fn rates_need_two_samples_of_the_same_leader() {
        // Eight reads, of 1,000 bytes and 2 ms each, happen between two samples four seconds apart.
        let mut tracker = TrafficTracker::new(1, ClusterTime(5), SECOND);
        tracker.record(NodeId(1), Incarnation(1), reads(7));
        let earlier = tracker.sample(2 * SECOND);
        tracker.record(NodeId(1), Incarnation(1), reads(15));
        let later = tracker.sample(6 * SECOND);

        let latency = Some(Duration::from_millis(2));
        let reads = TransferRate { bytes_per_second: 2000.0, transfers_per_second: 2.0, latency };
        assert_eq!(
            later.rates_since(&earlier),
            Some(TrafficRates { reads, ..TrafficRates::default() })
        );

        // There is no rate across terms, across a restart of the counters, or without elapsed time.
        for other in [
            TrafficSample { term: 2, ..later },
            TrafficSample { began: ClusterTime(6), ..later },
            earlier,
        ] {
            assert_eq!(other.rates_since(&earlier), None);
        }
        assert_eq!(earlier.rates_since(&later), None);
    }
}
