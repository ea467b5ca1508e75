//! The same Raft log gives the same state on every metadata node.
//!
//! Source: *State Machine Safety* of Ongaro and Ousterhout (USENIX ATC 2014), figure 3, and §2:
//! *each state machine processes the same sequence of commands [and] produces the same sequence of
//! outputs*. The check finds code that applies log entries differently on each node because it uses
//! a clock, a random number or the order of a hash map. It also finds incomplete snapshots, and
//! batches whose effect differs from applying their entries one by one.

use super::{Evidence, Invariant};
use dfs_core::types::checksum::Digest;
use dfs_engine::raft::inspect::LogPlace;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct StateAgreement {
    /// The state's hash after each log entry, and the name of the first node that had it.
    states: BTreeMap<LogPlace, (Digest, String)>,
}

impl Invariant for StateAgreement {
    const NAME: &'static str = "state-agreement";
    const STATEMENT: &'static str =
        "Metadata states that have applied the same entry are equal, byte for byte.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut comparisons = 0;
        for node in evidence.view.metadata.values() {
            let (Some(applied), Some(hash)) = (node.applied, node.state_hash) else { continue };

            let (first_hash, first_node) =
                self.states.entry(applied).or_insert_with(|| (hash, node.name.clone()));
            if *first_hash != hash {
                return Err(format!(
                    "the states of {} and {first_node} differ after {applied}",
                    node.name
                ));
            }
            comparisons += 1;
        }

        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, metadata};
    use super::*;

    #[test]
    fn states_that_applied_the_same_entry_are_equal() {
        let mut invariant = StateAgreement::default();
        let mut test = TestEvidence::new();
        // `with_applied` takes a term and an index, and `with_state` a number that stands for the
        // state's hash.
        test.set_metadata(1, metadata(&[]).with_applied(1, 5).with_state(1));
        test.set_metadata(2, metadata(&[]).with_applied(1, 6).with_state(2));
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 2);

        test.set_metadata(1, metadata(&[]).with_applied(1, 6).with_state(2));
        assert!(invariant.check(&test.evidence()).is_ok());

        // The invariant remembers the hash after entry 5, although every node has moved past it.
        test.set_metadata(2, metadata(&[]).with_applied(1, 5).with_state(3));
        let violation = invariant.check(&test.evidence()).unwrap_err();
        assert!(violation.contains("entry 5 of term 1"), "{violation}");
    }
}
