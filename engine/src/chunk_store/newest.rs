//! An in-memory cache of the index entries with the highest keys.
//!
//! Blob numbers grow, so a new chunk nearly always has one of the highest keys. The cache lets the
//! store write such a chunk, and find it soon afterwards, without reading the index on a blocking
//! thread.

use super::index::Location;
use super::record::RecordKey;
use std::collections::BTreeMap;

/// Maximum number of records in memory. Each takes about 200 bytes.
const RECORDS_MAX: usize = 16 * 1024;

/// A copy of all index entries above a certain key.
pub struct NewestRecords {
    /// The cache covers all keys above this one. `None` means that it covers the whole index.
    after: Option<RecordKey>,
    records: BTreeMap<RecordKey, Location>,
}

impl NewestRecords {
    /// Creates an empty cache for an index whose highest key is `last`.
    pub fn new(last: Option<RecordKey>) -> NewestRecords {
        NewestRecords { after: last, records: BTreeMap::new() }
    }

    /// Looks up a record. Returns `None` if the key is below the cached range.
    ///
    /// `Some(None)` means that the record certainly does not exist.
    pub fn get(&self, key: &RecordKey) -> Option<Option<Location>> {
        if self.covers(*key) { Some(self.records.get(key).copied()) } else { None }
    }

    /// Returns true if `key` is in the cached range. If `after` is `None`, every key is.
    fn covers(&self, key: RecordKey) -> bool {
        Some(key) > self.after
    }

    pub fn insert(&mut self, key: RecordKey, location: Location) {
        if self.covers(key) {
            self.records.insert(key, location);
        }

        // Evict the lowest key, and shrink the cached range to exclude it.
        if self.records.len() > RECORDS_MAX {
            self.after = self.records.pop_first().map(|(first, _)| first);
        }
    }

    pub fn remove(&mut self, key: &RecordKey) {
        self.records.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk_store::conformance::chunk;
    use crate::chunk_store::record::{Layout, Position, StoredChecksum};
    use dfs_core::types::checksum::Digest;
    use dfs_core::types::id::Epoch;

    /// An evicted record is a cache miss (`None`), and never reported as absent (`Some(None)`).
    #[test]
    fn a_record_is_never_said_to_be_absent_because_it_was_dropped_from_memory() {
        let key = |number: usize| RecordKey { chunk: chunk(number as u64), epoch: Epoch(1) };
        let position = Position { segment: 0, offset: 0 };
        let location = Location {
            position,
            layout: Layout::of(1),
            sequence: 0,
            checksum: StoredChecksum::Plain(Digest::of(b"")),
        };

        // The cache covers the keys above 10.
        let mut newest = NewestRecords::new(Some(key(10)));
        assert_eq!([10, 11].map(|number| newest.get(&key(number))), [None, Some(None)]);

        // Overfill the cache by two, which evicts 12 and 13. Key 11 is then below the cached range.
        for number in (12..RECORDS_MAX + 14).chain([11]) {
            newest.insert(key(number), location);
        }
        newest.remove(&key(15));

        // Keys 11 to 13 are cache misses, 14 is cached, and the removed 15 is known to be absent.
        let expected = [None, None, None, Some(Some(location)), Some(None)];
        assert_eq!([11, 12, 13, 14, 15].map(|number| newest.get(&key(number))), expected);
        assert_eq!(newest.records.len(), RECORDS_MAX - 1);
    }
}
