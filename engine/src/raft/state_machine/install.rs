//! Opens the metadata state and replaces it by a snapshot. Manages the files and key-value stores
//! for both.

use super::{CurrentSnapshot, Shared, StateMachine, StateStore, codec, divergence, store};
use crate::directory_level::DirectoryLevel;
use crate::disk::{Disk, if_exists};
use crate::key_value::{KeyValueError, KeyValueStores};
use crate::raft::codec::CodecError;
use crate::raft::snapshot::{SnapshotFile, SnapshotWriter};
use crate::raft::{DIRECTORY, StateView, open_directory};
use crate::watched_jobs::WatchedJobs;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::types::checksum::crc32c;
use dfs_core::types::task::TaskName;
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use dfs_transport::world::Scope;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::watch;

/// The path of the current snapshot file.
pub(in crate::raft) const SNAPSHOT: &str = "raft/snapshot";
/// The path of the file that contains the number of the current key-value store.
pub(in crate::raft) const POINTER: &str = "raft/state";
/// The temporary file that atomically replaces [`POINTER`].
const NEW_POINTER: &str = "raft/state.tmp";

const STORE_PREFIX: &str = "raft-state-";

pub(in crate::raft) fn store_name(number: u64) -> String {
    format!("{STORE_PREFIX}{number}")
}

/// Returns true if this is the name of a key-value store for the metadata state.
pub(in crate::raft) fn is_state_store(name: &str) -> bool {
    store_number(name).is_some()
}

fn store_number(name: &str) -> Option<u64> {
    name.strip_prefix(STORE_PREFIX)?.parse().ok()
}

impl StateMachine {
    /// Opens the metadata state in a data directory, or creates an empty one.
    ///
    /// Removes the files and stores that a crash left behind.
    pub(in crate::raft) async fn open(
        scope: &Scope,
        disk: Arc<dyn Disk>,
        stores: Arc<dyn KeyValueStores>,
        levels: LevelRange,
    ) -> io::Result<StateMachine> {
        let worker = scope.worker(TaskName::RaftApply);
        let scope = scope.clone();
        let own_worker = worker.clone();

        let job = worker.run(move || -> io::Result<StateMachine> {
            let level = Arc::new(DirectoryLevel::open(disk.clone(), levels)?);
            open_directory(&*disk)?;
            remove_temporary_files(&*disk)?;
            let number = select_store(&*disk, &*stores)?;

            let mut snapshot = current_snapshot(&*disk)?;
            let (state, summary) = store::open(&disk, &*stores, number, &mut snapshot)?;
            level.raise(summary.level)?;

            let state = Some(Arc::new(state));
            let has_diverged = divergence::is_marked(&*disk)?.into();
            let batches = Gauge::default();
            Ok(StateMachine(Arc::new(Shared {
                scope,
                worker: own_worker,
                batch_progress: Mutex::new(WatchedJobs::new(batches.clone())),
                batches,
                disk,
                stores,
                level,
                view: Mutex::new(StateView::new(state.clone(), summary.storage_nodes.clone())),
                state: Mutex::new(state),
                retired: Mutex::default(),
                snapshot: Mutex::new(snapshot),
                replacing: Mutex::default(),
                retired_snapshots: Mutex::default(),
                feed_readers: Mutex::default(),
                building: Arc::default(),
                temporary_files: Arc::default(),
                log: Mutex::default(),
                scrub_status: Mutex::default(),
                retention: Default::default(),
                requests: Default::default(),
                checkpoints: Mutex::default(),
                has_diverged,
                leases: Default::default(),
                files: AtomicU64::new(0),
                summary: watch::Sender::new(summary),
                failure: Mutex::default(),
            })))
        });

        job.await?
    }

    /// Returns the index of the last applied log entry.
    pub(in crate::raft) fn applied(&self) -> Option<u64> {
        self.0.summary.borrow().applied
    }

    /// Returns the index of the last applied entry (0 if none), and the format level after it.
    pub(in crate::raft) fn applied_level(&self) -> (u64, FormatLevel) {
        let summary = self.0.summary.borrow();
        (summary.applied.unwrap_or(0), summary.level)
    }

    /// Returns the index of the log entry that last raised the format level, if any.
    pub(in crate::raft) fn raised_at(&self) -> Option<u64> {
        self.0.summary.borrow().raised_at
    }

    /// Replaces the metadata state by a snapshot. Runs on the thread that applies log entries.
    pub(super) fn install(&self, snapshot: &SnapshotFile) -> io::Result<()> {
        let old = self.current()?;
        if self.has_diverged() {
            self.save_diverged_state(&old)?;
        }

        // The new state goes into the store with the next number. Remove anything that an earlier
        // attempt left there.
        let number = old.number + 1;
        let name = store_name(number);
        self.0.stores.remove(&name).map_err(io::Error::other)?;

        // The snapshot becomes this node's own. Copy it, unless it was received onto this disk.
        let position = snapshot.position()?;
        let (path, file) = match self.0.temporary_files.claim(snapshot) {
            Some(path) => (path, snapshot.clone()),
            None => {
                let path = self.new_temporary_path();
                let mut copy =
                    SnapshotWriter::create(&*self.0.disk, &path, &position, snapshot.secret()?)?;
                snapshot.pages(|pairs| copy.page(&pairs))?;
                (path, copy.finish()?)
            }
        };

        // Filling the new store also verifies the file.
        let (store, summary) = store::fill(&*self.0.stores, &name, Some(&file))?;
        self.0.level.raise(summary.level)?;

        // No lease table has seen the snapshot's changes.
        self.0.leases.advance_to(position.last.map_or(0, |last| last.leader_id.term));
        self.0.leases.close();

        // Switch to the new store, first on disk and then in memory.
        let replacing = self.0.replacing.lock();
        write_pointer(&*self.0.disk, number)?;
        let applied = summary.applied;
        *self.0.state.lock() = Some(Arc::new(StateStore::new(number, store, self.0.disk.clone())));
        self.publish(summary);
        // Drop the digests that were kept for comparison with other nodes. They belong to the
        // replaced state.
        self.0.checkpoints.lock().clear();
        self.make_snapshot_current(&path, CurrentSnapshot { position, file })?;
        drop(replacing);
        self.unmark_diverged()?;

        // Retire the old store, which is removed once it has no readers.
        self.0.retired.lock().push(old);
        self.remove_retired().map_err(io::Error::other)?;

        tracing::info!(entry = applied, "installed a metadata snapshot from the leader");
        Ok(())
    }

    /// Makes a verified snapshot file the current one, unless the current one is newer.
    ///
    /// The caller must hold the lock `replacing`.
    pub(super) fn make_snapshot_current(
        &self,
        path: &str,
        snapshot: CurrentSnapshot,
    ) -> io::Result<()> {
        let old = self.0.snapshot.lock().clone();
        if old.as_ref().is_some_and(|old| old.position.last > snapshot.position.last) {
            return self.0.disk.remove(path);
        }

        self.0.disk.rename(path, SNAPSHOT)?;
        self.0.disk.sync_directory(DIRECTORY)?;
        *self.0.snapshot.lock() = Some(snapshot);

        let busy_file = old.map(|old| old.file).filter(|old| Arc::strong_count(&old.file) > 1);
        self.0.retired_snapshots.lock().extend(busy_file);
        Ok(())
    }

    /// Frees the space of replaced stores and snapshot files whose last readers have finished.
    pub(in crate::raft) async fn free_retired(&self) {
        if self.0.retired.lock().is_empty() && self.0.retired_snapshots.lock().is_empty() {
            return;
        }

        let machine = self.clone();
        if let Ok(Err(error)) = self.0.scope.blocking(move || machine.remove_retired()).await {
            tracing::warn!(%error, "cannot remove a replaced metadata state until the next start");
        }
    }

    /// Removes the replaced stores and snapshot files that have no readers. Blocks the thread.
    fn remove_retired(&self) -> Result<(), KeyValueError> {
        // Close the files outside of the locks, which async tasks take too.
        let is_idle = |snapshot: &mut SnapshotFile| Arc::strong_count(&snapshot.file) == 1;
        let idle_files: Vec<_> = self.0.retired_snapshots.lock().extract_if(.., is_idle).collect();
        drop(idle_files);

        let is_idle = |state: &mut Arc<StateStore>| Arc::strong_count(state) == 1;
        let idle_stores: Vec<_> = self.0.retired.lock().extract_if(.., is_idle).collect();
        for state in idle_stores {
            let name = store_name(state.number);
            drop(state);
            self.0.stores.remove(&name)?;
        }
        Ok(())
    }
}

/// Removes the temporary files that a crash left in the Raft directory.
fn remove_temporary_files(disk: &dyn Disk) -> io::Result<()> {
    for name in disk.list(DIRECTORY)? {
        if name.ends_with(".tmp") {
            disk.remove(&format!("{DIRECTORY}/{name}"))?;
        }
    }

    Ok(())
}

/// Returns the number of the current state store, and removes all other state stores.
fn select_store(disk: &dyn Disk, stores: &dyn KeyValueStores) -> io::Result<u64> {
    let names = stores.names().map_err(io::Error::other)?;
    let number = match read_pointer(disk) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!(
                "the file that names the current metadata store is damaged; using the newest store"
            );
            let number = names.iter().filter_map(|name| store_number(name)).max().unwrap_or(0);
            write_pointer(disk, number)?;
            number
        }
        number => number?,
    };

    for name in names {
        if store_number(&name).is_some_and(|other| other != number) {
            stores.remove(&name).map_err(io::Error::other)?;
        }
    }

    Ok(number)
}

/// Opens the current snapshot file, and verifies its beginning. The rest is checked later.
///
/// Returns `None` if the file is missing or damaged. The next snapshot replaces a damaged file.
fn current_snapshot(disk: &dyn Disk) -> io::Result<Option<CurrentSnapshot>> {
    let read = || -> io::Result<CurrentSnapshot> {
        let file = SnapshotFile::open(disk, SNAPSHOT)?;
        file.reader()?.verify_step()?;
        Ok(CurrentSnapshot { position: file.position()?, file })
    };

    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::warn!("the metadata snapshot is damaged and will be replaced");
            Ok(None)
        }
        snapshot => snapshot.map(Some),
    }
}

/// Reads the pointer file: the number of the key-value store with the current state, or 0 if the
/// file is missing.
pub(in crate::raft) fn read_pointer(disk: &dyn Disk) -> io::Result<u64> {
    let Some(file) = if_exists(disk.open(POINTER))? else { return Ok(0) };

    // The file contains a CRC32C, followed by the encoded number.
    let mut bytes = [0; 64];
    let length = file.read_at(0, &mut bytes)?;
    let (checksum, content) = bytes[..length].split_first_chunk().ok_or(CodecError::Damaged)?;
    if crc32c(content) != u32::from_le_bytes(*checksum) {
        return Err(CodecError::Damaged.into());
    }

    Ok(codec::decode(content)?)
}

/// Replaces the pointer file, atomically and durably, to say that the key-value store `number` has
/// the current state.
fn write_pointer(disk: &dyn Disk, number: u64) -> io::Result<()> {
    let content = codec::encode(&number);
    let checksum = crc32c(&content).to_le_bytes();

    let file = disk.open_or_create(NEW_POINTER)?;
    file.set_length(0)?;
    file.write_at(0, &[IoSlice::new(&checksum), IoSlice::new(&content)])?;
    file.sync_data()?;

    disk.rename(NEW_POINTER, POINTER)?;
    disk.sync_directory(DIRECTORY)
}
