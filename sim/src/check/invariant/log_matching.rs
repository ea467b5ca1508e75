//! If two Raft logs have one entry in common, all earlier entries are equal too.
//!
//! Source: Ongaro and Ousterhout (USENIX ATC 2014), figure 3 and §5.3: *Log Matching: if two logs
//! contain an entry with the same index and term, then the logs are identical in all entries up
//! through the given index.* As in the paper, this is checked by induction: each time an entry is
//! found in any log, it must have the same hash and the same preceding entry. That also rules out
//! gaps.

use super::{Evidence, Invariant};
use crate::cluster::inspect::MetadataNodeView;
use dfs_core::types::checksum::Digest;
use dfs_engine::raft::inspect::{LogPlace, StoredEntry};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct LogMatching {
    entries: BTreeMap<LogPlace, SeenEntry>,
}

#[derive(Clone, Copy, Debug)]
struct SeenEntry {
    hash: Digest,
    /// The preceding log entry. `None` until it is seen in a log.
    predecessor: Option<LogPlace>,
}

impl LogMatching {
    /// Records an entry of a node's log, and compares it with earlier sightings of the entry.
    ///
    /// `predecessor` is the term and index of the entry before it, if known.
    fn add(
        &mut self,
        node: &MetadataNodeView,
        predecessor: Option<LogPlace>,
        entry: &StoredEntry,
    ) -> Result<(), String> {
        let name = &node.name;
        let place = entry.place;

        if let Some(predecessor) = predecessor
            && (predecessor.index + 1 != place.index || predecessor.term > place.term)
        {
            return Err(format!("in {name}'s log, {place} follows {predecessor}"));
        }

        let known_entry =
            self.entries.entry(place).or_insert(SeenEntry { hash: entry.hash, predecessor });
        if known_entry.hash != entry.hash {
            return Err(format!("{name} has a different {place} than was seen before"));
        }
        if let (Some(expected), Some(actual)) = (known_entry.predecessor, predecessor)
            && expected != actual
        {
            return Err(format!(
                "in {name}'s log, {place} follows {actual}, but it was seen after {expected}"
            ));
        }

        known_entry.predecessor = known_entry.predecessor.or(predecessor);
        Ok(())
    }
}

impl Invariant for LogMatching {
    const NAME: &'static str = "log-matching";
    const STATEMENT: &'static str = "Metadata logs that have the same entry at one index and term \
                                     are equal in everything before it.";

    /// Checks that each new log entry has the same hash and predecessor wherever it appears.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut comparisons = 0;
        for node in evidence.view.metadata.values() {
            for (position, entry) in node.entries.iter().enumerate().skip(node.first_new) {
                let predecessor = match position.checked_sub(1) {
                    Some(previous) => node.entries.get(previous).map(|entry| entry.place),
                    // While a snapshot is being installed there may be a gap between the purged
                    // entries and the log.
                    None => node.purged.filter(|purged| purged.index + 1 == entry.place.index),
                };

                self.add(node, predecessor, entry)?;
                comparisons += 1;
            }
        }

        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, metadata};
    use super::*;

    fn check(test: &TestEvidence) -> Result<u64, String> {
        LogMatching::default().check(&test.evidence())
    }

    #[test]
    fn logs_may_differ_after_their_common_entries() {
        let mut test = TestEvidence::new();
        // Entries are `(term, index)`. The check returns how many it compared.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2), (2, 3)]));
        test.set_metadata(2, metadata(&[(1, 1), (1, 2), (3, 3), (3, 4)]));
        assert_eq!(check(&test).unwrap(), 7);

        // A log without common entries may be completely different.
        test.set_metadata(3, metadata(&[(4, 1), (5, 2)]));
        assert!(check(&test).is_ok());
    }

    #[test]
    fn a_common_entry_must_follow_the_same_entry() {
        let mut test = TestEvidence::new();
        // Entries are `(term, index)`. Both logs have entry 3 of term 3, but differ at index 2.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2), (3, 3)]));
        test.set_metadata(2, metadata(&[(1, 1), (2, 2), (3, 3)]));
        assert!(check(&test).is_err());

        // Now only the hash of entry 2 differs.
        test.set_metadata(2, metadata(&[(1, 1), (1, 2), (3, 3)]).with_hash(2, 99));
        assert!(check(&test).is_err());
    }

    #[test]
    fn the_last_purged_entry_counts_as_predecessor() {
        let mut test = TestEvidence::new();
        // All pairs are `(term, index)`. Node 2 has purged its log up to index 2.
        test.set_metadata(1, metadata(&[(1, 1), (1, 2), (3, 3)]));
        test.set_metadata(2, metadata(&[(3, 3)]).with_purged(1, 2));
        assert!(check(&test).is_ok());

        // Now node 2's last purged entry has term 2, while node 1 has term 1 at that index.
        test.set_metadata(2, metadata(&[(3, 3)]).with_purged(2, 2));
        assert!(check(&test).is_err());
    }

    #[test]
    fn a_log_has_no_gap_and_terms_never_fall() {
        let mut test = TestEvidence::new();
        // Entries are `(term, index)`. This log skips index 2.
        test.set_metadata(1, metadata(&[(1, 1), (1, 3)]));
        assert!(check(&test).is_err());

        // In this log the term falls from 2 to 1.
        test.set_metadata(1, metadata(&[(2, 1), (1, 2)]));
        assert!(check(&test).is_err());
    }
}
