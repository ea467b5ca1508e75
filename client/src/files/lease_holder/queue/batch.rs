//! Sends one batch, and applies its reply to the cache, the overlay and the delegation at once.

use super::ChangeQueue;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::holder_state::queue::QueueState;
use dfs_core::lease::delegation::{ChangeNumber, StepTicket, SubqueueBatch, SubqueueId};
use dfs_core::lease::read_lease::{LeaseCache, OwnChange};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{
    BatchResult, BatchedChange, CachedItem, Change, ChangeBatch, FileTarget, LeaseGrants,
    RequestKey, ServeHolder, UploadedBytes,
};
use dfs_transport::encoded::{EncodedRequest, ReceivedMessage};
use std::time::Duration;

const BAD_RESULT: ClientError = ClientError::InvalidReply("its results do not match the batch");

/// A direct change at the end of a batch.
pub(super) struct TrailingChange<'c> {
    pub change: BatchedChange<UploadedBytes>,
    pub targets: &'c [FileTarget],
}

/// A batch that occupies its subqueue. Dropping it leaves the unconfirmed changes for a retry.
///
/// It must not be dropped under the queue's lock.
pub(super) struct RunningBatch<'q> {
    queue: &'q ChangeQueue,
    subqueue: Option<SubqueueId>,
    deferred: Vec<ChangeNumber>,
    ticket: StepTicket,
    is_step_finished: bool,
    started_at: Duration,
    /// The cached items that each change affects.
    items: Vec<Vec<CachedItem>>,
    intent: Option<OwnChange>,
}

impl<'q> RunningBatch<'q> {
    /// Begins a batch, which may ask for `directories`.
    pub fn new(
        queue: &'q ChangeQueue,
        state: &mut QueueState,
        batch: Option<SubqueueBatch>,
        directories: &[InodeId],
        now: Duration,
    ) -> RunningBatch<'q> {
        let subqueue = batch.as_ref().map(|batch| batch.subqueue);
        let deferred = batch.map_or_default(|batch| batch.changes);

        RunningBatch {
            queue,
            subqueue,
            deferred,
            ticket: state.holder.begin_step(directories, state.subqueues.is_empty(), now),
            is_step_finished: false,
            started_at: now,
            items: Vec::new(),
            intent: None,
        }
    }

    /// Sends a batch that has only deferred changes, or none.
    pub async fn send_deferred(mut self) {
        let Err(error) = self.exchange(None).await else { return };

        if let Some(first) = self.deferred.first() {
            self.queue.retry_or_lose(*first, error, self.started_at);
        } else if error.kind() != ErrorKind::Unavailable {
            tracing::debug!(%error, "could not return a delegation; the leader will revoke it");
            let holder = self.queue.holder();
            holder.with_queue(|state, now| state.holder.finish_step(&self.ticket, None, now));
            self.is_step_finished = true;
        }
    }

    /// Sends the batch, and handles the outcome of its deferred changes.
    ///
    /// The result describes only `trailing`. It has no result and no refusal if that was skipped.
    pub async fn exchange(
        &mut self,
        trailing: Option<TrailingChange<'_>>,
    ) -> Result<BatchResult, ClientError> {
        let queue = self.queue;
        let time = queue.client().leader.time().await?;
        let request =
            queue.holder().with_queue(|state, now| self.compose(state, trailing, time, now));
        let request = request.ok_or(ClientError::Stopped)?;

        let (mut result, grants) = self.call(&request).await?;
        let applied_count = result.results.len();
        let is_stuck = applied_count == 0 && result.refusal.is_none() && !self.items.is_empty();
        if is_stuck || applied_count > request.changes.len() {
            return Err(BAD_RESULT);
        }
        self.confirm(&result, grants);

        if let Some(number) = self.deferred.get(applied_count)
            && let Some(refusal) = result.refusal.take()
        {
            let change = &request.changes[applied_count];
            queue.handle_refusal(*number, change, refusal, time).await;
        }

        result.results.drain(..applied_count.min(self.deferred.len()));
        Ok(result)
    }

    /// Builds the request, and drops the cached items that it affects.
    ///
    /// Returns `None` if the queue has ended meanwhile, and has dropped the changes.
    fn compose(
        &mut self,
        state: &mut QueueState,
        trailing: Option<TrailingChange<'_>>,
        time: ClusterTime,
        now: Duration,
    ) -> Option<ChangeBatch> {
        let mut changes = Vec::new();
        for number in &self.deferred {
            let item = state.subqueues.get_mut(*number)?;
            let fence = Some(item.delegation);
            let pending = &mut item.payload;
            let key = RequestKey {
                id: pending.tries.id(),
                first_tried: pending.tries.begin_unanswered(time),
                time: pending.time,
                operation: pending.operation,
                session: pending.session,
                program: pending.program.for_level(self.queue.client().leader.level()),
            };

            let upload = pending.upload.clone().into_bytes();
            let mut change = pending.change.clone().with_upload(upload);
            if let Change::Commit(commit) = &mut change {
                **commit = pending.tries.without_recorded_reports(commit);
                commit.limit_level(self.queue.client().leader.level());
            }
            changes.push(BatchedChange { key, fence, change });
            self.items.push(pending.items.clone());
        }

        let mut cache = self.queue.holder().cache.lock();
        if let Some(trailing) = trailing {
            changes.push(trailing.change);
            self.items.push(cache.intent_items(trailing.targets, now));
        }
        if let Some(first) = changes.first() {
            self.intent = cache.begin_batch(first.key.id, self.items.concat(), now);
        }
        Some(ChangeBatch { changes, delegation: self.ticket.step.clone() })
    }

    /// Sends the request in its envelope, and carries out the recalls in the reply.
    async fn call(&self, request: &ChangeBatch) -> Result<(BatchResult, LeaseGrants), ClientError> {
        let holder = self.queue.holder();
        let intent_header = self.intent.as_ref().map(|change| change.header);
        let header = intent_header.or_else(|| holder.with_cache(LeaseCache::header));
        let envelope = ServeHolder {
            mount: holder.mount,
            holder: header,
            intent: self.intent.as_ref().map(|change| change.intent.clone()),
            request: EncodedRequest::new(request).enclosed(),
        };

        let reply = self.queue.client().ask_cluster(&envelope).await?;
        if let Some(header) = header {
            holder.handle_recalls(header.id, &reply.recalls);
        }
        let result = ReceivedMessage::enclosed(reply.level, reply.reply).decode();
        Ok((result.map_err(|_| BAD_RESULT)?, reply.grants))
    }

    /// Replaces the predictions of the applied changes with the cluster's facts.
    fn confirm(&mut self, result: &BatchResult, grants: LeaseGrants) {
        let holder = self.queue.holder();
        let applied_count = result.results.len();
        let mut reports = Vec::new();

        holder.with_queue(|state, now| {
            if let Some(intent) = self.intent.take() {
                let unapplied_items = self.items[applied_count..].concat();
                holder.cache.lock().finish_batch(intent, grants, unapplied_items);
            }
            if applied_count == self.items.len() {
                let old_delegation = state.holder.active();
                state.holder.finish_step(&self.ticket, result.grant.as_ref(), now);
                if state.holder.active() != old_delegation {
                    state.delegated_at = self.queue.client().world.wall_clock.now().into();
                }
                self.is_step_finished = true;
            }

            for (number, result) in self.deferred.iter().zip(&result.results) {
                let Some(item) = state.subqueues.get_mut(*number) else { continue };
                let observers = std::mem::take(&mut item.payload.observers);
                reports.push((observers, state.overlay.confirm(*number, result)));
            }
        });

        for (observers, confirmation) in reports {
            for observer in observers {
                observer.confirmed(confirmation.as_ref());
            }
        }

        // Let waiters go on only now, when the observers have replaced provisional revisions.
        let mut state = holder.queue.state.lock();
        for number in self.deferred.iter().take(applied_count) {
            state.subqueues.remove(*number);
        }
    }
}

impl Drop for RunningBatch<'_> {
    fn drop(&mut self) {
        let holder = self.queue.holder();
        if let Some(intent) = self.intent.take() {
            holder.cache.lock().abandon_change(intent);
        }

        holder.with_queue(|state, now| {
            if !self.is_step_finished {
                state.holder.abandon_step(&self.ticket);
            }
            if let Some(subqueue) = self.subqueue {
                state.subqueues.end_batch(subqueue, now);
            }
        });
        holder.queue.notify_all();
    }
}
