//! Key-value stores in fjall, an embedded log-structured merge tree. They implement
//! [`KeyValueStores`] in production.
//!
//! Each store is a database with one keyspace, because the fsync of a database blocks all of its
//! writers.
//!
//! Filters and indexes are partitioned into small blocks, except in the newest files, where they
//! always stay in memory. Without partitioning, each cache miss would make fjall read a whole
//! file's filter, which can be a megabyte.
//!
//! fjall silently skips some kinds of damage, so opening a store also checks for missing and
//! truncated journals.
//!
//! A store that cannot write its tables blocks its commits. That bounds its memory, and lets its
//! user detect the hang.
//!
//! Deliberately absent: compression, key-value separation, and retries of failed writes. After a
//! failed write, every later call fails too.

use super::{
    Batch, Change, Durability, KeyValue, KeyValueError, KeyValueStores, KeyValueView, PAGE_PAIRS,
    Pages, Pair, Pairs, is_empty_range,
};
use crate::disk::directory::open_to_read;
use crate::disk::known_files::LostFile;
use crate::disk::{DiskFile, if_exists};
use ::fjall::compaction::Leveled;
use ::fjall::config::PartitioningPolicy;
use ::fjall::{
    AbstractTree, AnyTree, Database, Guard, Keyspace, KeyspaceCreateOptions, PersistMode, Readable,
    Snapshot,
};
use dfs_core::types::unit::ByteCount;
use dfs_transport::lock::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Default size of the block cache of each store.
const CACHE_DEFAULT: ByteCount = ByteCount(64 * 1024 * 1024);
/// Size of the write buffer of each store, in bytes.
const MEMTABLE_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum number of full write buffers that wait for fjall's worker to write them to the disk.
///
/// With one more, fjall would halt commits in a loop that never ends if its worker fails.
const SEALED_MEMTABLES_MAX: usize = 3;
/// How long a full write buffer waits for fjall's worker, before a commit writes it instead.
const WORKER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Maximum number of tables that one search for lost files checks.
const CHECKED_TABLES_MAX: usize = 256;
/// Maximum size of the journals of each store, in bytes. fjall does not accept a lower limit.
const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Size of a sorted table in bytes.
///
/// The first level has four tables, and is rewritten after every four full write buffers.
const TABLE_BYTES: u64 = 16 * 1024 * 1024;
/// Default for the maximum number of open tables of each store.
const OPEN_TABLES_DEFAULT: usize = 256;
/// The name of the only keyspace (table) in the fjall database of each store.
const KEYSPACE: &str = "pairs";
/// The suffix of a store's directory. For example, the store `chunks` is in `chunks.kv`.
const SUFFIX: &str = ".kv";
/// The directory suffix of a store that is being removed. Leftovers of a crash are deleted.
const REMOVED_SUFFIX: &str = ".kv-removed";
/// The directory suffix of a damaged store that is kept for an investigation.
const SET_ASIDE_SUFFIX: &str = ".kv-damaged";
/// The suffix of the journals, the files in which fjall records batches before they are in sorted
/// tables.
const JOURNAL_SUFFIX: &str = ".jnl";
/// The file that fjall writes last when it creates a store. A store with this file must also have a
/// journal.
const CREATED: &str = "version";
/// The directory of a store's sorted tables.
const TABLES: &str = "keyspaces";

/// The key-value stores of one data directory. The store `name` is in the subdirectory `name.kv`.
#[derive(Clone)]
pub struct FjallStores {
    root: PathBuf,
    cache: ByteCount,
    open_tables: usize,
    open_directories: Arc<Mutex<Vec<Weak<StoreDirectory>>>>,
}

impl FjallStores {
    /// Creates a handle to the stores in the directory `path`. The directory is created with the
    /// first store.
    #[must_use]
    pub fn new(path: &Path) -> FjallStores {
        FjallStores {
            root: path.to_owned(),
            cache: CACHE_DEFAULT,
            open_tables: OPEN_TABLES_DEFAULT,
            open_directories: Arc::default(),
        }
    }

    /// Sets the size of the block cache of each store. Memory is used only as data is read.
    #[must_use]
    pub fn with_cache(self, cache: ByteCount) -> FjallStores {
        FjallStores { cache, ..self }
    }

    /// Sets how many sorted tables each store keeps open at most.
    #[must_use]
    pub fn with_open_tables(self, open_tables: usize) -> FjallStores {
        FjallStores { open_tables, ..self }
    }

    fn sync_root(&self) -> io::Result<()> {
        fs::File::open(&self.root)?.sync_all()
    }

    /// Finishes interrupted removals of stores, and returns the names of all other entries of the
    /// directory.
    fn sweep(&self) -> io::Result<Vec<String>> {
        let Some(entries) = if_exists(fs::read_dir(&self.root))? else { return Ok(Vec::new()) };

        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            if name.ends_with(REMOVED_SUFFIX) {
                fs::remove_dir_all(entry.path())?;
            } else {
                names.push(name);
            }
        }

        Ok(names)
    }

    fn open_store(&self, name: &str) -> Result<FjallStore, KeyValueError> {
        fs::create_dir_all(&self.root)?;
        let path = self.root.join(format!("{name}{SUFFIX}"));

        // Measure the journals first, because fjall may truncate them when it opens the store.
        let journals = FullJournal::find(&path)?;

        // fjall panics on some damaged files.
        let result = catch_unwind(AssertUnwindSafe(|| {
            FjallStore::open(&path, self.cache, self.open_tables)
        }));
        let store =
            result.map_err(|_| KeyValueError::Damaged("the fjall library panicked".into()))??;

        for journal in journals {
            journal.check()?;
        }

        self.sync_root()?;

        let mut directories = self.open_directories.lock();
        directories.retain(|directory| directory.strong_count() > 0);
        directories.push(Arc::downgrade(&store.directory));
        Ok(store)
    }
}

impl KeyValueStores for FjallStores {
    fn open(&self, name: &str) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        Ok(Arc::new(self.open_store(name)?))
    }

    /// Writes sorted tables directly, without the journal, the write buffers or a compaction.
    fn load(
        &self,
        name: &str,
        pages: &mut dyn Iterator<Item = Result<Pairs, KeyValueError>>,
    ) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let store = self.open_store(name)?;
        let mut ingestion = store.keyspace.start_ingestion()?;

        let mut previous_key = Vec::new();
        for page in pages {
            for (key, value) in page? {
                // fjall would panic on such a key.
                if key <= previous_key || key.len() > usize::from(u16::MAX) {
                    return Err(KeyValueError::Damaged("a key is too long or out of order".into()));
                }
                ingestion.write(key.as_slice(), value.as_slice())?;
                previous_key = key;
            }
        }

        ingestion.finish()?;
        store.publish();
        Ok(Arc::new(store))
    }

    fn remove(&self, name: &str) -> Result<(), KeyValueError> {
        // Renaming first makes the removal atomic: after a crash, the store is either complete, or
        // the next call of `sweep` removes it.
        let removed_path = self.root.join(format!("{name}{REMOVED_SUFFIX}"));
        match fs::rename(self.root.join(format!("{name}{SUFFIX}")), removed_path) {
            Ok(()) => self.sync_root()?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }

        self.sweep()?;
        Ok(())
    }

    fn set_aside(&self, name: &str) -> Result<(), KeyValueError> {
        let path = self.root.join(format!("{name}{SUFFIX}"));
        if !path.try_exists()? {
            return Ok(());
        }

        // Only one store is kept aside, so delete any earlier one. `sweep` lists the directory.
        for older_store in self.sweep()?.iter().filter(|name| name.ends_with(SET_ASIDE_SUFFIX)) {
            fs::remove_dir_all(self.root.join(older_store))?;
        }

        fs::rename(path, self.root.join(format!("{name}{SET_ASIDE_SUFFIX}")))?;
        Ok(self.sync_root()?)
    }

    fn names(&self) -> Result<Vec<String>, KeyValueError> {
        let mut names: Vec<String> = self
            .sweep()?
            .iter()
            .filter_map(|name| name.strip_suffix(SUFFIX))
            .map(str::to_owned)
            .collect();
        names.sort();
        Ok(names)
    }

    fn find_lost_file(&self, round: usize) -> Option<LostFile> {
        let directories = self.open_directories.lock().clone();
        directories.iter().filter_map(Weak::upgrade).find_map(|directory| {
            let name = format!("a file in {}", directory.path.display());
            let loss = match directory.find_loss(name.clone(), round) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => LostFile::Missing(name),
                outcome => outcome.ok()??,
            };

            // The node itself may have closed and removed the store meanwhile.
            let is_open = Arc::strong_count(&directory) > 1;
            is_open.then_some(loss)
        })
    }
}

struct FjallStore {
    database: Database,
    keyspace: Keyspace,
    /// The content after the last commit.
    ///
    /// A snapshot from another thread could see half of a batch, because the end of a flush or
    /// compaction makes all earlier sequence numbers visible.
    committed: Mutex<Arc<FjallSnapshot>>,
    directory: Arc<StoreDirectory>,
    /// True once we could not replace a write buffer. fjall remembers only its other failures.
    has_failed: AtomicBool,
    /// Since when every commit has found a full write buffer that is not on the disk.
    unflushed_since: Mutex<Option<Instant>>,
}

/// The directory of an open store.
struct StoreDirectory {
    path: PathBuf,
    /// The file [`CREATED`], which fjall never replaces.
    marker: Arc<dyn DiskFile>,
    /// Lists the tables. Unlike a [`Keyspace`], it does not keep the database locked.
    tree: AnyTree,
}

impl StoreDirectory {
    /// Checks that the path still leads to this store, and that it has its tables and a journal.
    ///
    /// In a large store, the tables take turns by `round`.
    fn find_loss(&self, name: String, round: usize) -> io::Result<Option<LostFile>> {
        if open_to_read(&self.path.join(CREATED))?.id()? != self.marker.id()? {
            return Ok(Some(LostFile::Replaced(name)));
        }

        // fjall deletes no table while a version that lists it is in use.
        fs::metadata(self.path.join(TABLES))?;
        let version = self.tree.current_version();
        let rounds = version.table_count() / CHECKED_TABLES_MAX + 1;
        for table in version.iter_tables().skip(round % rounds).step_by(rounds) {
            if fs::metadata(&*table.path)?.len() < table.metadata.file_size {
                return Ok(Some(LostFile::Truncated(name)));
            }
        }

        for entry in fs::read_dir(&self.path)? {
            if entry?.file_name().to_string_lossy().ends_with(JOURNAL_SUFFIX) {
                return Ok(None);
            }
        }
        Ok(Some(LostFile::Missing(name)))
    }
}

/// A journal that has filled up, so that fjall no longer writes it. It is used to detect lost
/// batches.
///
/// When fjall opens a store, it cuts each journal after the last complete batch. This is correct
/// for the current journal, whose last write may be unfinished. But if a batch is missing at the
/// end of an earlier journal, fjall still applies the newer ones, and the store ends up in a state
/// that never existed.
struct FullJournal {
    file: fs::File,
    /// The offset after the last byte that is not zero. fjall allocates journals in advance, filled
    /// with zeros.
    end: u64,
}

impl FullJournal {
    /// Returns all journals of a closed store, except the current one.
    ///
    /// Fails if an existing store has no journal: fjall would open it, but treat new changes as
    /// older than existing ones.
    fn find(store: &Path) -> Result<Vec<FullJournal>, KeyValueError> {
        let Some(entries) = if_exists(fs::read_dir(store))? else { return Ok(Vec::new()) };

        let mut journals = BTreeMap::new();
        for entry in entries {
            let entry = entry?;
            let number = entry
                .file_name()
                .to_str()
                .and_then(|name| name.strip_suffix(JOURNAL_SUFFIX)?.parse::<u64>().ok());
            if let Some(number) = number {
                journals.insert(number, entry.path());
            }
        }

        let current_journal = journals.pop_last();
        if current_journal.is_none() && store.join(CREATED).try_exists()? {
            return Err(KeyValueError::Damaged("its journal is missing".into()));
        }

        // Convert errors the way fjall's own are converted, so that an unreadable journal counts as
        // damage.
        journals
            .values()
            .map(|path| {
                FullJournal::open(path)
                    .map_err(|error| KeyValueError::from(::fjall::Error::Io(error)))
            })
            .collect()
    }

    /// Opens a journal file and records where its data ends, to detect a later truncation.
    fn open(path: &Path) -> io::Result<FullJournal> {
        let file = fs::File::open(path)?;
        let end = written_end(&file)?;
        Ok(FullJournal { file, end })
    }

    /// Fails if fjall has cut off batches of this journal. If fjall has deleted the whole file,
    /// that is not an error.
    fn check(&self) -> Result<(), KeyValueError> {
        if self.file.metadata()?.len() < self.end {
            return Err(KeyValueError::Damaged(
                "batches in the middle of the journal are missing".into(),
            ));
        }
        Ok(())
    }
}

/// Returns the offset after a file's last non-zero byte.
fn written_end(file: &fs::File) -> io::Result<u64> {
    let mut block = vec![0; 64 * 1024];
    let mut end = file.metadata()?.len();

    // Search backwards, one block at a time.
    while end > 0 {
        let start = end.saturating_sub(block.len() as u64);
        let bytes = &mut block[..(end - start) as usize];
        file.read_exact_at(bytes, start)?;
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

impl FjallStore {
    fn open(
        path: &Path,
        cache: ByteCount,
        open_tables: usize,
    ) -> Result<FjallStore, KeyValueError> {
        let database = Database::builder(path)
            .cache_size(cache.0)
            .max_journaling_size(JOURNAL_BYTES_MAX)
            .max_cached_files(Some(open_tables))
            // With more workers, the first one spins while compactions wait for the others.
            .worker_threads(1)
            .open()?;
        FjallStore::in_database(database, path)
    }

    /// Opens the store's keyspace in `database`, whose directory is `path`.
    fn in_database(database: Database, path: &Path) -> Result<FjallStore, KeyValueError> {
        let options = || {
            // Partition the filters and indexes of all files except the newest.
            let partitioning = PartitioningPolicy::new([false, true]);
            KeyspaceCreateOptions::default()
                .max_memtable_size(MEMTABLE_BYTES)
                .compaction_strategy(Arc::new(
                    Leveled::default().with_table_target_size(TABLE_BYTES),
                ))
                .filter_block_partitioning_policy(partitioning.clone())
                .index_block_partitioning_policy(partitioning)
        };

        let keyspace = database.keyspace(KEYSPACE, options)?;
        let marker = open_to_read(&path.join(CREATED))?;
        let tree = keyspace.tree.clone();
        let committed = FjallSnapshot { snapshot: database.snapshot(), keyspace: keyspace.clone() };
        Ok(FjallStore {
            database,
            keyspace,
            committed: Mutex::new(Arc::new(committed)),
            directory: Arc::new(StoreDirectory { path: path.to_owned(), marker, tree }),
            has_failed: AtomicBool::new(false),
            unflushed_since: Mutex::default(),
        })
    }

    /// Writes the full write buffers on this thread, if fjall's worker has not done so in time.
    ///
    /// This succeeds if the worker is only busy with a compaction, and blocks if the disk hangs.
    fn flush_overdue_memtables(&self) -> Result<(), KeyValueError> {
        let is_waiting = self.keyspace.sealed_memtable_count() > 0;
        let earlier_start = self.unflushed_since.lock().take();
        let since = is_waiting.then(|| earlier_start.unwrap_or_else(Instant::now));

        if since.is_some_and(|since| since.elapsed() >= WORKER_WAIT_MAX) {
            return self.flush_sealed_memtables();
        }
        *self.unflushed_since.lock() = since;
        Ok(())
    }

    fn flush_sealed_memtables(&self) -> Result<(), KeyValueError> {
        let includes_active = false;
        Ok(self.keyspace.flush(includes_active)?)
    }

    /// Starts a new write buffer if the current one is full, because fjall's worker is busy.
    ///
    /// Each commit to a full buffer adds a request for a new one to the worker's bounded queue. The
    /// worker also sends to that queue, so it blocks forever once the requests have filled it
    /// (<https://github.com/fjall-rs/fjall/pull/323>).
    fn replace_full_memtable(&self) -> Result<(), KeyValueError> {
        if self.keyspace.tree.active_memtable().size() <= MEMTABLE_BYTES {
            return Ok(());
        }

        // Write the waiting buffers on this thread, which slows commits to the speed of the disk.
        if self.keyspace.sealed_memtable_count() >= SEALED_MEMTABLES_MAX {
            self.flush_sealed_memtables()?;
        }

        self.keyspace.rotate_memtable()?;
        Ok(())
    }

    /// Fails after an earlier failure, because a repeated fsync can succeed without the lost data.
    fn check_health(&self) -> Result<(), KeyValueError> {
        if self.has_failed.load(Ordering::Relaxed) {
            return Err(::fjall::Error::Poisoned.into());
        }
        Ok(())
    }

    /// Shows all writes so far to new snapshots and scans. Call this on the writing thread.
    fn publish(&self) {
        let snapshot = self.database.snapshot();
        let committed = Arc::new(FjallSnapshot { snapshot, keyspace: self.keyspace.clone() });
        // Drop the old snapshot after the lock is released.
        let _old = std::mem::replace(&mut *self.committed.lock(), committed);
    }

    fn view(&self) -> Arc<FjallSnapshot> {
        self.committed.lock().clone()
    }
}

impl KeyValueView for FjallStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        Ok(self.keyspace.get(key)?.map(|value| value.to_vec()))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        self.view().scan(start, end, limit)
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        self.view().last(start, end)
    }
}

impl KeyValue for FjallStore {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        if batch.is_empty() {
            return match durability {
                Durability::Buffered => Ok(()),
                Durability::Synced => self.persist(),
            };
        }

        self.check_health()?;
        self.replace_full_memtable()
            .and_then(|()| self.flush_overdue_memtables())
            .inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))?;

        // All changes in a fjall batch have the same sequence number, so a batch may contain only
        // one change per key.
        let mut last_changes = BTreeMap::new();
        for change in batch.changes {
            match change {
                Change::Put(key, value) => last_changes.insert(key, Some(value)),
                Change::Delete(key) => last_changes.insert(key, None),
            };
        }

        let mode = match durability {
            Durability::Buffered => PersistMode::Buffer,
            Durability::Synced => PersistMode::SyncData,
        };
        let mut batch = self.database.batch().durability(Some(mode));
        for (key, value) in last_changes {
            match value {
                Some(value) => batch.insert(&self.keyspace, key, value),
                None => batch.remove(&self.keyspace, key),
            }
        }
        batch.commit()?;
        self.publish();
        Ok(())
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        self.check_health()?;
        Ok(self.database.persist(PersistMode::SyncData)?)
    }

    fn disk_bytes(&self) -> u64 {
        self.keyspace.disk_space()
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        self.view()
    }
}

struct FjallSnapshot {
    snapshot: Snapshot,
    keyspace: Keyspace,
}

impl FjallSnapshot {
    /// Iterates over the pairs between the bounds. Empty ranges are not passed to fjall.
    fn pairs(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Result<Pair, KeyValueError>> {
        let range = if is_empty_range(start, end) {
            None
        } else {
            Some(self.snapshot.range::<&[u8], _>(&self.keyspace, (start, end)))
        };
        range.into_iter().flatten().map(pair)
    }
}

impl KeyValueView for FjallSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        Ok(self.snapshot.get(&self.keyspace, key)?.map(|value| value.to_vec()))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, KeyValueError> {
        self.pairs(start, end).take(limit).collect()
    }

    fn last(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        self.pairs(start, end).next_back().transpose()
    }

    /// Iterates over fjall's underlying tree directly, to bound memory use.
    ///
    /// A fjall snapshot or iterator keeps every later write buffer in memory. The tree's iterator
    /// keeps only the buffers and files that exist now.
    fn into_pages(self: Arc<Self>) -> Pages {
        let AnyTree::Standard(tree) = &self.keyspace.tree else {
            unreachable!("keys and values are not separated")
        };
        let mut pairs =
            tree.create_range::<&[u8], _>(&(..), self.snapshot.seqno(), None).map(|pair| {
                let (key, value) = pair.map_err(::fjall::Error::Storage)?;
                Ok((key.to_vec(), value.to_vec()))
            });

        Box::new(std::iter::from_fn(move || {
            let page: Result<Pairs, _> = pairs.by_ref().take(PAGE_PAIRS).collect();
            if page.as_ref().is_ok_and(Vec::is_empty) { None } else { Some(page) }
        }))
    }
}

fn pair(guard: Guard) -> Result<Pair, KeyValueError> {
    let (key, value) = guard.into_inner()?;
    Ok((key.to_vec(), value.to_vec()))
}

impl From<::fjall::Error> for KeyValueError {
    fn from(error: ::fjall::Error) -> KeyValueError {
        match error {
            ::fjall::Error::Io(error) | ::fjall::Error::Storage(::fjall::LsmError::Io(error)) => {
                if is_damage(&error) {
                    KeyValueError::Damaged(Box::new(error))
                } else {
                    KeyValueError::Io(error)
                }
            }
            ::fjall::Error::Locked => KeyValueError::Io(io::ErrorKind::ResourceBusy.into()),
            // An earlier write has failed, but fjall does not report its error.
            ::fjall::Error::Poisoned => {
                KeyValueError::Io(io::Error::other("the store failed earlier"))
            }
            error => KeyValueError::Damaged(Box::new(error)),
        }
    }
}

/// Returns true if an IO error from fjall means that a file is missing, incomplete or unreadable.
///
/// Other errors, such as a full disk or too many open files, do not indicate damage.
fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    match error.raw_os_error() {
        // An error without an errno comes from a library, usually from decoding a file.
        Some(number) => {
            number == Errno::IO.raw_os_error()
                || matches!(
                    error.kind(),
                    Kind::NotFound | Kind::AlreadyExists | Kind::IsADirectory | Kind::NotADirectory
                )
        }
        None => matches!(
            error.kind(),
            Kind::UnexpectedEof | Kind::InvalidData | Kind::InvalidInput | Kind::Other
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_value::cached::CachedStore;
    use crate::key_value::conformance;
    use std::ops::Range;

    #[test]
    fn a_fjall_store_conforms() {
        let directory = tempfile::tempdir().unwrap();
        conformance::check(&FjallStores::new(directory.path()));
    }

    #[test]
    fn reading_a_whole_snapshot_does_not_keep_later_commits_in_memory() {
        let directory = tempfile::tempdir().unwrap();
        let fjall = Arc::new(
            FjallStore::open(directory.path(), ByteCount(0), OPEN_TABLES_DEFAULT).unwrap(),
        );
        let store = CachedStore::new(fjall.clone());
        // Sets each of the `keys` to 100 bytes of `value`.
        let write = |keys: Range<u16>, value: u8| {
            let changes =
                keys.map(|key| Change::Put(key.to_be_bytes().into(), vec![value; 100])).collect();
            store.commit(Batch { changes }, Durability::Buffered).unwrap();
        };

        // Take a snapshot whose data is partly in a file and partly in a write buffer.
        write(0..3000, 0);
        fjall.keyspace.rotate_memtable_and_wait().unwrap();
        write(3000..3100, 0);
        let snapshot = store.snapshot();

        // Overwrite all keys, and then read only the snapshot's first page.
        write(0..3200, 1);
        let mut pages = snapshot.into_pages();
        let mut pairs = pages.next().unwrap().unwrap();

        // While the snapshot is being read, fill and flush 20 more write buffers.
        for value in 2..22 {
            write(0..3200, value);
            fjall.keyspace.rotate_memtable_and_wait().unwrap();
        }
        fjall.keyspace.major_compact().unwrap();

        let version_count = fjall.keyspace.tree.version_free_list_len();
        assert!(
            version_count < 20,
            "fjall keeps {version_count} versions of the tree, each with its write buffers"
        );

        // The snapshot still returns its original 3100 keys with their original values.
        pairs.extend(pages.flat_map(Result::unwrap));
        assert!(
            pairs.into_iter().eq((0..3100_u16).map(|key| (key.to_be_bytes().into(), vec![0; 100])))
        );
    }

    /// A database without a worker stands in for one whose worker waits for a slow disk.
    #[test]
    fn commits_neither_flood_a_busy_worker_nor_pile_up_in_memory() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("s.kv");
        let database = Database::builder(&path).worker_threads_unchecked(0).open().unwrap();
        let store = FjallStore::in_database(database, &path).unwrap();
        let pair = |number: u16| (number.to_be_bytes().to_vec(), vec![number as u8; 16 * 1024]);

        // Fill six write buffers. Each commit that leaves one full sends a request to the worker.
        let numbers = 0..6 * 256;
        let mut requests = 0;
        for (key, value) in numbers.clone().map(pair) {
            let changes = vec![Change::Put(key, value)];
            store.commit(Batch { changes }, Durability::Buffered).unwrap();

            requests += usize::from(store.keyspace.tree.active_memtable().size() > MEMTABLE_BYTES);
            assert!(store.keyspace.sealed_memtable_count() <= SEALED_MEMTABLES_MAX);
        }
        assert!(requests <= 6, "the worker's queue has {requests} requests for a new buffer");
        assert!(store.disk_bytes() > 2 * MEMTABLE_BYTES);

        drop(store);
        let store = FjallStores::new(directory.path()).open("s").unwrap();
        let pairs = store.scan(Bound::Unbounded, Bound::Unbounded, usize::MAX).unwrap();
        assert!(pairs.into_iter().eq(numbers.map(pair)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_writes_a_buffer_that_has_waited_too_long_for_the_worker() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("s.kv");
        let database = Database::builder(&path).worker_threads_unchecked(0).open().unwrap();
        let store = FjallStore::in_database(database, &path).unwrap();
        let put = |bytes: usize| {
            let changes = vec![Change::Put(vec![1], vec![7; bytes])];
            store.commit(Batch { changes }, Durability::Buffered).unwrap();
            store.keyspace.sealed_memtable_count()
        };

        put(MEMTABLE_BYTES as usize + 1);
        assert_eq!(put(1), 1);
        tokio::time::advance(WORKER_WAIT_MAX).await;
        assert_eq!(put(1), 0);
    }

    #[test]
    fn a_snapshot_does_not_see_a_write_before_its_commit_has_ended() {
        let directory = tempfile::tempdir().unwrap();
        let store = FjallStore::open(directory.path(), ByteCount(0), OPEN_TABLES_DEFAULT).unwrap();

        // This stands for the first half of a batch, which a compaction has made visible.
        store.keyspace.insert([1], [1]).unwrap();
        assert_eq!(store.snapshot().get(&[1]).unwrap(), None);
    }

    #[test]
    fn a_store_that_could_not_write_a_table_fails_all_later_writes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("s.kv");
        let database = Database::builder(&path).worker_threads_unchecked(0).open().unwrap();
        let store = FjallStore::in_database(database, &path).unwrap();
        let put = |number: u16| {
            let change = Change::Put(number.to_be_bytes().to_vec(), vec![7; 16 * 1024]);
            store.commit(Batch { changes: vec![change] }, Durability::Buffered)
        };

        // Only the tables cannot be written. The journal still works.
        let tables = store.keyspace.path().join("tables");
        fs::remove_dir(&tables).unwrap();
        assert!((0..6 * 256).any(|number| put(number).is_err()));
        fs::create_dir(&tables).unwrap();

        assert!(put(0).is_err());
        assert!(store.persist().is_err());
    }

    #[test]
    fn only_the_last_store_that_was_set_aside_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let stores = FjallStores::new(directory.path());
        for name in ["a", "b"] {
            drop(stores.open(name).unwrap());
            stores.set_aside(name).unwrap();
        }

        let names: Vec<_> = fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        assert_eq!(names, ["b.kv-damaged"]);
    }

    #[test]
    fn a_full_disk_is_not_damage_but_an_unreadable_sector_is() {
        let is_damaged = |error: io::Error| {
            let error = KeyValueError::from(::fjall::Error::Storage(::fjall::LsmError::Io(error)));
            matches!(error, KeyValueError::Damaged(_))
        };

        for errno in [
            Errno::NOSPC,
            Errno::MFILE,
            Errno::NFILE,
            Errno::ACCESS,
            Errno::PERM,
            Errno::ROFS,
            Errno::NOMEM,
        ] {
            assert!(!is_damaged(errno.into()), "{errno}");
        }
        for errno in [Errno::IO, Errno::NOENT, Errno::EXIST] {
            assert!(is_damaged(errno.into()), "{errno}");
        }
        assert!(is_damaged(io::ErrorKind::UnexpectedEof.into()));

        for error in [::fjall::Error::Locked, ::fjall::Error::Poisoned] {
            assert!(matches!(KeyValueError::from(error), KeyValueError::Io(_)));
        }
    }

    #[test]
    fn a_batch_that_is_missing_in_the_middle_of_the_journal_is_damage() {
        let directory = tempfile::tempdir().unwrap();
        let stores = FjallStores::new(directory.path());
        let path = directory.path().join("s.kv");
        let mut store = None;

        // Write until a full journal survives closing the store. fjall deletes them quickly, so
        // this may take several attempts.
        let journal = (0..1000_u32).find_map(|number| {
            let mut batch = Batch::new();
            batch.put(number.to_be_bytes(), vec![7; 1024 * 1024]);
            let open = store.get_or_insert_with(|| stores.open("s").unwrap());
            open.commit(batch, Durability::Buffered).unwrap();

            // Once a full journal appears, close the store and check that it is still there.
            FullJournal::find(&path).unwrap().pop()?;
            store = None;
            FullJournal::find(&path).unwrap().pop()
        });
        let journal = journal.unwrap();
        journal.check().unwrap();

        // Cut off the last byte of the oldest journal's data.
        let names = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path());
        let oldest = names
            .filter(|path| path.extension().is_some_and(|extension| extension == "jnl"))
            .min()
            .unwrap();
        fs::File::options().write(true).open(oldest).unwrap().set_len(journal.end - 1).unwrap();
        assert!(matches!(stores.open("s"), Err(KeyValueError::Damaged(_))));
    }

    #[test]
    fn a_journal_that_cannot_be_read_is_damage() {
        let directory = tempfile::tempdir().unwrap();
        let stores = FjallStores::new(directory.path());
        drop(stores.open("s").unwrap());

        // Simulate an unreadable journal with a directory, which opens but fails every read.
        // Journal 9 is the current one.
        fs::create_dir_all(directory.path().join("s.kv/1.jnl/file")).unwrap();
        fs::write(directory.path().join("s.kv/9.jnl"), "").unwrap();
        assert!(matches!(stores.open("s"), Err(KeyValueError::Damaged(_))));
    }

    #[test]
    fn an_interrupted_removal_is_finished() {
        let directory = tempfile::tempdir().unwrap();
        let stores = FjallStores::new(directory.path());
        drop(stores.open("kept").unwrap());
        drop(stores.open("gone").unwrap());
        // Simulate a crash after the first step of a removal, which renames the directory.
        fs::rename(directory.path().join("gone.kv"), directory.path().join("gone.kv-removed"))
            .unwrap();

        // Listing the stores deletes the leftover directory.
        assert_eq!(stores.names().unwrap(), ["kept"]);
        assert!(!directory.path().join("gone.kv-removed").exists());
    }

    #[test]
    fn an_open_store_whose_files_are_deleted_or_replaced_is_lost() {
        for script in [
            "rm -r a.kv",
            "rm a.kv/*.jnl",
            "rm -r a.kv/keyspaces",
            "mv a.kv old; cp -a old a.kv",
            "rm a.kv/keyspaces/1/tables/*",
            "truncate -s 1 a.kv/keyspaces/1/tables/*",
        ] {
            let directory = tempfile::tempdir().unwrap();
            let stores = FjallStores::new(directory.path());
            let pairs = vec![(vec![1], vec![2])];
            let _store = stores.load("a", &mut [Ok(pairs)].into_iter()).unwrap();

            // A store that the node removes itself is not lost.
            drop(stores.open("b").unwrap());
            stores.remove("b").unwrap();
            assert_eq!(stores.find_lost_file(0), None);

            let mut shell = std::process::Command::new("sh");
            assert!(
                shell.args(["-ec", script]).current_dir(&directory).status().unwrap().success()
            );
            assert!(stores.find_lost_file(0).is_some(), "{script}");
        }
    }
}
