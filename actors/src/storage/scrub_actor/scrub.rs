//! Scrubbing: reads every chunk once in the scrub period, to find damage.
//!
//! Chunks are read in short bursts, in their order on the disk. Chunks with neighbouring keys were
//! mostly written together, so an HDD seeks about once per burst.

use super::ScrubArguments;
use super::inventory::{to_inventory_record, to_store_key};
use super::scan_log::ScanLog;
use crate::storage::transfer::read_back::read_from_disk;
use dfs_core::model::ScanKind;
use dfs_core::model::refusal::Refusal;
use dfs_engine::chunk_store::{RecordKey, StoreError, StoredChunk};
use dfs_metadata::repair::disk_scan::ScrubBudget;
use dfs_metadata::repair::scan::PacedScan;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum number of chunks in a burst.
const BURST_CHUNKS_MAX: usize = 128;
/// A burst ends with the chunk that takes it to this many bytes.
const BURST_BYTES: u64 = 4 * 1024 * 1024;
/// A burst also ends with the chunk that takes it to this much of the scrub period.
const BURST_TIME: Duration = Duration::from_secs(10);
/// The pause after a pass or an error. A change of the scrub period is noticed as soon.
const PAUSE: Duration = Duration::from_secs(60);

impl ScrubArguments {
    /// Reads all chunks in an endless loop, at a pace of one pass per scrub period.
    pub(super) async fn scrub(self) -> ! {
        self.node.store.until_unlocked().await;
        let log = ScanLog::new(&self);
        let mut scan = log.resume(ScanKind::Scrub).await;

        loop {
            if let Err(error) = self.finish_scrub_pass(&log, &mut scan).await {
                tracing::warn!(%error, "cannot list the chunks for scrubbing; trying again");
            }
            sleep(self.node.entropy.jitter(PAUSE)).await;
        }
    }

    /// Reads all chunks after the scan's cursor.
    async fn finish_scrub_pass(
        &self,
        log: &ScanLog<'_>,
        scan: &mut PacedScan,
    ) -> Result<(), StoreError> {
        let store = &self.node.store;
        let mut last_readable = None;
        // Stop at the current last key, so that the pass ends even while new chunks arrive. The
        // next pass reads them.
        let end = store.last().await?;

        loop {
            let start = log.now();
            let after = scan.cursor().as_ref().map(to_store_key);
            let mut burst = store.list(after, BURST_CHUNKS_MAX).await?;
            burst.retain(|chunk| Some(chunk.key) <= end);
            burst.truncate(self.burst_length(&burst));
            let next = burst.last().map(|chunk| to_inventory_record(&chunk.key));

            burst.sort_unstable_by_key(|chunk| chunk.position);
            for chunk in &burst {
                if self.verify(chunk.key, last_readable).await {
                    last_readable = Some(chunk.key);
                }
            }

            scan.handle_page(burst.len() as u64, next.as_ref(), log.now());
            log.checkpoint(scan).await;
            if next.is_none() {
                return Ok(());
            }

            // Sleep for the rest of the burst's time. Do so in steps: the scrub period may change.
            loop {
                let budget = self.scrub_budget();
                let time: Duration = burst.iter().map(|chunk| budget.time_for(chunk.bytes)).sum();
                if log.now() >= start + time {
                    break;
                }
                log.sleep_until((start + time).min(log.now() + PAUSE)).await;
                log.checkpoint(scan).await;
            }
        }
    }

    fn scrub_budget(&self) -> ScrubBudget {
        let load = self.node.store.load();
        let period = Duration::from_millis(self.handle.period_ms.load(Ordering::Relaxed));
        ScrubBudget { period, chunks: load.chunk_count, bytes: load.chunk_bytes }
    }

    /// Returns how many of the first `chunks` are read without a pause.
    fn burst_length(&self, chunks: &[StoredChunk]) -> usize {
        let budget = self.scrub_budget();
        let mut bytes = 0;
        let mut time = Duration::ZERO;

        for (index, chunk) in chunks.iter().enumerate() {
            bytes += chunk.bytes;
            time += budget.time_for(chunk.bytes);
            if bytes >= BURST_BYTES || time >= BURST_TIME {
                return index + 1;
            }
        }
        chunks.len()
    }

    /// Reads a chunk from disk, and returns true if it is intact.
    ///
    /// `last_readable` is a chunk that was read successfully just before. It helps to tell a
    /// damaged chunk from an offline disk.
    async fn verify(&self, key: RecordKey, last_readable: Option<RecordKey>) -> bool {
        let outcome = read_from_disk(&self.node, key, last_readable, PAUSE).await;
        if let Err(refusal) = &outcome
            && !matches!(refusal, Refusal::ChunkMissing | Refusal::Stopping)
        {
            tracing::warn!(chunk = %key, %refusal, "scrubbing cannot verify a chunk");
        }

        outcome.is_ok()
    }
}
