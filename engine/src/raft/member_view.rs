//! The leader's view of each member.

use super::types::{MemberId, StoredMembership};
use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::MetadataNodeInfo;
use std::net::SocketAddr;
use std::time::Duration;

/// How often the leader checks which members respond, have moved or have caught up.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time without a message after which a member or a leader counts as silent.
///
/// The leader then checks whether the member's node has a new log or address. A node whose leader
/// is silent announces its own address to the others.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The progress of replication at one moment, as the leader sees it.
pub(super) struct ReplicationView {
    /// All members. Empty if this node is not the leader.
    pub(super) members: Vec<MemberView>,
    /// The index of the leader's last log entry. `u64::MAX` if this node is not the leader.
    pub(super) last_index: u64,
}

/// A member as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberView {
    pub(super) id: MemberId,
    pub(super) address: SocketAddr,
    pub(super) votes: bool,
    /// True if the member responded within [`SILENCE_MAX`].
    pub(super) responds: bool,
    /// False if the member's node has come back with a different log.
    pub(super) has_log: bool,
    /// The last log entry that the member has stored.
    pub(super) matched: Option<u64>,
    /// True if the member lacks entries that were committed seconds ago.
    pub(super) is_behind: bool,
    /// The time since the member last responded.
    pub(super) silence: Option<Duration>,
}

impl MemberView {
    /// Describes the member's replication, which is enough to tell whether it can commit.
    pub(super) fn info(&self) -> MetadataNodeInfo {
        MetadataNodeInfo {
            address: NodeAddress { node: self.id.node, address: self.address },
            leads: false,
            term: 0,
            matched: self.matched,
            silent_ms: self.silence.map(whole_milliseconds),
            votes: self.votes && self.has_log,
            is_behind: self.is_behind,
            differs: false,
            fault: None,
            host: None,
            location: None.into(),
        }
    }
}

/// Returns true if a member is a voter.
///
/// During a membership change, it must be in both the old and the new set of voters.
pub(super) fn votes(committed: &StoredMembership, member: MemberId) -> bool {
    let sets = committed.get_joint_config();
    !sets.is_empty() && sets.iter().all(|set| set.contains(&member))
}
