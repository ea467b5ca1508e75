//! Deletes the chunks that clients have recently written, and that no file can use.

use super::ScrubArguments;
use super::inventory::{InventoryError, REQUEST_WITHIN, key};
use dfs_core::limit::INVENTORY_PAGE_MAX;
use dfs_core::wire::membership::{CheckWrites, InventoryRecord};
use dfs_transport::leader::MetadataLeader;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(10);

impl ScrubArguments {
    /// Asks the metadata leader about the recent writes, round after round.
    pub(super) async fn check_recent_writes(self) -> Infallible {
        let leader = self.leader();
        loop {
            sleep(INTERVAL).await;
            let round = self.node.writes.lock().next_round();
            if round.has_overflowed {
                self.handle.take_inventory();
            }
            for page in round.due.chunks(INVENTORY_PAGE_MAX) {
                if let Err(error) = self.check_writes(&leader, page).await {
                    tracing::debug!(%error, "the recent writes were not checked");
                    break;
                }
            }
        }
    }

    async fn check_writes(&self, leader: &MetadataLeader, records: &[InventoryRecord]) -> Result<(), InventoryError> {
        self.endpoint.incarnation().ok_or(InventoryError::NotRegistered)?;
        let request = CheckWrites { records: records.to_vec(), deleted_before: self.node.store.freed().await? };
        let checked = leader.call(&request, |_| REQUEST_WITHIN).await?;
        let left_over = Vec::from_iter(checked.left_over.iter().filter_map(|at| records.get(*at as usize).map(key)));
        if !left_over.is_empty()
            && let (chunks @ 1.., bytes) = self.node.store.delete_records(left_over).await?
        {
            tracing::info!(chunks, bytes, "deleted chunks that uploads have left over");
        }
        let mut writes = self.node.writes.lock();
        let decided = (0..).zip(records).filter(|(at, _)| checked.undecided.binary_search(at).is_err());
        decided.for_each(|(_, record)| writes.handle_decided(record));
        Ok(())
    }
}
