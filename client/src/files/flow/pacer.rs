//! Spreads the bytes of one direction evenly over time, so that they stay below a rate.
//!
//! A peer never waits long for a paced transfer, so no limit for silence or stalls is reached. Writes send small slices
//! in turn. Reads wait before their request, and ask for little at a time.

use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use dfs_transport::lock::Mutex;
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How much unused time is made up for. It covers late timers and the pauses between chunks.
const BURST: Duration = Duration::from_millis(100);
/// The time that one slice of a write takes.
const SLICE_TIME: Duration = Duration::from_millis(10);
/// Minimum size of a slice. Smaller ones would cost more in packet headers than they carry.
const SLICE_BYTES_MIN: u64 = 256;
/// The time that one read takes, unless a single block needs longer.
const READ_TIME: Duration = Duration::from_millis(100);
/// The time that all running transfers take together. It is below the default patience of a write.
const WINDOW_TIME: Duration = Duration::from_millis(500);

/// A token bucket that all transfers of one direction share. They get their turns in the order in which they ask.
#[derive(Debug)]
pub(crate) struct Pacer {
    bytes_per_second: NonZeroU64,
    /// When the bytes that were granted so far are paid for.
    paid_until: Mutex<Instant>,
}

impl Pacer {
    pub(crate) fn new(bytes_per_second: NonZeroU64) -> Pacer {
        Pacer { bytes_per_second, paid_until: Mutex::new(Instant::now()) }
    }

    /// Waits until `bytes` more bytes may be transferred.
    pub(crate) async fn pace(&self, bytes: u64) {
        let now = Instant::now();
        let due = {
            let mut paid_until = self.paid_until.lock();
            *paid_until = (*paid_until).max(now.checked_sub(BURST).unwrap_or(now)) + self.time_for(bytes);
            *paid_until
        };
        if due > now {
            sleep_until(due).await;
        }
    }

    /// Returns how long this many bytes take.
    pub(crate) fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second.get() as f64)
    }

    /// Returns how many bytes a write sends at a time.
    pub(crate) fn slice_bytes(&self) -> usize {
        self.bytes_in(SLICE_TIME).clamp(SLICE_BYTES_MIN, BLOCK_BYTES.into()) as usize
    }

    /// Returns how many bytes a read requests at a time: a number of whole blocks.
    pub(crate) fn read_bytes(&self) -> u32 {
        let bytes = self.bytes_in(READ_TIME).clamp(BLOCK_BYTES.into(), CHUNK_BYTES_MAX.into()) as u32;
        bytes - bytes % BLOCK_BYTES
    }

    /// Returns how many bytes may be in transfer at once.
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
            let (pacer, began) = (pacer(rate), Instant::now());
            let slice = pacer.slice_bytes() as u64;
            let transfer = async || {
                for _ in 0..rate / slice {
                    let asked = Instant::now();
                    pacer.pace(slice).await;
                    assert!(asked.elapsed() < WINDOW_TIME, "{rate}");
                }
            };
            join_all([transfer(), transfer(), transfer()]).await;
            assert!((2.95..3.05).contains(&began.elapsed().as_secs_f64()), "{rate}: {:?}", began.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_pause_allows_only_a_short_burst() {
        let pacer = pacer(1000);
        sleep(Duration::from_secs(60)).await;
        let began = Instant::now();
        pacer.pace(1000).await;
        assert_eq!(began.elapsed(), Duration::from_secs(1) - BURST);
    }

    #[test]
    fn reads_are_whole_blocks_at_any_rate() {
        let blocks = |rate| f64::from(pacer(rate).read_bytes()) / f64::from(BLOCK_BYTES);
        assert_eq!([1, 2 << 20, u64::MAX].map(blocks), [1.0, 3.0, 1024.0]);
    }
}
