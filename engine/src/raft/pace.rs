//! Slows down work on whole snapshots and logs, so that clients keep most of the CPU and the disk.

use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The first bytes of a job are not paced, so a small state never waits.
const BURST_BYTES: u64 = 16 * 1024 * 1024;
/// A background job pauses this many times as long as it has worked.
const PAUSE_FACTOR: u32 = 3;
/// Maximum pause of a background job. A step can take long because the process was suspended.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How fast a long job runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// Without pauses, because the node serves nobody yet.
    Full,
    /// For a fixed share of the time.
    Background,
    /// At no more than this many bytes per second.
    Rate(u64),
}

/// Inserts the pauses between the steps of one job.
pub(super) struct Pacer {
    pace: Pace,
    total_bytes: u64,
    step_start: Instant,
}

impl Pacer {
    pub(super) fn new(pace: Pace) -> Pacer {
        Pacer { pace, total_bytes: 0, step_start: Instant::now() }
    }

    /// Waits after a step that has processed `bytes`.
    pub(super) async fn pause_after(&mut self, bytes: u64) {
        let step_time = self.step_start.elapsed();
        let pause = match self.pace {
            Pace::Full => Duration::ZERO,
            Pace::Background => PAUSE_MAX.min(step_time * PAUSE_FACTOR),
            Pace::Rate(rate) => {
                Duration::from_secs_f64(bytes as f64 / rate as f64).saturating_sub(step_time)
            }
        };

        self.total_bytes += bytes;
        if self.total_bytes > BURST_BYTES && !pause.is_zero() {
            sleep(pause).await;
        }
        self.step_start = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_background_job_works_a_quarter_of_the_time_after_its_burst() {
        let mut pacer = Pacer::new(Pace::Background);
        for expected_ms in [100, 400, 400] {
            let start = Instant::now();
            sleep(Duration::from_millis(100)).await;
            pacer.pause_after(BURST_BYTES).await;
            assert!(start.elapsed().as_millis().abs_diff(expected_ms) < 10);
        }
    }
}
