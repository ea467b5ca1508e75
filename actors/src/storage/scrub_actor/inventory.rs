//! The inventory: compares the chunks on a node's disk with the replicas in the metadata.
//!
//! - Chunks that no file can use are deleted.
//! - Surplus replicas are deleted if the leader permits it. Writes of these chunks are blocked from
//!   the request until the deletion, so that the node never confirms a new replica and then deletes
//!   it.
//! - Replicas that the metadata does not count are read back and reported.
//! - Missing replicas are reported.

use super::ScrubArguments;
use super::scan_log::ScanLog;
use crate::storage::transfer::read_back::read_from_disk;
use dfs_core::limit::{
    DROPPED_COPIES_MAX, INVENTORY_PAGE_MAX, LEADER_ATTEMPT_MS, REPORTS_PER_HEARTBEAT_MAX,
};
use dfs_core::model::ScanKind;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Incarnation;
use dfs_core::wire::membership::{
    CheckInventory, CheckedInventory, CopyOrder, CopyReason, DropCopies, InventoryRecord,
    OrderMark, OrderOutcome, Receipt, Report,
};
use dfs_engine::chunk_store::{ClaimedRecords, RecordKey, StoreError, StoredChunk};
use dfs_metadata::repair::disk_scan::{
    INVENTORY_PAUSE_MIN, InventoryPage, InventorySchedule, UnknownChunks,
};
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use futures_util::FutureExt;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often an inventory looks whether the leader has taken its reports.
const REPORTS_POLL: Duration = Duration::from_millis(200);
/// How long an inventory waits for the leader to record the replicas that it has found.
const RECORDED_WITHIN: Duration = Duration::from_secs(5);
/// How long a request of an inventory may take, including the search for the leader.
pub(super) const REQUEST_WITHIN: Duration = Duration::from_secs(30);
/// How long to wait for a reply or a keep-alive of one metadata node.
const LEADER_ATTEMPT: Duration = Duration::from_millis(LEADER_ATTEMPT_MS);
/// The pause after a disk error, before the same chunk is read again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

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

/// A page of the chunks on the disk, with the leader's verdicts.
pub(super) struct ComparedPage {
    pub chunks: Vec<StoredChunk>,
    pub reply: CheckedInventory,
    /// The chunk after which the next page starts; absent on the last page.
    pub next: Option<InventoryRecord>,
}

/// The work on one page of an inventory, or on one list of surplus replicas.
pub(super) struct Inventory<'a> {
    arguments: &'a ScrubArguments,
    leader: &'a MetadataLeader,
    incarnation: Incarnation,
    /// How often this node was allowed to delete surplus replicas. Reports with an old count are
    /// ignored.
    drops: u32,
    /// Number of deleted chunks.
    deleted: u64,
    /// Number of surplus replicas that the leader wants to keep for now.
    kept: usize,
    /// Number of replicas that the metadata counts, but that are not on the disk.
    missing: usize,
}

impl ScrubArguments {
    /// Takes inventories, and deletes the replicas that the leader lists as surplus.
    ///
    /// Deletions run between pages. During a page, the inventory could verify such a replica and
    /// make the metadata count it again.
    pub(super) async fn take_inventories(&self) -> ! {
        let leader = self.leader();
        let log = ScanLog::new(self);
        let first_pass_at = self.node.entropy.jitter(INVENTORY_PAUSE_MIN);
        let scan = log.resume(ScanKind::Inventory).await;
        let mut schedule = InventorySchedule::resume(scan, first_pass_at);
        let mut surplus = self.handle.surplus.subscribe();

        loop {
            *self.handle.unknown.lock() = schedule.unknown_chunks();
            log.checkpoint(schedule.scan_mut()).await;

            let due = schedule.due_at();
            tokio::select! {
                biased;
                () = self.handle.hurry.notified() => schedule.handle_request(log.now()),
                () = log.sleep_until(due) => {}
                () = surplus.wait_for(|queue| !queue.is_empty()).map(drop) => {}
            }

            if let Err(error) = self.delete_listed_surplus(&leader).await {
                tracing::debug!(%error, "failed to delete surplus copies");
                schedule.handle_failed_deletion(log.now());
            }

            if schedule.due_at() <= log.now()
                && let Err(error) = self.take_page(&leader, &log, &mut schedule).await
            {
                tracing::debug!(%error, "the inventory was interrupted and will resume");
                schedule.handle_failure(log.now());
            }
        }
    }

    /// Settles the inventory's next page, and advances the schedule.
    async fn take_page(
        &self,
        leader: &MetadataLeader,
        log: &ScanLog<'_>,
        schedule: &mut InventorySchedule,
    ) -> Result<(), InventoryError> {
        let page = self.new_inventory(leader)?.settle_page(schedule.cursor()).await?;
        schedule.handle_page(&page, self.node.store.load().chunk_count, log.now());

        // Take a request that arrived during the page, which may come with unrecorded replicas.
        if self.handle.hurry.notified().now_or_never().is_some() {
            schedule.handle_request(log.now());
        }

        if page.next.is_none() && !schedule.is_requested() {
            let unknown = schedule.unknown_chunks();
            *self.handle.unknown.lock() = unknown;
            self.handle.unrecorded.store(0, Ordering::Relaxed);

            if let chunks @ 1.. = unknown.chunks {
                tracing::warn!(chunks, "kept chunks from before a metadata recovery");
            }
        }
        Ok(())
    }

    /// Deletes the replicas that the leader has listed as surplus since the last call.
    async fn delete_listed_surplus(&self, leader: &MetadataLeader) -> Result<(), InventoryError> {
        let records = self.handle.surplus.send_replace(BTreeSet::new());
        let keys: Vec<RecordKey> = records.iter().map(to_store_key).collect();

        for batch in keys.chunks(DROPPED_COPIES_MAX) {
            self.new_inventory(leader)?.drop_copies(batch.to_vec()).await?;
        }
        Ok(())
    }

    /// Creates a client for requests to the metadata leader, at which pages may have to queue.
    pub(super) fn leader(&self) -> MetadataLeader {
        let patience = Patience { silence: LEADER_ATTEMPT, total: REQUEST_WITHIN };
        MetadataLeader::new(self.endpoint.clone(), self.seeds.clone(), patience)
    }

    /// Prepares the work on a page. Fails if the node has not registered yet.
    pub(super) fn new_inventory<'a>(
        &'a self,
        leader: &'a MetadataLeader,
    ) -> Result<Inventory<'a>, InventoryError> {
        Ok(Inventory {
            arguments: self,
            leader,
            incarnation: self.endpoint.incarnation().ok_or(InventoryError::NotRegistered)?,
            drops: 0,
            deleted: 0,
            kept: 0,
            missing: 0,
        })
    }
}

impl Inventory<'_> {
    /// Compares the page that follows `after`, and deletes or reads back chunks as the leader says.
    async fn settle_page(
        mut self,
        after: Option<InventoryRecord>,
    ) -> Result<InventoryPage, InventoryError> {
        let start = Instant::now();
        let ComparedPage { chunks, reply, next } = self.compare_page(after).await?;
        self.drops = reply.drops;

        // The reply refers to chunks by their index in the request.
        let chunks_at = |indexes: &[u32]| -> Vec<StoredChunk> {
            indexes.iter().filter_map(|index| chunks.get(*index as usize).copied()).collect()
        };

        let garbage = chunks_at(&reply.garbage).iter().map(|chunk| chunk.key).collect();
        self.deleted += self.arguments.node.store.delete_records(garbage).await?.chunks;
        for surplus in chunks_at(&reply.surplus).chunks(DROPPED_COPIES_MAX) {
            self.drop_copies(surplus.iter().map(|chunk| chunk.key).collect()).await?;
        }
        if self.deleted > 0 {
            tracing::info!(chunks = self.deleted, "deleted leftover chunks");
        }

        // Reading back has its own pauses, so it does not count towards the duration.
        let duration = start.elapsed();
        let mut unverified_chunks = chunks_at(&reply.unverified);
        unverified_chunks.retain(|chunk| !chunk.is_lost);
        if !unverified_chunks.is_empty() {
            self.read_back(&unverified_chunks).await;
        }

        let has_reports = self.missing > 0 || !unverified_chunks.is_empty();
        let unknown_chunks = chunks_at(&reply.unknown);
        Ok(InventoryPage {
            chunks: chunks.len() as u64,
            next,
            unknown: UnknownChunks {
                chunks: unknown_chunks.len() as u64,
                bytes: unknown_chunks.iter().map(|chunk| chunk.bytes).sum(),
            },
            has_differences: has_reports || self.deleted > 0,
            is_unsettled: has_reports || self.kept > 0 || reply.is_partial,
            duration,
        })
    }

    /// Compares the page of chunks that follows `after`, and reports the replicas that it lacks.
    pub(super) async fn compare_page(
        &mut self,
        after: Option<InventoryRecord>,
    ) -> Result<ComparedPage, InventoryError> {
        let store = &self.arguments.node.store;
        let chunks = store.list(after.as_ref().map(to_store_key), INVENTORY_PAGE_MAX).await?;
        // Report before the next `await`. Repair could replace a lost replica meanwhile, which
        // would make the report wrong.
        self.report_damaged(&chunks);

        let is_last = chunks.len() < INVENTORY_PAGE_MAX;
        let records = chunks.iter().map(|chunk| to_inventory_record(&chunk.key)).collect();
        let request = CheckInventory { after, records, is_last };
        let mut reply = self.leader.call(&request, |_| REQUEST_WITHIN).await?;

        self.report_all_missing(request, std::mem::take(&mut reply.missing)).await?;
        self.until_reports_fit().await;

        if self.missing > 0 {
            tracing::warn!(
                chunks = self.missing,
                "the metadata lists chunks that are not on the disk; repair will replace them"
            );
        }

        let next = chunks.last().filter(|_| !is_last).map(|chunk| to_inventory_record(&chunk.key));
        Ok(ComparedPage { chunks, reply, next })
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
            sleep(REPORTS_POLL).await;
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
    async fn read_back(&self, replicas: &[StoredChunk]) {
        let node = &self.arguments.node;
        // Report each replica as if repair had just copied it to this node.
        let copy = CopyOrder {
            target: node.id,
            incarnation: self.incarnation,
            drops: self.drops,
            replaces: None,
            reason: CopyReason::Found,
        };

        for replica in replicas {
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

        // Let the reports arrive first: the next deletion of surplus replicas makes them invalid.
        let deadline = Instant::now() + RECORDED_WITHIN;
        while !node.reports.is_empty() && Instant::now() < deadline {
            sleep(REPORTS_POLL).await;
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

pub(super) fn to_inventory_record(key: &RecordKey) -> InventoryRecord {
    InventoryRecord { chunk: key.chunk, epoch: key.epoch }
}

pub(super) fn to_store_key(record: &InventoryRecord) -> RecordKey {
    RecordKey { chunk: record.chunk, epoch: record.epoch }
}
