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

use super::group::{self, GroupHeader};
use super::index::Index;
use super::record::{LogHead, Record};
use crate::disk::buffer::DIRECT_BYTES_MIN;
use crate::disk::{Disk, DiskFile, if_exists};
use crate::raft::codec::{CodecError, LogIdForm};
use crate::raft::{self, open_directory};
use dfs_core::types::id::NodeId;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

/// The directory of the log segments, relative to the data directory.
pub(super) const DIRECTORY: &str = "raft/log";
/// Size of a log segment in bytes.
pub(super) const SEGMENT_BYTES: u64 = 4 * 1024 * 1024;
/// Size of a segment's first group, which contains only a [`LogHead`].
pub(super) const HEAD_BYTES: u64 = group::SECTOR_BYTES as u64;
/// Maximum number of purged segments that one append removes. Later appends remove the rest.
const REMOVALS_MAX: u64 = 16;

/// Returns the path of the log segment with this number, relative to the data directory.
pub(super) fn path(number: u64) -> String {
    format!("{DIRECTORY}/{number:016x}")
}

fn temporary_path(number: u64) -> String {
    format!("{}.tmp", path(number))
}

/// A segment file of the Raft log.
pub(super) struct Segment {
    pub number: u64,
    pub file: Arc<dyn DiskFile>,
    pub length: u64,
}

impl Segment {
    /// Creates a file of zeros under a temporary name.
    fn create(disk: &dyn Disk, number: u64, length: u64) -> io::Result<Segment> {
        let file = disk.open_or_create(&temporary_path(number))?;
        file.set_length(0)?;

        // A copy-on-write file system would not reuse the blocks of written zeros.
        if disk.is_copy_on_write() {
            file.set_length(length)?;
        } else {
            fill_with_zeros(&*file, 0..length)?;
        }
        Ok(Segment { number, file, length })
    }
}

/// The segment files of the Raft log.
pub(super) struct Segments {
    pub disk: Arc<dyn Disk>,
    /// The random number that identifies the log.
    pub log: u64,
    /// Size of a new segment in bytes. A single larger group gets a larger segment.
    pub segment_bytes: u64,
    /// The number of the oldest segment.
    pub oldest: u64,
    /// The last segment, to which new groups are written. No other segment stays open.
    pub active: Segment,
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

        let oldest = 0;
        let active = Segment::create(&*disk, oldest, segment_bytes)?;
        let head = LogHead::new(node);
        let index = Arc::default();
        let mut new_log =
            Segments { disk, log, segment_bytes, oldest, active, end: 0, previous: 0, head, index };

        new_log.begin_segment()?;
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
        if self.end + bytes > self.active.length {
            // A full segment is seldom read, so leave the page cache to the state.
            self.active.file.drop_cached(0, self.active.length);

            let length = self.segment_bytes.max(HEAD_BYTES + bytes);
            self.active = Segment::create(&*self.disk, self.active.number + 1, length)?;
            self.begin_segment()?;
        }

        let offset = self.end;
        self.write_group(&payload)?;

        self.head = head;
        for record in &group {
            self.index.apply(record, self.active.number, offset..self.end);
        }

        self.remove_purged()
    }

    /// Appends a group of encoded records (`payload`) to the last segment, and makes it durable.
    ///
    /// Each header includes the `previous` group's checksum, so that recovery detects a missing
    /// group.
    fn write_group(&mut self, payload: &[u8]) -> io::Result<()> {
        let segment = &self.active;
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

    /// Writes a new segment's first group, and gives the file its final name once that is durable.
    fn begin_segment(&mut self) -> io::Result<()> {
        // Each segment starts with a copy of the log's state, so that older ones can be removed.
        let mut payload = Vec::new();
        Record::Head(self.head).write(&mut payload);
        self.end = 0;
        self.write_group(&payload)?;

        self.disk.rename(&temporary_path(self.active.number), &path(self.active.number))?;
        self.disk.sync_directory(DIRECTORY)
    }

    /// Removes some of the segments whose entries are all purged, except the last segment.
    fn remove_purged(&mut self) -> io::Result<()> {
        if self.head.purged.is_none() {
            return Ok(());
        }

        let first_needed = self.index.first_segment().unwrap_or(self.active.number);
        for number in self.oldest..first_needed.min(self.oldest + REMOVALS_MAX) {
            if_exists(self.disk.remove(&path(number)))?;
            self.oldest = number + 1;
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
