//! Opens a Raft log: decides where the log ends, and whether it may have lost acknowledged data.
//!
//! All groups of records except the last were durable, because a group is written only after the
//! previous one is durable. The last group may have been incomplete when the power failed. So the
//! log ends
//!
//! - before a group that lacks a whole sector, if no complete group follows. The write of this
//!   group never finished, so nothing in it was acknowledged. Its remains are overwritten with
//!   zeros;
//! - before zeros, if nothing follows them.
//!
//! Any other damage *may hide an acknowledged entry or vote*: a flipped bit, a missing file.
//! Opening such a log returns [`LogOpenError::Damaged`], and its metadata node must not vote with
//! this log.
//!
//! A start reads only the first sector of a segment whose entries are all applied and of one term.
//! The state has these entries, so damage there loses nothing. If a later read fails, it leaves a
//! marker file, and the next start reads every segment.

use super::super::types::LogEntry;
use super::group::{self, GroupHeader, ReadOutcome, SECTOR_BYTES, is_zero};
use super::index::{Index, Run};
use super::record::{LogHead, Record, records};
use super::segments::{DIRECTORY, HEAD_BYTES, Segment, Segments, apply, fill_with_zeros, path};
use super::{LogOpenError, decode_entry};
use crate::disk::{Disk, DiskFile, if_exists};
use crate::raft::codec::LogIdForm;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

/// An empty file in the log's directory. It exists if a read failed since the last start.
const READ_FAILED: &str = "read-failed.marker";

/// Makes the next start read the whole log.
pub(super) fn mark_read_failure(disk: &dyn Disk) -> io::Result<()> {
    disk.open_or_create(&format!("{DIRECTORY}/{READ_FAILED}"))?;
    disk.sync_directory(DIRECTORY)
}

/// A Raft log that was read without changing its files.
pub(in crate::raft) struct ReadLog {
    pub head: LogHead,
    pub(super) index: Index,
    /// The random number that identifies the log.
    pub log: u64,
    /// The checksum of the last group, which the next group's header stores as `previous`.
    previous: u32,
    /// The number of the oldest segment.
    oldest: u64,
    /// The last segment that was read completely. A writer needs it to erase a torn write.
    last_segment: Option<LoadedSegment>,
}

/// The readable part of a Raft log that may be damaged.
pub(in crate::raft) struct SalvagedLog {
    /// The log up to the first damage. `None` if there is no log, or if none of it is readable.
    pub log: Option<ReadLog>,
    /// Why the log cannot be read completely. `None` if it is intact.
    pub problem: Option<LogOpenError>,
}

/// A segment that was read into memory and replayed.
struct LoadedSegment {
    segment: Segment,
    bytes: Vec<u8>,
    /// The range of the last group in `bytes`.
    last_group: Range<usize>,
}

/// The state of the log after all groups that were read so far.
struct Replay {
    log: u64,
    head: LogHead,
    /// The checksum of the last group that was read. The next group's `previous` must match it.
    previous: u32,
    index: Index,
}

/// What the first sector of a segment says.
#[derive(Clone, Copy)]
struct SegmentStart {
    header: GroupHeader,
    head: LogHead,
    /// The file's length in bytes.
    length: u64,
}

impl SegmentStart {
    /// Returns `None` after any failure. Reading the whole segment then finds the cause.
    fn read(disk: &dyn Disk, number: u64) -> Option<SegmentStart> {
        let file = disk.open(&path(number)).ok()?;
        let mut bytes = [0; HEAD_BYTES as usize];
        file.read_at(0, &mut bytes).ok()?;

        let ReadOutcome::Group { header, payload, .. } = group::read(&bytes, 0) else {
            return None;
        };
        let Record::Head(head) = records(&payload).next()?.ok()? else { return None };
        let length = file.length().ok()?;
        (header.segment == number).then_some(SegmentStart { header, head, length })
    }

    /// Returns this segment's entries, if they are applied and can be derived from `next`.
    ///
    /// If the log ends in the same term before and after the segment, the segment has only extended
    /// it, with entries of that term (Raft's Log Matching Property).
    fn applied_run(&self, next: &SegmentStart, applied: LogIdForm) -> Option<Run> {
        let before = self.head.last?;
        let last = next.head.last?;

        let is_extension = before.term == last.term && before.index < last.index;
        let is_applied = last <= applied && last.index <= applied.index;
        // The purge after an installed snapshot moves the log's end without adding entries.
        let has_no_gap = next.head.purged <= Some(before);
        let is_same_log = self.header.log == next.header.log;

        (is_extension && is_applied && has_no_gap && is_same_log).then_some(Run {
            first: before.index + 1,
            last: last.index,
            term: last.term,
            segment: self.header.segment,
            groups: 0..self.length,
            is_truncated: false,
        })
    }
}

impl Replay {
    /// Moves past a segment without reading its entries. Returns `None` if it must be read.
    fn skip(&mut self, disk: &dyn Disk, number: u64, applied: LogIdForm) -> Option<()> {
        let start = SegmentStart::read(disk, number).filter(|start| {
            start.header.log == self.log
                && start.header.previous == self.previous
                && start.head == self.head
        })?;
        let next = SegmentStart::read(disk, number.checked_add(1)?)?;

        self.index.push(start.applied_run(&next, applied)?);
        if let Some(purged) = next.head.purged {
            self.index.purge(purged.index);
        }
        self.head = next.head;
        self.previous = next.header.previous;
        Some(())
    }
}

impl SalvagedLog {
    /// Returns the log if it is intact.
    fn into_intact(self) -> Result<Option<ReadLog>, LogOpenError> {
        self.problem.map_or(Ok(self.log), Err)
    }
}

impl ReadLog {
    /// Reads the Raft log in a data directory. Returns `None` if there is no log.
    ///
    /// # Errors
    /// [`LogOpenError::Damaged`] if the log may have lost acknowledged data.
    pub(in crate::raft) fn read(disk: &dyn Disk) -> Result<Option<ReadLog>, LogOpenError> {
        ReadLog::salvage(disk)?.into_intact()
    }

    /// Reads as much of the Raft log as possible, stopping at the first damaged segment file.
    ///
    /// Returns the readable part as `log`, and the damage, if any, as `problem`.
    ///
    /// # Errors
    /// The directory of the log cannot be read.
    pub(in crate::raft) fn salvage(disk: &dyn Disk) -> Result<SalvagedLog, LogOpenError> {
        ReadLog::replay(disk, None)
    }

    /// Like [`ReadLog::salvage`], but skips segments with entries up to `applied` where possible.
    fn replay(disk: &dyn Disk, applied: Option<LogIdForm>) -> Result<SalvagedLog, LogOpenError> {
        let Some(names) = if_exists(disk.list(DIRECTORY))? else {
            return Ok(SalvagedLog { log: None, problem: None });
        };
        let applied = applied.filter(|_| !names.iter().any(|name| name == READ_FAILED));

        // Each segment file is named after its number, in hexadecimal.
        let segment_numbers: Vec<u64> =
            names.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()).collect();

        // Replay the segments in order. `replay` accumulates the log's state, and is `None` until
        // the first record is read.
        let mut replay: Option<Replay> = None;
        let mut last_segment = None;
        let mut problem = None;
        for number in &segment_numbers {
            if let (Some(replay), Some(applied)) = (&mut replay, applied)
                && replay.skip(disk, *number, applied).is_some()
            {
                continue;
            }

            let is_last = Some(number) == segment_numbers.last();
            match read_segment(disk, *number, is_last, &mut replay) {
                Ok(segment) => last_segment = Some(segment),
                Err(error) => {
                    problem = Some(error);
                    break;
                }
            }
        }

        let Some(Replay { log, head, previous, index }) = replay else {
            return Ok(SalvagedLog { log: None, problem });
        };

        // Check that no segment file is missing at the beginning of the log.
        let last_entry = head.last.map(|last| last.index);
        let has_beginning = match head.purged.map(|purged| purged.index) {
            Some(last_purged) => match index.first() {
                // The stored entries must follow the purged ones without a gap.
                Some(first_stored) => first_stored <= last_purged + 1,
                // No entry is stored, so all of them must have been purged.
                None => last_entry == Some(last_purged),
            },
            // A log that was never purged still has its first segment.
            None => segment_numbers.first() == Some(&0),
        };
        if problem.is_none() && !has_beginning {
            problem = Some(LogOpenError::Damaged);
        }

        let oldest = segment_numbers[0];
        let log = ReadLog { head, index, log, previous, oldest, last_segment };
        Ok(SalvagedLog { log: Some(log), problem })
    }

    /// Returns the entries from index `first` on, up to about `bytes_max` bytes.
    ///
    /// The first entry is returned even if it is larger. Purged entries are skipped.
    pub(in crate::raft) fn page(
        &self,
        disk: &dyn Disk,
        first: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<LogEntry>> {
        let first = first.max(self.head.purged.map_or(0, |purged| purged.index + 1));
        let encoded_entries = self.index.read(disk, first..u64::MAX, bytes_max)?;
        Ok(encoded_entries.iter().map(|bytes| decode_entry(bytes)).collect::<Result<_, _>>()?)
    }

    /// Returns the encoded log entries from index `first` on.
    pub(in crate::raft) fn entries(&self, disk: &dyn Disk, first: u64) -> io::Result<Vec<Vec<u8>>> {
        let first = first.max(self.head.purged.map_or(0, |purged| purged.index + 1));
        self.index.read(disk, first..u64::MAX, usize::MAX)
    }
}

impl Segments {
    /// Opens the Raft log in a data directory for writing. Returns `None` if there is no log.
    ///
    /// `applied` is the last entry that the metadata state has applied.
    ///
    /// # Errors
    /// [`LogOpenError::Damaged`] if the log may have lost acknowledged data.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        applied: Option<LogIdForm>,
    ) -> Result<Option<Segments>, LogOpenError> {
        let Some(read_log) = ReadLog::replay(&*disk, applied)?.into_intact()? else {
            return Ok(None);
        };

        // Check the first entry even if its segment was skipped: openraft cannot start without it.
        let first = read_log.head.purged.map_or(0, |purged| purged.index + 1);
        read_log.index.read(&*disk, first..first + 1, 0).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => LogOpenError::Damaged,
            _ => LogOpenError::Io(error),
        })?;

        // Remove segments whose creation a crash interrupted, and the marker of a failed read.
        for name in disk
            .list(DIRECTORY)?
            .iter()
            .filter(|name| name.ends_with(".tmp") || *name == READ_FAILED)
        {
            disk.remove(&format!("{DIRECTORY}/{name}"))?;
        }
        // Sync the directory, in case an earlier process renamed a segment and crashed. A power
        // failure could otherwise undo the rename, and lose the entries that this process appends.
        disk.sync_directory(DIRECTORY)?;

        let ReadLog { head, index, log, previous, oldest, last_segment } = read_log;
        let LoadedSegment { segment: active, bytes, last_group } =
            last_segment.ok_or(LogOpenError::Damaged)?;
        let end = last_group.end as u64;
        // Erase any torn write after the last complete group of records, where appending resumes.
        repair_end(&active, &bytes, last_group)?;

        Ok(Some(Segments {
            disk,
            log,
            segment_bytes,
            oldest,
            active,
            end,
            previous,
            head,
            index: Arc::new(index),
        }))
    }
}

/// Reads a log segment into memory, and applies its records to the log state in `replay`.
fn read_segment(
    disk: &dyn Disk,
    number: u64,
    is_last: bool,
    replay: &mut Option<Replay>,
) -> Result<LoadedSegment, LogOpenError> {
    let file = disk.open(&path(number))?;
    let bytes = read_all(&*file)?;
    let segment = Segment { number, file, length: bytes.len() as u64 };

    let last_group = replay_segment(replay, &segment, &bytes, is_last)?;
    Ok(LoadedSegment { segment, bytes, last_group })
}

/// Reads a whole file.
fn read_all(file: &dyn DiskFile) -> Result<Vec<u8>, LogOpenError> {
    let length = usize::try_from(file.length()?).map_err(|_| LogOpenError::Damaged)?;
    let mut bytes = vec![0; length];

    match file.read_at(0, &mut bytes) {
        Ok(bytes_read) if bytes_read == length => Ok(bytes),
        Ok(_) => Err(LogOpenError::Damaged),
        // An I/O error may be temporary, so do not report the log as damaged.
        Err(error) => Err(error.into()),
    }
}

/// Applies a segment's groups of records to the log state in `replay`.
///
/// Returns the byte range of the last complete group. A torn write is accepted only at the end of
/// the last segment (`is_last`).
fn replay_segment(
    replay: &mut Option<Replay>,
    segment: &Segment,
    bytes: &[u8],
    is_last: bool,
) -> Result<Range<usize>, LogOpenError> {
    let mut last_group = 0..0;
    while last_group.end < bytes.len() {
        let offset = last_group.end;
        match group::read(bytes, offset) {
            ReadOutcome::Group { header, payload, checksum, end } => {
                // A group's header states its own position, its log's id and the previous group's
                // checksum. All of them must match.
                let is_in_place =
                    header.segment == segment.number && header.offset == offset as u64;
                let continues_log = replay.as_ref().is_none_or(|replay| {
                    replay.log == header.log && replay.previous == header.previous
                });
                if !is_in_place || !continues_log {
                    return Err(LogOpenError::Damaged);
                }

                for record in records(&payload) {
                    let record = record?;
                    // The first record must be a `Head`, which contains the log's initial state.
                    let replay = match (&mut *replay, &record) {
                        (Some(replay), _) => replay,
                        (slot, Record::Head(head)) => slot.insert(Replay {
                            log: header.log,
                            head: *head,
                            previous: 0,
                            index: Index::default(),
                        }),
                        (None, _) => return Err(LogOpenError::Damaged),
                    };

                    apply(&mut replay.head, &record)?;
                    replay.index.apply(&record, segment.number, offset as u64..end as u64);
                    replay.previous = checksum;
                }
                last_group = offset..end;
            }
            // The first group cannot be torn, because a segment gets its final name only after that
            // group is durable.
            ReadOutcome::Unwritten if offset == 0 => return Err(LogOpenError::Damaged),
            // The log ends here, possibly with a torn write.
            ReadOutcome::Unwritten
                if is_last && !has_later_group(&bytes[offset..], offset, replay.as_ref()) =>
            {
                break;
            }
            // The rest of this segment is unused. If a group was lost here, the chain of checksums
            // breaks in the next segment.
            ReadOutcome::Unwritten if !is_last && is_zero(&bytes[offset..]) => break,
            ReadOutcome::Unwritten | ReadOutcome::Damaged => return Err(LogOpenError::Damaged),
        }
    }

    Ok(last_group)
}

/// Returns true if another group of the same log follows an incomplete group.
///
/// In that case the incomplete group was once durable, and was damaged later. `bytes` starts with
/// the incomplete group, which is at `offset` in its segment. `replay` identifies the log.
fn has_later_group(bytes: &[u8], offset: usize, replay: Option<&Replay>) -> bool {
    let log = replay.map(|replay| replay.log);
    // Groups start at sector boundaries. Look for a header that states this log's id and its own
    // offset, which rules out stray copies of headers.
    bytes.chunks(SECTOR_BYTES).enumerate().skip(1).any(|(number, sector)| {
        let Some(candidate) = group::decode_header(sector) else { return false };
        let sector_offset = (offset + number * SECTOR_BYTES) as u64;
        Some(candidate.header.log) == log && candidate.header.offset == sector_offset
    })
}

/// Erases a torn write at the end of the log, and makes the last complete group durable.
fn repair_end(segment: &Segment, bytes: &[u8], last_group: Range<usize>) -> io::Result<()> {
    if !is_zero(&bytes[last_group.end..]) {
        tracing::warn!(
            segment = segment.number,
            "the last write to the Raft log never finished and was discarded"
        );
        fill_with_zeros(&*segment.file, last_group.end as u64..segment.length)?;
    }

    // Write the last group again. It may be only in the page cache, and after a failed fsync the
    // kernel no longer writes it back.
    segment.file.write_at(last_group.start as u64, &[IoSlice::new(&bytes[last_group])])?;
    segment.file.sync_data()
}
