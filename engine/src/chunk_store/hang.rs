//! Detects a disk that neither finishes its work nor returns an error.
//!
//! The disk *hangs* if one kind of job has been running for [`DISK_HANGS_AFTER_MS`], and no job of
//! this kind has ended. The store then refuses new chunks, and waiting writers fail, so that they
//! continue on other nodes. The store accepts chunks again when the disk responds.

use super::flush::WriteWorkers;
use crate::watched_jobs::WatchedJobs;
use dfs_core::limit::DISK_HANGS_AFTER_MS;
use dfs_transport::gauge::Gauge;
use std::future::pending;
use std::sync::Weak;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Periodically checks whether disk jobs still finish, and marks the disk as hanging if not.
///
/// This task never returns. Once the store is dropped, it waits to be aborted.
pub async fn watch(workers: Weak<WriteWorkers>) -> ! {
    let Some(gauges) = workers.upgrade().map(|workers| job_gauges(&workers)) else {
        pending().await
    };
    let mut job_kinds = gauges.map(WatchedJobs::new);

    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(workers) = workers.upgrade() else { pending().await };

        for jobs in &mut job_kinds {
            jobs.check(CHECK_INTERVAL);
        }
        let hangs = job_kinds.iter().any(WatchedJobs::hang);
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
fn job_gauges(workers: &WriteWorkers) -> [Gauge; 5] {
    [
        workers.writes.unfinished(),
        workers.flushes.unfinished(),
        workers.starting_writes.clone(),
        workers.stored.index.commits.clone(),
        workers.stored.allocator.space_checks.clone(),
    ]
}
