//! A committed entry never changes, and every later leader has it.
//!
//! Source: Ongaro and Ousterhout (USENIX ATC 2014), figure 3 and §5.4: *Leader Completeness: if a log entry is committed
//! in a given term, then that entry will be present in the logs of the leaders for all higher-numbered terms* and *State
//! Machine Safety: if a server has applied a log entry at a given index to its state machine, no other server will ever
//! apply a different log entry for the same index.*
//!
//! An entry is known to be committed once a metadata node has applied it to its state. The log of that node shows which
//! entry it was, if the log still contains the last applied entry. That is not the case while a snapshot replaces the
//! log.

use super::{Evidence, Invariant};
use crate::cluster::inspect::MetadataNodeView;
use dfs_core::checksum::Digest;
use dfs_core::id::NodeId;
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
    /// Hash of the entry. `None` until the entry was found in a log.
    hash: Option<Digest>,
    /// The highest term of all metadata nodes when the entry was first seen. The entry was committed in this term or
    /// earlier.
    committed_by: u64,
}

impl LeaderCompleteness {
    fn add(&mut self, place: LogPlace, hash: Option<Digest>, highest: u64, name: &str) -> Result<(), String> {
        let new = CommittedEntry { term: place.term, hash, committed_by: highest };
        let known = self.committed.entry(place.index).or_insert(new);
        let differs = known.hash.is_some() && hash.is_some() && known.hash != hash;
        if known.term != place.term || differs {
            return Err(format!("{name} has applied {place}; one of term {} was applied there before", known.term));
        }
        known.hash = known.hash.or(hash);
        Ok(())
    }

    /// Adds the log entries that a node has applied since the last check to `committed`. Fails if another entry was
    /// committed at the same index. `highest` is the highest term of all nodes. Returns the number of compared facts.
    fn add_applied(&mut self, node: NodeId, view: &MetadataNodeView, highest: u64) -> Result<u64, String> {
        let Some(applied) = view.applied else { return Ok(0) };
        self.add(applied, None, highest, &view.name)?;
        if view.entry(applied.index).is_none_or(|entry| entry.place != applied) {
            return Ok(1);
        }
        let log_was_read_again = view.first_new == 0;
        let from = if log_was_read_again { 0 } else { self.compared.get(&node).copied().unwrap_or(0) };
        let first = view.entries.partition_point(|entry| entry.place.index <= from);
        let mut facts = 1;
        for entry in view.entries[first..].iter().take_while(|entry| entry.place.index <= applied.index) {
            self.add(entry.place, Some(entry.hash), highest, &view.name)?;
            facts += 1;
        }
        self.compared.insert(node, applied.index);
        Ok(facts)
    }

    /// Checks that a leader's log has every entry that was committed before `term`. Returns the number of compared
    /// entries.
    fn check_leader(&self, view: &MetadataNodeView, term: u64) -> Result<u64, String> {
        let purged = view.purged.map_or(0, |purged| purged.index);
        let mut facts = 0;
        for (index, committed) in self.committed.range(purged + 1..).filter(|(_, entry)| entry.committed_by < term) {
            let found = view.entry(*index).is_some_and(|entry| {
                entry.place.term == committed.term && committed.hash.is_none_or(|hash| hash == entry.hash)
            });
            if !found {
                let (name, old_term) = (&view.name, committed.term);
                return Err(format!("{name} leads term {term} without the committed entry {index} of term {old_term}"));
            }
            facts += 1;
        }
        Ok(facts)
    }
}

impl Invariant for LeaderCompleteness {
    const NAME: &'static str = "leader-completeness";
    const STATEMENT: &'static str =
        "A committed entry of the metadata log never changes, and every later leader has it in its log.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let metadata = &evidence.view.metadata;
        let highest = metadata.values().filter_map(|view| Some(view.vote?.term)).max().unwrap_or(0);
        let mut facts = 0;
        for (node, view) in metadata {
            facts += self.add_applied(*node, view, highest)?;
        }
        for view in metadata.iter().filter(|(node, view)| view.was_elected(**node)).map(|(_, view)| view) {
            facts += self.check_leader(view, view.vote.map_or(0, |vote| vote.term))?;
        }
        Ok(facts)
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
        test.set_metadata(1, metadata(&[(1, 1), (1, 2)]).with_applied(1, 2));
        test.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_applied(1, 1));
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 5);
        // An uncommitted entry may be in a log, but must not be applied.
        let mut wrong = test.clone();
        wrong.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_applied(2, 2));
        assert!(invariant.check(&wrong.evidence()).is_err());
        let mut wrong = test.clone();
        wrong.set_metadata(2, metadata(&[(1, 1), (1, 2)]).with_hash(2, 99).with_applied(1, 2));
        assert!(invariant.check(&wrong.evidence()).is_err());
        // After a power cut, a node may have applied fewer entries than before.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2)]).with_applied(1, 1));
        assert!(invariant.check(&test.evidence()).is_ok());
    }

    #[test]
    fn a_log_that_a_snapshot_replaces_is_ignored() {
        let mut invariant = LeaderCompleteness::default();
        let mut test = TestEvidence::new();
        test.set_metadata(1, metadata(&[(1, 1), (1, 2), (1, 3)]).with_applied(1, 3));
        test.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_applied(1, 3));
        assert!(invariant.check(&test.evidence()).is_ok(), "a snapshot was installed, and the log is not replaced yet");
        test.set_metadata(2, metadata(&[(1, 1), (2, 2), (2, 3)]).with_applied(1, 3));
        assert!(invariant.check(&test.evidence()).is_ok());
        test.set_metadata(2, metadata(&[]).with_applied(2, 3));
        assert!(invariant.check(&test.evidence()).is_err(), "the last applied entry is compared even without a log");
    }

    #[test]
    fn a_later_leader_has_all_committed_entries() {
        let mut invariant = LeaderCompleteness::default();
        let mut test = TestEvidence::new();
        test.set_metadata(1, metadata(&[(1, 1), (1, 2)]).with_applied(1, 2).with_vote(vote(1, 1, true)));
        test.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(1, 1, true)));
        assert!(invariant.check(&test.evidence()).is_ok());
        let mut wrong = test.clone();
        wrong.set_metadata(2, metadata(&[(1, 1), (2, 2)]).with_vote(vote(2, 2, true)));
        assert!(invariant.check(&wrong.evidence()).is_err());
        let mut wrong = test.clone();
        wrong.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(2, 2, true)));
        assert!(invariant.check(&wrong.evidence()).is_err());
        let mut candidate = test.clone();
        candidate.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(2, 2, false)));
        assert!(invariant.check(&candidate.evidence()).is_ok());
        // The entries may be part of a snapshot instead of the log.
        test.set_metadata(2, metadata(&[(2, 3)]).with_purged(1, 2).with_vote(vote(2, 2, true)));
        assert!(invariant.check(&test.evidence()).is_ok());
    }

    #[test]
    fn a_leader_of_an_earlier_term_may_lack_them() {
        let mut invariant = LeaderCompleteness::default();
        let mut test = TestEvidence::new();
        test.set_metadata(1, metadata(&[(1, 1), (2, 2)]).with_applied(2, 2).with_vote(vote(2, 1, true)));
        test.set_metadata(2, metadata(&[(1, 1)]).with_vote(vote(1, 2, true)));
        assert!(invariant.check(&test.evidence()).is_ok());
    }
}
