//! Tracks the wall clocks of the members, which they send with their answers to Raft requests.
//!
//! Votes carry a clock too, so a new leader knows the clocks of a majority at once.
//!
//! A pause of this process can make a reading stale: the answer may have waited in a buffer, or the
//! monotonic clock may have stood still. Such readings do not count.

use super::types::{MemberId, StoredMembership};
use super::wire::Timed;
use dfs_core::health::{self, CLOCK_DIFFERENCE_MAX};
use dfs_core::types::time::WallTime;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{CertificateFault, UnreachableReason};
use dfs_transport::world::WallClock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the clock of a silent member still counts.
const READING_VALID: Duration = Duration::from_secs(60);
/// How long a member's rejection of this node's certificate is reported.
const REJECTION_VALID: Duration = Duration::from_secs(10);

/// This node's wall clock, and the last reading of each other member's.
pub(super) struct MemberClocks {
    pub(super) own: Arc<dyn WallClock>,
    readings: Mutex<BTreeMap<MemberId, ClockReading>>,
    /// When each member last rejected this node's certificate as expired.
    rejections: Mutex<BTreeMap<MemberId, Instant>>,
}

/// A member's time, and when this node asked for it and received it.
#[derive(Clone, Copy)]
struct ClockReading {
    time: WallTime,
    asked: OwnTime,
    received_at: Instant,
}

/// A moment on both clocks of this node.
#[derive(Clone, Copy)]
pub(super) struct OwnTime {
    instant: Instant,
    wall: WallTime,
}

impl OwnTime {
    /// Returns true if the wall clock was set between this moment and `now`.
    fn has_jumped_by(self, now: OwnTime) -> bool {
        self.wall.plus(now.instant - self.instant).distance(now.wall) > CLOCK_DIFFERENCE_MAX
    }
}

impl MemberClocks {
    pub(super) fn new(own: Arc<dyn WallClock>) -> MemberClocks {
        MemberClocks { own, readings: Mutex::default(), rejections: Mutex::default() }
    }

    /// Adds this node's time to an answer.
    pub(super) fn stamp<T>(&self, answer: impl Into<T>) -> Timed<T> {
        Timed { answer: answer.into(), time: self.own.now() }
    }

    pub(super) fn own_time(&self) -> OwnTime {
        OwnTime { instant: Instant::now(), wall: self.own.now() }
    }

    /// Records the time in a member's answer to a request sent at `asked`, and returns the answer.
    pub(super) fn record<T>(&self, member: MemberId, asked: OwnTime, timed: Timed<T>) -> T {
        let received_at = Instant::now();
        let mut readings = self.readings.lock();
        readings.retain(|_, reading| reading.received_at.elapsed() < READING_VALID);

        if received_at - asked.instant <= CLOCK_DIFFERENCE_MAX {
            readings.insert(member, ClockReading { time: timed.time, asked, received_at });
        }
        timed.answer
    }

    /// Records a failed request. A member whose clock is far ahead fails them all.
    pub(super) fn record_failure(&self, member: MemberId, error: &CallError) {
        let rejection = UnreachableReason::OwnCertificate(CertificateFault::Expired);
        if *error == CallError::Unreachable(rejection) {
            let mut rejections = self.rejections.lock();
            rejections.retain(|_, rejected_at| rejected_at.elapsed() < REJECTION_VALID);
            rejections.insert(member, Instant::now());
        }
    }

    /// Returns true if `member` rejects this node's certificate as expired.
    ///
    /// A majority accepts a leader's certificate, so to a leader this shows a wrong clock.
    pub(super) fn rejects_certificate(&self, member: MemberId) -> bool {
        self.rejections.lock().get(&member).is_some_and(|time| time.elapsed() < REJECTION_VALID)
    }

    /// Returns the current time of `member`, if it is known. `own_id` is this node's member.
    pub(super) fn time_of(&self, member: MemberId, own_id: MemberId) -> Option<WallTime> {
        if member == own_id {
            return Some(self.own.now());
        }

        let ClockReading { time, asked, received_at } = *self.readings.lock().get(&member)?;
        let age = received_at.elapsed();
        (age < READING_VALID && !asked.has_jumped_by(self.own_time())).then(|| time.plus(age))
    }

    /// Returns the time that a majority of the voters has reached, if enough of them answered.
    ///
    /// During a membership change, that holds for both the old and the new voters.
    pub(super) fn majority_time(
        &self,
        membership: &StoredMembership,
        own_id: MemberId,
        logged_time: WallTime,
    ) -> Option<WallTime> {
        let own_time = self.own.now();
        let majority_times = membership.get_joint_config().iter().map(|voters| {
            let times = voters.iter().filter_map(|voter| self.time_of(*voter, own_id));
            health::majority_time(own_time, logged_time, times.collect(), voters.len())
        });
        // `None` is less than any time.
        majority_times.min()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_mins(20);

    #[derive(Debug, Default)]
    struct SetClock(Mutex<WallTime>);

    impl WallClock for SetClock {
        fn now(&self) -> WallTime {
            *self.0.lock()
        }

        fn since_boot(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reading_from_before_a_pause_does_not_count() {
        let wall_clock = Arc::new(SetClock::default());
        let clocks = MemberClocks::new(wall_clock.clone());
        let member = MemberId::from(2);
        let member_time = || clocks.time_of(member, MemberId::from(1));
        let answer = || Timed { answer: (), time: wall_clock.now() };
        let advance_wall_clock = || *wall_clock.0.lock() = wall_clock.now().plus(PAUSE);

        // The answer waits in a buffer while this process is stopped.
        let asked = clocks.own_time();
        let old_answer = answer();
        tokio::time::advance(PAUSE).await;
        advance_wall_clock();
        clocks.record(member, asked, old_answer);
        assert_eq!(member_time(), None);

        clocks.record(member, clocks.own_time(), answer());
        assert_eq!(member_time(), Some(wall_clock.now()));

        // The monotonic clock of a paused virtual machine stands still.
        advance_wall_clock();
        assert_eq!(member_time(), None);
    }
}
