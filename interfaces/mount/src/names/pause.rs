//! Notices that the machine was suspended or paused, and then distrusts all that is cached.
//!
//! The timers of the mount and of the kernel stop during a suspension. In a virtual machine, the
//! clock of the leases can stop too. Only the date then shows the pause, once it has been set.

use super::Names;
use crate::limit::PAUSE_MIN;
use dfs_core::types::time::FileTime;
use std::time::Duration;
use tokio::time::Instant;

/// The date and the running time at one moment.
#[derive(Clone, Copy)]
pub struct ClockReading {
    pub date: FileTime,
    pub running_time: Instant,
}

impl ClockReading {
    /// Returns true if the machine did not run for some of the time since `earlier`.
    fn shows_pause_since(self, earlier: ClockReading) -> bool {
        let nanoseconds = u64::try_from(self.date.0.saturating_sub(earlier.date.0)).unwrap_or(0);
        Duration::from_nanos(nanoseconds) >= self.running_time - earlier.running_time + PAUSE_MIN
    }
}

impl Names {
    /// Drops all leases and expires all attributes if the machine was paused since the last call.
    pub async fn expire_after_pause(&self) {
        let reading = ClockReading { date: self.context.now(), running_time: Instant::now() };
        let earlier = self.last_clock_reading.lock().replace(reading);

        if earlier.is_some_and(|earlier| reading.shows_pause_since(earlier)) {
            self.context.leases.drop_leases();
            Box::pin(self.kernel.expire_attributes(&self.live.all())).await;
        }
    }
}
