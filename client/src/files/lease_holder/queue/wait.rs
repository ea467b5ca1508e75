//! Waits for deferred changes. A waiter registers nothing, so it can be cancelled at any time.

use super::ChangeQueue;
use crate::files::error::ClientError;
use crate::files::holder_state::queue::{LossReport, QueueItem, QueueState};
use dfs_core::lease::delegation::SubqueueBarrier;
use dfs_core::model::refusal::Refusal;
use std::sync::Arc;
use std::time::Duration;

/// The deferred changes that must leave the queue before something else can happen.
#[derive(Debug, Default)]
pub(super) struct Predecessors {
    pub barrier: SubqueueBarrier,
    /// The changes whose loss is the waiter's failure.
    required: Vec<LossReport>,
    /// The other lock files. They matter only if somebody else may have taken them.
    locks: Vec<LossReport>,
}

impl Predecessors {
    /// Selects changes, and among them those that must not be lost.
    pub fn new(
        state: &QueueState,
        is_selected: impl Fn(&QueueItem) -> bool,
        is_required: impl Fn(&QueueItem) -> bool,
    ) -> Predecessors {
        let barrier = state.subqueues.barrier(&is_selected);
        let mut predecessors = Predecessors { barrier, ..Predecessors::default() };

        for (_, item) in state.subqueues.iter().filter(|(_, item)| is_selected(item)) {
            if is_required(item) {
                predecessors.required.push(Arc::clone(&item.payload.loss));
            } else if item.is_lock {
                predecessors.locks.push(Arc::clone(&item.payload.loss));
            }
        }
        predecessors
    }

    /// Fails if a change that matters has been lost.
    pub fn check(&self) -> Result<(), ClientError> {
        let is_taken = |cause: &ClientError| {
            matches!(cause, ClientError::Refused(Refusal::DelegationLost | Refusal::NameExists))
        };
        let taken_locks =
            self.locks.iter().filter_map(|loss| loss.get()).filter(|cause| is_taken(cause));

        match self.required.iter().filter_map(|loss| loss.get()).chain(taken_locks).next() {
            Some(cause) => Err(ClientError::NotStored(Arc::clone(cause))),
            None => Ok(()),
        }
    }
}

impl ChangeQueue {
    /// Makes some changes due at once, and waits until they have left the queue.
    pub(super) async fn wait_for(&self, predecessors: &Predecessors) -> Result<(), ClientError> {
        let mut is_hurried = false;
        let hurry = |state: &mut QueueState, _| {
            if !std::mem::replace(&mut is_hurried, true) {
                state.subqueues.hurry(&predecessors.barrier);
                self.shared().work.notify_one();
            }
            None::<()>
        };

        self.wait_or_take(&predecessors.barrier, hurry).await?;
        predecessors.check()
    }

    /// Waits until the changes up to `barrier` have left the queue, or `take` returns something.
    ///
    /// Fails if none of them leaves within the client's timeout.
    pub(super) async fn wait_or_take<T>(
        &self,
        barrier: &SubqueueBarrier,
        mut take: impl FnMut(&mut QueueState, Duration) -> Option<T>,
    ) -> Result<Option<T>, ClientError> {
        let time_limit = self.client().settings.operation_timeout;
        let mut last_remaining = 0;
        let mut stall_clock = None;

        loop {
            let progress = self.shared().progress.notified();
            let remaining = self.shared().state.lock().subqueues.remaining(barrier);
            if remaining == 0 {
                return Ok(None);
            }
            if let Some(value) = self.holder().with_queue(&mut take) {
                return Ok(Some(value));
            }

            if std::mem::replace(&mut last_remaining, remaining) != remaining {
                stall_clock = None;
            }
            let stopwatch =
                stall_clock.get_or_insert_with(|| self.client().world.scope.stopwatch());
            tokio::select! {
                biased;
                () = stopwatch.reach(time_limit) => {
                    return Err(ClientError::QueueStalled { waited: time_limit });
                }
                () = progress => {}
            }
        }
    }

    /// Waits for a condition that the end of a batch or of a direct change brings about.
    pub(super) async fn wait_until(&self, is_reached: impl Fn(&QueueState) -> bool) {
        loop {
            let progress = self.shared().progress.notified();
            if self.holder().with_queue(|state, _| is_reached(state)) {
                return;
            }
            progress.await;
        }
    }
}
