//! Records how quickly and reliably each storage node has served this client recently.
//!
//! A client notices a failed storage node seconds before the metadata leader does. Reads try fast nodes first, then
//! slow nodes, and recently failed nodes last. Writes ask the leader to avoid failed nodes. All records expire, so
//! nodes that have recovered are used again.

use crate::files::hedging::ReadTiming;
use dfs_core::id::NodeId;
use dfs_core::limit::EXCLUDED_NODES_MAX;
use dfs_core::slowness::{PeerLatencies, is_slow};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a failure or a slow read counts against a storage node. This is longer than the silence after which the
/// metadata leader stops choosing a node.
const RECENT: Duration = Duration::from_secs(15);
/// How long a client remembers that its patience with a storage node was too short.
const PATIENCE_KEPT: Duration = Duration::from_secs(300);

/// The recent speed and failures of all storage nodes, as one client has seen them.
#[derive(Debug)]
pub(crate) struct PeerHealth {
    /// When the client started. [`PeerLatencies`] takes times relative to this.
    started: Instant,
    records: Mutex<Records>,
}

#[derive(Debug, Default)]
struct Records {
    failed: BTreeMap<NodeId, Instant>,
    overtaken: BTreeMap<NodeId, Instant>,
    /// For each storage node, when it last stored a chunk, and how long that took.
    stored: BTreeMap<NodeId, (Instant, Duration)>,
    /// The same for reads.
    read: BTreeMap<NodeId, (Instant, Duration)>,
    /// For each storage node, when a write last gave it up, and how long the next one waits.
    patience: BTreeMap<NodeId, (Instant, Duration)>,
    first_byte: PeerLatencies,
    /// For each storage node, the time from a request to the end of the first MiB. Short reads are not included.
    mebibyte: PeerLatencies,
}

/// How well a storage node has served this client recently. Reads try good nodes first and failed nodes last.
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

    /// Clears the earlier failures of a storage node, which has served a read whose duration says nothing about its speed.
    pub(crate) fn record_response(&self, node: NodeId) {
        self.records.lock().failed.remove(&node);
    }

    /// Records that `node` was slow: another replica was asked later but delivered first.
    pub(crate) fn record_overtaken(&self, node: NodeId) {
        self.records.lock().overtaken.insert(node, Instant::now());
    }

    /// Records how long a successful read from a storage node took, and clears the node's earlier failures.
    pub(crate) fn record_read(&self, node: NodeId, timing: &ReadTiming) {
        let (now, mut records) = (self.started.elapsed(), self.records.lock());
        records.failed.remove(&node);
        records.overtaken.remove(&node);
        records.read.insert(node, (Instant::now(), timing.first_byte + timing.transfer));
        records.first_byte.record(node, timing.first_byte, now);
        if let Some(time) = timing.per_mebibyte() {
            records.mebibyte.record(node, timing.first_byte + time, now);
        }
    }

    /// Records that a storage node has made a chunk durable. `took` is the time from the request to the
    /// acknowledgement.
    pub(crate) fn record_write(&self, node: NodeId, took: Duration) {
        let mut records = self.records.lock();
        records.failed.remove(&node);
        records.stored.insert(node, (Instant::now(), took));
    }

    /// Records that a write gave up these nodes after `patience`. If they only pause now and then, twice as long may be enough.
    pub(crate) fn record_impatience(&self, nodes: &[NodeId], patience: Duration) {
        self.records.lock().patience.extend(nodes.iter().map(|node| (*node, (Instant::now(), 2 * patience))));
    }

    /// Returns how long a write to these nodes should at least wait for a silent one.
    pub(crate) fn patience_with(&self, nodes: impl Iterator<Item = NodeId>) -> Duration {
        let records = self.records.lock();
        let recent =
            nodes.filter_map(|node| records.patience.get(&node)).filter(|(at, _)| at.elapsed() < PATIENCE_KEPT);
        recent.map(|(_, patience)| *patience).max().unwrap_or_default()
    }

    /// Returns true if another storage node is clearly faster than `node`, whose transfer has made no progress for the time
    /// `still`: the other node has stored a chunk meanwhile, in less than half this time.
    pub(crate) fn others_are_quicker(&self, node: NodeId, still: Duration) -> bool {
        let is_quicker = |(at, took): &(Instant, Duration)| at.elapsed() < still && 2 * *took < still;
        self.records.lock().stored.iter().any(|(other, stored)| *other != node && is_quicker(stored))
    }

    /// Returns true if a storage node other than the `late` ones has served a read that took less than `time`, less than twice
    /// that time ago. The client's own link is then not the reason why they are late.
    pub(crate) fn others_serve_within(&self, late: &[NodeId], time: Duration) -> bool {
        let is_quick = |(at, took): &(Instant, Duration)| at.elapsed() < 2 * time && *took < time;
        self.records.lock().read.iter().any(|(other, read)| !late.contains(other) && is_quick(read))
    }

    /// Returns the storage nodes that failed recently, the latest failure first. Returns at most [`EXCLUDED_NODES_MAX`]
    /// nodes, because an upload cannot exclude more in one request.
    pub(crate) fn failed(&self) -> Vec<NodeId> {
        let records = self.records.lock();
        let recent = records.failed.iter().filter(|(_, at)| at.elapsed() < RECENT);
        let mut nodes: Vec<_> = recent.map(|(node, at)| (*at, *node)).collect();
        nodes.sort_unstable_by(|a, b| b.cmp(a));
        nodes.into_iter().take(EXCLUDED_NODES_MAX).map(|(_, node)| node).collect()
    }

    /// Returns the ranks of the storage nodes that were slow or failed recently. All other nodes are good.
    pub(crate) fn ranks(&self) -> BTreeMap<NodeId, PeerRank> {
        let (now, records) = (self.started.elapsed(), self.records.lock());
        let (first_byte, mebibyte) = (records.first_byte.recent(now), records.mebibyte.recent(now));
        let quickest = |latencies: &BTreeMap<_, Duration>| latencies.values().min().copied().unwrap_or_default();
        let (quickest_first_byte, quickest_mebibyte) = (quickest(&first_byte), quickest(&mebibyte));
        // A node that served only small reads is compared by the time to the first byte.
        let slow = first_byte.iter().filter(|(node, first_byte)| match mebibyte.get(node) {
            Some(mebibyte) => is_slow(*mebibyte, quickest_mebibyte),
            None => is_slow(**first_byte, quickest_first_byte),
        });
        let mut ranks: BTreeMap<_, _> = slow.map(|(node, _)| (*node, PeerRank::Slow)).collect();
        for (times, rank) in [(&records.overtaken, PeerRank::Slow), (&records.failed, PeerRank::Failed)] {
            ranks.extend(times.iter().filter(|(_, at)| at.elapsed() < RECENT).map(|(node, _)| (*node, rank)));
        }
        ranks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::slowness::{REMEMBERED, SAMPLES_MIN};
    use tokio::time::advance;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const SECOND: Duration = Duration::from_secs(1);

    fn read(health: &PeerHealth, node: NodeId, milliseconds: u64) {
        let first_byte = Duration::from_millis(milliseconds);
        health.record_read(node, &ReadTiming { first_byte, transfer: Duration::ZERO, bytes: 1 << 20 });
    }

    fn rank(health: &PeerHealth, node: NodeId) -> PeerRank {
        health.ranks().get(&node).copied().unwrap_or_default()
    }

    #[tokio::test(start_paused = true)]
    async fn failures_expire_and_success_clears_them() {
        let health = PeerHealth::new();
        health.record_failure(ONE);
        advance(5 * SECOND).await;
        health.record_failure(TWO);
        health.record_failure(NodeId(3));
        health.record_write(NodeId(3), Duration::ZERO);
        assert_eq!(health.failed(), [TWO, ONE]);
        assert_eq!(rank(&health, ONE), PeerRank::Failed);
        advance(RECENT - 5 * SECOND).await;
        assert_eq!(health.failed(), [TWO]);
        advance(RECENT).await;
        assert!(health.failed().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn no_more_nodes_are_excluded_than_a_request_may_name() {
        let health = PeerHealth::new();
        (0..100).for_each(|node| health.record_failure(NodeId(node)));
        assert_eq!(health.failed().len(), EXCLUDED_NODES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overtaken_node_is_slow_for_a_while() {
        let health = PeerHealth::new();
        health.record_overtaken(ONE);
        assert_eq!(rank(&health, ONE), PeerRank::Slow);
        assert!(health.failed().is_empty(), "it has not failed");
        advance(RECENT).await;
        assert_eq!(rank(&health, ONE), PeerRank::Good);
        health.record_overtaken(ONE);
        read(&health, ONE, 1);
        assert_eq!(rank(&health, ONE), PeerRank::Good);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_slow_by_comparison_until_its_latencies_expire() {
        let health = PeerHealth::new();
        for _ in 0..SAMPLES_MIN {
            assert_eq!(rank(&health, ONE), PeerRank::Good, "too few samples");
            read(&health, ONE, 200);
            read(&health, TWO, 5);
        }
        assert_eq!((rank(&health, ONE), rank(&health, TWO)), (PeerRank::Slow, PeerRank::Good));
        advance(REMEMBERED).await;
        assert_eq!(rank(&health, ONE), PeerRank::Good);
        (0..=SAMPLES_MIN).for_each(|_| read(&health, ONE, 5));
        assert_eq!(rank(&health, ONE), PeerRank::Good, "it is quick now");
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_with_small_differences_or_that_are_all_slow_are_good() {
        for latencies in [[30, 2, 40], [900, 700, 800]] {
            let health = PeerHealth::new();
            for _ in 0..SAMPLES_MIN {
                (1..).zip(latencies).for_each(|(node, latency)| read(&health, NodeId(node), latency));
            }
            assert!(health.ranks().is_empty(), "{latencies:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn small_reads_are_compared_with_small_reads_and_large_with_large() {
        let health = PeerHealth::new();
        let read = |node, first_byte, transfer, bytes| {
            let milliseconds = Duration::from_millis;
            let timing = ReadTiming { first_byte: milliseconds(first_byte), transfer: milliseconds(transfer), bytes };
            (0..SAMPLES_MIN).for_each(|_| health.record_read(node, &timing));
        };
        read(ONE, 2, 0, 4096);
        read(TWO, 2, 100, 1 << 20);
        read(NodeId(3), 3, 90, 1 << 20);
        assert!(health.ranks().is_empty());
        read(NodeId(4), 200, 0, 4096);
        read(NodeId(5), 2, 900, 1 << 20);
        assert_eq!((rank(&health, NodeId(4)), rank(&health, NodeId(5))), (PeerRank::Slow, PeerRank::Slow));
        assert_eq!((rank(&health, ONE), rank(&health, TWO)), (PeerRank::Good, PeerRank::Good));
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_is_behind_only_if_others_are_much_quicker() {
        let health = PeerHealth::new();
        let start = Instant::now();
        advance(SECOND).await;
        health.record_write(NodeId(1), SECOND);
        let second = Instant::now();
        advance(SECOND).await;
        assert!(!health.others_are_quicker(NodeId(2), start.elapsed()), "it may be as slow as the others");
        advance(Duration::from_millis(1)).await;
        assert!(health.others_are_quicker(NodeId(2), start.elapsed()));
        advance(7 * SECOND).await;
        assert!(!health.others_are_quicker(NodeId(1), start.elapsed()), "a node is not compared with itself");
        assert!(!health.others_are_quicker(NodeId(2), second.elapsed()), "that was before");
    }
}
