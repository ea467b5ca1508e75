//! The queue of writes to the Raft log that are not durable yet.

use super::record::Record;
use crate::raft::types::{LogId, TypeConfig, Vote};
use openraft::storage::IOFlushed;
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum bytes of entries in one group of writes, unless a single write is larger.
///
/// The queue itself has no limit here, because Raft limits the writes in flight.
const GROUP_BYTES_MAX: usize = 1024 * 1024;

/// The number of recent flushes whose durations are kept. A flush makes one group of writes
/// durable.
const FLUSHES_KEPT: usize = 4;

/// A flush must run at least this long before the disk counts as hung. The limit is generous,
/// because starting a segment takes three fsyncs.
const OVERDUE_MIN: Duration = Duration::from_secs(5);
/// On a slow disk, a flush is overdue only after this many times the usual duration.
const OVERDUE_FACTOR: u32 = 4;

/// A change of the Raft log.
pub(super) enum Change {
    /// Adds entries at the end of the log. Each has its id and its encoded bytes.
    Append(Vec<(LogId, Vec<u8>)>),
    /// Saves the vote of this metadata node.
    Vote(Vote),
    /// Removes all entries after this one, or all entries if this is `None`.
    Truncate(Option<LogId>),
    /// Removes all entries up to and including this one.
    Purge(LogId),
}

impl Change {
    /// Returns the encoded size of the entries that this change appends.
    fn bytes(&self) -> usize {
        match self {
            Change::Append(entries) => entries.iter().map(|(_, bytes)| bytes.len()).sum(),
            Change::Vote(_) | Change::Truncate(_) | Change::Purge(_) => 0,
        }
    }

    /// Returns the records to write for this change.
    pub(super) fn records(&self) -> Vec<Record<'_>> {
        match self {
            Change::Append(entries) => {
                entries.iter().map(|(id, bytes)| Record::Entry((*id).into(), bytes)).collect()
            }
            Change::Vote(vote) => vec![Record::Vote((*vote).into())],
            Change::Truncate(after) => vec![Record::Truncate(after.map(Into::into))],
            Change::Purge(upto) => vec![Record::Purge((*upto).into())],
        }
    }
}

/// A write that is not durable yet.
///
/// Dropping it reports a failure to Raft, which would otherwise wait for the write forever.
pub(super) struct QueuedWrite {
    pub(super) change: Change,
    pub(super) sequence: u64,
    /// Raft's callback for the outcome. `None` once it has been called.
    done: Option<IOFlushed<TypeConfig>>,
}

impl QueuedWrite {
    /// Reports the outcome of the write to Raft.
    pub(super) fn complete(mut self, outcome: io::Result<()>) {
        if let Some(done) = self.done.take() {
            done.io_completed(outcome);
        }
    }
}

impl Drop for QueuedWrite {
    fn drop(&mut self) {
        if let Some(done) = self.done.take() {
            done.io_completed(Err(io::Error::other("a write to the Raft log was dropped")));
        }
    }
}

/// The writes to the Raft log that wait for the next flush.
#[derive(Default)]
pub(super) struct Queue {
    writes: VecDeque<QueuedWrite>,
    /// The sequence number of the latest write.
    sequence: u64,
    /// When the running flush was started. `None` if no flush is running.
    running: Option<Instant>,
    /// The durations of the last flushes, the latest first.
    flushes: VecDeque<Duration>,
    /// True after a flush has failed. All later writes fail too.
    failed: bool,
}

impl Queue {
    /// Returns the sequence number that the next write will get.
    pub(super) fn next_sequence(&self) -> u64 {
        self.sequence + 1
    }

    /// Adds a write at the end of the queue. If the log has failed before, the write fails at once.
    pub(super) fn push(&mut self, change: Change, done: IOFlushed<TypeConfig>) {
        self.sequence += 1;
        let write = QueuedWrite { change, sequence: self.sequence, done: Some(done) };

        if self.failed {
            write.complete(Err(io::Error::other("the Raft log failed earlier")));
        } else {
            self.writes.push_back(write);
        }
    }

    /// Returns the number of writes in the queue.
    pub(super) fn waiting(&self) -> usize {
        self.writes.len()
    }

    /// Marks a flush as running if writes are waiting and no other flush is running.
    ///
    /// If this returns true, the caller must start the flush.
    pub(super) fn start(&mut self) -> bool {
        if self.running.is_some() || self.writes.is_empty() {
            return false;
        }

        self.running = Some(Instant::now());
        true
    }

    /// Marks the running flush as ended, and adds its duration to the recent ones in `flushes`.
    pub(super) fn finish(&mut self) {
        let Some(started_at) = self.running.take() else { return };
        self.flushes.push_front(started_at.elapsed());
        self.flushes.truncate(FLUSHES_KEPT);
    }

    /// Returns the usual duration of a flush, or the running flush's age if that is longer.
    pub(super) fn flush_time(&self) -> Duration {
        let usual_time = self.usual_flush_time();
        self.running.map_or(usual_time, |started_at| usual_time.max(started_at.elapsed()))
    }

    /// Returns true if the running flush takes so long that the disk probably hangs.
    pub(super) fn is_overdue(&self) -> bool {
        let Some(started_at) = self.running else { return false };
        started_at.elapsed() > OVERDUE_MIN.max(self.usual_flush_time() * OVERDUE_FACTOR)
    }

    /// Estimates a normal flush's duration as the shortest recent one, which ignores slow outliers.
    fn usual_flush_time(&self) -> Duration {
        self.flushes.iter().min().copied().unwrap_or_default()
    }

    /// Removes the writes for the next flush from the queue, up to [`GROUP_BYTES_MAX`].
    ///
    /// Always takes the first write, even if it is larger.
    pub(super) fn take_group(&mut self) -> Vec<QueuedWrite> {
        let mut bytes = 0;
        let mut count = 0;
        for write in &self.writes {
            bytes += write.change.bytes();

            // A truncation starts a new group, because entries before and after it can have the
            // same indexes.
            let starts_new_group =
                bytes > GROUP_BYTES_MAX || matches!(write.change, Change::Truncate(_));
            if starts_new_group && count > 0 {
                break;
            }
            count += 1;
        }

        self.writes.drain(..count).collect()
    }

    /// Fails all writes in the queue, and all later ones.
    pub(super) fn fail(&mut self) {
        self.failed = true;
        for write in self.writes.drain(..) {
            write.complete(Err(io::Error::other("the Raft log failed earlier")));
        }
    }
}
