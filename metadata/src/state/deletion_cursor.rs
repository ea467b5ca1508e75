//! Lets several log entries delete a long range of rows in linear time.
//!
//! A deleted row stays in the LSM tree as a tombstone, and a scan has to step over it. An entry
//! that starts at the front of the range would pay again for all the rows that earlier ones deleted.

use super::{DELETION_CURSORS, Transaction};
use crate::table::{Key, Record, StateError, Table};
use dfs_core::types::id::CommitNumber;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// The last deleted key of each table, by table number.
///
/// It covers one range in each table. No row may be added to these ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionCursor(BTreeMap<u8, Vec<u8>>);

impl Record for DeletionCursor {}

impl DeletionCursor {
    /// Calls `step` with the cursor of the deletion `id`, and stores the cursor for the next entry.
    ///
    /// `step` returns true if the deletion is complete. Returns its result.
    pub fn resume<'v, E: From<StateError>>(
        tx: &mut Transaction<'v>,
        id: CommitNumber,
        step: impl FnOnce(&mut Transaction<'v>, &mut DeletionCursor) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let stored_cursor = DELETION_CURSORS.get(&tx.state, id)?;
        let was_stored = stored_cursor.is_some();
        let mut cursor = stored_cursor.unwrap_or_default();

        let is_complete = step(tx, &mut cursor)?;
        if !is_complete {
            tx.put(DELETION_CURSORS, id, &cursor);
        } else if was_stored {
            tx.delete(DELETION_CURSORS, id);
        }
        Ok(is_complete)
    }

    /// Returns the next rows for the caller to delete, and subtracts them from `row_budget`.
    ///
    /// These are the last rows of the range, unless the budget has dropped to zero.
    pub fn next_rows<K: Key, V: Record>(
        &mut self,
        tx: &Transaction<'_>,
        table: Table<K, V>,
        keys: impl RangeBounds<K>,
        row_budget: &mut usize,
    ) -> Result<Vec<(K, V)>, StateError> {
        let last_key = self.0.entry(table.number()).or_default();
        let rows = table.range(keys).after(Some(last_key)).rows(&tx.state, *row_budget)?;
        if let Some((key, _)) = rows.last() {
            *last_key = table.encode(key);
        }

        *row_budget -= rows.len();
        Ok(rows)
    }
}
