//! There is at most one leader per term.
//!
//! Source: Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm* (USENIX ATC
//! 2014), figure 3 and §5.2: *Election Safety: at most one leader can be elected in a given term.*
//! There are two checks. First, the votes on the disks must name only one winner of a term. Second,
//! only the leader of a term creates log entries with that term, one per index. So two different
//! entries with the same term and index prove that there were two leaders.

use super::{Evidence, Invariant};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::NodeId;
use dfs_engine::raft::inspect::LogPlace;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct ElectionSafety {
    /// The elected leader of each Raft term.
    leaders: BTreeMap<u64, NodeId>,
    /// The hash of each log entry seen so far, by term and index.
    entries: BTreeMap<LogPlace, Digest>,
}

impl Invariant for ElectionSafety {
    const NAME: &'static str = "election-safety";
    const STATEMENT: &'static str = "At most one metadata node is elected leader in a term.";

    /// Checks that each term has one election winner, and one log entry per index.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut comparisons = 0;
        for node in evidence.view.metadata.values() {
            if let Some(vote) = node.vote.filter(|vote| vote.won) {
                let leader = *self.leaders.entry(vote.term).or_insert(vote.node);
                if leader != vote.node {
                    return Err(format!(
                        "nodes {leader} and {} both lead term {}",
                        vote.node, vote.term
                    ));
                }
                comparisons += 1;
            }

            // Two different entries with the same term and index (`place`) prove that the term had
            // two leaders.
            for entry in &node.entries[node.first_new..] {
                if *self.entries.entry(entry.place).or_insert(entry.hash) != entry.hash {
                    return Err(format!(
                        "{} has a different {} than was seen before",
                        node.name, entry.place
                    ));
                }
                comparisons += 1;
            }
        }

        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, metadata, vote};
    use super::*;

    fn fails(invariant: &mut ElectionSafety, test: &TestEvidence) -> bool {
        invariant.check(&test.evidence()).is_err()
    }

    #[test]
    fn a_term_has_at_most_one_leader() {
        let mut invariant = ElectionSafety::default();
        let mut test = TestEvidence::new();
        // The arguments of `vote` are the term, the candidate, and whether it won. Both nodes agree
        // that node 1 won term 1.
        test.set_metadata(1, metadata(&[(1, 1)]).with_vote(vote(1, 1, true)));
        test.set_metadata(2, metadata(&[]).with_vote(vote(1, 1, true)));
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 3);

        test.set_metadata(2, metadata(&[]).with_vote(vote(2, 2, true)));
        // Votes of an undecided election may differ.
        test.set_metadata(1, metadata(&[]).with_vote(vote(2, 1, false)));
        assert!(!fails(&mut invariant, &test));

        // Now nodes 1 and 2 both claim to have won term 2.
        test.set_metadata(1, metadata(&[]).with_vote(vote(2, 1, true)));
        assert!(fails(&mut invariant, &test));
    }

    #[test]
    fn a_term_has_one_entry_per_index_even_over_time() {
        let mut invariant = ElectionSafety::default();
        let mut test = TestEvidence::new();
        // A log is a list of `(term, index)` pairs.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2)]));
        assert!(!fails(&mut invariant, &test));

        // A later term may replace entry 2.
        test.set_metadata(1, metadata(&[(1, 1), (2, 2)]));
        assert!(!fails(&mut invariant, &test));

        // The original entry 2 of term 1 reappears on node 2, with a different hash.
        test.set_metadata(1, metadata(&[(1, 1)]));
        test.set_metadata(2, metadata(&[(1, 1), (1, 2)]).with_hash(2, 99));
        assert!(fails(&mut invariant, &test));
    }
}
