//! Tracks whether a chunk store must refuse work because it failed, is closing, or its disk hangs.

use super::{StoreError, index};
use crate::disk::Disk;
use crate::key_value::KeyValueError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// The conditions under which a chunk store refuses work.
pub struct StoreHealth {
    disk: Arc<dyn Disk>,
    /// True while the disk does not respond.
    pub hangs: watch::Sender<bool>,
    /// True once the disk or the index has failed. Only a restart resets it.
    pub failed: watch::Sender<bool>,
    /// True once the store accepts no more requests.
    pub closed: AtomicBool,
    /// True once the closing store also refuses the disk writes that are already queued.
    pub writes_closed: AtomicBool,
}

impl StoreHealth {
    pub fn new(disk: Arc<dyn Disk>) -> StoreHealth {
        StoreHealth {
            disk,
            hangs: watch::Sender::new(false),
            failed: watch::Sender::new(false),
            closed: AtomicBool::new(false),
            writes_closed: AtomicBool::new(false),
        }
    }

    /// Returns an error if the store is stopping or has failed.
    pub fn check(&self) -> Result<(), StoreError> {
        if self.is_failed() {
            Err(StoreError::Failed)
        } else if self.closed.load(Ordering::Acquire) {
            Err(StoreError::Stopping)
        } else {
            Ok(())
        }
    }

    pub fn is_failed(&self) -> bool {
        *self.failed.borrow()
    }

    /// Marks the store as failed, so that it accepts no more work.
    ///
    /// Logs `error` and `what`, the action that failed. If the index is damaged, the next start
    /// rebuilds it. Always returns [`StoreError::Failed`]. Blocks the thread.
    pub fn fail(
        &self,
        error: &(dyn std::error::Error + 'static),
        what: &'static str,
    ) -> StoreError {
        tracing::error!(error, what, "the chunk store has failed and accepts no more work");

        if let Some(KeyValueError::Damaged(_)) = error.downcast_ref()
            && let Err(error) = index::note_index_damage(&*self.disk)
        {
            tracing::error!(%error, "cannot record that the index is damaged");
        }

        self.failed.send_replace(true);
        StoreError::Failed
    }

    pub fn is_hanging(&self) -> bool {
        *self.hangs.borrow()
    }

    /// Awaits `work`, but fails with [`StoreError::Hangs`] as soon as the disk hangs.
    pub async fn unless_hanging<T>(&self, work: impl Future<Output = T>) -> Result<T, StoreError> {
        let mut hangs = self.hangs.subscribe();
        tokio::select! {
            biased;
            output = work => Ok(output),
            _ = hangs.wait_for(|hangs| *hangs) => Err(StoreError::Hangs),
        }
    }
}
