//! Fetches parts of backups from the metadata nodes into memory, in batches of bounded size.

use super::BackupArguments;
use dfs_core::limit::LEADER_ATTEMPT_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{BackupPage, BackupPosition, ReadBackup};
use dfs_engine::raft::backup::{BackupCursor, Increment, LogMismatch, PartialBase};
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// How long one page may take, including the search for a new leader.
const PAGE_WITHIN: Duration = Duration::from_secs(30);
/// A batch ends with the page that brings it to this size.
const BATCH_BYTES: u64 = 16 << 20;
/// On a slow network, a batch ends after this time.
const BATCH_TIME: Duration = Duration::from_secs(5);

/// Why a job failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BackupError {
    #[error("the metadata leader no longer has the next part of the backup")]
    Gone,
    #[error(transparent)]
    Mismatch(#[from] LogMismatch),
    #[error(transparent)]
    Call(CallError),
    #[error("the disk failed: {0}")]
    Disk(#[from] io::Error),
}

impl BackupError {
    pub(super) fn is_disk_full(&self) -> bool {
        let BackupError::Disk(error) = self else { return false };
        matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

/// Reads from the metadata leader, and stays with that node for as long as it serves the requests.
pub(super) struct BackupFetcher(MetadataLeader);

impl BackupFetcher {
    pub(super) fn new(arguments: &BackupArguments) -> BackupFetcher {
        let patience = Patience::only(Duration::from_millis(LEADER_ATTEMPT_MS));
        let endpoint = arguments.endpoint.clone();
        BackupFetcher(MetadataLeader::new(endpoint, arguments.seeds.clone(), patience))
    }

    /// Returns a position in the whole backup that the leader offers now.
    pub(super) async fn plan(&self) -> Result<BackupPosition, BackupError> {
        self.page(None).await?.next.ok_or(BackupError::Gone)
    }

    /// Fetches the next frames of a base's snapshot.
    pub(super) async fn snapshot_frames(&self, base: PartialBase) -> Result<Vec<u8>, BackupError> {
        self.compare_header(base.chain.tip).await?;

        let started_at = Instant::now();
        let mut position = BackupPosition { offset: base.chain.tip.snapshot_offset(), ..base.plan };
        let mut frames = Vec::new();
        while !is_batch_full(frames.len() as u64, started_at) {
            // The offset stops growing after the snapshot.
            let page = self.page(Some(position)).await?;
            let Some(next) = page.next.filter(|next| next.offset > position.offset) else { break };
            frames.extend(page.bytes);
            position = next;
        }

        if frames.is_empty() { Err(BackupError::Gone) } else { Ok(frames) }
    }

    /// Fetches the next log entries of a base whose snapshot is stored.
    pub(super) async fn base_entries(&self, base: PartialBase) -> Result<Increment, BackupError> {
        let tip = base.chain.tip;
        if tip.next_index < base.plan.end {
            match self.fill(tip, Increment::within(tip, base.plan)).await {
                // A leader with another snapshot may still have the entries.
                Err(BackupError::Gone) => {}
                outcome => return outcome,
            }
        }

        let increment = self.increment(tip).await?;
        if increment.bytes() == 0 { Err(BackupError::Gone) } else { Ok(increment) }
    }

    /// Fetches the log entries after `tip`, or their first batch.
    pub(super) async fn increment(&self, tip: BackupCursor) -> Result<Increment, BackupError> {
        self.fill(tip, Increment::to_newest(tip)).await
    }

    async fn fill(
        &self,
        tip: BackupCursor,
        mut increment: Increment,
    ) -> Result<Increment, BackupError> {
        self.compare_header(tip).await?;

        let started_at = Instant::now();
        while let Some(position) = increment.next_page()
            && !is_batch_full(increment.bytes(), started_at)
        {
            increment.add_page(&self.page(Some(position)).await?)?;
        }
        Ok(increment)
    }

    /// Checks that the leader has the same snapshot, unless log entries identify the backup.
    async fn compare_header(&self, tip: BackupCursor) -> Result<(), BackupError> {
        let Some(position) = tip.header_to_compare() else { return Ok(()) };
        let page = self.page(Some(position)).await?;
        tip.matches_header(&page).ok_or(LogMismatch.into())
    }

    async fn page(&self, position: Option<BackupPosition>) -> Result<BackupPage, BackupError> {
        match self.0.call(&ReadBackup { position }, |_| PAGE_WITHIN).await {
            Err(CallError::Refused(Refusal::BackupGone)) => Err(BackupError::Gone),
            outcome => outcome.map_err(BackupError::Call),
        }
    }
}

fn is_batch_full(bytes: u64, started_at: Instant) -> bool {
    bytes >= BATCH_BYTES || (bytes > 0 && started_at.elapsed() >= BATCH_TIME)
}
