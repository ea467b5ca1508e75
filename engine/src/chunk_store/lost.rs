//! Finds indexed records whose segment file is missing or too short.
//!
//! Such a record is *lost*. It stays in the index until it is replaced or deleted, so it is
//! readable again if an operator puts the file back.

use super::StoreError;
use super::index::{ChunkIndex, Location};
use super::record::{PAGE_BYTES, Position, ZERO_PAGE};
use super::segment;
use super::tail::GROWTH_BYTES_MAX;
use crate::disk::Disk;
use std::collections::BTreeMap;
use std::io;

/// Number of records that are read from the index at once.
const PAGE_RECORDS: usize = 1000;

/// The segments that ended earlier than the index expected when the store was opened.
#[derive(Debug, Default)]
pub struct ShortSegments {
    /// The file length of each segment that had lost records. A missing file has length zero.
    lengths: BTreeMap<u32, u64>,
    /// Where the zeros at the end of the newest segment begin.
    ///
    /// Files grow ahead of their records. So in a copy of a running node's directory, the newest
    /// segment can be long enough, and still lack records that the index has.
    pub blank_tail: Option<Position>,
}

impl ShortSegments {
    /// Finds missing and truncated segments by comparing the index with the files.
    ///
    /// Reads the index's records only if a file is shorter than it once was. Blocks the thread.
    pub fn find(disk: &dyn Disk, index: &ChunkIndex) -> Result<ShortSegments, StoreError> {
        // Find the files that are shorter than the index expects. A missing file has length zero.
        let mut short_segments = ShortSegments::default();
        for (number, usage) in index.segment_uses()? {
            let length = match disk.open(&segment::path(number)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
                file => file.and_then(|file| file.length()),
            };
            match length {
                Ok(length) if length < usage.end => {
                    short_segments.lengths.insert(number, length);
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, path = segment::path(number), "cannot open a segment")
                }
            }
        }

        // Report the segments that have lost records, and correct the index for the others.
        let lost_counts = short_segments.count_lost(index)?;
        for (number, length) in &short_segments.lengths {
            match lost_counts.get(number) {
                Some(chunks) => {
                    let path = segment::path(*number);
                    tracing::error!(
                        path,
                        length,
                        chunks,
                        "a segment is missing or too short; reporting its chunks"
                    );
                }
                // Nothing is lost: the missing end of the file had only deleted records.
                None => index.shorten_segment(*number, *length)?,
            }
        }

        short_segments.lengths.retain(|number, _| lost_counts.contains_key(number));

        short_segments.blank_tail = blank_tail(disk, index)?;
        Ok(short_segments)
    }

    /// Counts, for each missing or truncated segment, the indexed records that it no longer
    /// contains.
    fn count_lost(&self, index: &ChunkIndex) -> Result<BTreeMap<u32, u64>, StoreError> {
        let mut lost_counts = BTreeMap::new();
        if self.is_empty() {
            return Ok(lost_counts);
        }

        let mut after = None;
        loop {
            let records = index.list(after, PAGE_RECORDS)?;
            let Some(last) = records.last() else { break };
            after = Some(last.key);

            for record in records.iter().filter(|record| self.has_lost(&record.location)) {
                *lost_counts.entry(record.location.position.segment).or_default() += 1;
            }
        }

        Ok(lost_counts)
    }

    /// Returns true if the record's segment file is missing, or ends before the record does.
    pub fn has_lost(&self, location: &Location) -> bool {
        let Position { segment, offset } = location.position;

        // The last page of an intact record can be blank, if it has only the end of a CRC.
        let is_blank = self.blank_tail.is_some_and(|tail| {
            tail.segment == segment
                && (offset >= tail.offset || location.end() > tail.offset + PAGE_BYTES)
        });
        is_blank || self.lengths.get(&segment).is_some_and(|length| *length < location.end())
    }

    /// Returns true if no missing or truncated file has lost a record.
    pub fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }
}

/// Returns where the zeros at the end of the newest segment with records begin.
pub fn blank_tail(disk: &dyn Disk, index: &ChunkIndex) -> Result<Option<Position>, StoreError> {
    for (number, usage) in index.segment_uses()?.into_iter().rev() {
        let file = disk.open(&segment::path(number));

        if let Ok(length @ 1..) = file.and_then(|file| file.length()) {
            // Ignore a read error. The reads of the affected chunks report it.
            let end = Position { segment: number, offset: length.min(usage.end) };
            return Ok(find_blank_tail(disk, end).ok());
        }
    }
    Ok(None)
}

/// Returns where the pages of zeros before `end` begin. Searches as far as a file grows at once.
fn find_blank_tail(disk: &dyn Disk, end: Position) -> io::Result<Position> {
    let file = disk.open(&segment::path(end.segment))?;
    let search_start = end.offset.saturating_sub(GROWTH_BYTES_MAX);

    let mut offset = end.offset.next_multiple_of(PAGE_BYTES);
    let mut page = [0; PAGE_BYTES as usize];
    while offset > search_start {
        let length = file.read_at(offset - PAGE_BYTES, &mut page)?;
        if page[..length] != ZERO_PAGE[..length] {
            break;
        }
        offset -= PAGE_BYTES;
    }
    Ok(Position { offset, ..end })
}
