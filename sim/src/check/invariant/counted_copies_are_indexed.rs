//! A storage node can find every replica that the metadata lists for it.
//!
//! A storage node finds chunks through an index of its segment files. Every record before the last
//! checkpoint must be in the index. The node searches the files for later records when it starts
//! (`engine/src/chunk_store/index.rs`). A record that is neither indexed nor found by that search
//! is intact but cannot be read. Users do not notice, because they read another replica.
//!
//! Indexes are only read from running nodes, and only in full inspections.

use super::{Evidence, Invariant};
use dfs_engine::chunk_store::inspect::RecordKey;

#[derive(Default)]
pub(super) struct CountedCopiesAreIndexed;

impl Invariant for CountedCopiesAreIndexed {
    const NAME: &'static str = "counted-copies-are-indexed";
    const STATEMENT: &'static str = "Each replica in the metadata is in its node's chunk index.";

    /// Checks that each listed replica is in its node's index. Skips indexes that were not read.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut comparisons = 0;
        for chunk_info in evidence.view.newest_state.iter().flat_map(|state| state.chunks.values())
        {
            let key = RecordKey { chunk: chunk_info.chunk, epoch: chunk_info.epoch };
            for holder in chunk_info
                .holders
                .iter()
                .filter(|holder| !evidence.truth.destroyed.contains(**holder, &key))
            {
                let index_keys =
                    evidence.view.storage.get(holder).and_then(|node| node.indexed.as_ref());
                let Some(index_keys) = index_keys else { continue };

                if !index_keys.contains(&key) {
                    return Err(format!(
                        "storage node {holder} is listed for chunk {key}, which is not in its \
                         index"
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
    use super::super::tests::{TestEvidence, key, record};
    use super::*;
    use dfs_core::types::id::NodeId;
    use std::collections::BTreeSet;

    #[test]
    fn a_counted_copy_must_be_in_the_index() {
        // Node 1 stores one chunk. The arguments of `key` are blob, chunk index and epoch.
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1])]);
        assert_eq!(
            CountedCopiesAreIndexed.check(&test.evidence()).unwrap(),
            0,
            "the index was not read"
        );

        // Once the index has been read and contains the chunk, the check counts one comparison.
        let node = test.view.storage.get_mut(&NodeId(1)).unwrap();
        node.indexed = Some(BTreeSet::from([key(1, 0, 1), key(2, 0, 1)]));
        assert_eq!(CountedCopiesAreIndexed.check(&test.evidence()).unwrap(), 1);

        // The index has the chunk only under another epoch.
        let node = test.view.storage.get_mut(&NodeId(1)).unwrap();
        node.indexed = Some(BTreeSet::from([key(1, 0, 2)]));
        assert!(CountedCopiesAreIndexed.check(&test.evidence()).is_err());
    }
}
