//! Histograms of durations, with the same buckets everywhere.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The upper limits of a histogram's buckets, in microseconds. One more bucket counts all longer
/// durations.
pub const BUCKETS_US: [u64; 15] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000,
];

/// A histogram of durations, which any thread can update.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS_US.len() + 1],
    sum_us: AtomicU64,
}

/// The content of a [`Histogram`] at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Distribution {
    /// The number of durations in each bucket. The last bucket counts those above the highest limit
    /// in [`BUCKETS_US`].
    pub counts: [u64; BUCKETS_US.len() + 1],
    /// The sum of all recorded durations.
    pub sum: Duration,
}

impl Histogram {
    /// Adds a duration to the histogram.
    pub fn record(&self, duration: Duration) {
        let duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BUCKETS_US.partition_point(|bound| *bound < duration_us);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(duration_us, Ordering::Relaxed);
    }

    /// Runs `work`, adds its duration to the histogram, and returns its result.
    pub fn time<T>(&self, work: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let outcome = work();
        self.record(start.elapsed());
        outcome
    }

    /// Returns the durations that have been recorded so far.
    #[must_use]
    pub fn distribution(&self) -> Distribution {
        Distribution {
            counts: self.buckets.each_ref().map(|bucket| bucket.load(Ordering::Relaxed)),
            sum: Duration::from_micros(self.sum_us.load(Ordering::Relaxed)),
        }
    }
}

impl Distribution {
    /// Returns how many durations exceeded `limit`, which must be one of the bucket bounds.
    #[must_use]
    pub fn count_above(&self, limit: Duration) -> u64 {
        let first_bucket =
            BUCKETS_US.partition_point(|bound| u128::from(*bound) <= limit.as_micros());
        self.counts[first_bucket..].iter().sum()
    }

    /// Returns the total number of recorded durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_bucket_that_bounds_it() {
        let histogram = Histogram::default();
        // The first bucket ends at 100 µs and the last bounded one at 10 s, both inclusive.
        for duration_us in [0, 100, 101, 10_000_000, 10_000_001] {
            histogram.record(Duration::from_micros(duration_us));
        }

        let distribution = histogram.distribution();
        assert_eq!((distribution.counts[0], distribution.counts[1]), (2, 1));
        assert_eq!(distribution.counts[BUCKETS_US.len() - 1..], [1, 1]);
        assert_eq!(
            (distribution.count(), distribution.sum),
            (5, Duration::from_micros(20_000_202))
        );
        assert!(BUCKETS_US.is_sorted());
    }
}
