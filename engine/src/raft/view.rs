//! Read access to the metadata state for the functions in `dfs_metadata`.

use super::inspect;
use super::state_machine::StateStore;
use crate::key_value::{KeyValueError, KeyValueView};
use dfs_core::types::id::InodeId;
use dfs_metadata::{Pairs, ReadScope, ReadSet, StateError, StateReader, StorageNodes, TrackedView};
use dfs_transport::lock::Mutex;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// An immutable snapshot of the metadata state. Reading from it blocks the thread.
///
/// Hold a view only for one request, because it prevents the removal of old data from the disk.
#[derive(Clone)]
pub struct StateView {
    snapshot: Option<StateSnapshot>,
    storage_nodes: Arc<StorageNodes>,
    /// If present, collects the keys that this view and its clones read.
    read_set: Option<Arc<Mutex<ReadSet>>>,
}

#[derive(Clone)]
struct StateSnapshot {
    view: Arc<dyn KeyValueView>,
    /// Prevents the removal of the key-value store while it is read.
    _store: Arc<StateStore>,
}

impl StateView {
    /// Takes a snapshot of the state in `store`. If `store` is `None`, every read fails.
    pub(super) fn new(
        store: Option<Arc<StateStore>>,
        storage_nodes: Arc<StorageNodes>,
    ) -> StateView {
        let snapshot =
            store.map(|store| StateSnapshot { view: store.store.snapshot(), _store: store });
        StateView { snapshot, storage_nodes, read_set: None }
    }

    /// Returns a view of the same state that adds the keys which it reads to `read_set`.
    pub(super) fn tracked(self, read_set: Arc<Mutex<ReadSet>>) -> StateView {
        StateView { read_set: Some(read_set), ..self }
    }

    /// Runs `read` on `source`, and adds its keys to the read set if this view is tracked.
    fn track<T>(&self, source: &dyn StateReader, read: impl FnOnce(&dyn StateReader) -> T) -> T {
        let Some(read_set) = &self.read_set else { return read(source) };
        let tracked_view = TrackedView::new(source);
        let output = read(&tracked_view);

        let ReadSet { keys, ranges } = tracked_view.into_read_set();
        let mut read_set = read_set.lock();
        read_set.keys.extend(keys);
        read_set.ranges.extend(ranges);
        output
    }

    /// Returns the registered storage nodes.
    #[must_use]
    pub fn storage_nodes(&self) -> &StorageNodes {
        &self.storage_nodes
    }

    /// Returns the index of the last log entry that this state contains.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn applied(&self) -> Result<u64, KeyValueError> {
        Ok(inspect::applied(self.view()?)?.map_or(0, |last| last.index))
    }

    /// Runs `read` with a reader that never blocks. It fails on a cache miss, and for all scans.
    pub(super) fn read_cached<T>(&self, read: impl FnOnce(&dyn StateReader) -> T) -> T {
        self.track(&CachedView(self), read)
    }

    /// Returns the underlying key-value snapshot. Fails if the engine had already shut down.
    fn view(&self) -> Result<&dyn KeyValueView, KeyValueError> {
        let snapshot =
            self.snapshot.as_ref().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected))?;
        Ok(&*snapshot.view)
    }
}

impl std::fmt::Debug for StateView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StateView")
    }
}

impl StateReader for StateView {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.track(&StoreView(self.view()?), |view| view.get(key))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        self.track(&StoreView(self.view()?), |view| view.scan(start, end, limit))
    }

    fn note_summary(&self, directory: InodeId) {
        self.track(&CachedView(self), |view| view.note_summary(directory));
    }

    fn note_scope(&self, scope: ReadScope) {
        self.track(&CachedView(self), |view| view.note_scope(scope));
    }
}

/// Reads only the records of a [`StateView`] that are cached in memory.
struct CachedView<'v>(&'v StateView);

impl StateReader for CachedView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.0.view()?.get_cached(key).ok_or_else(not_cached)
    }

    /// Always reports a cache miss, because the cache cannot serve scans.
    fn scan(&self, _: Bound<&[u8]>, _: Bound<&[u8]>, _: usize) -> Result<Pairs, StateError> {
        Err(not_cached())
    }
}

/// Returns the error for a cache miss, after which the caller repeats the read on another thread.
fn not_cached() -> StateError {
    KeyValueError::Io(io::ErrorKind::WouldBlock.into()).into()
}

/// Reads the metadata state directly from a key-value store, which must not change meanwhile.
#[derive(Clone, Copy)]
pub struct StoreView<'s>(pub &'s dyn KeyValueView);

impl std::fmt::Debug for StoreView<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StoreView")
    }
}

impl StateReader for StoreView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.0.get(key)?)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        Ok(self.0.scan(start, end, limit)?)
    }
}
