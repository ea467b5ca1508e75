//! Key-value stores that count the rows read, and measure how long commits wait for the disk.

use super::{
    Batch, Durability, KeyValue, KeyValueError, KeyValueStores, KeyValueView, Pages, Pair, Pairs,
};
use crate::disk::known_files::LostFile;
use crate::histogram::Histogram;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Key-value stores that count the rows read, and measure how long commits wait for the disk.
pub struct MeteredStores {
    stores: Arc<dyn KeyValueStores>,
    /// Durations of the commits that waited for the disk.
    pub syncs: Arc<Histogram>,
    /// The number of lookups, plus the number of pairs that scans have returned.
    pub rows_read: Arc<AtomicU64>,
}

impl MeteredStores {
    /// Wraps key-value stores, so that their reads and commits are measured.
    #[must_use]
    pub fn new(stores: Arc<dyn KeyValueStores>) -> MeteredStores {
        MeteredStores { stores, syncs: Arc::default(), rows_read: Arc::default() }
    }

    fn wrap(&self, store: Arc<dyn KeyValue>) -> Arc<dyn KeyValue> {
        Arc::new(MeteredStore {
            store,
            syncs: self.syncs.clone(),
            rows_read: self.rows_read.clone(),
        })
    }
}

impl KeyValueStores for MeteredStores {
    fn open(&self, name: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(self.wrap(self.stores.open(name)?))
    }

    fn load(
        &self,
        name: &str,
        pages: &mut dyn Iterator<Item = Result<Pairs, KeyValueError>>,
    ) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(self.wrap(self.stores.load(name, pages)?))
    }

    fn remove(&self, name: &str) -> Result<(), KeyValueError> {
        self.stores.remove(name)
    }

    fn set_aside(&self, name: &str) -> Result<(), KeyValueError> {
        self.stores.set_aside(name)
    }

    fn names(&self) -> Result<Vec<String>, KeyValueError> {
        self.stores.names()
    }

    fn find_lost_file(&self, round: usize) -> Option<LostFile> {
        self.stores.find_lost_file(round)
    }
}

/// A store, or a snapshot of one.
struct MeteredStore<V: ?Sized> {
    store: Arc<V>,
    syncs: Arc<Histogram>,
    rows_read: Arc<AtomicU64>,
}

fn count(rows_read: &AtomicU64, rows: usize) {
    rows_read.fetch_add(rows as u64, Ordering::Relaxed);
}

impl<V: KeyValueView + ?Sized> KeyValueView for MeteredStore<V> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        count(&self.rows_read, 1);
        self.store.get(key)
    }

    fn get_cached(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.store.get_cached(key)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        self.store.scan(start, end, limit).inspect(|pairs| count(&self.rows_read, pairs.len()))
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        count(&self.rows_read, 1);
        self.store.last(start, end)
    }

    fn into_pages(self: Arc<Self>) -> Pages {
        let rows_read = self.rows_read.clone();
        let pages = self.store.clone().into_pages();
        Box::new(pages.inspect(move |page| count(&rows_read, page.as_ref().map_or(0, Vec::len))))
    }
}

impl KeyValue for MeteredStore<dyn KeyValue> {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        match durability {
            Durability::Synced => self.syncs.time(|| self.store.commit(batch, durability)),
            Durability::Buffered => self.store.commit(batch, durability),
        }
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        self.syncs.time(|| self.store.persist())
    }

    fn disk_bytes(&self) -> u64 {
        self.store.disk_bytes()
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        let store = self.store.snapshot();
        Arc::new(MeteredStore {
            store,
            syncs: self.syncs.clone(),
            rows_read: self.rows_read.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_value::memory::MemoryStores;

    #[test]
    fn only_commits_that_wait_for_the_disk_are_counted() {
        let stores = MeteredStores::new(Arc::new(MemoryStores::default()));
        let store = stores.open("a").unwrap();
        let batch = || {
            let mut batch = Batch::new();
            batch.put(*b"k", *b"v");
            batch
        };

        store.commit(batch(), Durability::Buffered).unwrap();
        assert_eq!(stores.syncs.distribution().count(), 0);

        store.commit(batch(), Durability::Synced).unwrap();
        store.persist().unwrap();
        assert_eq!(stores.syncs.distribution().count(), 2);

        assert_eq!(store.get(b"k").unwrap().as_deref(), Some(&b"v"[..]));
        assert_eq!(stores.names().unwrap(), ["a"]);
    }

    #[test]
    fn rows_are_counted_in_a_store_and_in_its_snapshots() {
        let stores = MeteredStores::new(Arc::new(MemoryStores::default()));
        let pairs = vec![(vec![1], vec![]), (vec![2], vec![])];
        let store = stores.load("a", &mut [Ok(pairs)].into_iter()).unwrap();

        store.get(&[3]).unwrap();
        store.snapshot().scan(Bound::Unbounded, Bound::Unbounded, 10).unwrap();
        store.snapshot().into_pages().for_each(drop);
        assert_eq!(stores.rows_read.load(Ordering::Relaxed), 1 + 2 + 2);
    }
}
