//! Key-value stores in memory for tests. They count commits, and fail on request.

use super::{
    Batch, Change, Durability, KeyValue, KeyValueError, KeyValueStores, KeyValueView, Pair, Pairs,
    is_empty_range,
};
use dfs_transport::lock::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

type Map = BTreeMap<Vec<u8>, Vec<u8>>;

/// Key-value stores in memory. Clones share the stores.
#[derive(Clone, Default)]
pub(crate) struct MemoryStores(Arc<Mutex<BTreeMap<String, Arc<MemoryStore>>>>);

/// One key-value store in memory.
#[derive(Default)]
pub(crate) struct MemoryStore {
    map: RwLock<Map>,
    /// The number of commits that were made with [`Durability::Synced`].
    pub(crate) synced: AtomicUsize,
    /// If true, commits fail.
    pub(crate) broken: AtomicBool,
    /// If true, commits wait until it is false.
    pub(crate) hangs: AtomicBool,
    /// If true, reads panic.
    pub(crate) panics: AtomicBool,
    /// If set, opening the store and reading from it fail with this error.
    pub(crate) failure: Mutex<Option<fn() -> KeyValueError>>,
}

impl MemoryStore {
    /// Returns the injected failure, if there is one.
    fn check(&self) -> Result<(), KeyValueError> {
        self.failure.lock().map_or(Ok(()), |failure| Err(failure()))
    }
}

impl MemoryStores {
    /// Returns the store with this name, and creates the store if it does not exist.
    pub(crate) fn store(&self, name: &str) -> Arc<MemoryStore> {
        self.0.lock().entry(name.to_owned()).or_default().clone()
    }
}

impl KeyValueStores for MemoryStores {
    fn open(&self, name: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let store = self.store(name);
        store.check()?;
        Ok(Arc::new(OpenMemoryStore(store)))
    }

    fn remove(&self, name: &str) -> Result<(), KeyValueError> {
        self.0.lock().remove(name);
        Ok(())
    }

    /// Removes the store, because no test looks at it afterwards.
    fn set_aside(&self, name: &str) -> Result<(), KeyValueError> {
        self.remove(name)
    }

    fn names(&self) -> Result<Vec<String>, KeyValueError> {
        Ok(self.0.lock().keys().cloned().collect())
    }
}

/// An open store. Its content remains when this handle is dropped.
struct OpenMemoryStore(Arc<MemoryStore>);

impl KeyValueView for OpenMemoryStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        assert!(!self.0.panics.load(Ordering::SeqCst), "a store that panics on purpose");
        self.0.check()?;
        Ok(self.0.map.read().get(key).cloned())
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        Ok(pairs(&self.0.map.read(), start, end).take(limit).collect())
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        Ok(pairs(&self.0.map.read(), start, end).next_back())
    }
}

impl KeyValue for OpenMemoryStore {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        while self.0.hangs.load(Ordering::SeqCst) {
            std::thread::park_timeout(std::time::Duration::from_millis(10));
        }
        if self.0.broken.load(Ordering::SeqCst) {
            return Err(io::Error::other("a store that was broken on purpose").into());
        }

        let mut map = self.0.map.write();
        for change in batch.changes {
            match change {
                Change::Put(key, value) => map.insert(key, value),
                Change::Delete(key) => map.remove(&key),
            };
        }

        if durability == Durability::Synced {
            self.0.synced.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        Arc::new(MemorySnapshot(self.0.map.read().clone()))
    }
}

struct MemorySnapshot(Map);

impl KeyValueView for MemorySnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        Ok(pairs(&self.0, start, end).take(limit).collect())
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        Ok(pairs(&self.0, start, end).next_back())
    }
}

fn pairs<'m>(
    map: &'m Map,
    start: Bound<&[u8]>,
    end: Bound<&[u8]>,
) -> impl DoubleEndedIterator<Item = Pair> + 'm {
    let range =
        if is_empty_range(start, end) { None } else { Some(map.range::<[u8], _>((start, end))) };
    range.into_iter().flatten().map(|(key, value)| (key.clone(), value.clone()))
}

#[test]
fn a_store_in_memory_conforms() {
    super::conformance::check(&MemoryStores::default());
}
