//! openraft's types with the parameters of this engine, under short names.

use super::read_lease::ReplyBarrier;
use super::runtime::ScopedRuntime;
use derive_more::Display;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_metadata::{Entry, Outcome};
use openraft::type_config::alias::{
    CommittedLeaderIdOf, EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf,
};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The result of applying a log entry.
///
/// It never leaves this process, but openraft requires an encoding.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Applied {
    pub result: Result<Outcome, Refusal>,
    /// The holders of read leases that must respond before a client may learn the result.
    #[serde(skip)]
    pub barrier: ReplyBarrier,
}

openraft::declare_raft_types!(
    /// The type parameters for openraft: Raft with metadata entries, one leader per term, and tasks
    /// in the scope of the node.
    pub(super) TypeConfig:
        D = Entry,
        R = Applied,
        NodeId = MemberId,
        Node = Member,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, MemberId>,
        AsyncRuntime = ScopedRuntime,
);

pub(super) type LogId = LogIdOf<TypeConfig>;
pub(super) type Vote = VoteOf<TypeConfig>;
pub(super) type LogEntry = EntryOf<TypeConfig>;
pub(super) type Payload = openraft::EntryPayload<Entry, Membership>;
pub(super) type Membership = openraft::Membership<MemberId, Member>;
pub(super) type StoredMembership = StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;

/// Identifies a member: a metadata node together with its log.
///
/// A node that lost its log returns as a different member. It has forgotten the old member's votes
/// and acknowledged entries, so it must not vote in that member's place.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
)]
#[display("{} (log {:016x})", self.node, self.log)]
pub(super) struct MemberId {
    /// The metadata node.
    pub node: NodeId,
    /// The random number that identifies its log.
    pub log: u64,
}

/// The data that the membership stores for each member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    /// The address at which the other metadata nodes reach this member.
    pub address: SocketAddr,
}

/// An unreachable placeholder, which openraft's storage tests need.
#[cfg(test)]
impl Default for Member {
    fn default() -> Self {
        Member { address: ([0, 0, 0, 0], 0).into() }
    }
}

/// Creates the id of a log entry.
pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderIdOf::<TypeConfig>::new(term), index)
}

/// Lets openraft's storage tests, which identify nodes by number, create member ids.
#[cfg(test)]
impl From<u64> for MemberId {
    fn from(node: u64) -> MemberId {
        MemberId { node: NodeId(node), log: 0 }
    }
}
