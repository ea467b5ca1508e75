//! Detects a disk that neither finishes its work nor returns an error.
//!
//! The disk *hangs* if one kind of job has been running for [`DISK_HANGS_AFTER_MS`], and no job of
//! this kind has ended. The store then refuses new chunks, and waiting writers fail, so that they
//! continue on other nodes. The store accepts chunks again when the disk responds.
//!
//! Time is counted in checks, so a pause of the process counts as one check, however long it is.

use super::flush::WriteWorkers;
use dfs_core::limit::DISK_HANGS_AFTER_MS;
use dfs_transport::gauge::Gauge;
use std::future::pending;
use std::sync::Weak;
use std::time::Duration;

const CHECK_INTERVAL_MS: u64 = 2_000;

/// The progress of one kind of job.
struct WatchedJobs {
    unfinished: Gauge,
    /// Number of jobs that had ended at the previous check.
    ended: u64,
    /// Number of consecutive checks in which jobs were pending but none had finished.
    idle_checks: u64,
}

impl WatchedJobs {
    /// Samples the progress of the disk jobs, and returns true if they hang.
    ///
    /// Jobs hang if some are pending, but the count of `ended` jobs has not changed for
    /// [`DISK_HANGS_AFTER_MS`].
    fn check(&mut self) -> bool {
        let ended = self.unfinished.ended();
        let is_stuck = self.unfinished.value() > 0 && ended == self.ended;

        self.ended = ended;
        self.idle_checks = if is_stuck { self.idle_checks + 1 } else { 0 };
        self.idle_checks * CHECK_INTERVAL_MS >= DISK_HANGS_AFTER_MS
    }
}

/// Periodically checks whether disk jobs still finish, and marks the disk as hanging if not.
///
/// This task never returns. Once the store is dropped, it waits to be aborted.
pub async fn watch(workers: Weak<WriteWorkers>) -> ! {
    let Some(gauges) = workers.upgrade().map(|workers| job_gauges(&workers)) else {
        pending().await
    };
    let mut job_kinds =
        gauges.map(|unfinished| WatchedJobs { unfinished, ended: 0, idle_checks: 0 });

    loop {
        tokio::time::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        let Some(workers) = workers.upgrade() else { pending().await };

        // Check every kind without stopping early, because a check also updates its counters.
        let mut hangs = false;
        for jobs in &mut job_kinds {
            hangs |= jobs.check();
        }
        if hangs == workers.stored.health.is_hanging() {
            continue;
        }

        workers.stored.health.hangs.send_replace(hangs);
        if hangs {
            let seconds = DISK_HANGS_AFTER_MS / 1000;
            tracing::error!(
                "the disk has not responded for {seconds} s; this node refuses new chunks until \
                 it does"
            );
        } else {
            tracing::info!("the disk is responding again");
        }
    }
}

/// Returns a gauge for each kind of job that waits for the disk.
fn job_gauges(workers: &WriteWorkers) -> [Gauge; 4] {
    [
        workers.writes.unfinished(),
        workers.flushes.unfinished(),
        workers.starting_writes.clone(),
        workers.stored.allocator.space_checks.clone(),
    ]
}
