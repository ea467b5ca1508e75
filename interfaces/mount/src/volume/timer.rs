//! The loop that runs the periodic jobs. Write reports and renewals keep their own pace.
//!
//! Each round starts the jobs that are due. They run concurrently, so a slow one delays no other.

use super::Volume;
use crate::job::{JobFlag, Jobs};
use crate::limit::OPEN_FILES_CHECK_INTERVAL;
use dfs_core::limit::SNAPSHOT_KEEP_ALIVE_MS;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A job that runs in the first round, and then at an interval.
struct Periodic {
    interval: Duration,
    due: Instant,
    running: JobFlag,
}

impl Periodic {
    fn new(interval: Duration) -> Periodic {
        Periodic { interval, due: Instant::now(), running: JobFlag::default() }
    }

    /// Starts `job` if it is due, unless the previous one is still running.
    fn poll<'a>(&mut self, jobs: &mut Jobs<'a>, job: impl Future<Output = ()> + Send + 'a) {
        let now = Instant::now();
        if now >= self.due && !self.running.is_set() {
            self.due = now + self.interval;
            jobs.add(self.running.set_during(job));
        }
    }
}

/// Runs the rounds for as long as the mount exists.
pub(super) async fn run(volume: Arc<Volume>) -> ! {
    let Volume { kernel, names, listings, writing, reading, locks, .. } = &*volume;
    writing.merges.forget_running();

    let mut jobs = Jobs::default();
    let mut keep_alive = Periodic::new(Duration::from_millis(SNAPSHOT_KEEP_ALIVE_MS));
    let mut open_file_check = Periodic::new(OPEN_FILES_CHECK_INTERVAL);
    // This job sets its own pace, because rounds are too slow if many files are open.
    let mut touches = Periodic::new(Duration::ZERO);
    let mut growth = Periodic::new(Duration::ZERO);
    let mut open_files = Periodic::new(Duration::ZERO);

    loop {
        keep_alive.poll(&mut jobs, listings.keep_snapshots());
        open_file_check.poll(&mut jobs, locks.check_open_files());
        touches.poll(&mut jobs, writing.touch_written_files());
        growth.poll(&mut jobs, reading.announce_unchecked_growth());
        open_files.poll(&mut jobs, writing.open_files.run());
        jobs.run_during(sleep(kernel.round_pause())).await;

        kernel.start_invalidations(&mut jobs);
        writing.write_back.start_write_backs(&mut jobs);
        writing.merges.start_merges(&mut jobs);

        reading.trim_files();
        writing.write_back.count_dirty_ranges();
        names.live.trim();
        names.trim_directories();
    }
}
