//! Deletes recently written chunks that no file can use, such as leftovers of failed uploads.

use super::ScrubArguments;
use super::inventory::{InventoryError, REQUEST_WITHIN, to_store_key};
use dfs_core::limit::INVENTORY_PAGE_MAX;
use dfs_core::model::JournalId;
use dfs_core::types::id::Epoch;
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
            if let Err(error) = self.check_journals(&leader).await {
                tracing::debug!(%error, "failed to check the records of journals");
            }
        }
    }

    /// Deletes the records of the journals that the leader has released, unless they are blobs.
    async fn check_journals(&self, leader: &MetadataLeader) -> Result<(), InventoryError> {
        let record = |journal: JournalId, number| InventoryRecord {
            chunk: journal.chunk(number),
            epoch: Epoch::FIRST,
        };

        let journals = self.node.journals.lock().expired(self.node.time.get());
        for page in journals.chunks(INVENTORY_PAGE_MAX) {
            // A journal's last number never becomes a blob, so it stands for the journal itself.
            let last = |(journal, _): &(JournalId, u32)| record(*journal, JournalId::RECORDS_MAX);
            let undecided =
                self.check_writes(leader, &Vec::from_iter(page.iter().map(last))).await?;

            for (index, &(journal, count)) in (0..).zip(page) {
                if undecided.binary_search(&index).is_ok() {
                    continue;
                }

                // One more record may have been stored, but not acknowledged.
                let records = Vec::from_iter((0..=count).map(|number| record(journal, number)));
                for page in records.chunks(INVENTORY_PAGE_MAX) {
                    self.check_writes(leader, page).await?;
                }
                self.node.journals.lock().forget(journal);
            }
        }
        Ok(())
    }

    /// Asks the leader about one page of writes, and deletes the leftovers.
    ///
    /// Returns the positions of the undecided ones, in order.
    async fn check_writes(
        &self,
        leader: &MetadataLeader,
        records: &[InventoryRecord],
    ) -> Result<Vec<u32>, InventoryError> {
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

        Ok(reply.undecided)
    }
}
