//! The repair orders in progress. They exist only in the leader's memory.
//!
//! A *lease* is the time for which an order counts as in progress. An order gets a lease when it is planned, and a new
//! one when it is sent and with each heartbeat that lists its copy as running.
//! The lease ends when the result arrives, after [`ORDER_LEASE_MS`], or when a node that takes
//! part dies or restarts.
//!
//! A node that failed with a chunk is not used for this chunk for a while. If a copy did not arrive, either node may be
//! the cause. The sending node is then used for this chunk only if there is no other.
//!
//! A new leader has no leases and may order a copy that is already in progress. That is harmless: the receiving node
//! finds that it has the copy, or at worst there is one copy too many.

use crate::erasure::DATA_SHARDS;
use crate::id::{ChunkId, Epoch, Incarnation, NodeId};
use crate::limit::{ENCODING_LEASE_MS, ORDER_AVOID_MS, ORDER_LEASE_MS, REPAIR_COPIES_MAX};
use crate::repair::{GroupId, KnownNodes, NodeFacts};
use crate::wire::membership::{CopyOrder, OrderMark, OrderOutcome, OrderTask, Receipt};
use crate::wire::metadata::Health;
use std::collections::BTreeMap;
use std::time::Duration;

const LEASE: Duration = Duration::from_millis(ORDER_LEASE_MS);
const AVOID: Duration = Duration::from_millis(ORDER_AVOID_MS);

/// The leases of all repair orders in progress. A lease is the time for which an order counts as in progress.
#[derive(Clone, Debug, Default)]
pub struct OrderLeases {
    /// The leases of copies, by chunk and receiving node.
    copies: BTreeMap<(ChunkId, NodeId), CopyLease>,
    /// The leases of checks, by chunk and by the node that checks its copy.
    verifies: BTreeMap<(ChunkId, NodeId), VerifyLease>,
    /// The orders to compute parity, by their first parity chunks: the node, its incarnation, and the end of the lease.
    encodings: BTreeMap<ChunkId, (NodeId, Incarnation, Duration)>,
    /// The repair work in progress on each node.
    busy: BTreeMap<NodeId, NodeWorkload>,
    /// Nodes that failed with a chunk. A node is not used for this chunk until the given time.
    avoided: BTreeMap<(ChunkId, NodeId), Duration>,
    /// Senders of copies that did not arrive, by chunk. Other senders are preferred for this chunk until the given
    /// time.
    doubted: BTreeMap<(ChunkId, NodeId), Duration>,
    /// Copies without a lease may be in progress until this time: those whose node is silent or got the order twice, and those
    /// that an earlier leader has ordered.
    unknown_until: Duration,
}

/// An order to copy a chunk that counts as in progress until its lease ends.
#[derive(Clone, Debug)]
struct CopyLease {
    epoch: Epoch,
    /// The node that sends the copy, and its incarnation (process start) when the order was planned.
    source: (NodeId, Incarnation),
    /// The incarnation (process start) of the node that receives the copy.
    incarnation: Incarnation,
    replaces: Option<NodeId>,
    bytes: u64,
    /// The bytes that the order adds to the workload of its source.
    source_bytes: u64,
    until: Duration,
    /// True once the result of the order is recorded in the replicated state. The lease then lasts until the next round
    /// of planning, because the current round may have read the state earlier.
    settled: bool,
}

#[derive(Clone, Debug)]
struct VerifyLease {
    /// The incarnation (process start) of the node that has the order.
    incarnation: Incarnation,
    bytes: u64,
    until: Duration,
    settled: bool,
}

/// The repair work in progress on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeWorkload {
    /// Number of copies that the node sends.
    pub sends: usize,
    /// Total size of the copies that the node sends, in bytes.
    pub sent_bytes: u64,
    /// Number of copies that the node receives.
    pub takes: usize,
    /// Total size of the copies that the node receives, in bytes.
    pub taken_bytes: u64,
    /// Number of copies that the node reads back and checks.
    pub verifies: usize,
    /// Total size of the copies that the node reads back and checks, in bytes.
    pub verified_bytes: u64,
}

impl OrderLeases {
    /// Returns the number of repair copies in progress.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.copies.len()
    }

    /// Returns the chunks that are being copied.
    pub fn copied_chunks(&self) -> impl Iterator<Item = ChunkId> {
        self.copies.keys().map(|(chunk, _)| *chunk)
    }

    /// Records that an earlier leader may have ordered copies.
    pub fn expect_unknown_copies(&mut self, now: Duration) {
        // A lease can begin late, when its node gets the order again.
        self.unknown_until = self.unknown_until.max(now + 2 * LEASE);
    }

    /// Returns true if storage nodes may be making copies for repair, also such that have no lease.
    #[must_use]
    pub fn copies_may_run(&self, now: Duration) -> bool {
        !self.copies.is_empty() || now < self.unknown_until
    }

    /// Returns the number of copies that storage nodes are reading back and checking for repair.
    #[must_use]
    pub fn verifies(&self) -> usize {
        self.verifies.len()
    }

    /// Returns the repair work in progress on a node.
    #[must_use]
    pub fn busy(&self, node: NodeId) -> NodeWorkload {
        self.busy.get(&node).copied().unwrap_or_default()
    }

    /// Returns all `nodes`, each with the repair work in progress on it.
    pub fn with_workloads<'n>(
        &'n self,
        nodes: &'n KnownNodes,
    ) -> impl Iterator<Item = (NodeId, &'n NodeFacts, NodeWorkload)> {
        // Both maps have the same order. Searching for each node would take most of the time of repair planning.
        let mut busy = self.busy.iter().peekable();
        nodes.iter().map(move |(node, facts)| {
            while busy.next_if(|(other, _)| *other < node).is_some() {}
            let workload = busy.next_if(|(other, _)| *other == node).map(|(_, workload)| *workload);
            (*node, facts, workload.unwrap_or_default())
        })
    }

    /// Returns the copies of a chunk that are in progress for this epoch. Each has the node that receives the copy and,
    /// if any, the node whose lost copy it replaces.
    pub fn of_chunk(&self, chunk: ChunkId, epoch: Epoch) -> impl Iterator<Item = (NodeId, Option<NodeId>)> {
        let all = self.copies.range((chunk, NodeId(0))..=(chunk, NodeId(u64::MAX)));
        all.filter(move |(_, lease)| lease.epoch == epoch).map(|((_, target), lease)| (*target, lease.replaces))
    }

    /// Returns the nodes that must not get a copy of the chunk now: those to which one is in progress, whatever the epoch
    /// in which the chunk was written, and those that recently failed to store or to read the chunk.
    pub fn unfit_targets(&self, chunk: ChunkId, now: Duration) -> impl Iterator<Item = NodeId> {
        let all = (chunk, NodeId(0))..=(chunk, NodeId(u64::MAX));
        let takers = self.copies.range(all.clone()).map(|((_, target), _)| *target);
        takers.chain(self.avoided.range(all).filter(move |(_, until)| now < **until).map(|((_, node), _)| *node))
    }

    /// Returns true if the node is reading back and checking its copy of the chunk.
    #[must_use]
    pub fn is_verifying(&self, chunk: ChunkId, node: NodeId) -> bool {
        self.verifies.contains_key(&(chunk, node))
    }

    /// Returns true if the node recently failed to store or to read this chunk.
    #[must_use]
    pub fn is_avoided(&self, chunk: ChunkId, node: NodeId, now: Duration) -> bool {
        self.avoided.get(&(chunk, node)).is_some_and(|until| now < *until)
    }

    /// Returns true if the node recently sent a copy of this chunk that did not arrive.
    #[must_use]
    pub fn is_doubted(&self, chunk: ChunkId, node: NodeId, now: Duration) -> bool {
        self.doubted.get(&(chunk, node)).is_some_and(|until| now < *until)
    }

    /// Records an order to copy a chunk as in progress for [`ORDER_LEASE_MS`]. `source` is the node that sends the
    /// copy, and `bytes` is the size of the copy.
    pub fn grant_copy(
        &mut self,
        chunk: ChunkId,
        epoch: Epoch,
        source: (NodeId, Incarnation),
        copy: &CopyOrder,
        bytes: u64,
        now: Duration,
    ) {
        let CopyOrder { target, incarnation, replaces, .. } = *copy;
        let lease = CopyLease {
            epoch,
            source,
            incarnation,
            replaces,
            bytes,
            source_bytes: bytes,
            until: now + LEASE,
            settled: false,
        };
        self.end_copy((chunk, target));
        let sender = self.busy.entry(source.0).or_default();
        sender.sends += 1;
        sender.sent_bytes += bytes;
        let taker = self.busy.entry(target).or_default();
        taker.takes += 1;
        taker.taken_bytes += bytes;
        self.copies.insert((chunk, target), lease);
    }

    /// Like [`OrderLeases::grant_copy`], for a shard that its source computes. The source's workload grows by the four shards it reads.
    pub fn grant_rebuild(
        &mut self,
        chunk: ChunkId,
        epoch: Epoch,
        source: (NodeId, Incarnation),
        copy: &CopyOrder,
        bytes: u64,
        now: Duration,
    ) {
        self.grant_copy(chunk, epoch, source, copy, bytes, now);
        let further = (DATA_SHARDS as u64 - 1) * bytes;
        self.copies.entry((chunk, copy.target)).and_modify(|lease| lease.source_bytes += further);
        self.busy.entry(source.0).or_default().sent_bytes += further;
    }

    /// Records an order to compute the parity of a group as in progress. `chunk` is its first parity chunk.
    pub fn grant_encoding(&mut self, chunk: ChunkId, (node, incarnation): (NodeId, Incarnation), now: Duration) {
        self.encodings.insert(chunk, (node, incarnation, now + Duration::from_millis(ENCODING_LEASE_MS)));
    }

    /// Returns the groups whose parity is being computed, each with its node.
    pub fn encodings(&self) -> impl Iterator<Item = (GroupId, NodeId)> {
        self.encodings.iter().map(|(chunk, (node, ..))| ((chunk.blob.number, chunk.index.group().data()), *node))
    }

    /// Ends the order of `node` to compute the parity of a group. Returns false if it has none.
    pub fn settle_encoding(&mut self, (blob, group): GroupId, node: NodeId) -> bool {
        let is_it = |chunk: &ChunkId, lease: &mut (NodeId, _, _)| {
            (chunk.blob.number, chunk.index.group().data(), lease.0) == (blob, group, node)
        };
        self.encodings.extract_if(.., is_it).count() > 0
    }

    /// Records an order to read back and check a node's own copy of a chunk as in progress for [`ORDER_LEASE_MS`].
    /// `bytes` is the size of the copy.
    pub fn grant_verify(
        &mut self,
        chunk: ChunkId,
        (node, incarnation): (NodeId, Incarnation),
        bytes: u64,
        now: Duration,
    ) {
        self.end_verify((chunk, node));
        let busy = self.busy.entry(node).or_default();
        busy.verifies += 1;
        busy.verified_bytes += bytes;
        self.verifies.insert((chunk, node), VerifyLease { incarnation, bytes, until: now + LEASE, settled: false });
    }

    /// Renews the lease of an order that is being sent to `node`. Returns false if the order must not be sent, because
    /// its lease has ended or its result has arrived.
    pub fn hand_out(&mut self, node: NodeId, task: &OrderTask, now: Duration) -> bool {
        let is_wanted = self.wants(node, task);
        let until = match task {
            OrderTask::Encode { .. } => return is_wanted,
            OrderTask::Copy { chunk, copy, .. } | OrderTask::Rebuild { chunk, copy, .. } => {
                self.copies.get_mut(&(*chunk, copy.target)).map(|lease| &mut lease.until)
            }
            OrderTask::Verify { chunk, .. } => self.verifies.get_mut(&(*chunk, node)).map(|lease| &mut lease.until),
        };
        until.filter(|_| is_wanted).map(|until| *until = now + LEASE).is_some()
    }

    /// Renews the leases of the copies that `source` is sending, each given with its target. On a slow link, a copy can take
    /// longer than a lease. A running copy without a lease, such as one that an earlier leader has ordered, is remembered too.
    pub fn renew(&mut self, source: NodeId, copying: &[(ChunkId, NodeId)], now: Duration) {
        for copy in copying {
            match self.copies.get_mut(copy).filter(|lease| lease.source.0 == source) {
                Some(lease) => lease.until = now + LEASE,
                None => self.unknown_until = self.unknown_until.max(now + LEASE),
            }
        }
    }

    /// Returns true if the order still counts as in progress and its result has not arrived yet.
    #[must_use]
    pub fn wants(&self, node: NodeId, task: &OrderTask) -> bool {
        match task {
            OrderTask::Encode { chunk, .. } => self.encodings.get(chunk).is_some_and(|lease| lease.0 == node),
            OrderTask::Copy { chunk, epoch, copy, .. } | OrderTask::Rebuild { chunk, epoch, copy, .. } => self
                .copies
                .get(&(*chunk, copy.target))
                .is_some_and(|lease| lease.source.0 == node && lease.epoch == *epoch && !lease.settled),
            OrderTask::Verify { chunk, .. } => self.verifies.get(&(*chunk, node)).is_some_and(|lease| !lease.settled),
        }
    }

    /// Records the result of an order that `node` has executed. If a copy was made, returns its size in bytes.
    pub fn settle(&mut self, node: NodeId, receipt: &Receipt, now: Duration) -> Option<u64> {
        let Receipt { chunk, copy, outcome, .. } = *receipt;
        match outcome {
            OrderOutcome::Done { .. } => {}
            // The node can get a new copy at once.
            OrderOutcome::SourceMissing if receipt.mark == OrderMark::NONE => {}
            OrderOutcome::SourceMissing
            | OrderOutcome::SourceDamaged
            | OrderOutcome::SourceUnreadable
            | OrderOutcome::Disagrees => {
                self.avoided.insert((chunk, node), now + AVOID);
            }
            OrderOutcome::TargetFailed => {
                self.avoided.extend(copy.map(|copy| ((chunk, copy.target), now + AVOID)));
                self.doubted.insert((chunk, node), now + AVOID);
            }
            OrderOutcome::TargetConflicts => {
                self.avoided.extend(copy.map(|copy| ((chunk, copy.target), now + AVOID)));
            }
        }
        let Some(copy) = copy else {
            if let Some(lease) = self.verifies.get_mut(&(chunk, node)) {
                lease.settled = true;
            }
            return None;
        };
        let lease =
            self.copies.get_mut(&(chunk, copy.target)).filter(|lease| lease.source.0 == node && !lease.settled)?;
        lease.settled = true;
        matches!(outcome, OrderOutcome::Done { .. }).then_some(lease.bytes)
    }

    /// Ends the leases of orders whose results are recorded in the replicated state. Call this just before the state is
    /// read for the next round of planning. Returns true if fewer than [`REPAIR_COPIES_MAX`] copies are in progress, so
    /// that more can be planned.
    pub fn begin_round(&mut self) -> bool {
        self.end(|_, copy| copy.settled, |_, verify| verify.settled);
        self.copies.len() < REPAIR_COPIES_MAX
    }

    /// Ends the leases of orders that have timed out, or whose nodes have died or restarted. These orders no longer
    /// count as in progress and can be planned again. Returns their number.
    pub fn expire(&mut self, nodes: &KnownNodes, now: Duration) -> usize {
        self.avoided.retain(|_, until| now < *until);
        self.doubted.retain(|_, until| now < *until);
        let late = self.copies.iter().filter(|(_, lease)| !lease.settled && now >= lease.until);
        self.doubted.extend(late.map(|((chunk, _), lease)| ((*chunk, lease.source.0), now + AVOID)));
        let lives = |(node, incarnation): (NodeId, Incarnation)| {
            nodes.get(&node).is_some_and(|node| node.health != Health::Dead && node.incarnation == incarnation)
        };
        self.encodings.retain(|_, (node, incarnation, until)| now < *until && lives((*node, *incarnation)));
        self.end(
            |target, it| !it.settled && (now >= it.until || !lives((target, it.incarnation)) || !lives(it.source)),
            |node, it| !it.settled && (now >= it.until || !lives((node, it.incarnation))),
        )
    }

    /// Ends the leases for which `ends_copy` or `ends_verify` returns true. Returns the number of ended leases.
    fn end(
        &mut self,
        ends_copy: impl Fn(NodeId, &CopyLease) -> bool,
        ends_verify: impl Fn(NodeId, &VerifyLease) -> bool,
    ) -> usize {
        let copies = self.copies.iter().filter(|((_, target), it)| ends_copy(*target, it));
        let copies: Vec<_> = copies.map(|(place, _)| *place).collect();
        let verifies = self.verifies.iter().filter(|((_, node), it)| ends_verify(*node, it));
        let verifies: Vec<_> = verifies.map(|(place, _)| *place).collect();
        copies.iter().for_each(|place| self.end_copy(*place));
        verifies.iter().for_each(|place| self.end_verify(*place));
        copies.len() + verifies.len()
    }

    fn end_copy(&mut self, place: (ChunkId, NodeId)) {
        let Some(lease) = self.copies.remove(&place) else { return };
        self.unknown_until = self.unknown_until.max(lease.until);
        self.ease(lease.source.0, |busy| {
            busy.sends -= 1;
            busy.sent_bytes -= lease.source_bytes;
        });
        self.ease(place.1, |busy| {
            busy.takes -= 1;
            busy.taken_bytes -= lease.bytes;
        });
    }

    fn end_verify(&mut self, place: (ChunkId, NodeId)) {
        let Some(lease) = self.verifies.remove(&place) else { return };
        self.ease(place.1, |busy| {
            busy.verifies -= 1;
            busy.verified_bytes -= lease.bytes;
        });
    }

    fn ease(&mut self, node: NodeId, less: impl FnOnce(&mut NodeWorkload)) {
        if let Some(busy) = self.busy.get_mut(&node) {
            less(busy);
            if *busy == NodeWorkload::default() {
                self.busy.remove(&node);
            }
        }
    }
}
