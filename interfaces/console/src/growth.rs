//! Estimates when the cluster will be full, from its growth while the dashboard runs.

use crate::history::age;
use dfs_core::types::time::WallTime;
use std::collections::VecDeque;
use std::time::Duration;

/// Minimum time between two stored samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(600);
/// The number of samples in a week.
const SAMPLES_MAX: usize = 7 * 24 * 6;
/// A forecast needs samples that span at least this time.
const SPAN_MIN: Duration = Duration::from_secs(60);

/// The history of the cluster's data size (files, trash and snapshots), for up to a week.
///
/// It tracks the data size rather than the free space, which also changes when a disk fails.
#[derive(Clone, Default)]
pub struct Growth {
    /// One sample per [`SAMPLE_INTERVAL`], oldest first.
    samples: VecDeque<SizeSample>,
    /// The sample from the most recent poll.
    latest: SizeSample,
}

/// The cluster's data size at one moment.
#[derive(Clone, Copy, Default)]
struct SizeSample {
    at: WallTime,
    bytes: u64,
}

/// When a cluster will be full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forecast {
    /// The time until the cluster is full; absent if the files do not grow.
    pub full_in: Option<Duration>,
    /// The period over which the rate was measured.
    pub observed: Duration,
}

impl Growth {
    /// Records the current data size.
    pub fn record(&mut self, now: WallTime, bytes: u64) {
        self.latest = SizeSample { at: now, bytes };

        // Drop samples from the future, which exist after the clock is set back.
        self.samples.retain(|sample| sample.at <= now);

        if self.samples.back().is_none_or(|sample| age(sample.at, now) >= SAMPLE_INTERVAL) {
            self.samples.push_back(self.latest);
        }
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
    }

    /// Estimates when `free_bytes` will be used up. Returns `None` if the history is too short.
    pub fn forecast(&self, free_bytes: u64) -> Option<Forecast> {
        let oldest = self.samples.front()?;
        let period = age(oldest.at, self.latest.at);
        if period < SPAN_MIN {
            return None;
        }

        // Without growth the quotient is not finite, so `full_in` becomes `None`.
        let growth_bytes = self.latest.bytes.saturating_sub(oldest.bytes);
        let full_in = Duration::try_from_secs_f64(
            period.as_secs_f64() * free_bytes as f64 / growth_bytes as f64,
        )
        .ok();
        Some(Forecast { full_in, observed: period })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_of_the_last_week_says_when_the_cluster_is_full() {
        let mut growth = Growth::default();
        let hour = Duration::from_secs(3600);

        // `record` takes the time in milliseconds and the data size. `forecast` takes the free
        // bytes. One sample is too few for a forecast.
        growth.record(WallTime(0), 0);
        assert_eq!(growth.forecast(100), None);

        // At 10 bytes per hour, 100 free bytes last 10 hours.
        growth.record(WallTime(3_600_000), 10);
        assert_eq!(
            growth.forecast(100),
            Some(Forecast { full_in: Some(10 * hour), observed: hour })
        );

        // After two weeks without growth, sampled every 10 minutes, the early growth is forgotten.
        for step in 7..2000 {
            growth.record(WallTime(step * 600_000), 10);
        }
        assert_eq!(growth.forecast(100).unwrap().full_in, None);
    }
}
