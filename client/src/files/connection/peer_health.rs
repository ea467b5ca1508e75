//! Records how quickly and reliably each storage node has served this client recently.
//!
//! A client notices a failed storage node seconds before the metadata leader does. Reads try fast
//! nodes first, then slow nodes, and recently failed nodes last. Writes ask the leader to avoid
//! failed nodes, and small writes also avoid slow primaries. All records expire, so nodes that have
//! recovered are used again.

use super::hedging::ReadTiming;
use dfs_core::health::slowness::{PeerLatencies, is_slow};
use dfs_core::limit::EXCLUDED_NODES_MAX;
use dfs_core::types::id::NodeId;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a failure or a slow read counts against a storage node.
///
/// This is longer than the leader takes to stop choosing a silent node.
const RECENT: Duration = Duration::from_secs(15);
/// How long a storage node keeps its longer write timeout after a write to it timed out.
const PATIENCE_KEPT: Duration = Duration::from_secs(300);
/// How long a write may stall if the client has not tried any other storage node yet.
const FIRST_STALL_MAX: Duration = Duration::from_secs(3);

/// The recent speed and failures of all storage nodes, as one client has seen them.
#[derive(Debug)]
pub(crate) struct PeerHealth {
    /// When the client started. [`PeerLatencies`] takes times relative to this.
    started: Instant,
    records: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    /// When each storage node last failed.
    failed: BTreeMap<NodeId, Instant>,
    /// When each storage node last lost a race against a read that started later.
    overtaken: BTreeMap<NodeId, Instant>,
    /// Each storage node's last successful write.
    writes: BTreeMap<NodeId, TimedRecord>,
    /// Each storage node's last successful read.
    reads: BTreeMap<NodeId, TimedRecord>,
    /// The longer timeout for each storage node on which a write timed out.
    patience: BTreeMap<NodeId, TimedRecord>,
    /// For each primary, the time to store a small file's chunk.
    small_writes: PeerLatencies,
    first_byte: PeerLatencies,
    /// For each storage node, the time from a request to the end of the first MiB. Short reads are
    /// not included.
    mebibyte: PeerLatencies,
}

/// A duration, and when it was recorded.
#[derive(Debug)]
struct TimedRecord {
    duration: Duration,
    recorded_at: Instant,
}

impl TimedRecord {
    fn new(duration: Duration) -> TimedRecord {
        TimedRecord { duration, recorded_at: Instant::now() }
    }

    fn age(&self) -> Duration {
        self.recorded_at.elapsed()
    }
}

/// How well a storage node has served this client recently, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerRank {
    /// The storage node had no recent problem.
    #[default]
    Good,
    /// The storage node was slow recently.
    Slow,
    /// The storage node failed recently.
    Failed,
}

impl PeerHealth {
    pub(crate) fn new() -> PeerHealth {
        PeerHealth { started: Instant::now(), records: Mutex::default() }
    }

    /// Records that a storage node failed to serve a request.
    pub(crate) fn record_failure(&self, node: NodeId) {
        self.records.lock().failed.insert(node, Instant::now());
    }

    /// Clears a storage node's failure after a successful read, without recording its speed.
    pub(crate) fn record_response(&self, node: NodeId) {
        self.records.lock().failed.remove(&node);
    }

    /// Records that `node` was slow: another replica was asked later but delivered first.
    pub(crate) fn record_overtaken(&self, node: NodeId) {
        self.records.lock().overtaken.insert(node, Instant::now());
    }

    /// Records the timing of a successful read, and clears the node's earlier failures.
    pub(crate) fn record_read(&self, node: NodeId, timing: &ReadTiming) {
        let now = self.started.elapsed();
        let mut records = self.records.lock();
        records.failed.remove(&node);
        records.overtaken.remove(&node);

        records.reads.insert(node, TimedRecord::new(timing.first_byte + timing.transfer));
        records.first_byte.record(node, timing.first_byte, now);
        if let Some(time) = timing.per_mebibyte() {
            records.mebibyte.record(node, timing.first_byte + time, now);
        }
    }

    /// Records a successful write, which took `duration` from request to acknowledgement.
    pub(crate) fn record_write(&self, node: NodeId, duration: Duration) {
        let mut records = self.records.lock();
        records.failed.remove(&node);
        records.writes.insert(node, TimedRecord::new(duration));
    }

    /// Records how long `primary` took to acknowledge a small file's chunk.
    pub(crate) fn record_small_write(&self, primary: NodeId, duration: Duration) {
        self.records.lock().small_writes.record(primary, duration, self.started.elapsed());
    }

    /// Returns the nodes that should not be the primary of a small file.
    pub(crate) fn slow_primaries(&self) -> Vec<NodeId> {
        self.records.lock().small_writes.slow_primaries(self.started.elapsed())
    }

    /// Records that a write to these nodes timed out after `patience`.
    ///
    /// The next write waits twice as long, which may be enough if the nodes only pause now and
    /// then.
    pub(crate) fn record_write_timeout(&self, nodes: &[NodeId], patience: Duration) {
        let mut records = self.records.lock();
        for node in nodes {
            records.patience.insert(*node, TimedRecord::new(2 * patience));
        }
    }

    /// Returns the minimum timeout for a write to these nodes, given their recent timeouts.
    pub(crate) fn min_write_timeout(&self, nodes: impl Iterator<Item = NodeId>) -> Duration {
        let records = self.records.lock();
        nodes
            .filter_map(|node| records.patience.get(&node))
            .filter(|record| record.age() < PATIENCE_KEPT)
            .map(|record| record.duration)
            .max()
            .unwrap_or_default()
    }

    /// Returns true if another node is probably faster than `node`, whose write has stalled.
    ///
    /// Another node's last write must have taken less than half as long as the `stall`. Only writes
    /// since the last timeout count, so the client stops switching if a switch did not help.
    pub(crate) fn others_are_quicker(&self, node: NodeId, stall: Duration) -> bool {
        let records = self.records.lock();
        let last_timeout = records.patience.values().map(|record| record.recorded_at).max();
        let quickest = records
            .writes
            .iter()
            .filter(|(other, write)| **other != node && Some(write.recorded_at) >= last_timeout)
            .map(|(_, write)| write.duration)
            .min();

        match quickest {
            Some(duration) => 2 * duration < stall,
            None => last_timeout.is_none() && stall >= FIRST_STALL_MAX,
        }
    }

    /// Returns true if a node outside `late` recently served a read in less than `time`.
    ///
    /// The client's own link is then not the cause of the delay. A read counts as recent for twice
    /// `time`.
    pub(crate) fn others_served_read_within(&self, late: &[NodeId], time: Duration) -> bool {
        let is_quick = |read: &TimedRecord| read.age() < 2 * time && read.duration < time;
        self.records
            .lock()
            .reads
            .iter()
            .any(|(other, read)| !late.contains(other) && is_quick(read))
    }

    /// Returns the storage nodes that failed recently, the latest failure first.
    ///
    /// Returns at most [`EXCLUDED_NODES_MAX`] nodes, because an upload cannot exclude more in one
    /// request.
    pub(crate) fn failed(&self) -> Vec<NodeId> {
        let records = self.records.lock();
        let recent_failures =
            records.failed.iter().filter(|(_, failed_at)| failed_at.elapsed() < RECENT);
        let mut nodes: Vec<_> =
            recent_failures.map(|(node, failed_at)| (*failed_at, *node)).collect();

        nodes.sort_unstable_by(|a, b| b.cmp(a));
        nodes.into_iter().take(EXCLUDED_NODES_MAX).map(|(_, node)| node).collect()
    }

    /// Returns true if one of `nodes` would rank as slow beside a node that responds at once.
    pub(crate) fn may_be_slow(&self, nodes: &[NodeId]) -> bool {
        if nodes.is_empty() {
            return false;
        }

        let now = self.started.elapsed();
        let records = self.records.lock();
        let latencies = nodes.iter().flat_map(|node| {
            [records.first_byte.recent_of(*node, now), records.mebibyte.recent_of(*node, now)]
        });
        latencies.flatten().any(|latency| is_slow(latency, Duration::ZERO))
    }

    /// Returns the ranks of the nodes that were slow or failed recently. All others are good.
    pub(crate) fn ranks(&self) -> BTreeMap<NodeId, PeerRank> {
        let now = self.started.elapsed();
        let records = self.records.lock();
        let quickest_first_byte = records.first_byte.quickest(now);
        let quickest_mebibyte = records.mebibyte.quickest(now);

        // A node is slow relative to the quickest one. One that served only small reads is compared
        // by the time to the first byte.
        let slow_nodes = records.first_byte.recent(now).filter(|(node, first_byte)| match records
            .mebibyte
            .recent_of(*node, now)
        {
            Some(mebibyte) => is_slow(mebibyte, quickest_mebibyte),
            None => is_slow(*first_byte, quickest_first_byte),
        });
        let mut ranks: BTreeMap<_, _> =
            slow_nodes.map(|(node, _)| (node, PeerRank::Slow)).collect();

        // Add the failed nodes last, so that `Failed` overrides `Slow`.
        for (times, rank) in
            [(&records.overtaken, PeerRank::Slow), (&records.failed, PeerRank::Failed)]
        {
            ranks.extend(
                times.iter().filter(|(_, at)| at.elapsed() < RECENT).map(|(node, _)| (*node, rank)),
            );
        }
        ranks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::health::slowness::{REMEMBERED, SAMPLES_MIN};
    use tokio::time::advance;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const SECOND: Duration = Duration::from_secs(1);

    /// Records a read of 1 MiB from `node` that took `milliseconds`.
    fn read(health: &PeerHealth, node: NodeId, milliseconds: u64) {
        let first_byte = Duration::from_millis(milliseconds);
        health.record_read(
            node,
            &ReadTiming { first_byte, transfer: Duration::ZERO, bytes: 1 << 20 },
        );
    }

    fn rank(health: &PeerHealth, node: NodeId) -> PeerRank {
        health.ranks().get(&node).copied().unwrap_or_default()
    }

    #[tokio::test(start_paused = true)]
    async fn failures_expire_and_success_clears_them() {
        let health = PeerHealth::new();
        // Node 1 fails now, and nodes 2 and 3 five seconds later. A successful write clears node 3.
        health.record_failure(ONE);
        advance(5 * SECOND).await;
        health.record_failure(TWO);
        health.record_failure(NodeId(3));
        health.record_write(NodeId(3), Duration::ZERO);

        assert_eq!(health.failed(), [TWO, ONE]);
        assert_eq!(rank(&health, ONE), PeerRank::Failed);

        // A failure expires after `RECENT`, so node 1's expires first.
        advance(RECENT - 5 * SECOND).await;
        assert_eq!(health.failed(), [TWO]);
        advance(RECENT).await;
        assert!(health.failed().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn no_more_nodes_are_excluded_than_a_request_may_name() {
        let health = PeerHealth::new();
        for node in 0..100 {
            health.record_failure(NodeId(node));
        }
        assert_eq!(health.failed().len(), EXCLUDED_NODES_MAX);
    }

    /// A node that lost a race to a later read ranks as slow, until that expires or a read
    /// succeeds.
    #[tokio::test(start_paused = true)]
    async fn an_overtaken_node_is_slow_for_a_while() {
        let health = PeerHealth::new();
        health.record_overtaken(ONE);
        assert_eq!(rank(&health, ONE), PeerRank::Slow);
        assert!(health.failed().is_empty(), "it has not failed");

        advance(RECENT).await;
        assert_eq!(rank(&health, ONE), PeerRank::Good);

        health.record_overtaken(ONE);
        let read_ms = 1;
        read(&health, ONE, read_ms);
        assert_eq!(rank(&health, ONE), PeerRank::Good);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_slow_by_comparison_until_its_latencies_expire() {
        let health = PeerHealth::new();

        // Reads take 200 ms from node 1, and 5 ms from node 2.
        for _ in 0..SAMPLES_MIN {
            assert_eq!(rank(&health, ONE), PeerRank::Good, "too few samples");
            read(&health, ONE, 200);
            read(&health, TWO, 5);
        }
        assert_eq!((rank(&health, ONE), rank(&health, TWO)), (PeerRank::Slow, PeerRank::Good));

        advance(REMEMBERED).await;
        assert_eq!(rank(&health, ONE), PeerRank::Good);

        for _ in 0..=SAMPLES_MIN {
            read(&health, ONE, 5);
        }
        assert_eq!(rank(&health, ONE), PeerRank::Good, "it is quick now");
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_with_small_differences_or_that_are_all_slow_are_good() {
        // Each array has the read latencies of three nodes, in milliseconds.
        for latencies in [[30, 2, 40], [900, 700, 800]] {
            let health = PeerHealth::new();
            for _ in 0..SAMPLES_MIN {
                for (node, latency) in (1..).zip(latencies) {
                    read(&health, NodeId(node), latency);
                }
            }
            assert!(health.ranks().is_empty(), "{latencies:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn small_reads_are_compared_with_small_reads_and_large_with_large() {
        let health = PeerHealth::new();
        let read = |node, first_byte, transfer, bytes| {
            let milliseconds = Duration::from_millis;
            let timing = ReadTiming {
                first_byte: milliseconds(first_byte),
                transfer: milliseconds(transfer),
                bytes,
            };
            for _ in 0..SAMPLES_MIN {
                health.record_read(node, &timing);
            }
        };

        // Times are in milliseconds. Nodes 2 and 3 take longer than node 1, but only because their
        // reads are large.
        read(ONE, 2, 0, 4096);
        read(TWO, 2, 100, 1 << 20);
        read(NodeId(3), 3, 90, 1 << 20);
        assert!(health.ranks().is_empty());

        // Node 4 is slow among the small reads, and node 5 among the large ones.
        read(NodeId(4), 200, 0, 4096);
        read(NodeId(5), 2, 900, 1 << 20);
        assert_eq!(
            (rank(&health, NodeId(4)), rank(&health, NodeId(5))),
            (PeerRank::Slow, PeerRank::Slow)
        );
        assert_eq!((rank(&health, ONE), rank(&health, TWO)), (PeerRank::Good, PeerRank::Good));
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_is_behind_only_if_others_are_much_quicker() {
        let health = PeerHealth::new();
        health.record_write(ONE, SECOND);

        // The age of that write does not matter: a client may write one chunk at a time.
        advance(100 * SECOND).await;
        assert!(!health.others_are_quicker(TWO, 2 * SECOND), "it may be as slow as the others");
        assert!(health.others_are_quicker(TWO, 2 * SECOND + Duration::from_millis(1)));
        assert!(!health.others_are_quicker(ONE, FIRST_STALL_MAX / 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_leaves_a_stalled_node_again_only_if_that_helped() {
        let health = PeerHealth::new();
        assert!(health.others_are_quicker(TWO, FIRST_STALL_MAX));
        health.record_write(ONE, SECOND);

        advance(SECOND).await;
        health.record_write_timeout(&[TWO], SECOND);
        assert!(!health.others_are_quicker(NodeId(3), 100 * SECOND));

        advance(SECOND).await;
        health.record_write(ONE, SECOND);
        assert!(health.others_are_quicker(NodeId(3), 3 * SECOND));
    }
}
