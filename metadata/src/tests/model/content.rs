//! The model of a file's bytes, as a list of pieces.

use super::*;
use std::ops::Range;

/// The blob and blob offset where a piece starts, or `None` for a hole.
pub type Origin = Option<(BlobNumber, u64)>;

/// The origin and length of each piece, in file order.
///
/// Contiguous pieces are always joined, so equal contents compare as equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content(Vec<(Origin, u64)>);

impl Content {
    /// Returns the content of a file of `size` bytes with these extents.
    pub fn of_extents(extents: &[Extent], size: u64) -> Content {
        let mut content = Content::default();
        for extent in extents {
            // The gap before each extent, and after the last one, is a hole (`None`).
            content.push(None, extent.offset - content.size());
            content.push(Some((extent.blob, extent.from)), extent.length);
        }
        content.push(None, size - content.size());
        content
    }

    pub fn size(&self) -> u64 {
        self.0.iter().map(|(_, length)| length).sum()
    }

    pub fn blobs(&self) -> impl Iterator<Item = BlobNumber> {
        self.0.iter().filter_map(|(origin, _)| Some(origin.as_ref()?.0))
    }

    /// Returns the number of bytes outside of holes.
    pub fn data_bytes(&self) -> u64 {
        self.0.iter().filter(|(origin, _)| origin.is_some()).map(|(_, length)| length).sum()
    }

    /// Returns the pieces in a range, with their positions.
    pub fn pieces(&self, range: Range<u64>) -> Vec<(Range<u64>, Origin)> {
        self.copied(range.start, range)
    }

    /// Returns the content resized to `size`, with these sorted ranges overwritten.
    pub fn edited(&self, size: u64, ranges: &[(Range<u64>, Origin)]) -> Content {
        let mut content = Content::default();
        for (range, origin) in ranges {
            content.push_range(self, content.size()..range.start);
            content.push(*origin, range.end - range.start);
        }
        content.push_range(self, content.size()..size);
        content
    }

    /// Returns the edit that copies the bytes at `offset` to the range `destination`.
    pub fn copied(&self, offset: u64, destination: Range<u64>) -> Vec<(Range<u64>, Origin)> {
        let mut part = Content::default();
        part.push_range(self, offset..offset + (destination.end - destination.start));

        let mut ranges = Vec::new();
        let mut start = destination.start;
        for (origin, length) in part.0 {
            ranges.push((start..start + length, origin));
            start += length;
        }
        ranges
    }

    /// Appends a range of `other`. Bytes beyond the end of `other` become a hole.
    fn push_range(&mut self, other: &Content, range: Range<u64>) {
        let mut offset = 0;
        // The extra hole at the end covers any part of the range beyond `other`.
        for (origin, length) in other.0.iter().copied().chain([(None, range.end)]) {
            let start = range.start.max(offset);
            let end = range.end.min(offset + length);
            self.push(
                origin.map(|(blob, from)| (blob, from + start - offset)),
                end.saturating_sub(start),
            );
            offset += length;
        }
    }

    /// Appends a piece, or extends the last piece if the new one continues it.
    fn push(&mut self, origin: Origin, length: u64) {
        if length == 0 {
            return;
        }

        if let Some((last_origin, last_length)) = self.0.last_mut()
            && last_origin.map(|(blob, from)| (blob, from + *last_length)) == origin
        {
            *last_length += length;
        } else {
            self.0.push((origin, length));
        }
    }
}
