//! The rows of one simulated key-value store.
//!
//! The table keeps the durable rows, and every row version that an open snapshot can still read.

use dfs_engine::key_value::{Batch, Change, KeyValueError, Pairs, is_empty_range};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::Arc;

type Key = Arc<[u8]>;
type Value = Arc<[u8]>;

/// One version of a row: its value, or `None` if the row was deleted.
struct Version {
    /// Number of the batch that wrote this version.
    since: u64,
    value: Option<Value>,
}

#[derive(Default)]
pub(super) struct VersionedTable {
    failed: bool,
    /// Number of batches that were committed so far.
    version: u64,
    /// Each row's versions, oldest first.
    rows: BTreeMap<Key, Vec<Version>>,
    /// Number of open snapshots for each version.
    snapshots: BTreeMap<u64, usize>,
    /// Keys of rows with old versions that only snapshots need.
    versioned: BTreeSet<Key>,
    /// The deleted keys. A scan of an LSM tree steps over them until a compaction drops them.
    tombstones: BTreeSet<Key>,
    /// The rows that survive any power cut.
    durable: BTreeMap<Key, Value>,
    /// The committed batches that are not durable yet, oldest first.
    pending: Vec<Vec<(Key, Option<Value>)>>,
}

impl VersionedTable {
    /// Returns the table, or an error if the store has failed.
    pub fn alive(&mut self) -> Result<&mut VersionedTable, KeyValueError> {
        if self.failed {
            Err(io::Error::other("the simulated store has failed").into())
        } else {
            Ok(self)
        }
    }

    pub fn fail(&mut self) {
        self.failed = true;
    }

    pub fn pending_batches(&self) -> usize {
        self.pending.len()
    }

    #[cfg(test)]
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    pub fn commit(&mut self, batch: Batch) {
        let changes = batch.changes.into_iter().map(|change| match change {
            Change::Put(key, value) => (Key::from(key), Some(Value::from(value))),
            Change::Delete(key) => (Key::from(key), None),
        });
        self.append(changes.collect());
    }

    /// Applies a batch of changes as the next version. A `None` value deletes its row.
    fn append(&mut self, changes: Vec<(Key, Option<Value>)>) {
        self.version += 1;
        for (key, value) in &changes {
            let version = Version { since: self.version, value: value.clone() };
            self.rows.entry(key.clone()).or_default().push(version);
            self.prune(key);

            match value {
                Some(_) => self.tombstones.remove(key),
                None => self.tombstones.insert(key.clone()),
            };
        }

        self.pending.push(changes);
    }

    /// Makes all pending batches durable.
    pub fn persist(&mut self) {
        for (key, value) in self.pending.drain(..).flatten() {
            match value {
                Some(value) => self.durable.insert(key, value),
                None => self.durable.remove(&key),
            };
        }
    }

    /// Pins the current version until [`Self::release_snapshot`], and returns its number.
    pub fn take_snapshot(&mut self) -> u64 {
        *self.snapshots.entry(self.version).or_default() += 1;
        self.version
    }

    /// Unpins a version. Once no snapshot is left, drops the old row versions.
    pub fn release_snapshot(&mut self, version: u64) {
        if let Some(count) = self.snapshots.get_mut(&version) {
            *count -= 1;
            if *count == 0 {
                self.snapshots.remove(&version);
            }
        }

        if self.snapshots.is_empty() {
            for key in std::mem::take(&mut self.versioned) {
                self.prune(&key);
            }
        }
    }

    /// Drops the old versions of a row that no open snapshot can read.
    fn prune(&mut self, key: &Key) {
        let oldest_readable =
            self.snapshots.first_key_value().map_or(self.version, |(version, _)| *version);
        let Some(row) = self.rows.get_mut(key) else { return };

        // Keep the version that the oldest snapshot sees, and all later ones.
        let first_needed =
            row.iter().rposition(|version| version.since <= oldest_readable).unwrap_or(0);
        row.drain(..first_needed);

        match row.as_slice() {
            // Every reader sees the row as deleted.
            [version] if version.value.is_none() && version.since <= oldest_readable => {
                self.rows.remove(key);
            }
            [_] => {}
            // Prune the row again when the last snapshot is released.
            _ => {
                self.versioned.insert(key.clone());
            }
        }
    }

    /// Returns a row's value as of `version`, or its latest value if that is `None`.
    pub fn get(&self, version: Option<u64>, key: &[u8]) -> Option<Vec<u8>> {
        visible(self.rows.get(key)?, version).map(|value| value.to_vec())
    }

    pub fn scan(
        &self,
        version: Option<u64>,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Pairs {
        self.visible_rows(version, start, end).take(limit).collect()
    }

    /// Returns the cost of a scan that returned `rows`: these, and the tombstones that it passed.
    pub fn scanned_rows(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        rows: &Pairs,
    ) -> usize {
        // A scan that reaches its limit stops at its last row.
        let last_row = rows.last().filter(|_| rows.len() == limit);
        let end = last_row.map_or(end, |(key, _)| Bound::Included(key.as_slice()));
        if limit == 0 || is_empty_range(start, end) {
            return 0;
        }

        rows.len() + self.tombstones.range::<[u8], _>((start, end)).count()
    }

    pub fn last(
        &self,
        version: Option<u64>,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> Option<(Vec<u8>, Vec<u8>)> {
        self.visible_rows(version, start, end).next_back()
    }

    /// Returns the rows in a key range as of `version`, or the latest rows if that is `None`.
    fn visible_rows(
        &self,
        version: Option<u64>,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (Vec<u8>, Vec<u8>)> {
        // BTreeMap panics on a range that ends before it starts; here such a range is empty.
        let range = if is_empty_range(start, end) {
            None
        } else {
            Some(self.rows.range::<[u8], _>((start, end)))
        };
        range.into_iter().flatten().filter_map(move |(key, row)| {
            visible(row, version).map(|value| (key.to_vec(), value.to_vec()))
        })
    }

    /// Marks this table as failed, and returns the table that survives the crash.
    ///
    /// The survivor has the durable rows and the first `kept_batches` pending batches.
    pub fn crash(&mut self, kept_batches: usize) -> VersionedTable {
        self.failed = true;

        let mut survivor = VersionedTable::of_rows(std::mem::take(&mut self.durable));
        for changes in self.pending.drain(..).take(kept_batches) {
            survivor.append(changes);
        }
        survivor
    }

    /// Returns a new table with only the durable rows.
    pub fn durable_copy(&self) -> VersionedTable {
        VersionedTable::of_rows(self.durable.clone())
    }

    /// Creates a table in which these rows are both current and durable.
    fn of_rows(durable: BTreeMap<Key, Value>) -> VersionedTable {
        let row = |(key, value): (&Key, &Value)| {
            (key.clone(), vec![Version { since: 0, value: Some(value.clone()) }])
        };
        VersionedTable {
            rows: durable.iter().map(row).collect(),
            durable,
            ..VersionedTable::default()
        }
    }
}

/// Returns a row's value at the version `snapshot`, or its latest value if that is `None`.
fn visible(row: &[Version], snapshot: Option<u64>) -> Option<&Value> {
    row.iter()
        .rev()
        .find(|version| snapshot.is_none_or(|snapshot| version.since <= snapshot))?
        .value
        .as_ref()
}
