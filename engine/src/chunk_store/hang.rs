//! Notices a disk that neither finishes its work nor returns an error.
//!
//! The disk *hangs* if one kind of job has been running for [`DISK_HANGS_AFTER_MS`], and no job of this kind has ended. The
//! store then refuses new chunks, and waiting writers fail, so that they continue on other nodes. This ends with the hang.
//!
//! Time is counted in checks, so a pause of the process counts as one check, however long it is.

use super::flush::WriteWorkers;
use dfs_core::limit::DISK_HANGS_AFTER_MS;
use dfs_transport::gauge::Gauge;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Weak;
use std::time::Duration;

const CHECK_INTERVAL_MS: u64 = 2_000;

/// The progress of one kind of job.
struct WatchedJobs {
    unfinished: Gauge,
    ended: u64,
    /// Number of checks in a row that found unfinished jobs, and no newly ended one.
    idle_checks: u64,
}

impl WatchedJobs {
    /// Returns true if the jobs hang.
    fn check(&mut self) -> bool {
        let ended = self.unfinished.ended();
        let is_stuck = self.unfinished.value() > 0 && ended == self.ended;
        (self.ended, self.idle_checks) = (ended, if is_stuck { self.idle_checks + 1 } else { 0 });
        self.idle_checks * CHECK_INTERVAL_MS >= DISK_HANGS_AFTER_MS
    }
}

/// Background task of a chunk store: keeps [`StoreHealth::hangs`](super::health::StoreHealth::hangs) up to date.
pub async fn watch(workers: Weak<WriteWorkers>) -> Infallible {
    let Some(jobs) = workers.upgrade().map(|workers| {
        [
            workers.writes.unfinished(),
            workers.flushes.unfinished(),
            workers.beginnings.clone(),
            workers.stored.allocator.space_checks.clone(),
        ]
    }) else {
        return pending().await;
    };
    let mut jobs = jobs.map(|unfinished| WatchedJobs { unfinished, ended: 0, idle_checks: 0 });
    loop {
        tokio::time::sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
        let Some(workers) = workers.upgrade() else { return pending().await };
        let hangs = jobs.iter_mut().map(WatchedJobs::check).filter(|hangs| *hangs).count() > 0;
        if hangs == workers.stored.health.is_hanging() {
            continue;
        }
        workers.stored.health.hangs.send_replace(hangs);
        if hangs {
            let seconds = DISK_HANGS_AFTER_MS / 1000;
            tracing::error!("the disk has not responded for {seconds} s; this node refuses new chunks until it does");
        } else {
            tracing::info!("the disk responds again");
        }
    }
}
