//! Every index and counter of the metadata state agrees with the records.
//!
//! The rules are in [`indexes`], which the unit tests of `dfs-core` share.

use super::{Evidence, Invariant};
use crate::check::consistency::indexes;

#[derive(Default)]
pub(super) struct IndexesMatchRecords;

impl Invariant for IndexesMatchRecords {
    const NAME: &'static str = "indexes-match-records";
    const STATEMENT: &'static str =
        "Every index and counter of the metadata state agrees with its records.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        evidence.view.newest_state.as_ref().map_or(Ok(0), |state| indexes::check(&state.tables))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::TestEvidence;
    use super::super::tests::state::{FILE, blob};
    use super::*;
    use crate::cluster::inspect::StateTables;
    use dfs_core::types::id::{
        BlobId, BlobNumber, CommitNumber, GroupIndex, NodeId, RequestId, UploadNonce,
    };
    use dfs_core::types::time::ClusterTime;
    use dfs_metadata::inspect::{
        BlobState, FREED_QUEUE, FreedBlob, RECEIPT_QUEUE, REQUEST_QUEUE, VersionId,
    };
    use dfs_metadata::repair::RecordedNeed;

    /// Returns true if the invariant fails after this change to a consistent state.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut test = TestEvidence::consistent();
        assert!(IndexesMatchRecords.check(&test.evidence()).unwrap() > 10);

        test.change_tables(change);
        IndexesMatchRecords.check(&test.evidence()).is_err()
    }

    #[test]
    fn the_trash_is_indexed() {
        // The fixture's trash has two items from 1,000 ms: the deleted file `e` (item 0), and an
        // old version of `d/a` (item 1). Only the deleted file belongs in the name index `removed`.
        assert!(fails(|state| state.removed.pop_first()));
        assert!(
            fails(|state| state.removed.insert(("e".into(), 0), ClusterTime(1))),
            "another time"
        );
        assert!(
            fails(|state| state.removed.insert(("d/a".into(), 1), ClusterTime(1_000))),
            "only displaced"
        );

        assert!(fails(|state| state.old_revisions.pop_first()));
        let current = VersionId { inode: FILE, created: CommitNumber(3) };
        assert!(fails(|state| state.old_revisions.insert((current, CommitNumber(3)))));

        // Each item must date from `first_in_trash` or later, and have a number below `next_trash`.
        assert!(fails(|state| state.counters.first_in_trash[1] = ClusterTime(1_001)));
        assert!(fails(|state| state.counters.next_trash = 1));
    }

    #[test]
    fn a_freed_blob_has_no_file_and_is_counted() {
        // Queues `row` as the only freed blob, and returns true if the invariant then fails.
        // `queue_end` is the queue's next unused position.
        let fails_with_freed_blob = |row: FreedBlob, queue_end| {
            fails(|state| {
                state
                    .blobs
                    .entry(row.blob.number)
                    .or_insert(blob(BlobState::Freed { position: 0 }));
                state.freed.insert(0, row);
                state.counters.freed_bytes = 7;
                state.queues.entry(FREED_QUEUE).or_default().next = queue_end;
            })
        };

        // The valid row names a blob that no file uses, and agrees with the `freed_bytes` counter.
        let unused_blob = BlobId { number: BlobNumber(4), random: 0 };
        let valid_row = || FreedBlob { blob: unused_blob, groups: 0, bytes: 7 };
        let queue_end = 1;
        assert!(!fails_with_freed_blob(valid_row(), queue_end));

        assert!(
            fails_with_freed_blob(FreedBlob { bytes: 8, ..valid_row() }, queue_end),
            "another size"
        );
        assert!(
            fails_with_freed_blob(valid_row(), queue_end - 1),
            "a number that was not given out"
        );
        assert!(
            fails_with_freed_blob(FreedBlob { groups: 1, ..valid_row() }, queue_end),
            "a missing group"
        );

        let blob_in_use = BlobId { number: BlobNumber(1), random: 0 };
        let row = FreedBlob { blob: blob_in_use, groups: 1, ..valid_row() };
        assert!(fails_with_freed_blob(row, queue_end), "a file has it");
    }

    #[test]
    fn an_index_has_neither_missing_nor_extra_entries() {
        // Each change adds an index entry without a record, or removes one that a record needs.
        let group = (NodeId(3), 0, BlobNumber(1), GroupIndex(0));
        assert!(fails(|state| state.placed_on.insert(group)));
        assert!(fails(|state| state.placed_on.pop_first()));
        assert!(fails(|state| state.repair_needs.insert((
            RecordedNeed::Checks,
            BlobNumber(1),
            GroupIndex(0)
        ))));
        assert!(fails(|state| state.repair_needs.pop_first()));
        assert!(fails(|state| state.uploads.clear()));
        assert!(fails(|state| state
            .uploads
            .insert(UploadNonce(9), state.uploads[&UploadNonce(2)].clone())));
        assert!(fails(|state| state.blobs.insert(BlobNumber(3), blob(BlobState::Abandoned))));
        assert!(fails(|state| state.open_uploads.clear()));
        assert!(fails(|state| state.open_uploads.insert(("a".into(), BlobNumber(1)))));
        assert!(fails(|state| state.request_order.clear()));
        assert!(fails(|state| state.request_order.insert(1, RequestId(7))));
        assert!(fails(|state| state.request_order.insert(0, RequestId(7))));
    }

    #[test]
    fn counters_match_the_records() {
        // `fails` applies a change to a consistent state, and returns true if the invariant reports
        // it.
        assert!(fails(|state| state.counters.files += 1));
        assert!(fails(|state| state.counters.file_bytes -= 1));
        assert!(fails(|state| state.counters.removed_bytes += 1));
        assert!(fails(|state| state.counters.chunks += 1));
        assert!(fails(|state| state.counters.next_inode = FILE));
        assert!(fails(|state| state.counters.next_commit = CommitNumber(3)));
        assert!(fails(|state| state.counters.snapshot_roots += 1));
        assert!(fails(|state| state.counters.trash.reclaimable_bytes += 1));
        assert!(fails(|state| state.allotments.clear()));
        assert!(fails(|state| state.counters.open_uploads = 0));
        assert!(fails(|state| state.counters.storage_nodes += 1));
        assert!(fails(|state| state.queues.entry(REQUEST_QUEUE).or_default().next = 0));
        assert!(fails(|state| state.queues.entry(REQUEST_QUEUE).or_default().first = 1));
        assert!(fails(|state| state.counters.oldest_request = Some(ClusterTime(0))));
        assert!(fails(|state| state.queues.entry(RECEIPT_QUEUE).or_default().next += 1));
    }
}
