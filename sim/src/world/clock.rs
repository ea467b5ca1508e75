//! The wall clock of a simulated machine. It shows the virtual time plus an adjustable error, the
//! skew. The machine's time since boot is monotonic, and runs at an adjustable rate.

use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_transport::world::WallClock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The correct wall time at the start of every simulation: 2026-01-01T00:00:00Z.
pub const EPOCH: WallTime = WallTime(1_767_225_600_000);

/// A wall clock that shows virtual time plus an adjustable error, the skew. Clones share the skew.
#[derive(Clone, Debug)]
pub struct SimWallClock {
    start: Instant,
    skew_ms: Arc<AtomicI64>,
    /// Time that was skipped instead of simulated. Unlike the skew it counts as correct time, so
    /// resetting the skew keeps it.
    skipped_ms: Arc<AtomicU64>,
    uptime: Arc<Mutex<Uptime>>,
}

/// A monotonic clock that drifts. It keeps running while the machine's process is suspended.
#[derive(Debug)]
struct Uptime {
    rate_percent: u32,
    rate_set_at: Instant,
    /// The clock's reading at `rate_set_at`.
    base: Duration,
}

impl Uptime {
    fn read(&self) -> Duration {
        self.base + self.rate_set_at.elapsed() * self.rate_percent / 100
    }
}

impl SimWallClock {
    /// Creates a clock without skew, for a simulation that started at `start`.
    pub fn new(start: Instant) -> SimWallClock {
        let uptime = Uptime { rate_percent: 100, rate_set_at: start, base: Duration::ZERO };
        SimWallClock {
            start,
            skew_ms: Arc::default(),
            skipped_ms: Arc::default(),
            uptime: Arc::new(Mutex::new(uptime)),
        }
    }

    /// Sets the rate of the time since boot: 100 is exact, and 0 is a paused virtual machine.
    pub fn set_rate_percent(&self, rate_percent: u32) {
        let mut uptime = self.uptime.lock();
        let base = uptime.read();
        *uptime = Uptime { rate_percent, rate_set_at: Instant::now(), base };
    }

    /// Advances the correct time by `ms` milliseconds at once, without changing the skew.
    pub fn skip_ms(&self, ms: u64) {
        self.skipped_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Sets how many milliseconds the clock is ahead (positive) or behind (negative).
    pub fn set_skew_ms(&self, skew_ms: i64) {
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
    }

    /// Moves the clock forward (positive) or back (negative) by this many milliseconds.
    pub fn jump_ms(&self, ms: i64) {
        self.set_skew_ms(self.skew_ms().saturating_add(ms));
    }

    /// Returns how many milliseconds the clock is ahead (positive) or behind (negative).
    pub fn skew_ms(&self) -> i64 {
        self.skew_ms.load(Ordering::Relaxed)
    }
}

impl WallClock for SimWallClock {
    fn now(&self) -> WallTime {
        let virtual_ms = EPOCH.0.saturating_add(whole_milliseconds(self.start.elapsed()));
        let correct_ms = virtual_ms + self.skipped_ms.load(Ordering::Relaxed);
        WallTime(correct_ms.saturating_add_signed(self.skew_ms()))
    }

    fn since_boot(&self) -> Duration {
        self.uptime.lock().read()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_clock_follows_virtual_time_and_its_skew() {
        let clock = SimWallClock::new(Instant::now());
        assert_eq!(clock.now(), EPOCH);

        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(clock.now(), WallTime(EPOCH.0 + 3_600_000));

        clock.set_skew_ms(-5_000);
        assert_eq!(clock.now(), WallTime(EPOCH.0 + 3_595_000));

        clock.jump_ms(-1_000);
        clock.jump_ms(3_000);
        assert_eq!(clock.now(), WallTime(EPOCH.0 + 3_597_000));
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_since_boot_drifts_but_never_jumps() {
        let clock = SimWallClock::new(Instant::now());

        for (rate_percent, total_seconds) in [(91, 91), (0, 91), (109, 200)] {
            clock.set_rate_percent(rate_percent);
            clock.jump_ms(-5_000);
            tokio::time::sleep(Duration::from_secs(100)).await;
            assert_eq!(clock.since_boot(), Duration::from_secs(total_seconds));
        }
    }
}
