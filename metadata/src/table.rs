//! Typed tables in the ordered map of byte strings. [`tables`](super::state::tables) lists all of
//! them.
//!
//! A key is the number of its table, followed by the parts of the [`Key`]. A value is the version
//! of its [`Record`], followed by the record in postcard encoding. Decoding never panics, and fails
//! with a [`DamagedRecord`] unless the bytes are exactly one valid row.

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
pub use view::{Changes, Pairs, ReadScope, StateOverlay, StateReader, is_empty_range};

use dfs_core::format::{FormatLevel, at_level, encoding};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::ops::RangeBounds;

/// A value that can be stored in a table. The order of its fields and variants is the storage
/// format.
pub trait Record: Serialize + DeserializeOwned {
    /// The version that the base format level writes.
    const VERSION: u8 = 1;
    /// The later versions in order, each with the level whose [added fields](dfs_core::format::Added)
    /// it includes.
    ///
    /// Every version stays readable. A record is upgraded the next time that it is written.
    const LATER: &[(u8, FormatLevel)] = &[];

    /// Returns true if the parts of the record do not contradict each other.
    fn is_sound(&self) -> bool {
        true
    }

    /// Encodes the record in the newest version that a cluster at `level` supports.
    fn to_bytes(&self, level: FormatLevel) -> Vec<u8> {
        let later_version = Self::LATER.iter().rfind(|(_, since)| *since <= level);
        let (version, level) = later_version.copied().unwrap_or((Self::VERSION, FormatLevel::BASE));
        // Write the version byte, then only the fields that exist at that version's level.
        at_level(level, || encoding::encode_after(&[version], self)).0
    }

    /// Decodes a record. Returns `None` if it is damaged, or has an unknown version.
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        // The first byte is the version. Its format level determines which fields follow.
        let (version, bytes) = bytes.split_first()?;
        let mut versions =
            [(Self::VERSION, FormatLevel::BASE)].into_iter().chain(Self::LATER.iter().copied());
        let (_, level) = versions.find(|(candidate, _)| candidate == version)?;
        encoding::decode_at(level, bytes).ok().filter(Self::is_sound)
    }
}

/// The value of a table that has only keys.
impl Record for () {}

/// A table of records `V`, ordered by their keys `K`.
pub struct Table<K, V> {
    number: u8,
    name: &'static str,
    level: FormatLevel,
    rows: PhantomData<fn(K) -> V>,
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<K: Key, V: Record> Table<K, V> {
    /// Declares a table. Its number is the first byte of its keys, and its name is for error
    /// messages.
    pub const fn new(number: u8, name: &'static str) -> Self {
        Table { number, name, level: FormatLevel::BASE, rows: PhantomData }
    }

    /// Declares that only clusters at `level` or above have the table.
    pub const fn since(self, level: FormatLevel) -> Self {
        Table { level, ..self }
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

    /// Writes a row in the format of the cluster's level.
    ///
    /// # Panics
    /// If the table does not exist at that level. Raft members that run an earlier release would
    /// not write the row.
    pub fn put(self, state: &mut StateOverlay<'_>, key: K, record: &V) {
        assert!(
            self.level <= state.level,
            "format level {} has no table {}",
            state.level,
            self.name
        );
        state.put(self.encode(&key), record.to_bytes(state.level));
    }

    /// Deletes a row. Does nothing if the cluster's level does not have the table.
    pub fn delete(self, state: &mut StateOverlay<'_>, key: K) {
        if self.level <= state.level {
            state.delete(self.encode(&key));
        }
    }

    /// Selects the rows whose keys are in a range.
    pub fn range(self, keys: impl RangeBounds<K>) -> KeyRange<K, V> {
        KeyRange::new(self, &keys)
    }

    /// Returns true if `state` has changed a row of this table.
    pub fn is_changed_in(self, state: &StateOverlay<'_>) -> bool {
        state.changed_keys(self.number).next().is_some()
    }

    /// Returns the keys of the rows that `state` has written or deleted.
    pub fn changed_keys(self, state: &StateOverlay<'_>) -> Result<Vec<K>, DamagedRecord> {
        state.changed_keys(self.number).map(|key| self.decode_key(key)).collect()
    }

    /// Returns the error for a row that contradicts the rest of the state.
    pub fn damaged(self, key: K) -> DamagedRecord {
        self.damaged_at(&self.encode(&key))
    }

    /// Encodes a key. The result also serves as a cursor for [`KeyRange::after`].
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

    /// Decodes the key of a stored row.
    pub fn decode_key(self, key: &[u8]) -> Result<K, DamagedRecord> {
        if let Some(mut rest) = key.strip_prefix(&[self.number])
            && let Some(decoded_key) = K::read(&mut rest)
            && rest.is_empty()
        {
            return Ok(decoded_key);
        }
        Err(self.damaged_at(key))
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
