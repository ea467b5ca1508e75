//! Reads and changes the metadata state, which is an ordered map of byte strings.
//!
//! The map is a key-value store in production and a `BTreeMap` in tests.

use super::StateError;
use dfs_core::format::FormatLevel;
use dfs_core::types::id::InodeId;
use std::collections::BTreeMap;
use std::ops::Bound;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Pairs of a key and its value, ordered by key.
pub type Pairs = Vec<Pair>;

/// The new value of each changed key, in key order. The value is `None` if the key was deleted.
pub type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Reads the metadata state, which is an ordered map of byte strings.
pub trait StateReader {
    /// Returns the value of a key, or `None` if the key does not exist.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError>;

    /// Returns the first `limit` pairs from `start` to `end` in key order. Returns no pairs if
    /// `start` is after `end`.
    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError>;

    /// Notes that the reply depends on a directory's *summary*: its times, counts and `is_kept`.
    ///
    /// These change with each entry, and do not matter to the many requests that read the directory
    /// only for a path below it. Such requests need not wait for the recall of its leases.
    ///
    /// A file's summary is its attributes and its current revision. A request that finds the file
    /// by its id must note that, because it reads no name in a directory that may be delegated.
    fn note_summary(&self, _inode: InodeId) {}

    /// Notes that the reply depends on more, or on less, than the rows that were read for it.
    fn note_scope(&self, _scope: ReadScope) {}
}

/// Which of the changes that mounts have [deferred](dfs_core::lease::delegation) could alter a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadScope {
    /// Any change at or below this directory. The reply shows its usage, trash or differences.
    Tree(InodeId),
    /// None at all. The reply shows a snapshot or replicas, or denies access.
    NoLiveFiles,
}

/// The metadata state, overlaid with changes that are not written yet.
///
/// Later log entries in the same batch see these changes.
#[derive(Clone)]
pub struct StateOverlay<'v> {
    base: &'v dyn StateReader,
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The format level at which records are written. A transaction sets it to the cluster's level,
    /// so `apply` can compare it to choose a behaviour.
    pub(crate) level: FormatLevel,
}

impl<'v> StateOverlay<'v> {
    /// Creates an overlay over `base` that has no changes yet.
    #[must_use]
    pub fn new(base: &'v dyn StateReader) -> StateOverlay<'v> {
        StateOverlay { base, changes: BTreeMap::new(), level: FormatLevel::OLDEST }
    }

    /// Adds changes that were made to this state.
    pub fn extend(&mut self, changes: Changes) {
        self.changes.extend(changes);
    }

    /// Returns all changes in key order, to be written as one batch.
    #[must_use]
    pub fn into_changes(self) -> Changes {
        self.changes.into_iter().collect()
    }

    /// Returns the state without the changes.
    pub(crate) fn base(&self) -> &'v dyn StateReader {
        self.base
    }

    /// Returns the changed keys of the table with this number.
    pub(crate) fn changed_keys(&self, table: u8) -> impl Iterator<Item = &[u8]> {
        let first_key = [table];
        let keys = (Bound::Included(first_key.as_slice()), Bound::Unbounded);
        self.changes
            .range::<[u8], _>(keys)
            .map(|(key, _)| key.as_slice())
            .take_while(move |key| key.first() == Some(&table))
    }

    /// Returns true if any key that this overlay wrote has a different value in `earlier`.
    pub(crate) fn differs_from(&self, earlier: &StateOverlay<'_>) -> Result<bool, StateError> {
        for (key, value) in &self.changes {
            if earlier.get(key)? != *value {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Sets the value of a key.
    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.changes.insert(key, Some(value));
    }

    /// Deletes a key.
    pub(crate) fn delete(&mut self, key: Vec<u8>) {
        self.changes.insert(key, None);
    }
}

impl StateReader for StateOverlay<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        match self.changes.get(key) {
            Some(new_value) => Ok(new_value.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        let mut pairs = Pairs::new();
        let mut start = start.map(<[u8]>::to_vec);

        // The overlay may delete rows from a page of the base, so keep reading until there are
        // enough.
        while pairs.len() < limit && !is_empty_range(as_slice(&start), end) {
            let page = self.base.scan(as_slice(&start), end, limit)?;
            // A full page covers the keys up to its last one. A short page covers all keys up to
            // `end`.
            let last_key =
                if page.len() >= limit { page.last().map(|(key, _)| key.clone()) } else { None };
            let page_end = last_key.as_deref().map_or(end, Bound::Included);

            let mut merged_page: BTreeMap<Vec<u8>, Vec<u8>> = page.into_iter().collect();
            for (key, new_value) in self.changes.range::<[u8], _>((as_slice(&start), page_end)) {
                match new_value {
                    Some(value) => merged_page.insert(key.clone(), value.clone()),
                    None => merged_page.remove(key),
                };
            }
            pairs.extend(merged_page);

            match last_key {
                Some(last_key) => start = Bound::Excluded(last_key),
                None => break,
            }
        }

        pairs.truncate(limit);
        Ok(pairs)
    }

    fn note_summary(&self, directory: InodeId) {
        self.base.note_summary(directory);
    }

    fn note_scope(&self, scope: ReadScope) {
        self.base.note_scope(scope);
    }
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

/// Returns true if no key can be between the bounds. Ordered maps may panic on such ranges.
#[must_use]
pub fn is_empty_range(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (
            Bound::Included(start) | Bound::Excluded(start),
            Bound::Included(end) | Bound::Excluded(end),
        ) => start >= end,
    }
}
