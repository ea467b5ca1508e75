//! Splits ranges of a file into parts that were uploaded at once, and holes.

use dfs_core::id::BlobNumber;
use dfs_core::range::FileSpan;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::Extent;

/// Consecutive bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Segment {
    /// Bytes that were uploaded together, in chunks of the same size.
    Uploaded {
        /// The blob that has the bytes.
        blob: BlobNumber,
        /// The size of the blob in bytes.
        blob_size: u64,
        /// The size of each chunk except the last one.
        chunk_size: ChunkSize,
        /// The bytes of the segment in the blob.
        span: FileSpan,
    },
    /// This many zeros.
    Hole(u64),
}

/// Returns the segments that contain the range `span` of a file with these extents, in file order.
pub(super) fn segments(extents: &[Extent], span: FileSpan) -> Vec<Segment> {
    let (mut next, mut segments) = (span.offset, Vec::new());
    let first = extents.partition_point(|extent| extent.offset.saturating_add(extent.length) <= span.offset);
    for &Extent { offset, blob, blob_size, chunk_size, from, length } in &extents[first..] {
        let Some(part) = span.overlap(FileSpan { offset, length }) else { break };
        segments.push(Segment::Hole(part.offset - next));
        let span = FileSpan { offset: from + (part.offset - offset), ..part };
        segments.push(Segment::Uploaded { blob, blob_size, chunk_size, span });
        next = part.end();
    }
    segments.push(Segment::Hole(span.end() - next));
    segments.retain(|segment| *segment != Segment::Hole(0));
    segments
}

/// What consecutive bytes of a file are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// Bytes that were written, zero or not.
    Data,
    /// Zeros that take no space.
    Hole,
}

/// Returns the offset of the first byte of this kind in the range `span` of a file with these extents.
pub(super) fn find(extents: &[Extent], span: FileSpan, kind: SpanKind) -> Option<u64> {
    let first = extents.partition_point(|extent| extent.offset.saturating_add(extent.length) <= span.offset);
    let mut later = extents[first..].iter().map(|&Extent { offset, length, .. }| FileSpan { offset, length });
    let found = match kind {
        SpanKind::Data => later.next()?.offset.max(span.offset),
        SpanKind::Hole => {
            let (Ok(end) | Err(end)) =
                later.try_fold(span.offset, |end, next| if next.offset <= end { Ok(next.end()) } else { Err(end) });
            end
        }
    };
    (found < span.end()).then_some(found)
}

/// Returns what is left of the ranges `spans` after their first `bytes` bytes.
pub(super) fn skip(spans: &[FileSpan], mut bytes: u64) -> impl Iterator<Item = FileSpan> {
    spans.iter().map(move |span| {
        let skipped = bytes.min(span.length);
        bytes -= skipped;
        FileSpan { offset: span.offset + skipped, length: span.length - skipped }
    })
}

/// Returns the beginning of the ranges `spans`, as long as they ascend and stay before the offset `end`.
pub(super) fn leading(spans: &[FileSpan], end: u64) -> Vec<FileSpan> {
    let mut next = 0;
    let before_end = |span: &FileSpan| {
        let part = span.overlap((0..end).into()).filter(|_| span.offset >= next);
        next = span.end();
        part
    };
    spans.iter().map_while(before_end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_at_extents_and_holes() {
        let (blob_size, chunk_size) = (1000, ChunkSize::default());
        let extent =
            |offset, id, from, length| Extent { offset, blob: BlobNumber(id), blob_size, chunk_size, from, length };
        let part = |id, offset, length| Segment::Uploaded {
            blob: BlobNumber(id),
            blob_size,
            chunk_size,
            span: FileSpan { offset, length },
        };
        let extents = [extent(0, 1, 0, 100), extent(100, 2, 50, 10), extent(115, 1, 100, 100)];
        let found = |offset, length| segments(&extents, FileSpan { offset, length });
        assert_eq!(found(99, 17), [part(1, 99, 1), part(2, 50, 10), Segment::Hole(5), part(1, 100, 1)]);
        assert_eq!(found(105, 2), [part(2, 55, 2)]);
        assert_eq!(found(111, 2), [Segment::Hole(2)]);
        assert_eq!(found(205, 11), [part(1, 190, 10), Segment::Hole(1)]);
        assert_eq!(found(0, 0), []);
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
