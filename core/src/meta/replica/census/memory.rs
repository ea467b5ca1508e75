//! The rows of a census in the leader's memory, for the format levels that cannot store them.

use super::CensusChanges;
use super::update::CensusUpdate;
use crate::limit::WEAK_GROUPS_IN_MEMORY_MAX;
use crate::meta::table::{Pairs, StateError, StateReader, is_empty};
use std::collections::BTreeMap;
use std::ops::Bound;

/// A census outside the metadata state. The default has counted nothing yet.
#[derive(Clone, Debug, Default)]
pub struct MemoryCensus {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl MemoryCensus {
    /// Moves the census from the state `before` to the state `after`, and continues a recount.
    ///
    /// # Errors
    /// Fails if a state cannot be read. The census then still describes `before`.
    pub fn advance(
        &mut self,
        before: &dyn StateReader,
        after: &dyn StateReader,
        changes: CensusChanges,
    ) -> Result<(), StateError> {
        let mut update = CensusUpdate::open(&*self, after, WEAK_GROUPS_IN_MEMORY_MAX)?;
        update.follow(before, changes)?;
        update.count_page()?;

        let rows = update.into_changes();
        for (key, value) in rows {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
        Ok(())
    }
}

impl StateReader for MemoryCensus {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.rows.get(key).cloned())
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        if is_empty(start, end) {
            return Ok(Pairs::new());
        }

        let rows = self.rows.range::<[u8], _>((start, end)).take(limit);
        Ok(rows.map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}
