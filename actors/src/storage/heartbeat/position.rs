//! Remembers the newest metadata position that a leader sent, and saves it in the background.

use dfs_core::model::token::SignedPosition;
use dfs_core::types::task::TaskName;
use dfs_engine::chunk_store::{ChunkStore, StoreError};
use dfs_transport::world::{OwnedTask, Scope};
use tokio::sync::watch;

/// The newest metadata position that this node knows.
///
/// The node sends it to the metadata leader. If the leader's history does not include this
/// position, the leader is running on an old copy of the metadata.
pub struct KnownPosition {
    newest: watch::Sender<Option<SignedPosition>>,
    _saving: OwnedTask<()>,
}

impl KnownPosition {
    /// Loads the newest known metadata position from disk, and starts a task that saves updates.
    ///
    /// # Errors
    /// The chunk store is stopping or has failed.
    pub async fn resume(scope: &Scope, store: ChunkStore) -> Result<KnownPosition, StoreError> {
        let (newest, changes) = watch::channel(store.log_position().await?);
        let saving = scope.spawn_transient(TaskName::LogPosition, save(store, changes)).owned();
        Ok(KnownPosition { newest, _saving: saving })
    }

    /// Returns the newest position, or `None` if no leader has given one to this node.
    #[must_use]
    pub fn get(&self) -> Option<SignedPosition> {
        *self.newest.borrow()
    }

    /// Records how far the metadata has advanced, according to the leader.
    ///
    /// The leader must have confirmed that its metadata includes the previous position.
    pub fn advance(&self, position: SignedPosition) {
        self.newest.send_if_modified(|known| known.replace(position) != Some(position));
    }
}

/// Saves each new position to disk.
///
/// This runs as a separate task, because heartbeats must continue while the disk is slow or full.
async fn save(store: ChunkStore, mut changes: watch::Receiver<Option<SignedPosition>>) {
    while changes.changed().await.is_ok() {
        let Some(position) = *changes.borrow_and_update() else { continue };
        if let Err(error) = store.save_log_position(position).await {
            tracing::debug!(%error, "failed to save the metadata position");
        }
    }
}
