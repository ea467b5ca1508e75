//! The Raft log on disk: segment files that contain groups of records.
//!
//! Segments are numbered, written from beginning to end, and never reused. A new segment is first
//! filled with zeros. Appending then changes no metadata of the file system, and one flush makes a
//! group durable. Each segment starts with a [`LogHead`], the state of the log, so that segments
//! whose entries are all purged can be removed.
//!
//! Each group is durable before the next one is written. A complete group therefore proves that
//! everything before it was durable, and [`recovery`](super::recovery) relies on this.
//!
//! All functions block the thread. Only the log's worker thread appends; other threads may read at
//! the same time.

use super::group::{self, GroupHeader, ReadOutcome};
use super::record::{LogHead, Record, records};
use crate::disk::buffer::DIRECT_BYTES_MIN;
use crate::disk::{Disk, DiskFile};
use crate::raft::codec::{CodecError, LogIdForm};
use crate::raft::{self, open_directory};
use dfs_core::id::NodeId;
use dfs_transport::lock::Mutex;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

/// The directory of the log segments, relative to the data directory.
pub(super) const DIRECTORY: &str = "raft/log";
/// Size of a log segment in bytes.
pub(super) const SEGMENT_BYTES: u64 = 4 * 1024 * 1024;
/// Maximum size in bytes of the groups that one [`Run`] of the index covers.
///
/// Reading an entry scans its run from the start.
const RUN_BYTES: u64 = 64 * 1024;

/// Returns the path of the log segment with this number, relative to the data directory.
pub(super) fn path(number: u64) -> String {
    format!("{DIRECTORY}/{number:016x}")
}

/// A segment file of the Raft log.
pub(super) struct Segment {
    pub number: u64,
    pub file: Arc<dyn DiskFile>,
    pub length: u64,
}

/// The segment files of the Raft log.
pub(super) struct Segments {
    pub disk: Arc<dyn Disk>,
    /// The random number that identifies the log.
    pub log: u64,
    /// Size of a new segment in bytes. A single larger group gets a larger segment.
    pub segment_bytes: u64,
    /// The segments in ascending order of their numbers. New groups are written to the last one.
    pub segments: VecDeque<Segment>,
    /// Offset in the last segment at which the next group starts.
    pub end: u64,
    /// The checksum of the last group, which the next group's header stores as `previous`.
    pub previous: u32,
    /// The state of the log after the last group.
    pub head: LogHead,
    pub index: Arc<Index>,
}

impl Segments {
    /// Creates an empty log. `log` is a random number that identifies it.
    pub(super) fn create(
        disk: Arc<dyn Disk>,
        log: u64,
        node: NodeId,
        segment_bytes: u64,
    ) -> io::Result<Segments> {
        open_directory(&*disk)?;
        disk.create_directory(DIRECTORY)?;
        disk.sync_directory(raft::DIRECTORY)?;

        let segments = VecDeque::new();
        let head = LogHead::new(node);
        let index = Arc::default();
        let mut new_log =
            Segments { disk, log, segment_bytes, segments, end: 0, previous: 0, head, index };

        let segment_number = 0;
        let pending_group_bytes = 0;
        new_log.begin_segment(segment_number, pending_group_bytes)?;
        Ok(new_log)
    }

    /// Appends a group of records, and returns when the group is durable.
    ///
    /// `committed` is the last entry that Raft considers committed. This node may not have stored
    /// that entry yet.
    ///
    /// # Errors
    /// The disk failed. The log must not be used again.
    pub(super) fn append(
        &mut self,
        mut group: Vec<Record<'_>>,
        committed: Option<LogIdForm>,
    ) -> io::Result<()> {
        let mut head = self.head;
        for record in &group {
            apply(&mut head, record)?;
        }

        // Advance the commit index, but not beyond this log's end: a restart expects to find every
        // committed entry.
        if let Some(committed) = committed.min(head.last)
            && head.committed.is_none_or(|previous| previous < committed)
        {
            group.push(Record::Committed(committed));
            head.committed = Some(committed);
        }

        let mut payload = Vec::new();
        for record in &group {
            record.write(&mut payload);
        }

        // Start a new segment if the group does not fit into the current one.
        let bytes = group::group_bytes(payload.len()) as u64;
        let segment = self.segments.back().expect("a log has a segment");
        if self.end + bytes > segment.length {
            self.begin_segment(segment.number + 1, bytes)?;
        }

        let offset = self.end;
        self.write_group(&payload)?;

        self.head = head;
        let segment = self.segments.back().expect("a log has a segment");
        for record in &group {
            self.index.apply(record, segment, offset);
        }

        self.remove_purged()
    }

    /// Appends a group of encoded records (`payload`) to the last segment, and makes it durable.
    ///
    /// Each header includes the `previous` group's checksum, so that recovery detects a missing
    /// group.
    fn write_group(&mut self, payload: &[u8]) -> io::Result<()> {
        let segment = self.segments.back().expect("a log has a segment");
        let header = GroupHeader {
            log: self.log,
            segment: segment.number,
            offset: self.end,
            previous: self.previous,
        };
        let (group, checksum) = group::encode(&header, payload);
        segment.file.write_at(self.end, &[IoSlice::new(&group)])?;
        segment.file.sync_data()?;

        self.end += group.len() as u64;
        self.previous = checksum;
        Ok(())
    }

    /// Creates the next segment, large enough for a group of `bytes`.
    ///
    /// The file gets its final name only when its content is durable.
    fn begin_segment(&mut self, number: u64, bytes: u64) -> io::Result<()> {
        // Each segment starts with a copy of the log's state, so that older ones can be removed.
        let mut payload = Vec::new();
        Record::Head(self.head).write(&mut payload);
        let length = self.segment_bytes.max(group::group_bytes(payload.len()) as u64 + bytes);

        let temporary_path = format!("{DIRECTORY}/{number:016x}.tmp");
        let create = true;
        let file = self.disk.open(&temporary_path, create)?;
        file.set_length(0)?;
        fill_with_zeros(&*file, 0..length)?;

        self.segments.push_back(Segment { number, file, length });
        self.end = 0;
        self.write_group(&payload)?;

        self.disk.rename(&temporary_path, &path(number))?;
        self.disk.sync_directory(DIRECTORY)
    }

    /// Removes the segments whose entries are all purged, except the last segment.
    fn remove_purged(&mut self) -> io::Result<()> {
        if self.head.purged.is_none() {
            return Ok(());
        }

        // This is the first segment with an unpurged entry, or `None` if all entries are purged.
        let first_needed = self.index.first_segment();
        while self.segments.len() > 1
            && first_needed.is_none_or(|first_needed| self.segments[0].number < first_needed)
        {
            let segment = self.segments.pop_front().expect("there are several");
            self.disk.remove(&path(segment.number))?;
        }
        Ok(())
    }
}

/// Writes zeros to a range of the file, so that the file system allocates its blocks.
pub(super) fn fill_with_zeros(file: &dyn DiskFile, range: Range<u64>) -> io::Result<()> {
    // Write in small pieces, which go through the page cache. Large writes would use direct IO, and
    // later appends would then have to read each page from the disk first.
    static ZEROS: [u8; DIRECT_BYTES_MIN / 2] = [0; DIRECT_BYTES_MIN / 2];

    let mut offset = range.start;
    while offset < range.end {
        let count = (range.end - offset).min(ZEROS.len() as u64);
        file.write_at(offset, &[IoSlice::new(&ZEROS[..count as usize])])?;
        offset += count;
    }

    Ok(())
}

/// Updates `head`, the state of the log, with the next record.
///
/// # Errors
/// The record does not match the records before it.
pub(super) fn apply(head: &mut LogHead, record: &Record<'_>) -> Result<(), CodecError> {
    match record {
        // A `Head` record must equal the state built from the earlier records, and an entry's index
        // must follow the previous entry's.
        Record::Head(new) if new == head => {}
        Record::Entry(id, _) if head.last.is_none_or(|last| last.index + 1 == id.index) => {
            head.last = Some(*id)
        }
        Record::Head(_) | Record::Entry(..) => return Err(CodecError::Damaged),
        Record::Vote(vote) => head.vote = Some(*vote),
        Record::Truncate(after) => head.last = after.or(head.purged),
        Record::Purge(upto) => {
            head.purged = Some(*upto);
            head.last = head.last.max(Some(*upto));
        }
        Record::Committed(committed) => head.committed = Some(*committed),
    }

    Ok(())
}

/// Locates log entries on disk. Stores one position per [`Run`] of entries, not per entry.
#[derive(Default)]
pub(super) struct Index(Mutex<VecDeque<Run>>);

/// The entries `first..=last`, which are stored in consecutive groups of one segment.
#[derive(Clone)]
struct Run {
    first: u64,
    last: u64,
    segment: u64,
    file: Arc<dyn DiskFile>,
    /// The offset of the run's first group in the segment.
    offset: u64,
    /// True if the next entry may be added to this run.
    open: bool,
}

impl Index {
    /// Updates the index with a record whose group is at `offset` in `segment`.
    ///
    /// The index stores one position for each run of consecutive entries.
    pub(super) fn apply(&self, record: &Record<'_>, segment: &Segment, offset: u64) {
        let mut runs = self.0.lock();
        match record {
            Record::Entry(id, _) => {
                let can_extend = |run: &Run| {
                    run.open && run.segment == segment.number && offset - run.offset < RUN_BYTES
                };
                match runs.back_mut() {
                    Some(run) if can_extend(run) => run.last = id.index,
                    _ => runs.push_back(Run {
                        first: id.index,
                        last: id.index,
                        segment: segment.number,
                        file: segment.file.clone(),
                        offset,
                        open: true,
                    }),
                }
            }
            Record::Truncate(after) => {
                let first_removed = after.map_or(0, |after| after.index + 1);
                while runs.back().is_some_and(|run| run.first >= first_removed) {
                    runs.pop_back();
                }

                // Do not extend the last run of entries again, because the removed entries still
                // follow it on disk.
                if let Some(run) = runs.back_mut() {
                    run.last = run.last.min(first_removed - 1);
                    run.open = false;
                }
            }
            Record::Purge(upto) => {
                while runs.front().is_some_and(|run| run.last <= upto.index) {
                    runs.pop_front();
                }
            }
            Record::Head(_) | Record::Vote(_) | Record::Committed(_) => {}
        }
    }

    /// Returns the index of the first entry on disk.
    pub(super) fn first(&self) -> Option<u64> {
        self.0.lock().front().map(|run| run.first)
    }

    /// Returns the number of the first segment that still contains an entry.
    fn first_segment(&self) -> Option<u64> {
        self.0.lock().front().map(|run| run.segment)
    }

    /// Returns the encoded entries of a range, in order.
    ///
    /// Stops before the result exceeds `bytes_max`, but returns at least one entry if there is one.
    pub(super) fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Vec<u8>>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = range.start;

        // The index locates runs of consecutive entries. Read each run that overlaps the range.
        while next < range.end {
            let Some(run) = self.run_from(next).filter(|run| run.first < range.end) else { break };
            let overlap = next.max(run.first)..range.end.min(run.last + 1);
            next = overlap.end;

            // Scan the run from its start, because the positions of single entries are unknown.
            let mut offset = run.offset;
            let mut index = run.first;
            while index < overlap.end {
                let (payload, end) = read_group(&*run.file, offset)?;
                offset = end;
                for record in records(&payload) {
                    let Record::Entry(id, entry) = record? else { continue };
                    // Skip entries of other runs, which can share a group with this one, and
                    // entries after the range.
                    if id.index != index || index >= overlap.end {
                        continue;
                    }
                    index += 1;
                    if id.index < overlap.start {
                        continue;
                    }

                    bytes += entry.len();
                    if bytes > bytes_max && !entries.is_empty() {
                        return Ok(entries);
                    }
                    entries.push(entry.to_vec());
                }
            }
        }

        Ok(entries)
    }

    /// Returns the first run that contains the entry at `index` or a later one.
    fn run_from(&self, index: u64) -> Option<Run> {
        let runs = self.0.lock();
        let position = runs.partition_point(|run| run.last < index);
        runs.get(position).cloned()
    }
}

/// Reads the group at `offset` of a segment file. Returns its payload and its end offset.
fn read_group(file: &dyn DiskFile, offset: u64) -> io::Result<(Vec<u8>, u64)> {
    // Read the first sector to learn the group's size, and then the rest.
    let mut bytes = vec![0; group::SECTOR_BYTES];
    file.read_at(offset, &mut bytes)?;
    let stored_header = group::decode_header(&bytes).ok_or(CodecError::Damaged)?;

    let bytes_read = bytes.len();
    bytes.resize(stored_header.group_bytes(), 0);
    let rest = &mut bytes[bytes_read..];
    if stored_header.header.offset != offset
        || file.read_at(offset + bytes_read as u64, rest)? != rest.len()
    {
        return Err(CodecError::Damaged.into());
    }

    match group::read(&bytes, 0) {
        ReadOutcome::Group { payload, end, .. } => Ok((payload, offset + end as u64)),
        ReadOutcome::Unwritten | ReadOutcome::Damaged => Err(CodecError::Damaged.into()),
    }
}
