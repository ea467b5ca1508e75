//! Every copy that the metadata lists can be found by its node.
//!
//! A storage node finds chunks through an index of its segment files. Every record before the last checkpoint must be
//! in the index. The node searches the files for later records when it starts
//! (`engine/src/chunk_store/index.rs`). A record that is neither indexed nor found by that search is undamaged
//! but cannot be read. Users do not notice, because they read another copy.
//!
//! Indexes are only read from running nodes, and only in full inspections.

use super::{Evidence, Invariant};
use dfs_engine::chunk_store::inspect::RecordKey;

#[derive(Default)]
pub(super) struct CountedCopiesAreIndexed;

impl Invariant for CountedCopiesAreIndexed {
    const NAME: &'static str = "counted-copies-are-indexed";
    const STATEMENT: &'static str = "Each copy that metadata counts is in the index of that node's chunk store.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut facts = 0;
        for known in evidence.view.newest_state.iter().flat_map(|state| state.chunks.values()) {
            let key = RecordKey { chunk: known.chunk, epoch: known.epoch };
            for holder in known.holders.iter().filter(|holder| !evidence.truth.destroyed.contains(**holder, &key)) {
                let indexed = evidence.view.storage.get(holder).and_then(|node| node.indexed.as_ref());
                let Some(indexed) = indexed else { continue };
                if !indexed.contains(&key) {
                    return Err(format!("storage node {holder} counts for chunk {key}, which its index does not have"));
                }
                facts += 1;
            }
        }
        Ok(facts)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, key, record};
    use super::*;
    use dfs_core::id::NodeId;
    use std::collections::BTreeSet;

    #[test]
    fn a_counted_copy_must_be_in_the_index() {
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1])]);
        assert_eq!(CountedCopiesAreIndexed.check(&test.evidence()).unwrap(), 0, "the index was not read");
        let node = test.view.storage.get_mut(&NodeId(1)).unwrap();
        node.indexed = Some(BTreeSet::from([key(1, 0, 1), key(2, 0, 1)]));
        assert_eq!(CountedCopiesAreIndexed.check(&test.evidence()).unwrap(), 1);
        let node = test.view.storage.get_mut(&NodeId(1)).unwrap();
        node.indexed = Some(BTreeSet::from([key(1, 0, 2)]));
        assert!(CountedCopiesAreIndexed.check(&test.evidence()).is_err());
    }
}
