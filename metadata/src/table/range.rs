//! Reads consecutive rows of a table: one page, or in batches.

use super::error::StateError;
use super::view::{Pairs, StateReader};
use super::{Key, Record, Table};
use std::ops::{Bound, RangeBounds};

/// Number of rows that a scan reads in its first batch. The batches double in size up to
/// [`BATCH_MAX`].
const BATCH_FIRST: usize = 8;
const BATCH_MAX: usize = 128;

/// A range of keys in one table.
pub struct KeyRange<K, V> {
    table: Table<K, V>,
    start: Bound<Vec<u8>>,
    end: Bound<Vec<u8>>,
}

impl<K: Key, V: Record> KeyRange<K, V> {
    pub(super) fn new(table: Table<K, V>, keys: &impl RangeBounds<K>) -> Self {
        // Limit an unbounded end to the table's own keys.
        let encode = |bound: Bound<&K>, table_bound| match bound {
            Bound::Unbounded => table_bound,
            bound => bound.map(|key| table.encode(key)),
        };

        let start = encode(keys.start_bound(), Bound::Included(vec![table.number]));
        let end = encode(keys.end_bound(), Bound::Excluded(vec![table.number + 1]));
        KeyRange { table, start, end }
    }

    /// Skips the keys up to and including a cursor from [`Table::encode`].
    ///
    /// A cursor can only narrow the range: one that lies before the start is ignored.
    pub fn after(mut self, cursor: Option<&[u8]>) -> Self {
        if let (Some(cursor), Bound::Included(start) | Bound::Excluded(start)) =
            (cursor, &self.start)
            && *cursor >= start[..]
        {
            self.start = Bound::Excluded(cursor.to_vec());
        }
        self
    }

    /// Skips the keys up to and including `last`.
    pub fn after_key(self, last: Option<K>) -> Self {
        let cursor = last.map(|last| self.table.encode(&last));
        self.after(cursor.as_deref())
    }

    /// Returns the first `limit` rows.
    pub fn rows(&self, view: &dyn StateReader, limit: usize) -> Result<Vec<(K, V)>, StateError> {
        self.pairs(view, limit)?
            .iter()
            .map(|(key, value)| Ok(self.table.decode(key, value)?))
            .collect()
    }

    /// Returns the first `limit` keys.
    pub fn keys(&self, view: &dyn StateReader, limit: usize) -> Result<Vec<K>, StateError> {
        self.pairs(view, limit)?.iter().map(|(key, _)| Ok(self.table.decode_key(key)?)).collect()
    }

    /// Returns the first key after `previous`, or else the first key of the range.
    ///
    /// A caller that deletes keys one by one uses this to avoid the tombstones of the earlier ones.
    pub fn next_key(self, view: &dyn StateReader, previous: K) -> Result<Option<K>, StateError> {
        let whole_range =
            KeyRange { table: self.table, start: self.start.clone(), end: self.end.clone() };
        match self.after_key(Some(previous)).keys(view, 1)?.pop() {
            None => Ok(whole_range.keys(view, 1)?.pop()),
            later_key => Ok(later_key),
        }
    }

    /// Starts to read rows one by one.
    pub fn scan(self) -> RowScan<K, V> {
        RowScan { rest: self, batch: Pairs::new(), batch_size: BATCH_FIRST, is_last_batch: false }
    }

    fn pairs(&self, view: &dyn StateReader, limit: usize) -> Result<Pairs, StateError> {
        view.scan(
            self.start.as_ref().map(Vec::as_slice),
            self.end.as_ref().map(Vec::as_slice),
            limit,
        )
    }
}

/// Reads rows in batches. The first batches are small, because most listings are short.
pub struct RowScan<K, V> {
    /// The part of the range after the current batch.
    rest: KeyRange<K, V>,
    /// The rows of the current batch that were not returned yet, in reverse order.
    batch: Pairs,
    batch_size: usize,
    is_last_batch: bool,
}

impl<K: Key, V: Record> RowScan<K, V> {
    /// Returns the next row, or `None` at the end of the range.
    pub fn next(&mut self, view: &dyn StateReader) -> Result<Option<(K, V)>, StateError> {
        // Read the next batch. It is stored in reverse, so that `pop` returns rows in key order.
        if self.batch.is_empty() && !self.is_last_batch {
            self.batch = self.rest.pairs(view, self.batch_size)?;
            self.is_last_batch = self.batch.len() < self.batch_size;
            self.batch_size = (self.batch_size * 2).min(BATCH_MAX);
            if let Some((last_key, _)) = self.batch.last() {
                self.rest.start = Bound::Excluded(last_key.clone());
            }
            self.batch.reverse();
        }

        let Some((key, value)) = self.batch.pop() else { return Ok(None) };
        Ok(Some(self.rest.table.decode(&key, &value)?))
    }

    /// Drops the rows that were read ahead, to save memory. The scan reads them again.
    pub fn drop_batch(&mut self) {
        if let Some((next_key, _)) = self.batch.pop() {
            self.rest.start = Bound::Included(next_key);
            self.batch = Pairs::new();
            self.batch_size = BATCH_FIRST;
            self.is_last_batch = false;
        }
    }
}
