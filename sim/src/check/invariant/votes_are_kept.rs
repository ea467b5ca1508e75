//! A metadata node never forgets or changes a vote, and the start of its log never moves back.
//!
//! Source: Ongaro and Ousterhout (USENIX ATC 2014), figure 2: `currentTerm` "increases
//! monotonically", `votedFor` is the "candidateId that received vote in current term", and both are
//! "persistent state …, updated on stable storage before responding". A node that forgets its vote
//! may vote again in the same term, so that two leaders are elected. Log entries that were removed
//! (purged) exist only in the metadata state and cannot come back.
//!
//! Every write to the log is synced, so its content is always durable. Within a term, a vote may
//! change only to the node that won the election. A node that lost its disk has a new log, and
//! counts as a different Raft member.

use super::{Evidence, Invariant};
use crate::cluster::inspect::MetadataNodeView;
use dfs_core::types::id::NodeId;
use dfs_engine::raft::inspect::{LogPlace, StoredVote};
use std::cmp::Ordering;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct VotesAreKept {
    /// The state of each log at the last check, by node and the log's random id.
    ///
    /// A node that lost its log gets a new id.
    logs: BTreeMap<(NodeId, u64), LogState>,
}

#[derive(Default)]
struct LogState {
    vote: Option<StoredVote>,
    /// The last entry that was removed from the start of the log.
    purged: Option<LogPlace>,
}

/// True if a node's stored vote may change from `old` to `new`.
fn can_follow(old: StoredVote, new: StoredVote) -> bool {
    match new.term.cmp(&old.term) {
        Ordering::Less => false,
        Ordering::Greater => true,
        // Within a term, a vote for the winner is final. Any other vote may change only to the
        // winner.
        Ordering::Equal if old.won => new == old,
        Ordering::Equal => new.won || new.node == old.node,
    }
}

impl VotesAreKept {
    /// Checks that a node's vote and its purged log prefix have not regressed since the last check.
    fn check_node(&mut self, node: NodeId, view: &MetadataNodeView) -> Result<(), String> {
        let new = LogState { vote: view.vote, purged: view.purged };
        let old = self.logs.insert((node, view.log), new).unwrap_or_default();
        let name = &view.name;

        if let Some(old_vote) = old.vote
            && !view.vote.is_some_and(|vote| can_follow(old_vote, vote))
        {
            return Err(format!("{name}'s vote was {old_vote:?}, and is {:?}", view.vote));
        }
        if view.purged < old.purged {
            return Err(format!(
                "{name}'s log was purged up to {:?}, and now only up to {:?}",
                old.purged, view.purged
            ));
        }

        Ok(())
    }
}

impl Invariant for VotesAreKept {
    const NAME: &'static str = "votes-are-kept";
    const STATEMENT: &'static str = "A metadata node never returns to an earlier term or vote, \
                                     and purged log entries never come back.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        for (node, view) in &evidence.view.metadata {
            self.check_node(*node, view)?;
        }
        Ok(evidence.view.metadata.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, metadata, vote};
    use super::*;

    /// Returns true if the invariant allows a node to change from `before` to `now`.
    fn holds(before: MetadataNodeView, now: MetadataNodeView) -> bool {
        let mut invariant = VotesAreKept::default();
        let mut test = TestEvidence::new();
        test.set_metadata(1, before);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 1);

        test.set_metadata(1, now);
        invariant.check(&test.evidence()).is_ok()
    }

    /// Returns true if the invariant allows a node to change its vote like this.
    fn votes(before: StoredVote, now: StoredVote) -> bool {
        holds(metadata(&[]).with_vote(before), metadata(&[]).with_vote(now))
    }

    #[test]
    fn a_vote_is_neither_forgotten_nor_changed() {
        // `votes` returns true if the first vote may change into the second. Each is
        // `(term, candidate, won)`.
        assert!(votes(vote(2, 1, false), vote(2, 1, true)));
        assert!(votes(vote(2, 1, false), vote(2, 3, true)), "the other candidate has won");
        assert!(votes(vote(2, 1, true), vote(3, 3, false)));
        assert!(!votes(vote(2, 1, false), vote(1, 1, true)), "an earlier term");
        assert!(!votes(vote(2, 1, false), vote(2, 3, false)), "a second vote in one term");
        assert!(!votes(vote(2, 1, true), vote(2, 1, false)), "it had won");
        assert!(!holds(metadata(&[]).with_vote(vote(1, 1, true)), metadata(&[])), "forgotten");
    }

    #[test]
    fn purged_entries_never_return() {
        let purged = |index| metadata(&[]).with_purged(1, index);
        // `holds` returns true if a node may change from the first state to the second.
        assert!(holds(purged(4), purged(4)));
        assert!(holds(purged(4), purged(9)));
        assert!(!holds(purged(4), purged(3)));
        assert!(!holds(purged(4), metadata(&[])));
        assert!(
            holds(purged(4), MetadataNodeView { log: 1, ..metadata(&[]) }),
            "the disk was replaced"
        );
    }
}
