//! The interface to ordered key-value stores. The Raft state machine and the chunk index each use
//! one.
//!
//! A store maps byte strings to byte strings. Users that need several tables start their keys with
//! a prefix for each table. All methods block the thread, so call them on a worker thread, and
//! write from one thread only.

pub mod cached;
#[cfg(test)]
#[path = "../tests/conformance/key_value.rs"]
mod conformance;
pub mod fjall;
#[cfg(test)]
pub(crate) mod memory;
pub mod metered;

pub use dfs_metadata::is_empty_range;

use crate::disk::known_files::LostFile;
use std::ops::{Bound, Deref};
use std::sync::Arc;

/// A key and its value in a key-value store.
pub type Pair = (Vec<u8>, Vec<u8>);
/// Pairs of key and value, in ascending order of the keys.
pub type Pairs = Vec<Pair>;
/// An iterator over pages of key-value pairs. The caller must stop at the first error.
pub type Pages = Box<dyn Iterator<Item = Result<Pairs, KeyValueError>> + Send>;

/// Read access to a key-value store or to a snapshot of one.
pub trait KeyValueView: Send + Sync + 'static {
    /// Returns the value of a key, or `None` if the key does not exist.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError>;

    /// Looks up a key in memory only, without blocking.
    ///
    /// Returns `None` on a cache miss, and `Some(None)` if the key is known not to exist.
    fn get_cached(&self, _key: &[u8]) -> Option<Option<Vec<u8>>> {
        None
    }

    /// Returns the first `limit` pairs with keys between `start` and `end`, in ascending order.
    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError>;

    /// Returns the pair with the highest key between `start` and `end`, or `None` if there is no
    /// key between them.
    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError>;

    /// Returns all pairs, in pages.
    ///
    /// Prefer this to [`pages`] for reading a whole snapshot. It can release the snapshot early,
    /// whereas a live snapshot may make its store keep all later commits in memory.
    fn into_pages(self: Arc<Self>) -> Pages {
        Box::new(pages(self, Bound::Unbounded, Bound::Unbounded))
    }
}

/// Maximum number of pairs in a page that [`pages`] returns.
const PAGE_PAIRS: usize = 1024;

/// Iterates over all pairs with keys between `start` and `end`, in pages.
///
/// No page is empty. The iteration ends after the first error.
pub fn pages<'v>(
    view: impl Deref<Target: KeyValueView> + 'v,
    start: Bound<&[u8]>,
    end: Bound<&'v [u8]>,
) -> impl Iterator<Item = Result<Pairs, KeyValueError>> + 'v {
    // `None` once the iteration is over.
    let mut next_start = Some(start.map(<[u8]>::to_vec));

    std::iter::from_fn(move || {
        let page_start = next_start.take()?;
        let page = view.scan(page_start.as_ref().map(Vec::as_slice), end, PAGE_PAIRS);
        if let Ok(pairs) = &page {
            // An empty page ends the iteration. Only a full page can be followed by another.
            let (last_key, _) = pairs.last()?;
            if pairs.len() == PAGE_PAIRS {
                next_start = Some(Bound::Excluded(last_key.clone()));
            }
        }
        Some(page)
    })
}

/// An ordered key-value store that can be written.
pub trait KeyValue: KeyValueView {
    /// Applies all changes of a batch atomically.
    ///
    /// With [`Durability::Synced`], waits until this batch and all earlier ones are durable.
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError>;

    /// Waits until all earlier batches are durable.
    fn persist(&self) -> Result<(), KeyValueError>;

    /// Returns a snapshot of the store's current content in constant time. Later commits do not
    /// change the snapshot.
    fn snapshot(&self) -> Arc<dyn KeyValueView>;

    /// Returns the approximate size of the pairs on disk in bytes, or 0 if it is unknown.
    fn disk_bytes(&self) -> u64 {
        0
    }
}

/// The named key-value stores of a data directory.
pub trait KeyValueStores: Send + Sync + 'static {
    /// Opens the key-value store `name`, and creates the store if it does not exist. A store must
    /// not be open twice.
    fn open(&self, name: &str) -> Result<Arc<dyn KeyValue>, KeyValueError>;

    /// Creates the store `name` from pages of pairs, much faster than commits would.
    ///
    /// The store must not exist, and the keys must strictly ascend. The pairs are durable when this
    /// returns. After an error or a crash the store may have only some, so mark it as complete with
    /// a commit afterwards.
    fn load(
        &self,
        name: &str,
        pages: &mut dyn Iterator<Item = Result<Pairs, KeyValueError>>,
    ) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let store = self.open(name)?;
        for page in pages {
            let changes = page?.into_iter().map(|(key, value)| Change::Put(key, value)).collect();
            store.commit(Batch { changes }, Durability::Buffered)?;
        }

        store.persist()?;
        Ok(store)
    }

    /// Removes the key-value store `name` if it exists. The store must not be open.
    fn remove(&self, name: &str) -> Result<(), KeyValueError>;

    /// Moves the store `name` aside if it exists, and keeps its files for an investigation.
    ///
    /// The name becomes free for a new store. Only the store that was set aside last is kept. The
    /// store must not be open.
    fn set_aside(&self, name: &str) -> Result<(), KeyValueError>;

    /// Returns the names of all key-value stores, sorted.
    fn names(&self) -> Result<Vec<String>, KeyValueError>;

    /// Looks for an open store whose files another program has deleted or replaced.
    ///
    /// `round` counts the calls. In a large store, the files take turns.
    fn find_lost_file(&self, _round: usize) -> Option<LostFile> {
        None
    }
}

/// Whether a commit survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The commit survives a process crash, but not a power failure.
    Buffered,
    /// The commit survives a power failure.
    Synced,
}

/// Changes of a key-value store that are applied together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The changes, in order. If a key occurs several times, its last change wins.
    pub changes: Vec<Change>,
}

/// A change of one key in a key-value store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets the value of a key. The fields are the key and the value.
    Put(Vec<u8>, Vec<u8>),
    /// Removes this key and its value.
    Delete(Vec<u8>),
}

impl Batch {
    /// Creates a batch without changes.
    #[must_use]
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Adds a change that sets the value of a key.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.changes.push(Change::Put(key.into(), value.into()));
    }

    /// Adds a change that removes a key.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) {
        self.changes.push(Change::Delete(key.into()));
    }

    /// Returns true if the batch has no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// Why an operation on a key-value store failed.
///
/// The process must then exit, because the store is unusable until it is reopened.
#[derive(Debug, thiserror::Error)]
pub enum KeyValueError {
    /// The disk returned an error, the store is in use, or it has failed before. The store's files
    /// may be undamaged.
    #[error("the key-value store hit a disk error: {0}")]
    Io(#[from] std::io::Error),
    /// A part of the store's files is damaged or missing. Opening the store again does not help.
    #[error("the key-value store is damaged: {0}")]
    Damaged(Box<dyn std::error::Error + Send + Sync>),
}

impl From<KeyValueError> for dfs_metadata::StateError {
    fn from(error: KeyValueError) -> Self {
        Self::Store(Box::new(error))
    }
}
