//! Finds indexed records whose segment file is missing or too short.
//!
//! Such a record is *lost*. It stays in the index until it is replaced or deleted, so it is
//! readable again if an operator puts the file back.

use super::StoreError;
use super::index::{ChunkIndex, Location};
use super::segment;
use crate::disk::Disk;
use std::collections::BTreeMap;
use std::io;

/// Number of records that are read from the index at once.
const PAGE_RECORDS: usize = 1000;

/// The file length of each segment that had lost records when the store was opened.
///
/// A missing file has length zero.
#[derive(Debug, Default)]
pub struct ShortSegments(BTreeMap<u32, u64>);

impl ShortSegments {
    /// Finds missing and truncated segments by comparing the index with the files.
    ///
    /// Reads the index's records only if a file is shorter than it once was. Blocks the thread.
    pub fn find(disk: &dyn Disk, index: &ChunkIndex) -> Result<ShortSegments, StoreError> {
        // Find the files that are shorter than the index expects. A missing file has length zero.
        let mut short_segments = ShortSegments::default();
        for (number, usage) in index.segment_uses()? {
            let create_if_missing = false;
            let length = match disk.open(&segment::path(number), create_if_missing) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
                file => file.and_then(|file| file.length()),
            };
            match length {
                Ok(length) if length < usage.end => {
                    short_segments.0.insert(number, length);
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, path = segment::path(number), "cannot open a segment")
                }
            }
        }

        // Report the segments that have lost records, and correct the index for the others.
        let lost_counts = short_segments.count_lost(index)?;
        for (number, length) in &short_segments.0 {
            match lost_counts.get(number) {
                Some(chunks) => {
                    let path = segment::path(*number);
                    tracing::error!(
                        path,
                        length,
                        chunks,
                        "a segment is missing or too short; its chunks are reported"
                    );
                }
                // Nothing is lost: the missing end of the file had only deleted records.
                None => index.shorten_segment(*number, *length)?,
            }
        }

        short_segments.0.retain(|number, _| lost_counts.contains_key(number));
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
        self.0.get(&location.position.segment).is_some_and(|length| *length < location.end())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
