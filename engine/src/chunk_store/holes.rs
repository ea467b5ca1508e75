//! Frees the space of records that were deleted or replaced.

use super::index::{ChunkIndex, IndexedRecord};
use super::record::{Header, Owner, Position, State};
use super::segment::Segments;
use std::collections::BTreeMap;
use std::io;

/// Frees the disk space of `holes`, which are records that were deleted or replaced.
///
/// Removes the freed holes from the index's list, and returns those that could not be freed.
///
/// # Errors
/// An fdatasync or the index has failed.
pub fn close_holes(
    segments: &Segments,
    index: &ChunkIndex,
    owner: Owner,
    mut holes: Vec<IndexedRecord>,
) -> io::Result<Vec<IndexedRecord>> {
    let mut unfreed_holes = Vec::new();
    let mut freed_holes = Vec::new();
    let mut changed_segments = BTreeMap::new();

    // Free each run of adjacent holes with one call. Chunks that were written together are often
    // deleted together.
    holes.sort_unstable_by_key(|hole| hole.location.position);
    for run in holes.chunk_by(|hole, next| end(hole) == next.location.position) {
        let position = run[0].location.position;
        let end = end(&run[run.len() - 1]);
        let result = segments.get(position.segment).and_then(|segment| {
            if !segments.deallocate(&segment, position.offset..end.offset)? {
                // The file system cannot punch holes, so mark the records as invalid instead.
                for hole in run {
                    segment.invalidate(&dead_header(owner, hole))?;
                }
            }
            changed_segments.insert(position.segment, segment);
            Ok(())
        });

        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(
                    %error,
                    ?position,
                    "cannot free the space of deleted chunks; trying again later"
                );
                unfreed_holes.extend(run);
            }
            // A missing segment file has no space left to free.
            _ => freed_holes.extend(run),
        }
    }

    // Sync before forgetting the holes, so that a crash cannot bring their records back.
    for segment in changed_segments.values() {
        segment.file.sync_data()?;
    }
    if !freed_holes.is_empty() {
        index.forget(&freed_holes).map_err(io::Error::other)?;
    }
    Ok(unfreed_holes)
}

/// Returns the position after a record.
fn end(record: &IndexedRecord) -> Position {
    let position = record.location.position;
    Position { offset: position.offset + record.location.layout.record_length, ..position }
}

/// Returns the header that marks a deleted record, `hole`, as invalid in its segment file.
fn dead_header(owner: Owner, hole: &IndexedRecord) -> Header {
    let super::index::Location { position, layout, sequence, .. } = hole.location;
    Header { state: State::Dead, owner, key: hole.key, layout, position, sequence }
}
