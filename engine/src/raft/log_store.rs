//! The Raft log: its entries, the vote, and how far the log is purged and committed.
//!
//! All writes run on one worker thread, the log's *worker*. While one group of writes is made
//! durable, new writes collect in a queue. The next job takes them from the queue, writes them as
//! one group with one flush, and then reports their completion in order.
//!
//! The newest entries, and all that are not durable yet, stay in memory ([`tail`](self::tail)).
//! Raft may read an entry before it is durable, and followers and the state machine seldom need the
//! disk.
//!
//! The module [`segments`](self::segments) describes the files, and [`recovery`](self::recovery)
//! describes how they are opened.

mod group;
mod index;
mod placeholder;
mod queue;
mod read;
mod record;
mod recovery;
mod segments;
mod tail;

#[cfg(test)]
pub(in crate::raft) mod tests;

pub(super) use placeholder::PlaceholderReader;
pub(super) use read::{decode_entry, encode_entry};
pub(super) use recovery::{ReadLog, SalvagedLog};

use super::codec::{CodecError, LogIdForm};
use super::participation::LogExtent;
use super::types::{LogEntry, LogId, MemberId, TypeConfig, Vote};
use crate::disk::{Disk, if_exists};
use dfs_core::types::id::NodeId;
use dfs_core::types::task::TaskName;
use dfs_transport::lock::{Mutex, MutexGuard};
use dfs_transport::world::{Killed, Scope, Worker};
use index::Index;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use queue::{Change, Queue, QueuedWrite};
use segments::{SEGMENT_BYTES, Segments};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tail::Tail;

/// Why a Raft log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum LogOpenError {
    #[error("the disk failed")]
    Io(#[from] io::Error),
    #[error("the log belongs to metadata node {0}")]
    OtherNode(NodeId),
    #[error("the log is damaged or incomplete")]
    Damaged,
    #[error("the node was killed")]
    Killed(#[from] Killed),
}

impl From<CodecError> for LogOpenError {
    fn from(error: CodecError) -> LogOpenError {
        match error {
            CodecError::Damaged => LogOpenError::Damaged,
            CodecError::UnknownVersion(_) => LogOpenError::Io(error.into()),
        }
    }
}

/// A handle to the Raft log, for writing and reading. Clones refer to the same log.
#[derive(Clone)]
pub(super) struct LogStore(Arc<Shared>);

struct Shared {
    member: MemberId,
    scope: Scope,
    worker: Worker,
    /// Only the log's worker thread uses this.
    segments: Mutex<Segments>,
    index: Arc<Index>,
    disk: Arc<dyn Disk>,
    state: Mutex<QueuedState>,
    /// The last entry that was applied when the log was opened.
    applied: Option<LogId>,
}

/// The log's state as Raft sees it, including the writes that are still queued.
struct QueuedState {
    vote: Option<Vote>,
    purged: Option<LogId>,
    /// The last entry, or the last purged entry if the log has no others.
    last: Option<LogId>,
    committed: Option<LogId>,
    tail: Tail,
    queue: Queue,
}

impl LogStore {
    /// Opens the Raft log of `node`, or creates one if there is none.
    ///
    /// `log_number` is a random number that identifies a new log. `applied` is the node's last
    /// applied entry. If the node has applied any entry, a missing log is an error.
    pub(super) async fn open(
        scope: &Scope,
        node: NodeId,
        disk: Arc<dyn Disk>,
        log_number: u64,
        applied: Option<LogId>,
    ) -> Result<LogStore, LogOpenError> {
        LogStore::start(scope, applied, move || {
            match Segments::open(disk.clone(), SEGMENT_BYTES, applied.map(LogIdForm::from))? {
                Some(segments) if segments.head.node != node => {
                    Err(LogOpenError::OtherNode(segments.head.node))
                }
                Some(segments) => Ok(segments),
                None if applied.is_some() => Err(LogOpenError::Damaged),
                None => Ok(Segments::create(disk, log_number, node, SEGMENT_BYTES)?),
            }
        })
        .await
    }

    /// Moves the current log's files to another directory, and creates a new Raft log.
    pub(super) async fn replace(
        scope: &Scope,
        node: NodeId,
        disk: Arc<dyn Disk>,
        log_number: u64,
        applied: Option<LogId>,
    ) -> Result<LogStore, LogOpenError> {
        LogStore::start(scope, applied, move || {
            let old_directory = set_aside(&*disk)?;
            tracing::warn!(
                "the previous Raft log is kept in {old_directory}; this node continues with a new \
                 one"
            );
            Ok(Segments::create(disk, log_number, node, SEGMENT_BYTES)?)
        })
        .await
    }

    /// Starts the log's worker thread, and runs `open` on it to open the files.
    async fn start(
        scope: &Scope,
        applied: Option<LogId>,
        open: impl FnOnce() -> Result<Segments, LogOpenError> + Send + 'static,
    ) -> Result<LogStore, LogOpenError> {
        let worker = scope.worker(TaskName::RaftLog);
        let segments = worker.run(open).await??;

        let head = segments.head;
        let member = MemberId { node: segments.head.node, log: segments.log };
        let state = QueuedState {
            vote: head.vote.map(Vote::from),
            purged: head.purged.map(LogId::from),
            last: head.last.map(LogId::from),
            committed: head.committed.map(LogId::from),
            tail: Tail::default(),
            queue: Queue::default(),
        };

        let index = segments.index.clone();
        let disk = segments.disk.clone();
        let segments = Mutex::new(segments);
        let state = Mutex::new(state);
        Ok(LogStore(Arc::new(Shared {
            member,
            scope: scope.clone(),
            worker,
            segments,
            index,
            disk,
            state,
            applied,
        })))
    }

    /// Returns the member that the log belongs to.
    pub(super) fn member(&self) -> MemberId {
        self.0.member
    }

    /// Returns the index of the last entry, or of the last purged entry if the log has no others.
    pub(super) fn last_index(&self) -> Option<u64> {
        self.0.state().last.map(|last| last.index)
    }

    /// Estimates the bytes on disk of the entries from index `first` on, with their padding.
    pub(super) fn bytes_from(&self, first: u64) -> u64 {
        self.0.index.bytes_from(first)
    }

    /// Returns the index from which on the entries take about `bytes` on disk, or 0 if all take
    /// less.
    pub(super) fn start_of_last(&self, bytes: u64) -> u64 {
        self.0.index.start_of_last(bytes)
    }

    /// Returns a weak handle, which does not keep the log open.
    pub(super) fn downgrade(&self) -> WeakLog {
        WeakLog(Arc::downgrade(&self.0))
    }

    /// Queues a change, and waits until it is durable.
    ///
    /// `prepare` updates the queued state and returns the change, or `None` if there is nothing to
    /// write.
    async fn write(
        &self,
        prepare: impl FnOnce(&mut QueuedState) -> Option<Change>,
    ) -> io::Result<()> {
        let (sender, completion) = TypeConfig::oneshot();
        {
            let mut state = self.0.state();
            let Some(change) = prepare(&mut state) else { return Ok(()) };
            state.queue.push(change, IOFlushed::signal(sender));
        }

        self.0.start_flush();
        completion.await.map_err(|_| io::Error::from(Killed))?
    }
}

/// Moves the files of a Raft log to another directory, and returns the path of that directory.
fn set_aside(disk: &dyn Disk) -> io::Result<String> {
    let names = if_exists(disk.list(segments::DIRECTORY))?.unwrap_or_default();

    // Earlier logs are in `old-log-1`, `old-log-2` and so on. Use the next number.
    let old_logs =
        disk.list(super::DIRECTORY)?.iter().filter(|name| name.starts_with("old-log-")).count();
    let directory = format!("{}/old-log-{}", super::DIRECTORY, old_logs + 1);
    disk.create_directory(&directory)?;
    disk.sync_directory(super::DIRECTORY)?;

    for name in names {
        disk.rename(&format!("{}/{name}", segments::DIRECTORY), &format!("{directory}/{name}"))?;
        disk.sync_directory(&directory)?;
    }

    Ok(directory)
}

/// A handle that inspects the Raft log without keeping it open.
#[derive(Default)]
pub(super) struct WeakLog(Weak<Shared>);

impl WeakLog {
    /// Returns a handle that keeps the log open for reading, or `None` if the log is closed.
    pub(super) fn reader(&self) -> Option<LogStore> {
        self.0.upgrade().map(LogStore)
    }

    /// Returns the term of the latest vote, or `None` if the log is closed or has no vote.
    ///
    /// The vote may not be durable yet. Every vote is visible here before it counts in an election.
    pub(super) fn term(&self) -> Option<u64> {
        self.0.upgrade()?.state().vote.map(|vote| vote.leader_id.term)
    }

    /// Returns the log's vote, last entry and last committed entry, or `None` if it is closed.
    pub(super) fn extent(&self) -> Option<LogExtent> {
        let shared = self.0.upgrade()?;
        let state = shared.state();
        // Purged and applied entries are committed too, even if the stored commit index lags.
        let committed = state.committed.max(state.purged).max(shared.applied).map(Into::into);
        Some(LogExtent {
            vote: state.vote.map(Into::into),
            last: state.last.map(Into::into),
            committed,
        })
    }

    /// Returns true if the running flush takes so long that the disk probably hangs.
    pub(super) fn is_overdue(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.state().queue.is_overdue())
    }

    /// Returns the number of writes that are waiting to become durable, or 0 if the log is closed.
    pub(super) fn waiting(&self) -> usize {
        self.0.upgrade().map_or(0, |shared| shared.state().queue.waiting())
    }

    /// Estimates how long the log needs to make a group of writes durable.
    pub(super) fn flush_time(&self) -> Duration {
        self.0.upgrade().map_or(Duration::ZERO, |shared| shared.state().queue.flush_time())
    }

    /// Returns true if all handles to the log are dropped, and its files closed.
    pub(super) fn is_closed(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, QueuedState> {
        self.state.lock()
    }

    /// Starts a flush of the queued writes, unless one is running. Each flush starts the next.
    fn start_flush(self: &Arc<Self>) {
        if !self.state().queue.start() {
            return;
        }

        let for_flush = self.clone();
        let for_completion = self.clone();
        self.worker.post(move || for_flush.flush(), move |group| for_completion.complete(group));
    }

    /// Makes one group of writes durable. Runs on the log's worker thread.
    fn flush(&self) -> FlushedGroup {
        let (writes, committed) = {
            let mut state = self.state();
            (state.queue.take_group(), state.committed)
        };

        let records = writes.iter().flat_map(|write| write.change.records()).collect();
        let outcome = self.segments.lock().append(records, committed.map(LogIdForm::from));
        FlushedGroup { writes, outcome }
    }

    /// Reports a flush's outcome to Raft for each write in order, and starts the next flush.
    fn complete(self: &Arc<Self>, group: FlushedGroup) {
        let failure = group.outcome.as_ref().err().map(io::Error::kind);
        if let Err(error) = &group.outcome {
            tracing::error!(%error, "a write to the Raft log failed; this node must stop");
        }

        {
            let mut state = self.state();
            if failure.is_some() {
                state.queue.fail();
            } else if let Some(last) = group.writes.last() {
                // The entries are durable now, so the in-memory `tail` may evict them.
                state.tail.flushed(last.sequence);
            }
        }

        for write in group.writes {
            write.complete(failure.map_or(Ok(()), |kind| Err(io::Error::from(kind))));
        }

        self.state().queue.finish();
        self.start_flush();
    }
}

/// A group of writes, and the result of making them durable.
struct FlushedGroup {
    writes: Vec<QueuedWrite>,
    outcome: io::Result<()>,
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.0.state();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = *vote;
        self.write(|state| {
            state.vote = Some(vote);
            Some(Change::Vote(vote))
        })
        .await
    }

    /// Stores the commit index in memory. It reaches the disk with the next group of writes.
    ///
    /// Losing it in a crash is harmless, because the other members supply it again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.0.state().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.0.state().committed)
    }

    /// Queues `entries` for writing, and calls `callback` once they are durable.
    ///
    /// The entries are readable at once from the in-memory `tail`, which keeps them at least until
    /// the write numbered `sequence` is flushed.
    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + openraft::OptionalSend,
        I::IntoIter: openraft::OptionalSend,
    {
        // Encode the entries before taking the lock.
        let with_bytes = |entry: LogEntry| {
            let bytes = read::encode_entry(&entry);
            (entry, bytes)
        };
        let encoded_entries: Vec<(LogEntry, Vec<u8>)> =
            entries.into_iter().map(with_bytes).collect();

        {
            let mut state = self.0.state();
            let sequence = state.queue.next_sequence();
            let mut records = Vec::with_capacity(encoded_entries.len());
            for (entry, bytes) in encoded_entries {
                let id = entry.log_id;
                let size = bytes.len();
                state.last = Some(id);
                state.tail.push(entry, size, sequence);
                records.push((id, bytes));
            }
            state.queue.push(Change::Append(records), callback);
        }

        self.0.start_flush();
        Ok(())
    }

    /// Removes the entries after `after`, but refuses to remove committed entries.
    ///
    /// Committed entries can differ from the leader's only if the cluster's history has forked, for
    /// example after a restore from an old copy. Replacing them would leave this node's state
    /// permanently wrong.
    async fn truncate_after(&mut self, after: Option<LogId>) -> Result<(), io::Error> {
        let committed = self.0.state().committed.max(self.0.applied);
        if after < committed {
            tracing::error!(
                entry = committed.map(|committed| committed.index),
                "the leader's log contradicts entries that this node has applied; keep its data \
                 directory, which may have the only copy of them"
            );
            return Err(io::Error::other("refused to remove committed entries from the Raft log"));
        }

        self.write(|state| {
            let first_removed = after.map_or(0, |after| after.index + 1);
            // There is nothing to remove if the log is empty, or ends before that index.
            if first_removed > state.last?.index {
                return None;
            }

            state.last = after.or(state.purged);
            state.tail.truncate(first_removed);
            Some(Change::Truncate(after))
        })
        .await
    }

    /// Queues the removal of all entries up to and including `upto`.
    ///
    /// Does not wait for the disk, because Raft cannot send heartbeats meanwhile. After a power
    /// failure, the log may still contain the purged entries.
    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        {
            let mut state = self.0.state();
            if state.purged.is_some_and(|purged| purged >= upto) {
                return Ok(());
            }

            state.purged = Some(upto);
            // After a snapshot is installed, `upto` can be beyond the log's last entry.
            state.last = state.last.max(Some(upto));
            state.tail.purge(upto.index);
            state.queue.push(Change::Purge(upto), IOFlushed::noop());
        }

        self.0.start_flush();
        tracing::debug!(entry = upto.index, "purged the Raft log up to this entry");
        Ok(())
    }
}
