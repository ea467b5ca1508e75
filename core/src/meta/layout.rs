//! Finds out which bytes a file has, from its extents. Later extents cover earlier ones, and bytes without one are zero.

use super::table::Record;
use crate::id::FileId;
use crate::range::FileSpan;
use rangemap::RangeMap;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Consecutive bytes of a file version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRecord {
    /// The position of the bytes in the file.
    pub span: FileSpan,
    /// The file version for which the bytes were uploaded; absent for a hole.
    pub content: Option<FileId>,
    /// Offset of the first byte in what was uploaded for that version.
    pub from: u64,
}

/// A file version at one moment. A repeated commit returns the same one as the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionRecord {
    /// The size in bytes.
    pub size: u64,
    /// The number of extents.
    pub extents: u32,
    /// The upload that has edited the file last.
    pub last_edit: Option<FileId>,
}

impl Record for ExtentRecord {
    const VERSION: u8 = 1;

    fn is_sound(&self) -> bool {
        self.span.length > 0 && self.from.max(self.span.offset).checked_add(self.span.length).is_some()
    }
}

impl ExtentRecord {
    /// Returns the extent with all `length` bytes of a content, unless it is empty.
    pub(super) fn whole(content: FileId, offset: u64, length: u64) -> Option<ExtentRecord> {
        (length > 0).then_some(ExtentRecord { span: FileSpan { offset, length }, content: Some(content), from: 0 })
    }

    /// Returns a hole, unless the range is empty.
    pub(super) fn hole(range: Range<u64>) -> Option<ExtentRecord> {
        (!range.is_empty()).then(|| ExtentRecord { span: range.into(), content: None, from: 0 })
    }
}

/// Returns the parts of the extents that later ones do not cover, in file order and without holes.
pub fn visible(extents: &[ExtentRecord]) -> Vec<ExtentRecord> {
    let mut map = RangeMap::new();
    for ExtentRecord { span, content, from } in extents {
        // The distance between the two offsets stays the same when an extent is split.
        map.insert(span.range(), (*content, from.wrapping_sub(span.offset)));
    }
    let extent = |(range, (content, distance)): (Range<u64>, (Option<FileId>, u64))| ExtentRecord {
        from: range.start.wrapping_add(distance),
        span: range.into(),
        content,
    };
    map.into_iter().map(extent).filter(|extent| extent.content.is_some()).collect()
}

/// Returns the extents of the bytes `range`, moved so that the range begins at the offset `to`.
pub fn cut(extents: &[ExtentRecord], range: Range<u64>, to: u64) -> impl Iterator<Item = ExtentRecord> {
    let span = FileSpan::from(range);
    extents.iter().filter_map(move |extent| {
        let part = extent.span.overlap(span)?;
        let from = extent.from + (part.offset - extent.span.offset);
        Some(ExtentRecord { span: FileSpan { offset: to + (part.offset - span.offset), ..part }, from, ..*extent })
    })
}
