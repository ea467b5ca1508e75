//! Reads entries of the Raft log: from memory if possible, otherwise from the disk.

use super::super::codec::{self, CodecError, EntryForm};
use super::super::types::{LogEntry, LogId, TypeConfig, Vote};
use super::LogStore;
use super::recovery::mark_read_failure;
use dfs_core::limit::RAFT_APPEND_BYTES_MAX;
use futures_util::stream::{self, Stream};
use openraft::storage::RaftLogReader;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};

pub(in crate::raft) fn encode_entry(entry: &LogEntry) -> Vec<u8> {
    codec::encode(&EntryForm::from(entry))
}

pub(in crate::raft) fn decode_entry(bytes: &[u8]) -> Result<LogEntry, CodecError> {
    codec::decode::<EntryForm>(bytes)?.into_entry()
}

impl LogStore {
    /// Returns the entries with indexes in `start..end`.
    ///
    /// Stops before the result exceeds `bytes_max`, but returns at least one entry if there is one.
    pub(in crate::raft) async fn read(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<LogEntry>> {
        // Read the in-memory tail first. All entries before it are durable, so they can be read
        // from the disk.
        let (disk_range, mut tail_entries) = {
            let state = self.0.state();
            let start = start.max(state.purged.map_or(0, |purged| purged.index + 1));
            let end = end.min(state.last.map_or(0, |last| last.index + 1));
            if start >= end {
                return Ok(Vec::new());
            }

            let tail_start = state.tail.first().unwrap_or(end).clamp(start, end);
            (start..tail_start, state.tail.read(tail_start, end, bytes_max))
        };
        if disk_range.is_empty() {
            return Ok(tail_entries);
        }

        let encoded_entries = self.read_from_disk(disk_range, bytes_max).await?;
        let mut entries = encoded_entries
            .iter()
            .map(|bytes| decode_entry(bytes))
            .collect::<Result<Vec<_>, _>>()?;
        // The disk may have none of these entries, if they were purged meanwhile or if the log
        // begins later.
        let Some(last) = entries.last() else { return Ok(tail_entries) };

        // Append the tail only if there is no size limit. With a limit, the read from the disk may
        // have stopped early.
        if bytes_max == usize::MAX {
            // A gap between the entries on disk and those in memory means that the log is damaged.
            if tail_entries.first().is_some_and(|first| first.log_id.index != last.log_id.index + 1)
            {
                return Err(CodecError::Damaged.into());
            }
            entries.append(&mut tail_entries);
        }

        Ok(entries)
    }

    /// Reads some entries from index `first` on from the disk, at most a segment, to find damage.
    ///
    /// Returns the index to continue with, or `None` at the end of the log.
    pub(in crate::raft) async fn verify_from(&self, first: u64) -> io::Result<Option<u64>> {
        let first = first.max(self.0.state().purged.map_or(0, |purged| purged.index + 1));
        let Some(run) = self.0.index.run_from(first) else { return Ok(None) };

        let end = run.last + 1;
        self.read_from_disk(first..end, usize::MAX).await?;
        Ok(Some(end))
    }

    /// Reads encoded entries. After a failure, the next start checks the whole log.
    async fn read_from_disk(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Vec<u8>>> {
        let index = self.0.index.clone();
        let disk = self.0.disk.clone();

        let job = self.0.scope.blocking(move || {
            index.read(&*disk, range, bytes_max).inspect_err(|_| {
                if let Err(error) = mark_read_failure(&*disk) {
                    tracing::error!(%error, "cannot record that the Raft log is unreadable");
                }
            })
        });
        job.await?
    }
}

/// Converts a range to an inclusive start and an exclusive end.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };

    (start, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + openraft::OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<LogEntry>, io::Error> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX).await
    }

    /// Returns the entries that openraft passes to the state machine, some as placeholders.
    async fn entries_stream<R: RangeBounds<u64> + Clone + Debug + openraft::OptionalSend>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = Result<LogEntry, io::Error>> + openraft::OptionalSend {
        let (start, end) = bounds(&range);
        let (entries, error) = match self.read_ahead(start, end).await {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(Err(error))),
        };
        stream::iter(entries.into_iter().map(Ok).chain(error))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.0.state().vote)
    }

    /// Returns the last entry of each term in the range, which openraft needs when it starts.
    ///
    /// The default implementation would search the segments that the start has skipped. It also
    /// returns the last entries, although its documentation says the first.
    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, io::Error> {
        let earlier_entries = range.start().index..range.end().index;
        let mut term_ends = self.0.index.term_ends();
        term_ends.retain(|end| earlier_entries.contains(&end.index));
        Ok(term_ends.into_iter().map(LogId::from).chain([*range.end()]).collect())
    }

    /// Returns as many entries as fit into one message.
    ///
    /// openraft itself limits only the number of entries, not their size.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, io::Error> {
        self.read(start, end, RAFT_APPEND_BYTES_MAX).await
    }
}
