//! Cluster time, a clock that all metadata nodes agree on. On the leader it is the time in the replicated state,
//! advanced by the monotonic clock.
//!
//! Cluster time stops while there is no leader. A new leader continues from the replicated time, so the time between
//! two leaders does not count. Cluster time never goes back, because the state keeps the highest time that was applied.

use dfs_core::position::LeadershipId;
use dfs_core::time::ClusterTime;
use dfs_transport::lock::Mutex;
use tokio::time::Instant;

/// Advances cluster time, the clock that all metadata nodes share, while this node is the leader. Also names its terms.
#[derive(Debug)]
pub(super) struct ClusterClock {
    start: Mutex<Option<ClockStart>>,
    random: u64,
}

#[derive(Clone, Copy, Debug)]
struct ClockStart {
    term: u64,
    time: ClusterTime,
    at: Instant,
}

impl ClusterClock {
    /// Creates the clock of a process. `random` is a random number.
    pub(super) fn new(random: u64) -> ClusterClock {
        ClusterClock { start: Mutex::default(), random }
    }

    /// Returns the id of this process's leadership in `term`.
    pub(super) fn leadership(&self, term: u64) -> LeadershipId {
        LeadershipId(self.random.wrapping_add(term))
    }

    /// Returns the current cluster time on the leader of `term`. `applied` is the cluster time in the replicated state.
    /// The clock of a term starts with the first call for this term.
    pub(super) fn read(&self, term: u64, applied: ClusterTime) -> ClusterTime {
        let now = Instant::now();
        let mut start = self.start.lock();
        let restarted = ClockStart { term, time: applied, at: now };
        let started = start.filter(|start| start.term == term).unwrap_or(restarted);
        let time = started.time.plus(now.saturating_duration_since(started.at));
        // Entries of an earlier leader may be applied after this clock has started, and may contain a later time.
        *start = Some(if applied > time { restarted } else { started });
        time.max(applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn cluster_time_advances_only_with_a_leader_and_never_goes_back() {
        let clock = ClusterClock::new(0);
        assert_eq!(clock.read(1, ClusterTime(100)), ClusterTime(100));
        tokio::time::advance(Duration::from_millis(40)).await;
        assert_eq!(clock.read(1, ClusterTime(100)), ClusterTime(140));
        tokio::time::advance(Duration::from_millis(10)).await;
        assert_eq!(clock.read(1, ClusterTime(500)), ClusterTime(500), "entries of an earlier leader were applied");
        tokio::time::advance(Duration::from_millis(10)).await;
        assert_eq!(clock.read(1, ClusterTime(500)), ClusterTime(510));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(clock.read(4, ClusterTime(505)), ClusterTime(505), "the time between leaders does not count");
    }
}
