//! A bounded table that evicts its least recently used values, and tracks the fetches in flight.
//!
//! It also limits wasted prefetches. Each prefetched value costs one credit, and its first use
//! earns two. So the credit runs out once more than half of them go unused.

use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Estimated memory of an entry without its value, in bytes.
pub(super) const ENTRY_BYTES: usize = 256;
/// This many values that were not prefetched earn one credit, so that prefetching can resume.
const MISSES_PER_CREDIT: usize = 32;
/// How long a reader waits for a prefetch before it fetches the value itself.
const PREFETCH_WAIT_MAX: Duration = Duration::from_millis(250);

/// Why a value is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A caller needs it now.
    Demand,
    /// A caller may need it soon.
    Prefetch,
}

/// Cached values that concurrent readers share.
pub(super) struct CacheTable<K, V>(Mutex<TableState<K, V>>);

struct TableState<K, V> {
    entries: BTreeMap<K, TableEntry<V>>,
    /// The keys of `entries` by their last use.
    order: BTreeMap<u64, K>,
    /// Increases with each use.
    clock: u64,
    bytes: usize,
    bytes_max: usize,
    fetches: BTreeMap<K, RunningFetch>,
    /// The credit for prefetches, multiplied by [`MISSES_PER_CREDIT`].
    credit: usize,
    credit_max: usize,
}

struct TableEntry<V> {
    value: V,
    bytes: usize,
    last_use: u64,
    /// True if the value was prefetched, and nobody has used it yet.
    is_unused: bool,
}

#[derive(Clone)]
struct RunningFetch {
    purpose: Purpose,
    /// Closes when the fetch ends.
    end: watch::Receiver<()>,
}

/// Marks keys as being fetched. Dropping it wakes the readers that wait for them.
pub(super) struct FetchGuard<'t, K: Ord, V> {
    table: &'t CacheTable<K, V>,
    keys: Vec<K>,
    _end: watch::Sender<()>,
}

impl<K: Ord, V> Drop for FetchGuard<'_, K, V> {
    fn drop(&mut self) {
        let mut state = self.table.0.lock();
        for key in &self.keys {
            state.fetches.remove(key);
        }
    }
}

impl<K: Ord, V> TableState<K, V> {
    fn remove(&mut self, key: &K) {
        if let Some(entry) = self.entries.remove(key) {
            self.order.remove(&entry.last_use);
            self.bytes -= entry.bytes;
        }
    }
}

impl<K: Ord + Copy, V: Clone> CacheTable<K, V> {
    /// Creates a table that stops prefetches after `unused_max` unused values.
    pub(super) fn new(bytes_max: usize, unused_max: usize) -> Self {
        CacheTable(Mutex::new(TableState {
            entries: BTreeMap::new(),
            order: BTreeMap::new(),
            clock: 0,
            bytes: 0,
            bytes_max,
            fetches: BTreeMap::new(),
            credit: unused_max * MISSES_PER_CREDIT,
            credit_max: unused_max * MISSES_PER_CREDIT,
        }))
    }

    /// Returns a value, and records its use.
    pub(super) fn get(&self, key: K) -> Option<V> {
        let state = &mut *self.0.lock();
        let entry = state.entries.get_mut(&key)?;

        state.clock += 1;
        state.order.remove(&entry.last_use);
        state.order.insert(state.clock, key);
        entry.last_use = state.clock;

        if std::mem::take(&mut entry.is_unused) {
            state.credit = (state.credit + 2 * MISSES_PER_CREDIT).min(state.credit_max);
        }
        Some(entry.value.clone())
    }

    /// Returns true if a valid value is cached, or if one is being fetched. This is not a use.
    pub(super) fn expects(&self, key: K, is_valid: impl FnOnce(&V) -> bool) -> bool {
        let state = self.0.lock();
        state.fetches.contains_key(&key)
            || state.entries.get(&key).is_some_and(|entry| is_valid(&entry.value))
    }

    /// Adds or replaces a value that takes `bytes` bytes, and evicts others to make space.
    pub(super) fn insert(&self, key: K, value: V, bytes: usize, purpose: Purpose) {
        let state = &mut *self.0.lock();
        let bytes = bytes + ENTRY_BYTES;

        state.remove(&key);
        while state.bytes + bytes > state.bytes_max
            && let Some((_, oldest_key)) = state.order.pop_first()
        {
            state.remove(&oldest_key);
        }

        state.credit = match purpose {
            Purpose::Demand => (state.credit + 1).min(state.credit_max),
            Purpose::Prefetch => state.credit.saturating_sub(MISSES_PER_CREDIT),
        };

        let is_unused = purpose == Purpose::Prefetch;
        state.clock += 1;
        state.bytes += bytes;
        state.order.insert(state.clock, key);
        state.entries.insert(key, TableEntry { value, bytes, last_use: state.clock, is_unused });
    }

    /// Returns how many more values may be prefetched.
    pub(super) fn credit(&self) -> usize {
        self.0.lock().credit / MISSES_PER_CREDIT
    }

    /// Marks keys as being fetched, except those that another fetch has marked.
    pub(super) fn begin_fetch(&self, mut keys: Vec<K>, purpose: Purpose) -> FetchGuard<'_, K, V> {
        let (sender, end) = watch::channel(());
        let fetch = RunningFetch { purpose, end };

        let mut state = self.0.lock();
        keys.retain(|key| !state.fetches.contains_key(key));
        state.fetches.extend(keys.iter().map(|key| (*key, fetch.clone())));
        FetchGuard { table: self, keys, _end: sender }
    }

    /// Waits for the fetch of one of `keys`, if any is running. That fetch may fail.
    pub(super) async fn await_fetch(&self, keys: &[K]) {
        let fetch = keys.iter().find_map(|key| self.0.lock().fetches.get(key).cloned());
        let Some(RunningFetch { purpose, mut end }) = fetch else { return };

        if purpose == Purpose::Prefetch {
            let _ = timeout(PREFETCH_WAIT_MAX, end.changed()).await;
        } else {
            let _ = end.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::time::Instant;

    /// Returns a table for three values, with a credit of eight.
    fn table() -> CacheTable<usize, ()> {
        CacheTable::new(3 * ENTRY_BYTES, 8)
    }

    #[test]
    fn the_least_recently_used_value_is_evicted() {
        let table = table();
        for key in [1, 2, 3, 3] {
            table.insert(key, (), 0, Purpose::Demand);
        }

        table.get(1);
        table.insert(4, (), 0, Purpose::Demand);
        assert_eq!([1, 2, 3, 4].map(|key| table.get(key).is_some()), [true, false, true, true]);
    }

    #[test]
    fn prefetching_stops_if_more_than_half_goes_unused_and_resumes_later() {
        let table = table();
        let prefetch_and_use_one_in = |period: usize| {
            for key in 0..60 {
                table.insert(key, (), 0, Purpose::Prefetch);
                if key % period == 0 {
                    // Only the first use counts.
                    table.get(key);
                    table.get(key);
                }
            }
            table.credit()
        };
        assert_eq!(prefetch_and_use_one_in(2), 7);
        assert_eq!(prefetch_and_use_one_in(3), 0);

        for key in 0..MISSES_PER_CREDIT {
            table.insert(key, (), 0, Purpose::Demand);
        }
        assert_eq!(table.credit(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_until_a_fetch_ends_but_not_for_a_stuck_prefetch() {
        let table = table();
        let fetch = table.begin_fetch(vec![1], Purpose::Demand);
        let _prefetch = table.begin_fetch(vec![1, 2], Purpose::Prefetch);
        let mut reader = Box::pin(table.await_fetch(&[1]));
        assert!(reader.as_mut().now_or_never().is_none());

        let start = Instant::now();
        table.await_fetch(&[2]).await;
        assert_eq!(start.elapsed(), PREFETCH_WAIT_MAX);
        assert!(reader.as_mut().now_or_never().is_none());

        drop(fetch);
        assert!(reader.now_or_never().is_some());
    }
}
