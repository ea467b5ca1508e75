//! Decides whether this process may take part in Raft with its log.
//!
//! Raft assumes that a member never forgets, and that only one process runs it. A data directory
//! that was restored from a copy breaks both assumptions. The directory itself looks normal, so
//! only the other nodes can reveal this:
//!
//! - The leader names the last entry that the member has acknowledged. A log without it is an older
//!   copy.
//! - Two processes with the same log find each other at the addresses that other nodes report. One
//!   keeps the log.
//! - The leader's log contradicts an entry that is committed here. This means that an older copy
//!   voted before it was detected, and this node may have the only copy of some entries.
//!
//! In the first two cases the node continues with a new log, as a new member. In the third case it
//! leaves its files unchanged, and the leader marks the metadata as outdated until an operator
//! recovers it.

use super::codec::{LogIdForm, VoteForm};
use super::wire::Introduction;
use dfs_core::wire::metadata::MemberFault;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Whether this process takes part in Raft.
///
/// Only an active process votes, stands for election and accepts entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Participation {
    /// The process has started, and first asks the other nodes what they know about its log.
    Starting,
    /// The process takes part normally.
    Active,
    /// A write of the log or of the state does not return.
    DiskHangs,
    /// The log is an older copy, or another process uses it too. It is being replaced.
    Outdated,
    /// The leader lacks entries that are committed here. This lasts until the process exits.
    Conflicting,
}

impl Participation {
    /// Returns true if the process is active, or will be after its start.
    pub(super) fn is_usable(self) -> bool {
        matches!(self, Participation::Starting | Participation::Active)
    }

    /// Returns the fault that operators see.
    pub(super) fn fault(self) -> Option<MemberFault> {
        match self {
            Participation::DiskHangs => Some(MemberFault::DiskHangs),
            Participation::Conflicting => Some(MemberFault::HasLostEntries),
            Participation::Starting | Participation::Active | Participation::Outdated => None,
        }
    }
}

/// A log's latest vote and last entries, including writes that are not durable yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogExtent {
    pub vote: Option<VoteForm>,
    pub last: Option<LogIdForm>,
    /// The last entry that is known to be committed.
    pub committed: Option<LogIdForm>,
}

impl LogExtent {
    /// Returns true if this log lacks an entry that it acknowledged to the leader of `term`.
    ///
    /// `applied` is the index of the last applied entry. It is ahead of the log just after a
    /// snapshot is installed.
    pub(super) fn has_forgotten(
        &self,
        applied: Option<u64>,
        term: u64,
        acknowledged: LogIdForm,
    ) -> bool {
        match self.vote.map(|vote| vote.term) {
            // A later leader may have replaced the entry.
            Some(own_term) if own_term > term => false,
            // In the same term, the entry must still be in the log or already be applied.
            Some(own_term) if own_term == term => {
                let is_logged = self
                    .last
                    .is_some_and(|last| last >= acknowledged && last.index >= acknowledged.index);
                !is_logged && applied < Some(acknowledged.index)
            }
            // The log's vote is older than the term in which it acknowledged the entry, so it has
            // lost data.
            _ => true,
        }
    }

    /// Returns true if the leader provably lacks an entry that is committed on this node.
    ///
    /// `entries` are the ids of some entries in the leader's log.
    ///
    /// openraft does not check this: it trusts that every leader has all committed entries.
    pub(super) fn contradicts(
        &self,
        leader: VoteForm,
        mut entries: impl Iterator<Item = LogIdForm>,
    ) -> bool {
        let Some(committed) = self.committed else { return false };
        match self.vote {
            // The leader is outdated, so Raft rejects it anyway.
            Some(own_vote) if own_vote.term > leader.term => false,
            // Two leaders were elected in the same term.
            Some(own_vote)
                if own_vote.term == leader.term
                    && own_vote.committed
                    && own_vote.node != leader.node =>
            {
                true
            }
            // Terms never decrease within a log. Look for an entry that is out of order with the
            // committed one.
            _ => entries.any(|entry| {
                (entry.index <= committed.index && entry.term > committed.term)
                    || (entry.index >= committed.index && entry.term < committed.term)
            }),
        }
    }
}

/// Returns true if both processes run with copies of the same log, and `own` must stop using it.
///
/// The process with the longer log wins, then the one that has finished starting, then the one with
/// the lower address.
pub(super) fn yields_to(own: &Introduction, other: &Introduction) -> bool {
    let rank = |process: &Introduction| {
        (
            process.log.last,
            process.participation != Participation::Starting,
            Reverse(process.address),
        )
    };

    let is_duplicate = own.member == other.member && own.address != other.address;
    let other_uses_log = other.participation != Participation::Outdated;
    is_duplicate && other_uses_log && rank(other) > rank(own)
}

#[cfg(test)]
mod tests {
    use super::super::types::MemberId;
    use super::*;
    use dfs_core::types::id::NodeId;

    fn id(term: u64, index: u64) -> LogIdForm {
        LogIdForm { term, index }
    }

    fn leader(term: u64, node: u64) -> VoteForm {
        VoteForm { term, committed: true, node: MemberId::from(node) }
    }

    /// Returns a log that follows node 1 in term 3, ends at index 20, and is committed up to 18.
    fn log() -> LogExtent {
        LogExtent { vote: Some(leader(3, 1)), last: Some(id(3, 20)), committed: Some(id(3, 18)) }
    }

    #[test]
    fn a_log_that_lacks_an_acknowledged_entry_or_vote_has_forgotten() {
        // The log is in term 3 and ends at index 20. The arguments are the last applied index, the
        // leader's term, and the acknowledged entry as `id(term, index)`.
        assert!(!log().has_forgotten(Some(18), 3, id(3, 20)));
        assert!(log().has_forgotten(Some(18), 3, id(3, 21)));
        assert!(
            log().has_forgotten(Some(18), 4, id(3, 20)),
            "it has stored the vote for this leader"
        );
        assert!(!log().has_forgotten(Some(18), 2, id(2, 30)), "the leader is outdated");
        assert!(!log().has_forgotten(Some(30), 3, id(3, 30)), "a snapshot has the entry");
    }

    #[test]
    fn a_leader_without_a_committed_entry_contradicts_the_log() {
        // The log follows node 1 in term 3, and has committed `id(3, 18)`. The helpers are
        // `leader(term, node)` and `id(term, index)`.
        let contradicts = |leader, entry| log().contradicts(leader, [entry].into_iter());

        // These entries can be in the same log as the committed one.
        assert!(
            [id(2, 17), id(3, 18), id(4, 19)]
                .into_iter()
                .all(|entry| !contradicts(leader(4, 2), entry))
        );

        // These cannot: they differ at index 18, or would make the log's terms decrease.
        assert!(
            [id(4, 12), id(4, 18), id(2, 18), id(2, 25)]
                .into_iter()
                .all(|entry| contradicts(leader(4, 2), entry))
        );
        assert!(contradicts(leader(3, 2), id(3, 18)), "the term has two leaders");
        assert!(!contradicts(leader(2, 2), id(2, 25)), "the leader is outdated");
    }

    #[test]
    fn one_of_two_processes_keeps_the_log() {
        // Describes a process of node 1 that listens on `port`, and whose log ends at `index`.
        let process = |port, index, participation| Introduction {
            log: LogExtent { last: Some(id(3, index)), ..log() },
            participation,
            ..Introduction::without_log(NodeId(1), ([10, 0, 0, 1], port).into())
        };
        let active = Participation::Active;
        let starting = Participation::Starting;

        // The longer log wins, then the process that has finished starting, then the lower port.
        for (winner, loser) in [
            (process(2, 21, starting), process(1, 20, active)),
            (process(2, 20, active), process(1, 20, starting)),
            (process(1, 20, active), process(2, 20, active)),
        ] {
            assert!(yields_to(&loser, &winner) && !yields_to(&winner, &loser));
        }

        assert!(
            !yields_to(&process(1, 20, active), &process(1, 21, active)),
            "it has reached itself"
        );
    }
}
