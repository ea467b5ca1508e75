//! Remembers recent invalidations, to find those that have crossed a read.

use crate::limit::LEASE_JOURNAL_MAX;
use std::collections::{BTreeSet, VecDeque};

/// The moment at which a read began. An abandoned read needs no cleanup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct JournalMark(u64);

/// The latest [`LEASE_JOURNAL_MAX`] invalidations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Journal<T> {
    records: VecDeque<T>,
    /// The number of records that were ever added.
    end: u64,
}

impl<T> Default for Journal<T> {
    fn default() -> Journal<T> {
        Journal { records: VecDeque::new(), end: 0 }
    }
}

impl<T: Clone + Ord> Journal<T> {
    /// Returns the mark of a read that begins now.
    #[must_use]
    pub fn mark(&self) -> JournalMark {
        JournalMark(self.end)
    }

    /// Adds an invalidation, and forgets the oldest if the journal is full.
    pub fn push(&mut self, record: T) {
        if self.records.len() == LEASE_JOURNAL_MAX {
            self.records.pop_front();
        }
        self.records.push_back(record);
        self.end += 1;
    }

    /// Invalidates every read that has begun.
    pub fn invalidate_all(&mut self) {
        self.records.clear();
        self.end += 1;
    }

    /// Returns the records since `mark`, or `None` if some of them are forgotten.
    #[must_use]
    pub fn since(&self, mark: JournalMark) -> Option<BTreeSet<T>> {
        let count = usize::try_from(self.end.checked_sub(mark.0)?).ok()?;
        let first = self.records.len().checked_sub(count)?;
        Some(self.records.range(first..).cloned().collect())
    }
}
