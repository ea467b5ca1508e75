//! The inventory: compares all chunks on the disk of a storage node with the copies that the metadata counts there.
//!
//! - Chunks that no file can use are deleted.
//! - Surplus copies are deleted if the leader permits it. Nobody can write these chunks between the request and the deletion,
//!   so that no new copy is confirmed and then deleted.
//! - Copies that do not count are read back and reported.
//! - Missing copies are reported.

use super::{ScrubArguments, UnknownChunks};
use crate::storage::transfer::read_back::read_from_disk;
use dfs_core::id::Incarnation;
use dfs_core::limit::{DROPPED_COPIES_MAX, INVENTORY_PAGE_MAX, LEADER_ATTEMPT_MS, REPORTS_PER_HEARTBEAT_MAX};
use dfs_core::wire::membership::{
    CheckInventory, CopyOrder, CopyReason, DropCopies, InventoryRecord, OrderMark, OrderOutcome, Receipt, Report,
};
use dfs_engine::chunk_store::{DeletedRecords, RecordKey, StoreError, StoredChunk};
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Time from the start of the node to its first inventory. Most writes that an earlier process has left are over by then.
const FIRST_INVENTORY: Duration = Duration::from_secs(10 * 60);
/// Time between two inventories.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// Pause between two requests of an inventory.
const INVENTORY_PAUSE: Duration = Duration::from_secs(1);
/// How long a request of an inventory may take, including the search for the leader.
pub(super) const REQUEST_WITHIN: Duration = Duration::from_secs(30);
/// How long to wait for a reply of one metadata node.
const LEADER_ATTEMPT: Duration = Duration::from_millis(LEADER_ATTEMPT_MS);
/// Pause after an error of the disk, before the same chunk is read again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of chunks that one inventory reads back. The next one reads others.
const READ_BACK_MAX: usize = 16_384;
/// Pause before the next inventory if there are more chunks to read back. By then the metadata counts those that were read.
const READ_BACK_PAUSE: Duration = Duration::from_secs(60);

/// Why an inventory was not completed.
#[derive(Debug, thiserror::Error)]
pub(super) enum InventoryError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("this node has not registered yet")]
    NotRegistered,
}

/// What an inventory has left to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Left {
    Nothing,
    /// More chunks to read back than one inventory reads.
    ReadBacks,
    /// Something that the next inventory may find, such as surplus copies.
    Something,
}

/// An inventory in progress.
struct Inventory<'a> {
    arguments: &'a ScrubArguments,
    leader: MetadataLeader,
    incarnation: Incarnation,
    /// The value for [`CopyOrder::drops`], from the latest reply of the leader.
    drops: u32,
    /// The chunks whose ids the metadata has not given out.
    unknown: UnknownChunks,
    /// Number of deleted chunks.
    deleted: u64,
    /// True if the leader could not decide about some chunks yet.
    is_partial: bool,
    /// Number of surplus copies that the leader wants to keep for now.
    kept: usize,
    /// Number of copies that the metadata counts, but that are not on the disk.
    missing: usize,
    unverified: Vec<StoredChunk>,
}

impl ScrubArguments {
    /// Takes an inventory after the start of the node, and then daily. If there was something to report, the next one follows
    /// sooner, because the leader may then find surplus copies.
    pub(super) async fn take_inventories(self) -> Infallible {
        let mut pause = FIRST_INVENTORY;
        loop {
            self.delete_surplus_until(Instant::now() + self.node.entropy.jitter(pause)).await;
            pause = match self.take_inventory().await {
                Ok(Left::Nothing) => INVENTORY_INTERVAL,
                Ok(Left::ReadBacks) => READ_BACK_PAUSE,
                Ok(Left::Something) => (2 * pause).clamp(FIRST_INVENTORY, INVENTORY_INTERVAL),
                Err(error) => {
                    tracing::debug!(%error, "the inventory was not completed; trying again later");
                    FIRST_INVENTORY
                }
            };
        }
    }

    /// Deletes the copies that the leader names as surplus, until the next inventory is `due`. This must not run beside an
    /// inventory, which could read such a copy back and have it counted again.
    async fn delete_surplus_until(&self, mut due: Instant) {
        let (mut named, mut known) = (self.handle.surplus.subscribe(), None);
        loop {
            tokio::select! {
                biased;
                () = sleep_until(due) => return,
                () = self.handle.hurry.notified() => return,
                _ = named.changed() => {}
            }
            let keys: Vec<RecordKey> = named.borrow_and_update().iter().map(key).collect();
            known = known.or_else(|| self.inventory().ok());
            let Some(inventory) = &mut known else { continue };
            for keys in keys.chunks(DROPPED_COPIES_MAX) {
                if let Err(error) = inventory.drop_copies(keys.to_vec()).await {
                    tracing::debug!(%error, "surplus copies were not deleted");
                    // They may no longer count, so that only an inventory finds them.
                    (due, known) = (due.min(Instant::now() + FIRST_INVENTORY), None);
                    break;
                }
            }
        }
    }

    pub(super) fn leader(&self) -> MetadataLeader {
        MetadataLeader::new(self.endpoint.clone(), self.seeds.clone(), Patience::only(LEADER_ATTEMPT))
    }

    fn inventory(&self) -> Result<Inventory<'_>, InventoryError> {
        Ok(Inventory {
            arguments: self,
            leader: self.leader(),
            incarnation: self.endpoint.incarnation().ok_or(InventoryError::NotRegistered)?,
            drops: 0,
            unknown: UnknownChunks::default(),
            deleted: 0,
            is_partial: false,
            kept: 0,
            missing: 0,
            unverified: Vec::new(),
        })
    }

    /// Compares all chunks with the metadata.
    async fn take_inventory(&self) -> Result<Left, InventoryError> {
        let mut inventory = self.inventory()?;
        inventory.compare().await?;
        self.handle.set_checked();
        let Inventory { unknown, deleted, kept, missing, .. } = inventory;
        if deleted > 0 {
            tracing::info!(chunks = deleted, "deleted chunks that were left over");
        }
        if missing > 0 {
            tracing::warn!(
                chunks = missing,
                "the metadata counts chunks that are not on the disk; repair replaces them"
            );
        }
        if unknown.chunks > 0 {
            tracing::warn!(chunks = unknown.chunks, "kept chunks of an earlier history of the metadata");
        }
        *self.handle.unknown.lock() = unknown;
        let is_done = kept == 0 && missing == 0 && !inventory.is_partial && inventory.unverified.is_empty();
        let left = match inventory.unverified.len() {
            _ if is_done => Left::Nothing,
            READ_BACK_MAX => Left::ReadBacks,
            _ => Left::Something,
        };
        inventory.read_back().await;
        Ok(left)
    }
}

impl Inventory<'_> {
    /// Compares all chunks with the metadata, page by page.
    async fn compare(&mut self) -> Result<(), InventoryError> {
        let store = &self.arguments.node.store;
        let mut after = None;
        loop {
            let chunks = store.list(after, INVENTORY_PAGE_MAX).await?;
            // Report before the next wait, during which repair may replace a lost copy.
            self.report_damaged(&chunks);
            let is_last = chunks.len() < INVENTORY_PAGE_MAX;
            let records = chunks.iter().map(|chunk| record(&chunk.key)).collect();
            let request = CheckInventory { after: after.as_ref().map(record), records, is_last };
            let checked = self.leader.call(&request, |_| REQUEST_WITHIN).await?;
            self.drops = checked.drops;
            self.is_partial |= checked.is_partial;
            let select = |places: &[u32]| -> Vec<StoredChunk> {
                places.iter().filter_map(|place| chunks.get(*place as usize).copied()).collect()
            };
            for chunk in select(&checked.unknown) {
                self.unknown.chunks += 1;
                self.unknown.bytes += chunk.bytes;
            }
            let room = READ_BACK_MAX - self.unverified.len();
            self.unverified.extend(select(&checked.unverified).into_iter().filter(|chunk| !chunk.is_lost).take(room));
            let garbage: Vec<RecordKey> = select(&checked.garbage).iter().map(|chunk| chunk.key).collect();
            if !garbage.is_empty() {
                self.deleted += store.delete_records(garbage).await?.0;
            }
            for surplus in select(&checked.surplus).chunks(DROPPED_COPIES_MAX) {
                self.drop_copies(surplus.iter().map(|chunk| chunk.key).collect()).await?;
            }
            self.report_all_missing(request, checked.missing).await?;
            self.until_reports_fit().await;
            if is_last {
                return Ok(());
            }
            after = chunks.last().map(|chunk| chunk.key);
            sleep(INVENTORY_PAUSE).await;
        }
    }

    /// Deletes those of these surplus copies that the leader permits.
    async fn drop_copies(&mut self, keys: Vec<RecordKey>) -> Result<(), InventoryError> {
        // Report lost copies as missing first. They cannot be deleted, so the leader would list them as surplus until the next inventory.
        self.report_missing(&Vec::from_iter(keys.iter().map(record))).await?;
        let store = &self.arguments.node.store;
        let mut found: DeletedRecords = store.claim(keys).await?;
        let records: Vec<InventoryRecord> = found.keys().map(record).collect();
        let count = records.len();
        let request = DropCopies { incarnation: self.incarnation, records };
        let reply = self.leader.call(&request, |_| REQUEST_WITHIN).await?;
        found.keep_only(&reply.dropped);
        let (deleted, _) = store.delete_claimed(found).await?;
        self.deleted += deleted;
        self.drops = reply.drops;
        self.kept += count - reply.dropped.len().min(count);
        Ok(())
    }

    /// Waits until one heartbeat can take all reports. Otherwise a disk that has lost much could overflow the queue.
    async fn until_reports_fit(&self) {
        while self.arguments.node.reports.len() > REPORTS_PER_HEARTBEAT_MAX {
            sleep(INVENTORY_PAUSE).await;
        }
    }

    /// Reports lost copies, and damaged copies again. When they were reported first, the metadata may not have counted them yet.
    fn report_damaged(&mut self, chunks: &[StoredChunk]) {
        let node = &self.arguments.node;
        for &StoredChunk { key: RecordKey { chunk, epoch }, is_lost, .. } in chunks {
            if is_lost {
                node.reports.add(Receipt::of_missing(chunk, epoch).into());
                self.missing += 1;
            } else if node.store.is_damaged(chunk, epoch) {
                node.reports.add(Report::Damaged { chunk, epoch });
            }
        }
    }

    /// Reports the missing copies in the reply to a request. A reply does not have all if there are many, so this requests the
    /// others.
    async fn report_all_missing(
        &mut self,
        mut request: CheckInventory,
        mut missing: Vec<InventoryRecord>,
    ) -> Result<(), InventoryError> {
        loop {
            self.report_missing(&missing).await?;
            request.after = missing.last().copied();
            request.records.retain(|record| Some(*record) > request.after);
            let has_more = request.is_last || !request.records.is_empty();
            if missing.len() < INVENTORY_PAGE_MAX || !has_more {
                return Ok(());
            }
            self.until_reports_fit().await;
            missing = self.leader.call(&request, |_| REQUEST_WITHIN).await?.missing;
        }
    }

    /// Reports copies that are not on the disk, so that repair replaces them.
    async fn report_missing(&mut self, records: &[InventoryRecord]) -> Result<(), InventoryError> {
        if records.is_empty() {
            return Ok(());
        }
        let node = &self.arguments.node;
        let keys = records.iter().map(key);
        // A chunk may have been stored since the list was made.
        for RecordKey { chunk, epoch } in node.store.absent(keys.collect()).await? {
            node.reports.add(Receipt::of_missing(chunk, epoch).into());
            self.missing += 1;
        }
        Ok(())
    }

    /// Reads copies back and reports them, so that they count as verified. Pauses as long as each read takes, so that users
    /// and repair have most of the disk's time.
    async fn read_back(self) {
        let node = &self.arguments.node;
        let copy = CopyOrder {
            target: node.id,
            incarnation: self.incarnation,
            drops: self.drops,
            replaces: None,
            reason: CopyReason::Found,
        };
        for stored in &self.unverified {
            let began = Instant::now();
            if let Ok(read_back) = read_from_disk(node, stored.key, None, RETRY_PAUSE).await {
                let RecordKey { chunk, epoch } = stored.key;
                let outcome = OrderOutcome::Done { read_back };
                let receipt = Receipt { mark: OrderMark::NONE, chunk, epoch, copy: Some(copy), outcome };
                node.reports.add(receipt.into());
            }
            sleep(began.elapsed()).await;
        }
    }
}

fn record(key: &RecordKey) -> InventoryRecord {
    InventoryRecord { chunk: key.chunk, epoch: key.epoch }
}

pub(super) fn key(record: &InventoryRecord) -> RecordKey {
    RecordKey { chunk: record.chunk, epoch: record.epoch }
}
