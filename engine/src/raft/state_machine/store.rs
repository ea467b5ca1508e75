//! Opens the key-value store of the metadata state, and replaces it if it is damaged.
//!
//! Damage may only show when a part of the store is read. The failure is then noted in a small
//! file, and the next start replaces the store. A store that failed for another reason, such as a
//! full disk, is checked by reading it completely.

use super::install::store_name;
use super::{
    APPLIED_KEY, CurrentSnapshot, DIGEST_KEY, LOG_BYTES_KEY, MEMBERSHIP_KEY, RAISED_AT_KEY,
    StateStore, StateSummary, codec, summarise,
};
use crate::disk::{Disk, if_exists};
use crate::key_value::cached::CachedStore;
use crate::key_value::{
    self, Batch, Durability, KeyValue, KeyValueError, KeyValueStores, KeyValueView, Pages, Pair,
    Pairs,
};
use crate::raft::DIRECTORY;
use crate::raft::codec::{CodecError, LogIdForm, StoredMembershipForm};
use crate::raft::snapshot::{SnapshotFile, StatePosition};
use crate::raft::types::{LogId, StoredMembership};
use crate::raft::view::StoreView;
use dfs_metadata::{SECRET_KEY, StateError, StorageNodes};
use dfs_transport::lock::Mutex;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// An open store and the summary of the state in it.
type OpenState = (Arc<dyn KeyValue>, StateSummary);

/// How the state's store failed while it was in use. Each kind has its own marker file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StoreFailure {
    /// The store may be damaged.
    Unknown,
    /// The store reported damaged data.
    Damaged,
}

impl StoreFailure {
    /// Returns the path of the marker file that records this failure for the next start.
    fn path(self) -> &'static str {
        match self {
            StoreFailure::Unknown => "raft/state-failed",
            StoreFailure::Damaged => "raft/state-damaged",
        }
    }

    /// Returns the worst failure that an earlier process recorded in a marker file.
    fn read_marker(disk: &dyn Disk) -> io::Result<Option<StoreFailure>> {
        for failure in [StoreFailure::Damaged, StoreFailure::Unknown] {
            match disk.open(failure.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => return file.map(|_| Some(failure)),
            }
        }

        Ok(None)
    }

    /// Removes the marker files of all failures.
    fn remove_markers(disk: &dyn Disk) -> io::Result<()> {
        for failure in [StoreFailure::Damaged, StoreFailure::Unknown] {
            if_exists(disk.remove(failure.path()))?;
        }

        disk.sync_directory(DIRECTORY)
    }
}

/// Opens the state in the key-value store `number`.
///
/// If the store is missing, incomplete, damaged or older than `snapshot`, a new store replaces it.
/// The new store is filled from `snapshot`, or stays empty if there is none. A snapshot that
/// proves to be damaged is set to `None`.
///
/// # Errors
/// The disk failed. The store may still be intact, and is left as it is.
pub(super) fn open(
    disk: &Arc<dyn Disk>,
    stores: &dyn KeyValueStores,
    number: u64,
    snapshot: &mut Option<CurrentSnapshot>,
) -> io::Result<(StateStore, StateSummary)> {
    let name = store_name(number);
    let failure = StoreFailure::read_marker(&**disk)?;
    let snapshot_index =
        snapshot.as_ref().and_then(|snapshot| snapshot.position.last).map(|last| last.index);

    let mut state = match open_existing(stores, &name, failure) {
        Ok(state) => state,
        Err(KeyValueError::Damaged(error)) => {
            tracing::error!(
                %error,
                "the metadata state is damaged; setting it aside and restoring it from the last \
                 snapshot"
            );
            stores.set_aside(&name).map_err(io::Error::other)?;
            None
        }
        Err(error) => return Err(io::Error::other(error)),
    };

    // Check the whole snapshot before it replaces anything.
    let needs_snapshot = state.as_ref().is_none_or(|(_, summary)| summary.applied < snapshot_index);
    if needs_snapshot && let Some(current) = snapshot {
        match current.file.verify() {
            Ok(_) => state = None,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!("the metadata snapshot is damaged and will be replaced");
                *snapshot = None;
            }
            Err(error) => return Err(error),
        }
    }

    let (store, summary) = match state {
        Some(state) => state,
        None => {
            stores.remove(&name).map_err(io::Error::other)?;
            fill(stores, &name, snapshot.as_ref().map(|snapshot| &snapshot.file))?
        }
    };

    // The store has been checked or replaced, so the previous process's failure is resolved.
    if failure.is_some() {
        StoreFailure::remove_markers(&**disk)?;
    }
    Ok((StateStore::new(number, store, disk.clone()), summary))
}

/// Opens the store `name`. Returns `None` if it does not exist or was never filled completely.
///
/// `failure` is what the previous process recorded. Known damage is returned as an error, and after
/// any other failure the whole store is read to check it.
fn open_existing(
    stores: &dyn KeyValueStores,
    name: &str,
    failure: Option<StoreFailure>,
) -> Result<Option<OpenState>, KeyValueError> {
    if !stores.names()?.iter().any(|other| other == name) {
        return Ok(None);
    }
    if failure == Some(StoreFailure::Damaged) {
        return Err(unreadable());
    }

    let store = stores.open(name)?;
    if failure.is_some() {
        read_all(&*store)?;
    }

    Ok(summary(&*store)?.map(|summary| (store, summary)))
}

/// Reads the whole store to find damage.
///
/// Also looks up one key per page, because lookups use other parts of the files than scans.
fn read_all(store: &dyn KeyValue) -> Result<(), KeyValueError> {
    for page in key_value::pages(store, Bound::Unbounded, Bound::Unbounded) {
        if let Some((key, _)) = page?.first() {
            store.get(key)?;
        }
    }

    Ok(())
}

/// Creates the key-value store `name`, and fills it from the snapshot if there is one.
pub(super) fn fill(
    stores: &dyn KeyValueStores,
    name: &str,
    snapshot: Option<&SnapshotFile>,
) -> io::Result<OpenState> {
    let mut batch = Batch::new();
    let mut position = StatePosition::default();
    let store = match snapshot {
        Some(snapshot) => {
            position = snapshot.position()?;
            if let Some(secret) = snapshot.secret()? {
                batch.put(SECRET_KEY, secret);
            }

            let mut reader = snapshot.reader()?;
            let next_page = || reader.next_page().map_err(KeyValueError::Io).transpose();
            stores.load(name, &mut std::iter::from_fn(next_page))
        }
        None => stores.open(name),
    };
    // Keep the error's kind, which tells a damaged snapshot from a failed disk.
    let store = store.map_err(|error| match error {
        KeyValueError::Io(error) => error,
        error => io::Error::other(error),
    })?;

    // Write the position last, because it marks the store as complete.
    if position.membership.log_id().is_some() {
        batch.put(MEMBERSHIP_KEY, codec::encode(&StoredMembershipForm::from(&position.membership)));
    }
    if let Some(last) = position.last {
        batch.put(APPLIED_KEY, codec::encode(&LogIdForm::from(last)));
    }
    if let Some(index) = position.raised_at {
        batch.put(RAISED_AT_KEY, codec::encode(&index));
    }
    batch.put(DIGEST_KEY, codec::encode(&position.digest));
    batch.put(LOG_BYTES_KEY, codec::encode(&position.log_bytes));
    store.commit(batch, Durability::Synced).map_err(io::Error::other)?;

    let summary = summary(&*store).map_err(io::Error::other)?.ok_or(CodecError::Damaged)?;
    Ok((store, summary))
}

/// Reads the position of a state in the log. Returns `None` if the store is incomplete.
pub(super) fn position(view: &dyn KeyValueView) -> Result<Option<StatePosition>, KeyValueError> {
    let damaged = |error: CodecError| KeyValueError::Damaged(Box::new(error));
    // A store without this key is incomplete, because filling a store writes it last.
    let Some(log_bytes) = view.get(&LOG_BYTES_KEY)? else { return Ok(None) };

    let last = view
        .get(&APPLIED_KEY)?
        .map(|bytes| codec::decode::<LogIdForm>(&bytes))
        .transpose()
        .map_err(damaged)?;
    let membership = match view.get(&MEMBERSHIP_KEY)? {
        Some(bytes) => codec::decode::<StoredMembershipForm>(&bytes)
            .and_then(TryInto::try_into)
            .map_err(damaged)?,
        None => StoredMembership::default(),
    };
    let log_bytes = codec::decode(&log_bytes).map_err(damaged)?;
    let read_number = |key: &[u8]| -> Result<Option<u64>, KeyValueError> {
        view.get(key)?.map(|bytes| codec::decode(&bytes)).transpose().map_err(damaged)
    };

    Ok(Some(StatePosition {
        last: last.map(LogId::from),
        membership,
        log_bytes,
        digest: read_number(&DIGEST_KEY)?.unwrap_or(0),
        raised_at: read_number(&RAISED_AT_KEY)?,
    }))
}

/// Reads the summary of the state in a store. Returns `None` if the store is incomplete.
fn summary(store: &dyn KeyValue) -> Result<Option<StateSummary>, KeyValueError> {
    let Some(StatePosition { last, log_bytes, digest, raised_at, .. }) = position(store)? else {
        return Ok(None);
    };

    let view = StoreView(store);
    let state = StorageNodes::read(&view).and_then(|nodes| summarise(&view, Arc::new(nodes)));
    // Unwrap the store's own errors. Any other error means that the state is damaged.
    let state = state.map_err(|error| match error {
        StateError::Damaged(record) => KeyValueError::Damaged(Box::new(record)),
        StateError::Store(error) => {
            error.downcast().map_or_else(KeyValueError::Damaged, |error| *error)
        }
    })?;

    let applied = last.map(|last| last.index);
    Ok(Some(StateSummary { applied, log_bytes, digest, raised_at, ..state }))
}

impl StateStore {
    /// Wraps a store with a cache, and records its failures on `disk`.
    pub(super) fn new(number: u64, store: Arc<dyn KeyValue>, disk: Arc<dyn Disk>) -> StateStore {
        let failures = Arc::new(FailureRecorder { disk, worst: Mutex::new(None) });
        let cached_store: Arc<dyn KeyValue> = Arc::new(CachedStore::new(store));
        StateStore { number, store: Arc::new(MonitoredStore { inner: cached_store, failures }) }
    }
}

/// Records store failures in marker files, so that the next start checks or replaces the store.
struct FailureRecorder {
    disk: Arc<dyn Disk>,
    /// The most severe failure so far.
    worst: Mutex<Option<StoreFailure>>,
}

impl FailureRecorder {
    /// Returns the outcome of a store operation unchanged, and records it if it is a failure.
    fn record_if_failed<T>(&self, outcome: Result<T, KeyValueError>) -> Result<T, KeyValueError> {
        if let Err(error) = &outcome {
            self.record(error);
        }
        outcome
    }

    /// Creates the error's marker file, unless an equal or worse failure is already recorded.
    fn record(&self, error: &KeyValueError) {
        let failure = match error {
            KeyValueError::Damaged(_) => StoreFailure::Damaged,
            KeyValueError::Io(_) => StoreFailure::Unknown,
        };

        let mut worst = self.worst.lock();
        if *worst >= Some(failure) {
            return;
        }
        *worst = Some(failure);
        tracing::error!(%error, "the metadata store failed");

        let result = self
            .disk
            .open_or_create(failure.path())
            .and_then(|_| self.disk.sync_directory(DIRECTORY));
        if let Err(error) = result {
            tracing::error!(
                %error,
                "cannot record the store's failure; the next start may use the damaged store"
            );
        }
    }
}

/// A key-value store, or a snapshot of one, whose failures are noted on the disk.
struct MonitoredStore<V: ?Sized> {
    inner: Arc<V>,
    failures: Arc<FailureRecorder>,
}

impl<V: KeyValueView + ?Sized> KeyValueView for MonitoredStore<V> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        self.failures.record_if_failed(self.inner.get(key))
    }

    fn get_cached(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.inner.get_cached(key)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        self.failures.record_if_failed(self.inner.scan(start, end, limit))
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        self.failures.record_if_failed(self.inner.last(start, end))
    }

    fn into_pages(self: Arc<Self>) -> Pages {
        let failures = self.failures.clone();
        Box::new(self.inner.clone().into_pages().map(move |page| failures.record_if_failed(page)))
    }
}

impl KeyValue for MonitoredStore<dyn KeyValue> {
    /// Commits the batch, unless an earlier read found damage.
    ///
    /// The error stops the node, and its next start restores the state.
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        if *self.failures.worst.lock() == Some(StoreFailure::Damaged) {
            return Err(unreadable());
        }

        self.failures.record_if_failed(self.inner.commit(batch, durability))
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        self.failures.record_if_failed(self.inner.persist())
    }

    fn disk_bytes(&self) -> u64 {
        self.inner.disk_bytes()
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        Arc::new(MonitoredStore { inner: self.inner.snapshot(), failures: self.failures.clone() })
    }
}

/// Returns the error for a store in which an earlier read found damage.
fn unreadable() -> KeyValueError {
    KeyValueError::Damaged("part of it could not be read".into())
}
