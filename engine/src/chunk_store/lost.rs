//! Finds the records that the index has, but whose segment file is missing or too short.
//!
//! Such a record is *lost*. It stays in the index until it is replaced or deleted, so it is readable again if an operator puts
//! the file back.

use super::StoreError;
use super::index::{ChunkIndex, Location};
use super::segment;
use crate::disk::Disk;
use std::collections::BTreeMap;
use std::io;

/// Number of records that are read from the index at once.
const PAGE_RECORDS: usize = 1000;

/// The segments with lost records at the start of the store, each with the length of its file. A missing file has length zero.
#[derive(Debug, Default)]
pub struct ShortSegments(BTreeMap<u32, u64>);

impl ShortSegments {
    /// Compares the index with the segment files. Reads the records of the index only if a file is shorter than it once was.
    /// Blocks the thread.
    pub fn find(disk: &dyn Disk, index: &ChunkIndex) -> Result<ShortSegments, StoreError> {
        let mut short = ShortSegments::default();
        for (number, used) in index.segment_uses()? {
            let length = match disk.open(&segment::path(number), false) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
                file => file.and_then(|file| file.length()),
            };
            match length {
                Ok(length) => short.0.extend((length < used.end).then_some((number, length))),
                Err(error) => tracing::warn!(%error, path = segment::path(number), "cannot open a segment"),
            }
        }
        let lost = short.count_lost(index)?;
        for (number, length) in &short.0 {
            match lost.get(number) {
                Some(chunks) => {
                    let path = segment::path(*number);
                    tracing::error!(path, length, chunks, "a segment is missing or too short; its chunks are reported");
                }
                // The records at the end of the file were deleted.
                None => index.shorten_segment(*number, *length)?,
            }
        }
        short.0.retain(|number, _| lost.contains_key(number));
        Ok(short)
    }

    /// Returns the number of lost records in each segment that has some.
    fn count_lost(&self, index: &ChunkIndex) -> Result<BTreeMap<u32, u64>, StoreError> {
        let (mut lost, mut after) = (BTreeMap::new(), None);
        while !self.is_empty() {
            let records = index.list(after, PAGE_RECORDS)?;
            let Some(last) = records.last() else { break };
            after = Some(last.key);
            for record in records.iter().filter(|record| self.has_lost(&record.location)) {
                *lost.entry(record.location.position.segment).or_default() += 1;
            }
        }
        Ok(lost)
    }

    /// Returns true if the record at this location is lost.
    pub fn has_lost(&self, location: &Location) -> bool {
        self.0.get(&location.position.segment).is_some_and(|length| *length < location.end())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
