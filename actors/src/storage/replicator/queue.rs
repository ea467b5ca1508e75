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
//! A job is one order with all its chunks, or one replica of an upload. A target that is receiving
//! an urgent order gets no other jobs.
//!
//! Orders and replicas of uploads have separate slots. The latter often go to a node that has just
//! died, where each attempt lasts until a timeout.
//!
//! A failing target does not delay other targets. It gets one copy at a time, with growing pauses,
//! until a copy succeeds. After `ORDERED_TRIES_MAX` consecutive failures, the queue abandons the
//! leader's orders for this target, so that the leader can choose another one. A copy that has not
//! started by its deadline is dropped, and the leader orders it again later.

use crate::storage::transfer::copy::CopyJob;
use dfs_core::limit::{COPIES_AT_ONCE_MAX, COPIES_QUEUED_MAX, TASKS_PER_HEARTBEAT_MAX};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkId, Epoch, NodeId};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::membership::{OrderMark, OrderTask};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The leader's orders for a target are abandoned after this many consecutive failures.
///
/// The leader can then choose another target.
const ORDERED_TRIES_MAX: u32 = 4;

/// A job: chunks to copy to one other node, or local replicas to verify.
#[derive(Clone, Debug)]
pub struct QueuedCopy {
    /// The node that receives the chunks. `None` for work on this node alone.
    pub target: Option<NodeAddress>,
    /// Which jobs this one overtakes.
    pub priority: Priority,
    /// The job is dropped if it is still waiting at this time.
    pub deadline: Instant,
    /// The unfinished tasks of one order, or the single task of an upload.
    pub tasks: Vec<CopyTask>,
}

/// The work for one chunk, with the details that are needed to report its outcome.
#[derive(Clone, Debug)]
pub enum CopyTask {
    /// An upload finished without waiting for this copy.
    Upload {
        /// The chunk and its target.
        job: CopyJob,
        /// The length of the chunk in bytes.
        length: u32,
        /// The checksum of the chunk.
        checksum: Digest,
    },
    /// The metadata leader ordered this task. Each node involved verifies its whole replica.
    Ordered {
        /// The term and log index of the leader's order. The report about the task repeats them.
        mark: OrderMark,
        /// The work.
        task: OrderTask,
    },
}

/// Identifies a queued task.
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
pub enum Priority {
    /// An order for chunks that had only one replica left when the leader planned it.
    Urgent,
    /// Any other order.
    Ordered,
    /// A replica that an upload did not wait for.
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

impl CopyTask {
    /// Returns the key that identifies this task in the queue.
    #[must_use]
    pub fn key(&self) -> CopyKey {
        match *self {
            CopyTask::Upload { job: CopyJob { chunk, epoch, target, .. }, .. } => {
                CopyKey { chunk, epoch, target: Some(target.node), is_ordered: false }
            }
            CopyTask::Ordered { ref task, .. } => {
                let (chunk, epoch, copy) = task.key();
                CopyKey { chunk, epoch, target: copy.map(|copy| copy.target), is_ordered: true }
            }
        }
    }
}

impl QueuedCopy {
    /// Returns the key of the first task. A waiting or running job always has one.
    #[must_use]
    pub fn first_key(&self) -> CopyKey {
        self.tasks[0].key()
    }

    /// Returns the chunk and target of each transfer that the leader has ordered.
    pub fn ordered_transfers(&self) -> impl Iterator<Item = (ChunkId, NodeId)> {
        let keys = self.tasks.iter().map(CopyTask::key).filter(|key| key.is_ordered);
        keys.filter_map(|key| Some((key.chunk, key.target?)))
    }

    fn target_node(&self) -> Option<NodeId> {
        self.target.map(|target| target.node)
    }

    fn is_ordered(&self) -> bool {
        self.priority != Priority::Upload
    }
}

/// Whether any task of a job has succeeded.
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
    /// The keys of all waiting and running tasks.
    keys: BTreeSet<CopyKey>,
    /// The number of waiting and running copies that come from uploads.
    pending: usize,
    /// The number of running orders.
    running_orders: usize,
    /// The number of running copies that come from uploads.
    running_uploads: usize,
    /// A logical clock, which ticks whenever a copy is queued or started.
    clock: u64,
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
    /// How many of the running jobs are urgent.
    running_urgent: usize,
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
        let Some(next) = self.waiting.front() else { return false };
        let is_its_turn = self.running_urgent == 0 || next.copy.priority == Priority::Urgent;
        let is_backoff_over = self.due.is_none_or(|due| due <= now);
        is_its_turn && is_backoff_over && (self.failures == 0 || self.running == 0)
    }

    /// Queues `copy` behind all copies of the same or a higher priority.
    fn insert(&mut self, queued_at: u64, copy: QueuedCopy) {
        let index = self.waiting.partition_point(|entry| entry.copy.priority <= copy.priority);
        self.waiting.insert(index, WaitingCopy { queued_at, copy });
    }

    /// Returns the number of copies at the front of `waiting` that the leader ordered.
    fn waiting_orders(&self) -> usize {
        self.waiting.partition_point(|entry| entry.copy.is_ordered())
    }

    /// Ranks the first waiting copy against the next copies of other targets.
    ///
    /// Among orders of equal priority, the oldest wins. Among copies for uploads, the least busy
    /// target wins.
    fn rank(&self) -> Rank {
        let WaitingCopy { queued_at, copy } = &self.waiting[0];
        if copy.is_ordered() {
            Rank { priority: copy.priority, load: 0, waiting_since: *queued_at }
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

    /// Adds a job, without the tasks that are already queued. Returns false if the queue is full.
    ///
    /// Part of the queue's capacity is reserved for the leader's orders. Copies for uploads cannot
    /// use it.
    pub fn add(&mut self, mut copy: QueuedCopy) -> bool {
        let reserve = if copy.is_ordered() { 0 } else { TASKS_PER_HEARTBEAT_MAX };
        copy.tasks.retain(|task| !self.keys.contains(&task.key()));
        if copy.tasks.is_empty() {
            return true;
        }
        if self.keys.len() + copy.tasks.len() + reserve > COPIES_QUEUED_MAX {
            return false;
        }

        copy.tasks.retain(|task| self.keys.insert(task.key()));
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
    /// copy ends, the caller must call [`CopyQueue::finish`].
    pub fn start_next(&mut self, now: Instant) -> Option<QueuedCopy> {
        // The disks of a dead host must leave half of the slots to the targets that work.
        let failing_targets = self.targets.values().filter(|target| target.failures > 0);
        let may_probe =
            failing_targets.map(|target| target.running).sum::<usize>() < COPIES_AT_ONCE_MAX / 2;

        loop {
            let has_slot = |target: &TargetQueue| {
                if target.waiting[0].copy.is_ordered() {
                    self.running_orders < COPIES_AT_ONCE_MAX
                } else {
                    self.running_uploads < COPIES_AT_ONCE_MAX && (target.failures == 0 || may_probe)
                }
            };
            let ready_targets =
                self.targets.values_mut().filter(|target| target.is_ready(now) && has_slot(target));
            let target = ready_targets.min_by_key(|target| target.rank())?;

            let mut copy = target.waiting.pop_front()?.copy;
            // Drop a copy that has waited past its deadline. The leader will order it again.
            if copy.deadline <= now {
                self.forget(&copy);
                continue;
            }

            // Use the target's latest address, which may have changed while the copy waited.
            copy.target = target.address;

            self.clock += 1;
            self.running_orders += usize::from(copy.is_ordered());
            self.running_uploads += usize::from(!copy.is_ordered());
            target.running += 1;
            target.running_urgent += usize::from(copy.priority == Priority::Urgent);
            target.last_start = self.clock;
            return Some(copy);
        }
    }

    /// Returns the next time at which a target's backoff ends, if it delays a waiting copy.
    #[must_use]
    pub fn next_due(&self, now: Instant) -> Option<Instant> {
        let targets_with_work = self.targets.values().filter(|target| !target.waiting.is_empty());
        targets_with_work.filter_map(|target| target.due).filter(|due| *due > now).min()
    }

    /// Forgets a task that was taken out of its job, because it needs no retry.
    pub fn release(&mut self, task: &CopyTask) {
        let key = task.key();
        self.keys.remove(&key);
        self.pending -= usize::from(!key.is_ordered);
    }

    /// Ends an attempt at a job. The tasks that it still has go back into the queue.
    ///
    /// A success ends the target's backoff. A retry after a failure pauses the copies to the
    /// target: `pause` maps the number of consecutive failures to the length of the pause. After too
    /// many failures, the leader's orders for this target are abandoned and returned.
    pub fn finish(
        &mut self,
        copy: QueuedCopy,
        result: CopyResult,
        now: Instant,
        pause: impl FnOnce(u32) -> Duration,
    ) -> Vec<QueuedCopy> {
        let Some(target) = self.targets.get_mut(&copy.target_node()) else { return Vec::new() };
        target.running -= 1;
        target.running_urgent -= usize::from(copy.priority == Priority::Urgent);
        self.running_orders -= usize::from(copy.is_ordered());
        self.running_uploads -= usize::from(!copy.is_ordered());

        if result == CopyResult::Succeeded {
            target.failures = 0;
            target.due = None;
        }
        if copy.tasks.is_empty() {
            self.forget(&copy);
            return Vec::new();
        }

        // Queue the copy behind the others, because the chunk rather than the target may have
        // caused the failure.
        self.clock += 1;
        target.insert(self.clock, copy);
        if result == CopyResult::Succeeded {
            return Vec::new();
        }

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
        for task in &copy.tasks {
            self.release(task);
        }

        let is_idle = |target: &TargetQueue| target.waiting.is_empty() && target.running == 0;
        if self.targets.get(&copy.target_node()).is_some_and(is_idle) {
            self.targets.remove(&copy.target_node());
        }
    }
}

#[cfg(test)]
mod tests;
