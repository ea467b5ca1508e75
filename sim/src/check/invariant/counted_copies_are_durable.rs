//! Every copy that the metadata lists is undamaged on the durable disk of its node.
//!
//! An acknowledgement guarantees W copies on stable storage (W is the write quorum), so nodes report only durable copies.
//! Reads and repair rely on that. The check does not wait for a power cut: a copy that would not survive one must not
//! be listed.
//!
//! Copies that the simulator destroyed are exempt, even if the metadata lists them again later.

use super::{Evidence, Invariant};
use dfs_engine::chunk_store::inspect::RecordKey;

#[derive(Default)]
pub(super) struct CountedCopiesAreDurable;

impl Invariant for CountedCopiesAreDurable {
    const NAME: &'static str = "counted-copies-are-durable";
    const STATEMENT: &'static str =
        "Each copy that metadata counts is a durable, whole record with the recorded checksum on that node's disk.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut facts = 0;
        for known in evidence.view.newest_state.iter().flat_map(|state| state.chunks.values()) {
            let key = RecordKey { chunk: known.chunk, epoch: known.epoch };
            for holder in known.holders.iter().filter(|holder| !evidence.truth.destroyed.contains(**holder, &key)) {
                let record = evidence.view.storage.get(holder).and_then(|node| node.records.get(&key));
                if record.and_then(|record| record.whole()) != Some(known.checksum) {
                    let found = record.map_or("nothing".to_owned(), |record| format!("{:?}", record.condition));
                    let checksum = known.checksum;
                    return Err(format!("storage node {holder} counts for chunk {key} ({checksum}) and has {found}"));
                }
                facts += 1;
            }
        }
        Ok(facts)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, damaged, digest, key, record};
    use super::*;
    use crate::cluster::inspect::WholeRecords;
    use dfs_core::id::NodeId;

    fn check(test: &TestEvidence) -> Result<u64, String> {
        CountedCopiesAreDurable.check(&test.evidence())
    }

    #[test]
    fn a_counted_copy_must_be_whole_and_have_the_recorded_checksum() {
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_storage(2, &[record(1, 0, 1, 7)]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2])]);
        assert_eq!(check(&test).unwrap(), 2);
        for wrong in [vec![], vec![damaged(1, 0, 1)], vec![record(1, 0, 1, 8)], vec![record(1, 0, 2, 7)]] {
            test.set_storage(2, &wrong);
            assert!(check(&test).is_err(), "{wrong:?}");
        }
        test.set_chunks(&[(key(1, 0, 1), 7, &[1])]);
        assert!(check(&test).is_ok(), "other copies are not needed");
    }

    #[test]
    fn only_destroyed_copies_may_be_missing() {
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_storage(2, &[]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2])]);
        let before = WholeRecords::from([(key(1, 0, 1), digest(7))]);
        test.destroyed.record(NodeId(2), &before, &WholeRecords::new());
        assert_eq!(check(&test).unwrap(), 1);
        test.set_storage(1, &[]);
        assert!(check(&test).is_err());
    }
}
