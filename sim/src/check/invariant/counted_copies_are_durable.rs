//! Every replica that the metadata lists is intact and durable on its node's disk.
//!
//! An acknowledgement guarantees W replicas on stable storage (W is the write quorum), so nodes
//! report only durable replicas. Reads and repair rely on that. The check does not wait for a power
//! cut: a replica that would not survive one must not be listed.
//!
//! Replicas that the simulator destroyed are exempt, even if the metadata lists them again later.

use super::{Evidence, Invariant};
use dfs_engine::chunk_store::inspect::RecordKey;

#[derive(Default)]
pub(super) struct CountedCopiesAreDurable;

impl Invariant for CountedCopiesAreDurable {
    const NAME: &'static str = "counted-copies-are-durable";
    const STATEMENT: &'static str = "Each replica in the metadata is on its node's disk: durable, \
                                     intact and with the recorded checksum.";

    /// Checks that each listed replica is intact on disk, unless a fault destroyed it.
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
                let record =
                    evidence.view.storage.get(holder).and_then(|node| node.records.get(&key));
                // `whole` returns the record's checksum if the record is intact.
                if record.and_then(|record| record.whole()) != Some(chunk_info.checksum) {
                    let condition = record
                        .map_or("nothing".to_owned(), |record| format!("{:?}", record.condition));
                    let checksum = chunk_info.checksum;
                    return Err(format!(
                        "node {holder} is listed for chunk {key} ({checksum}), but has {condition}"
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
    use super::super::tests::{TestEvidence, damaged, digest, key, record};
    use super::*;
    use crate::cluster::inspect::IntactRecords;
    use dfs_core::types::id::NodeId;

    fn check(test: &TestEvidence) -> Result<u64, String> {
        CountedCopiesAreDurable.check(&test.evidence())
    }

    #[test]
    fn a_counted_copy_must_be_whole_and_have_the_recorded_checksum() {
        // Nodes 1 and 2 store a chunk (blob 1, index 0, epoch 1, content 7), and the metadata lists
        // both.
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_storage(2, &[record(1, 0, 1, 7)]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2])]);
        assert_eq!(check(&test).unwrap(), 2);

        // Node 2's replica is missing, is damaged, has the wrong content, or has the wrong epoch.
        for bad_records in
            [vec![], vec![damaged(1, 0, 1)], vec![record(1, 0, 1, 8)], vec![record(1, 0, 2, 7)]]
        {
            test.set_storage(2, &bad_records);
            assert!(check(&test).is_err(), "{bad_records:?}");
        }

        // The check passes again once the metadata stops listing node 2.
        test.set_chunks(&[(key(1, 0, 1), 7, &[1])]);
        assert!(check(&test).is_ok(), "other replicas are not needed");
    }

    #[test]
    fn only_destroyed_copies_may_be_missing() {
        // The metadata lists a chunk (blob 1, index 0, epoch 1, content 7) on nodes 1 and 2, but
        // only node 1 stores it.
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_storage(2, &[]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2])]);

        // A fault explains node 2's missing replica.
        let before = IntactRecords::from([(key(1, 0, 1), digest(7))]);
        test.destroyed.record(NodeId(2), &before, &IntactRecords::new());
        assert_eq!(check(&test).unwrap(), 1);

        // No fault explains the loss on node 1.
        test.set_storage(1, &[]);
        assert!(check(&test).is_err());
    }
}
