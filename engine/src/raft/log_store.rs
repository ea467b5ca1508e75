//! The Raft log: its entries, the vote, and how far the log is purged and committed.
//!
//! All writes run on one worker thread, the log's *worker*. While one group of writes is made durable, new writes collect
//! in a queue. The next job takes them from the queue, writes them as one group with one flush, and then reports their
//! completion in order.
//!
//! The newest entries, and all that are not durable yet, stay in memory ([`tail`](self::tail)). Raft may read an entry
//! before it is durable, and followers and the state machine seldom need the disk.
//!
//! The module [`segments`](self::segments) describes the files, and [`recovery`](self::recovery) describes how they are
//! opened.

mod group;
mod queue;
mod read;
mod record;
mod recovery;
mod segments;
mod tail;

#[cfg(test)]
pub(in crate::raft) mod tests;

pub(super) use read::{decode_entry, encode_entry};
pub(super) use recovery::ReadLog;

use super::codec::{CodecError, LogIdForm};
use super::participation::LogExtent;
use super::types::{LogEntry, LogId, MemberId, TypeConfig, Vote};
use crate::disk::Disk;
use dfs_core::id::NodeId;
use dfs_core::task::TaskName;
use dfs_transport::lock::{Mutex, MutexGuard};
use dfs_transport::world::{Killed, Scope, Worker};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use queue::{Change, Queue, QueuedWrite};
use segments::{Index, SEGMENT_BYTES, Segments};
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
    #[error("the log is damaged, or a part of it is missing")]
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
    state: Mutex<QueuedState>,
    /// The last entry that was applied when the log was opened.
    applied: Option<LogId>,
}

/// The state of the log including all writes that are still in the queue. This is the state that Raft reads.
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
    /// Opens the Raft log of `node`, or creates a log if there is none. `number` is a random number that identifies a
    /// new log. `applied` is the last log entry that the node has applied. If there is one, a missing log is an error.
    pub(super) async fn open(
        scope: &Scope,
        node: NodeId,
        disk: Arc<dyn Disk>,
        number: u64,
        applied: Option<LogId>,
    ) -> Result<LogStore, LogOpenError> {
        LogStore::start(scope, applied, move || match Segments::open(disk.clone(), SEGMENT_BYTES)? {
            Some(segments) if segments.head.node != node => Err(LogOpenError::OtherNode(segments.head.node)),
            Some(segments) => Ok(segments),
            None if applied.is_some() => Err(LogOpenError::Damaged),
            None => Ok(Segments::create(disk, number, node, SEGMENT_BYTES)?),
        })
        .await
    }

    /// Creates a new Raft log in place of the present one, whose files are kept in another directory.
    pub(super) async fn replace(
        scope: &Scope,
        node: NodeId,
        disk: Arc<dyn Disk>,
        number: u64,
        applied: Option<LogId>,
    ) -> Result<LogStore, LogOpenError> {
        LogStore::start(scope, applied, move || {
            let kept = set_aside(&*disk)?;
            tracing::warn!("the previous Raft log is kept in {kept}; this node continues with a new one");
            Ok(Segments::create(disk, number, node, SEGMENT_BYTES)?)
        })
        .await
    }

    /// Opens the files of the log on its worker thread, with `open`.
    async fn start(
        scope: &Scope,
        applied: Option<LogId>,
        open: impl FnOnce() -> Result<Segments, LogOpenError> + Send + 'static,
    ) -> Result<LogStore, LogOpenError> {
        let worker = scope.worker(TaskName::RaftLog);
        let segments = worker.run(open).await??;
        let (head, member) = (segments.head, MemberId { node: segments.head.node, log: segments.log });
        let state = QueuedState {
            vote: head.vote.map(Vote::from),
            purged: head.purged.map(LogId::from),
            last: head.last.map(LogId::from),
            committed: head.committed.map(LogId::from),
            tail: Tail::default(),
            queue: Queue::default(),
        };
        let index = segments.index.clone();
        let (segments, state) = (Mutex::new(segments), Mutex::new(state));
        Ok(LogStore(Arc::new(Shared { member, scope: scope.clone(), worker, segments, index, state, applied })))
    }

    /// Returns the member that the log belongs to.
    pub(super) fn member(&self) -> MemberId {
        self.0.member
    }

    /// Returns the index of the last entry, or of the last purged entry if the log has no others.
    pub(super) fn last_index(&self) -> Option<u64> {
        self.0.state().last.map(|last| last.index)
    }

    /// Returns a value that shows when all handles to the log are dropped.
    pub(super) fn watch_release(&self) -> LogRelease {
        LogRelease(Arc::downgrade(&self.0))
    }

    /// Calls `prepare`, which updates the queued state and returns a change. Queues this change and waits until it is
    /// durable.
    async fn write(&self, prepare: impl FnOnce(&mut QueuedState) -> Option<Change>) -> io::Result<()> {
        let (done, durable) = TypeConfig::oneshot();
        {
            let mut state = self.0.state();
            let Some(change) = prepare(&mut state) else { return Ok(()) };
            state.queue.push(change, IOFlushed::signal(done));
        }
        self.0.kick();
        durable.await.map_err(|_| io::Error::from(Killed))?
    }
}

/// Moves the files of a Raft log to another directory, and returns the path of that directory.
fn set_aside(disk: &dyn Disk) -> io::Result<String> {
    let names = match disk.list(segments::DIRECTORY) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    let earlier = disk.list(super::DIRECTORY)?.iter().filter(|name| name.starts_with("old-log-")).count();
    let kept = format!("{}/old-log-{}", super::DIRECTORY, earlier + 1);
    disk.create_directory(&kept)?;
    disk.sync_directory(super::DIRECTORY)?;
    for name in names {
        disk.rename(&format!("{}/{name}", segments::DIRECTORY), &format!("{kept}/{name}"))?;
        disk.sync_directory(&kept)?;
    }
    Ok(kept)
}

/// Shows whether a log is still open, without keeping it open.
pub(super) struct LogRelease(Weak<Shared>);

impl LogRelease {
    /// Returns the log for reading, or `None` if it is closed. The log stays open until the result is dropped.
    pub(super) fn reader(&self) -> Option<LogStore> {
        self.0.upgrade().map(LogStore)
    }

    /// Returns the term of the latest vote, which may not be durable yet. No vote counts in an election before it shows here.
    /// Returns `None` if the log is closed or has no vote.
    pub(super) fn term(&self) -> Option<u64> {
        self.0.upgrade()?.state().vote.map(|vote| vote.leader_id.term)
    }

    /// Returns how far the log reaches, or `None` if it is closed.
    pub(super) fn extent(&self) -> Option<LogExtent> {
        let shared = self.0.upgrade()?;
        let state = shared.state();
        let committed = state.committed.max(state.purged).max(shared.applied).map(Into::into);
        Some(LogExtent { vote: state.vote.map(Into::into), last: state.last.map(Into::into), committed })
    }

    /// Returns true if a flush takes much longer than a slow disk explains.
    pub(super) fn is_overdue(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.state().queue.is_overdue())
    }

    /// Returns the number of writes that are not durable yet.
    pub(super) fn waiting(&self) -> usize {
        self.0.upgrade().map_or(0, |shared| shared.state().queue.waiting())
    }

    /// Returns how long the log needs to make a group of writes durable, as far as it is known.
    pub(super) fn flush_time(&self) -> Duration {
        self.0.upgrade().map_or(Duration::ZERO, |shared| shared.state().queue.flush_time())
    }

    /// Returns true if all handles to the log are dropped, and its files closed.
    pub(super) fn is_complete(&self) -> bool {
        self.0.strong_count() == 0
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, QueuedState> {
        self.state.lock()
    }

    /// Starts a job for the queued writes, unless a job is running. The end of a job starts the next one.
    fn kick(self: &Arc<Self>) {
        if !self.state().queue.start() {
            return;
        }
        let (worker, owner) = (self.clone(), self.clone());
        self.worker.post(move || worker.flush(), move |group| owner.complete(group));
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

    /// Reports the outcome to Raft in the order of the writes, and starts the next group.
    fn complete(self: &Arc<Self>, group: FlushedGroup) {
        let failure = group.outcome.as_ref().err().map(io::Error::kind);
        if let Err(error) = &group.outcome {
            tracing::error!(%error, "the Raft log failed to write; this node must stop");
        }
        {
            let mut state = self.state();
            match failure {
                None => {
                    if let Some(last) = group.writes.last() {
                        state.tail.flushed(last.sequence);
                    }
                }
                Some(_) => state.queue.fail(),
            }
        }
        for write in group.writes {
            write.complete(failure.map_or(Ok(()), |kind| Err(io::Error::from(kind))));
        }
        self.state().queue.finish();
        self.kick();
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

    /// Only stores the value in memory. It is written with the next group, because the other members can supply it
    /// again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.0.state().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.0.state().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + openraft::OptionalSend,
        I::IntoIter: openraft::OptionalSend,
    {
        let with_bytes = |entry: LogEntry| {
            let bytes = read::encode_entry(&entry);
            (entry, bytes)
        };
        let encoded: Vec<(LogEntry, Vec<u8>)> = entries.into_iter().map(with_bytes).collect();
        {
            let mut state = self.0.state();
            let sequence = state.queue.next_sequence();
            let mut pairs = Vec::with_capacity(encoded.len());
            for (entry, bytes) in encoded {
                let (id, size) = (entry.log_id, bytes.len());
                state.last = Some(id);
                state.tail.push(entry, size, sequence);
                pairs.push((id, bytes));
            }
            state.queue.push(Change::Append(pairs), callback);
        }
        self.0.kick();
        Ok(())
    }

    /// Removes the entries after `after`. Refuses to remove entries that are committed: they can only differ from the
    /// leader's if this node belongs to another history of the cluster, and its state would then be wrong for ever.
    async fn truncate_after(&mut self, after: Option<LogId>) -> Result<(), io::Error> {
        let committed = self.0.state().committed.max(self.0.applied);
        if after < committed {
            tracing::error!(
                entry = committed.map(|committed| committed.index),
                "the leader's log contradicts entries that this node has applied; keep its data directory, which may \
                 have the only copy of them"
            );
            return Err(io::Error::other("refused to remove committed entries from the Raft log"));
        }
        self.write(|state| {
            let first = after.map_or(0, |after| after.index + 1);
            if first > state.last?.index {
                return None;
            }
            state.last = after.or(state.purged);
            state.tail.truncate(first);
            Some(Change::Truncate(after))
        })
        .await
    }

    /// Does not wait for the disk, because Raft cannot send heartbeats meanwhile. After a power failure, the log may
    /// still contain the purged entries.
    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        {
            let mut state = self.0.state();
            if state.purged.is_some_and(|purged| purged >= upto) {
                return Ok(());
            }
            state.purged = Some(upto);
            state.last = state.last.max(Some(upto));
            state.tail.purge(upto.index);
            state.queue.push(Change::Purge(upto), IOFlushed::noop());
        }
        self.0.kick();
        tracing::debug!(entry = upto.index, "purged the Raft log up to this entry");
        Ok(())
    }
}
