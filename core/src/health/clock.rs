//! Compares the wall clocks of the metadata nodes. See docs/internals/raft.md.

use crate::types::id::NodeId;
use crate::types::time::WallTime;
use crate::wire::problem::Problem;
use std::time::Duration;

/// Two clocks agree if they differ by no more than this.
pub const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(10);

/// Returns the latest time that a majority of `voter_count` clocks has reached.
///
/// `times` are the known clocks of the voters. Returns `None` if they are not a majority. Each other
/// voter counts with `logged_time`: the time of the last log entry, plus what has passed since. So
/// one slow clock in a bare majority cannot set the time back. With an even number of voters, that
/// time also breaks the tie.
///
/// Returns `own_time` if it agrees with the result, so that times do not vary with the network's
/// delays.
#[must_use]
pub fn majority_time(
    own_time: WallTime,
    logged_time: WallTime,
    mut times: Vec<WallTime>,
    voter_count: usize,
) -> Option<WallTime> {
    if times.len() <= voter_count / 2 {
        return None;
    }

    times.resize(voter_count | 1, logged_time);
    times.sort_unstable();
    let time = *times.iter().rev().nth(voter_count / 2)?;
    Some(if time.distance(own_time) <= CLOCK_DIFFERENCE_MAX { own_time } else { time })
}

/// Reports the metadata node whose clock is furthest from the [`majority_time`] `now`.
pub fn clock_problem(
    now: WallTime,
    clocks: impl IntoIterator<Item = (NodeId, WallTime)>,
) -> Option<Problem> {
    let (difference, node) =
        clocks.into_iter().map(|(node, time)| (time.distance(now), node)).max()?;
    (difference > CLOCK_DIFFERENCE_MAX).then_some(Problem::ClocksDisagree(node, difference))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the majority's time in hours. The first clock is the leader's.
    fn majority_hour(hours: &[u64], voter_count: usize) -> Option<u64> {
        majority_hour_after(5, hours, voter_count)
    }

    /// Like [`majority_hour`], if the log has reached `logged_hour`.
    fn majority_hour_after(logged_hour: u64, hours: &[u64], voter_count: usize) -> Option<u64> {
        let time = |hour: u64| WallTime(hour * 3_600_000);
        let times: Vec<_> = hours.iter().copied().map(time).collect();
        majority_time(times[0], time(logged_hour), times, voter_count)
            .map(|time| time.0 / 3_600_000)
    }

    #[test]
    fn one_clock_of_a_bare_majority_cannot_set_the_time_back() {
        assert_eq!(majority_hour(&[1, 5], 3), Some(5));
        assert_eq!(majority_hour(&[5, 1], 3), Some(5));
        assert_eq!(majority_hour(&[1, 5, 5], 5), Some(5));
        assert_eq!(majority_hour(&[1, 5], 2), Some(5));
        assert_eq!(majority_hour(&[1, 1, 5, 5], 4), Some(5));

        // Clocks that agree overrule the log, after an outage or a correction.
        assert_eq!(majority_hour_after(1, &[5, 5], 3), Some(5));
        assert_eq!(majority_hour_after(9, &[5, 5], 3), Some(5));
        assert_eq!(majority_hour_after(9, &[5, 5, 5], 5), Some(5));
    }

    #[test]
    fn a_minority_of_clocks_cannot_advance_the_time() {
        assert_eq!(majority_hour(&[9, 5, 5], 3), Some(5));
        assert_eq!(majority_hour(&[5, 9, 5], 3), Some(5));
        assert_eq!(majority_hour(&[1, 5, 5], 3), Some(5));
        assert_eq!(majority_hour(&[9, 5], 3), Some(5));
        assert_eq!(majority_hour(&[9, 5], 2), Some(5));
        assert_eq!(majority_hour(&[9, 9, 5], 5), Some(5));
        assert_eq!(majority_hour(&[9, 9, 5, 5], 4), Some(5));

        assert_eq!(majority_hour(&[9], 3), None);
        assert_eq!(majority_hour(&[5, 9, 9], 3), Some(9));
        assert_eq!(majority_hour(&[9], 1), Some(9));
    }

    #[test]
    fn the_clock_that_differs_most_is_reported() {
        let problem = |times: [u64; 3]| {
            clock_problem(WallTime(100_000), (1..).map(NodeId).zip(times.map(WallTime)))
        };

        assert_eq!(problem([100_000, 99_000, 105_000]), None);
        assert_eq!(
            problem([100_000, 0, 150_000]),
            Some(Problem::ClocksDisagree(NodeId(2), Duration::from_secs(100)))
        );
    }
}
