//! What the leader knows about each member.

use super::types::{MemberId, StoredMembership};
use std::net::SocketAddr;
use std::time::Duration;

/// How often the leader checks which members respond, have moved or have caught up.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time without a response after which the leader checks whether a member's node has a new log or address. A metadata
/// node that has received nothing from a leader for this time sends its own address to the others.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// A member as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberView {
    pub(super) id: MemberId,
    pub(super) address: SocketAddr,
    pub(super) votes: bool,
    pub(super) responds: bool,
    /// False if its node has come back with another log.
    pub(super) has_log: bool,
    /// The last log entry that the member has stored.
    pub(super) matched: Option<u64>,
    /// The time since the member last responded.
    pub(super) silence: Option<Duration>,
}

/// Returns true if a member has a vote. While the set of voters changes, it must be in both the old and the new set.
pub(super) fn votes(committed: &StoredMembership, member: MemberId) -> bool {
    let sets = committed.get_joint_config();
    !sets.is_empty() && sets.iter().all(|set| set.contains(&member))
}
