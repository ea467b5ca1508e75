//! The tables of the metadata state, exactly as they are stored.
//!
//! This module derives nothing from the tables. Invariants compare the tables with each other and derive what they need
//! themselves.

use dfs_core::id::{DirectoryId, FileId, GroupIndex, NodeId, RequestId, UploadNonce};
use dfs_core::meta::inspect::{
    Counters, DirectoryRecord, EntryTarget, ExtentRecord, FileRecord, FileState, FreedContent, GroupRecord,
    QueueBounds, ReceiptRecord, RequestRecord, StateRecord, record,
};
use dfs_core::meta::{NodeRecord, Pairs, StateError};
use dfs_core::repair::RecordedNeed;
use dfs_core::time::ClusterTime;
use dfs_engine::key_value::{KeyValueView, pages};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateTables {
    pub counters: Counters,
    /// The file ids that recoveries of the metadata have skipped.
    pub skipped: Vec<Range<FileId>>,
    /// The setting of this name, if the cluster is initialised.
    pub write_domains_max: Option<u64>,
    /// File ids by parent directory and name.
    pub file_entries: BTreeMap<(DirectoryId, String), FileId>,
    /// Directory ids by parent directory and name.
    pub directory_entries: BTreeMap<(DirectoryId, String), DirectoryId>,
    pub directories: BTreeMap<DirectoryId, DirectoryRecord>,
    /// The records of all versions of files, by file id.
    pub files: BTreeMap<FileId, FileRecord>,
    pub groups: BTreeMap<(FileId, GroupIndex), GroupRecord>,
    /// File ids of unfinished uploads, by the random number (nonce) that identifies the upload.
    pub nonces: BTreeMap<UploadNonce, FileId>,
    /// File ids of unfinished uploads by file name, the newest first.
    pub open_uploads: BTreeMap<String, Vec<FileId>>,
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Replies that the metadata service keeps, to return them again if a request is repeated.
    pub requests: BTreeMap<RequestId, RequestRecord>,
    /// The requests whose replies are kept, by their numbers in the order of execution.
    pub request_order: BTreeMap<u64, RequestId>,
    /// For each node and generation of its data directory, the groups of which it has copies. A group consists of
    /// consecutive chunks of a file.
    pub placed_on: BTreeSet<(NodeId, u32, FileId, GroupIndex)>,
    /// The groups that need repair according to their records.
    pub repair_needs: BTreeSet<(RecordedNeed, FileId, GroupIndex)>,
    /// The extents of files by file version and offset.
    pub extents: BTreeMap<(FileId, u64), ExtentRecord>,
    /// Pairs of a file version and another one that has extents of its content.
    pub uses: BTreeSet<(FileId, FileId)>,
    /// File versions without a name, and since when they have had none.
    pub unused: BTreeSet<(ClusterTime, FileId)>,
    /// File versions that have lost their names, with these names.
    pub removed: BTreeSet<(String, FileId)>,
    /// Uploaded bytes that no file uses any more, by their number in the list.
    pub freed: BTreeMap<u64, FreedContent>,
    /// Receipts by number. A receipt reports that repair has made a copy of a chunk.
    pub receipts: BTreeMap<u64, ReceiptRecord>,
    /// The bounds of each queue, by the number of its table.
    pub queues: BTreeMap<u32, QueueBounds>,
}

/// Reads the tables of a metadata state repeatedly. It decodes only what has changed.
#[derive(Debug, Default)]
pub(super) struct TableReader {
    pairs: Pairs,
    tables: Arc<StateTables>,
}

impl TableReader {
    /// Decodes the key-value pairs that have changed. This is fast only if the result of the previous call was dropped.
    pub fn read(&mut self, store: &dyn KeyValueView) -> Result<Arc<StateTables>, StateError> {
        let tables = Arc::make_mut(&mut self.tables);
        let mut old_pairs = std::mem::take(&mut self.pairs).into_iter().peekable();
        for page in pages(store, Bound::Unbounded, Bound::Unbounded) {
            for pair in page? {
                while let Some((key, value)) = old_pairs.next_if(|old| old.0 < pair.0) {
                    tables.set(&key, &value, false)?;
                }
                if old_pairs.next_if(|old| old.0 == pair.0).is_none_or(|old| old.1 != pair.1) {
                    tables.set(&pair.0, &pair.1, true)?;
                }
                self.pairs.push(pair);
            }
        }
        for (key, value) in old_pairs {
            tables.set(&key, &value, false)?;
        }
        Ok(self.tables.clone())
    }
}

impl StateTables {
    /// Returns the bounds of a queue.
    pub fn queue(&self, queue: u32) -> QueueBounds {
        self.queues.get(&queue).copied().unwrap_or_default()
    }

    /// True if the chunks of this file may belong to a file that a recovery of the metadata has lost.
    pub fn is_quarantined(&self, file: FileId) -> bool {
        match self.files.get(&file) {
            Some(record) => record.state == FileState::Abandoned,
            None => self.skipped.iter().any(|skipped| skipped.contains(&file)),
        }
    }

    /// Adds the record of a key-value pair to its table, or removes the record if `exists` is false.
    fn set(&mut self, key: &[u8], value: &[u8], exists: bool) -> Result<(), StateError> {
        match record(key, value)? {
            Some(StateRecord::Cluster((), cluster)) => {
                self.write_domains_max = exists.then_some(cluster.settings.write_domains_max);
                self.skipped = if exists { cluster.skipped } else { Vec::new() };
            }
            Some(StateRecord::Counters((), counters)) => {
                self.counters = if exists { counters } else { Counters::default() };
            }
            Some(StateRecord::Entry((parent, name), EntryTarget::File(file))) => {
                set_row(&mut self.file_entries, (parent, name), file, exists);
            }
            Some(StateRecord::Entry((parent, name), EntryTarget::Directory(directory))) => {
                // A name without its slash stays wrong, so that the invariants notice it.
                let name = name.strip_suffix('/').map_or_else(|| format!("{name}/"), str::to_owned);
                set_row(&mut self.directory_entries, (parent, name), directory, exists);
            }
            Some(StateRecord::Directory(directory, record)) => {
                set_row(&mut self.directories, directory, record, exists);
            }
            Some(StateRecord::File(file, record)) => set_row(&mut self.files, file, record, exists),
            Some(StateRecord::Group((file, group), record)) => {
                set_row(&mut self.groups, (file, group), record, exists);
            }
            Some(StateRecord::Nonce(nonce, file)) => set_row(&mut self.nonces, nonce, file, exists),
            Some(StateRecord::OpenUploads(name, files)) => set_row(&mut self.open_uploads, name, files, exists),
            Some(StateRecord::Node(id, node)) => set_row(&mut self.nodes, id, node, exists),
            Some(StateRecord::Request(request, record)) => set_row(&mut self.requests, request, record, exists),
            Some(StateRecord::RequestOrder(number, request)) => {
                set_row(&mut self.request_order, number, request, exists);
            }
            Some(StateRecord::PlacedOn((node, generation, (file, group)), ())) => {
                set_key(&mut self.placed_on, (node, generation, file, group), exists);
            }
            Some(StateRecord::RepairNeed((need, (file, group)), ())) => {
                set_key(&mut self.repair_needs, (need, file, group), exists);
            }
            Some(StateRecord::Extent((file, number), extent)) => {
                set_row(&mut self.extents, (file, number.into()), extent, exists);
            }
            Some(StateRecord::Use((content, Reverse(file)), ())) => set_key(&mut self.uses, (content, file), exists),
            Some(StateRecord::Unused((since, file), ())) => set_key(&mut self.unused, (since, file), exists),
            Some(StateRecord::Removed((name, .., Reverse(file)), ())) => {
                set_key(&mut self.removed, (name, file), exists)
            }
            Some(StateRecord::Freed(number, content)) => set_row(&mut self.freed, number, content, exists),
            Some(StateRecord::Receipt(number, receipt)) => set_row(&mut self.receipts, number, receipt, exists),
            Some(StateRecord::QueueBounds(queue, bounds)) => set_row(&mut self.queues, queue, bounds, exists),
            _ => {}
        }
        Ok(())
    }
}

fn set_row<K: Ord, V>(table: &mut BTreeMap<K, V>, key: K, value: V, exists: bool) {
    if exists {
        table.insert(key, value);
    } else {
        table.remove(&key);
    }
}

fn set_key<K: Ord>(table: &mut BTreeSet<K>, key: K, exists: bool) {
    if exists {
        table.insert(key);
    } else {
        table.remove(&key);
    }
}
