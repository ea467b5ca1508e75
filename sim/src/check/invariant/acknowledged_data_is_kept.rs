//! Acknowledged data is not lost.
//!
//! The fault model (`docs/reference/guarantees.md`) allows any crashes, power cuts, pauses and
//! partitions. It also allows the permanent loss of W − 1 of the stores that hold a chunk, where W
//! is the write quorum. So each chunk of an acknowledged file must have at least W intact replicas
//! on all durable disks together, minus one for each store on which the simulator destroyed the
//! replica. Replicas that the metadata does not list count too, because they can be found. The
//! metadata must list the chunk and its checksum.
//!
//! During an election, the newest metadata state may not contain the latest acknowledged files yet.
//! Then only the chunks that it contains are checked.

use super::{Evidence, Invariant};
use crate::check::oracle::AcknowledgedFile;
use crate::cluster::inspect::NewestState;
use dfs_core::types::id::ChunkIndex;
use dfs_engine::chunk_store::inspect::RecordKey;
use dfs_metadata::KnownChunk;

#[derive(Default)]
pub(super) struct AcknowledgedDataIsKept;

/// Checks each chunk of an acknowledged file. Returns the number of chunks.
fn check_file(
    evidence: &Evidence<'_>,
    state: &NewestState,
    file: &AcknowledgedFile,
) -> Result<u64, String> {
    let mut comparisons = 0;
    for index in (0..file.chunks).map(ChunkIndex) {
        match file.blob.and_then(|blob| state.chunk(blob, index)) {
            // Skip erasure-coded chunks. The invariant `stripes-keep-their-margin` checks them.
            Some(chunk) if state.is_coded(chunk.chunk) => {}
            Some(chunk) => check_chunk(evidence, chunk, file.write_quorum)?,
            None if state.is_complete => {
                return Err(format!(
                    "metadata does not know chunk {index} of {} at {}",
                    file.name, state.applied
                ));
            }
            // The state may lag behind the acknowledgement, so a missing chunk is not an error yet.
            None => continue,
        }
        comparisons += 1;
    }

    Ok(comparisons)
}

/// Checks that a chunk has a write quorum of intact replicas, minus the destroyed ones.
fn check_chunk(
    evidence: &Evidence<'_>,
    chunk_info: &KnownChunk,
    write_quorum: u8,
) -> Result<(), String> {
    let key = RecordKey { chunk: chunk_info.chunk, epoch: chunk_info.epoch };
    let destroyed = evidence.truth.destroyed.count(&key);
    let replicas_min = usize::from(write_quorum).saturating_sub(destroyed);

    let records = evidence.view.storage.values().filter_map(|node| node.records.get(&key));
    let replicas = records.filter(|record| record.whole() == Some(chunk_info.checksum)).count();
    if replicas >= replicas_min {
        return Ok(());
    }

    Err(format!(
        "chunk {key} was acknowledged with {write_quorum} replicas; {destroyed} were destroyed, \
         and {replicas} are left"
    ))
}

impl Invariant for AcknowledgedDataIsKept {
    const NAME: &'static str = "acknowledged-data-is-kept";
    const STATEMENT: &'static str = "Each chunk of an acknowledged file has W durable replicas, \
                                     minus any that faults destroyed.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        evidence.truth.acknowledged.iter().map(|file| check_file(evidence, state, file)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, acknowledged, damaged, digest, key, record};
    use super::*;
    use crate::cluster::inspect::IntactRecords;
    use dfs_core::types::id::NodeId;

    fn check(test: &TestEvidence) -> Result<u64, String> {
        AcknowledgedDataIsKept.check(&test.evidence())
    }

    /// Returns evidence of an acknowledged file with two chunks and a write quorum of 2.
    ///
    /// Chunk 0 is on nodes 1 and 2, and chunk 1 on nodes 1 and 3. The arguments of `record` are
    /// blob, chunk index, epoch and content.
    fn test() -> TestEvidence {
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7), record(1, 1, 2, 8)]);
        test.set_storage(2, &[record(1, 0, 1, 7)]);
        test.set_storage(3, &[record(1, 1, 2, 8)]);

        // The metadata lists each chunk as (key, content, holders).
        test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2]), (key(1, 1, 2), 8, &[1, 3])]);
        test.acknowledged = vec![acknowledged(1, 2)];
        test
    }

    #[test]
    fn an_acknowledged_chunk_needs_a_quorum_of_durable_copies() {
        // `record` takes blob, chunk index, epoch and content. `check` returns the number of chunks
        // checked.
        //
        // The fixture has two chunks and a write quorum of 2. Chunk 1 is on nodes 1 and 3.
        let mut test = test();
        assert_eq!(check(&test).unwrap(), 2);

        // Node 3's replica is missing, is damaged, has the wrong epoch, or has the wrong content.
        for bad_records in
            [vec![], vec![damaged(1, 1, 2)], vec![record(1, 1, 1, 8)], vec![record(1, 1, 2, 9)]]
        {
            test.set_storage(3, &bad_records);
            assert!(check(&test).is_err(), "{bad_records:?}");
        }

        // Give node 2 a replica of chunk 1. It counts, although the metadata does not list it.
        test.set_storage(2, &[record(1, 0, 1, 7), record(1, 1, 2, 8)]);
        assert!(check(&test).is_ok());
    }

    #[test]
    fn only_destroyed_copies_may_be_missing() {
        // `key` takes blob, chunk index and epoch, and `record` also the content.
        //
        // The fixture has chunk 0 on nodes 1 and 2, and chunk 1 on nodes 1 and 3. A fault destroys
        // node 3's replica.
        let mut test = test();
        let before = IntactRecords::from([(key(1, 1, 2), digest(8))]);
        test.set_storage(3, &[]);
        test.destroyed.record(NodeId(3), &before, &IntactRecords::new());
        assert!(check(&test).is_ok());

        // Node 1 loses chunk 1 too, at first without a fault that explains it.
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        assert!(check(&test).is_err(), "one store was destroyed, and two replicas are gone");

        // Once a fault explains that loss too, the check accepts it.
        test.destroyed.record(NodeId(1), &before, &IntactRecords::new());
        assert!(check(&test).is_ok(), "beyond the fault model");

        // Node 2 loses chunk 0, which no fault has touched.
        test.set_storage(2, &[]);
        assert!(check(&test).is_err(), "the loss of one chunk does not excuse that of another");
    }

    #[test]
    fn a_complete_state_has_every_acknowledged_chunk() {
        // The acknowledged file has two chunks, but the metadata lists only the first.
        let mut test = test();
        let first_chunk = key(1, 0, 1);
        let content = 7;
        let holders = [1, 2];
        test.set_chunks(&[(first_chunk, content, &holders)]);
        assert!(check(&test).is_err());

        // If the state may be outdated, only the listed chunk is checked.
        test.view.newest_state.as_mut().unwrap().is_complete = false;
        assert_eq!(check(&test).unwrap(), 1);

        test.view.newest_state = None;
        assert_eq!(check(&test).unwrap(), 0);
    }
}
