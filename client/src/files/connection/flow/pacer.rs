//! Spreads the bytes of one direction evenly over time, so that they stay below a rate.
//!
//! Pacing never makes a peer wait long enough to time out. Writes take turns to send small slices.
//! Reads wait before they send their request, and request only a few blocks at a time.

use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use dfs_transport::lock::Mutex;
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Maximum idle time that transfers may catch up on with a burst.
///
/// This compensates for late timers and the pauses between chunks.
const BURST: Duration = Duration::from_millis(100);
/// A write's slices are sized to take this long at the permitted rate.
const SLICE_TIME: Duration = Duration::from_millis(10);
/// Minimum size of a slice. Smaller ones would cost more in packet headers than they carry.
const SLICE_BYTES_MIN: u64 = 256;
/// A read is sized to take this long at the permitted rate, but is at least one block.
const READ_TIME: Duration = Duration::from_millis(100);
/// The transfer window holds as many bytes as the permitted rate delivers in this time.
///
/// The time is shorter than the default `write_patience`.
const WINDOW_TIME: Duration = Duration::from_millis(500);

/// A token bucket that all transfers of one direction share, first come, first served.
#[derive(Debug)]
pub(crate) struct Pacer {
    bytes_per_second: NonZeroU64,
    /// The time by which the permitted rate covers all bytes that were granted so far.
    paid_until: Mutex<Instant>,
}

impl Pacer {
    pub(crate) fn new(bytes_per_second: NonZeroU64) -> Pacer {
        Pacer { bytes_per_second, paid_until: Mutex::new(Instant::now()) }
    }

    /// Waits until `bytes` more bytes may be transferred.
    pub(crate) async fn pace(&self, bytes: u64) {
        let now = Instant::now();
        let ready_at = {
            let mut paid_until = self.paid_until.lock();
            // `paid_until` is when the rate will have covered all bytes granted so far. After an
            // idle period, it may lag behind `now` by at most `BURST`.
            let earliest_start = now.checked_sub(BURST).unwrap_or(now);
            *paid_until = (*paid_until).max(earliest_start) + self.time_for(bytes);
            *paid_until
        };

        if ready_at > now {
            sleep_until(ready_at).await;
        }
    }

    /// Returns how long `bytes` bytes take at the permitted rate.
    pub(crate) fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second.get() as f64)
    }

    /// Returns how many bytes a write sends at a time.
    pub(crate) fn slice_bytes(&self) -> usize {
        self.bytes_in(SLICE_TIME).clamp(SLICE_BYTES_MIN, BLOCK_BYTES.into()) as usize
    }

    /// Returns how many bytes a read requests at a time: a number of whole blocks.
    pub(crate) fn read_bytes(&self) -> u32 {
        let bytes =
            self.bytes_in(READ_TIME).clamp(BLOCK_BYTES.into(), CHUNK_BYTES_MAX.into()) as u32;
        bytes - bytes % BLOCK_BYTES
    }

    /// Returns how many bytes may be in flight at once.
    pub(crate) fn window_bytes(&self) -> u64 {
        self.bytes_in(WINDOW_TIME)
    }

    fn bytes_in(&self, time: Duration) -> u64 {
        (self.bytes_per_second.get() as f64 * time.as_secs_f64()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use tokio::time::sleep;

    fn pacer(bytes_per_second: u64) -> Pacer {
        Pacer::new(bytes_per_second.try_into().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn parallel_transfers_share_the_rate_and_none_waits_long() {
        for rate in [4 << 10, 1 << 20, 1 << 30] {
            let pacer = pacer(rate);
            let began = Instant::now();
            let slice = pacer.slice_bytes() as u64;
            // Each transfer sends one second's worth of bytes, so three take three seconds
            // together.
            let transfer = async || {
                for _ in 0..rate / slice {
                    let asked = Instant::now();
                    pacer.pace(slice).await;
                    assert!(asked.elapsed() < WINDOW_TIME, "{rate}");
                }
            };

            join_all([transfer(), transfer(), transfer()]).await;
            assert!(
                (2.95..3.05).contains(&began.elapsed().as_secs_f64()),
                "{rate}: {:?}",
                began.elapsed()
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_pause_allows_only_a_short_burst() {
        // At 1000 bytes per second, 1000 bytes take a second. A minute of idling saves only
        // `BURST`.
        let pacer = pacer(1000);
        sleep(Duration::from_secs(60)).await;

        let began = Instant::now();
        pacer.pace(1000).await;
        assert_eq!(began.elapsed(), Duration::from_secs(1) - BURST);
    }

    #[test]
    fn reads_are_whole_blocks_at_any_rate() {
        // A read is 100 ms worth of the rate, rounded down to between 1 and 1024 blocks of 64 KiB.
        let blocks = |rate| f64::from(pacer(rate).read_bytes()) / f64::from(BLOCK_BYTES);
        assert_eq!([1, 2 << 20, u64::MAX].map(blocks), [1.0, 3.0, 1024.0]);
    }
}
