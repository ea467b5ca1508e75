//! Deletes the chunks that the metadata leader has listed in its replies to heartbeats.

use dfs_core::backoff::Backoff;
use dfs_core::wire::membership::FreedBlobs;
use dfs_engine::chunk_store::{ChunkStore, StoreError};
use dfs_transport::world::Entropy;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::sleep;

/// Waits between attempts, for example while a chunk to delete is still being written.
const BACKOFF: Backoff = Backoff::new(500, 60_000);

/// Deletes chunks in the background. The leader lists the next ones after the node has reported that these are deleted.
pub struct Deletion {
    store: ChunkStore,
    entropy: Entropy,
    deleted_before: u64,
    running: Option<BoxFuture<'static, u64>>,
}

impl Deletion {
    /// Continues where an earlier process has stopped.
    ///
    /// # Errors
    /// The chunk store is stopping or has failed.
    pub async fn resume(store: ChunkStore, entropy: Entropy) -> Result<Deletion, StoreError> {
        Ok(Deletion { deleted_before: store.freed().await?, store, entropy, running: None })
    }

    /// Returns the number in the metadata's list before which the node has deleted all blobs.
    #[must_use]
    pub fn deleted_before(&self) -> u64 {
        self.deleted_before
    }

    /// Returns true while chunks are being deleted.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Starts to delete the chunks of these blobs, unless others are still being deleted.
    pub fn begin(&mut self, freed: FreedBlobs) {
        if self.running.is_none() && freed.next > self.deleted_before {
            self.running = Some(delete(self.store.clone(), self.entropy.clone(), freed).boxed());
        }
    }

    /// Waits until the listed chunks are deleted. Never returns if there are none.
    pub async fn done(&mut self) {
        match &mut self.running {
            Some(running) => {
                self.deleted_before = running.await;
                self.running = None;
            }
            None => std::future::pending().await,
        }
    }
}

/// Deletes the chunks of these blobs, and returns the number of the next blob in the list.
async fn delete(store: ChunkStore, entropy: Entropy, freed: FreedBlobs) -> u64 {
    let mut attempt = 0;
    loop {
        let deleted = async {
            let deleted = store.delete(freed.blobs.clone()).await?;
            store.save_freed(freed.next).await?;
            Ok::<_, StoreError>(deleted)
        };
        match deleted.await {
            Ok((chunks, bytes)) => {
                if chunks > 0 {
                    tracing::info!(chunks, bytes, "deleted chunks that no file uses any more");
                }
                return freed.next;
            }
            Err(error) => tracing::debug!(%error, "cannot delete chunks now; trying again"),
        }
        sleep(BACKOFF.after(attempt, entropy.number())).await;
        attempt += 1;
    }
}
