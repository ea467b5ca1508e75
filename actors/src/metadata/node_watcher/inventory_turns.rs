//! Limits the share of the leader that inventories and disk checks can take.
//!
//! After a power cut, all storage nodes check their disks at once. Their pages queue here, and not
//! ahead of the reads of clients and repair.

use dfs_core::limit::INVENTORY_PAGES_AT_ONCE_MAX;
use dfs_core::model::refusal::Refusal;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The leader compares one page at a time for this many cores.
const CORES_PER_PAGE: usize = 4;

/// The queue of inventory pages. Clones share it.
#[derive(Clone, Debug)]
pub struct InventoryTurns(Arc<Semaphore>);

impl InventoryTurns {
    /// Creates the queue for a machine with this many cores.
    #[must_use]
    pub fn new(cores: usize) -> InventoryTurns {
        let turns = (cores / CORES_PER_PAGE).clamp(1, INVENTORY_PAGES_AT_ONCE_MAX);
        InventoryTurns(Arc::new(Semaphore::new(turns)))
    }

    /// Waits for a turn, but only so long that the page can still be compared by `deadline`.
    pub(super) async fn take(&self, deadline: Instant) -> Result<OwnedSemaphorePermit, Refusal> {
        let now = Instant::now();
        let latest_start = now + deadline.saturating_duration_since(now) / 2;

        let turn = timeout_at(latest_start, self.0.clone().acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or(Refusal::Overloaded)
    }
}
