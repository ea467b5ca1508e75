//! Finds out which bytes a file has, from its extents. Later extents cover earlier ones, and bytes without one are zero.

use crate::meta::record::ExtentRecord;
use rangemap::RangeMap;
use std::ops::Range;

/// Returns the parts of the extents below `size` that later ones do not cover, in file order and without holes.
pub fn visible(extents: &[ExtentRecord], size: u64) -> Vec<ExtentRecord> {
    let mut map = RangeMap::new();
    for ExtentRecord { span, blob, from, commit } in extents {
        // The distance between the two offsets stays the same when an extent is split.
        map.insert(span.range(), (*blob, from.wrapping_sub(span.offset), *commit));
    }
    if size < u64::MAX {
        map.remove(size..u64::MAX);
    }
    let extent = |(range, (blob, distance, commit)): (Range<u64>, _)| ExtentRecord {
        from: range.start.wrapping_add(distance),
        span: range.into(),
        blob,
        commit,
    };
    map.into_iter().map(extent).filter(|extent| extent.blob.is_some()).collect()
}
