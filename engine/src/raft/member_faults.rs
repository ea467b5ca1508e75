//! What the leader reports about each member: its progress, and why it does not replicate.
//!
//! A response to a heartbeat proves little. So the leader also checks that each member's durable log grows, and remembers
//! what nodes say about themselves in their introductions.

use super::member_view::MemberView;
use super::participation::Participation;
use super::types::MemberId;
use super::wire::Introduction;
use dfs_core::id::NodeId;
use dfs_core::position::LogPosition;
use dfs_core::wire::metadata::MemberFault;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long an introduction counts. A process that hears no leader repeats it several times in this time.
const REPORT_VALID: Duration = Duration::from_secs(10);
/// A member is stalled if it lacks entries and stores none during this many checks of the members.
const STALLED_CHECKS: u32 = 10;

/// The latest introduction of each process.
#[derive(Debug, Default)]
pub(super) struct MemberReports(Mutex<BTreeMap<MemberId, MemberReport>>);

#[derive(Clone, Copy, Debug)]
struct MemberReport {
    address: SocketAddr,
    participation: Participation,
    /// The position after the last entry that the process has applied.
    position: Option<LogPosition>,
    at: Instant,
}

impl MemberReport {
    /// Lost entries stay lost when the node that has them is stopped.
    fn is_valid(&self) -> bool {
        self.at.elapsed() < REPORT_VALID || self.participation == Participation::Conflicting
    }
}

impl MemberReports {
    pub(super) fn learn(&self, introduction: &Introduction) {
        let Introduction { member, address, participation, state, .. } = *introduction;
        let position = state.map(|applied| applied.position);
        let mut reports = self.0.lock();
        reports.retain(|_, report| report.is_valid());
        // A process that starts does not know its faults yet.
        if participation != Participation::Starting {
            reports.insert(member, MemberReport { address, participation, position, at: Instant::now() });
        }
    }

    /// Returns the fault that a silent member has reported.
    pub(super) fn fault(&self, member: MemberId) -> Option<MemberFault> {
        self.0.lock().get(&member).filter(|report| report.is_valid())?.participation.fault()
    }

    /// Returns the nodes that have committed entries that a leader lacked, each with its position.
    pub(super) fn conflicting(&self) -> Vec<(NodeId, LogPosition)> {
        let reports = self.0.lock();
        let conflicting = reports.iter().filter(|(_, report)| report.participation == Participation::Conflicting);
        conflicting.filter_map(|(member, report)| Some((member.node, report.position?))).collect()
    }

    /// Returns the address of a process of this node that is not one of the members.
    pub(super) fn second_process(&self, node: NodeId, members: &[MemberView]) -> Option<SocketAddr> {
        let is_member =
            |id: &MemberId, address| members.iter().any(|member| member.id == *id || member.address == address);
        let reports = self.0.lock();
        let mut recent = reports.iter().filter(|(id, report)| id.node == node && report.at.elapsed() < REPORT_VALID);
        recent.find(|(id, report)| !is_member(id, report.address)).map(|(_, report)| report.address)
    }
}

/// The members that respond, but lack entries.
#[derive(Debug, Default)]
pub(super) struct MemberStalls(Mutex<BTreeMap<MemberId, Stall>>);

#[derive(Clone, Copy, Debug)]
struct Stall {
    /// The last entry that the member has stored.
    matched: Option<u64>,
    /// The number of checks since the member has stored that entry.
    checks: u32,
}

impl MemberStalls {
    /// Compares the members with the previous check. `last` is the index of the leader's last entry.
    pub(super) fn check(&self, (members, last): (Vec<MemberView>, u64)) {
        let mut stalls = self.0.lock();
        let behind = members.iter().filter(|member| member.responds && member.matched < Some(last));
        let stall = |member: &MemberView| {
            let before = stalls.get(&member.id).filter(|stall| stall.matched == member.matched);
            let checks = before.map_or(0, |stall| stall.checks.saturating_add(1));
            (member.id, Stall { matched: member.matched, checks })
        };
        *stalls = behind.map(stall).collect();
    }

    pub(super) fn contains(&self, member: &MemberView) -> bool {
        let stalls = self.0.lock();
        stalls.get(&member.id).is_some_and(|stall| stall.checks >= STALLED_CHECKS && stall.matched == member.matched)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_responds_but_stores_nothing_is_stalled() {
        let member = |matched| MemberView {
            id: MemberId::from(2),
            address: ([10, 0, 0, 1], 7_000).into(),
            votes: true,
            responds: true,
            has_log: true,
            matched: Some(matched),
            silence: None,
        };
        let is_stalled = |matched: fn(u64) -> u64| {
            let (stalls, checks) = (MemberStalls::default(), u64::from(STALLED_CHECKS));
            (0..=checks).for_each(|check| stalls.check((vec![member(matched(check))], 100)));
            stalls.contains(&member(matched(checks)))
        };
        assert!(is_stalled(|_| 99));
        assert!(!is_stalled(|_| 100), "there is nothing to store");
        assert!(!is_stalled(|check| check), "it is slow");
    }
}
