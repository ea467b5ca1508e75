//! Cluster time, a clock that all metadata nodes agree on.
//!
//! The leader takes the time in the replicated state, and advances it with its monotonic clock.
//!
//! Cluster time stops while there is no leader. A new leader continues from the replicated time, so
//! the time between two leaders does not count. Cluster time never goes back, because the state
//! keeps the highest time that was applied.

use dfs_core::types::position::LeadershipId;
use dfs_core::types::time::ClusterTime;
use dfs_transport::lock::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Advances cluster time while this node is the leader, and gives each of its terms an id.
#[derive(Debug)]
pub(super) struct ClusterClock {
    start: Mutex<Option<ClockStart>>,
    /// This process's random number, from which its leadership ids are derived.
    random: u64,
}

/// The clock's reference point in a term: the cluster time was `time` at the instant `at`.
#[derive(Clone, Copy, Debug)]
struct ClockStart {
    term: u64,
    time: ClusterTime,
    at: Instant,
}

impl ClusterClock {
    /// Creates a process's clock. `random` makes its leadership ids differ from those of others.
    pub(super) fn new(random: u64) -> ClusterClock {
        ClusterClock { start: Mutex::default(), random }
    }

    /// Returns an id for this process's time as leader in `term`, unique among processes and terms.
    pub(super) fn leadership(&self, term: u64) -> LeadershipId {
        LeadershipId(self.random.wrapping_add(term))
    }

    /// Returns how long the clock has run in `term`, since it started or last jumped.
    pub(super) fn running_time(&self, term: u64) -> Duration {
        let start = self.start.lock().filter(|start| start.term == term);
        start.map_or(Duration::ZERO, |start| start.at.elapsed())
    }

    /// Returns the current cluster time on the leader of `term`.
    ///
    /// `applied_time` is the cluster time in the replicated state. A term's clock starts with the
    /// first call for that term.
    pub(super) fn read(&self, term: u64, applied_time: ClusterTime) -> ClusterTime {
        let now = Instant::now();
        let mut start = self.start.lock();

        let new_start = ClockStart { term, time: applied_time, at: now };
        let current_start = start.filter(|start| start.term == term).unwrap_or(new_start);
        let time = current_start.time.plus(now.saturating_duration_since(current_start.at));

        // Jump forward if the state is ahead. An earlier leader's entries can be applied after this
        // clock has started, and can carry a later time.
        *start = Some(if applied_time > time { new_start } else { current_start });
        time.max(applied_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn cluster_time_advances_only_with_a_leader_and_never_goes_back() {
        // `read` takes the leader's term and the time in the replicated state, in milliseconds.
        let clock = ClusterClock::new(0);
        assert_eq!(clock.read(1, ClusterTime(100)), ClusterTime(100));

        tokio::time::advance(Duration::from_millis(40)).await;
        assert_eq!(clock.read(1, ClusterTime(100)), ClusterTime(140));

        tokio::time::advance(Duration::from_millis(10)).await;
        assert_eq!(
            clock.read(1, ClusterTime(500)),
            ClusterTime(500),
            "entries of an earlier leader were applied"
        );
        tokio::time::advance(Duration::from_millis(10)).await;
        assert_eq!(clock.read(1, ClusterTime(500)), ClusterTime(510));

        // In a new term, the clock restarts from the replicated time.
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(
            clock.read(4, ClusterTime(505)),
            ClusterTime(505),
            "the time between leaders does not count"
        );
    }
}
