//! Every index and counter of the metadata state agrees with the records.
//!
//! Some tables of `core/src/meta.rs` only index or count the records of other tables. The check computes each of them
//! from the records and compares the result. If a group is missing in an index, repair finds its missing copies late. A
//! superfluous entry costs a useless lookup each time the index is searched.

use super::{Evidence, Invariant};
use crate::inspect::StateTables;
use dfs_core::id::{FileId, GroupIndex};
use dfs_core::location::Domains;
use dfs_core::meta::inspect::FileState;
use dfs_core::meta::inspect::{FREED_QUEUE, RECEIPT_QUEUE, REQUEST_QUEUE};
use dfs_core::repair::RecordedNeed;
use dfs_core::wire::metadata::NodeMode;
use std::collections::{BTreeMap, BTreeSet};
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
    let mut facts = check_groups(tables)?;

    let (mut nonces, mut uploads) = (BTreeMap::new(), BTreeMap::<String, Vec<FileId>>::new());
    let (mut files, mut bytes, mut removed_bytes, mut freed) = (0, 0, 0, 0);
    let (mut unused, mut removed) = (BTreeSet::new(), BTreeSet::new());
    for (file, record) in &tables.files {
        match &record.state {
            FileState::Open(open) => {
                nonces.insert(open.nonce, *file);
                uploads.entry(open.name.to_string()).or_default().insert(0, *file);
            }
            FileState::Committed(committed) => {
                files += 1;
                bytes += committed.size;
            }
            FileState::Removed(version) => {
                removed.insert((version.name.to_string(), *file));
                removed_bytes += version.size;
                unused.insert(*file);
            }
            FileState::Appended(appended) if appended.size == 0 => {
                unused.insert(*file);
            }
            FileState::Freed => freed += 1,
            FileState::Appended(_) | FileState::Abandoned | FileState::Expired(_) => {}
        }
    }
    facts += compare_tables("unused files", &tables.unused.iter().map(|(_, file)| *file).collect(), &unused)?;
    facts += compare_tables("removed files", &tables.removed, &removed)?;
    let uses = tables.extents.iter().filter_map(|((file, _), extent)| Some((extent.content?, *file)));
    facts += compare_tables("uses", &tables.uses, &uses.filter(|(content, file)| content != file).collect())?;
    facts += compare("nonces of uploads", &tables.nonces, &nonces)?;
    facts += compare("uploads by name", &tables.open_uploads, &uploads)?;
    facts += check_request_order(tables)?;
    facts += check_freed(tables)? + compare("freed files", &tables.freed.len(), &freed)?;

    let counters = &tables.counters;
    facts += compare("open uploads", &counters.open_uploads, &(nonces.len() as u64))?;
    facts += compare("files", &counters.files, &files)?;
    facts += compare("bytes of files", &counters.file_bytes, &bytes)?;
    facts += compare("bytes of removed files", &counters.removed_bytes, &removed_bytes)?;
    let nodes = tables.nodes.values().filter(|node| node.mode != NodeMode::Removed);
    let nodes: Vec<Domains> = nodes.map(|node| node.location.domains()).collect();
    facts += compare("storage nodes", &counters.storage_nodes, &(nodes.len() as u64))?;
    facts += compare("failure domains", &counters.domains, &Domains::count(&nodes))?;
    let next_receipt = tables.receipts.last_key_value().map_or(0, |(number, _)| number + 1);
    facts += compare("next receipt", &tables.queue(RECEIPT_QUEUE).next, &next_receipt)?;
    Ok(facts)
}

/// Checks the indexes that repair uses to find groups. Returns the number of compared facts.
fn check_groups(tables: &StateTables) -> Result<u64, String> {
    let (mut placed_on, mut needs) = (BTreeSet::new(), BTreeSet::new());
    for ((file, index), group) in &tables.groups {
        placed_on.extend(group.holders().iter().map(|holder| (holder.node, holder.generation, *file, *index)));
        let replication = tables.files.get(file).map_or(0, |record| usize::from(record.replication));
        let need = |slot| {
            let copies = || group.holders().iter().filter(move |holder| holder.held.has(slot));
            let checked = copies().filter(|holder| holder.verified.has(slot)).count();
            if copies().count() < replication {
                Some(RecordedNeed::Copies)
            } else {
                (checked > 0 && checked < copies().count() || copies().count() > replication)
                    .then_some(RecordedNeed::Checks)
            }
        };
        needs.extend(group.known().slots().filter_map(need).min().map(|need| (need, *file, *index)));
    }
    let facts = compare_tables("groups of a node", &tables.placed_on, &placed_on)?;
    Ok(facts + compare_tables("groups that need repair", &tables.repair_needs, &needs)?)
}

/// Checks the list of freed content: no file uses it, and its groups are deleted in the order of the list. Returns the
/// number of compared facts.
fn check_freed(tables: &StateTables) -> Result<u64, String> {
    let counters = &tables.counters;
    for (number, content) in &tables.freed {
        let file = content.blob.file;
        let groups = tables.groups.range((file, GroupIndex(0))..=(file, GroupIndex(u32::MAX))).count();
        if groups != content.groups as usize || groups > 0 && *number < counters.next_deletable {
            return Err(format!("freed content {number} is {content:?}, and has {groups} groups"));
        }
        let is_freed = tables.files.get(&file).is_some_and(|record| record.state == FileState::Freed);
        if !is_freed || !(tables.queue(FREED_QUEUE).first..tables.queue(FREED_QUEUE).next).contains(number) {
            return Err(format!("content {number} is {content:?}, and cannot be in the list of freed content"));
        }
    }
    let bytes = tables.freed.values().map(|content| content.bytes).sum();
    Ok(tables.freed.len() as u64 + compare("bytes of freed content", &counters.freed_bytes, &bytes)?)
}

/// Checks that the results of administrative requests, which the metadata keeps for retries, have consecutive numbers,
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
    use super::*;
    use dfs_core::id::{BlobId, NodeId, RequestId, UploadNonce};
    use dfs_core::meta::inspect::{FileRecord, FreedContent};
    use dfs_core::time::ClusterTime;

    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut test = TestEvidence::consistent();
        assert!(IndexesMatchRecords.check(&test.evidence()).unwrap() > 10);
        test.change_tables(change);
        IndexesMatchRecords.check(&test.evidence()).is_err()
    }

    #[test]
    fn unused_files_and_uses_of_contents_are_indexed() {
        assert!(fails(|state| state.unused.pop_first()));
        assert!(fails(|state| state.unused.insert((ClusterTime(1), FileId(1)))));
        assert!(fails(|state| state.uses.insert((FileId(1), FileId(2)))));
    }

    #[test]
    fn freed_content_has_no_file_and_is_counted() {
        let freed = |file, groups, bytes, next_freed| {
            fails(|state| {
                let blob = BlobId { file: FileId(file), random: 0 };
                state.freed.insert(0, FreedContent { blob, groups, bytes });
                let record = FileRecord { state: FileState::Freed, ..state.files[&FileId(1)].clone() };
                state.files.entry(FileId(file)).or_insert(record);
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
        let group = (NodeId(3), 0, FileId(1), GroupIndex(0));
        assert!(fails(|state| state.placed_on.insert(group)));
        assert!(fails(|state| state.placed_on.pop_first()));
        assert!(fails(|state| state.repair_needs.insert((RecordedNeed::Checks, FileId(1), GroupIndex(0)))));
        assert!(fails(|state| state.repair_needs.pop_first()));
        assert!(fails(|state| state.nonces.clear()));
        assert!(fails(|state| state.nonces.insert(UploadNonce(9), FileId(1))));
        assert!(fails(|state| state.open_uploads.clear()));
        assert!(fails(|state| state.open_uploads.insert("a".to_owned(), vec![FileId(1)])));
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
        assert!(fails(|state| state.removed.pop_first()));
    }
}
