//! The inventory: compares the chunks on a node's disk with the replicas in the metadata.
//!
//! - Chunks that no file can use are deleted.
//! - Surplus replicas are deleted if the leader permits it. Writes of these chunks are blocked from
//!   the request until the deletion, so that the node never confirms a new replica and then deletes
//!   it.
//! - Replicas that the metadata does not count are read back and reported.
//! - Missing replicas are reported.

use super::{ScrubArguments, UnknownChunks};
use crate::storage::transfer::read_back::read_from_disk;
use dfs_core::id::Incarnation;
use dfs_core::limit::{
    DROPPED_COPIES_MAX, INVENTORY_PAGE_MAX, LEADER_ATTEMPT_MS, REPORTS_PER_HEARTBEAT_MAX,
};
use dfs_core::refusal::Refusal;
use dfs_core::wire::membership::{
    CheckInventory, CheckedInventory, CopyOrder, CopyReason, DropCopies, InventoryRecord,
    OrderMark, OrderOutcome, Receipt, Report,
};
use dfs_engine::chunk_store::{ClaimedRecords, RecordKey, StoreError, StoredChunk};
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The delay from the start of the node to its first inventory.
///
/// By then, most writes that the previous process left unfinished are over.
const FIRST_INVENTORY: Duration = Duration::from_secs(10 * 60);
/// Time between two inventories.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// Where the back-off after a failed inventory or disk check starts.
pub(super) const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// Pause between two requests of an inventory.
const INVENTORY_PAUSE: Duration = Duration::from_secs(1);
/// How long a request of an inventory may take, including the search for the leader.
pub(super) const REQUEST_WITHIN: Duration = Duration::from_secs(30);
/// How long to wait for a reply of one metadata node.
const LEADER_ATTEMPT: Duration = Duration::from_millis(LEADER_ATTEMPT_MS);
/// The pause after a disk error, before the same chunk is read again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of chunks that one inventory reads back. Later ones read the rest.
const READ_BACK_MAX: usize = 16_384;
/// The pause before the next inventory if more chunks must be read back.
///
/// It gives the metadata time to record the replicas that were just verified.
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

/// The work that remains after an inventory. It decides when the next one runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RemainingWork {
    /// The disk matches the metadata.
    Nothing,
    /// The inventory reached its limit of chunks to read back.
    ReadBacks,
    /// Some differences are not settled, so the next inventory may find surplus replicas.
    Recheck,
}

/// A page of the chunks on the disk, with the leader's verdicts.
pub(super) struct ComparedPage {
    chunks: Vec<StoredChunk>,
    pub reply: CheckedInventory,
    /// The key after which the next page starts; absent on the last page.
    pub next: Option<RecordKey>,
}

/// An inventory in progress.
pub(super) struct Inventory<'a> {
    arguments: &'a ScrubArguments,
    leader: MetadataLeader,
    incarnation: Incarnation,
    /// How often this node was allowed to delete surplus replicas. Reports with an old count are
    /// ignored.
    drops: u32,
    /// The chunks whose ids the current metadata never allocated.
    unknown: UnknownChunks,
    /// Number of deleted chunks.
    deleted: u64,
    /// True if the leader could not decide about some chunks yet.
    is_partial: bool,
    /// Number of surplus replicas that the leader wants to keep for now.
    kept: usize,
    /// Number of replicas that the metadata counts, but that are not on the disk.
    missing: usize,
    /// The replicas to read back after the comparison.
    unverified: Vec<StoredChunk>,
}

impl ScrubArguments {
    /// Takes an inventory shortly after the node starts, and then daily.
    ///
    /// If an inventory reported differences, the next one runs sooner, because the reports may make
    /// some replicas surplus.
    pub(super) async fn take_inventories(&self) -> Infallible {
        let mut pause = FIRST_INVENTORY;
        let mut retry_pause = RETRY_PAUSE_MIN;

        loop {
            self.delete_surplus_until(Instant::now() + self.node.entropy.jitter(pause)).await;

            pause = match self.take_inventory().await {
                Ok(RemainingWork::Nothing) => INVENTORY_INTERVAL,
                Ok(RemainingWork::ReadBacks) => READ_BACK_PAUSE,
                // Some differences remain. Double the pause each time, within bounds.
                Ok(RemainingWork::Recheck) => {
                    (2 * pause).clamp(FIRST_INVENTORY, INVENTORY_INTERVAL)
                }
                Err(error) => {
                    tracing::debug!(%error, "the inventory was not completed; trying again later");
                    retry_pause = FIRST_INVENTORY.min(2 * retry_pause);
                    pause = retry_pause;
                    continue;
                }
            };
            retry_pause = RETRY_PAUSE_MIN;
        }
    }

    /// Deletes the replicas that the leader lists as surplus, until the next inventory is `due`.
    ///
    /// This must not run during an inventory, which could verify such a replica and make the
    /// metadata count it again.
    async fn delete_surplus_until(&self, mut due: Instant) {
        let mut surplus_lists = self.handle.surplus.subscribe();
        // An `Inventory` is used here only for its `drop_copies`. Creating one fails until the node
        // has registered.
        let mut cached_inventory = None;

        loop {
            tokio::select! {
                biased;
                () = sleep_until(due) => return,
                // Another task asked for an inventory right now.
                () = self.handle.hurry.notified() => return,
                _ = surplus_lists.changed() => {}
            }

            let keys: Vec<RecordKey> =
                surplus_lists.borrow_and_update().iter().map(to_store_key).collect();
            if cached_inventory.is_none() {
                cached_inventory = self.new_inventory().ok();
            }
            let Some(inventory) = &mut cached_inventory else { continue };

            for batch in keys.chunks(DROPPED_COPIES_MAX) {
                if let Err(error) = inventory.drop_copies(batch.to_vec()).await {
                    tracing::debug!(%error, "surplus copies were not deleted");
                    // Run the next inventory sooner. If the metadata already dropped these
                    // replicas, only an inventory will find them.
                    due = due.min(Instant::now() + FIRST_INVENTORY);
                    cached_inventory = None;
                    break;
                }
            }
        }
    }

    /// Creates a client for requests to the metadata leader.
    pub(super) fn leader(&self) -> MetadataLeader {
        MetadataLeader::new(
            self.endpoint.clone(),
            self.seeds.clone(),
            Patience::only(LEADER_ATTEMPT),
        )
    }

    /// Prepares an inventory. Fails if the node has not registered yet.
    pub(super) fn new_inventory(&self) -> Result<Inventory<'_>, InventoryError> {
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

    /// Runs one inventory: compares all chunks with the metadata, and reads back unverified ones.
    async fn take_inventory(&self) -> Result<RemainingWork, InventoryError> {
        let mut inventory = self.new_inventory()?;
        inventory.compare().await?;
        inventory.log_missing();

        let Inventory { unknown, deleted, kept, missing, .. } = inventory;
        if deleted > 0 {
            tracing::info!(chunks = deleted, "deleted chunks that were left over");
        }
        if unknown.chunks > 0 {
            tracing::warn!(
                chunks = unknown.chunks,
                "kept chunks of an earlier history of the metadata"
            );
        }
        *self.handle.unknown.lock() = unknown;

        // `kept` counts the surplus replicas that the leader did not let this node delete yet.
        let is_done =
            kept == 0 && missing == 0 && !inventory.is_partial && inventory.unverified.is_empty();
        let remaining_work = if is_done {
            RemainingWork::Nothing
        } else if inventory.unverified.len() == READ_BACK_MAX {
            RemainingWork::ReadBacks
        } else {
            RemainingWork::Recheck
        };

        inventory.read_back().await;
        if remaining_work != RemainingWork::ReadBacks {
            self.handle.unrecorded.store(0, Ordering::Relaxed);
        }
        Ok(remaining_work)
    }
}

impl Inventory<'_> {
    /// Compares all chunks with the metadata, page by page.
    async fn compare(&mut self) -> Result<(), InventoryError> {
        let store = &self.arguments.node.store;
        let mut after = None;

        loop {
            let ComparedPage { chunks, reply, next } = self.compare_page(after).await?;
            self.drops = reply.drops;
            self.is_partial |= reply.is_partial;

            // The reply refers to chunks by their index in the request.
            let chunks_at = |indexes: &[u32]| -> Vec<StoredChunk> {
                indexes.iter().filter_map(|index| chunks.get(*index as usize).copied()).collect()
            };

            for chunk in chunks_at(&reply.unknown) {
                self.unknown.chunks += 1;
                self.unknown.bytes += chunk.bytes;
            }

            let free_slots = READ_BACK_MAX - self.unverified.len();
            let unverified_chunks =
                chunks_at(&reply.unverified).into_iter().filter(|chunk| !chunk.is_lost);
            self.unverified.extend(unverified_chunks.take(free_slots));

            let garbage: Vec<RecordKey> =
                chunks_at(&reply.garbage).iter().map(|chunk| chunk.key).collect();
            if !garbage.is_empty() {
                self.deleted += store.delete_records(garbage).await?.chunks;
            }
            for surplus in chunks_at(&reply.surplus).chunks(DROPPED_COPIES_MAX) {
                self.drop_copies(surplus.iter().map(|chunk| chunk.key).collect()).await?;
            }

            if next.is_none() {
                return Ok(());
            }
            after = next;
            sleep(INVENTORY_PAUSE).await;
        }
    }

    /// Compares the page of chunks that follows `after`, and reports the replicas that it lacks.
    pub(super) async fn compare_page(
        &mut self,
        after: Option<RecordKey>,
    ) -> Result<ComparedPage, InventoryError> {
        let chunks = self.arguments.node.store.list(after, INVENTORY_PAGE_MAX).await?;
        // Report before the next `await`. Repair could replace a lost replica meanwhile, which
        // would make the report wrong.
        self.report_damaged(&chunks);

        let is_last = chunks.len() < INVENTORY_PAGE_MAX;
        let records = chunks.iter().map(|chunk| to_inventory_record(&chunk.key)).collect();
        let request =
            CheckInventory { after: after.as_ref().map(to_inventory_record), records, is_last };
        let mut reply = self.leader.call(&request, |_| REQUEST_WITHIN).await?;

        self.report_all_missing(request, std::mem::take(&mut reply.missing)).await?;
        self.until_reports_fit().await;

        let next = if is_last { None } else { chunks.last().map(|chunk| chunk.key) };
        Ok(ComparedPage { chunks, reply, next })
    }

    /// Logs a warning if replicas were missing.
    pub(super) fn log_missing(&self) {
        if self.missing > 0 {
            tracing::warn!(
                chunks = self.missing,
                "the metadata counts chunks that are not on the disk; repair replaces them"
            );
        }
    }

    /// Asks the leader to drop these surplus replicas, and deletes the ones that it drops.
    async fn drop_copies(&mut self, keys: Vec<RecordKey>) -> Result<(), InventoryError> {
        // Report lost replicas as missing first. They cannot be deleted, so the leader would
        // otherwise keep listing them as surplus until the next inventory.
        let candidates: Vec<InventoryRecord> = keys.iter().map(to_inventory_record).collect();
        self.report_missing(&candidates).await?;

        // Claim the replicas before asking, which blocks writes to them. Otherwise a write could
        // confirm a replica that is about to be deleted.
        let store = &self.arguments.node.store;
        let mut claim: ClaimedRecords = store.claim(keys).await?;
        let records: Vec<InventoryRecord> = claim.keys().map(to_inventory_record).collect();
        let count = records.len();
        let request = DropCopies { incarnation: self.incarnation, records };
        let reply = self.leader.call(&request, |_| REQUEST_WITHIN).await?;

        // Narrow the claim to the replicas that the leader dropped, and delete those.
        claim.keep_only(&reply.dropped);
        let counts = store.delete_claimed(claim).await?;
        self.deleted += counts.chunks;
        self.drops = reply.drops;
        self.kept += count - reply.dropped.len().min(count);
        Ok(())
    }

    /// Waits until the queued reports fit into one heartbeat.
    ///
    /// Without this wait, a disk that lost many chunks could overflow the report queue.
    async fn until_reports_fit(&self) {
        while self.arguments.node.reports.len() > REPORTS_PER_HEARTBEAT_MAX {
            sleep(INVENTORY_PAUSE).await;
        }
    }

    /// Reports the lost and the damaged replicas among `chunks`.
    ///
    /// Damage is reported again here, because the metadata may not have known the replica at the
    /// time of the first report.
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

    /// Reports all replicas that are missing from the key range of `request`.
    ///
    /// `missing` comes from the leader's first reply. A reply holds at most one page, so this
    /// fetches any further pages.
    async fn report_all_missing(
        &mut self,
        mut request: CheckInventory,
        mut missing: Vec<InventoryRecord>,
    ) -> Result<(), InventoryError> {
        loop {
            self.report_missing(&missing).await?;

            // Narrow the request to the range after the last missing replica.
            request.after = missing.last().copied();
            request.records.retain(|record| Some(*record) > request.after);
            // A request's range ends at its last record, unless `is_last` leaves it open-ended.
            let has_more = request.is_last || !request.records.is_empty();
            if missing.len() < INVENTORY_PAGE_MAX || !has_more {
                return Ok(());
            }

            self.until_reports_fit().await;
            missing = self.leader.call(&request, |_| REQUEST_WITHIN).await?.missing;
        }
    }

    /// Reports the `records` that are not on the disk, so that repair replaces them.
    async fn report_missing(&mut self, records: &[InventoryRecord]) -> Result<(), InventoryError> {
        if records.is_empty() {
            return Ok(());
        }

        let node = &self.arguments.node;
        let keys = records.iter().map(to_store_key);
        // Check the store again, because a chunk may have arrived since the list was made.
        for RecordKey { chunk, epoch } in node.store.absent(keys.collect()).await? {
            node.reports.add(Receipt::of_missing(chunk, epoch).into());
            self.missing += 1;
        }

        Ok(())
    }

    /// Reads the unverified replicas from disk and reports them, so that they count as verified.
    async fn read_back(self) {
        let node = &self.arguments.node;
        // Report each replica as if repair had just copied it to this node.
        let copy = CopyOrder {
            target: node.id,
            incarnation: self.incarnation,
            drops: self.drops,
            replaces: None,
            reason: CopyReason::Found,
        };

        for replica in &self.unverified {
            let start = Instant::now();
            if let Some(outcome) = self.examine(replica.key).await {
                let RecordKey { chunk, epoch } = replica.key;
                let receipt =
                    Receipt { mark: OrderMark::NONE, chunk, epoch, copy: Some(copy), outcome };
                node.reports.add(receipt.into());
            }

            // Pause for as long as the read took, to leave disk time for clients and repair.
            sleep(start.elapsed()).await;
        }
    }

    /// Reads a replica from disk. Returns `None` if no part of it is usable now.
    async fn examine(&self, key: RecordKey) -> Option<OrderOutcome> {
        let node = &self.arguments.node;
        match read_from_disk(node, key, None, RETRY_PAUSE).await {
            Ok(read_back) => Some(OrderOutcome::Done { read_back }),
            Err(Refusal::ChunkDamaged) => {
                let reader = node.store.read_cold(key.chunk, key.epoch).await.ok()?;
                Some(OrderOutcome::FoundDamaged { checksum: reader.sums().checksum() })
            }
            Err(_) => None,
        }
    }
}

fn to_inventory_record(key: &RecordKey) -> InventoryRecord {
    InventoryRecord { chunk: key.chunk, epoch: key.epoch }
}

pub(super) fn to_store_key(record: &InventoryRecord) -> RecordKey {
    RecordKey { chunk: record.chunk, epoch: record.epoch }
}
