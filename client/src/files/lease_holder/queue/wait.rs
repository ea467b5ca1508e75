//! Waits for deferred changes. A waiter registers nothing, so it can be cancelled at any time.

use super::ChangeQueue;
use crate::files::error::ClientError;
use crate::files::holder_state::queue::{LossReport, QueueItem, QueueState};
use dfs_core::lease::delegation::SubqueueBarrier;
use std::sync::Arc;
use std::time::Duration;

/// The deferred changes that must leave the queue before something else can happen.
#[derive(Debug, Default)]
pub(super) struct Predecessors {
    pub barrier: SubqueueBarrier,
    /// The changes whose loss is the waiter's failure.
    required: Vec<LossReport>,
}

impl Predecessors {
    /// Selects changes, and among them those that must not be lost.
    pub fn new(
        state: &QueueState,
        is_selected: impl Fn(&QueueItem) -> bool,
        is_required: impl Fn(&QueueItem) -> bool,
    ) -> Predecessors {
        let items = state.subqueues.iter().map(|(_, item)| item);
        let required = items.filter(|item| is_selected(item) && is_required(item));

        Predecessors {
            barrier: state.subqueues.barrier(&is_selected),
            required: required.map(|item| Arc::clone(&item.payload.loss)).collect(),
        }
    }

    /// Fails if a required change has been lost.
    pub fn check(&self) -> Result<(), ClientError> {
        match self.required.iter().find_map(|loss| loss.get()) {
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
