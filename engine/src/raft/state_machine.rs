//! The replicated metadata state in a key-value store: applies log entries, takes snapshots and
//! installs them.
//!
//! The state is in the store `raft-state-<n>`, and a small pointer file contains the current number
//! *n*. A snapshot is installed into a new store, which then replaces the current one atomically.
//!
//! The store is derived data. If it is damaged, the next start fills a new one from the last
//! snapshot file, and Raft applies the log after that snapshot. The log is therefore purged only up
//! to a snapshot file that was read back.
//!
//! Entries are applied in batches, each of which also contains the id of its last entry. Batches
//! are not synced. After a power failure the state may be older, and is updated from the durable
//! log. Taking a snapshot makes the state durable before the log is purged.
//!
//! A snapshot contains the whole state, so a new one is written only after the log has grown by
//! over half of the state's size. This keeps the cost of snapshots proportional to the log's
//! growth, and the log's size proportional to the state's.
//!
//! Entries are applied on one worker thread. Applying is deterministic: if an entry panics, it does
//! so on every metadata node and after every restart. Such a failure is therefore reported
//! differently from a disk failure.

mod builder;
mod divergence;
mod install;
mod recovery;
mod scrub;
mod snapshot_check;
mod store;
mod temporary_file;
#[cfg(test)]
pub(super) mod tests;

pub(super) use install::{POINTER, SNAPSHOT, is_state_store, read_pointer, store_name};
pub(super) use temporary_file::TemporaryFile;

use super::RaftFailure;
use super::agreement::{self, Checkpoints};
use super::codec::{self, EntryForm, LogIdForm, StoredMembershipForm};
use super::log_store::{LogStore, PlaceholderReader, WeakLog};
use super::read_lease::{ChangedDelegations, LeaseSlot, ReplyBarrier};
use super::retention::{LogRetention, snapshot_threshold};
use super::snapshot::{SnapshotFile, StatePosition};
use super::types::{Applied, LogEntry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig};
use super::view::{StateView, StoreView};
use super::wire::AppliedPosition;
use crate::directory_level::{DirectoryLevel, into_io, unsupported_level};
use crate::disk::Disk;
use crate::key_value::{Batch, Durability, KeyValue, KeyValueError, KeyValueStores};
use crate::watched_jobs::WatchedJobs;
use builder::SnapshotBuilder;
use dfs_core::format::FormatLevel;
use dfs_core::model::ScanStatus;
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::ClusterIdentity;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::{ClusterTime, WallTime};
use dfs_metadata::{
    self as meta, AppliedChange, HistoryProgress, Outcome, StateError, StateOverlay, StorageNodes,
};
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Scope, Worker};
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use snapshot_check::SnapshotRequests;
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use temporary_file::TemporaryFiles;
use tokio::sync::watch;

/// The key that stores the id of the last applied log entry.
pub(super) const APPLIED_KEY: [u8; 1] = [0xF0];
/// The key that stores the cluster's members, as of the last applied log entry.
const MEMBERSHIP_KEY: [u8; 1] = [0xF1];
/// The key that stores the total size of all applied log entries, in bytes.
///
/// It is the last key written to a new store, so its presence shows that the store is complete.
const LOG_BYTES_KEY: [u8; 1] = [0xF2];
/// The key that stores the digest of all applied changes, which nodes compare to detect divergence.
const DIGEST_KEY: [u8; 1] = [0xF3];
/// The key that stores the index of the log entry that last raised the format level.
const RAISED_AT_KEY: [u8; 1] = [0xF4];
/// A batch of entries is applied as soon as its commands may change this many files or chunks in
/// total.
///
/// Batches are kept small because reads wait for them.
const BATCH_CHANGES: usize = 64;

/// Frequently used values of the metadata state, kept in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StateSummary {
    /// The index of the last applied log entry.
    pub applied: Option<u64>,
    /// The total size of all applied log entries since the start of the cluster, in bytes.
    pub log_bytes: u64,
    /// A running digest of all applied changes, which nodes compare to detect diverged states.
    pub digest: u64,
    /// The cluster time, a replicated clock.
    pub time: ClusterTime,
    /// The wall-clock time of the last applied log entry.
    pub wall_time: WallTime,
    /// The current position in the metadata's history.
    pub history: HistoryProgress,
    /// The identity of the cluster, or `None` if the cluster is not initialised.
    pub cluster: Option<ClusterIdentity>,
    /// The cluster-wide settings, or `None` if the cluster is not initialised.
    pub settings: Option<ClusterSettings>,
    /// The format level of the cluster.
    pub level: FormatLevel,
    /// The index of the log entry that raised the level to this one, if any.
    pub raised_at: Option<u64>,
    /// The index of the last entry that backups need at once, if this process has applied one.
    pub urgent_at: Option<u64>,
    /// The length of the revocation list.
    pub revocations: u64,
    /// The registered storage nodes.
    pub storage_nodes: Arc<StorageNodes>,
}

/// A handle to the state machine. Clones refer to the same one.
#[derive(Clone)]
pub(super) struct StateMachine(Arc<Shared>);

struct Shared {
    scope: Scope,
    worker: Worker,
    /// Counts the batches that are being applied. They block if the store cannot write its tables.
    batches: Gauge,
    batch_progress: Mutex<WatchedJobs>,
    disk: Arc<dyn Disk>,
    stores: Arc<dyn KeyValueStores>,
    /// The data directory's format level. No record in the state or the log has a higher one.
    level: Arc<DirectoryLevel>,
    /// The current store of the state, or `None` after the shutdown of the engine.
    state: Mutex<Option<Arc<StateStore>>>,
    /// The view of the state that readers get. It changes together with `summary`.
    view: Mutex<StateView>,
    /// The read leases, while this node leads.
    leases: LeaseSlot,
    /// Stores that a snapshot has replaced, but that are still being read.
    retired: Mutex<Vec<Arc<StateStore>>>,
    snapshot: Mutex<Option<CurrentSnapshot>>,
    /// Held while the snapshot file is replaced. That blocks, so async tasks must not take this
    /// lock.
    replacing: Mutex<()>,
    /// Replaced snapshot files that are still being read. Closing one frees its space, and blocks.
    retired_snapshots: Mutex<Vec<SnapshotFile>>,
    /// Held while a snapshot is written in the background. The disk has space for one at a time.
    building: Arc<tokio::sync::Mutex<()>>,
    temporary_files: Arc<TemporaryFiles>,
    /// The log whose entries are applied.
    log: Mutex<WeakLog>,
    retention: LogRetention,
    scrub_status: Mutex<Option<ScanStatus>>,
    requests: SnapshotRequests,
    /// The latest digests to compare with those of other metadata nodes.
    checkpoints: Mutex<Checkpoints>,
    /// True if the state differs from that of a majority of the metadata nodes.
    has_diverged: AtomicBool,
    /// The number of the next temporary file.
    files: AtomicU64,
    summary: watch::Sender<StateSummary>,
    /// Wakes the readers that wait for events, by watched path.
    feed_readers: Mutex<BTreeMap<NameBytes, watch::Sender<()>>>,
    /// The first failure to apply an entry, if any.
    failure: Mutex<Option<RaftFailure>>,
}

/// A key-value store that contains the metadata state.
pub(super) struct StateStore {
    number: u64,
    pub(super) store: Arc<dyn KeyValue>,
}

/// The newest snapshot file. It was verified by reading it back.
#[derive(Clone)]
struct CurrentSnapshot {
    position: StatePosition,
    file: SnapshotFile,
}

impl CurrentSnapshot {
    fn into_openraft(self) -> openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile> {
        openraft::Snapshot { meta: self.position.meta(), snapshot: self.file }
    }
}

impl StateMachine {
    /// Returns a snapshot of the current metadata state.
    pub(super) fn view(&self) -> StateView {
        self.0.view.lock().clone()
    }

    /// Makes the store's current content visible to readers. `summary` must describe it.
    fn publish(&self, summary: StateSummary) {
        let mut view = self.0.view.lock();
        *view = StateView::new(self.0.state.lock().clone(), summary.storage_nodes.clone());
        self.0.summary.send_replace(summary);
    }

    pub(super) fn leases(&self) -> &LeaseSlot {
        &self.0.leases
    }

    /// Returns the registered storage nodes.
    pub(super) fn storage_nodes(&self) -> Arc<StorageNodes> {
        self.0.summary.borrow().storage_nodes.clone()
    }

    /// Returns the length of the revocation list.
    pub(super) fn revocations(&self) -> u64 {
        self.0.summary.borrow().revocations
    }

    /// Returns the index of the last entry that backups need at once.
    pub(super) fn urgent_at(&self) -> Option<u64> {
        self.0.summary.borrow().urgent_at
    }

    /// Returns how far the metadata's history of changes has advanced, as of the last applied
    /// entry.
    pub(super) fn history(&self) -> HistoryProgress {
        self.0.summary.borrow().history
    }

    /// Returns the last applied log entry, or `None` if there is none.
    pub(super) fn applied_position(&self) -> Option<AppliedPosition> {
        let summary = self.0.summary.borrow();
        Some(AppliedPosition { index: summary.applied?, position: summary.history.position })
    }

    /// Returns the cluster time of the last applied entry.
    pub(super) fn time(&self) -> ClusterTime {
        self.0.summary.borrow().time
    }

    /// Samples the progress of applying entries. Call this once per `interval`.
    pub(super) fn check_progress(&self, interval: Duration) {
        self.0.batch_progress.lock().check(interval);
    }

    /// Returns true if the store has not finished a batch for so long that its disk probably hangs.
    pub(super) fn hangs(&self) -> bool {
        self.0.batch_progress.lock().hang()
    }

    /// Returns the number of jobs that wait for the worker thread.
    pub(super) fn waiting(&self) -> usize {
        self.0.worker.waiting()
    }

    /// Returns a receiver that is notified whenever the summary of the state changes.
    pub(super) fn summary(&self) -> watch::Receiver<StateSummary> {
        self.0.summary.subscribe()
    }

    /// Returns a receiver that is notified whenever the feed of a watched path changes.
    pub(super) fn feed_changes(&self, directory: &NameBytes) -> watch::Receiver<()> {
        let mut readers = self.0.feed_readers.lock();
        if !readers.contains_key(directory) {
            readers.retain(|_, sender| !sender.is_closed());
        }
        readers.entry(directory.clone()).or_default().subscribe()
    }

    /// Takes a snapshot if the state is ahead of the log, which ends at index `last`.
    ///
    /// This happens if the log lost its end in a failed fsync. openraft then purges the log up to
    /// the last applied entry. It would take the snapshot only afterwards, and a power failure in
    /// between would leave no way to restore the state up to that entry.
    pub(super) async fn snapshot_if_ahead_of_log(&self, last: Option<u64>) -> io::Result<()> {
        if last >= self.applied() {
            return Ok(());
        }

        let mut builder = self.clone().get_snapshot_builder().await;
        builder.build_snapshot().await.map(drop)
    }

    /// Returns why the state machine failed, or `None` if it did not fail.
    pub(super) fn failure(&self) -> Option<RaftFailure> {
        *self.0.failure.lock()
    }

    /// Closes the state's key-value stores.
    ///
    /// Existing views keep the current store open. The returned weak reference expires when the
    /// last one is dropped.
    pub(super) fn close(&self) -> Weak<StateStore> {
        self.0.leases.close();

        // `retired` holds old stores that a snapshot replaced while they were being read.
        self.0.retired.lock().clear();
        let state = self.0.state.lock().take();
        *self.0.view.lock() = StateView::new(None, self.storage_nodes());
        state.as_ref().map_or_else(Weak::new, Arc::downgrade)
    }

    /// Returns the current store. Fails after the engine was shut down.
    fn current(&self) -> io::Result<Arc<StateStore>> {
        self.0.state.lock().clone().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected))
    }

    /// Returns true unless `state` was replaced or closed.
    fn is_current(&self, state: &Arc<StateStore>) -> bool {
        self.0.state.lock().as_ref().is_some_and(|current| Arc::ptr_eq(current, state))
    }

    /// Sets the log whose size decides when a snapshot is due.
    pub(super) fn attach_log(&self, log: &LogStore) {
        *self.0.log.lock() = log.downgrade();
    }

    /// Returns the log, unless it is closed. Drop it soon, because it keeps the log open.
    pub(super) fn log(&self) -> Option<LogStore> {
        self.0.log.lock().reader()
    }

    pub(super) fn retention(&self) -> &LogRetention {
        &self.0.retention
    }

    /// Returns true if the log has grown enough since the last snapshot.
    fn is_snapshot_due(&self) -> bool {
        let Some(CurrentSnapshot { position, file }) = self.0.snapshot.lock().clone() else {
            return true;
        };

        // The entries' own size is known even without the log, but omits their padding.
        let entry_bytes = self.0.summary.borrow().log_bytes.saturating_sub(position.log_bytes);
        let first = position.last.map_or(0, |last| last.index + 1);
        let is_large = |log: LogStore| {
            log.bytes_from(first) >= snapshot_threshold(log.member().node, file.length)
        };
        entry_bytes >= file.length || self.log().is_some_and(is_large)
    }

    /// Estimates the state's size in bytes. It can have grown since the last snapshot.
    pub(super) fn state_bytes(&self) -> u64 {
        let store_bytes = self.current().map_or(0, |state| state.store.disk_bytes());
        store_bytes.max(self.snapshot_bytes())
    }

    /// Records why the state machine failed. Only the first failure is kept.
    fn record_failure(&self, failure: RaftFailure) {
        self.0.failure.lock().get_or_insert(failure);
    }

    /// Applies log entries as one batch, and sends each result to its waiting caller.
    async fn apply_batch(&self, items: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let (entries, responders): (Vec<LogEntry>, Vec<_>) = items.into_iter().unzip();
        let state = self.current()?;
        let old_summary = self.0.summary.borrow().clone();
        let mut checkpoints = self.0.checkpoints.lock().clone();
        let level = self.0.level.clone();

        let last_term = entries.last().map(|entry| entry.log_id.leader_id.term);
        let leases = last_term.and_then(|term| self.0.leases.advance_to(term));
        let is_tracked = leases.as_ref().is_some_and(|leases| !leases.is_idle());

        // The worker returns each entry's result, the state's new summary, and the updated
        // `checkpoints`: recent digests that nodes compare to detect divergence.
        let batches = self.0.batches.clone();
        let job = self.0.worker.run(move || {
            let _running = batches.enter();
            let batch =
                apply(&*state.store, &entries, &old_summary, &level, &mut checkpoints, is_tracked)?;
            Ok((batch, checkpoints))
        });
        let (batch, checkpoints) = job.await?.map_err(|error: ApplyError| {
            tracing::error!(%error, "cannot apply a log entry; this node must stop");
            self.record_failure(error.failure());
            io::Error::other(error)
        })?;

        // Publish the new state before responding, so that a read after an acknowledged write sees
        // that write.
        *self.0.checkpoints.lock() = checkpoints;
        let publish = || self.publish(batch.summary);
        let barriers = match &leases {
            Some(leases) => leases.handle_changes(batch.lease_changes, batch.delegations, publish),
            None => {
                publish();
                vec![ReplyBarrier::Unknown; responders.len()]
            }
        };

        for directory in &batch.feeds {
            if let Some(readers) = self.0.feed_readers.lock().get(directory) {
                readers.send_replace(());
            }
        }

        let answers = batch.answers.into_iter().zip(barriers);
        for (responder, (result, barrier)) in responders.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(Applied { result, barrier });
            }
        }

        Ok(())
    }

    pub(super) fn scope(&self) -> &Scope {
        &self.0.scope
    }

    /// Returns this state's checkpoints: its digests at recent log indexes, which metadata nodes
    /// compare to detect divergence.
    pub(super) fn checkpoints(&self) -> Checkpoints {
        let mut checkpoints = self.0.checkpoints.lock().clone();
        // Add the digest of the last applied entry, because a quiet cluster may not reach the next
        // checkpoint for a long time.
        let summary = self.0.summary.borrow();
        checkpoints.extend(summary.applied.map(|applied| (applied, summary.digest)));
        checkpoints
    }

    /// Returns the size of the current snapshot file, or 0 if there is none.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.current_snapshot().map_or(0, |(_, file)| file.length)
    }

    /// Returns the current snapshot file and the index of its last log entry, or `None` if there is
    /// none.
    pub(super) fn current_snapshot(&self) -> Option<(u64, SnapshotFile)> {
        let snapshot = self.0.snapshot.lock();
        snapshot.as_ref().map(|snapshot| {
            (snapshot.position.last.map_or(0, |last| last.index), snapshot.file.clone())
        })
    }

    /// Returns the data directory's format level.
    pub(super) fn level(&self) -> &Arc<DirectoryLevel> {
        &self.0.level
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.0.disk
    }

    /// Returns the path of a new temporary file.
    pub(super) fn new_temporary_path(&self) -> String {
        format!("raft/snapshot-{}.tmp", self.0.files.fetch_add(1, Ordering::Relaxed))
    }
}

/// Why log entries cannot be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("applying log entry {index} panicked, here and on every member that runs this build")]
    Panicked { index: u64 },
    #[error("the metadata state cannot be read")]
    State(#[from] StateError),
    #[error("the metadata state cannot be written")]
    Store(#[from] KeyValueError),
    #[error("the cluster's format level cannot be used: {0}")]
    Level(#[from] io::Error),
}

impl ApplyError {
    /// Returns the reason with which Raft stops after this error.
    fn failure(&self) -> RaftFailure {
        match self {
            ApplyError::Panicked { index } => RaftFailure::EntryPanicked { index: *index },
            ApplyError::Level(error) => {
                unsupported_level(error).map_or(RaftFailure::Storage, RaftFailure::Level)
            }
            ApplyError::State(_) | ApplyError::Store(_) => RaftFailure::Storage,
        }
    }
}

/// The result of applying some log entries.
struct AppliedBatch {
    /// Each entry's result.
    answers: Vec<Result<Outcome, Refusal>>,
    /// Each entry's effect on read leases. An untracked entry has none.
    lease_changes: Vec<AppliedChange>,
    delegations: ChangedDelegations,
    /// The watched paths whose feeds have changed.
    feeds: Vec<NameBytes>,
    summary: StateSummary,
}

/// Applies log entries in order, and commits their changes as one batch.
///
/// With `is_tracked`, also derives their effects on read leases. Runs on the worker thread.
fn apply(
    store: &dyn KeyValue,
    entries: &[LogEntry],
    old_summary: &StateSummary,
    level: &DirectoryLevel,
    checkpoints: &mut Checkpoints,
    is_tracked: bool,
) -> Result<AppliedBatch, ApplyError> {
    let view = StoreView(store);
    let mut overlay = StateOverlay::new(&view);
    let mut answers = Vec::with_capacity(entries.len());
    let mut lease_changes = Vec::new();
    let mut membership_batch = Batch::new();
    let mut digest = old_summary.digest;
    let mut raised_at = old_summary.raised_at;
    let mut urgent_at = old_summary.urgent_at;

    // Never apply an entry at a level whose behaviour this build no longer has.
    let check_level = |entry_level| level.supported().check(entry_level).map_err(into_io);
    if old_summary.cluster.is_some() {
        check_level(old_summary.level)?;
    }

    // Apply the entries to an in-memory overlay, so that each sees the changes of the earlier ones.
    for entry in entries {
        let mut lease_change = AppliedChange::default();
        answers.push(match &entry.payload {
            // Entries without a command return `Tick` as an empty outcome.
            Payload::Blank => Ok(Outcome::Tick(())),
            Payload::Normal(command) => {
                if let meta::Command::Initialise(initialise) = &command.command {
                    check_level(initialise.level)?;
                }

                let run = || {
                    if !is_tracked {
                        return meta::apply(&overlay, command);
                    }
                    let (change, effect) = meta::apply_tracked(&overlay, command)?;
                    lease_change = effect;
                    Ok(change)
                };

                // Catching a panic is safe, because the overlay is not used afterwards.
                let change = catch_unwind(AssertUnwindSafe(run))
                    .map_err(|_| ApplyError::Panicked { index: entry.log_id.index })??;
                digest = meta::extend_digest(digest, entry.log_id.index, &change.changes);
                if matches!(change.outcome, Ok(Outcome::RaiseLevel(true))) {
                    raised_at = Some(entry.log_id.index);
                }
                if change.needs_backup {
                    urgent_at = Some(entry.log_id.index);
                }
                overlay.add(change)
            }
            Payload::Membership(membership) => {
                let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
                membership_batch
                    .put(MEMBERSHIP_KEY, codec::encode(&StoredMembershipForm::from(&stored)));
                Ok(Outcome::Tick(()))
            }
        });
        lease_changes.push(lease_change);
        agreement::remember(checkpoints, entry.log_id.index, digest);
    }

    let storage_nodes = if StorageNodes::have_changed(&overlay) {
        Arc::new(StorageNodes::read(&overlay)?)
    } else {
        old_summary.storage_nodes.clone()
    };
    let delegations = meta::changed_delegations(&overlay)?;
    let feeds = meta::changed_feeds(&overlay)?;
    let mut summary = summarise(&overlay, storage_nodes)?;
    // Raise the directory's format level before the store contains records of that level.
    level.raise(summary.level)?;

    let mut batch = Batch::new();
    for (key, value) in overlay.into_changes() {
        match value {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        }
    }
    batch.changes.extend(membership_batch.changes);

    // Store the new log position in the same batch, so that it always matches the state.
    let size = |entry| codec::size(&EntryForm::from(entry)) as u64;
    summary.log_bytes = old_summary.log_bytes + entries.iter().map(size).sum::<u64>();
    batch.put(LOG_BYTES_KEY, codec::encode(&summary.log_bytes));
    summary.digest = digest;
    batch.put(DIGEST_KEY, codec::encode(&digest));
    summary.raised_at = raised_at;
    summary.urgent_at = urgent_at;
    if let Some(index) = raised_at.filter(|_| raised_at != old_summary.raised_at) {
        batch.put(RAISED_AT_KEY, codec::encode(&index));
    }
    if let Some(last) = entries.last() {
        summary.applied = Some(last.log_id.index);
        batch.put(APPLIED_KEY, codec::encode(&LogIdForm::from(last.log_id)));
    }

    store.commit(batch, Durability::Buffered)?;
    Ok(AppliedBatch { answers, lease_changes, delegations, feeds, summary })
}

/// Reads the summary of a metadata state.
///
/// The caller must fill in `applied`, `log_bytes`, `digest` and `raised_at`, which are not part of
/// the replicated state.
fn summarise(
    view: &dyn meta::StateReader,
    storage_nodes: Arc<StorageNodes>,
) -> Result<StateSummary, StateError> {
    let (cluster, settings) = meta::cluster(view)?.unzip();
    let counters = meta::counters(view)?;

    Ok(StateSummary {
        time: counters.time,
        wall_time: counters.wall_time,
        history: counters.history,
        revocations: counters.revocations,
        level: meta::format_level(view)?,
        cluster,
        settings,
        storage_nodes,
        ..StateSummary::default()
    })
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.current()?;
        let result = self.0.worker.run(move || store::position(&*state.store)).await?;
        let position = result.map_err(io::Error::other)?.unwrap_or_default();
        Ok((position.last, position.membership))
    }

    /// Applies committed entries in batches of about [`BATCH_CHANGES`] changes each.
    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>>
            + Unpin
            + openraft::OptionalSend,
    {
        let mut items = Vec::new();
        let mut changes = 0;
        let mut placeholders = PlaceholderReader::default();
        while let Some(mut item) = entries.try_next().await? {
            placeholders.restore(&mut item.0, || self.log()).await?;
            changes += match &item.0.payload {
                Payload::Normal(entry) => entry.command.changes_max(),
                Payload::Blank | Payload::Membership(_) => 1,
            };
            items.push(item);

            if changes >= BATCH_CHANGES {
                changes = 0;
                self.apply_batch(std::mem::take(&mut items)).await?;
            }
        }

        if items.is_empty() { Ok(()) } else { self.apply_batch(items).await }
    }

    /// Returns a builder if a snapshot is forced or due.
    ///
    /// openraft asks after every `snapshot_entries` entries, but a snapshot is due only once the
    /// log has grown in proportion to the previous one.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        if self.take_unreported_snapshot() {
            return Some(SnapshotBuilder::of_current(self));
        }

        // Skip the snapshot of a diverged state. The leader's snapshot can replace this state only
        // if it is at least as new as this node's own.
        if !self.is_snapshot_due() || self.has_diverged() {
            return None;
        }

        let turn = self.0.building.clone().try_lock_owned().ok()?;
        Some(SnapshotBuilder::new(self, Some(turn)))
    }

    /// Freezes a view of the current state, from which the builder writes a snapshot at full speed.
    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(self, None)
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let machine = self.clone();
        self.0.worker.run(move || machine.install(&snapshot)).await?
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFile>>, io::Error>
    {
        Ok(self.0.snapshot.lock().clone().map(CurrentSnapshot::into_openraft))
    }
}
