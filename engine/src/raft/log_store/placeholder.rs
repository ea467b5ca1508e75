//! Bounds the memory of the committed entries that wait to be applied.
//!
//! openraft reads about 2,048 entries ahead, whatever their size, and a whole backlog if it is
//! committed at once. It looks only at their ids and memberships. So it gets placeholders for large
//! commands and for most of a backlog, and the state machine reads those when their turn comes.

use super::super::codec::{self, EntryForm};
use super::super::types::{LogEntry, Payload};
use super::LogStore;
use dfs_core::limit::RAFT_APPEND_BYTES_MAX;
use dfs_core::types::position::LeadershipId;
use dfs_core::types::time::ClusterTime;
use dfs_metadata::{Caller, Entry, Tick};
use std::collections::VecDeque;
use std::io;

/// Maximum encoded size of a command that waits in memory, in bytes.
const WAITING_BYTES_MAX: usize = 8 * 1024;
/// Marks a placeholder. No leader's clock reaches this time.
const PLACEHOLDER_TIME: ClusterTime = ClusterTime(u64::MAX);

impl LogStore {
    /// Returns the entries with indexes in `start..end`, some of them as placeholders.
    pub(super) async fn read_ahead(&self, mut start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let mut entries = Vec::new();
        let mut total_bytes = 0;

        loop {
            let page = self.read(start, end, RAFT_APPEND_BYTES_MAX).await?;
            let Some(last) = page.last() else { return Ok(entries) };
            start = last.log_id.index + 1;

            for mut entry in page {
                let bytes = codec::size(&EntryForm::from(&entry));
                total_bytes += bytes;
                if let Payload::Normal(command) = &mut entry.payload
                    && (bytes > WAITING_BYTES_MAX || total_bytes > RAFT_APPEND_BYTES_MAX)
                {
                    *command = Entry::new(PLACEHOLDER_TIME, LeadershipId(0), Caller::Cluster, Tick);
                }
                entries.push(entry);
            }
        }
    }
}

/// Replaces placeholders with the entries that they stand for.
#[derive(Default)]
pub(in crate::raft) struct PlaceholderReader {
    /// The entries that follow the last restored one in the log.
    page: VecDeque<LogEntry>,
}

impl PlaceholderReader {
    /// Reads `entry` from the `log` if it is a placeholder. Call this in the order of the log.
    pub(in crate::raft) async fn restore(
        &mut self,
        entry: &mut LogEntry,
        log: impl FnOnce() -> Option<LogStore>,
    ) -> io::Result<()> {
        let mut found = self.page.pop_front();
        if !matches!(&entry.payload, Payload::Normal(command) if command.time == PLACEHOLDER_TIME) {
            return Ok(());
        }

        if found.is_none() {
            let log = log().ok_or(io::ErrorKind::NotConnected)?;
            let page = log.read(entry.log_id.index, u64::MAX, RAFT_APPEND_BYTES_MAX).await?;
            self.page = page.into();
            found = self.page.pop_front();
        }

        let found = found.filter(|found| found.log_id == entry.log_id);
        *entry = found.ok_or_else(|| io::Error::other("the log lacks a committed entry"))?;
        Ok(())
    }
}
