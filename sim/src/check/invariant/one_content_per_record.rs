//! All replicas of a chunk with the same epoch have the same content.
//!
//! The epoch numbers a chunk's placements, which are its assignments to nodes. A node keeps at most
//! one record per blob, chunk index and epoch, and refuses different bytes for it. The metadata
//! accepts only reports from the current epoch. Otherwise data from a replaced primary, an earlier
//! upload attempt or a late retry could mix, and a reader would get different bytes from different
//! nodes.
//!
//! Only intact durable records are compared, because others were never acknowledged.

use super::{Evidence, Invariant};
use dfs_core::types::checksum::Digest;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct OneContentPerRecord {
    /// The first checksum seen for each chunk and epoch. All later ones must equal it.
    contents: BTreeMap<RecordKey, Digest>,
}

impl OneContentPerRecord {
    /// Fails if `checksum` differs from the first one seen for `key`. `source` names its origin.
    fn compare(&mut self, key: RecordKey, checksum: Digest, source: &str) -> Result<(), String> {
        let first_checksum = *self.contents.entry(key).or_insert(checksum);
        if first_checksum == checksum {
            Ok(())
        } else {
            Err(format!("chunk {key} is {checksum} on {source}, and was {first_checksum} before"))
        }
    }
}

impl Invariant for OneContentPerRecord {
    const NAME: &'static str = "one-content-per-record";
    const STATEMENT: &'static str = "All stores and the metadata always agree on the content for \
                                     a blob, chunk index and epoch.";

    /// Checks the checksums of new intact records, and those in the metadata, against earlier ones.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut comparisons = 0;
        for node in evidence.view.storage.values() {
            for record in &node.new_records {
                let Some(checksum) = record.whole() else { continue };
                self.compare(record.key, checksum, &node.name)?;
                comparisons += 1;
            }
        }

        for chunk_info in evidence.view.newest_state.iter().flat_map(|state| state.chunks.values())
        {
            // After a recovery, parity has no checksum until a node finds it.
            if chunk_info.checksum == Digest::UNKNOWN {
                continue;
            }

            let key = RecordKey { chunk: chunk_info.chunk, epoch: chunk_info.epoch };
            self.compare(key, chunk_info.checksum, "the metadata nodes")?;
            comparisons += 1;
        }

        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, damaged, key, record};
    use super::*;

    #[test]
    fn a_record_has_the_same_content_on_every_disk() {
        let mut invariant = OneContentPerRecord::default();
        let mut test = TestEvidence::new();
        // The arguments of `record` are blob, chunk index, epoch and content. The damaged record is
        // not compared.
        test.set_storage(1, &[record(1, 0, 1, 7), damaged(1, 1, 1)]);
        test.set_storage(2, &[record(1, 0, 1, 7), record(1, 1, 1, 9)]);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 3);

        test.set_storage(1, &[]);
        test.set_storage(2, &[]);
        assert!(invariant.check(&test.evidence()).is_ok());

        // Only a record with another epoch may have another content, even after the first records
        // are gone.
        test.set_storage(3, &[record(1, 0, 2, 8)]);
        assert!(invariant.check(&test.evidence()).is_ok());
        test.set_storage(3, &[record(1, 0, 1, 8)]);
        assert!(invariant.check(&test.evidence()).is_err());
    }

    #[test]
    fn a_record_has_the_checksum_that_metadata_has() {
        let mut invariant = OneContentPerRecord::default();
        let mut test = TestEvidence::new();
        // Node 1 and the metadata agree that the chunk has content 7.
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1])]);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 2);

        // Now the metadata says content 8.
        test.set_chunks(&[(key(1, 0, 1), 8, &[1])]);
        assert!(invariant.check(&test.evidence()).is_err());
    }
}
