//! Tables whose rows are added at the end and removed at the front.

use super::error::{DamagedRecord, StateError};
use super::view::{StateOverlay, StateReader};
use super::{Record, Table};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A first-in, first-out queue of numbered records. The numbers increase, and may have gaps.
///
/// The queue stores its first number, so that reads do not have to scan over deleted keys.
pub struct Queue<V> {
    rows: Table<u64, V>,
    /// The table that stores the bounds of all queues, by table number.
    bounds: Table<u32, QueueBounds>,
}

/// The range of row numbers that a queue uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueBounds {
    /// A lower bound on the numbers of the existing rows.
    pub first: u64,
    /// The number that the next row gets.
    pub next: u64,
}

impl Record for QueueBounds {
    fn is_sound(&self) -> bool {
        self.first <= self.next
    }
}

impl<V> Clone for Queue<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Queue<V> {}

impl<V: Record> Queue<V> {
    pub const fn new(rows: Table<u64, V>, bounds: Table<u32, QueueBounds>) -> Self {
        Queue { rows, bounds }
    }

    pub const fn number(self) -> u8 {
        self.rows.number
    }

    pub fn bounds(self, view: &dyn StateReader) -> Result<QueueBounds, StateError> {
        Ok(self.bounds.get(view, self.number().into())?.unwrap_or_default())
    }

    /// Returns a row that must exist.
    pub fn referred(self, view: &dyn StateReader, number: u64) -> Result<V, StateError> {
        self.rows.referred(view, number)
    }

    /// Returns the first `limit` rows with numbers in a range.
    pub fn rows(
        self,
        view: &dyn StateReader,
        numbers: Range<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, V)>, StateError> {
        let QueueBounds { first, next } = self.bounds(view)?;
        let numbers = numbers.start.max(first)..numbers.end.min(next);
        if numbers.is_empty() { Ok(Vec::new()) } else { self.rows.range(numbers).rows(view, limit) }
    }

    /// Adds a row at the end.
    pub fn push(self, state: &mut StateOverlay<'_>, record: &V) -> Result<(), StateError> {
        self.push_within(state, record, u64::MAX)
    }

    /// Appends a row, and drops the oldest one if the queue then has more than `rows_max`.
    ///
    /// The queue must have no gaps.
    pub fn push_within(
        self,
        state: &mut StateOverlay<'_>,
        record: &V,
        rows_max: u64,
    ) -> Result<(), StateError> {
        let mut bounds = self.bounds(state)?;
        self.rows.put(state, bounds.next, record);
        bounds.next += 1;

        if bounds.next - bounds.first > rows_max {
            self.rows.delete(state, bounds.first);
            bounds.first += 1;
        }

        self.bounds.put(state, self.number().into(), &bounds);
        Ok(())
    }

    /// Replaces an existing row.
    pub fn replace(self, state: &mut StateOverlay<'_>, number: u64, record: &V) {
        self.rows.put(state, number, record);
    }

    /// Removes the row with this number, which must be the first one.
    pub fn pop(self, state: &mut StateOverlay<'_>, number: u64) -> Result<(), StateError> {
        let bounds = QueueBounds { first: number + 1, ..self.bounds(state)? };
        self.rows.delete(state, number);
        self.bounds.put(state, self.number().into(), &bounds);
        Ok(())
    }

    /// Skips numbers, so that the next row's number is at least `next`.
    pub fn skip_to(self, state: &mut StateOverlay<'_>, next: u64) -> Result<(), StateError> {
        let bounds = self.bounds(state)?;
        self.bounds.put(
            state,
            self.number().into(),
            &QueueBounds { next: bounds.next.max(next), ..bounds },
        );
        Ok(())
    }

    /// Decodes a stored row.
    pub fn decode(self, key: &[u8], value: &[u8]) -> Result<(u64, V), DamagedRecord> {
        self.rows.decode(key, value)
    }
}
