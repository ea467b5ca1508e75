//! All copies of a chunk with the same epoch have the same content.
//!
//! The epoch is the number of the placement, the choice of nodes for a chunk. A node keeps at most one record per file
//! id, chunk index and epoch, and refuses other bytes for it. The metadata accepts only reports of the current epoch.
//! Otherwise data of a replaced primary, of an earlier run of an upload and of a late retry could mix, and a reader
//! would get different bytes from different nodes.
//!
//! Only undamaged durable records are compared, because others were never acknowledged.

use super::{Evidence, Invariant};
use dfs_core::checksum::Digest;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct OneContentPerRecord {
    /// The first checksum that was found for each key (chunk and epoch). All later ones must be the same.
    contents: BTreeMap<RecordKey, Digest>,
}

impl OneContentPerRecord {
    fn compare(&mut self, key: RecordKey, checksum: Digest, who: &str) -> Result<(), String> {
        let known = *self.contents.entry(key).or_insert(checksum);
        if known == checksum {
            Ok(())
        } else {
            Err(format!("chunk {key} is {checksum} on {who}, and was {known} before"))
        }
    }
}

impl Invariant for OneContentPerRecord {
    const NAME: &'static str = "one-content-per-record";
    const STATEMENT: &'static str =
        "All stores and the metadata agree on the content for a file id, chunk index and epoch, for ever.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let mut facts = 0;
        for node in evidence.view.storage.values() {
            for record in &node.new_records {
                let Some(checksum) = record.whole() else { continue };
                self.compare(record.key, checksum, &node.name)?;
                facts += 1;
            }
        }
        for known in evidence.view.newest_state.iter().flat_map(|state| state.chunks.values()) {
            let key = RecordKey { chunk: known.chunk, epoch: known.epoch };
            self.compare(key, known.checksum, "the metadata nodes")?;
            facts += 1;
        }
        Ok(facts)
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
        test.set_storage(1, &[record(1, 0, 1, 7), damaged(1, 1, 1)]);
        test.set_storage(2, &[record(1, 0, 1, 7), record(1, 1, 1, 9)]);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 3);
        test.set_storage(1, &[]);
        test.set_storage(2, &[]);
        assert!(invariant.check(&test.evidence()).is_ok());
        // Only a record with another epoch may have another content, even after the first records are gone.
        test.set_storage(3, &[record(1, 0, 2, 8)]);
        assert!(invariant.check(&test.evidence()).is_ok());
        test.set_storage(3, &[record(1, 0, 1, 8)]);
        assert!(invariant.check(&test.evidence()).is_err());
    }

    #[test]
    fn a_record_has_the_checksum_that_metadata_has() {
        let mut invariant = OneContentPerRecord::default();
        let mut test = TestEvidence::new();
        test.set_storage(1, &[record(1, 0, 1, 7)]);
        test.set_chunks(&[(key(1, 0, 1), 7, &[1])]);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 2);
        test.set_chunks(&[(key(1, 0, 1), 8, &[1])]);
        assert!(invariant.check(&test.evidence()).is_err());
    }
}
