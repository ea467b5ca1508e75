//! Detects why a member does not replicate, so that the leader can report it.
//!
//! A faulty member may still answer heartbeats. The leader therefore also checks that each member's
//! durable log grows, and stores the faults that nodes report in their introductions.

use super::member_view::MemberView;
use super::participation::Participation;
use super::types::MemberId;
use super::wire::Introduction;
use dfs_core::types::id::NodeId;
use dfs_core::types::position::LogPosition;
use dfs_core::wire::metadata::MemberFault;
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long a node's reported status stays valid. A node without a leader reports much more often.
const REPORT_VALID: Duration = Duration::from_secs(10);
/// A lagging member counts as stalled after this many checks without progress.
const STALLED_CHECKS: u32 = 10;
/// A member falls behind if it lacks an entry that was committed this many checks ago.
const BEHIND_CHECKS: usize = 5;

/// The latest introduction of each process.
#[derive(Debug, Default)]
pub(super) struct MemberReports(Mutex<BTreeMap<MemberId, MemberReport>>);

#[derive(Clone, Copy, Debug)]
struct MemberReport {
    address: SocketAddr,
    participation: Participation,
    /// The position after the last entry that the process has applied.
    position: Option<LogPosition>,
    received_at: Instant,
}

impl MemberReport {
    /// Returns true if the report has not expired.
    ///
    /// A `Conflicting` report says that the leader lacks committed entries. It never expires,
    /// because it stays true after the reporting node stops.
    fn is_valid(&self) -> bool {
        self.received_at.elapsed() < REPORT_VALID
            || self.participation == Participation::Conflicting
    }
}

impl MemberReports {
    /// Stores the report in an introduction, and drops expired reports.
    pub(super) fn learn(&self, introduction: &Introduction) {
        let Introduction { member, address, participation, state, .. } = *introduction;
        let position = state.map(|applied| applied.position);

        let mut reports = self.0.lock();
        reports.retain(|_, report| report.is_valid());

        // Store the report unless the process is still starting, and does not know its faults yet.
        if participation != Participation::Starting {
            reports.insert(
                member,
                MemberReport { address, participation, position, received_at: Instant::now() },
            );
        }
    }

    /// Returns the fault that a member reported in its latest valid introduction.
    pub(super) fn fault(&self, member: MemberId) -> Option<MemberFault> {
        self.0.lock().get(&member).filter(|report| report.is_valid())?.participation.fault()
    }

    /// Returns the nodes that hold committed entries which a leader lacked, and their positions.
    pub(super) fn conflicting(&self) -> Vec<(NodeId, LogPosition)> {
        let reports = self.0.lock();
        let conflicts =
            reports.iter().filter(|(_, report)| report.participation == Participation::Conflicting);
        conflicts.filter_map(|(member, report)| Some((member.node, report.position?))).collect()
    }

    /// Returns the address of a duplicate process, which recently reported as `node` but is not
    /// among `members`.
    pub(super) fn second_process(
        &self,
        node: NodeId,
        members: &[MemberView],
    ) -> Option<SocketAddr> {
        let is_member = |id: &MemberId, address| {
            members.iter().any(|member| member.id == *id || member.address == address)
        };

        let reports = self.0.lock();
        reports
            .iter()
            .filter(|(id, report)| id.node == node && report.received_at.elapsed() < REPORT_VALID)
            .find(|(id, report)| !is_member(id, report.address))
            .map(|(_, report)| report.address)
    }
}

/// Tracks which members are too far behind to commit new entries.
///
/// Under load, every follower lacks the newest entries, so lag is measured in time. A member that
/// was silent or behind must meet a stricter limit, so that the verdict does not flap.
#[derive(Debug, Default)]
pub(super) struct MemberLags(Mutex<RequiredEntries>);

#[derive(Debug, Default)]
struct RequiredEntries {
    /// The last entry that this node had applied at each of the latest checks, oldest first.
    applied: VecDeque<Option<u64>>,
    /// The members that were silent or behind at the last check.
    catching_up: Vec<MemberId>,
}

impl MemberLags {
    /// Records one check. `applied` is the last entry that this node has applied.
    pub(super) fn check(&self, members: &[MemberView], applied: Option<u64>) {
        let late_members = members.iter().filter(|member| !member.responds || member.is_behind);

        let mut required = self.0.lock();
        required.catching_up = late_members.map(|member| member.id).collect();
        required.applied.push_back(applied);
        if required.applied.len() > BEHIND_CHECKS {
            required.applied.pop_front();
        }
    }

    /// Returns true if a member whose last stored entry is `matched` is behind.
    pub(super) fn is_behind(&self, member: MemberId, matched: Option<u64>) -> bool {
        let RequiredEntries { applied, catching_up } = &*self.0.lock();
        let required = if catching_up.contains(&member) { applied.back() } else { applied.front() };
        matched.is_none() || required.is_some_and(|required| matched < *required)
    }
}

/// Tracks the members that respond but lag behind, to detect when they stop making progress.
#[derive(Debug, Default)]
pub(super) struct MemberStalls(Mutex<BTreeMap<MemberId, Stall>>);

#[derive(Clone, Copy, Debug)]
struct Stall {
    /// The last entry that the member has stored.
    matched: Option<u64>,
    /// The number of checks since `matched` last changed.
    checks: u32,
}

impl MemberStalls {
    /// Counts one more check for each lagging member that made no progress since the last one.
    ///
    /// `last_index` is the index of the leader's last entry.
    pub(super) fn check(&self, members: &[MemberView], last_index: u64) {
        let mut stalls = self.0.lock();
        let previous_stalls = std::mem::take(&mut *stalls);

        for member in
            members.iter().filter(|member| member.responds && member.matched < Some(last_index))
        {
            // `matched` is the member's last stored entry. The count restarts when it advances, or
            // when the member has only just begun to lag.
            let checks = match previous_stalls.get(&member.id) {
                Some(stall) if stall.matched == member.matched => stall.checks.saturating_add(1),
                _ => 0,
            };
            stalls.insert(member.id, Stall { matched: member.matched, checks });
        }
    }

    /// Returns true if the member is stalled: it lags, and its last stored entry (`matched`) has
    /// not changed for [`STALLED_CHECKS`] checks.
    pub(super) fn contains(&self, member: &MemberView) -> bool {
        let stalls = self.0.lock();
        stalls
            .get(&member.id)
            .is_some_and(|stall| stall.checks >= STALLED_CHECKS && stall.matched == member.matched)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(matched: u64) -> MemberView {
        MemberView {
            id: MemberId::from(2),
            address: ([10, 0, 0, 1], 7_000).into(),
            votes: true,
            responds: true,
            has_log: true,
            matched: Some(matched),
            is_behind: false,
            silence: None,
        }
    }

    /// The leader commits a million entries between two checks.
    #[test]
    fn a_member_is_behind_by_time_and_counts_again_only_when_it_is_close() {
        const RATE: u64 = 1_000_000;
        let lags = MemberLags::default();
        let mut applied = 10 * RATE;
        // Runs a check on a member that lags by this many checks.
        let mut is_behind = |lag: u64| {
            applied += RATE;
            let view = member(applied - lag * RATE);
            let is_behind = lags.is_behind(view.id, view.matched);
            lags.check(&[MemberView { is_behind, ..view }], Some(applied));
            is_behind
        };

        for lag in [0, 1, 1, 2, 3, 4, 5, 3, 4, 5] {
            assert!(!is_behind(lag), "{lag}");
        }
        for lag in [6, 5, 6, 4, 2] {
            assert!(is_behind(lag), "{lag}");
        }
        assert!(!is_behind(1) && !is_behind(2));
        assert!(lags.is_behind(MemberId::from(2), None), "it has stored nothing for this leader");
    }

    #[test]
    fn a_member_that_responds_but_stores_nothing_is_stalled() {
        // The leader's log ends at 100. `matched` gives the member's last stored index at each
        // check.
        let is_stalled = |matched: fn(u64) -> u64| {
            let stalls = MemberStalls::default();
            let checks = u64::from(STALLED_CHECKS);
            for check in 0..=checks {
                stalls.check(&[member(matched(check))], 100);
            }
            stalls.contains(&member(matched(checks)))
        };

        // The member is stuck at 99, is up to date at 100, or advances by one entry per check.
        assert!(is_stalled(|_| 99));
        assert!(!is_stalled(|_| 100), "there is nothing to store");
        assert!(!is_stalled(|check| check), "it is slow");
    }
}
