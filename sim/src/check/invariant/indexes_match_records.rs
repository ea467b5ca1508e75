//! Every index and counter of the metadata state agrees with the records.
//!
//! Some tables of `core/src/meta.rs` only index or count the records of other tables. The check
//! computes each of them from the records and compares the result. If a group is missing in an
//! index, repair finds its missing replicas late. A superfluous entry costs a useless lookup each
//! time the index is searched.

use super::{Evidence, Invariant};
use crate::cluster::inspect::{FIRST_PARITY_GROUP, StateTables};
use dfs_core::erasure::CodingStage;
use dfs_core::id::GroupIndex;
use dfs_core::location::Domains;
use dfs_core::meta::inspect::{
    BlobState, EntryTarget, FREED_QUEUE, GroupRecord, RECEIPT_QUEUE, REQUEST_QUEUE, Retention,
    TrashItem,
};
use dfs_core::name::NameBytes;
use dfs_core::quorum::Topology;
use dfs_core::repair::RecordedNeed;
use dfs_core::wire::metadata::NodeMode;
use std::collections::BTreeSet;
use std::fmt::Debug;

#[derive(Default)]
pub(super) struct IndexesMatchRecords;

/// Compares a stored value with the value derived from the records.
///
/// Returns 1, the number of comparisons, if they are equal.
fn compare<T: PartialEq + Debug>(what: &str, stored: &T, derived: &T) -> Result<u64, String> {
    if stored == derived {
        return Ok(1);
    }
    Err(format!("{what}: {stored:?} is stored, and the records give {derived:?}"))
}

/// Compares a stored table with the table derived from the records.
///
/// Returns the number of entries, or an error that names the first difference.
fn compare_tables<T: Ord + Debug>(
    what: &str,
    stored: &BTreeSet<T>,
    derived: &BTreeSet<T>,
) -> Result<u64, String> {
    match (stored.difference(derived).next(), derived.difference(stored).next()) {
        (None, None) => Ok(stored.len() as u64),
        (Some(extra), _) => Err(format!("{what}: {extra:?} is stored, but is not in the records")),
        (None, Some(missing)) => {
            Err(format!("{what}: {missing:?} is in the records, but is not stored"))
        }
    }
}

/// Checks every index and counter against the records. Returns the number of comparisons.
fn check_tables(tables: &StateTables) -> Result<u64, String> {
    Ok(check_groups(tables)?
        + check_uploads(tables)?
        + check_trash(tables)?
        + check_request_order(tables)?
        + check_freed(tables)?
        + check_counters(tables)?)
}

/// Checks the file, node and receipt counters. Returns the number of comparisons.
fn check_counters(tables: &StateTables) -> Result<u64, String> {
    let counters = &tables.counters;

    let mut files = 0;
    let mut bytes = 0_u64;
    let mut removed_bytes = 0_u64;
    for version in tables.versions() {
        // Older object versions and upload parts (`is_kept`) count as live bytes, although they
        // have no name.
        if version.has_name || version.is_kept {
            bytes = bytes.wrapping_add(version.record.size);
        } else {
            removed_bytes = removed_bytes.wrapping_add(version.record.removed_bytes());
        }
        files += u64::from(version.has_name);
    }

    let mut comparisons = compare("files", &counters.files, &files)?;
    comparisons += compare("bytes of files", &counters.file_bytes, &bytes)?;
    comparisons += compare("bytes in the trash", &counters.removed_bytes, &removed_bytes)?;

    let nodes = tables.nodes.values().filter(|node| node.mode != NodeMode::Removed);
    let nodes: Vec<Domains> = nodes.map(|node| node.location.domains()).collect();
    comparisons += compare("storage nodes", &counters.storage_nodes, &(nodes.len() as u64))?;
    if counters.topology != Topology::OneDisk || nodes.len() > 1 {
        comparisons += compare("failure domains", &counters.topology, &Topology::of(&nodes))?;
    }

    let next_receipt = tables.receipts.last_key_value().map_or(0, |(number, _)| number + 1);
    comparisons += compare("next receipt", &tables.queue(RECEIPT_QUEUE).next, &next_receipt)?;
    Ok(comparisons)
}

/// Checks the indexes of open and abandoned blobs. Returns the number of comparisons.
fn check_uploads(tables: &StateTables) -> Result<u64, String> {
    // Derive the expected index entries from the blob records.
    let mut open_blobs = Vec::new();
    let mut abandoned_blobs = BTreeSet::new();
    for (number, blob) in &tables.blobs {
        match &blob.state {
            BlobState::Open(upload) => open_blobs.push((upload.nonce, *number)),
            BlobState::Abandoned => {
                abandoned_blobs.insert((*number, blob.id(*number)));
            }
            BlobState::Stored { .. } | BlobState::Freed { .. } => {}
        }
    }

    let uploads = tables.uploads.iter().map(|(nonce, upload)| (*nonce, upload.blob)).collect();
    let mut comparisons =
        compare_tables("uploads", &uploads, &open_blobs.iter().copied().collect())?;

    let names = open_blobs
        .iter()
        .map(|(nonce, number)| (NameBytes::from(&tables.uploads[nonce].name), *number))
        .collect();
    comparisons += compare_tables("uploads by name", &tables.open_uploads, &names)?;
    comparisons +=
        compare("open uploads", &tables.counters.open_uploads, &(open_blobs.len() as u64))?;

    let abandoned_index =
        tables.abandoned.iter().map(|(number, row)| (*number, row.blob)).collect();
    Ok(comparisons + compare_tables("abandoned uploads", &abandoned_index, &abandoned_blobs)?)
}

/// Checks the indexes and counters of the trash. Returns the number of comparisons.
fn check_trash(tables: &StateTables) -> Result<u64, String> {
    let counters = &tables.counters;
    let mut removed_names = Vec::new();
    let mut numbers = Vec::new();
    for (key, record) in &tables.trash {
        // Space reclamation would never find an item that is older than `first_in_trash`.
        let valid_times = counters.first_in_trash[key.retention as usize]..=counters.time;
        if !valid_times.contains(&key.at) || key.number >= counters.next_trash {
            return Err(format!(
                "the trash has {key:?}, but only {valid_times:?} and numbers below {}",
                counters.next_trash
            ));
        }

        numbers.push(key.number);
        // Items in their grace period are indexed by name, with a trailing slash for directories.
        if key.retention == Retention::Grace {
            let origin = record
                .origin
                .as_ref()
                .ok_or_else(|| format!("{key:?} has no name to be listed under"))?;
            let slash = if matches!(record.item, TrashItem::Entry(EntryTarget::Directory(_))) {
                "/"
            } else {
                ""
            };
            removed_names.push((
                NameBytes::concat(&[origin.name.as_bytes(), slash.as_bytes()]),
                key.number,
                key.at,
            ));
        }
    }

    // No two items may share a number.
    let mut comparisons =
        compare("numbers in the trash", &tables.trash.len(), &BTreeSet::from_iter(numbers).len())?;
    let name_index =
        tables.removed.iter().map(|((name, number), at)| (name, *number, *at)).collect();
    let removed_names =
        removed_names.iter().map(|(name, number, at)| (name, *number, *at)).collect();
    comparisons += compare_tables("removed names", &name_index, &removed_names)?;

    let revisions = tables.old_versions.iter().map(|(id, old)| (*id, old.version.commit)).collect();
    Ok(comparisons + compare_tables("old revisions", &tables.old_revisions, &revisions)?)
}

/// Checks the group indexes that repair uses. Returns the number of comparisons.
fn check_groups(tables: &StateTables) -> Result<u64, String> {
    // Rebuild both indexes from the records: the groups on each node, and the groups that need
    // repair.
    let mut placed_on = BTreeSet::new();
    let mut needs = BTreeSet::new();
    for ((blob, index), group) in &tables.groups {
        placed_on.extend(
            group.holders().iter().map(|holder| (holder.node, holder.generation, *blob, *index)),
        );

        // Parity needs no repair while its group is being converted to or from erasure coding.
        let stage = group.coding.map(|coding| coding.stage);
        let is_coded = stage == Some(CodingStage::Coded);
        let is_converting = stage.is_some() && !is_coded;
        if is_converting && index.0 >= FIRST_PARITY_GROUP {
            continue;
        }

        let blob_replication =
            tables.blobs.get(blob).map_or(0, |record| usize::from(record.copies()));
        // An erasure-coded chunk is stored only once.
        let replication = if is_coded { 1 } else { blob_replication };
        let chunk_needs = group
            .known()
            .slots()
            .filter_map(|slot| repair_need(group, slot, replication, is_converting));
        if let Some(need) = chunk_needs.min() {
            needs.insert((need, *blob, *index));
        }
    }

    let comparisons = compare_tables("groups of a node", &tables.placed_on, &placed_on)?;
    Ok(comparisons + compare_tables("groups that need repair", &tables.repair_needs, &needs)?)
}

/// Returns the repair work that the chunk in `slot` needs, if any.
///
/// `is_converting` is true while the group changes to or from erasure coding.
fn repair_need(
    group: &GroupRecord,
    slot: u32,
    replication: usize,
    is_converting: bool,
) -> Option<RecordedNeed> {
    let holders = || group.holders().iter().filter(move |holder| holder.held.has(slot));
    let replicas = holders().count();
    let verified_replicas = holders().filter(|holder| holder.verified.has(slot)).count();
    let is_partly_verified = verified_replicas > 0 && verified_replicas < replicas;

    if replicas < replication {
        Some(RecordedNeed::Copies)
    } else if is_converting || is_partly_verified || replicas > replication {
        Some(RecordedNeed::Checks)
    } else {
        None
    }
}

/// Checks the queue of freed blobs. Returns the number of comparisons.
///
/// No version may use these blobs, and their groups must be deleted in queue order.
fn check_freed(tables: &StateTables) -> Result<u64, String> {
    let counters = &tables.counters;
    let queue = tables.queue(FREED_QUEUE);

    for (number, row) in &tables.freed {
        let blob = row.blob.number;
        let groups =
            tables.groups.range((blob, GroupIndex(0))..=(blob, GroupIndex(u32::MAX))).count();
        // The blobs before `next_deletable` in the queue must have no groups left.
        let has_leftover_groups = groups > 0 && *number < counters.next_deletable;
        if groups != row.groups as usize || has_leftover_groups {
            return Err(format!("freed blob {number} is {row:?}, and has {groups} groups"));
        }

        // The blob's record must point back at this queue position.
        let is_freed = tables
            .blobs
            .get(&blob)
            .is_some_and(|record| record.state == BlobState::Freed { position: *number });
        if !is_freed || !(queue.first..queue.next).contains(number) {
            return Err(format!("{row:?} cannot be number {number} in the list of freed blobs"));
        }
    }

    let count = tables
        .blobs
        .values()
        .filter(|record| matches!(record.state, BlobState::Freed { .. }))
        .count();
    let bytes = tables.freed.values().map(|row| row.bytes).sum();
    let comparisons =
        tables.freed.len() as u64 + compare("freed blobs", &tables.freed.len(), &count)?;
    Ok(comparisons + compare("bytes of freed blobs", &counters.freed_bytes, &bytes)?)
}

/// Checks that the replies stored for retries are numbered consecutively, oldest first.
///
/// Returns the number of comparisons.
fn check_request_order(tables: &StateTables) -> Result<u64, String> {
    let counters = &tables.counters;
    let numbers = tables.queue(REQUEST_QUEUE).first..tables.queue(REQUEST_QUEUE).next;
    let mut comparisons =
        compare("kept replies", &(numbers.end - numbers.start), &(tables.requests.len() as u64))?;
    comparisons += compare_tables(
        "numbers of replies",
        &tables.request_order.keys().copied().collect(),
        &numbers.collect(),
    )?;

    let requests = tables.request_order.values().copied().collect();
    comparisons +=
        compare_tables("numbered replies", &requests, &tables.requests.keys().copied().collect())?;

    let times: Vec<_> =
        tables.request_order.values().map(|request| tables.requests[request].at).collect();
    comparisons +=
        compare("time of the oldest reply", &counters.oldest_request, &times.first().copied())?;

    if times.is_sorted() {
        Ok(comparisons)
    } else {
        Err("the kept replies are not in the order of their age".to_owned())
    }
}

impl Invariant for IndexesMatchRecords {
    const NAME: &'static str = "indexes-match-records";
    const STATEMENT: &'static str =
        "Every index and counter of the metadata state agrees with its records.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        evidence.view.newest_state.as_ref().map_or(Ok(0), |state| check_tables(&state.tables))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::TestEvidence;
    use super::super::tests::state::{FILE, blob};
    use super::*;
    use dfs_core::id::BlobNumber;
    use dfs_core::id::{BlobId, CommitNumber, NodeId, RequestId, UploadNonce};
    use dfs_core::meta::inspect::{FreedBlob, VersionId};
    use dfs_core::time::ClusterTime;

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
        let unused_blob = BlobId { number: BlobNumber(9), random: 0 };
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
        assert!(fails(|state| state.counters.open_uploads = 0));
        assert!(fails(|state| state.counters.storage_nodes += 1));
        assert!(fails(|state| state.queues.entry(REQUEST_QUEUE).or_default().next = 0));
        assert!(fails(|state| state.queues.entry(REQUEST_QUEUE).or_default().first = 1));
        assert!(fails(|state| state.counters.oldest_request = Some(ClusterTime(0))));
        assert!(fails(|state| state.queues.entry(RECEIPT_QUEUE).or_default().next += 1));
    }
}
