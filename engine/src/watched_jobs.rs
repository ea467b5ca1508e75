//! Detects disk jobs that neither finish nor fail.
//!
//! Time is counted in checks, so a pause of the process counts as one check, however long it is.

use dfs_core::limit::DISK_HANGS_AFTER_MS;
use dfs_transport::gauge::Gauge;
use std::time::Duration;

/// The progress of one kind of job.
pub(crate) struct WatchedJobs {
    unfinished: Gauge,
    /// Number of jobs that had ended at the previous check.
    ended: u64,
    /// For how long jobs have been pending without any of them ending.
    idle_time: Duration,
}

impl WatchedJobs {
    pub(crate) fn new(unfinished: Gauge) -> WatchedJobs {
        WatchedJobs { unfinished, ended: 0, idle_time: Duration::ZERO }
    }

    /// Samples the progress of the jobs. Call this once per `interval`.
    pub(crate) fn check(&mut self, interval: Duration) {
        let ended = self.unfinished.ended();
        let is_stuck = self.unfinished.value() > 0 && ended == self.ended;

        self.ended = ended;
        self.idle_time = if is_stuck { self.idle_time + interval } else { Duration::ZERO };
    }

    /// Returns true if jobs are pending, but none has ended for [`DISK_HANGS_AFTER_MS`].
    pub(crate) fn hang(&self) -> bool {
        self.idle_time >= Duration::from_millis(DISK_HANGS_AFTER_MS)
    }
}
