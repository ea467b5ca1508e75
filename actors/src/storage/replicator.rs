//! `ReplicatorActor`: copies chunks to other storage nodes, and verifies local replicas.
//!
//! The work has two sources: uploads that finished before all replicas were written, and the
//! metadata leader's orders. The actor queues the work (`queue`) and sends the chunks to their
//! targets. It is part of the storage node's supervision tree. At most
//! [`COPIES_QUEUED_MAX`](dfs_core::limit::COPIES_QUEUED_MAX) copies are queued, and
//! [`COPIES_AT_ONCE_MAX`](dfs_core::limit::COPIES_AT_ONCE_MAX) run at the same time.
//!
//! The queue is in memory only. If the process crashes, the metadata leader finds the missing
//! replicas and orders them again.

mod queue;

use crate::storage::replicator::queue::CopyResult;
use crate::storage::storage_node::StorageNode;
use crate::storage::transfer::copy::{CopyError, CopyJob, copy_to, send_computed};
use crate::storage::transfer::read_back::read_back_from_disk;
use crate::storage::transfer::rebuild::{encode, rebuild};
use dfs_core::limit::backoff::Backoff;
use dfs_core::limit::{ORDER_WITHIN_MS, PENDING_COPY_WITHIN_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkId, NodeId};
use dfs_core::types::task::TaskName;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{CopyPermit, ReplicaWritten};
use dfs_core::wire::membership::{LateReport, Order, OrderOutcome, OrderTask, Receipt, Report};
use dfs_engine::chunk_store::RecordKey;
use dfs_supervision::slot::ActorSlot;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::world::OwnedTask;
use queue::{CopyKey, CopyOrigin, CopyQueue, CopyWork, QueuedCopy};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long one attempt to verify a chunk may take.
const VERIFY_WITHIN: Duration = Duration::from_secs(60);
/// The pauses after failed copies to the same node: 0.5 s at first, and up to 30 s after more
/// failures.
const TARGET_BACKOFF: Backoff = Backoff::new(500, 30_000);

/// A message to the [`ReplicatorActor`].
pub enum ReplicatorMessage {
    /// Add this copy or verification to the queue.
    Add(QueuedCopy),
    /// An attempt to copy or verify a chunk ended.
    Ended {
        /// The copy or verification that was attempted.
        copy: QueuedCopy,
        /// How long the attempt took.
        duration: Duration,
        /// The replica's confirmation, or the reason for the failure.
        outcome: Result<ReplicaWritten, CopyError>,
    },
    /// A target's backoff or the throttling of repair is over, so more copies may start.
    Due,
}

/// A handle to the [`ReplicatorActor`], which stays valid when the actor restarts.
#[derive(Clone, Debug)]
pub struct ReplicatorHandle {
    /// The reference through which messages reach the actor.
    pub slot: ActorSlot<ReplicatorMessage>,
    /// The number of replicas that this node still has to create for finished uploads.
    pending: Arc<AtomicU64>,
    /// The running transfers that the leader ordered, each as chunk and target node.
    copying: Arc<Mutex<Vec<(ChunkId, NodeId)>>>,
    /// The setting [`ClusterSettings::repair_share`], in percent.
    repair_share: Arc<AtomicU64>,
}

impl Default for ReplicatorHandle {
    fn default() -> ReplicatorHandle {
        let repair_share = Arc::new(ClusterSettings::default().repair_share.into());
        ReplicatorHandle {
            slot: ActorSlot::default(),
            pending: Arc::default(),
            copying: Arc::default(),
            repair_share,
        }
    }
}

impl ReplicatorHandle {
    /// Queues the creation of a replica that an upload did not wait for.
    ///
    /// `length` is the size of the chunk in bytes.
    pub fn catch_up(&self, copy: CopyJob, length: u32, checksum: Digest) {
        let deadline = Instant::now() + Duration::from_millis(PENDING_COPY_WITHIN_MS);
        let CopyJob { chunk, epoch, target, permit } = copy;

        self.add(QueuedCopy {
            chunk,
            epoch,
            checksum,
            target: Some(target),
            permit: Some(permit),
            deadline,
            origin: CopyOrigin::Upload { length },
            work: CopyWork::Stored,
        });
    }

    /// Queues a copy or a verification that the metadata leader has ordered.
    pub fn order(&self, Order { mark, task, token }: Order) {
        let deadline = Instant::now() + Duration::from_millis(ORDER_WITHIN_MS);
        let (chunk, epoch, copy) = task.key();

        // Verifications and encodings have no target address, and are never urgent.
        let (checksum, address, is_urgent, work) = match task {
            OrderTask::Copy { checksum, address, is_urgent, .. } => {
                (checksum, Some(address), is_urgent, CopyWork::Stored)
            }
            OrderTask::Verify { checksum, .. } => (checksum, None, false, CopyWork::Stored),
            OrderTask::Rebuild { checksum, address, is_urgent, sources, .. } => {
                (checksum, Some(address), is_urgent, CopyWork::Rebuild(sources.into()))
            }
            // The digest is a placeholder: the checksums of the parity are not known yet.
            OrderTask::Encode { stripes, .. } => {
                (Digest([0; 32]), None, false, CopyWork::Encode(stripes))
            }
        };

        let target =
            copy.zip(address).map(|(copy, address)| NodeAddress { node: copy.target, address });
        let permit = token.map(|token| CopyPermit::Order { checksum, token });
        let origin = CopyOrigin::Order { mark, copy, is_urgent };
        self.add(QueuedCopy { chunk, epoch, checksum, target, permit, deadline, origin, work });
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

    /// Returns the running transfers that the leader ordered, each as chunk and target node.
    #[must_use]
    pub fn copying(&self) -> Vec<(ChunkId, NodeId)> {
        self.copying.lock().clone()
    }

    /// Applies the current cluster settings.
    pub fn change_settings(&self, settings: &ClusterSettings) {
        self.repair_share.store(settings.repair_share, Ordering::Relaxed);
    }

    /// Returns how long repair must pause after it worked for `work_time`.
    ///
    /// The pause limits repair to the share of time that [`ClusterSettings::repair_share`] allows.
    fn repair_pause(&self, work_time: Duration) -> Duration {
        let share = self.repair_share.load(Ordering::Relaxed).clamp(1, 100) as f64 / 100.0;
        work_time.mul_f64(1.0 / share - 1.0)
    }
}

/// The actor that copies chunks to other nodes and verifies local replicas.
pub struct ReplicatorActor;

/// The state of a running [`ReplicatorActor`].
pub struct ReplicatorState {
    node: StorageNode,
    queue: CopyQueue,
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
            let key = copy.key();
            let node = self.node.clone();
            let me = me.clone();
            let work = async move {
                let outcome = execute(&node, &copy).await;
                let _ = me.send_message(ReplicatorMessage::Ended {
                    copy,
                    duration: now.elapsed(),
                    outcome,
                });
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

    /// Handles the end of an attempt: queues the copy for a retry, or reports its outcome.
    fn handle_ended(
        &mut self,
        copy: QueuedCopy,
        duration: Duration,
        outcome: Result<ReplicaWritten, CopyError>,
    ) {
        self.running.remove(&copy.key());

        // Throttle non-urgent repair while clients are using this node.
        let is_routine_repair = matches!(copy.origin, CopyOrigin::Order { is_urgent: false, .. });
        if is_routine_repair && outcome.is_ok() && self.node.clients.are_active() {
            self.queue.throttle(Instant::now(), self.node.replicator.repair_pause(duration));
        }

        let chunk = copy.chunk;
        let epoch = copy.epoch;
        let target = copy.target.map(|target| target.node);
        match outcome {
            Err(CopyError::Target(error)) if error.is_retryable() => {
                tracing::debug!(
                    %chunk,
                    %epoch,
                    ?target,
                    %error,
                    "a copy failed and will be retried"
                );
                let pause = |failures| TARGET_BACKOFF.after(failures, self.node.entropy.number());
                let abandoned_copies = self.queue.retry(copy, Instant::now(), pause);

                for copy in abandoned_copies {
                    tracing::warn!(
                        chunk = %copy.chunk,
                        ?target,
                        "the target did not accept a requested copy"
                    );
                    self.report(&copy, Err(CopyError::Target(CallError::TimedOut)));
                }
            }
            // The copy succeeded, or failed in a way that a retry cannot fix.
            outcome => {
                match &outcome {
                    Ok(_) if matches!(copy.work, CopyWork::Encode(_)) => {
                        tracing::info!(%chunk, "parity is computed")
                    }
                    Ok(_) => {
                        tracing::info!(
                            %chunk,
                            %epoch,
                            ?target,
                            origin = ?copy.origin,
                            "a copy is durable"
                        )
                    }
                    Err(error) => {
                        tracing::warn!(%chunk, %epoch, ?target, %error, "abandoned a copy")
                    }
                }

                let result =
                    if outcome.is_ok() { CopyResult::Succeeded } else { CopyResult::Failed };
                self.queue.finish(&copy, result);
                self.report(&copy, outcome);
            }
        }
    }

    /// Adds the result of a copy to the reports for the metadata leader.
    fn report(&self, copy: &QueuedCopy, outcome: Result<ReplicaWritten, CopyError>) {
        let QueuedCopy { chunk, epoch, checksum, target, .. } = *copy;

        match copy.origin {
            CopyOrigin::Upload { length } => {
                // Report only a success, with both nodes' signatures. After a failure, repair makes
                // the replica.
                if let (Ok(written), Some(target)) = (outcome, target) {
                    let holders = vec![target.node, self.node.id];
                    let proofs =
                        vec![written.proof, self.node.prove(chunk, epoch, checksum, length)];
                    let report = LateReport { chunk, epoch, length, checksum, holders };
                    self.node.reports.add(Report::Copies { report, proofs });
                }
            }

            // `execute` has already reported the parity checksums.
            CopyOrigin::Order { .. } if matches!(copy.work, CopyWork::Encode(_)) => {}

            CopyOrigin::Order { mark, copy, .. } => {
                let proof = outcome.as_ref().map(|written| written.proof).unwrap_or_default();
                if let Some(outcome) = order_outcome(outcome) {
                    let receipt = Receipt { mark, chunk, epoch, copy, outcome };
                    self.node.reports.add(Report::Receipt { receipt, proof });
                }
            }
        }
    }

    /// Updates the values that the [`ReplicatorHandle`] exposes to other actors.
    fn publish_progress(&self) {
        self.node.replicator.pending.store(self.queue.pending() as u64, Ordering::Relaxed);

        let running_orders = self.running.keys().filter(|key| key.is_ordered);
        let copies = running_orders.filter_map(|key| Some((key.chunk, key.target?))).collect();
        *self.node.replicator.copying.lock() = copies;
    }
}

/// Runs one queued job: encodes stripes, verifies a local replica, or sends a chunk.
///
/// Returns the confirmation of the node that stores the replica.
async fn execute(node: &StorageNode, copy: &QueuedCopy) -> Result<ReplicaWritten, CopyError> {
    let QueuedCopy { chunk, epoch, checksum, .. } = *copy;

    if let CopyWork::Encode(stripes) = &copy.work {
        let group = (chunk.blob.number, chunk.index.group().data());
        let parity_checksums = Box::pin(encode(node, chunk.blob, stripes)).await;
        // An empty list of checksums tells the leader that the encoding failed.
        node.reports.add(Report::Encoded {
            group,
            checksums: parity_checksums.as_ref().cloned().unwrap_or_default(),
        });
        return parity_checksums.map(|_| ReplicaWritten { checksum, proof: CopyProof::default() });
    }

    // A job without a target verifies the local replica.
    let Some(target) = copy.target else {
        let verification = read_back_from_disk(node, RecordKey { chunk, epoch }, checksum);
        let outcome = node
            .scope
            .timeout(VERIFY_WITHIN, verification)
            .await
            .unwrap_or(Err(Refusal::ChunkUnreadable));
        let checksum = outcome.map_err(CopyError::Source)?;
        // The leader needs no proof when a node reports on its own replica.
        return Ok(ReplicaWritten { checksum, proof: CopyProof::default() });
    };

    let permit =
        copy.permit.clone().ok_or(CopyError::Target(CallError::Refused(Refusal::TokenInvalid)))?;
    let job = CopyJob { chunk, epoch, target, permit };
    match &copy.work {
        CopyWork::Rebuild(sources) => {
            let shard = Box::pin(rebuild(node, chunk, checksum, sources)).await?;
            send_computed(node, job, &shard).await
        }
        CopyWork::Stored | CopyWork::Encode(_) => copy_to(node, job, None).await,
    }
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
        node.replicator.copying.lock().clear();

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
                let chunk = copy.chunk;
                let target = copy.target.map(|target| target.node);
                if !state.queue.add(copy) {
                    tracing::warn!(
                        %chunk,
                        ?target,
                        "dropped a copy because too many are queued; repair will make it"
                    );
                }
            }
            ReplicatorMessage::Ended { copy, duration, outcome } => {
                state.handle_ended(copy, duration, outcome)
            }
            // This message only triggers `start_copies` below.
            ReplicatorMessage::Due => {}
        }

        state.start_copies(&me);
        state.publish_progress();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_gets_its_share_of_the_time() {
        let handle = ReplicatorHandle::default();
        let work_time = Duration::from_millis(100);

        // With a share of 10%, for example, 100 ms of work is followed by a pause of 900 ms.
        for (repair_share, pause_ms) in [(100, 0), (50, 100), (10, 900), (1, 9900)] {
            handle.change_settings(&ClusterSettings { repair_share, ..ClusterSettings::default() });
            assert_eq!(handle.repair_pause(work_time).as_millis(), pause_ms, "{repair_share} %");
        }
    }
}
