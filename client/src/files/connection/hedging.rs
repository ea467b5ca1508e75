//! Decides when to hedge a read: to read the same bytes from a second replica too, because the
//! first one is late.
//!
//! The time after which a read is late depends on how long recent reads took, from any replica. A
//! budget limits hedged reads to a share of all reads plus a small burst (Dean and Barroso, "The
//! Tail at Scale", CACM 2013). So clients do not overload a cluster that is slow as a whole.
//!
//! If a read seems to be stuck, the client *rescues* it: it reads another replica regardless of the
//! budget. But reads also look stuck when the client's own link is congested, and each rescue adds
//! to the congestion. So only one chunk is rescued at a time, unless other reads show that the link
//! is free. A pause follows each rescue, or its traffic would keep the other reads looking stuck.

use dfs_core::limit::{
    EXTRA_READS_BURST, EXTRA_READS_PERMILLE, READ_STILL_MAX_MS, READ_STILL_MIN_MS,
};
use dfs_transport::lock::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::Instant;

/// Maximum number of recent reads whose durations are kept.
const SAMPLES_MAX: usize = 64;
/// Minimum number of recent reads from which time limits are calculated.
const SAMPLES_MIN: usize = 8;
/// How long a read may make no progress while there are too few recent reads to compare with.
const STALL_UNKNOWN: Duration = Duration::from_millis(250);
/// Assumed transfer time of 1 MiB while there are too few recent reads to compare with.
const MEBIBYTE_UNKNOWN: Duration = Duration::from_millis(100);
/// Lower limit for the usual transfer time of 1 MiB, so that fast reads do not lead to very short
/// time limits.
const MEBIBYTE_MIN: Duration = Duration::from_millis(10);
/// Minimum size of the reads from which throughput is measured, in bytes.
const THROUGHPUT_BYTES_MIN: u32 = 256 * 1024;
/// A read is late if it makes no progress for this many times the 95th percentile of recent times
/// to the first byte.
const STALL_FACTOR: u32 = 2;
/// A read is late if the transfer of its bytes takes this many times the median of recent reads.
const TRANSFER_FACTOR: u32 = 4;
/// The pause after a rescue lasts twice as long as the rescue, but at most this long.
const RESCUE_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The cost of one hedged read. The budget counts thousandths of a read.
const ONE_READ: u32 = 1000;
const MEBIBYTE: f64 = 1024.0 * 1024.0;

/// How long one read from a storage node took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadTiming {
    /// Time from the request to the first byte.
    pub(crate) first_byte: Duration,
    /// Time from the first byte to the last byte.
    pub(crate) transfer: Duration,
    /// Number of bytes that were read.
    pub(crate) bytes: u32,
}

impl ReadTiming {
    /// Returns the transfer time per MiB, or `None` if the read was too short to measure it.
    pub(crate) fn per_mebibyte(&self) -> Option<Duration> {
        if self.bytes < THROUGHPUT_BYTES_MIN {
            return None;
        }
        Some(self.transfer.mul_f64(MEBIBYTE / f64::from(self.bytes)))
    }
}

/// Time limits after which a read counts as late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadPatience {
    /// Maximum time without progress.
    pub(crate) stall: Duration,
    /// Maximum duration of the whole read.
    pub(crate) total: Duration,
    /// True if `total` is based on recent reads, false if `total` is a guess.
    pub(crate) is_measured: bool,
}

/// Decides when a read may be hedged. All transfers of a client share one policy.
#[derive(Debug, Default)]
pub(crate) struct HedgePolicy {
    recent: Mutex<RecentReads>,
    /// Held while one chunk's stuck reads get an extra read beyond the hedging budget.
    ///
    /// It has the end of the pause after the last rescue.
    rescuing: tokio::sync::Mutex<Option<Instant>>,
}

/// The exclusive right to add a read for a stuck chunk while the client's link may be congested.
pub(crate) struct RescueTurn<'a> {
    paused_until: MutexGuard<'a, Option<Instant>>,
    started_at: Instant,
}

impl Drop for RescueTurn<'_> {
    fn drop(&mut self) {
        let pause = (2 * self.started_at.elapsed()).min(RESCUE_PAUSE_MAX);
        *self.paused_until = Some(Instant::now() + pause);
    }
}

#[derive(Debug)]
struct RecentReads {
    /// The times to the first byte, oldest first.
    first_byte: VecDeque<Duration>,
    /// The transfer times per MiB, oldest first. Short reads are not included.
    per_mebibyte: VecDeque<Duration>,
    /// Remaining budget for hedged reads, in thousandths of a read.
    budget: u32,
}

impl Default for RecentReads {
    fn default() -> RecentReads {
        let budget = EXTRA_READS_BURST * ONE_READ;
        RecentReads { first_byte: VecDeque::new(), per_mebibyte: VecDeque::new(), budget }
    }
}

impl HedgePolicy {
    /// Returns the time limits for a new read of `bytes` bytes.
    ///
    /// Each new read also adds to the budget for hedged reads.
    pub(crate) fn begin_read(&self, bytes: u32) -> ReadPatience {
        let mut recent = self.recent.lock();
        recent.budget = (recent.budget + EXTRA_READS_PERMILLE * ONE_READ / 1000)
            .min(EXTRA_READS_BURST * ONE_READ);

        // Derive the stall limit from the 95th percentile of the times to the first byte.
        let stall =
            percentile(&recent.first_byte, 95).map_or(STALL_UNKNOWN, |time| time * STALL_FACTOR);
        let stall = stall.clamp(
            Duration::from_millis(READ_STILL_MIN_MS),
            Duration::from_millis(READ_STILL_MAX_MS),
        );

        // Derive the transfer limit from the median throughput.
        let median = percentile(&recent.per_mebibyte, 50);
        let time_per_mebibyte = median.unwrap_or(MEBIBYTE_UNKNOWN).max(MEBIBYTE_MIN);
        let transfer = (time_per_mebibyte * TRANSFER_FACTOR).mul_f64(f64::from(bytes) / MEBIBYTE);

        // A short read mostly waits for its first byte, so its limit needs no throughput samples.
        let is_measured_short_read =
            bytes < THROUGHPUT_BYTES_MIN && recent.first_byte.len() >= SAMPLES_MIN;
        ReadPatience {
            stall,
            total: stall + transfer,
            is_measured: is_measured_short_read || median.is_some(),
        }
    }

    /// Records how long a successful read took.
    pub(crate) fn record_read(&self, timing: &ReadTiming) {
        let mut recent = self.recent.lock();
        push_sample(&mut recent.first_byte, timing.first_byte);
        if let Some(time) = timing.per_mebibyte() {
            push_sample(&mut recent.per_mebibyte, time);
        }
    }

    /// Takes one hedged read out of the budget. Returns false if the remaining budget is too small.
    pub(crate) fn spend(&self) -> bool {
        let mut recent = self.recent.lock();
        let Some(remainder) = recent.budget.checked_sub(ONE_READ) else { return false };
        recent.budget = remainder;
        true
    }

    /// Takes the right to add a read for a stuck chunk. Returns `None` if it is not free yet.
    pub(crate) fn rescue_turn(&self) -> Option<RescueTurn<'_>> {
        let started_at = Instant::now();
        let paused_until = self.rescuing.try_lock().ok()?;
        (*paused_until <= Some(started_at)).then(|| RescueTurn { paused_until, started_at })
    }
}

/// Adds a sample, and drops the oldest one if the list is full.
fn push_sample(times: &mut VecDeque<Duration>, time: Duration) {
    if times.len() == SAMPLES_MAX {
        times.pop_front();
    }
    times.push_back(time);
}

/// Returns a percentile of `times`, or `None` if there are fewer than [`SAMPLES_MIN`] times.
fn percentile(times: &VecDeque<Duration>, percent: usize) -> Option<Duration> {
    if times.len() < SAMPLES_MIN {
        return None;
    }

    let rank = (times.len() * percent / 100).min(times.len() - 1);
    let mut samples = Vec::from(times.clone());
    let (_, sample, _) = samples.select_nth_unstable(rank);
    Some(*sample)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn milliseconds(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// Returns time limits that are based on measured reads.
    fn measured_limits(stall_ms: u64, total_ms: u64) -> ReadPatience {
        ReadPatience {
            stall: milliseconds(stall_ms),
            total: milliseconds(total_ms),
            is_measured: true,
        }
    }

    /// Records `count` equal reads. The times are in milliseconds.
    fn record_reads(policy: &HedgePolicy, count: u32, first_byte: u64, transfer: u64, bytes: u32) {
        let timing = ReadTiming {
            first_byte: milliseconds(first_byte),
            transfer: milliseconds(transfer),
            bytes,
        };
        for _ in 0..count {
            policy.record_read(&timing);
        }
    }

    /// The stall limit is twice the usual time to the first byte. The total adds four transfer
    /// times.
    #[test]
    fn patience_follows_recent_reads() {
        let policy = HedgePolicy::default();
        assert_eq!(policy.begin_read(0).stall, STALL_UNKNOWN);

        // The arguments are: number of reads, ms to the first byte, ms of transfer, and bytes.
        record_reads(&policy, 7, 400, 4, 1 << 20);
        assert_eq!(policy.begin_read(0).stall, STALL_UNKNOWN, "too few samples");
        record_reads(&policy, 64, 100, 50, 1 << 20);
        // For 2 MiB: a stall limit of 2 * 100 ms, and a total of 200 + 4 * 2 * 50 ms.
        assert_eq!(policy.begin_read(2 << 20), measured_limits(200, 600));

        // Old slow reads are dropped, and a few slow reads do not change the limits.
        record_reads(&policy, 61, 40, 20, 1 << 20);
        record_reads(&policy, 3, 5000, 5000, 1 << 20);
        assert_eq!(policy.begin_read(1 << 20), measured_limits(80, 160));
    }

    #[test]
    fn patience_is_never_too_short_nor_too_long() {
        let policy = HedgePolicy::default();

        // After 64 instant reads, the lower bounds apply: 50 ms without progress, and 90 ms in
        // total for 1 MiB.
        record_reads(&policy, 64, 0, 0, 1 << 20);
        assert_eq!(policy.begin_read(1 << 20), measured_limits(50, 90));

        // After 64 reads with 3000 ms to the first byte, the upper bound applies.
        record_reads(&policy, 64, 3000, 0, 1 << 20);
        assert_eq!(policy.begin_read(0).stall, milliseconds(500));
    }

    #[test]
    fn small_reads_do_not_measure_throughput() {
        let policy = HedgePolicy::default();
        // Record 64 reads of 4 KiB, each with 1 ms to the first byte and 1000 ms of transfer.
        record_reads(&policy, 64, 1, 1000, 4096);

        // The limit for 1 MiB is still a guess: 50 ms without progress, plus a default of 400 ms.
        let guess = ReadPatience { is_measured: false, ..measured_limits(50, 450) };
        assert_eq!(policy.begin_read(1 << 20), guess);
        assert!(
            policy.begin_read(THROUGHPUT_BYTES_MIN - 1).is_measured,
            "the first byte is most of a small read"
        );
    }

    /// The budget starts with 8 hedged reads, never exceeds that, and gains one for every 10 reads.
    #[test]
    fn hedged_reads_are_a_share_of_all_reads_and_a_burst() {
        let policy = HedgePolicy::default();
        // `spent` empties the budget, and returns how many hedged reads it allowed.
        let spent = |policy: &HedgePolicy| (0..100).take_while(|_| policy.spend()).count();
        assert_eq!(spent(&policy), 8);

        for _ in 0..95 {
            policy.begin_read(1);
        }
        assert_eq!(spent(&policy), 8, "the budget is bounded");

        for _ in 0..39 {
            policy.begin_read(1);
        }
        assert_eq!(spent(&policy), 3);
    }
}
