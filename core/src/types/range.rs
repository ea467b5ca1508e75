//! Byte ranges of files.
//!
//! Users write a range as in HTTP (RFC 9110, section 14.1.2): `A-B` with both ends inclusive, `A-`
//! to the end, or `-N` for the last N bytes. [`ByteRange::resolve`] converts the range to a
//! [`FileSpan`] of a file of known size. [`FileSpan::parts`] splits the span by chunks, and
//! [`ChunkSpan::blocks`] extends each part to whole checksum blocks.
//!
//! Not supported: several ranges in one request.

use crate::limit::{BLOCK_BYTES, LEAF_BYTES};
use crate::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// A byte range as the user wrote it, before the size of the file is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteRange {
    /// From byte `first` to byte `last`, both included. Without `last`, to the end of the file.
    From {
        /// Offset of the first byte, counted from zero.
        first: u64,
        /// Offset of the last byte, which is included.
        ///
        /// If absent, the range extends to the end of the file.
        last: Option<u64>,
    },
    /// This many bytes at the end of the file.
    Suffix(u64),
}

/// The error for a string that is not a byte range such as `0-1023`, `512-` or `-100`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a byte range; use FIRST-LAST (inclusive, counting from 0), FIRST- or -COUNT, \
     such as 0-1023"
)]
pub struct InvalidByteRange(String);

/// The error for a range that selects no byte of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the range {range} is beyond the end of the file, which is {size} bytes long")]
pub struct BeyondEnd {
    /// The range that the user requested.
    pub range: ByteRange,
    /// The size of the file in bytes.
    pub size: u64,
}

/// Consecutive bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSpan {
    /// Offset of the first byte in the file.
    pub offset: u64,
    /// Number of bytes in the span.
    pub length: u64,
}

/// Consecutive bytes of one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkSpan {
    /// The position of the chunk in its file, from zero.
    pub index: u64,
    /// Offset of the first byte within the chunk.
    pub offset: u32,
    /// Number of bytes in the span, at least one.
    pub length: u32,
}

impl ByteRange {
    /// Returns the bytes that the range selects in a file of `size` bytes.
    ///
    /// A range that extends beyond the end of the file is shortened.
    ///
    /// # Errors
    /// The range selects no byte.
    pub fn resolve(self, size: u64) -> Result<FileSpan, BeyondEnd> {
        match self {
            ByteRange::From { first, last } if first < size => {
                let end = last.map_or(size, |last| last.saturating_add(1).min(size));
                Ok(FileSpan { offset: first, length: end.saturating_sub(first) })
            }
            ByteRange::Suffix(count) if count > 0 => {
                let length = count.min(size);
                Ok(FileSpan { offset: size - length, length })
            }
            range => Err(BeyondEnd { range, size }),
        }
    }
}

impl FromStr for ByteRange {
    type Err = InvalidByteRange;

    fn from_str(text: &str) -> Result<ByteRange, InvalidByteRange> {
        let invalid = || InvalidByteRange(text.to_owned());
        let parse_number = |digits: &str| -> Result<u64, InvalidByteRange> {
            // `u64::from_str` accepts a leading `+`, which a range must not have.
            if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
                return Err(invalid());
            }
            digits.parse().map_err(|_| invalid())
        };

        let (first, last) = text.split_once('-').ok_or_else(invalid)?;
        if first.is_empty() {
            return Ok(ByteRange::Suffix(parse_number(last)?));
        }

        let first = parse_number(first)?;
        let last = if last.is_empty() { None } else { Some(parse_number(last)?) };
        if last.is_some_and(|last| last < first) {
            return Err(invalid());
        }

        Ok(ByteRange::From { first, last })
    }
}

impl fmt::Display for ByteRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ByteRange::From { first, last: Some(last) } => write!(f, "{first}-{last}"),
            ByteRange::From { first, last: None } => write!(f, "{first}-"),
            ByteRange::Suffix(count) => write!(f, "-{count}"),
        }
    }
}

impl From<Range<u64>> for FileSpan {
    fn from(range: Range<u64>) -> FileSpan {
        FileSpan { offset: range.start, length: range.end.saturating_sub(range.start) }
    }
}

impl FileSpan {
    /// Returns the offsets of the bytes.
    #[must_use]
    pub fn range(self) -> Range<u64> {
        self.offset..self.end()
    }

    /// Returns the offset just after the last byte of the span.
    #[must_use]
    pub fn end(self) -> u64 {
        self.offset.saturating_add(self.length)
    }

    /// Returns the bytes that are in both spans, or `None` if there are none.
    #[must_use]
    pub fn overlap(self, other: FileSpan) -> Option<FileSpan> {
        let offset = self.offset.max(other.offset);
        let end = self.end().min(other.end());
        (offset < end).then(|| FileSpan { offset, length: end - offset })
    }

    /// Splits the span at the chunk boundaries. Returns the part in each chunk, in order.
    pub fn parts(self, chunk_size: ChunkSize) -> impl Iterator<Item = ChunkSpan> {
        let chunk_bytes = u64::from(chunk_size.bytes());
        let first_index = self.offset / chunk_bytes;
        let end_index =
            if self.length == 0 { first_index } else { self.end().div_ceil(chunk_bytes) };

        (first_index..end_index).map(move |index| {
            let chunk_start = index * chunk_bytes;
            let offset = self.offset.saturating_sub(chunk_start);
            let length = (self.end() - chunk_start).min(chunk_bytes) - offset;

            // The conversions cannot fail: both numbers are at most the chunk size, far below
            // 4 GiB.
            ChunkSpan {
                index,
                offset: u32::try_from(offset).unwrap_or(0),
                length: u32::try_from(length).unwrap_or(0),
            }
        })
    }
}

impl ChunkSpan {
    /// Extends the span to whole blocks of 64 KiB.
    ///
    /// `chunk_length` is the length of the chunk in bytes; the last block of a chunk may be short.
    #[must_use]
    pub fn blocks(self, chunk_length: u32) -> ChunkSpan {
        self.aligned(BLOCK_BYTES, chunk_length)
    }

    /// Extends the span to whole leaves of 4 KiB, the smallest parts that a reader can verify.
    #[must_use]
    pub fn leaves(self, chunk_length: u32) -> ChunkSpan {
        self.aligned(LEAF_BYTES, chunk_length)
    }

    fn aligned(self, unit_bytes: u32, chunk_length: u32) -> ChunkSpan {
        let offset = self.offset / unit_bytes * unit_bytes;
        let end = (self.offset + self.length).next_multiple_of(unit_bytes).min(chunk_length);
        ChunkSpan { index: self.index, offset, length: end - offset }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the offset and length that the range `text` selects in a file of `size` bytes.
    fn resolve(text: &str, size: u64) -> Option<(u64, u64)> {
        text.parse::<ByteRange>().unwrap().resolve(size).ok().map(|span| (span.offset, span.length))
    }

    #[test]
    fn ranges_select_the_same_bytes_as_in_http() {
        // `resolve` takes a range and a file size, and returns (offset, length). The first cases
        // are the examples of RFC 9110, section 14.1.2.
        assert_eq!(resolve("0-499", 10_000), Some((0, 500)));
        assert_eq!(resolve("500-999", 10_000), Some((500, 500)));
        assert_eq!(resolve("-500", 10_000), Some((9500, 500)));
        assert_eq!(resolve("9500-", 10_000), Some((9500, 500)));
        assert_eq!(resolve("0-0", 10_000), Some((0, 1)));
        assert_eq!(resolve("-1", 10_000), Some((9999, 1)));

        // A range that reaches outside the file is shortened.
        assert_eq!(resolve("9999-10000", 10_000), Some((9999, 1)));
        assert_eq!(resolve("0-18446744073709551615", 10_000), Some((0, 10_000)));
        assert_eq!(resolve("-20000", 10_000), Some((0, 10_000)));
    }

    #[test]
    fn a_range_beyond_the_end_is_an_error_that_names_the_size() {
        for text in ["10-", "10-20", "-0"] {
            let error = text.parse::<ByteRange>().unwrap().resolve(10).unwrap_err().to_string();
            assert!(error.contains(text) && error.contains("10 bytes"), "{error}");
        }

        // In an empty file, offset 0 is beyond the end, but a suffix selects zero bytes.
        assert_eq!(resolve("0-", 0), None);
        assert_eq!(resolve("-5", 0), Some((0, 0)));
    }

    #[test]
    fn invalid_ranges_are_refused() {
        for text in [
            "", "-", "5", "5-4", "a-b", "+1-2", "1-+2", "1--2", "--1", "1-2-3", " 1-2", "1-2,4-5",
            "0x1-2",
        ] {
            assert!(text.parse::<ByteRange>().is_err(), "{text}");
        }
        // This offset is `u64::MAX + 1`.
        assert!("0-18446744073709551616".parse::<ByteRange>().is_err());

        // Valid ranges are displayed as they were written.
        for text in ["1-2", "1-", "-2"] {
            assert_eq!(text.parse::<ByteRange>().unwrap().to_string(), text);
        }
    }

    proptest! {
        #[test]
        fn chunk_spans_divide_a_file_span_and_blocks_cover_them(
            offset in 0_u64..1_000_000, length in 0_u64..1_000_000, blocks in 1_u32..4, behind in 0_u64..200_000,
        ) {
            let chunk_size = ChunkSize::try_from(blocks * BLOCK_BYTES).unwrap();
            // The file continues for `behind` bytes after the span.
            let size = offset + length + behind;

            // The parts must cover the span without gaps. Each part, rounded to whole blocks, must
            // grow by less than a block at either end.
            let mut next = offset;
            for part in (FileSpan { offset, length }).parts(chunk_size) {
                prop_assert_eq!(part.index * u64::from(chunk_size.bytes()) + u64::from(part.offset), next);
                prop_assert!(part.length > 0);
                next += u64::from(part.length);

                let chunk_length = chunk_size.chunk_length(size, part.index);
                prop_assert!(part.offset + part.length <= chunk_length);

                let whole = part.blocks(chunk_length);
                prop_assert_eq!(whole.offset, part.offset - part.offset % BLOCK_BYTES);
                let end = whole.offset + whole.length;
                prop_assert!(end >= part.offset + part.length && end - (part.offset + part.length) < BLOCK_BYTES);
                prop_assert!(end.is_multiple_of(BLOCK_BYTES) || end == chunk_length);
            }

            prop_assert_eq!(next, offset + length);
        }
    }
}
