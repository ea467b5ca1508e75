//! Typed tables in the ordered map of byte strings. [`tables`](super::state::tables) lists all of them.
//!
//! A key is the number of its table, followed by the parts of the [`Key`]. A value is the version of its [`Record`], followed
//! by postcard. Decoding never panics, and fails with a [`DamagedRecord`] unless the bytes are exactly one valid row.

mod error;
mod key;
mod page;
mod queue;
mod range;
mod view;

pub use error::{DamagedRecord, MetadataError, StateError};
pub use key::Key;
pub use page::PageBudget;
pub use queue::{Queue, QueueBounds};
pub use range::{KeyRange, RowScan};
pub use view::{Changes, Pairs, StateOverlay, StateReader};

use crate::encoding;
use crate::format::FormatLevel;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::ops::RangeBounds;

/// A value that can be stored in a table. The order of its fields and variants is the storage format.
pub trait Record: Serialize + DeserializeOwned {
    /// The newest version of the format. A changed format gets the next number, and belongs to a new [`FormatLevel`].
    const VERSION: u8;

    /// Decodes the bytes of an earlier version. Released versions are read for ever, and replaced at the next write.
    fn from_older(_version: u8, _bytes: &[u8]) -> Option<Self> {
        None
    }

    /// Encodes the record with an earlier version, if a cluster at `level` does not have the newest one.
    fn to_older(&self, _level: FormatLevel) -> Option<Vec<u8>> {
        None
    }

    /// Returns true if the parts of the record do not contradict each other.
    fn is_sound(&self) -> bool {
        true
    }

    /// Encodes the record with its newest version.
    fn to_bytes(&self) -> Vec<u8> {
        encoding::encode_after(&[Self::VERSION], self)
    }

    /// Decodes a record. Returns `None` if it is damaged, or has a later version.
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let record = match bytes.split_first()? {
            (version, bytes) if *version == Self::VERSION => encoding::decode(bytes).ok(),
            (version, bytes) if *version < Self::VERSION => Self::from_older(*version, bytes),
            _ => None,
        };
        record.filter(Self::is_sound)
    }
}

/// The value of a table that has only keys.
impl Record for () {
    const VERSION: u8 = 1;
}

/// The rows of one kind: records `V`, ordered by their keys `K`.
pub struct Table<K, V> {
    number: u8,
    name: &'static str,
    rows: PhantomData<fn(K) -> V>,
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<K: Key, V: Record> Table<K, V> {
    /// Declares a table. Its number is the first byte of its keys, and its name is for error messages.
    pub const fn new(number: u8, name: &'static str) -> Self {
        Table { number, name, rows: PhantomData }
    }

    pub const fn number(self) -> u8 {
        self.number
    }

    /// Returns the record with this key, if there is one.
    pub fn get(self, view: &dyn StateReader, key: K) -> Result<Option<V>, StateError> {
        let key = self.encode(&key);
        Ok(view.get(&key)?.map(|value| self.decode_value(&key, &value)).transpose()?)
    }

    /// Returns true if a row has this key. Does not decode its record.
    pub fn contains(self, view: &dyn StateReader, key: K) -> Result<bool, StateError> {
        Ok(view.get(&self.encode(&key))?.is_some())
    }

    /// Returns a record that must exist, because other records refer to it.
    pub fn referred(self, view: &dyn StateReader, key: K) -> Result<V, StateError> {
        let key = self.encode(&key);
        let value = view.get(&key)?.ok_or_else(|| self.damaged_at(&key))?;
        Ok(self.decode_value(&key, &value)?)
    }

    pub fn put(self, state: &mut StateOverlay<'_>, key: K, record: &V) {
        let bytes = record.to_older(state.level).unwrap_or_else(|| record.to_bytes());
        state.put(self.encode(&key), bytes);
    }

    pub fn delete(self, state: &mut StateOverlay<'_>, key: K) {
        state.delete(self.encode(&key));
    }

    /// Selects the rows whose keys are in a range.
    pub fn range(self, keys: impl RangeBounds<K>) -> KeyRange<K, V> {
        KeyRange::new(self, &keys)
    }

    /// Returns true if `state` has changed a row of this table.
    pub fn is_changed_in(self, state: &StateOverlay<'_>) -> bool {
        state.changes_within(&[self.number], &[self.number + 1])
    }

    /// Returns the error for a row that contradicts the rest of the state.
    pub fn damaged(self, key: K) -> DamagedRecord {
        self.damaged_at(&self.encode(&key))
    }

    /// Returns a key as it is stored. That is also the cursor for [`KeyRange::after`].
    pub fn encode(self, key: &K) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(32);
        bytes.push(self.number);
        key.write(&mut bytes);
        bytes
    }

    /// Decodes a stored row.
    pub fn decode(self, key: &[u8], value: &[u8]) -> Result<(K, V), DamagedRecord> {
        Ok((self.decode_key(key)?, self.decode_value(key, value)?))
    }

    fn decode_key(self, key: &[u8]) -> Result<K, DamagedRecord> {
        let read = |mut rest: &[u8]| K::read(&mut rest).filter(|_| rest.is_empty());
        key.strip_prefix(&[self.number]).and_then(read).ok_or_else(|| self.damaged_at(key))
    }

    fn decode_value(self, key: &[u8], value: &[u8]) -> Result<V, DamagedRecord> {
        V::from_bytes(value).ok_or_else(|| self.damaged_at(key))
    }

    fn damaged_at(self, key: &[u8]) -> DamagedRecord {
        DamagedRecord { table: self.name, key: key.to_vec() }
    }
}

#[cfg(test)]
mod tests;
