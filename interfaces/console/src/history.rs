//! The throughput and latency of the cluster in the last minutes.

use dfs_core::types::time::WallTime;
use dfs_core::types::traffic::{TrafficRates, TrafficSample};
use std::collections::VecDeque;
use std::time::Duration;

/// For how long rates are kept.
pub const HISTORY_SPAN: Duration = Duration::from_secs(15 * 60);
/// Maximum number of points in the history. Only setting the clock back can produce that many.
const POINTS_MAX: usize = 1000;
/// Number of polls over which a rate is averaged.
///
/// The counters advance only with heartbeats, so the rate over a single poll would fluctuate.
const SMOOTHED_POLLS: usize = 3;

/// The recent traffic rates, for the charts.
#[derive(Clone, Default)]
pub struct TrafficHistory {
    /// The time and the rates of each poll, oldest first. The rates are `None` if unknown.
    points: VecDeque<(WallTime, Option<TrafficRates>)>,
    /// The samples of the last polls, oldest first.
    recent: VecDeque<TrafficSample>,
}

impl TrafficHistory {
    /// Records a poll. `sample` is absent if no leader responded.
    pub fn record(&mut self, now: WallTime, sample: Option<TrafficSample>) {
        // Compare with the oldest recent sample that comes from the same leader.
        let rates = sample
            .and_then(|sample| self.recent.iter().find_map(|earlier| sample.rates_since(earlier)));

        // Add a point to the chart, and drop points that are too old or too many.
        self.points.retain(|(at, _)| age(*at, now) <= HISTORY_SPAN);
        self.points.push_back((now, rates));
        self.points.drain(..self.points.len().saturating_sub(POINTS_MAX));

        // Keep the last few samples, from which later rates are computed.
        self.recent.extend(sample);
        self.recent.drain(..self.recent.len().saturating_sub(SMOOTHED_POLLS));
    }

    /// Returns each point's age, and the figure that `value` selects from its rates.
    pub fn series(
        &self,
        now: WallTime,
        value: impl Fn(&TrafficRates) -> Option<u64>,
    ) -> Vec<(Duration, Option<u64>)> {
        self.points
            .iter()
            .map(|(at, rates)| (age(*at, now), rates.as_ref().and_then(&value)))
            .collect()
    }
}

/// Returns the time from `at` until `now`, or zero if `at` is later.
pub fn age(at: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(now.0.saturating_sub(at.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_is_bounded_and_has_gaps_around_an_election() {
        let mut history = TrafficHistory::default();
        // Poll each second while clients read 50 B/s. Second 1997 has no leader, and a new term
        // follows.
        for second in 0..=2000 {
            let term = if second < 1997 { 1 } else { 2 };
            let mut sample = TrafficSample {
                term,
                elapsed: Duration::from_secs(second),
                ..TrafficSample::default()
            };
            sample.totals.reads.bytes = second * 50;
            history.record(WallTime(second * 1000), (second != 1997).then_some(sample));
        }

        let series =
            history.series(WallTime(2_000_000), |rates| Some(rates.reads.bytes_per_second as u64));
        assert_eq!(series[0], (HISTORY_SPAN, Some(50)));

        // The rate is unknown without a leader, and also at the new leader's first sample.
        let last: Vec<_> = series[series.len() - 5..].iter().map(|(_, value)| *value).collect();
        assert_eq!(last, [Some(50), None, None, Some(50), Some(50)]);
    }
}
