//! The disk check: finds the replicas that the metadata counts, but that are not on the disk.
//!
//! A disk may be an older copy of itself, so the node checks it after a start, unless a
//! [clean stop](dfs_metadata::repair::disk_scan::CleanStop) rules that out. For the same reason, a check
//! resumes after errors and elections, but not after a restart. The node also checks after a
//! recovery, whose metadata may count replicas that were deleted since. The leader does not rely on
//! the node until the check has ended.
//!
//! Unlike a whole inventory, the check neither reads nor deletes chunks.

use super::ScrubArguments;
use super::inventory::InventoryError;
use super::scan_log::ScanLog;
use dfs_core::model::ScanKind;
use dfs_metadata::repair::disk_scan::RETRY_PAUSE_MIN;
use dfs_metadata::repair::scan::{PacedScan, ScanPace};
use dfs_transport::leader::MetadataLeader;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest pause before a failed check resumes.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How often the check looks whether the leader has recorded its reports.
const REPORTS_POLL: Duration = Duration::from_millis(100);

/// How far this process is with the check of its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DiskCheck {
    /// The check cannot begin before the node has registered.
    #[default]
    Unregistered,
    /// The check is due or running.
    Pending,
    /// The leader has recorded all missing replicas.
    Done,
}

impl ScrubArguments {
    /// Checks the disk whenever that is requested. A new request restarts a running check.
    pub(super) async fn check_disk_on_request(&self) -> ! {
        let mut requests = self.handle.check.subscribe();

        loop {
            let is_pending = *requests.borrow_and_update() == DiskCheck::Pending;
            tokio::select! {
                biased;
                _ = requests.changed() => {}
                () = self.check_disk(), if is_pending => self.handle.set_checked(),
            }
        }
    }

    /// Reports all missing replicas, and waits until the leader has recorded them.
    async fn check_disk(&self) {
        let leader = self.leader();
        let log = ScanLog::new(self);
        let mut scan = log.scan_from(ScanKind::DiskCheck, None);
        scan.restart(log.now());
        log.publish(&scan);

        let mut retry_pause = RETRY_PAUSE_MIN;
        while let Some(due) = scan.due_at() {
            log.sleep_until(due).await;

            match self.check_page(&leader, &log, &mut scan).await {
                Ok(()) => retry_pause = RETRY_PAUSE_MIN,
                Err(error) => {
                    tracing::debug!(%error, "the disk check was interrupted and will resume");
                    sleep(self.node.entropy.jitter(retry_pause)).await;
                    retry_pause = RETRY_PAUSE_MAX.min(2 * retry_pause);
                }
            }
        }

        while self.node.reports.has_losses() {
            sleep(REPORTS_POLL).await;
        }
    }

    /// Checks the page at the scan's cursor, and advances the scan.
    async fn check_page(
        &self,
        leader: &MetadataLeader,
        log: &ScanLog<'_>,
        scan: &mut PacedScan,
    ) -> Result<(), InventoryError> {
        let start = Instant::now();
        let page = self.new_inventory(leader)?.compare_page(scan.cursor()).await?;

        // After a recovery, an unrecorded replica may be the only one, so report it soon.
        let is_recovered =
            self.endpoint.cluster().is_some_and(|cluster| cluster.history.is_recovered());
        let unrecorded_count = page.reply.unverified.len() as u64;
        if is_recovered && unrecorded_count > 0 {
            self.handle.unrecorded.fetch_max(unrecorded_count, Ordering::Relaxed);
            self.handle.take_inventory();
        }

        // Pause for as long as the page took, so that nodes slow down if the leader is busy.
        scan.set_pace(ScanPace { page_pause: start.elapsed(), ..ScanPace::default() });
        scan.handle_page(page.chunks.len() as u64, page.next.as_ref(), log.now());
        log.publish(scan);
        Ok(())
    }
}
