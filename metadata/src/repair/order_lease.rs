//! The repair orders in progress. They exist only in the leader's memory.
//!
//! A *lease* is the time for which an order counts as in progress. An order gets a lease when it is
//! planned, and a new one when it is sent and with each heartbeat that lists its copy as running.
//! The lease ends when the result arrives, after [`ORDER_LEASE_MS`], or when a node that takes
//! part dies or restarts.
//!
//! A node that failed with a chunk is not used for this chunk for a while. If a copy did not
//! arrive, either node may be the cause. The sending node is then used for this chunk only if there
//! is no other. A node that merely lacks the chunk can receive it at once.
//!
//! A new leader has no leases and may order a copy that is already in progress. That is harmless:
//! the receiving node finds that it has the replica, or at worst the chunk gets a surplus replica.

use super::salvage::SalvageAttempts;
use crate::repair::{GroupFacts, KnownNodes, NodeFacts};
use dfs_core::limit::{ENCODING_LEASE_MS, ORDER_AVOID_MS, ORDER_LEASE_MS, REPAIR_COPIES_MAX};
use dfs_core::placement::erasure::DATA_SHARDS;
use dfs_core::types::id::{ChunkId, Epoch, GroupId, Incarnation, NodeId};
use dfs_core::wire::membership::{
    CopyOrder, OrderMark, OrderOutcome, OrderSize, OrderTask, Receipt,
};
use dfs_core::wire::metadata::Health;
use std::collections::BTreeMap;
use std::time::Duration;

const LEASE: Duration = Duration::from_millis(ORDER_LEASE_MS);
const AVOID: Duration = Duration::from_millis(ORDER_AVOID_MS);

/// The leases of all repair orders in progress.
#[derive(Clone, Debug, Default)]
pub struct OrderLeases {
    /// The leases of copy orders, by chunk and receiving node.
    copies: BTreeMap<(ChunkId, NodeId), CopyLease>,
    /// The leases of verify orders, by chunk and by the node that verifies its replica.
    verifies: BTreeMap<(ChunkId, NodeId), VerifyLease>,
    /// The leases of orders to compute parity, by group.
    encodings: BTreeMap<GroupId, EncodingLease>,
    /// The repair work in progress on each node.
    busy: BTreeMap<NodeId, NodeWorkload>,
    /// The copies that each source has sent to each target since they last filled an order.
    open_pairs: BTreeMap<(NodeId, NodeId), OrderSize>,
    /// Nodes that failed with a chunk. A node is not used for this chunk until the given time.
    avoided: BTreeMap<(ChunkId, NodeId), Duration>,
    /// Nodes that did not find a chunk. A node is not asked to read it until the given time.
    lacking: BTreeMap<(ChunkId, NodeId), Duration>,
    /// Senders of copies that did not arrive, by chunk. Other senders are preferred for this chunk
    /// until the given time.
    doubted: BTreeMap<(ChunkId, NodeId), Duration>,
    /// Until this time, copies may be running without a lease.
    ///
    /// That happens if a node is silent or received an order twice, or if an earlier leader ordered
    /// the copy.
    unleased_copies_until: Duration,
    /// The attempts to salvage chunks from damaged replicas.
    pub(super) salvages: SalvageAttempts,
}

/// A storage node's process at the time when an order was planned.
#[derive(Clone, Copy, Debug)]
pub struct NodeProcess {
    /// The id of the node.
    pub node: NodeId,
    /// The node's incarnation. If it changes, the node has restarted and lost the order.
    pub incarnation: Incarnation,
}

/// An order to copy a chunk that counts as in progress until its lease ends.
#[derive(Clone, Debug)]
struct CopyLease {
    epoch: Epoch,
    /// The process that sends the replica.
    source: NodeProcess,
    /// The incarnation of the node that receives the replica.
    incarnation: Incarnation,
    /// The node whose lost replica the new one replaces.
    replaces: Option<NodeId>,
    bytes: u64,
    /// The bytes that the order adds to the workload of its source.
    source_bytes: u64,
    until: Duration,
    /// True once the result of the order is recorded in the replicated state. The lease then lasts
    /// until the next round of planning, because the current round may have read the state earlier.
    settled: bool,
}

/// An order to read a replica back and compare its checksum.
#[derive(Clone, Debug)]
struct VerifyLease {
    /// The incarnation of the node that has the order.
    incarnation: Incarnation,
    bytes: u64,
    until: Duration,
    /// True once the order's result is recorded. The next round of planning then ends the lease.
    settled: bool,
}

/// An order to compute the parity of a group.
#[derive(Clone, Debug)]
struct EncodingLease {
    encoder: NodeProcess,
    bytes: u64,
    until: Duration,
}

/// The repair work in progress on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeWorkload {
    /// Number of replicas that the node is sending.
    pub sends: usize,
    /// Total size of the replicas that the node is sending, in bytes.
    pub sent_bytes: u64,
    /// Number of replicas that the node is receiving.
    pub takes: usize,
    /// Total size of the replicas that the node is receiving, in bytes.
    pub incoming_bytes: u64,
    /// Number of replicas that the node is verifying.
    pub verifies: usize,
    /// Total size of the replicas that the node is verifying, in bytes.
    pub verified_bytes: u64,
    /// Number of groups whose parity the node is computing.
    pub encodings: usize,
    /// Total size of the data in these groups, in bytes.
    pub encoded_bytes: u64,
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

    /// Assumes for a while that copies ordered by an earlier leader are still running.
    pub fn expect_unknown_copies(&mut self, now: Duration) {
        // Wait for two lease periods, because a lease restarts when its order is sent again.
        self.unleased_copies_until = self.unleased_copies_until.max(now + 2 * LEASE);
    }

    /// Returns true if repair copies may be running, with or without a lease.
    #[must_use]
    pub fn copies_may_run(&self, now: Duration) -> bool {
        !self.copies.is_empty() || now < self.unleased_copies_until
    }

    /// Returns the number of verify orders in progress.
    #[must_use]
    pub fn verifies(&self) -> usize {
        self.verifies.len()
    }

    /// Returns the number of orders of all kinds in progress.
    #[must_use]
    pub fn orders(&self) -> usize {
        self.copies.len() + self.verifies.len() + self.encodings.len()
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
        // Walk both sorted maps in step. A lookup for each node would dominate the time of repair
        // planning.
        let mut workloads = self.busy.iter().peekable();
        nodes.iter().map(move |(node, facts)| {
            while workloads.next_if(|(other, _)| *other < node).is_some() {}
            let workload =
                workloads.next_if(|(other, _)| *other == node).map(|(_, workload)| *workload);
            (*node, facts, workload.unwrap_or_default())
        })
    }

    /// Returns the copies of a chunk that are in progress for this epoch.
    ///
    /// Each item is the receiving node and, if any, the node whose lost replica it replaces.
    pub fn of_chunk(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
    ) -> impl Iterator<Item = (NodeId, Option<NodeId>)> {
        let leases = self.copies.range((chunk, NodeId(0))..=(chunk, NodeId(u64::MAX)));
        leases
            .filter(move |(_, lease)| lease.epoch == epoch)
            .map(|((_, target), lease)| (*target, lease.replaces))
    }

    /// Returns the nodes that must not receive a replica of the chunk now.
    ///
    /// These nodes are already receiving one, of any epoch, or recently failed to store or read the
    /// chunk.
    pub fn unfit_targets(&self, chunk: ChunkId, now: Duration) -> impl Iterator<Item = NodeId> {
        let keys = (chunk, NodeId(0))..=(chunk, NodeId(u64::MAX));
        let receivers = self.copies.range(keys.clone()).map(|((_, target), _)| *target);
        let failures = self.avoided.range(keys).filter(move |(_, until)| now < **until);
        receivers.chain(failures.map(|((_, node), _)| *node))
    }

    /// Returns the targets to which `source` has sent so little that `length` more bytes could
    /// share an order.
    pub(super) fn open_targets(&self, source: NodeId, length: u32) -> impl Iterator<Item = NodeId> {
        let pairs = self.open_pairs.range((source, NodeId(0))..=(source, NodeId(u64::MAX)));
        pairs.filter(move |(_, size)| size.has_space(length.into())).map(|((_, target), _)| *target)
    }

    /// Returns true if the node is verifying its replica of the chunk.
    #[must_use]
    pub fn is_verifying(&self, chunk: ChunkId, node: NodeId) -> bool {
        self.verifies.contains_key(&(chunk, node))
    }

    /// Returns true if the node recently failed to store or to read this chunk.
    #[must_use]
    pub fn is_avoided(&self, chunk: ChunkId, node: NodeId, now: Duration) -> bool {
        self.avoided.get(&(chunk, node)).is_some_and(|until| now < *until)
    }

    /// Returns true if the node is not avoided for this chunk, and has not recently missed it.
    #[must_use]
    pub fn may_read(&self, chunk: ChunkId, node: NodeId, now: Duration) -> bool {
        let is_lacking = self.lacking.get(&(chunk, node)).is_some_and(|until| now < *until);
        !is_lacking && !self.is_avoided(chunk, node, now)
    }

    /// Returns true if some node is avoided for a chunk of the group or of its parity.
    pub(super) fn has_recent_failure(&self, group: &GroupFacts) -> bool {
        let stripes = group.coding().into_iter().flat_map(|facts| &facts.stripes);
        group.chunks.iter().chain(stripes.flat_map(|stripe| &stripe.shards)).any(|facts| {
            let keys = (facts.chunk, NodeId(0))..=(facts.chunk, NodeId(u64::MAX));
            self.avoided.range(keys.clone()).chain(self.lacking.range(keys)).next().is_some()
        })
    }

    /// Lets a node take part in a chunk's repair again, although it recently failed with it.
    pub(super) fn stop_avoiding(&mut self, chunk: ChunkId, node: NodeId) {
        self.avoided.remove(&(chunk, node));
        self.lacking.remove(&(chunk, node));
    }

    /// Returns true if the node recently sent a copy of this chunk that did not arrive.
    #[must_use]
    pub fn is_doubted(&self, chunk: ChunkId, node: NodeId, now: Duration) -> bool {
        self.doubted.get(&(chunk, node)).is_some_and(|until| now < *until)
    }

    /// Grants a lease of [`ORDER_LEASE_MS`] for an order to copy a chunk of `bytes` bytes.
    pub fn grant_copy(
        &mut self,
        chunk: ChunkId,
        epoch: Epoch,
        source: NodeProcess,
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
        // Replace any earlier lease for this chunk and target, and add to both nodes' workloads.
        self.end_copy(chunk, target);

        let sender = self.busy.entry(source.node).or_default();
        sender.sends += 1;
        sender.sent_bytes += bytes;

        let receiver = self.busy.entry(target).or_default();
        receiver.takes += 1;
        receiver.incoming_bytes += bytes;

        self.copies.insert((chunk, target), lease);

        // Close the pair once it has no space for another chunk like this one.
        let size = self.open_pairs.entry((source.node, target)).or_default();
        if !(size.try_add(bytes) && size.has_space(bytes)) {
            self.open_pairs.remove(&(source.node, target));
        }
    }

    /// Grants a lease for an order in which `source` rebuilds a shard from the rest of its stripe.
    ///
    /// The source's workload counts all [`DATA_SHARDS`] shards that it has to read, not just one.
    pub fn grant_rebuild(
        &mut self,
        chunk: ChunkId,
        epoch: Epoch,
        source: NodeProcess,
        copy: &CopyOrder,
        bytes: u64,
        now: Duration,
    ) {
        self.grant_copy(chunk, epoch, source, copy, bytes, now);

        let extra_bytes = (DATA_SHARDS as u64 - 1) * bytes;
        self.copies
            .entry((chunk, copy.target))
            .and_modify(|lease| lease.source_bytes += extra_bytes);
        self.busy.entry(source.node).or_default().sent_bytes += extra_bytes;
    }

    /// Grants a lease for an order to compute the parity of a group with `bytes` of data.
    pub fn grant_encoding(
        &mut self,
        group: GroupId,
        encoder: NodeProcess,
        bytes: u64,
        now: Duration,
    ) {
        self.end_encoding(group);

        let workload = self.busy.entry(encoder.node).or_default();
        workload.encodings += 1;
        workload.encoded_bytes += bytes;

        let until = now + Duration::from_millis(ENCODING_LEASE_MS);
        self.encodings.insert(group, EncodingLease { encoder, bytes, until });
    }

    /// Returns true if the group's parity is being computed.
    #[must_use]
    pub fn is_encoding(&self, group: GroupId) -> bool {
        self.encodings.contains_key(&group)
    }

    /// Ends the lease of `node` for computing a group's parity. Returns false if there is none.
    pub fn settle_encoding(&mut self, group: GroupId, node: NodeId) -> bool {
        let has_lease = self.encodings.get(&group).is_some_and(|lease| lease.encoder.node == node);
        if has_lease {
            self.end_encoding(group);
        }
        has_lease
    }

    /// Grants a lease of [`ORDER_LEASE_MS`] for an order to verify a replica of `bytes` bytes.
    pub fn grant_verify(
        &mut self,
        chunk: ChunkId,
        node: NodeId,
        incarnation: Incarnation,
        bytes: u64,
        now: Duration,
    ) {
        self.end_verify(chunk, node);

        let workload = self.busy.entry(node).or_default();
        workload.verifies += 1;
        workload.verified_bytes += bytes;

        self.verifies.insert(
            (chunk, node),
            VerifyLease { incarnation, bytes, until: now + LEASE, settled: false },
        );
    }

    /// Renews the lease of an order that is being sent to `node`.
    ///
    /// Returns true if the order should be sent, and false if its lease has ended or its result has
    /// arrived.
    pub fn hand_out(&mut self, node: NodeId, task: &OrderTask, now: Duration) -> bool {
        if !self.wants(node, task) {
            return false;
        }

        let expiry = match task {
            // The lease of an encoding is never extended.
            OrderTask::Encode { .. } => None,
            OrderTask::Copy { chunk, copy, .. } | OrderTask::Rebuild { chunk, copy, .. } => {
                self.copies.get_mut(&(*chunk, copy.target)).map(|lease| &mut lease.until)
            }
            OrderTask::Verify { chunk, .. } => {
                self.verifies.get_mut(&(*chunk, node)).map(|lease| &mut lease.until)
            }
        };
        if let Some(expiry) = expiry {
            *expiry = now + LEASE;
        }
        true
    }

    /// Renews the leases of the copies that `source` reports as running, by chunk and target.
    ///
    /// On a slow link, a copy can take longer than its lease. A running copy without a lease, such
    /// as one that an earlier leader ordered, still counts for [`OrderLeases::copies_may_run`].
    pub fn renew(&mut self, source: NodeId, copying: &[(ChunkId, NodeId)], now: Duration) {
        for copy in copying {
            match self.copies.get_mut(copy).filter(|lease| lease.source.node == source) {
                Some(lease) => lease.until = now + LEASE,
                None => self.unleased_copies_until = self.unleased_copies_until.max(now + LEASE),
            }
        }
    }

    /// Returns true if `node` holds a lease for the order, and no result has `settled` it yet.
    #[must_use]
    pub fn wants(&self, node: NodeId, task: &OrderTask) -> bool {
        match task {
            OrderTask::Encode { chunk, .. } => self
                .encodings
                .get(&data_group(*chunk))
                .is_some_and(|lease| lease.encoder.node == node),
            OrderTask::Copy { chunk, epoch, copy, .. }
            | OrderTask::Rebuild { chunk, epoch, copy, .. } => {
                self.copies.get(&(*chunk, copy.target)).is_some_and(|lease| {
                    lease.source.node == node && lease.epoch == *epoch && !lease.settled
                })
            }
            OrderTask::Verify { chunk, .. } => {
                self.verifies.get(&(*chunk, node)).is_some_and(|lease| !lease.settled)
            }
        }
    }

    /// Records the result of an order that `node` executed. Returns the bytes copied, if any.
    pub fn settle(&mut self, node: NodeId, receipt: &Receipt, now: Duration) -> Option<u64> {
        let Receipt { chunk, copy, outcome, .. } = *receipt;

        // After a failure, avoid the node that may have caused it for a while.
        match outcome {
            OrderOutcome::Done { .. } => {
                self.salvages.forget(chunk);
                self.lacking.remove(&(chunk, copy.map_or(node, |copy| copy.target)));
            }
            // The node reported the loss on its own, so no order failed. It may receive a new
            // replica at once.
            OrderOutcome::SourceMissing if receipt.mark == OrderMark::NONE => {}
            OrderOutcome::FoundDamaged { .. } => return None,
            // This says nothing against the disk, which may be a new and empty one.
            OrderOutcome::SourceMissing => {
                self.lacking.insert((chunk, node), now + AVOID);
            }
            OrderOutcome::SourceDamaged
            | OrderOutcome::SourceUnreadable
            | OrderOutcome::Disagrees => {
                self.avoided.insert((chunk, node), now + AVOID);
            }
            // The copy did not arrive, so either node may be at fault. Avoid the target, and use
            // the sender (`doubted`) only as a last resort.
            OrderOutcome::TargetFailed => {
                self.avoided.extend(copy.map(|copy| ((chunk, copy.target), now + AVOID)));
                self.doubted.insert((chunk, node), now + AVOID);
            }
            OrderOutcome::TargetConflicts => {
                self.avoided.extend(copy.map(|copy| ((chunk, copy.target), now + AVOID)));
            }
        }

        // A receipt without copy details is the result of a verify order.
        let Some(copy) = copy else {
            if let Some(lease) = self.verifies.get_mut(&(chunk, node)) {
                lease.settled = true;
            }
            return None;
        };

        // Mark the copy's lease as finished. Ignore a duplicate receipt, or one from another
        // sender.
        let lease = self
            .copies
            .get_mut(&(chunk, copy.target))
            .filter(|lease| lease.source.node == node && !lease.settled)?;
        lease.settled = true;
        matches!(outcome, OrderOutcome::Done { .. }).then_some(lease.bytes)
    }

    /// Ends the leases of orders whose results are recorded in the replicated state.
    ///
    /// Call this just before reading the state for the next round of planning. Returns true if
    /// fewer than [`REPAIR_COPIES_MAX`] copies are in progress, so that more can be planned.
    pub fn begin_round(&mut self) -> bool {
        self.end(|_, copy| copy.settled, |_, verify| verify.settled);
        self.copies.len() < REPAIR_COPIES_MAX
    }

    /// Ends the leases of orders that timed out, or whose nodes died or restarted.
    ///
    /// These orders can then be planned again. Returns the number of ended copy and verify leases.
    pub fn expire(&mut self, nodes: &KnownNodes, now: Duration) -> usize {
        self.avoided.retain(|_, until| now < *until);
        self.lacking.retain(|_, until| now < *until);
        self.doubted.retain(|_, until| now < *until);
        self.salvages.expire(now);
        if !self.copies_may_run(now) {
            self.open_pairs.clear();
        }

        // If a copy timed out, add its sender to `doubted`, so that the retry prefers another one.
        let timeouts = self.copies.iter().filter(|(_, lease)| !lease.settled && now >= lease.until);
        self.doubted
            .extend(timeouts.map(|((chunk, _), lease)| ((*chunk, lease.source.node), now + AVOID)));

        let is_running = |node: NodeId, incarnation: Incarnation| {
            nodes
                .get(&node)
                .is_some_and(|node| node.health != Health::Dead && node.incarnation == incarnation)
        };
        let copy_has_failed = |target: NodeId, lease: &CopyLease| {
            now >= lease.until
                || !is_running(target, lease.incarnation)
                || !is_running(lease.source.node, lease.source.incarnation)
        };
        let verify_has_failed = |node: NodeId, lease: &VerifyLease| {
            now >= lease.until || !is_running(node, lease.incarnation)
        };

        let failed_encodings = self.encodings.iter().filter(|(_, lease)| {
            now >= lease.until || !is_running(lease.encoder.node, lease.encoder.incarnation)
        });
        let failed_groups: Vec<GroupId> = failed_encodings.map(|(group, _)| *group).collect();
        for group in failed_groups {
            self.end_encoding(group);
        }

        // A `settled` lease has its result, so it has not failed. `begin_round` ends it.
        self.end(
            |target, lease| !lease.settled && copy_has_failed(target, lease),
            |node, lease| !lease.settled && verify_has_failed(node, lease),
        )
    }

    /// Ends the leases that `ends_copy` or `ends_verify` selects, and returns their number.
    fn end(
        &mut self,
        ends_copy: impl Fn(NodeId, &CopyLease) -> bool,
        ends_verify: impl Fn(NodeId, &VerifyLease) -> bool,
    ) -> usize {
        let copies = self.copies.iter().filter(|((_, target), lease)| ends_copy(*target, lease));
        let copies: Vec<_> = copies.map(|(key, _)| *key).collect();
        let verifies = self.verifies.iter().filter(|((_, node), lease)| ends_verify(*node, lease));
        let verifies: Vec<_> = verifies.map(|(key, _)| *key).collect();

        for &(chunk, target) in &copies {
            self.end_copy(chunk, target);
        }
        for &(chunk, node) in &verifies {
            self.end_verify(chunk, node);
        }
        copies.len() + verifies.len()
    }

    /// Removes a copy's lease, and subtracts it from the workloads of both nodes.
    fn end_copy(&mut self, chunk: ChunkId, target: NodeId) {
        let Some(lease) = self.copies.remove(&(chunk, target)) else { return };
        // The copy may still be running until the lease would have expired.
        self.unleased_copies_until = self.unleased_copies_until.max(lease.until);

        self.reduce_workload(lease.source.node, |workload| {
            workload.sends -= 1;
            workload.sent_bytes -= lease.source_bytes;
        });
        self.reduce_workload(target, |workload| {
            workload.takes -= 1;
            workload.incoming_bytes -= lease.bytes;
        });
    }

    /// Removes the lease of a verify order, and subtracts it from the node's workload.
    fn end_verify(&mut self, chunk: ChunkId, node: NodeId) {
        let Some(lease) = self.verifies.remove(&(chunk, node)) else { return };
        self.reduce_workload(node, |workload| {
            workload.verifies -= 1;
            workload.verified_bytes -= lease.bytes;
        });
    }

    /// Removes the lease of an encoding, and subtracts it from the node's workload.
    fn end_encoding(&mut self, group: GroupId) {
        let Some(lease) = self.encodings.remove(&group) else { return };
        self.reduce_workload(lease.encoder.node, |workload| {
            workload.encodings -= 1;
            workload.encoded_bytes -= lease.bytes;
        });
    }

    /// Applies `reduce` to a node's workload, and drops the entry once the node is idle.
    fn reduce_workload(&mut self, node: NodeId, reduce: impl FnOnce(&mut NodeWorkload)) {
        if let Some(workload) = self.busy.get_mut(&node) {
            reduce(workload);
            if *workload == NodeWorkload::default() {
                self.busy.remove(&node);
            }
        }
    }
}

/// Returns the data group that a data chunk or a parity chunk belongs to.
pub(super) fn data_group(chunk: ChunkId) -> GroupId {
    (chunk.blob.number, chunk.index.group().data())
}
