//! Deletes recently written chunks that no file can use, such as leftovers of failed uploads.

use super::ScrubArguments;
use super::inventory::{InventoryError, REQUEST_WITHIN, to_store_key};
use dfs_core::limit::INVENTORY_PAGE_MAX;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::membership::{CheckWrites, InventoryRecord};
use dfs_engine::chunk_store::DeletionCounts;
use dfs_transport::leader::MetadataLeader;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(10);
/// The shortest pause before a round that a full disk starts early.
const EARLY_PAUSE: Duration = Duration::from_millis(250);

impl ScrubArguments {
    /// Periodically asks the metadata leader which recently written chunks are garbage.
    pub(super) async fn check_recent_writes(self) -> ! {
        let leader = self.leader();

        loop {
            if timeout(INTERVAL, self.node.write_check.notified()).await.is_ok() {
                sleep(EARLY_PAUSE).await;
            }

            let round = self.node.writes.lock().next_round();
            if round.has_overflowed {
                // There were too many writes to track, so fall back to a full inventory.
                self.handle.take_inventory();
            }

            for page in round.due.chunks(INVENTORY_PAGE_MAX) {
                if let Err(error) = self.check_writes(&leader, page).await {
                    tracing::debug!(%error, "failed to check the recent writes");
                    break;
                }
            }
        }
    }

    /// Asks the leader about one page of recent writes, and deletes the leftovers.
    async fn check_writes(
        &self,
        leader: &MetadataLeader,
        records: &[InventoryRecord],
    ) -> Result<(), InventoryError> {
        self.endpoint.incarnation().ok_or(InventoryError::NotRegistered)?;
        let request = CheckWrites {
            records: records.to_vec(),
            deleted_before: self.node.store.freed().await?,
        };
        let reply = leader.call(&request, |_| REQUEST_WITHIN).await?;

        // The reply refers to records by their index in the request.
        let left_over: Vec<_> = reply
            .left_over
            .iter()
            .filter_map(|index| records.get(*index as usize).map(to_store_key))
            .collect();
        if !left_over.is_empty()
            && let DeletionCounts { chunks: chunks @ 1.., bytes } =
                self.node.store.delete_records(left_over).await?
        {
            tracing::info!(chunks, size = %ByteCount(bytes), "deleted chunks left behind by uploads");
        }

        // Stop tracking each write that is not in the leader's `undecided` list.
        let mut writes = self.node.writes.lock();
        for (index, record) in (0..).zip(records) {
            if reply.undecided.binary_search(&index).is_err() {
                writes.handle_decided(record);
            }
        }

        Ok(())
    }
}
