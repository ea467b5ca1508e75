//! A storage node's queue of chunks to copy to other nodes, and of local replicas to verify.
//!
//! Copies start in this order:
//!
//! 1. Urgent orders of the metadata leader, for chunks that have only one replica left.
//! 2. The leader's other orders, oldest first, because the leader sends the most important ones
//!    first.
//! 3. Replicas that uploads did not wait for. The next one goes to the target with the fewest
//!    copies in progress.
//!
//! While clients use the node, the second class is *throttled*: its copies start after a pause. The
//! other classes keep running.
//!
//! A failing target does not delay other targets. It gets one copy at a time, with growing pauses,
//! until a copy succeeds. After `ORDERED_TRIES_MAX` consecutive failures, the queue abandons the
//! leader's orders for this target, so that the leader can choose another one. A copy that has not
//! started by its deadline is dropped, and the leader orders it again later.

use dfs_core::limit::{
    COPIES_AT_ONCE_MAX, COPIES_QUEUED_MAX, ORDER_WITHIN_MS, ORDERS_PER_HEARTBEAT_MAX,
};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkId, Epoch, NodeId};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::CopyPermit;
use dfs_core::wire::membership::{CopyOrder, OrderMark, StripeSources};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The leader's orders for a target are abandoned after this many consecutive failures.
///
/// The leader can then choose another target.
const ORDERED_TRIES_MAX: u32 = 4;

/// The longest throttling pause. An order that arrives during it can still meet its deadline.
const THROTTLE_MAX: Duration = Duration::from_millis(ORDER_WITHIN_MS / 4);

/// A chunk to copy to another node, or a local replica to verify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedCopy {
    /// The chunk to copy or verify.
    pub chunk: ChunkId,
    /// The number of the placement (the choice of storage nodes) for which the chunk was written.
    pub epoch: Epoch,
    /// The checksum that the chunk should have.
    pub checksum: Digest,
    /// The node that receives the chunk. `None` for the verification of a local replica.
    pub target: Option<NodeAddress>,
    /// Authorizes the write on the target. `None` for the verification of a local replica.
    pub permit: Option<CopyPermit>,
    /// The copy is dropped if it is still waiting at this time.
    pub deadline: Instant,
    /// Whether an upload or the metadata leader requested this copy.
    pub origin: CopyOrigin,
    /// Where the bytes come from.
    pub work: CopyWork,
}

/// Where the bytes of a copy come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CopyWork {
    /// Read the chunk from this node's disk.
    Stored,
    /// Compute the chunk from these other shards of its stripe.
    Rebuild(Box<StripeSources>),
    /// Compute the parity of these stripes, and report only its checksums.
    Encode(Vec<StripeSources>),
}

/// Who requested a copy, with the details that are needed to report its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOrigin {
    /// An upload finished without waiting for this copy.
    Upload {
        /// The length of the chunk in bytes.
        length: u32,
    },
    /// The metadata leader ordered this job. Each node involved verifies its whole replica.
    Order {
        /// The term and log index of the leader's order. The report about the order repeats them.
        mark: OrderMark,
        /// The leader's details about the new replica. `None` for an order to verify a replica.
        copy: Option<CopyOrder>,
        /// True if the chunk had only one replica left when the leader planned the order.
        is_urgent: bool,
    },
}

/// Identifies a queued copy.
///
/// The same chunk and target can be queued twice: once for an upload and once for an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyKey {
    /// The chunk to copy or verify.
    pub chunk: ChunkId,
    /// The number of the placement for which the chunk was written.
    pub epoch: Epoch,
    /// The node that receives the chunk, if there is one.
    pub target: Option<NodeId>,
    /// True if the metadata leader ordered the copy.
    pub is_ordered: bool,
}

/// The priority classes of copies. Earlier variants start first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Urgent,
    Ordered,
    Upload,
}

/// The sort key that decides which target is served next. The lowest rank wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    priority: Priority,
    /// The number of copies that are running to the target. Always 0 for the leader's orders.
    load: usize,
    /// The value of `CopyQueue::clock` when the wait began.
    waiting_since: u64,
}

impl QueuedCopy {
    fn priority(&self) -> Priority {
        match self.origin {
            CopyOrigin::Order { is_urgent: true, .. } => Priority::Urgent,
            CopyOrigin::Order { .. } => Priority::Ordered,
            CopyOrigin::Upload { .. } => Priority::Upload,
        }
    }

    /// Returns the key that identifies this copy in the queue.
    #[must_use]
    pub fn key(&self) -> CopyKey {
        CopyKey {
            chunk: self.chunk,
            epoch: self.epoch,
            target: self.target_node(),
            is_ordered: self.is_ordered(),
        }
    }

    fn target_node(&self) -> Option<NodeId> {
        self.target.map(|target| target.node)
    }

    /// Returns true if the metadata leader ordered this copy.
    #[must_use]
    pub fn is_ordered(&self) -> bool {
        matches!(self.origin, CopyOrigin::Order { .. })
    }
}

/// How a copy ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyResult {
    Succeeded,
    Failed,
}

/// The copies and verifications of a storage node that are waiting or running.
#[derive(Debug, Default)]
pub struct CopyQueue {
    /// One queue for each target node. Jobs without a target are under `None`.
    targets: BTreeMap<Option<NodeId>, TargetQueue>,
    /// The keys of all waiting and running copies.
    keys: BTreeSet<CopyKey>,
    /// The number of waiting and running copies that come from uploads.
    pending: usize,
    running: usize,
    /// A logical clock, which ticks whenever a copy is queued or started.
    clock: u64,
    /// Non-urgent orders do not start before this time.
    throttled_until: Option<Instant>,
}

/// A copy that waits for its turn.
#[derive(Debug)]
struct WaitingCopy {
    /// The value of `CopyQueue::clock` when the copy was queued.
    queued_at: u64,
    copy: QueuedCopy,
}

/// The copies that wait for one target node, and the state of its backoff.
#[derive(Debug, Default)]
struct TargetQueue {
    /// The latest known address of the target. `None` for verifications on this node.
    address: Option<NodeAddress>,
    /// The copies to make, sorted by priority and then by age.
    waiting: VecDeque<WaitingCopy>,
    running: usize,
    /// The value of `CopyQueue::clock` when the last copy to this target started.
    last_start: u64,
    /// The number of failures since the last successful copy to this target.
    ///
    /// Concurrent failures count as one. A new order for this target resets the count.
    failures: u32,
    /// When the pause after the last failure ends. `None` if the target has not failed recently.
    due: Option<Instant>,
}

impl TargetQueue {
    /// Returns true if a copy may start now. A failing target gets only one copy at a time.
    fn is_ready(&self, now: Instant) -> bool {
        let is_backoff_over = self.due.is_none_or(|due| due <= now);
        is_backoff_over && (self.failures == 0 || self.running == 0)
    }

    /// Returns the index in `waiting` of the next copy to start, if there is one.
    fn next_index(&self, is_throttled: bool) -> Option<usize> {
        let top_priority = self.waiting.front()?.copy.priority();

        // While repair is throttled, skip past the leader's non-urgent orders, to the first copy
        // for an upload.
        let index = if top_priority == Priority::Ordered && is_throttled {
            self.waiting_orders()
        } else {
            0
        };
        if index < self.waiting.len() { Some(index) } else { None }
    }

    /// Queues `copy` behind all copies of the same or a higher priority.
    fn insert(&mut self, queued_at: u64, copy: QueuedCopy) {
        let index = self.waiting.partition_point(|entry| entry.copy.priority() <= copy.priority());
        self.waiting.insert(index, WaitingCopy { queued_at, copy });
    }

    /// Returns the number of copies at the front of `waiting` that the leader ordered.
    fn waiting_orders(&self) -> usize {
        self.waiting.partition_point(|entry| entry.copy.is_ordered())
    }

    /// Ranks the copy at `index` against the next copies of other targets.
    ///
    /// Among orders of equal priority, the oldest wins. Among copies for uploads, the least busy
    /// target wins.
    fn rank(&self, index: usize) -> Rank {
        let WaitingCopy { queued_at, copy } = &self.waiting[index];
        if copy.is_ordered() {
            Rank { priority: copy.priority(), load: 0, waiting_since: *queued_at }
        } else {
            Rank { priority: Priority::Upload, load: self.running, waiting_since: self.last_start }
        }
    }
}

impl CopyQueue {
    /// Returns the number of waiting and running copies that come from uploads.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// Adds a copy, unless the queue already contains it. Returns false if the queue is full.
    ///
    /// Part of the queue's capacity is reserved for the leader's orders. Copies for uploads cannot
    /// use it.
    pub fn add(&mut self, copy: QueuedCopy) -> bool {
        if self.keys.contains(&copy.key()) {
            return true;
        }

        let reserve = if copy.is_ordered() { 0 } else { ORDERS_PER_HEARTBEAT_MAX };
        if self.keys.len() + reserve >= COPIES_QUEUED_MAX {
            return false;
        }

        self.keys.insert(copy.key());
        self.pending += usize::from(!copy.is_ordered());

        let target = self.targets.entry(copy.target_node()).or_default();
        target.address = copy.target;
        if copy.is_ordered() {
            // The leader only orders copies to nodes that send heartbeats, so the target can be
            // tried again at once.
            target.failures = 0;
            target.due = None;
        }

        self.clock += 1;
        target.insert(self.clock, copy);
        true
    }

    /// Removes and returns the next copy to start.
    ///
    /// Returns `None` if too many copies are running, or if no waiting copy may start now. When the
    /// copy ends, the caller must call [`CopyQueue::finish`] or [`CopyQueue::retry`].
    pub fn start_next(&mut self, now: Instant) -> Option<QueuedCopy> {
        let is_throttled = self.throttled_until.is_some_and(|until| now < until);

        while self.running < COPIES_AT_ONCE_MAX {
            let ready_targets = self.targets.values_mut().filter(|target| target.is_ready(now));
            let candidates =
                ready_targets.filter_map(|target| Some((target.next_index(is_throttled)?, target)));
            let (index, target) = candidates.min_by_key(|(index, target)| target.rank(*index))?;

            let mut copy = target.waiting.remove(index)?.copy;
            // Drop a copy that has waited past its deadline. The leader will order it again.
            if copy.deadline <= now {
                self.forget(&copy);
                continue;
            }

            // Use the target's latest address, which may have changed while the copy waited.
            copy.target = target.address;

            self.clock += 1;
            self.running += 1;
            target.running += 1;
            target.last_start = self.clock;
            return Some(copy);
        }

        None
    }

    /// Returns the next time at which a target's backoff or the throttling ends.
    ///
    /// Returns `None` if neither delays a waiting copy.
    #[must_use]
    pub fn next_due(&self, now: Instant) -> Option<Instant> {
        let targets_with_work = self.targets.values().filter(|target| !target.waiting.is_empty());
        let backoff_ends = targets_with_work.filter_map(|target| target.due);
        let throttle_end = if self.waiting_orders() > 0 { self.throttled_until } else { None };

        backoff_ends.chain(throttle_end).filter(|due| *due > now).min()
    }

    /// Delays non-urgent orders by `pause`, in addition to any pause that is in effect.
    ///
    /// The pause is shortened if many orders wait or a deadline is near, so that all orders start
    /// in time.
    pub fn throttle(&mut self, now: Instant, pause: Duration) {
        // All pauses together may use up half of the time until the nearest deadline.
        let mut budget = THROTTLE_MAX;
        let mut order_count: u32 = 0;
        for target in self.targets.values() {
            for order in target.waiting.iter().take(target.waiting_orders()) {
                budget = budget.min(order.copy.deadline.saturating_duration_since(now) / 2);
                order_count += 1;
            }
        }

        // Divide the budget evenly among the waiting orders.
        let pause = pause.min(budget / order_count.max(1));
        let pause_start = self.throttled_until.map_or(now, |until| until.max(now));
        self.throttled_until = Some((pause_start + pause).min(now + budget));
    }

    /// Returns the number of waiting copies that the leader ordered.
    fn waiting_orders(&self) -> usize {
        self.targets.values().map(TargetQueue::waiting_orders).sum()
    }

    /// Removes a copy that ended. A success also ends the target's backoff.
    pub fn finish(&mut self, copy: &QueuedCopy, result: CopyResult) {
        let Some(target) = self.targets.get_mut(&copy.target_node()) else { return };
        target.running -= 1;
        self.running -= 1;

        if result == CopyResult::Succeeded {
            target.failures = 0;
            target.due = None;
        }

        self.forget(copy);
    }

    /// Puts a failed copy back into the queue, and pauses copies to the same target.
    ///
    /// `pause` maps the number of consecutive failures to the length of the pause. After too many
    /// failures, the leader's orders for this target are abandoned and returned.
    pub fn retry(
        &mut self,
        copy: QueuedCopy,
        now: Instant,
        pause: impl FnOnce(u32) -> Duration,
    ) -> Vec<QueuedCopy> {
        let Some(target) = self.targets.get_mut(&copy.target_node()) else { return Vec::new() };
        target.running -= 1;
        self.running -= 1;

        // Queue the copy behind the others, because the chunk rather than the target may have
        // caused the failure.
        self.clock += 1;
        target.insert(self.clock, copy);

        // Copies that ran at the same time usually fail for the same reason, so they count as one
        // failure.
        if target.due.is_none_or(|due| due <= now) {
            target.failures += 1;
            target.due = Some(now + pause(target.failures));
        }

        if target.failures < ORDERED_TRIES_MAX {
            return Vec::new();
        }

        let abandoned_copies: Vec<_> =
            target.waiting.drain(..target.waiting_orders()).map(|entry| entry.copy).collect();
        for copy in &abandoned_copies {
            self.forget(copy);
        }
        abandoned_copies
    }

    /// Forgets a copy that is neither waiting nor running, and its target if that is now idle.
    fn forget(&mut self, copy: &QueuedCopy) {
        self.keys.remove(&copy.key());
        self.pending -= usize::from(!copy.is_ordered());

        let is_idle = |target: &TargetQueue| target.waiting.is_empty() && target.running == 0;
        if self.targets.get(&copy.target_node()).is_some_and(is_idle) {
            self.targets.remove(&copy.target_node());
        }
    }
}

#[cfg(test)]
mod tests;
