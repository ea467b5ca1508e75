//! A committed entry never changes, and every later leader has it.
//!
//! Source: Ongaro and Ousterhout (USENIX ATC 2014), figure 3 and §5.4: *Leader Completeness: if a
//! log entry is committed in a given term, then that entry will be present in the logs of the
//! leaders for all higher-numbered terms* and *State Machine Safety: if a server has applied a log
//! entry at a given index to its state machine, no other server will ever apply a different log
//! entry for the same index.*
//!
//! An entry is known to be committed once a metadata node has applied it. That node's log
//! identifies the applied entries, provided that it contains the last one. It may not while a
//! snapshot is replacing the log.

use super::{Evidence, Invariant};
use crate::cluster::inspect::MetadataNodeView;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::NodeId;
use dfs_engine::raft::inspect::LogPlace;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct LeaderCompleteness {
    /// Committed log entries by index.
    committed: BTreeMap<u64, CommittedEntry>,
    /// For each node, the index of the last log entry that was compared with `committed`.
    compared: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug)]
struct CommittedEntry {
    term: u64,
    /// The entry's hash. `None` until the entry is seen in a log.
    hash: Option<Digest>,
    /// An upper bound for the term in which the entry was committed.
    ///
    /// It is the highest term on any metadata node when the entry was first seen.
    committed_by: u64,
}

impl LeaderCompleteness {
    /// Records an entry that a node applied. Fails if another was committed at its index.
    ///
    /// `place` is the entry's term and index. `hash` is `None` if the entry was not read from a
    /// log. `highest_term` is the highest term on any node.
    fn add(
        &mut self,
        place: LogPlace,
        hash: Option<Digest>,
        highest_term: u64,
        node_name: &str,
    ) -> Result<(), String> {
        let new_entry = CommittedEntry { term: place.term, hash, committed_by: highest_term };
        let entry = self.committed.entry(place.index).or_insert(new_entry);

        let hash_differs = entry.hash.is_some() && hash.is_some() && entry.hash != hash;
        if entry.term != place.term || hash_differs {
            return Err(format!(
                "{node_name} has applied {place}; one of term {} was applied there before",
                entry.term
            ));
        }

        entry.hash = entry.hash.or(hash);
        Ok(())
    }

    /// Records the entries that a node has applied since the last check as committed.
    ///
    /// `highest_term` is the highest term on any node. Returns the number of comparisons.
    fn add_applied(
        &mut self,
        node: NodeId,
        view: &MetadataNodeView,
        highest_term: u64,
    ) -> Result<u64, String> {
        let Some(applied) = view.applied else { return Ok(0) };
        self.add(applied, None, highest_term, &view.name)?;

        // Ignore the log while a snapshot is replacing it.
        if view.entry(applied.index).is_none_or(|entry| entry.place != applied) {
            return Ok(1);
        }

        // Continue after the last compared entry, unless the whole log was read anew.
        let log_was_read_again = view.first_new == 0;
        let last_compared_index =
            if log_was_read_again { 0 } else { self.compared.get(&node).copied().unwrap_or(0) };
        let start = view.entries.partition_point(|entry| entry.place.index <= last_compared_index);

        let mut comparisons = 1;
        for entry in
            view.entries[start..].iter().take_while(|entry| entry.place.index <= applied.index)
        {
            self.add(entry.place, Some(entry.hash), highest_term, &view.name)?;
            comparisons += 1;
        }

        self.compared.insert(node, applied.index);
        Ok(comparisons)
    }

    /// Checks that a leader's log has every entry that was committed before `term`.
    ///
    /// Returns the number of compared entries.
    fn check_leader(&self, view: &MetadataNodeView, term: u64) -> Result<u64, String> {
        let purged_index = view.purged.map_or(0, |place| place.index);
        let mut comparisons = 0;
        let unpurged_entries = self.committed.range(purged_index + 1..);

        for (index, committed) in unpurged_entries.filter(|(_, entry)| entry.committed_by < term) {
            let is_in_log = view.entry(*index).is_some_and(|entry| {
                entry.place.term == committed.term
                    && committed.hash.is_none_or(|hash| hash == entry.hash)
            });
            if !is_in_log {
                let name = &view.name;
                let old_term = committed.term;
                return Err(format!(
                    "{name} leads term {term} without the committed entry {index} of term \
                     {old_term}"
                ));
            }
            comparisons += 1;
        }

        Ok(comparisons)
    }
}

impl Invariant for LeaderCompleteness {
    const NAME: &'static str = "leader-completeness";
    const STATEMENT: &'static str = "A committed entry of the metadata log never changes, and \
                                     every later leader has it in its log.";

    /// Records the newly committed entries, and checks that later leaders have all of them.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let metadata = &evidence.view.metadata;
        let highest_term =
            metadata.values().filter_map(|view| Some(view.vote?.term)).max().unwrap_or(0);

        let mut comparisons = 0;
        for (node, view) in metadata {
            comparisons += self.add_applied(*node, view, highest_term)?;
        }

        for (node, view) in metadata {
            if view.was_elected(*node) {
                comparisons += self.check_leader(view, view.vote.map_or(0, |vote| vote.term))?;
            }
        }

        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, metadata, vote};
    use super::*;

    #[test]
    fn every_node_applies_the_same_entries() {
        let mut invariant = LeaderCompleteness::default();
        let mut test = TestEvidence::new();
        // All pairs are `(term, index)`. The logs differ at index 2, which only node 1 has applied.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2)]).with_applied(1, 2));
        test.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_applied(1, 1));
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 5);

        // An uncommitted entry may be in a log, but must not be applied.
        let mut violation = test.clone();
        violation.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_applied(2, 2));
        assert!(invariant.check(&violation.evidence()).is_err());

        // Node 2 applies an entry with the right term and index, but a different hash.
        let mut violation = test.clone();
        violation.set_metadata(2, metadata(&[(1, 1), (1, 2)]).with_hash(2, 99).with_applied(1, 2));
        assert!(invariant.check(&violation.evidence()).is_err());

        // After a power cut, a node may have applied fewer entries than before.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2)]).with_applied(1, 1));
        assert!(invariant.check(&test.evidence()).is_ok());
    }

    #[test]
    fn a_log_that_a_snapshot_replaces_is_ignored() {
        let mut invariant = LeaderCompleteness::default();
        let mut test = TestEvidence::new();
        // All pairs are `(term, index)`. Both nodes have applied entry 3, but node 2's log is
        // stale.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2), (1, 3)]).with_applied(1, 3));
        test.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_applied(1, 3));
        assert!(
            invariant.check(&test.evidence()).is_ok(),
            "a snapshot was installed, and the log is not replaced yet"
        );

        // The log is still ignored, because its entry 3 is not the one that was applied.
        test.set_metadata(2, metadata(&[(1, 1), (2, 2), (2, 3)]).with_applied(1, 3));
        assert!(invariant.check(&test.evidence()).is_ok());

        // Node 2 has applied an entry 3 of term 2, which contradicts node 1.
        test.set_metadata(2, metadata(&[]).with_applied(2, 3));
        assert!(
            invariant.check(&test.evidence()).is_err(),
            "the last applied entry is compared even without a log"
        );
    }

    #[test]
    fn a_later_leader_has_all_committed_entries() {
        let mut invariant = LeaderCompleteness::default();
        let mut test = TestEvidence::new();
        // Node 1 leads term 1 and commits entry 2. Log entries are `(term, index)`, and votes are
        // `(term, candidate, won)`.
        test.set_metadata(
            1,
            metadata(&[(1, 1), (1, 2)]).with_applied(1, 2).with_vote(vote(1, 1, true)),
        );
        test.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(1, 1, true)));
        assert!(invariant.check(&test.evidence()).is_ok());

        // Node 2 wins term 2 with a different entry 2.
        let mut violation = test.clone();
        violation.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_vote(vote(2, 2, true)));
        assert!(invariant.check(&violation.evidence()).is_err());

        // Node 2 wins term 2 without entry 2.
        let mut violation = test.clone();
        violation.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(2, 2, true)));
        assert!(invariant.check(&violation.evidence()).is_err());

        // A candidate that has not won may lack the entry.
        let mut candidate = test.clone();
        candidate.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(2, 2, false)));
        assert!(invariant.check(&candidate.evidence()).is_ok());

        // The entries may be part of a snapshot instead of the log.
        test.set_metadata(2, metadata(&[(2, 3)]).with_purged(1, 2).with_vote(vote(2, 2, true)));
        assert!(invariant.check(&test.evidence()).is_ok());
    }

    /// A deposed leader may lack the entries that were committed in later terms.
    #[test]
    fn a_leader_of_an_earlier_term_may_lack_them() {
        let mut invariant = LeaderCompleteness::default();
        let mut test = TestEvidence::new();
        // Node 1 leads term 2 and commits entry 2, while node 2 still believes that it leads
        // term 1.
        test.set_metadata(
            1,
            metadata(&[(1, 1), (2, 2)]).with_applied(2, 2).with_vote(vote(2, 1, true)),
        );
        test.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(1, 2, true)));
        assert!(invariant.check(&test.evidence()).is_ok());
    }
}
