//! Deletes the chunks that the metadata leader has listed in its replies to heartbeats.

use dfs_core::limit::backoff::Backoff;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::membership::FreedBlobs;
use dfs_engine::chunk_store::{ChunkStore, DeletionCounts, StoreError};
use dfs_transport::world::Entropy;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::sleep;

/// The pauses between attempts. An attempt fails, for example, while one of the chunks is still
/// being written.
const BACKOFF: Backoff = Backoff::new(500, 60_000);

/// Deletes the chunks of freed blobs in the background, one batch at a time.
///
/// The leader sends the next batch once the node reports that the current one is deleted.
pub struct Deletion {
    store: ChunkStore,
    entropy: Entropy,
    deleted_before: u64,
    /// The batch in progress. It yields the next value of `deleted_before`.
    running: Option<BoxFuture<'static, u64>>,
}

impl Deletion {
    /// Resumes at the position in the list of freed blobs that the previous process saved.
    ///
    /// # Errors
    /// The chunk store is stopping or has failed.
    pub async fn resume(store: ChunkStore, entropy: Entropy) -> Result<Deletion, StoreError> {
        Ok(Deletion { deleted_before: store.freed().await?, store, entropy, running: None })
    }

    /// Returns this node's position in the list of freed blobs. All earlier blobs are deleted.
    #[must_use]
    pub fn deleted_before(&self) -> u64 {
        self.deleted_before
    }

    /// Returns true while chunks are being deleted.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Starts to delete a batch, unless it is already deleted or another batch is in progress.
    pub fn begin(&mut self, freed: FreedBlobs) {
        if self.running.is_none() && freed.next > self.deleted_before {
            self.running = Some(delete(self.store.clone(), self.entropy.clone(), freed).boxed());
        }
    }

    /// Waits until the current batch is deleted. Never returns if there is none.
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

/// Deletes the chunks of a batch of blobs, and retries until that succeeds.
///
/// Returns the new position in the list of freed blobs.
async fn delete(store: ChunkStore, entropy: Entropy, freed: FreedBlobs) -> u64 {
    let mut attempt = 0;

    loop {
        let deletion = async {
            let totals = store.delete(freed.blobs.clone()).await?;
            store.save_freed(freed.next).await?;
            Ok::<_, StoreError>(totals)
        };
        match deletion.await {
            Ok(DeletionCounts { chunks, bytes }) => {
                if chunks > 0 {
                    tracing::info!(chunks, size = %ByteCount(bytes), "deleted chunks that no file uses any more");
                }
                return freed.next;
            }
            Err(error) => tracing::debug!(%error, "cannot delete chunks now; trying again"),
        }

        sleep(BACKOFF.after(attempt, entropy.number())).await;
        attempt += 1;
    }
}
