//! The addresses of the other metadata nodes, as they have reported them.

use super::participation::Participation;
use super::types::MemberId;
use super::wire::Introduction;
use dfs_core::types::id::NodeId;
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// A member must be silent for this long before its log can count as lost.
///
/// The leader sends several heartbeats in this time.
const LOST_SILENCE_MIN: Duration = Duration::from_millis(250);

/// The addresses that metadata nodes have announced to each other.
///
/// They override the addresses in the Raft membership. Only a leader can change the membership, and
/// electing one requires that the members already reach each other.
#[derive(Debug, Default)]
pub(super) struct MemberAddresses(Mutex<KnownAddresses>);

#[derive(Debug, Default)]
struct KnownAddresses {
    /// The address that each member has reported for itself. A node whose log was replaced has an
    /// entry for each log.
    own: BTreeMap<MemberId, SocketAddr>,
    /// The addresses that other nodes have reported. They may be outdated.
    reported: BTreeMap<NodeId, SocketAddr>,
    /// The latest introduction (status message) received from each node.
    latest: BTreeMap<NodeId, LatestIntroduction>,
}

#[derive(Clone, Copy, Debug)]
struct LatestIntroduction {
    /// The member id that the node reported. It changes when the node loses its log.
    member: MemberId,
    received_at: Instant,
}

impl MemberAddresses {
    /// Returns the address that a member last announced for itself.
    pub(super) fn get(&self, member: MemberId) -> Option<SocketAddr> {
        self.0.lock().own.get(&member).copied()
    }

    /// Returns true if `member`'s node has lost its Raft log.
    ///
    /// A node with a new log has a new member id. The log therefore counts as lost if the node
    /// announced another id after `member` last responded to the leader. `silence` is the time
    /// since that response, or `None` if there was none.
    ///
    /// A member that still responds has not lost its log, even if an old disk of the same node runs
    /// on another machine.
    pub(super) fn has_lost_log(&self, member: MemberId, silence: Option<Duration>) -> bool {
        let Some(latest) = self.0.lock().latest.get(&member.node).copied() else { return false };
        if latest.member == member {
            return false;
        }

        silence.is_none_or(|silence| {
            silence > LOST_SILENCE_MIN && silence > latest.received_at.elapsed()
        })
    }

    /// Returns the possible addresses of a member's node, the most likely one first.
    ///
    /// `listed` is its address in the list of members.
    pub(super) fn candidates(&self, member: MemberId, listed: SocketAddr) -> Vec<SocketAddr> {
        let addresses = self.0.lock();
        let best = addresses.own.get(&member).copied().unwrap_or(listed);

        // The fallbacks are the addresses that the node announced under other member ids, the
        // listed address, and the address that other nodes reported for it.
        let same_node = addresses.own.iter().filter(|(other, _)| other.node == member.node);
        let mut fallbacks: BTreeSet<SocketAddr> = same_node.map(|(_, address)| *address).collect();
        fallbacks.insert(listed);
        fallbacks.extend(addresses.reported.get(&member.node).copied());
        fallbacks.remove(&best);

        std::iter::once(best).chain(fallbacks).collect()
    }

    /// Records the addresses in a node's introduction: its own, and those it knows of other nodes.
    pub(super) fn learn(&self, introduction: &Introduction) {
        let mut addresses = self.0.lock();

        // Record the sender's own address, unless it is starting or its log is outdated. Such a
        // process may run on a copy of the member's log, and must not displace the original.
        if !matches!(introduction.participation, Participation::Starting | Participation::Outdated)
        {
            addresses.own.insert(introduction.member, introduction.address);
        }

        let latest =
            LatestIntroduction { member: introduction.member, received_at: Instant::now() };
        addresses.latest.insert(introduction.member.node, latest);
        addresses.reported.extend(&introduction.others);
    }
}
