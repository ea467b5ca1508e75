//! Tracks the wall clocks of the members, which they send with their answers to Raft requests.
//!
//! Votes carry a clock too, so a new leader knows the clocks of a majority at once.

use super::types::{MemberId, StoredMembership};
use super::wire::Timed;
use dfs_core::health;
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
    /// Each reading, and when it arrived.
    readings: Mutex<BTreeMap<MemberId, (WallTime, Instant)>>,
    /// When each member last rejected this node's certificate as expired.
    rejections: Mutex<BTreeMap<MemberId, Instant>>,
}

impl MemberClocks {
    pub(super) fn new(own: Arc<dyn WallClock>) -> MemberClocks {
        MemberClocks { own, readings: Mutex::default(), rejections: Mutex::default() }
    }

    /// Adds this node's time to an answer.
    pub(super) fn stamp<T>(&self, answer: impl Into<T>) -> Timed<T> {
        Timed { answer: answer.into(), time: self.own.now() }
    }

    /// Records the time in a member's answer, and returns the answer.
    pub(super) fn record<T>(&self, member: MemberId, timed: Timed<T>) -> T {
        let mut readings = self.readings.lock();
        readings.retain(|_, (_, received_at)| received_at.elapsed() < READING_VALID);
        readings.insert(member, (timed.time, Instant::now()));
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

        let (time, received_at) = *self.readings.lock().get(&member)?;
        let age = received_at.elapsed();
        (age < READING_VALID).then(|| time.plus(age))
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
