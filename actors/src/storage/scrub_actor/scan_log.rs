//! Loads and stores a storage node's paced scans, and shows their progress.

use super::ScrubArguments;
use dfs_core::model::ScanKind;
use dfs_metadata::repair::scan::{PacedScan, ScanPace, ScanRecord};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The clock and the storage of a scan.
pub(super) struct ScanLog<'a> {
    arguments: &'a ScrubArguments,
    started: Instant,
}

impl<'a> ScanLog<'a> {
    pub fn new(arguments: &'a ScrubArguments) -> ScanLog<'a> {
        ScanLog { arguments, started: Instant::now() }
    }

    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub async fn sleep_until(&self, time: Duration) {
        sleep_until(self.started + time).await;
    }

    /// Resumes a scan. If its record cannot be read, it starts with the first chunk.
    pub async fn resume(&self, kind: ScanKind) -> PacedScan {
        let record = self.arguments.node.store.scan_record(kind).await.unwrap_or_default();
        let scan = self.scan_from(kind, record);
        self.publish(&scan);
        scan
    }

    pub fn scan_from(&self, kind: ScanKind, record: Option<ScanRecord>) -> PacedScan {
        let wall_time = self.arguments.endpoint.world().wall_clock.now();
        PacedScan::resume(kind, ScanPace::default(), record, self.now(), wall_time)
    }

    pub fn publish(&self, scan: &PacedScan) {
        let status = scan.status(Some(self.arguments.node.store.load().chunk_count));
        self.arguments.handle.scans.lock().insert(status.kind, status);
    }

    /// Publishes the progress, and stores it if that is due. A full disk does not stop the scan.
    pub async fn checkpoint(&self, scan: &mut PacedScan) {
        self.publish(scan);

        if let Some(record) = scan.take_record_to_store(self.now())
            && self.arguments.node.store.save_scan_record(scan.kind(), record).await.is_err()
        {
            scan.handle_store_failure();
        }
    }
}
