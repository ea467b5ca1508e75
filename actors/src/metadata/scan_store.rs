//! Loads and stores the leader's [paced scans](dfs_metadata::repair::scan), and shows their progress.

use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ScanKind, ScanStatus};
use dfs_engine::raft::{RaftHandle, StateView};
use dfs_metadata::repair::scan::{PacedScan, ScanPace, ScanRecord};
use dfs_metadata::{self as meta, RecordScan};
use dfs_transport::lock::Mutex;
use dfs_transport::world::WallClock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The latest progress of this node's scans. Clones share it. It is outdated on a follower.
#[derive(Clone, Debug, Default)]
pub struct ScanStatuses(Arc<Mutex<BTreeMap<ScanKind, ScanStatus>>>);

impl ScanStatuses {
    /// Returns the progress of each scan.
    #[must_use]
    pub fn all(&self) -> Vec<ScanStatus> {
        self.0.lock().values().copied().collect()
    }
}

/// The access of a scan's owner to the stored records.
#[derive(Clone)]
pub struct ScanStore {
    /// The Raft engine, which stores the records.
    pub raft: RaftHandle,
    /// The clock that dates the passes.
    pub wall_clock: Arc<dyn WallClock>,
    /// Where operators read the progress.
    pub statuses: ScanStatuses,
}

impl ScanStore {
    /// Resumes a scan from its stored record. Call this in each term in which this node leads.
    ///
    /// # Errors
    /// Fails if this node does not lead, or cannot read the state.
    pub async fn resume(
        &self,
        kind: ScanKind,
        pace: ScanPace,
        now: Duration,
    ) -> Result<PacedScan, Refusal> {
        let wall_time = self.wall_clock.now();
        let stored = self.load(kind).await?;

        let scan = PacedScan::resume(kind, pace, stored, now, wall_time);
        self.publish(scan.status(None));
        Ok(scan)
    }

    /// Returns the stored record of a scan, if it has one.
    ///
    /// # Errors
    /// Fails if this node does not lead, or cannot read the state.
    pub async fn load(&self, kind: ScanKind) -> Result<Option<ScanRecord>, Refusal> {
        self.raft.read(move |view: &StateView| meta::stored_scan(view, kind)).await
    }

    /// Publishes the progress of `scan`, and stores its record if that is due.
    pub async fn checkpoint(
        &self,
        scan: &mut PacedScan,
        expected_items: Option<u64>,
        now: Duration,
    ) {
        self.publish(scan.status(expected_items));

        if let Some(record) = scan.take_record_to_store(now)
            && !self.store(RecordScan { kind: scan.kind(), record }).await
        {
            scan.handle_store_failure();
        }
    }

    /// Shows a scan's progress to operators.
    pub fn publish(&self, status: ScanStatus) {
        self.statuses.0.lock().insert(status.kind, status);
    }

    /// Writes a record to the log. Returns false if it may not have been stored.
    pub async fn store(&self, command: RecordScan) -> bool {
        let scan = command.kind.as_str();
        let outcome = self.raft.write(command).await;
        if let Err(refusal) = &outcome {
            tracing::debug!(%refusal, scan, "failed to save the scan position");
        }
        outcome.is_ok()
    }
}
