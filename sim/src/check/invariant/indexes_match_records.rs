//! Every index and counter of the metadata state agrees with the records.
//!
//! Some tables of `core/src/meta.rs` only index or count the records of other tables. The check computes each of them
//! from the records and compares the result. If a group is missing in an index, repair finds its missing copies late. A
//! superfluous entry costs a useless lookup each time the index is searched.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::erasure::CodingStage;
use dfs_core::id::GroupIndex;
use dfs_core::location::Domains;
use dfs_core::meta::inspect::{
    BlobState, EntryTarget, FREED_QUEUE, RECEIPT_QUEUE, REQUEST_QUEUE, Retention, TrashItem,
};
use dfs_core::name::NameBytes;
use dfs_core::quorum::Topology;
use dfs_core::repair::RecordedNeed;
use dfs_core::wire::metadata::NodeMode;
use std::collections::BTreeSet;
use std::fmt::Debug;

#[derive(Default)]
pub(super) struct IndexesMatchRecords;

fn compare<T: PartialEq + Debug>(what: &str, stored: &T, derived: &T) -> Result<u64, String> {
    if stored == derived {
        return Ok(1);
    }
    Err(format!("{what}: {stored:?} is stored, and the records give {derived:?}"))
}

/// Compares a stored table with the table derived from the records. Returns the number of entries, or an error that
/// names the first entry that differs.
fn compare_tables<T: Ord + Debug>(what: &str, stored: &BTreeSet<T>, derived: &BTreeSet<T>) -> Result<u64, String> {
    match (stored.difference(derived).next(), derived.difference(stored).next()) {
        (None, None) => Ok(stored.len() as u64),
        (Some(extra), _) => Err(format!("{what}: {extra:?} is stored, but is not in the records")),
        (None, Some(missing)) => Err(format!("{what}: {missing:?} is in the records, but is not stored")),
    }
}

fn check_tables(tables: &StateTables) -> Result<u64, String> {
    let mut facts = check_groups(tables)? + check_uploads(tables)? + check_trash(tables)?;
    facts += check_request_order(tables)? + check_freed(tables)?;

    let (counters, mut files, mut bytes, mut removed_bytes) = (&tables.counters, 0, 0_u64, 0_u64);
    for version in tables.versions() {
        if version.has_name || version.is_kept {
            bytes = bytes.wrapping_add(version.record.size);
        } else {
            removed_bytes = removed_bytes.wrapping_add(version.record.removed_bytes());
        }
        files += u64::from(version.has_name);
    }
    facts += compare("files", &counters.files, &files)?;
    facts += compare("bytes of files", &counters.file_bytes, &bytes)?;
    facts += compare("bytes in the trash", &counters.removed_bytes, &removed_bytes)?;
    let nodes = tables.nodes.values().filter(|node| node.mode != NodeMode::Removed);
    let nodes: Vec<Domains> = nodes.map(|node| node.location.domains()).collect();
    facts += compare("storage nodes", &counters.storage_nodes, &(nodes.len() as u64))?;
    if counters.topology != Topology::OneDisk || nodes.len() > 1 {
        facts += compare("failure domains", &counters.topology, &Topology::of(&nodes))?;
    }
    let next_receipt = tables.receipts.last_key_value().map_or(0, |(number, _)| number + 1);
    facts += compare("next receipt", &tables.queue(RECEIPT_QUEUE).next, &next_receipt)?;
    Ok(facts)
}

/// Checks the tables that lead to open and abandoned blobs. Returns the number of compared facts.
fn check_uploads(tables: &StateTables) -> Result<u64, String> {
    let (mut open, mut abandoned) = (Vec::new(), BTreeSet::new());
    for (number, blob) in &tables.blobs {
        match &blob.state {
            BlobState::Open(upload) => open.push((upload.nonce, *number)),
            BlobState::Abandoned => drop(abandoned.insert((*number, blob.id(*number)))),
            BlobState::Stored { .. } | BlobState::Freed { .. } => {}
        }
    }
    let uploads = tables.uploads.iter().map(|(nonce, upload)| (*nonce, upload.blob)).collect();
    let mut facts = compare_tables("uploads", &uploads, &open.iter().copied().collect())?;
    let names = open.iter().map(|(nonce, number)| (NameBytes::from(&tables.uploads[nonce].name), *number)).collect();
    facts += compare_tables("uploads by name", &tables.open_uploads, &names)?;
    facts += compare("open uploads", &tables.counters.open_uploads, &(open.len() as u64))?;
    let listed = tables.abandoned.iter().map(|(number, listed)| (*number, listed.blob)).collect();
    Ok(facts + compare_tables("abandoned uploads", &listed, &abandoned)?)
}

/// Checks the indexes and counters of the trash. Returns the number of compared facts.
fn check_trash(tables: &StateTables) -> Result<u64, String> {
    let (counters, mut removed, mut numbers) = (&tables.counters, Vec::new(), Vec::new());
    for (key, record) in &tables.trash {
        // Reclaim would never find an item before the first time.
        let times = counters.first_in_trash[key.retention as usize]..=counters.time;
        if !times.contains(&key.at) || key.number >= counters.next_trash {
            return Err(format!("the trash has {key:?}, but only {times:?} and numbers below {}", counters.next_trash));
        }
        numbers.push(key.number);
        if key.retention == Retention::Grace {
            let origin = record.origin.as_ref().ok_or_else(|| format!("{key:?} has no name to be listed under"))?;
            let slash = if matches!(record.item, TrashItem::Entry(EntryTarget::Directory(_))) { "/" } else { "" };
            removed.push((NameBytes::concat(&[origin.name.as_bytes(), slash.as_bytes()]), key.number, key.at));
        }
    }
    let mut facts = compare("numbers in the trash", &tables.trash.len(), &BTreeSet::from_iter(numbers).len())?;
    let listed = tables.removed.iter().map(|((name, number), at)| (name, *number, *at)).collect();
    let removed = removed.iter().map(|(name, number, at)| (name, *number, *at)).collect();
    facts += compare_tables("removed names", &listed, &removed)?;
    let revisions = tables.old_versions.iter().map(|(id, old)| (*id, old.version.commit)).collect();
    Ok(facts + compare_tables("old revisions", &tables.old_revisions, &revisions)?)
}

/// Checks the indexes that repair uses to find groups. Returns the number of compared facts.
fn check_groups(tables: &StateTables) -> Result<u64, String> {
    let (mut placed_on, mut needs) = (BTreeSet::new(), BTreeSet::new());
    for ((blob, index), group) in &tables.groups {
        placed_on.extend(group.holders().iter().map(|holder| (holder.node, holder.generation, *blob, *index)));
        let replication = tables.blobs.get(blob).map_or(0, |record| usize::from(record.copies()));
        let stage = group.coding.map(|coding| coding.stage);
        let (replication, is_changing) =
            if stage == Some(CodingStage::Coded) { (1, false) } else { (replication, stage.is_some()) };
        if is_changing && index.0 >= 1 << 27 {
            continue;
        }
        let need = |slot| {
            let copies = || group.holders().iter().filter(move |holder| holder.held.has(slot));
            let checked = copies().filter(|holder| holder.verified.has(slot)).count();
            if copies().count() < replication {
                Some(RecordedNeed::Copies)
            } else {
                (is_changing || checked > 0 && checked < copies().count() || copies().count() > replication)
                    .then_some(RecordedNeed::Checks)
            }
        };
        needs.extend(group.known().slots().filter_map(need).min().map(|need| (need, *blob, *index)));
    }
    let facts = compare_tables("groups of a node", &tables.placed_on, &placed_on)?;
    Ok(facts + compare_tables("groups that need repair", &tables.repair_needs, &needs)?)
}

/// Checks the list of freed blobs: no version uses them, and their groups are deleted in the order of the list. Returns the
/// number of compared facts.
fn check_freed(tables: &StateTables) -> Result<u64, String> {
    let counters = &tables.counters;
    for (number, freed) in &tables.freed {
        let blob = freed.blob.number;
        let groups = tables.groups.range((blob, GroupIndex(0))..=(blob, GroupIndex(u32::MAX))).count();
        if groups != freed.groups as usize || groups > 0 && *number < counters.next_deletable {
            return Err(format!("freed blob {number} is {freed:?}, and has {groups} groups"));
        }
        let is_freed =
            tables.blobs.get(&blob).is_some_and(|record| record.state == BlobState::Freed { position: *number });
        if !is_freed || !(tables.queue(FREED_QUEUE).first..tables.queue(FREED_QUEUE).next).contains(number) {
            return Err(format!("{freed:?} cannot be number {number} in the list of freed blobs"));
        }
    }
    let count = tables.blobs.values().filter(|record| matches!(record.state, BlobState::Freed { .. })).count();
    let bytes = tables.freed.values().map(|freed| freed.bytes).sum();
    let facts = tables.freed.len() as u64 + compare("freed blobs", &tables.freed.len(), &count)?;
    Ok(facts + compare("bytes of freed blobs", &counters.freed_bytes, &bytes)?)
}

/// Checks that the results of requests, which the metadata keeps for retries, have consecutive numbers,
/// the oldest first. Returns the number of compared facts.
fn check_request_order(tables: &StateTables) -> Result<u64, String> {
    let counters = &tables.counters;
    let numbers = tables.queue(REQUEST_QUEUE).first..tables.queue(REQUEST_QUEUE).next;
    let mut facts = compare("kept replies", &(numbers.end - numbers.start), &(tables.requests.len() as u64))?;
    facts += compare_tables("numbers of replies", &tables.request_order.keys().copied().collect(), &numbers.collect())?;
    let requests = tables.request_order.values().copied().collect();
    facts += compare_tables("numbered replies", &requests, &tables.requests.keys().copied().collect())?;
    let ages: Vec<_> = tables.request_order.values().map(|request| tables.requests[request].at).collect();
    facts += compare("time of the oldest reply", &counters.oldest_request, &ages.first().copied())?;
    if ages.is_sorted() { Ok(facts) } else { Err("the kept replies are not in the order of their age".to_owned()) }
}

impl Invariant for IndexesMatchRecords {
    const NAME: &'static str = "indexes-match-records";
    const STATEMENT: &'static str = "Every index and counter of the metadata state agrees with its records.";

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

    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut test = TestEvidence::consistent();
        assert!(IndexesMatchRecords.check(&test.evidence()).unwrap() > 10);
        test.change_tables(change);
        IndexesMatchRecords.check(&test.evidence()).is_err()
    }

    #[test]
    fn the_trash_is_indexed() {
        assert!(fails(|state| state.removed.pop_first()));
        assert!(fails(|state| state.removed.insert(("e".into(), 0), ClusterTime(1))), "another time");
        assert!(fails(|state| state.removed.insert(("d/a".into(), 1), ClusterTime(1_000))), "only displaced");
        assert!(fails(|state| state.old_revisions.pop_first()));
        let current = VersionId { inode: FILE, created: CommitNumber(3) };
        assert!(fails(|state| state.old_revisions.insert((current, CommitNumber(3)))));
        assert!(fails(|state| state.counters.first_in_trash[1] = ClusterTime(1_001)));
        assert!(fails(|state| state.counters.next_trash = 1));
    }

    #[test]
    fn a_freed_blob_has_no_file_and_is_counted() {
        let freed = |number, groups, bytes, next_freed| {
            fails(|state| {
                let id = BlobId { number: BlobNumber(number), random: 0 };
                state.freed.insert(0, FreedBlob { blob: id, groups, bytes });
                state.blobs.entry(id.number).or_insert(blob(BlobState::Freed { position: 0 }));
                state.counters.freed_bytes = 7;
                state.queues.entry(FREED_QUEUE).or_default().next = next_freed;
            })
        };
        assert!(!freed(9, 0, 7, 1));
        assert!(freed(9, 0, 8, 1), "another size");
        assert!(freed(9, 0, 7, 0), "a number that was not given out");
        assert!(freed(9, 1, 7, 1), "a missing group");
        assert!(freed(1, 1, 7, 1), "a file has it");
    }

    #[test]
    fn an_index_has_neither_missing_nor_extra_entries() {
        let group = (NodeId(3), 0, BlobNumber(1), GroupIndex(0));
        assert!(fails(|state| state.placed_on.insert(group)));
        assert!(fails(|state| state.placed_on.pop_first()));
        assert!(fails(|state| state.repair_needs.insert((RecordedNeed::Checks, BlobNumber(1), GroupIndex(0)))));
        assert!(fails(|state| state.repair_needs.pop_first()));
        assert!(fails(|state| state.uploads.clear()));
        assert!(fails(|state| state.uploads.insert(UploadNonce(9), state.uploads[&UploadNonce(2)].clone())));
        assert!(fails(|state| state.blobs.insert(BlobNumber(3), blob(BlobState::Abandoned))));
        assert!(fails(|state| state.open_uploads.clear()));
        assert!(fails(|state| state.open_uploads.insert(("a".into(), BlobNumber(1)))));
        assert!(fails(|state| state.request_order.clear()));
        assert!(fails(|state| state.request_order.insert(1, RequestId(7))));
        assert!(fails(|state| state.request_order.insert(0, RequestId(7))));
    }

    #[test]
    fn counters_match_the_records() {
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
