//! The addresses of the other metadata nodes, as they have reported them.

use super::participation::Participation;
use super::types::MemberId;
use super::wire::Introduction;
use dfs_core::id::NodeId;
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// A member that has responded within this time still has its log. Leaders send several heartbeats in this time.
const LOST_SILENCE_MIN: Duration = Duration::from_millis(250);

/// The addresses at which metadata nodes have introduced themselves.
///
/// They override the addresses in the list of members. That list can only be changed by a leader, who has to reach the
/// members first.
#[derive(Debug, Default)]
pub(super) struct MemberAddresses(Mutex<KnownAddresses>);

#[derive(Debug, Default)]
struct KnownAddresses {
    /// The address that each member has reported for itself. A node whose log was replaced has an entry for each log.
    own: BTreeMap<MemberId, SocketAddr>,
    /// The addresses that other nodes have reported. They may be outdated.
    reported: BTreeMap<NodeId, SocketAddr>,
    /// The member that each node was when it last introduced itself, and when that was. The member changes when a node
    /// loses its log.
    present: BTreeMap<NodeId, (MemberId, Instant)>,
}

impl MemberAddresses {
    /// Returns the address at which a member has introduced itself last.
    pub(super) fn get(&self, member: MemberId) -> Option<SocketAddr> {
        self.0.lock().own.get(&member).copied()
    }

    /// True if the node of a member has introduced itself as another member since the leader last heard from this one:
    /// the node has lost this member's log. `silence` is the time since the leader last heard from the member.
    ///
    /// A member that still responds keeps its log, even if an old disk of the same node runs on another machine.
    pub(super) fn has_lost_log(&self, member: MemberId, silence: Option<Duration>) -> bool {
        let introduced = self.0.lock().present.get(&member.node).copied();
        introduced.is_some_and(|(present, at)| {
            present != member && silence.is_none_or(|silence| silence > LOST_SILENCE_MIN && silence > at.elapsed())
        })
    }

    /// Returns the addresses at which the node of a member may be, the most likely one first. `listed` is its address in
    /// the list of members.
    pub(super) fn candidates(&self, member: MemberId, listed: SocketAddr) -> Vec<SocketAddr> {
        let known = self.0.lock();
        let first = known.own.get(&member).copied().unwrap_or(listed);
        let own = known.own.iter().filter(|(other, _)| other.node == member.node).map(|(_, address)| *address);
        let others: BTreeSet<_> = own.chain([listed]).chain(known.reported.get(&member.node).copied()).collect();
        [first].into_iter().chain(others.into_iter().filter(|other| *other != first)).collect()
    }

    pub(super) fn learn(&self, introduction: &Introduction) {
        let mut known = self.0.lock();
        // Such a process may be a second one with this log, and must not take the place of the first.
        if !matches!(introduction.participation, Participation::Starting | Participation::Outdated) {
            known.own.insert(introduction.member, introduction.address);
        }
        known.present.insert(introduction.member.node, (introduction.member, Instant::now()));
        known.reported.extend(&introduction.others);
    }
}
