//! A key-value store that keeps often used values in memory.
//!
//! Most requests read the same few records: those of the cluster, of storage nodes and of
//! directories. In a log-structured merge tree, each such lookup searches every level, so it gets
//! slower as the store grows.
//!
//! Commits are numbered. The cache has the newest value of a key, and the number of a commit since
//! which it has not changed. A snapshot uses the value only if it includes that commit. Scans do
//! not use the cache.

use super::{Batch, Change, Durability, KeyValue, KeyValueError, KeyValueView, Pages, Pair, Pairs};
use dfs_transport::lock::RwLock;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use std::ops::Bound;
use std::sync::Arc;

/// Maximum memory for the cached values of one store, in bytes.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;
/// Memory that an entry needs apart from its key and its value, in bytes.
const ENTRY_BYTES: u64 = 128;

/// A key-value store with a cache. All commits must go through it.
pub struct CachedStore {
    store: Arc<dyn KeyValue>,
    cache: Arc<RwLock<ValueCache>>,
}

struct CachedSnapshot {
    view: Arc<dyn KeyValueView>,
    cache: Arc<RwLock<ValueCache>>,
    /// The snapshot includes at least the commits up to this one.
    commit: u64,
}

/// The cache that a store shares with its snapshots.
struct ValueCache {
    values: Cache<Vec<u8>, CachedValue, ByBytes>,
    /// The number of the last commit that has begun.
    begun: u64,
    /// The number of the last commit that has ended.
    ended: u64,
}

impl ValueCache {
    /// Returns the cached value of `key`, or `Some(None)` if the key is known not to exist.
    ///
    /// Returns `None` if the key is not cached, or may have changed after the commit numbered
    /// `commit`.
    fn get(&self, key: &[u8], commit: u64) -> Option<Option<Vec<u8>>> {
        self.values
            .get(key)
            .filter(|cached| cached.since <= commit)
            .map(|cached| cached.value.clone())
    }
}

struct CachedValue {
    /// `None` if the key does not exist.
    value: Option<Vec<u8>>,
    /// The value has not changed since the commit with this number.
    since: u64,
}

/// Weighs cache entries by their memory use.
struct ByBytes;

impl Weighter<Vec<u8>, CachedValue> for ByBytes {
    fn weight(&self, key: &Vec<u8>, cached: &CachedValue) -> u64 {
        ENTRY_BYTES + (key.len() + cached.value.as_ref().map_or(0, Vec::len)) as u64
    }
}

impl CachedStore {
    /// Puts an empty cache in front of `store`.
    #[must_use]
    pub fn new(store: Arc<dyn KeyValue>) -> CachedStore {
        let values = Cache::with_weighter(CACHE_BYTES, ByBytes);
        CachedStore {
            store,
            cache: Arc::new(RwLock::new(ValueCache { values, begun: 0, ended: 0 })),
        }
    }
}

/// Reads `key` from the cache, or from `view` on a cache miss.
///
/// `view` must include at least the commits up to `commit`.
fn get(
    cache: &RwLock<ValueCache>,
    view: &dyn KeyValueView,
    commit: u64,
    key: &[u8],
) -> Result<Option<Vec<u8>>, KeyValueError> {
    if let Some(value) = cache.read().get(key, commit) {
        return Ok(value);
    }

    let value = view.get(key)?;
    let mut cache = cache.write();
    // Cache the value only if no later commit has begun, which could have changed it.
    if cache.begun == commit {
        cache.values.insert(key.to_vec(), CachedValue { value: value.clone(), since: commit });
    }
    Ok(value)
}

impl KeyValueView for CachedStore {
    /// Reads `key` as of the last finished commit, from the cache if possible.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        let commit = self.cache.read().ended;
        get(&self.cache, &*self.store, commit, key)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        self.store.scan(start, end, limit)
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        self.store.last(start, end)
    }
}

impl KeyValue for CachedStore {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        // Update the cached keys first. Readers ignore the new values until the commit has ended.
        let mut cache = self.cache.write();
        cache.begun += 1;
        let commit_number = cache.begun;
        for change in &batch.changes {
            let (key, value) = match change {
                Change::Put(key, value) => (key, Some(value)),
                Change::Delete(key) => (key, None),
            };
            if cache.values.contains_key(key) {
                cache.values.insert(
                    key.clone(),
                    CachedValue { value: value.cloned(), since: commit_number },
                );
            }
        }
        drop(cache);

        let result = self.store.commit(batch, durability);
        let mut cache = self.cache.write();
        match result {
            Ok(()) => cache.ended = commit_number,
            // The commit failed, so drop the cached values: some may never have been stored.
            Err(_) => cache.values.clear(),
        }
        result
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        self.store.persist()
    }

    fn disk_bytes(&self) -> u64 {
        self.store.disk_bytes()
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        // Read the number of the last finished commit first, so that the snapshot is sure to
        // include that commit.
        let commit = self.cache.read().ended;
        Arc::new(CachedSnapshot { view: self.store.snapshot(), cache: self.cache.clone(), commit })
    }
}

impl KeyValueView for CachedSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        get(&self.cache, &*self.view, self.commit, key)
    }

    fn get_cached(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.cache.read().get(key, self.commit)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        self.view.scan(start, end, limit)
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        self.view.last(start, end)
    }

    fn into_pages(self: Arc<Self>) -> Pages {
        self.view.clone().into_pages()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_value::KeyValueStores;
    use crate::key_value::fjall::FjallStores;
    use crate::key_value::memory::MemoryStores;
    use proptest::prelude::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// Sets all `keys` to `value` in one batch, or deletes them if `value` is `None`.
    fn set(store: &CachedStore, keys: &[u8], value: Option<u64>) -> Result<(), KeyValueError> {
        let change = |&key: &u8| match value {
            Some(value) => Change::Put(vec![key], value.to_be_bytes().into()),
            None => Change::Delete(vec![key]),
        };
        store.commit(Batch { changes: keys.iter().map(change).collect() }, Durability::Buffered)
    }

    /// Reads the value of a one-byte key as a number.
    fn number(view: &dyn KeyValueView, key: u8) -> Option<u64> {
        view.get(&[key]).unwrap().map(|value| u64::from_be_bytes(value.try_into().unwrap()))
    }

    /// A commit updates a cached key, so reading the key again does not touch the underlying store.
    #[test]
    fn a_value_is_read_from_the_store_once_also_if_it_changes() {
        let stores = MemoryStores::default();
        let store = CachedStore::new(stores.open("s").unwrap());
        // Reading key 1 puts it into the cache.
        assert_eq!(number(&store, 1), None);

        // From now on, any read from the underlying store panics.
        stores.store("s").panics.store(true, Ordering::SeqCst);
        set(&store, &[1], Some(7)).unwrap();
        assert_eq!((number(&store, 1), number(&*store.snapshot(), 1)), (Some(7), Some(7)));
    }

    #[test]
    fn the_values_of_a_failed_commit_never_show() {
        let stores = MemoryStores::default();
        let store = CachedStore::new(stores.open("s").unwrap());
        // Reading key 1 caches it as missing.
        assert_eq!(number(&store, 1), None);

        // Setting key 1 to 7 fails in the underlying store.
        stores.store("s").broken.store(true, Ordering::SeqCst);
        set(&store, &[1], Some(7)).unwrap_err();

        // A later successful commit, of another key, must not make the 7 visible.
        stores.store("s").broken.store(false, Ordering::SeqCst);
        set(&store, &[2], Some(8)).unwrap();
        assert_eq!(number(&store, 1), None);
    }

    /// A snapshot taken during commits never sees half a batch, and includes every finished commit.
    #[test]
    fn a_snapshot_during_commits_has_whole_batches_and_all_that_have_ended() {
        let directory = tempfile::tempdir().unwrap();
        let store = CachedStore::new(FjallStores::new(directory.path()).open("s").unwrap());
        let committed_value = AtomicU64::new(0);
        let last_value = 5000;

        std::thread::scope(|threads| {
            // The writer sets keys 1 and 2 to the same rising value, in one batch each time.
            threads.spawn(|| {
                for value in 1..=last_value {
                    set(&store, &[1, 2], Some(value)).unwrap();
                    committed_value.store(value, Ordering::SeqCst);
                    // Evict key 1, key 2 or neither in turn, so that reads mix cache hits and
                    // misses.
                    store.cache.write().values.remove(&vec![1 + (value % 3) as u8]);
                }
            });
            while let before = committed_value.load(Ordering::SeqCst)
                && before < last_value
            {
                let snapshot = store.snapshot();
                let one = number(&*snapshot, 1);
                let two = number(&*snapshot, 2);
                assert!(
                    one == two && one.unwrap_or(0) >= before,
                    "{one:?} and {two:?} after {before}"
                );
            }
        });
    }

    proptest! {
        /// Each step writes a key and takes a snapshot with and without the cache. It then compares
        /// reads from a random pair of snapshots, and from the two stores.
        #[test]
        fn old_and_new_snapshots_read_what_they_would_without_the_cache(
            steps in prop::collection::vec((0..3_u8, prop::option::of(0..99_u64), 0..3_u8, any::<usize>()), 1..40),
        ) {
            let plain = MemoryStores::default().open("s").unwrap();
            let store = CachedStore::new(plain.clone());
            let mut snapshots = Vec::new();
            for (write_key, value, read_key, snapshot_choice) in steps {
                set(&store, &[write_key], value).unwrap();
                snapshots.push((store.snapshot(), plain.snapshot()));

                let (cached, expected) = &snapshots[snapshot_choice % snapshots.len()];
                prop_assert_eq!(number(&**cached, read_key), number(&**expected, read_key));
                prop_assert_eq!(number(&store, read_key), number(&*plain, read_key));
            }
        }
    }
}
