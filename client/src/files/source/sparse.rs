//! Finds the holes of local files.
//!
//! The holes of local files come from `SEEK_HOLE` and `SEEK_DATA` (lseek(2)). On a file system that
//! cannot report holes, their zeros are read like other bytes.

use dfs_core::limit::{COMMIT_HOLES_MAX, KEPT_HOLE_BYTES_MIN};
use dfs_core::types::range::FileSpan;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, Cursor, Read, Seek};

/// Number of bytes to read at once where zeros are expected.
const ZEROS_BYTES: u64 = 256 * 1024;

/// The data ranges of a sparse source. See [`Source::skip_holes`](crate::Source::skip_holes).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SparseLayout {
    /// The size of the source with its holes, in bytes.
    pub size: u64,
    /// The non-empty ranges between the holes, in order.
    pub data: Vec<FileSpan>,
}

impl SparseLayout {
    /// Finds the `holes_max` largest holes in the first `size` bytes of a file, and rewinds it.
    ///
    /// Smaller holes count as data.
    pub(crate) fn of_file(
        file: &mut File,
        size: u64,
        holes_max: usize,
    ) -> io::Result<SparseLayout> {
        let mut position = 0;
        let holes = std::iter::from_fn(|| {
            let start =
                seek(&*file, SeekFrom::Hole(position)).ok().filter(|start| *start < size)?;
            let end = next_data(file, start).ok()?.min(size);
            // Always advance, even if another program filled the hole between the two seeks.
            position = end.max(start + 1);
            Some(FileSpan::from(start..end))
        });
        let layout = SparseLayout::around(
            holes.filter(|hole| hole.length >= KEPT_HOLE_BYTES_MIN),
            size,
            holes_max,
        );

        file.rewind()?;
        Ok(layout)
    }

    /// Returns a layout that keeps the `count` largest of `holes`, and treats the rest as data.
    fn around(holes: impl Iterator<Item = FileSpan>, size: u64, count: usize) -> SparseLayout {
        let mut largest_holes = LargestHoles::new(count);
        holes.for_each(|hole| largest_holes.add(hole));
        largest_holes.into_layout(size)
    }

    /// Returns a layout that keeps the `count` largest holes, and treats the rest as data.
    pub(crate) fn with_largest_holes(&self, count: usize) -> SparseLayout {
        SparseLayout::around(gaps(&self.data, self.size), self.size, count)
    }

    /// Returns true if one commit cannot list the ranges, so that the upload needs an extent map.
    pub(crate) fn needs_map(&self) -> bool {
        gaps(&self.data, self.size).nth(COMMIT_HOLES_MAX).is_some()
    }
}

/// Collects the largest holes of a file in bounded memory.
pub(crate) struct LargestHoles {
    /// The length and the offset of each hole, with the smallest hole on top.
    heap: BinaryHeap<Reverse<(u64, u64)>>,
    count_max: usize,
}

impl LargestHoles {
    pub(crate) fn new(count_max: usize) -> LargestHoles {
        LargestHoles { heap: BinaryHeap::new(), count_max }
    }

    pub(crate) fn add(&mut self, hole: FileSpan) {
        if hole.length > 0 {
            self.heap.push(Reverse((hole.length, hole.offset)));
        }
        if self.heap.len() > self.count_max {
            self.heap.pop();
        }
    }

    /// Returns the layout of a file of `size` bytes that has only these holes.
    pub(crate) fn into_layout(self, size: u64) -> SparseLayout {
        let mut holes: Vec<FileSpan> = self
            .heap
            .into_iter()
            .map(|Reverse((length, offset))| FileSpan { offset, length })
            .collect();
        holes.sort_unstable_by_key(|hole| hole.offset);
        SparseLayout { size, data: gaps(&holes, size).collect() }
    }
}

/// Returns the non-empty ranges around `spans`, which are in order, in a file of `size` bytes.
pub(crate) fn gaps(spans: &[FileSpan], size: u64) -> impl Iterator<Item = FileSpan> {
    let starts = [0].into_iter().chain(spans.iter().map(|span| span.end()));
    let ends = spans.iter().map(|span| span.offset).chain([size]);
    starts.zip(ends).filter(|(start, end)| start < end).map(|(start, end)| (start..end).into())
}

/// A local copy of a file, which [`Client::verified_prefix`](crate::Client::verified_prefix) reads
/// from its beginning.
pub trait LocalCopy: Read + Send + 'static {
    /// Skips at most `max` bytes of a hole at the current position, and returns their number.
    ///
    /// The default implementation skips nothing.
    ///
    /// # Errors
    /// The position cannot be read or changed.
    fn skip_hole(&mut self, _max: u64) -> io::Result<u64> {
        Ok(0)
    }
}

impl<T: AsRef<[u8]> + Send + 'static> LocalCopy for Cursor<T> {}

impl LocalCopy for File {
    fn skip_hole(&mut self, max: u64) -> io::Result<u64> {
        let position = self.stream_position()?;
        let length =
            next_data(self, position).map_or(0, |data| data.saturating_sub(position).min(max));
        self.seek(io::SeekFrom::Start(position + length))?;
        Ok(length)
    }
}

/// Returns the offset of the first data from `offset` on, or the size of the file if there is none.
fn next_data(file: &File, offset: u64) -> io::Result<u64> {
    match seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(file.metadata()?.len()),
        outcome => Ok(outcome?),
    }
}

/// Returns true if the next `length` bytes of `copy` are zeros, and moves past them.
pub(crate) fn has_zeros(copy: &mut impl LocalCopy, mut length: u64) -> io::Result<bool> {
    let mut piece = Vec::new();

    while length > 0 {
        // Skip a hole without reading it, and then check the bytes after it.
        length -= copy.skip_hole(length)?;

        let piece_length = length.min(ZEROS_BYTES);
        piece.clear();
        let bytes_read = copy.by_ref().take(piece_length).read_to_end(&mut piece)? as u64;
        if bytes_read != piece_length || piece.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        length -= piece_length;
    }

    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn only_the_largest_holes_are_kept() {
        // `count` is the number of holes to keep.
        let span = |range: std::ops::Range<u64>| FileSpan::from(range);
        let holes = [0..4, 5..6, 7..9, 10..20].map(span);
        let data = |count| SparseLayout::around(holes.into_iter(), holes[3].end(), count).data;

        assert_eq!(data(3), [span(4..7), span(9..10)]);
        assert_eq!(data(2), [span(4..10)]);
        assert_eq!(data(0), [span(0..20)]);
    }

    /// `has_zeros` is false for a range that includes a nonzero byte or passes the end of the file.
    #[test]
    fn zeros_end_at_other_bytes_and_with_the_file() {
        // The file has 2 MiB of zeros, except for the byte at 1 MiB + 2.
        let mut file = tempfile::tempfile().unwrap();
        file.write_all_at(&[0, 0, 1], 1 << 20).unwrap();
        file.set_len(2 << 20).unwrap();
        let mut zeros = |offset, length| {
            file.seek(io::SeekFrom::Start(offset)).unwrap();
            has_zeros(&mut file, length).unwrap()
        };

        assert_eq!([zeros(0, (1 << 20) + 2), zeros(0, (1 << 20) + 3)], [true, false]);
        // From 1.5 MiB on, half a MiB reaches exactly the end of the file.
        assert_eq!([zeros(3 << 19, 1 << 19), zeros(3 << 19, (1 << 19) + 1)], [true, false]);
    }
}
