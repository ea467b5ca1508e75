//! Splits ranges of a file into segments: ranges of blobs, and holes.

use crate::files::error::ClientError;
use dfs_core::types::id::{BlobNumber, ChunkIndex};
use dfs_core::types::range::FileSpan;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::Extent;
use std::ops::Range;

/// Consecutive bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Segment {
    /// Bytes that were uploaded together, in chunks of the same size.
    Uploaded {
        /// The blob that contains the bytes.
        blob: BlobNumber,
        /// The size of the blob in bytes.
        blob_size: u64,
        /// The size of each chunk except the last one.
        chunk_size: ChunkSize,
        /// The segment's range within the blob.
        span: FileSpan,
    },
    /// A hole of this many bytes, which read as zeros.
    Hole(u64),
}

/// Splits the range `span` of a file with these extents into segments, in file order.
pub(super) fn segments(extents: &[Extent], span: FileSpan) -> Vec<Segment> {
    let mut position = span.offset;
    let mut segments = Vec::new();

    // Put a hole before each extent and after the last one. Empty holes are removed at the end.
    let first = extents
        .partition_point(|extent| extent.offset.saturating_add(extent.length) <= span.offset);
    for &Extent { offset, blob, blob_size, chunk_size, from, length } in &extents[first..] {
        let Some(part) = span.overlap(FileSpan { offset, length }) else { break };
        segments.push(Segment::Hole(part.offset - position));
        // Translate the file offset into the blob, where the extent begins at `from`.
        let span = FileSpan { offset: from + (part.offset - offset), ..part };
        segments.push(Segment::Uploaded { blob, blob_size, chunk_size, span });
        position = part.end();
    }

    segments.push(Segment::Hole(span.end() - position));
    segments.retain(|segment| *segment != Segment::Hole(0));
    segments
}

/// Whether a range of a file is data or a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// Bytes that were written, zero or not.
    Data,
    /// Zeros that take no space.
    Hole,
}

/// Returns the offset of the first byte in `span` that is of this kind.
pub(super) fn find(extents: &[Extent], span: FileSpan, kind: SpanKind) -> Option<u64> {
    let first = extents
        .partition_point(|extent| extent.offset.saturating_add(extent.length) <= span.offset);
    let mut data_spans =
        extents[first..].iter().map(|&Extent { offset, length, .. }| FileSpan { offset, length });

    let offset = match kind {
        SpanKind::Data => data_spans.next()?.offset.max(span.offset),
        SpanKind::Hole => {
            // Skip adjacent extents until there is a gap.
            let mut end = span.offset;
            for data in data_spans {
                if data.offset > end {
                    break;
                }
                end = data.end();
            }
            end
        }
    };

    (offset < span.end()).then_some(offset)
}

/// Returns `spans` without their first `bytes` bytes. Fully skipped spans become empty.
pub(super) fn skip(spans: &[FileSpan], mut bytes: u64) -> impl Iterator<Item = FileSpan> {
    spans.iter().map(move |span| {
        let skipped = bytes.min(span.length);
        bytes -= skipped;
        FileSpan { offset: span.offset + skipped, length: span.length - skipped }
    })
}

/// Returns the longest prefix of `spans` that is in ascending order, cut off at offset `end`.
pub(super) fn leading(spans: &[FileSpan], end: u64) -> Vec<FileSpan> {
    let mut prefix = Vec::new();
    let mut previous_end = 0;

    for span in spans {
        match span.overlap((0..end).into()) {
            Some(part) if span.offset >= previous_end => prefix.push(part),
            _ => break,
        }
        previous_end = span.end();
    }

    prefix
}

pub(super) fn chunk_index(index: u64) -> Result<ChunkIndex, ClientError> {
    u32::try_from(index).map(ChunkIndex).map_err(|_| ClientError::TooManyChunks)
}

/// Returns the numbers of the groups that contain a span of a blob.
pub(super) fn groups_of(span: FileSpan, chunk_size: ChunkSize) -> Result<Range<u32>, ClientError> {
    let chunk_bytes = u64::from(chunk_size.bytes());
    let first = chunk_index(span.offset / chunk_bytes)?.group();
    let last = chunk_index(span.end().saturating_sub(1) / chunk_bytes)?.group();
    Ok(first.0..last.0 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_at_extents_and_holes() {
        let blob_size = 1000;
        let chunk_size = ChunkSize::default();
        let extent = |offset, id, from, length| Extent {
            offset,
            blob: BlobNumber(id),
            blob_size,
            chunk_size,
            from,
            length,
        };
        let part = |id, offset, length| Segment::Uploaded {
            blob: BlobNumber(id),
            blob_size,
            chunk_size,
            span: FileSpan { offset, length },
        };

        // In the file, 0..100 is from blob 1, 100..110 is from blob 2, 110..115 is a hole, and
        // 115..215 is from blob 1 again.
        let extents = [extent(0, 1, 0, 100), extent(100, 2, 50, 10), extent(115, 1, 100, 100)];

        let split = |offset, length| segments(&extents, FileSpan { offset, length });
        assert_eq!(
            split(99, 17),
            [part(1, 99, 1), part(2, 50, 10), Segment::Hole(5), part(1, 100, 1)]
        );
        assert_eq!(split(105, 2), [part(2, 55, 2)]);
        assert_eq!(split(111, 2), [Segment::Hole(2)]);
        assert_eq!(split(205, 11), [part(1, 190, 10), Segment::Hole(1)]);
        assert_eq!(split(0, 0), []);

        // Find the offsets of the first data and of the first hole in a range.
        let first = |range: std::ops::Range<u64>| {
            [SpanKind::Data, SpanKind::Hole].map(|kind| find(&extents, range.clone().into(), kind))
        };
        assert_eq!([first(5..300), first(5..110)], [[Some(5), Some(110)], [Some(5), None]]);
        assert_eq!(
            [first(111..116), first(111..115), first(215..300)],
            [[Some(115), Some(111)], [None, Some(111)], [None, Some(215)]]
        );
    }
}
