//! Defers a mount's changes under its [delegation](dfs_core::lease::delegation), and stores them later.
//!
//! [`ChangeQueue::defer`] predicts a change's reply, and shows its effects in all reads of the
//! [`LeaseHolder`]. The state machines in `dfs_core` decide what happens next. `holder_state` joins
//! them under one lock. Here, `worker` uploads, `batch` sends, `failure` retries or drops, and
//! `direct` orders the changes that are not deferred (docs/internals/leases.md).
//!
//! The queue's lock is taken before the cache's. Observers are called under neither.

mod batch;
mod direct;
mod failure;
mod wait;
mod worker;

pub(crate) use direct::SubqueuePosition;

use super::LeaseHolder;
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use crate::files::holder_state::queue::{QueueItem, QueueState, SharedQueue};
use crate::files::holder_state::{DeferredChange, HolderState};
use dfs_core::lease::delegation::{SubqueueId, Subqueues};
use dfs_core::limit::{
    BURST_REST, DEFERRED_BYTES_MAX, DEFERRED_CHANGES_MAX, DELEGATION_RETURN_MAX,
};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{CachedItem, ChangeResult, DelegationMode};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use wait::Predecessors;

/// The share of [`DEFERRED_BYTES_MAX`] that any change takes, which also limits their number.
const SLOT_BYTES_MIN: u64 = DEFERRED_BYTES_MAX / DEFERRED_CHANGES_MAX as u64;
/// How long a change waits for a directory to become predictable again.
const CONTENTION_WAIT_MAX: Duration = Duration::from_millis(50);

/// A mount's deferred changes. See [`LeaseHolder::change_queue`]. Clones share the queue.
#[derive(Clone, Debug)]
pub struct ChangeQueue {
    leases: LeaseHolder,
}

/// Space for one change in a [`ChangeQueue`].
#[derive(Debug)]
pub struct QueueSlot(Option<OwnedSemaphorePermit>);

impl LeaseHolder {
    /// Sets up the queue of deferred changes. With `None`, the holder asks for no delegations.
    ///
    /// Call this once, before any change. The caller must [run](ChangeQueue::run) the queue, and
    /// should [end](ChangeQueue::end) it before the holder.
    #[must_use]
    pub fn change_queue(&self, mode: Option<DelegationMode>) -> ChangeQueue {
        self.state.with_queue(|state, _| {
            assert!(state.subqueues.is_empty(), "the queue is set up before its first change");
            state.subqueues = Subqueues::new(mode.unwrap_or(DelegationMode::NewFiles));
            state.holder.set_mode(mode);
        });

        ChangeQueue { leases: self.clone() }
    }
}

impl ChangeQueue {
    /// Returns true if changes in a directory may be deferred now.
    #[must_use]
    pub fn is_delegated(&self, directory: InodeId) -> bool {
        self.holder().with_queue(|state, _| state.holder.directory(directory).is_some())
    }

    /// Returns the nearest directory with grants or a quota, at or above a delegated one.
    #[must_use]
    pub fn nearest_marked(&self, directory: InodeId) -> Option<InodeId> {
        self.holder().with_queue(|state, _| Some(state.holder.directory(directory)?.nearest_marked))
    }

    /// Waits until the queue has space for a change with `bytes` of content.
    ///
    /// If that takes too long, or if the content is too large for the link's recent speed,
    /// [`ChangeQueue::defer`] declines the slot.
    pub async fn reserve(&self, bytes: u64) -> QueueSlot {
        let contended_directory = self.shared().state.lock().contended_directory;
        if let Some(directory) = contended_directory {
            let _ = timeout(CONTENTION_WAIT_MAX, Box::pin(self.wait_until_predictable(directory)))
                .await;
            self.shared().state.lock().contended_directory = None;
        }

        let acquisition = async {
            let slot_bytes = bytes.clamp(SLOT_BYTES_MIN, DEFERRED_BYTES_MAX) as u32;
            let permit = Arc::clone(&self.shared().free_bytes).acquire_many_owned(slot_bytes).await;

            // Each upload that ends frees space, and may raise the capacity.
            let fits = |state: &QueueState| state.has_capacity(bytes, self.holder().now());
            let is_idle = |state: &QueueState| state.subqueues.awaiting_upload().next().is_none();
            self.wait_until(|state| fits(state) || is_idle(state)).await;
            permit.ok().filter(|_| fits(&self.shared().state.lock()))
        };
        QueueSlot(timeout(BURST_REST, acquisition).await.ok().flatten())
    }

    /// Queues a change, and returns its predicted result.
    ///
    /// After `None`, the caller must make the change directly. The observer is then not called.
    #[must_use]
    pub fn defer(&self, slot: QueueSlot, change: DeferredChange) -> Option<ChangeResult> {
        let permit = slot.0?;
        let holder = self.holder();

        // Keep a declined change out here, so that its observer is not dropped under the lock.
        let mut submitted = Some(change);
        let result = holder.with_queue(|state, now| {
            let admission = state.admit(&mut holder.cache.lock(), submitted.as_ref()?, now)?;
            Some(state.add(&holder.world, submitted.take()?, admission, permit, now))
        })?;

        *holder.used_at.lock() = tokio::time::Instant::now();
        self.shared().work.notify_one();
        Some(result)
    }

    /// Returns true if a deferred change affects the inode, or a name in it.
    #[must_use]
    pub fn is_queued(&self, id: InodeId) -> bool {
        // Ask the subqueues: a change leaves the overlay before its observers get its outcome.
        let inode = CachedItem::Inode(id);
        self.shared()
            .state
            .lock()
            .subqueues
            .iter()
            .any(|(_, item)| item.payload.items.contains(&inode))
    }

    /// Returns true if the cluster has not confirmed the inode's creation.
    #[must_use]
    pub fn is_unstored(&self, id: InodeId) -> bool {
        self.shared().read_overlay(|overlay| overlay.is_unstored(id))
    }

    /// Returns the directory itself if the cluster knows it, or else its nearest such ancestor.
    #[must_use]
    pub fn stored_ancestor(&self, directory: InodeId) -> InodeId {
        self.shared().read_overlay(|overlay| overlay.stored_ancestor(directory))
    }

    /// Returns the number of deferred changes, after folding.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared().state.lock().subqueues.len()
    }

    /// Returns true if nothing is deferred.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Waits until the queued changes of an inode, and of the files in it, are durable.
    ///
    /// # Errors
    /// [`ClientError::NotStored`] if one is lost. [`ClientError::QueueStalled`] if none was stored
    /// within the client's timeout; they then stay queued.
    pub async fn settle(&self, id: InodeId) -> Result<(), ClientError> {
        self.wait_for(&self.select(|item| item.scope.touches(id))).await
    }

    /// Waits until a subqueue's queued changes are durable. Fails like [`ChangeQueue::settle`].
    pub async fn flush(&self, subqueue: SubqueueId) -> Result<(), ClientError> {
        self.wait_for(&self.select(|item| item.subqueue == subqueue)).await
    }

    /// Waits until all queued changes are durable. Fails like [`ChangeQueue::settle`].
    pub async fn flush_all(&self) -> Result<(), ClientError> {
        self.wait_for(&self.select(|_| true)).await
    }

    /// Stops deferring for good, stores all changes, and returns the delegation.
    ///
    /// # Errors
    /// Some changes are lost. Their observers were notified.
    pub async fn end(&self) -> Result<(), ClientError> {
        self.holder().with_queue(|state, _| state.holder.set_mode(None));

        match self.flush_all().await {
            Err(error) if !self.is_empty() => {
                let cause = Arc::new(error);
                self.abandon(&cause);
                Err(ClientError::NotStored(cause))
            }
            result => {
                let returning = self.wait_until(|state| !state.holder.has_unreturned());
                let _ = timeout(DELEGATION_RETURN_MAX, returning).await;
                result
            }
        }
    }

    /// Drops all deferred changes at once, and notifies their observers.
    ///
    /// The cluster may still apply the changes that are in flight.
    pub fn abandon(&self, cause: &Arc<ClientError>) {
        let first =
            |state: &mut QueueState, _| state.subqueues.iter().next().map(|(number, _)| number);
        while let Some(number) = self.holder().with_queue(first) {
            self.lose(number, cause);
        }
    }

    /// Waits for a directory's direct changes, and fetches its attributes if they were dropped.
    ///
    /// Otherwise parallel writers would keep each other from ever deferring there again.
    async fn wait_until_predictable(&self, directory: InodeId) {
        self.wait_until(|state| !state.subqueues.has_direct_in(directory)).await;
        let _ = self.leases.find(directory).await;
    }

    fn select(&self, is_selected: impl Fn(&QueueItem) -> bool) -> Predecessors {
        Predecessors::new(&self.shared().state.lock(), is_selected, |_| true)
    }

    fn client(&self) -> &ClientContext {
        &self.leases.tree.client
    }

    fn holder(&self) -> &HolderState {
        &self.leases.state
    }

    fn shared(&self) -> &SharedQueue {
        &self.leases.state.queue
    }
}
