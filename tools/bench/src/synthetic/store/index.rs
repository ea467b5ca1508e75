//! A chunk index that computes the entries of generated records, and keeps changes in memory.

use super::SyntheticStore;
use dfs_engine::chunk_store::index::{encode_key, encode_location};
use dfs_engine::key_value::{
    Batch, Change, Durability, KeyValue, KeyValueError, KeyValueStores, KeyValueView, Pair, Pairs,
    is_empty_range,
};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// The new value of each changed key, or `None` if the key was deleted.
type ChangedPairs = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// A storage node's only key-value store. Clones share it.
#[derive(Clone)]
pub struct SyntheticIndex {
    store: SyntheticStore,
    changes: Arc<Mutex<ChangedPairs>>,
}

impl SyntheticIndex {
    pub fn new(store: SyntheticStore) -> SyntheticIndex {
        SyntheticIndex { store, changes: Arc::default() }
    }

    /// Returns the generated pairs between the bounds, whether or not they have changed since.
    fn generated_pairs(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Pair> + use<> {
        let first_record = self.partition_point(|key| is_empty_range(start, Bound::Included(key)));
        let end_record = self.partition_point(|key| !is_empty_range(Bound::Included(key), end));

        let store = self.store;
        (first_record..end_record).map(move |record| {
            (encode_key(&store.key(record)).to_vec(), encode_location(&store.location(record)))
        })
    }

    /// Finds the first generated record for whose key `is_before` is false, by binary search.
    fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> u64 {
        let mut candidates = 0..self.store.record_count;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            if is_before(&encode_key(&self.store.key(middle))) {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        candidates.start
    }
}

/// Returns the pairs between the bounds that commits have written.
fn written_pairs<'c>(
    changes: &'c ChangedPairs,
    start: Bound<&[u8]>,
    end: Bound<&[u8]>,
) -> impl DoubleEndedIterator<Item = Pair> + use<'c> {
    let range = (!is_empty_range(start, end)).then(|| changes.range::<[u8], _>((start, end)));
    range.into_iter().flatten().filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
}

impl KeyValueView for SyntheticIndex {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        Ok(self.last(Bound::Included(key), Bound::Included(key))?.map(|(_, value)| value))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        let changes = self.changes.lock();
        let originals =
            self.generated_pairs(start, end).filter(|(key, _)| !changes.contains_key(key));

        let mut pairs: Pairs = originals.take(limit).collect();
        pairs.extend(written_pairs(&changes, start, end).take(limit));
        pairs.sort();
        pairs.truncate(limit);
        Ok(pairs)
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        let changes = self.changes.lock();
        let original =
            self.generated_pairs(start, end).rfind(|(key, _)| !changes.contains_key(key));
        let written_pair = written_pairs(&changes, start, end).next_back();
        Ok(original.max(written_pair))
    }
}

impl KeyValue for SyntheticIndex {
    fn commit(&self, batch: Batch, _: Durability) -> Result<(), KeyValueError> {
        self.changes.lock().extend(batch.changes.into_iter().map(|change| match change {
            Change::Put(key, value) => (key, Some(value)),
            Change::Delete(key) => (key, None),
        }));
        Ok(())
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        let changes = self.changes.lock().clone();
        Arc::new(SyntheticIndex { store: self.store, changes: Arc::new(Mutex::new(changes)) })
    }
}

impl KeyValueStores for SyntheticIndex {
    fn open(&self, _: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(Arc::new(self.clone()))
    }

    fn remove(&self, _: &str) -> Result<(), KeyValueError> {
        Err(KeyValueError::Io(io::ErrorKind::Unsupported.into()))
    }

    fn set_aside(&self, name: &str) -> Result<(), KeyValueError> {
        self.remove(name)
    }

    fn names(&self) -> Result<Vec<String>, KeyValueError> {
        Ok(Vec::new())
    }
}
