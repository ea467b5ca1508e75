//! Simulated key-value stores, which replace fjall because it needs threads and real files.
//!
//! A store consists of its durable content and the batches that were committed later. A power cut
//! keeps only the first few of those batches, as a journal does. A process crash keeps all of them.
//! After either kind of crash, all operations on older handles fail. Creating or removing a store
//! is durable at once.

mod table;

use crate::world::disk::Crash;
use crate::world::meter;
use crate::world::random::Random;
use dfs_engine::key_value::{
    Batch, Durability, KeyValue, KeyValueError, KeyValueStores, KeyValueView, Pairs,
};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use table::VersionedTable;

/// The key-value stores of one data directory. All clones refer to the same stores.
#[derive(Clone, Default)]
pub struct ModelStores(Arc<Mutex<StoresState>>);

#[derive(Default)]
struct StoresState {
    /// Increases with each crash. Operations on handles from before the last crash fail.
    incarnation: u64,
    stores: BTreeMap<String, StoreEntry>,
}

#[derive(Default)]
struct StoreEntry {
    table: Arc<Mutex<VersionedTable>>,
    is_open: bool,
    /// True if opening the store fails.
    is_damaged: bool,
}

impl StoreEntry {
    fn closed(table: VersionedTable) -> StoreEntry {
        StoreEntry { table: Arc::new(Mutex::new(table)), ..StoreEntry::default() }
    }
}

impl ModelStores {
    /// Returns a handle to the stores that works until the next crash.
    pub fn mount(&self) -> Arc<dyn KeyValueStores> {
        Arc::new(Mount { stores: self.clone(), incarnation: self.state().incarnation })
    }

    /// Invalidates all open handles. A power cut can also lose the latest unsynced batches.
    pub fn crash(&self, crash: Crash, random: &mut Random) {
        let mut state = self.state();
        state.incarnation += 1;

        for store in state.stores.values_mut() {
            // Move the surviving data to a new table. Older handles keep the old table, which fails
            // from now on.
            let survivor = {
                let mut old_table = store.table.lock();
                let pending_batches = old_table.pending_batches();
                let kept_batches = match crash {
                    Crash::Process => pending_batches,
                    Crash::Power => random.within(0..=pending_batches as u64) as usize,
                };
                old_table.crash(kept_batches)
            };
            *store = StoreEntry { is_damaged: store.is_damaged, ..StoreEntry::closed(survivor) };
        }
    }

    /// Makes all operations on the store with this name fail until its machine restarts.
    pub fn fail(&self, name: &str) {
        if let Some(store) = self.state().stores.get(name) {
            store.table.lock().fail();
        }
    }

    /// Marks all stores as damaged.
    ///
    /// Open stores keep working, but a damaged store cannot be opened again until it is removed.
    pub fn damage(&self) {
        for store in self.state().stores.values_mut() {
            store.is_damaged = true;
        }
    }

    /// Replaces all stores with the durable content of `from`, and invalidates all open handles.
    pub fn restore(&self, from: &ModelStores) {
        let copies = from.durable_copies();

        let mut state = self.state();
        state.incarnation += 1;
        for store in std::mem::replace(&mut state.stores, copies).into_values() {
            store.table.lock().fail();
        }
    }

    /// Returns new stores with a copy of the durable content of these stores.
    pub fn durable_copy(&self) -> ModelStores {
        ModelStores(Arc::new(Mutex::new(StoresState {
            incarnation: 0,
            stores: self.durable_copies(),
        })))
    }

    fn durable_copies(&self) -> BTreeMap<String, StoreEntry> {
        let copy = |store: &StoreEntry| StoreEntry::closed(store.table.lock().durable_copy());
        self.state().stores.iter().map(|(name, store)| (name.clone(), copy(store))).collect()
    }

    /// Returns a store's current content, even if it is open, has failed, or its machine is off.
    pub fn peek(&self, name: &str) -> Option<Arc<dyn KeyValueView>> {
        Some(Snapshot::take(&self.state().stores.get(name)?.table, StoreFailure::Ignored))
    }

    fn state(&self) -> MutexGuard<'_, StoresState> {
        self.0.lock()
    }
}

/// Access to the stores until the next crash.
struct Mount {
    stores: ModelStores,
    incarnation: u64,
}

impl Mount {
    /// Locks the stores' state. Fails if the machine has crashed since this handle was created.
    fn alive(&self) -> Result<MutexGuard<'_, StoresState>, KeyValueError> {
        let state = self.stores.state();
        if state.incarnation == self.incarnation {
            Ok(state)
        } else {
            Err(io::Error::other("the machine of these stores has stopped").into())
        }
    }
}

impl KeyValueStores for Mount {
    fn open(&self, name: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let mut state = self.alive()?;
        let store = state.stores.entry(name.to_owned()).or_default();
        if store.is_damaged {
            return Err(KeyValueError::Damaged("the simulated store is damaged".into()));
        }
        if store.is_open {
            return Err(io::Error::from(io::ErrorKind::ResourceBusy).into());
        }

        store.is_open = true;
        Ok(Arc::new(OpenStore {
            stores: self.stores.clone(),
            incarnation: self.incarnation,
            name: name.to_owned(),
            table: store.table.clone(),
        }))
    }

    fn remove(&self, name: &str) -> Result<(), KeyValueError> {
        let mut state = self.alive()?;
        if state.stores.get(name).is_some_and(|store| store.is_open) {
            return Err(io::Error::from(io::ErrorKind::ResourceBusy).into());
        }

        state.stores.remove(name);
        Ok(())
    }

    /// Removes a damaged store. Production keeps its files for an investigation, but here there are
    /// none.
    fn set_aside(&self, name: &str) -> Result<(), KeyValueError> {
        self.remove(name)
    }

    fn names(&self) -> Result<Vec<String>, KeyValueError> {
        Ok(self.alive()?.stores.keys().cloned().collect())
    }
}

/// An open store. Dropping it closes the store.
struct OpenStore {
    stores: ModelStores,
    incarnation: u64,
    name: String,
    table: Arc<Mutex<VersionedTable>>,
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        let mut state = self.stores.state();
        // After a crash, the store may have been reopened by a newer handle.
        if state.incarnation == self.incarnation
            && let Some(store) = state.stores.get_mut(&self.name)
        {
            store.is_open = false;
        }
    }
}

impl KeyValueView for OpenStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        meter::count_rows_read(1);
        Ok(self.table.lock().alive()?.get(None, key))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        let mut table = self.table.lock();
        let rows = table.alive()?.scan(None, start, end, limit);
        if meter::is_measuring() {
            meter::count_rows_read(table.scanned_rows(start, end, limit, &rows));
        }
        Ok(rows)
    }

    fn last(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> Result<Option<(Vec<u8>, Vec<u8>)>, KeyValueError> {
        Ok(self.table.lock().alive()?.last(None, start, end))
    }
}

impl KeyValue for OpenStore {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        let mut table = self.table.lock();
        table.alive()?.commit(batch);
        if durability == Durability::Synced {
            table.persist();
            meter::count_sync(meter::SyncKind::Journal);
        }
        Ok(())
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        self.table.lock().alive()?.persist();
        meter::count_sync(meter::SyncKind::Journal);
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        Snapshot::take(&self.table, StoreFailure::Applies)
    }
}

/// Whether reads from a snapshot fail when the store has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreFailure {
    Ignored,
    Applies,
}

/// A read-only view of a store at one version.
struct Snapshot {
    table: Arc<Mutex<VersionedTable>>,
    version: u64,
    /// If true, reading works even if the store has failed.
    ignores_failure: bool,
}

impl Snapshot {
    fn take(table: &Arc<Mutex<VersionedTable>>, failure: StoreFailure) -> Arc<Snapshot> {
        let version = table.lock().take_snapshot();
        Arc::new(Snapshot {
            table: table.clone(),
            version,
            ignores_failure: failure == StoreFailure::Ignored,
        })
    }

    /// Counts the reads of nodes, but not those of the simulator's own checks.
    fn count_rows_read(&self, rows: usize) {
        if !self.ignores_failure {
            meter::count_rows_read(rows);
        }
    }

    fn table(&self) -> Result<MutexGuard<'_, VersionedTable>, KeyValueError> {
        let mut table = self.table.lock();
        if !self.ignores_failure {
            table.alive()?;
        }
        Ok(table)
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.table.lock().release_snapshot(self.version);
    }
}

impl KeyValueView for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        self.count_rows_read(1);
        Ok(self.table()?.get(Some(self.version), key))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        let table = self.table()?;
        let rows = table.scan(Some(self.version), start, end, limit);
        if meter::is_measuring() {
            self.count_rows_read(table.scanned_rows(start, end, limit, &rows));
        }
        Ok(rows)
    }

    fn last(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> Result<Option<(Vec<u8>, Vec<u8>)>, KeyValueError> {
        Ok(self.table()?.last(Some(self.version), start, end))
    }
}

impl fmt::Debug for ModelStores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ModelStores")
    }
}

#[cfg(test)]
mod tests;
