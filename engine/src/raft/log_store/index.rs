//! Locates the Raft log's entries in its segment files, and reads them.
//!
//! The index has one position per [`Run`] of entries. Recent runs are short, because they are read
//! most. Older ones are merged into one per segment and term. A read opens one file at a time.

use super::group::{self, ReadOutcome};
use super::record::{Record, records};
use super::segments::path;
use crate::disk::{Disk, DiskFile};
use crate::raft::codec::{CodecError, LogIdForm};
use dfs_transport::lock::Mutex;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Size in bytes at which a recent run ends. Reading an entry scans its run from the start.
const RUN_BYTES: u64 = 64 * 1024;
/// The number of runs at the end of the log that are not merged.
const RECENT_RUNS: usize = 1024;

/// The runs of a log, in ascending order.
#[derive(Default)]
pub(super) struct Index(Mutex<VecDeque<Run>>);

/// The entries `first..=last` of one term, which are stored in consecutive groups of one segment.
#[derive(Clone)]
pub(super) struct Run {
    pub first: u64,
    pub last: u64,
    pub term: u64,
    pub segment: u64,
    /// The byte range of the groups in the segment.
    pub groups: Range<u64>,
    /// True if truncated entries follow on disk, so that the run cannot be extended.
    pub is_truncated: bool,
}

impl Run {
    /// Returns an entry's average size on disk, with headers and padding.
    fn entry_bytes(&self) -> u64 {
        (self.groups.end - self.groups.start).div_ceil(self.last - self.first + 1)
    }

    /// Adds the entries of `next`, if they continue this run. Returns true if they do.
    fn absorb(&mut self, next: &Run) -> bool {
        let continues = !self.is_truncated
            && self.segment == next.segment
            && self.term == next.term
            && self.last + 1 == next.first;
        if continues {
            self.last = next.last;
            self.groups.end = next.groups.end;
            self.is_truncated = next.is_truncated;
        }
        continues
    }
}

impl Index {
    /// Updates the index with a record whose group has the byte range `group` in `segment`.
    pub(super) fn apply(&self, record: &Record<'_>, segment: u64, group: Range<u64>) {
        match *record {
            Record::Entry(LogIdForm { term, index }, _) => {
                self.push(Run {
                    first: index,
                    last: index,
                    term,
                    segment,
                    groups: group,
                    is_truncated: false,
                });
            }
            Record::Truncate(after) => {
                let first_removed = after.map_or(0, |after| after.index + 1);
                let mut runs = self.0.lock();
                while runs.back().is_some_and(|run| run.first >= first_removed) {
                    runs.pop_back();
                }
                if let Some(run) = runs.back_mut() {
                    run.last = run.last.min(first_removed - 1);
                    run.is_truncated = true;
                }
            }
            Record::Purge(upto) => self.purge(upto.index),
            Record::Head(_) | Record::Vote(_) | Record::Committed(_) => {}
        }
    }

    /// Adds entries after the last one.
    pub(super) fn push(&self, run: Run) {
        let mut runs = self.0.lock();
        if let Some(last) = runs.back_mut()
            && run.groups.start < last.groups.start + RUN_BYTES
            && last.absorb(&run)
        {
            return;
        }
        runs.push_back(run);

        // Merge the run that is no longer recent into its predecessor.
        if let Some(position) = runs.len().checked_sub(RECENT_RUNS + 2) {
            let old_run = runs[position + 1].clone();
            if runs[position].absorb(&old_run) {
                runs.remove(position + 1);
            }
        }
    }

    /// Drops the runs that end at or before the entry `upto`.
    pub(super) fn purge(&self, upto: u64) {
        let mut runs = self.0.lock();
        while runs.front().is_some_and(|run| run.last <= upto) {
            runs.pop_front();
        }
    }

    /// Returns the index of the first entry on disk.
    pub(super) fn first(&self) -> Option<u64> {
        self.0.lock().front().map(|run| run.first)
    }

    /// Returns the number of the first segment that still contains an entry.
    pub(super) fn first_segment(&self) -> Option<u64> {
        self.0.lock().front().map(|run| run.segment)
    }

    /// Returns the last entry of each term, in ascending order.
    pub(super) fn term_ends(&self) -> Vec<LogIdForm> {
        let mut ends: Vec<LogIdForm> = Vec::new();
        for run in self.0.lock().iter() {
            ends.pop_if(|end| end.term == run.term);
            ends.push(LogIdForm { term: run.term, index: run.last });
        }
        ends
    }

    /// Estimates the bytes on disk of the entries from index `first` on.
    pub(super) fn bytes_from(&self, first: u64) -> u64 {
        let runs = self.0.lock();
        let later_runs = runs.iter().rev().take_while(|run| run.last >= first);
        later_runs.map(|run| run.entry_bytes() * (run.last + 1 - run.first.max(first))).sum()
    }

    /// Returns the index from which on the entries take about `bytes`, or 0 if all take less.
    pub(super) fn start_of_last(&self, mut bytes: u64) -> u64 {
        for run in self.0.lock().iter().rev() {
            let run_bytes = run.entry_bytes() * (run.last + 1 - run.first);
            if run_bytes > bytes {
                return run.last + 1 - bytes / run.entry_bytes();
            }
            bytes -= run_bytes;
        }
        0
    }

    /// Returns consecutive encoded entries of a range. Blocks the thread.
    ///
    /// Stops before the result exceeds `bytes_max`, but returns at least one entry if there is one.
    pub(super) fn read(
        &self,
        disk: &dyn Disk,
        range: Range<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Vec<u8>>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = range.start;

        while next < range.end {
            let Some(run) = self.run_from(next).filter(|run| run.first < range.end) else { break };
            if run.first > next {
                // The log begins later, or a purge has overtaken this read.
                entries.clear();
                next = run.first;
            }

            let mut groups = match GroupReader::open(disk, &run) {
                // The segment was purged meanwhile.
                Err(_) if self.first_segment().is_none_or(|first| first > run.segment) => continue,
                groups => groups?,
            };

            let end = range.end.min(run.last + 1);
            while next < end {
                let payload = groups.next_payload()?;
                for record in records(&payload) {
                    let Record::Entry(id, entry) = record? else { continue };
                    // Compare the term too: truncated entries stay in the file.
                    if id.index != next || id.term != run.term || next == end {
                        continue;
                    }

                    bytes += entry.len();
                    if bytes > bytes_max && !entries.is_empty() {
                        return Ok(entries);
                    }
                    entries.push(entry.to_vec());
                    next += 1;
                }
            }
        }

        Ok(entries)
    }

    /// Returns the first run that contains the entry at `index` or a later one.
    pub(super) fn run_from(&self, index: u64) -> Option<Run> {
        let runs = self.0.lock();
        let position = runs.partition_point(|run| run.last < index);
        runs.get(position).cloned()
    }
}

/// Reads the groups of a run in order.
struct GroupReader {
    file: Arc<dyn DiskFile>,
    segment: u64,
    /// The byte range of the groups that were not returned yet.
    rest: Range<u64>,
    buffer: Vec<u8>,
    /// The offset of `buffer` in the file.
    buffer_start: u64,
}

impl GroupReader {
    fn open(disk: &dyn Disk, run: &Run) -> io::Result<GroupReader> {
        Ok(GroupReader {
            file: disk.open(&path(run.segment))?,
            segment: run.segment,
            rest: run.groups.clone(),
            buffer: Vec::new(),
            buffer_start: run.groups.start,
        })
    }

    /// Verifies the next group, and returns its payload.
    fn next_payload(&mut self) -> io::Result<Vec<u8>> {
        let first_sector = self.peek(group::SECTOR_BYTES)?;
        let length = group::decode_header(first_sector).ok_or(CodecError::Damaged)?.group_bytes();

        match group::read(self.peek(length)?, 0) {
            ReadOutcome::Group { header, payload, .. }
                if header.segment == self.segment && header.offset == self.rest.start =>
            {
                self.rest.start += length as u64;
                Ok(payload)
            }
            _ => Err(CodecError::Damaged.into()),
        }
    }

    /// Returns the next `length` bytes, and reads ahead if they are not in the buffer.
    fn peek(&mut self, length: usize) -> io::Result<&[u8]> {
        if self.rest.start + length as u64 > self.buffer_start + self.buffer.len() as u64 {
            let read_bytes = RUN_BYTES.max(length as u64).min(self.rest.end - self.rest.start);
            self.buffer = vec![0; read_bytes as usize];
            self.buffer_start = self.rest.start;
            let bytes_read = self.file.read_at(self.buffer_start, &mut self.buffer)?;
            self.buffer.truncate(bytes_read);
        }

        let start = (self.rest.start - self.buffer_start) as usize;
        Ok(self.buffer.get(start..start + length).ok_or(CodecError::Damaged)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_has_about_one_run_per_segment_and_knows_its_size() {
        const SEGMENTS: u64 = 200;
        const GROUPS: u64 = 64;

        let index = Index::default();
        for entry in 0..SEGMENTS * GROUPS {
            let record = Record::Entry(LogIdForm { term: 1, index: entry }, &[]);
            let offset = entry % GROUPS * RUN_BYTES;
            index.apply(&record, entry / GROUPS, offset..offset + RUN_BYTES);
        }

        assert!(index.0.lock().len() <= RECENT_RUNS + SEGMENTS as usize);
        let bytes = (SEGMENTS * GROUPS - 100) * RUN_BYTES;
        assert_eq!(index.bytes_from(100), bytes);
        assert_eq!(index.start_of_last(bytes), 100);
    }
}
