//! The newest log entries in memory: all that are not durable yet, and as many durable ones as fit.

use super::super::types::LogEntry;
use std::collections::BTreeMap;

/// Maximum memory for all entries, in bytes. Entries that are not durable yet stay even above this
/// limit.
const TAIL_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Memory that an entry needs in addition to its encoded size, in bytes.
///
/// The factor accounts for the B-tree's nodes, which are half full.
const ENTRY_BYTES: usize = 2 * size_of::<CachedEntry>();

struct CachedEntry {
    entry: LogEntry,
    bytes: usize,
    /// The sequence number of the write that makes the entry durable.
    sequence: u64,
}

/// A cache of consecutive entries at the end of the log.
#[derive(Default)]
pub(super) struct Tail {
    entries: BTreeMap<u64, CachedEntry>,
    /// The total encoded size of `entries`.
    bytes: usize,
    /// The sequence number of the last durable write.
    flushed: u64,
}

impl Tail {
    /// Adds an entry after the last one.
    ///
    /// `bytes` is its encoded size, and `sequence` is the number of the write that makes it
    /// durable.
    pub(super) fn push(&mut self, entry: LogEntry, bytes: usize, sequence: u64) {
        self.bytes += bytes;
        let old_entry =
            self.entries.insert(entry.log_id.index, CachedEntry { entry, bytes, sequence });
        self.bytes -= old_entry.map_or(0, |entry| entry.bytes);
        self.evict();
    }

    /// Records that all writes up to `sequence` are durable, so their entries may be evicted.
    pub(super) fn flushed(&mut self, sequence: u64) {
        self.flushed = sequence;
        self.evict();
    }

    /// Drops the entries from index `first` on.
    pub(super) fn truncate(&mut self, first: u64) {
        let removed_entries = self.entries.split_off(&first);
        self.bytes -= removed_entries.values().map(|entry| entry.bytes).sum::<usize>();
    }

    /// Drops the entries up to and including index `last`.
    pub(super) fn purge(&mut self, last: u64) {
        let later_entries = self.entries.split_off(&last.saturating_add(1));
        let removed_entries = std::mem::replace(&mut self.entries, later_entries);
        self.bytes -= removed_entries.values().map(|entry| entry.bytes).sum::<usize>();
    }

    /// Returns the index of the first entry in memory.
    pub(super) fn first(&self) -> Option<u64> {
        self.entries.keys().next().copied()
    }

    /// Returns the entries with indexes in `start..end`.
    ///
    /// Stops before the result exceeds `bytes_max`, but returns at least one entry if there is one.
    pub(super) fn read(&self, start: u64, end: u64, bytes_max: usize) -> Vec<LogEntry> {
        let mut bytes = 0;
        let mut entries = Vec::new();
        for (_, cached_entry) in self.entries.range(start..end) {
            bytes += cached_entry.bytes;
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(cached_entry.entry.clone());
        }

        entries
    }

    /// Drops the oldest durable entries until the cache is within its memory limit.
    fn evict(&mut self) {
        while self.bytes + self.entries.len() * ENTRY_BYTES > TAIL_BYTES_MAX {
            match self.entries.first_entry() {
                Some(first) if first.get().sequence <= self.flushed => {
                    self.bytes -= first.remove().bytes
                }
                _ => return,
            }
        }
    }
}
