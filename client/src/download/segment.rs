//! Splits ranges of a file into parts that were uploaded at once, and holes.

use crate::context::ClientContext;
use crate::error::{ClientError, Subject};
use dfs_core::id::FileId;
use dfs_core::range::FileSpan;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{Extent, FileInfo, ListExtents};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// The bytes that a file had when it was looked up. Later changes of the file do not show. All reads share one request for
/// the extents.
#[derive(Debug)]
pub struct FileSnapshot {
    /// The metadata of the file.
    pub info: FileInfo,
    extents: OnceCell<Vec<Extent>>,
}

impl FileSnapshot {
    /// Creates the snapshot of the bytes that `info` describes.
    #[must_use]
    pub fn new(info: FileInfo) -> Arc<FileSnapshot> {
        Arc::new(FileSnapshot { info, extents: OnceCell::new() })
    }

    /// Returns the extents in file order.
    pub(crate) async fn extents(&self, client: &ClientContext) -> Result<&[Extent], ClientError> {
        let FileInfo { file, size, chunk_size, extents, .. } = self.info;
        let list = || async {
            if extents == 0 {
                return Ok(vec![Extent {
                    offset: 0,
                    content: file,
                    content_size: size,
                    chunk_size,
                    from: 0,
                    length: size,
                }]);
            }
            let request = ListExtents { file, extents: Some(extents) };
            let list = Box::pin(client.leader.ask(&request, Subject::Version(file))).await?.extents;
            let is_sorted = list.is_sorted_by(|a, b| a.offset.saturating_add(a.length) <= b.offset);
            if is_sorted { Ok(list) } else { Err(ClientError::InvalidReply("the extents of a file overlap")) }
        };
        Ok(self.extents.get_or_try_init(list).await?)
    }
}

/// Consecutive bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Segment {
    /// Bytes that were uploaded together, in chunks of the same size.
    Uploaded {
        /// The file version for which the bytes were uploaded.
        content: FileId,
        /// Number of bytes that were uploaded for that version.
        content_size: u64,
        /// The size of each chunk except the last one.
        chunk_size: ChunkSize,
        /// The bytes of the segment in what was uploaded.
        span: FileSpan,
    },
    /// This many zeros.
    Hole(u64),
}

/// Returns the segments that contain the range `span` of a file with these extents, in file order.
pub(super) fn segments(extents: &[Extent], span: FileSpan) -> Vec<Segment> {
    let (mut next, mut segments) = (span.offset, Vec::new());
    let first = extents.partition_point(|extent| extent.offset.saturating_add(extent.length) <= span.offset);
    for &Extent { offset, content, content_size, chunk_size, from, length } in &extents[first..] {
        let Some(part) = span.overlap(FileSpan { offset, length }) else { break };
        segments.push(Segment::Hole(part.offset - next));
        let span = FileSpan { offset: from + (part.offset - offset), ..part };
        segments.push(Segment::Uploaded { content, content_size, chunk_size, span });
        next = part.end();
    }
    segments.push(Segment::Hole(span.end() - next));
    segments.retain(|segment| *segment != Segment::Hole(0));
    segments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_at_extents_and_holes() {
        let (content_size, chunk_size) = (1000, ChunkSize::default());
        let extent =
            |offset, id, from, length| Extent { offset, content: FileId(id), content_size, chunk_size, from, length };
        let part = |id, offset, length| Segment::Uploaded {
            content: FileId(id),
            content_size,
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
    }
}
