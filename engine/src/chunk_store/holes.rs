//! Frees the space of records that were deleted or replaced.

use super::index::{ChunkIndex, IndexedRecord};
use super::record::{Header, Owner, Position, State};
use super::segment::Segments;
use std::collections::BTreeMap;
use std::io;

/// Frees the space of deleted or replaced records, and removes them from the list of holes. Returns those for which this
/// failed.
///
/// # Errors
/// An fdatasync or the index has failed.
pub fn close_holes(
    segments: &Segments,
    index: &ChunkIndex,
    owner: Owner,
    mut holes: Vec<IndexedRecord>,
) -> io::Result<Vec<IndexedRecord>> {
    let (mut open, mut closed) = (Vec::new(), Vec::new());
    let mut changed = BTreeMap::new();
    holes.sort_unstable_by_key(|hole| hole.location.position);
    // Chunks that were written together are often deleted together.
    for holes in holes.chunk_by(|one, next| end(one) == next.location.position) {
        let (position, end) = (holes[0].location.position, end(&holes[holes.len() - 1]));
        let freed = segments.get(position.segment).and_then(|segment| {
            if !segments.deallocate(&segment, position.offset..end.offset)? {
                for hole in holes {
                    segment.invalidate(&dead_header(owner, hole))?;
                }
            }
            changed.insert(position.segment, segment);
            Ok(())
        });
        match freed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, ?position, "cannot free the space of deleted chunks; trying again later");
                open.extend(holes);
            }
            _ => closed.extend(holes),
        }
    }
    changed.values().try_for_each(|segment| segment.file.sync_data())?;
    if !closed.is_empty() {
        index.forget(&closed).map_err(io::Error::other)?;
    }
    Ok(open)
}

/// Returns the position after a record.
fn end(record: &IndexedRecord) -> Position {
    let position = record.location.position;
    Position { offset: position.offset + record.location.layout.record_length, ..position }
}

fn dead_header(owner: Owner, hole: &IndexedRecord) -> Header {
    let super::index::Location { position, layout, sequence, .. } = hole.location;
    Header { state: State::Dead, owner, key: hole.key, layout, position, sequence }
}
