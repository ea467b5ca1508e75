//! Keeps the newest position of the metadata that a leader has given to this node, and saves it in the background.

use dfs_core::task::TaskName;
use dfs_core::token::SignedPosition;
use dfs_engine::chunk_store::{ChunkStore, StoreError};
use dfs_transport::world::{OwnedTask, Scope};
use tokio::sync::watch;

/// The position that this node shows to the metadata leader. A leader that lacks it has an old copy of the metadata.
pub struct KnownPosition {
    newest: watch::Sender<Option<SignedPosition>>,
    _saving: OwnedTask<()>,
}

impl KnownPosition {
    /// Continues with the position that an earlier process has saved.
    ///
    /// # Errors
    /// The chunk store is stopping or has failed.
    pub async fn resume(scope: &Scope, store: ChunkStore) -> Result<KnownPosition, StoreError> {
        let (newest, changes) = watch::channel(store.log_position().await?);
        Ok(KnownPosition {
            newest,
            _saving: scope.spawn_transient(TaskName::LogPosition, save(store, changes)).owned(),
        })
    }

    /// Returns the newest position, or `None` if no leader has given one to this node.
    #[must_use]
    pub fn get(&self) -> Option<SignedPosition> {
        *self.newest.borrow()
    }

    /// Takes the position of a leader that has confirmed the previous one.
    pub fn advance(&self, position: SignedPosition) {
        self.newest.send_if_modified(|known| known.replace(position) != Some(position));
    }
}

/// Saves each new position. Heartbeats do not wait for this, because they must continue while the disk is slow or full.
async fn save(store: ChunkStore, mut changes: watch::Receiver<Option<SignedPosition>>) {
    while changes.changed().await.is_ok() {
        let Some(position) = *changes.borrow_and_update() else { continue };
        if let Err(error) = store.save_log_position(position).await {
            tracing::debug!(%error, "the position of the metadata was not saved");
        }
    }
}
