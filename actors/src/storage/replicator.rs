//! `ReplicatorActor`: copies chunks to other storage nodes, and verifies local replicas.
//!
//! The work has two sources: uploads that finished before all replicas were written, and the
//! metadata leader's orders. The actor queues the work (`queue`) and sends the chunks to their
//! targets. It is part of the storage node's supervision tree. At most
//! [`COPIES_QUEUED_MAX`](dfs_core::limit::COPIES_QUEUED_MAX) copies are queued, and
//! [`COPIES_AT_ONCE_MAX`](dfs_core::limit::COPIES_AT_ONCE_MAX) jobs of each source run at once. The
//! actor never pauses for clients: it reports its work time, and the leader throttles the orders.
//!
//! The queue is in memory only. If the process crashes, the metadata leader finds the missing
//! replicas and orders them again.

mod queue;

use crate::storage::storage_node::{ClientActivity, StorageNode};
use crate::storage::transfer::copy::{CopyError, CopyJob, copy_to};
use crate::storage::transfer::ordered_copy;
use dfs_core::limit::backoff::Backoff;
use dfs_core::limit::{ORDER_WITHIN_MS, PENDING_COPY_WITHIN_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkId, NodeId};
use dfs_core::types::task::TaskName;
use dfs_core::wire::chunk::ReplicaWritten;
use dfs_core::wire::membership::{
    LateReport, Order, OrderOutcome, OrderTask, Receipt, RepairActivity, Report,
};
use dfs_supervision::slot::ActorSlot;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::world::OwnedTask;
use queue::{CopyKey, CopyQueue, CopyResult, CopyTask, Priority, QueuedCopy};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The pauses after failed copies to the same node: 0.5 s at first, and up to 30 s after more
/// failures.
const TARGET_BACKOFF: Backoff = Backoff::new(500, 30_000);

/// A message to the [`ReplicatorActor`].
pub enum ReplicatorMessage {
    /// Add this job to the queue.
    Add(QueuedCopy),
    /// An attempt at a job ended.
    Ended {
        /// The job that was attempted.
        copy: QueuedCopy,
        /// For each of its tasks, the replica's confirmation or the reason for the failure.
        outcomes: Vec<Result<ReplicaWritten, CopyError>>,
    },
    /// A target's backoff is over, so more jobs may start.
    Due,
}

/// A handle to the [`ReplicatorActor`], which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct ReplicatorHandle {
    /// The reference through which messages reach the actor.
    pub slot: ActorSlot<ReplicatorMessage>,
    /// The number of replicas that this node still has to create for finished uploads.
    pending: Arc<AtomicU64>,
    /// The number of replicas that uploads have left to the actor since the node started.
    resent: Arc<AtomicU64>,
    work: Arc<Mutex<OrderWork>>,
}

/// The work on the leader's orders, for the next heartbeat.
#[derive(Debug, Default)]
struct OrderWork {
    /// The running transfers, each as chunk and target node.
    copying: BTreeSet<(ChunkId, NodeId)>,
    /// The work time that is not reported yet.
    time: Duration,
    /// Work before this time is already counted.
    counted_until: Option<Instant>,
}

impl ReplicatorHandle {
    /// Queues the creation of a replica that an upload did not wait for.
    ///
    /// `length` is the size of the chunk in bytes.
    pub fn catch_up(&self, job: CopyJob, length: u32, checksum: Digest) {
        self.resent.fetch_add(1, Ordering::Relaxed);
        self.add(QueuedCopy {
            target: Some(job.target),
            priority: Priority::Upload,
            deadline: Instant::now() + Duration::from_millis(PENDING_COPY_WITHIN_MS),
            tasks: vec![CopyTask::Upload { job, length, checksum }],
        });
    }

    /// Returns how often [`ReplicatorHandle::catch_up`] was called.
    #[must_use]
    pub fn resent(&self) -> u64 {
        self.resent.load(Ordering::Relaxed)
    }

    /// Queues an order of the metadata leader.
    pub fn order(&self, Order { mark, tasks }: Order) {
        let Some(first_task) = tasks.first() else { return };
        self.add(QueuedCopy {
            target: first_task.target(),
            priority: if first_task.is_urgent() { Priority::Urgent } else { Priority::Ordered },
            deadline: Instant::now() + Duration::from_millis(ORDER_WITHIN_MS),
            tasks: tasks.into_iter().map(|task| CopyTask::Ordered { mark, task }).collect(),
        });
    }

    fn add(&self, copy: QueuedCopy) {
        if self.slot.cast(ReplicatorMessage::Add(copy)).is_err() {
            tracing::warn!(
                "dropped a queued copy because the replicator is restarting; repair will make it"
            );
        }
    }

    /// Returns the number of replicas that this node still has to create for finished uploads.
    #[must_use]
    pub fn pending(&self) -> u64 {
        self.pending.load(Ordering::Relaxed)
    }

    /// Counts the time since `start` as work on an order. Concurrent work counts once.
    pub fn record_work(&self, start: Instant) {
        let mut work = self.work.lock();
        let now = Instant::now();
        let counted_until = work.counted_until.replace(now).unwrap_or(start);
        work.time += now - start.max(counted_until);
    }

    /// Returns the node's work on orders for a heartbeat, and resets the work time.
    #[must_use]
    pub fn take_activity(&self, clients: &ClientActivity) -> RepairActivity {
        let has_clients = clients.are_active();
        let mut work = self.work.lock();
        RepairActivity {
            copying: work.copying.iter().copied().collect(),
            work_time: std::mem::take(&mut work.time),
            has_clients,
        }
    }
}

/// The actor that copies chunks to other nodes and verifies local replicas.
pub struct ReplicatorActor;

/// The state of a running [`ReplicatorActor`].
pub struct ReplicatorState {
    node: StorageNode,
    queue: CopyQueue,
    /// The running jobs, by the key of their first task.
    running: BTreeMap<CopyKey, OwnedTask<()>>,
    /// Sends [`ReplicatorMessage::Due`] when the next pause ends.
    #[allow(dead_code, reason = "held: the timer ends with the actor")]
    timer: Option<OwnedTask<()>>,
}

impl ReplicatorState {
    /// Starts as many copies as the queue allows now, and sets a timer for the next ones.
    fn start_copies(&mut self, me: &ActorRef<ReplicatorMessage>) {
        let now = Instant::now();

        while let Some(copy) = self.queue.start_next(now) {
            let key = copy.first_key();
            self.node.replicator.work.lock().copying.extend(copy.ordered_transfers());

            let node = self.node.clone();
            let me = me.clone();
            let work = async move {
                let outcomes = execute(&node, &copy).await;
                let _ = me.send_message(ReplicatorMessage::Ended { copy, outcomes });
            };
            self.running
                .insert(key, self.node.scope.spawn_transient(TaskName::Replication, work).owned());
        }

        self.timer = self.queue.next_due(now).map(|due| {
            let me = me.clone();
            let timer = async move {
                sleep_until(due).await;
                let _ = me.send_message(ReplicatorMessage::Due);
            };
            self.node.scope.spawn_transient(TaskName::ReplicationTimer, timer).owned()
        });
    }

    /// Handles the end of an attempt: reports each task's outcome, or queues the task for a retry.
    fn handle_ended(
        &mut self,
        mut copy: QueuedCopy,
        outcomes: Vec<Result<ReplicaWritten, CopyError>>,
    ) {
        assert_eq!(copy.tasks.len(), outcomes.len(), "each task has an outcome");
        self.running.remove(&copy.first_key());
        for transfer in copy.ordered_transfers() {
            self.node.replicator.work.lock().copying.remove(&transfer);
        }

        let target = copy.target.map(|target| target.node);
        let chunks = outcomes.iter().flatten().count();
        if chunks > 0 {
            let first_chunk = copy.first_key().chunk;
            let priority = copy.priority;
            tracing::info!(chunks, %first_chunk, ?target, ?priority, "copied or verified chunks");
        }

        for (task, outcome) in std::mem::take(&mut copy.tasks).into_iter().zip(outcomes) {
            let CopyKey { chunk, epoch, .. } = task.key();
            match &outcome {
                Err(CopyError::Target(error)) if error.is_retryable() => {
                    tracing::debug!(%chunk, ?target, %error, "a copy failed and will be retried");
                    copy.tasks.push(task);
                    continue;
                }
                Err(error) => tracing::warn!(%chunk, %epoch, ?target, %error, "abandoned a copy"),
                Ok(_) => {}
            }

            self.queue.release(&task);
            self.report(&task, outcome);
        }

        // Back off only if the target took no chunk, so that one chunk does not delay other orders.
        let result = if chunks > 0 { CopyResult::Succeeded } else { CopyResult::Failed };
        let pause = |failures| TARGET_BACKOFF.after(failures, self.node.entropy.number());
        for abandoned_copy in self.queue.finish(copy, result, Instant::now(), pause) {
            let chunk = abandoned_copy.first_key().chunk;
            tracing::warn!(%chunk, ?target, "the target did not accept a requested copy");
            for task in &abandoned_copy.tasks {
                self.report(task, Err(CopyError::Target(CallError::TimedOut)));
            }
        }
    }

    /// Adds the result of a task to the reports for the metadata leader.
    fn report(&self, task: &CopyTask, outcome: Result<ReplicaWritten, CopyError>) {
        match *task {
            CopyTask::Upload { job: CopyJob { chunk, epoch, target, .. }, length, checksum } => {
                // Report only a success, with both nodes' signatures. After a failure, repair makes
                // the replica.
                if let Ok(written) = outcome {
                    let holders = vec![target.node, self.node.id];
                    let proofs =
                        vec![written.proof, self.node.prove(chunk, epoch, checksum, length)];
                    let report = LateReport { chunk, epoch, length, checksum, holders };
                    self.node.reports.add(Report::Copies { report, proofs });
                }
            }

            // An encoding has already reported the parity checksums.
            CopyTask::Ordered { task: OrderTask::Encode { .. }, .. } => {}

            CopyTask::Ordered { mark, ref task } => {
                let (chunk, epoch, copy) = task.key();
                let proof = outcome.as_ref().map_or_default(|written| written.proof);
                if let Some(outcome) = order_outcome(outcome) {
                    let receipt = Receipt { mark, chunk, epoch, copy, outcome };
                    self.node.reports.add(Report::Receipt { receipt, proof });
                }
            }
        }
    }
}

/// Runs one queued job. Returns for each task the confirmation of the node that stores the replica.
async fn execute(node: &StorageNode, copy: &QueuedCopy) -> Vec<Result<ReplicaWritten, CopyError>> {
    let mut ordered_tasks = Vec::new();
    for task in &copy.tasks {
        match task {
            CopyTask::Ordered { task, .. } => ordered_tasks.push(task),
            CopyTask::Upload { job, .. } => {
                let job = CopyJob { target: copy.target.unwrap_or(job.target), ..job.clone() };
                return vec![copy_to(node, job, None).await];
            }
        }
    }

    let start = Instant::now();
    let outcomes = ordered_copy::execute(node, &ordered_tasks, copy.target).await;
    // The wait for a dead target or a hung disk takes nothing from the clients.
    if outcomes.iter().any(Result::is_ok) {
        node.replicator.record_work(start);
    }
    outcomes
}

/// Converts the result of an order for the report to the metadata leader.
///
/// Returns `None` if the result says nothing about the state of either replica. Such a result is
/// not reported.
fn order_outcome(outcome: Result<ReplicaWritten, CopyError>) -> Option<OrderOutcome> {
    Some(match outcome {
        Ok(written) => OrderOutcome::Done { read_back: written.checksum },
        Err(CopyError::Source(Refusal::ChunkMissing)) => OrderOutcome::SourceMissing,
        Err(CopyError::Source(Refusal::ChunkDamaged)) => OrderOutcome::SourceDamaged,
        Err(CopyError::Source(Refusal::ChunkUnreadable)) => OrderOutcome::SourceUnreadable,
        Err(CopyError::Disagrees) => OrderOutcome::Disagrees,
        // This node is stopping or its disk has failed. The replica may still be intact.
        Err(CopyError::Source(_)) => return None,
        // Report nothing: the leader will order the copy again, with a new token.
        Err(CopyError::Target(error)) if error.needs_new_token() => return None,
        Err(
            CopyError::Conflict
            | CopyError::Target(CallError::Refused(
                Refusal::ChunkDamaged | Refusal::ChecksumMismatch | Refusal::ConflictingContent,
            )),
        ) => OrderOutcome::TargetConflicts,
        Err(CopyError::Target(_)) => OrderOutcome::TargetFailed,
    })
}

impl Actor for ReplicatorActor {
    type Msg = ReplicatorMessage;
    type State = ReplicatorState;
    type Arguments = StorageNode;

    async fn pre_start(
        &self,
        _: ActorRef<ReplicatorMessage>,
        node: StorageNode,
    ) -> Result<ReplicatorState, ActorProcessingErr> {
        // The handle survives a restart of the actor but the queue does not, so reset the published
        // progress.
        node.replicator.pending.store(0, Ordering::Relaxed);
        node.replicator.work.lock().copying.clear();

        Ok(ReplicatorState {
            node,
            queue: CopyQueue::default(),
            running: BTreeMap::new(),
            timer: None,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<ReplicatorMessage>,
        message: ReplicatorMessage,
        state: &mut ReplicatorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ReplicatorMessage::Add(copy) => {
                let chunk = copy.first_key().chunk;
                let target = copy.target.map(|target| target.node);
                if !state.queue.add(copy) {
                    tracing::warn!(
                        %chunk,
                        ?target,
                        "dropped a copy because too many are queued; repair will make it"
                    );
                }
            }
            ReplicatorMessage::Ended { copy, outcomes } => state.handle_ended(copy, outcomes),
            // This message only triggers `start_copies` below.
            ReplicatorMessage::Due => {}
        }

        state.start_copies(&me);
        state.node.replicator.pending.store(state.queue.pending() as u64, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_work_counts_once_and_is_reported_once() {
        let handle = ReplicatorHandle::default();
        let second = Duration::from_secs(1);
        let work_time = || handle.take_activity(&ClientActivity::default()).work_time;

        // Two jobs start together, and take one and two seconds.
        let start = Instant::now();
        for _ in 0..2 {
            tokio::time::advance(second).await;
            handle.record_work(start);
        }

        assert_eq!([work_time(), work_time()], [2 * second, Duration::ZERO]);
    }
}
