//! Opens a Raft log: decides where the log ends, and whether it may have lost acknowledged data.
//!
//! All groups of records except the last were durable, because a group is written only after the previous one is
//! durable. The last group may have been incomplete when the power failed. So the log ends
//!
//! - before a group that lacks a whole sector, if no complete group follows. The write of this group never finished, so
//!   nothing in it was acknowledged. Its remains are overwritten with zeros;
//! - before zeros, if nothing follows them.
//!
//! Any other damage *may hide an acknowledged entry or vote*: a flipped bit, a missing file. Opening such a log returns
//! [`LogOpenError::Damaged`], and its metadata node must not vote with this log.

use super::super::types::LogEntry;
use super::group::{self, Found, SECTOR_BYTES, is_zero};
use super::record::{LogHead, Record, records};
use super::segments::{DIRECTORY, Index, Segment, Segments, apply, fill_with_zeros, path};
use super::{LogOpenError, decode_entry};
use crate::disk::{Disk, DiskFile};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

/// A Raft log that was read without changing its files.
pub(in crate::raft) struct ReadLog {
    pub head: LogHead,
    pub(super) index: Index,
    /// The random number that identifies the log.
    pub log: u64,
    previous: u32,
    segments: VecDeque<Segment>,
    /// The range of the last group in the last segment, in bytes.
    last_group: Range<usize>,
    last_bytes: Vec<u8>,
}

/// The state of the log after all groups that were read so far.
struct Replay {
    log: u64,
    head: LogHead,
    previous: u32,
    index: Index,
}

impl ReadLog {
    /// Reads the Raft log in a data directory. Returns `None` if there is no log.
    ///
    /// # Errors
    /// [`LogOpenError::Damaged`] if the log may have lost acknowledged data.
    pub(in crate::raft) fn read(disk: &dyn Disk) -> Result<Option<ReadLog>, LogOpenError> {
        match ReadLog::salvage(disk)? {
            (_, Some(problem)) => Err(problem),
            (log, None) => Ok(log),
        }
    }

    /// Reads the Raft log up to the first damage. Also returns what is wrong with the log, if anything. The log is `None`
    /// if there is none, or if nothing of it can be read.
    ///
    /// # Errors
    /// The directory of the log cannot be read.
    pub(in crate::raft) fn salvage(disk: &dyn Disk) -> Result<(Option<ReadLog>, Option<LogOpenError>), LogOpenError> {
        let names = match disk.list(DIRECTORY) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((None, None)),
            names => names?,
        };
        let numbers: Vec<u64> = names.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()).collect();
        let (mut segments, mut replay) = (VecDeque::new(), None);
        let (mut last_group, mut last_bytes, mut problem) = (0..0, Vec::new(), None);
        for number in &numbers {
            let is_last = Some(number) == numbers.last();
            match read_segment(disk, *number, is_last, &mut replay) {
                Ok((segment, bytes, group)) => {
                    segments.push_back(segment);
                    (last_bytes, last_group) = (bytes, group);
                }
                Err(error) => {
                    problem = Some(error);
                    break;
                }
            }
        }
        let Some(Replay { log, head, previous, index }) = replay else { return Ok((None, problem)) };
        let last = head.last.map(|last| last.index);
        let is_whole = match head.purged.map(|purged| purged.index) {
            Some(purged) => index.first().map_or(last == Some(purged), |first| first <= purged + 1),
            None => numbers.first() == Some(&0),
        };
        let problem = problem.or((!is_whole).then_some(LogOpenError::Damaged));
        Ok((Some(ReadLog { head, index, log, previous, segments, last_group, last_bytes }), problem))
    }

    /// Returns some of the log entries from index `first` on: at least one if there is one, and about `bytes_max` bytes.
    pub(in crate::raft) fn page(&self, first: u64, bytes_max: usize) -> io::Result<Vec<LogEntry>> {
        let first = first.max(self.head.purged.map_or(0, |purged| purged.index + 1));
        let encoded = self.index.read(first..u64::MAX, bytes_max)?;
        Ok(encoded.iter().map(|bytes| decode_entry(bytes)).collect::<Result<_, _>>()?)
    }

    /// Returns the encoded log entries from index `first` on.
    pub(in crate::raft) fn entries(&self, first: u64) -> io::Result<Vec<Vec<u8>>> {
        let first = first.max(self.head.purged.map_or(0, |purged| purged.index + 1));
        self.index.read(first..u64::MAX, usize::MAX)
    }
}

impl Segments {
    /// Opens the Raft log in a data directory for writing. Returns `None` if there is no log.
    ///
    /// # Errors
    /// [`LogOpenError::Damaged`] if the log may have lost acknowledged data.
    pub(super) fn open(disk: Arc<dyn Disk>, segment_bytes: u64) -> Result<Option<Segments>, LogOpenError> {
        let Some(read) = ReadLog::read(&*disk)? else { return Ok(None) };
        for unfinished in disk.list(DIRECTORY)?.iter().filter(|name| name.ends_with(".tmp")) {
            disk.remove(&format!("{DIRECTORY}/{unfinished}"))?;
        }
        // An earlier process may have renamed a segment without syncing the directory. New entries must not be lost with it.
        disk.sync_directory(DIRECTORY)?;
        let ReadLog { head, index, log, previous, segments, last_group, last_bytes } = read;
        let end = last_group.end as u64;
        settle(segments.back().ok_or(LogOpenError::Damaged)?, &last_bytes, last_group)?;
        Ok(Some(Segments { disk, log, segment_bytes, segments, end, previous, head, index: Arc::new(index) }))
    }
}

/// Reads a segment and adds its groups to `replay`. Returns the segment, its content, and the range of its last group.
fn read_segment(
    disk: &dyn Disk,
    number: u64,
    is_last: bool,
    replay: &mut Option<Replay>,
) -> Result<(Segment, Vec<u8>, Range<usize>), LogOpenError> {
    let file = disk.open(&path(number), false)?;
    let bytes = read_all(&*file)?;
    let segment = Segment { number, file, length: bytes.len() as u64 };
    let last_group = replay_segment(replay, &segment, &bytes, is_last)?;
    Ok((segment, bytes, last_group))
}

/// Reads a whole file.
fn read_all(file: &dyn DiskFile) -> Result<Vec<u8>, LogOpenError> {
    let length = usize::try_from(file.length()?).map_err(|_| LogOpenError::Damaged)?;
    let mut bytes = vec![0; length];
    match file.read_at(0, &mut bytes) {
        Ok(read) if read == length => Ok(bytes),
        Ok(_) => Err(LogOpenError::Damaged),
        // This may be temporary, so the log is not given up.
        Err(error) => Err(error.into()),
    }
}

/// Adds the groups of a segment to `replay`. Returns the range of the last group in the segment, in bytes.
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
            Found::Group { header, payload, checksum, end } => {
                let follows =
                    replay.as_ref().is_none_or(|replay| (replay.log, replay.previous) == (header.log, header.previous));
                if (header.segment, header.offset) != (segment.number, offset as u64) || !follows {
                    return Err(LogOpenError::Damaged);
                }
                for record in records(&payload) {
                    let record = record?;
                    let replay = match (&mut *replay, &record) {
                        (Some(replay), _) => replay,
                        (none, Record::Head(head)) => {
                            none.insert(Replay { log: header.log, head: *head, previous: 0, index: Index::default() })
                        }
                        (None, _) => return Err(LogOpenError::Damaged),
                    };
                    apply(&mut replay.head, &record)?;
                    replay.index.apply(&record, segment, offset as u64);
                    replay.previous = checksum;
                }
                last_group = offset..end;
            }
            // A segment gets its final name only after its first group is complete.
            Found::Unwritten if offset == 0 => return Err(LogOpenError::Damaged),
            Found::Unwritten if is_last && !holds_group(&bytes[offset..], offset, replay.as_ref()) => break,
            // If a group were missing here, the first group of the next segment would not have the right checksum of
            // its predecessor.
            Found::Unwritten if !is_last && is_zero(&bytes[offset..]) => break,
            Found::Unwritten | Found::Damaged => return Err(LogOpenError::Damaged),
        }
    }
    Ok(last_group)
}

/// Returns true if an incomplete group (records that are written together) is followed by another group of the same
/// log. The incomplete one was then durable before, and is damaged now. `bytes` starts with the incomplete group, and
/// `offset` is its position in the segment. `replay` identifies the log.
fn holds_group(bytes: &[u8], offset: usize, replay: Option<&Replay>) -> bool {
    let log = replay.map(|replay| replay.log);
    bytes.chunks(SECTOR_BYTES).enumerate().skip(1).any(|(number, sector)| {
        let place = (offset + number * SECTOR_BYTES) as u64;
        group::decode_header(sector).is_some_and(|found| (Some(found.header.log), found.header.offset) == (log, place))
    })
}

/// Removes the remains of an unfinished write after the last group, and writes the last group again. That group may be
/// only in the page cache, and after a failed fsync the kernel does not write it to the disk by itself.
fn settle(segment: &Segment, bytes: &[u8], last_group: Range<usize>) -> io::Result<()> {
    if !is_zero(&bytes[last_group.end..]) {
        tracing::warn!(segment = segment.number, "the last write to the Raft log never finished and is discarded");
        fill_with_zeros(&*segment.file, last_group.end as u64..segment.length)?;
    }
    segment.file.write_at(last_group.start as u64, &[IoSlice::new(&bytes[last_group])])?;
    segment.file.sync_data()
}
