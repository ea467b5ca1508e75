//! Records the rows on which a reply depends.

use super::row_kind::RowKind;
use crate::read_lease::invalidation::ReadSet;
use crate::state::INODES;
use crate::table::{self, Key, Pairs, ReadScope, StateError, StateReader};
use dfs_core::types::id::InodeId;
use std::cell::RefCell;
use std::ops::Bound;

/// A view of the state that records the reads of all rows that a change can hide.
pub struct TrackedView<'v> {
    base: &'v dyn StateReader,
    read_set: RefCell<ReadSet>,
}

impl<'v> TrackedView<'v> {
    /// Wraps a view. The read set starts empty.
    #[must_use]
    pub fn new(base: &'v dyn StateReader) -> TrackedView<'v> {
        TrackedView { base, read_set: RefCell::default() }
    }

    /// Returns the keys and ranges that were read.
    #[must_use]
    pub fn into_read_set(self) -> ReadSet {
        self.read_set.into_inner()
    }
}

impl StateReader for TrackedView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let value = self.base.get(key)?;
        let can_reveal_change = match RowKind::of(key) {
            // Only a retry finds a result. A first attempt learns nothing.
            Some(RowKind::Request) => value.is_some(),
            kind => kind.is_some_and(RowKind::can_be_hidden),
        };

        let keys = &mut self.read_set.borrow_mut().keys;
        if can_reveal_change && !keys.contains(key) {
            keys.insert(key.to_vec());
        }
        Ok(value)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        let pairs = self.base.scan(start, end, limit)?;

        // A scan stays within the table in which it starts.
        let can_reveal_change = match start {
            Bound::Included(key) | Bound::Excluded(key) => {
                RowKind::of(key).is_some_and(RowKind::can_be_hidden)
            }
            Bound::Unbounded => true,
        };
        // A full page says nothing about the keys after its last one.
        let end = match pairs.last() {
            Some((last_key, _)) if pairs.len() == limit => Bound::Included(last_key.as_slice()),
            _ => end,
        };

        if can_reveal_change && limit > 0 && !table::is_empty_range(start, end) {
            let range = (start.map(<[u8]>::to_vec), end.map(<[u8]>::to_vec));
            self.read_set.borrow_mut().ranges.push(range);
        }
        Ok(pairs)
    }

    fn note_summary(&self, inode: InodeId) {
        self.base.note_summary(inode);
        self.read_set.borrow_mut().keys.insert(Note::Summary(inode).key());
    }

    fn note_scope(&self, scope: ReadScope) {
        self.base.note_scope(scope);
        self.read_set.borrow_mut().keys.insert(Note::Scope(scope).key());
    }
}

/// A view that drops all notes, for a read of which the reply shows only a part.
pub(super) struct WithoutNotes<'v>(pub &'v dyn StateReader);

impl StateReader for WithoutNotes<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.0.get(key)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        self.0.scan(start, end, limit)
    }
}

/// A part of a read set that is not a row.
#[derive(Clone, Copy)]
pub(super) enum Note {
    /// An inode's [summary](StateReader::note_summary).
    Summary(InodeId),
    Scope(ReadScope),
}

impl Note {
    /// Returns the key that stands for the note: an inode's key, followed by a tag.
    ///
    /// No row has this key, because no encoded key is a prefix of another.
    pub(super) fn key(self) -> Vec<u8> {
        let (inode, tag) = match self {
            Note::Summary(inode) => (inode, 0),
            Note::Scope(ReadScope::Tree(root)) => (root, 1),
            Note::Scope(ReadScope::NoLiveFiles) => (InodeId::ROOT, 2),
        };

        let mut key = INODES.encode(&inode);
        key.push(tag);
        key
    }

    /// Returns the note that a key stands for, or `None` for the key of a row.
    pub(super) fn of(key: &[u8]) -> Option<Note> {
        let mut rest = key.strip_prefix(&[INODES.number()])?;
        let inode = InodeId::read(&mut rest)?;
        match rest {
            [0] => Some(Note::Summary(inode)),
            [1] => Some(Note::Scope(ReadScope::Tree(inode))),
            [2] => Some(Note::Scope(ReadScope::NoLiveFiles)),
            _ => None,
        }
    }
}
