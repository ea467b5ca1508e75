//! A metadata node never forgets or changes a vote, and the start of its log never moves back.
//!
//! Source: Ongaro and Ousterhout (USENIX ATC 2014), figure 2: `currentTerm` "increases monotonically", `votedFor` is
//! the "candidateId that received vote in current term", and both are "persistent state …, updated on stable storage
//! before responding". A node that forgets its vote may vote again in the same term, so that two leaders are elected.
//! Log entries that were removed (purged) exist only in the metadata state and cannot come back.
//!
//! Every write to the log is synced, so its content is always durable. Within a term, a vote may change only to the
//! node that has won the election. A node that lost its disk has a new log, which is another member of the cluster.

use super::{Evidence, Invariant};
use crate::cluster::inspect::MetadataNodeView;
use dfs_core::id::NodeId;
use dfs_engine::raft::inspect::{LogPlace, StoredVote};
use std::cmp::Ordering;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct VotesAreKept {
    /// The last Raft vote and the last purged entry of each log at the last check, by node and by the random number
    /// that identifies the log. A node that lost its log gets a new number.
    logs: BTreeMap<(NodeId, u64), (Option<StoredVote>, Option<LogPlace>)>,
}

/// True if the stored vote of a node may change from `before` to `now`.
fn can_follow(before: StoredVote, now: StoredVote) -> bool {
    match now.term.cmp(&before.term) {
        Ordering::Less => false,
        Ordering::Greater => true,
        Ordering::Equal if before.won => now == before,
        Ordering::Equal => now.won || now.node == before.node,
    }
}

impl VotesAreKept {
    fn check_node(&mut self, node: NodeId, view: &MetadataNodeView) -> Result<(), String> {
        let (vote, purged) = self.logs.insert((node, view.log), (view.vote, view.purged)).unwrap_or_default();
        if let Some(vote) = vote.filter(|before| !view.vote.is_some_and(|now| can_follow(*before, now))) {
            return Err(format!("the vote of {} was {vote:?}, and is {:?}", view.name, view.vote));
        }
        if view.purged < purged {
            let (name, now) = (&view.name, view.purged);
            return Err(format!("the log of {name} was purged up to {purged:?}, and is now purged up to {now:?}"));
        }
        Ok(())
    }
}

impl Invariant for VotesAreKept {
    const NAME: &'static str = "votes-are-kept";
    const STATEMENT: &'static str =
        "A metadata node never returns to an earlier term or vote, and purged log entries never come back.";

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

    fn holds(before: MetadataNodeView, now: MetadataNodeView) -> bool {
        let mut invariant = VotesAreKept::default();
        let mut test = TestEvidence::new();
        test.set_metadata(1, before);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 1);
        test.set_metadata(1, now);
        invariant.check(&test.evidence()).is_ok()
    }

    fn votes(before: StoredVote, now: StoredVote) -> bool {
        holds(metadata(&[]).with_vote(before), metadata(&[]).with_vote(now))
    }

    #[test]
    fn a_vote_is_neither_forgotten_nor_changed() {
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
        assert!(holds(purged(4), purged(4)));
        assert!(holds(purged(4), purged(9)));
        assert!(!holds(purged(4), purged(3)));
        assert!(!holds(purged(4), metadata(&[])));
        assert!(holds(purged(4), MetadataNodeView { log: 1, ..metadata(&[]) }), "the disk was replaced");
    }
}
