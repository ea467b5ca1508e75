//! Reads the extents of a version, as they are now or as they were at an earlier revision.
//!
//! The extents of a version never overlap, and bytes outside of them are zero. A change moves the parts that it overwrites to the
//! table of displaced extents, by range and commit. So a read of the current revision costs what it returns. A read of an earlier
//! one also passes over what was displaced since, but only in the ranges that it reads.

use super::past_view::PastView;
use super::version::FoundVersion;
use crate::id::CommitNumber;
use crate::limit::RANGE_BYTES;
use crate::meta::record::{ExtentRecord, SEVERAL_RANGES, VersionLayout, VersionRecord};
use crate::meta::state::{DISPLACED, EXTENTS};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::range::FileSpan;
use crate::refusal::Refusal;

/// The first extents of a span, cut to that span.
pub struct ExtentPage {
    /// In file order.
    pub extents: Vec<ExtentRecord>,
    /// The page has all extents up to this offset.
    pub end: u64,
}

/// Returns the only extent of a version that is a whole blob.
pub fn whole(version: &VersionRecord) -> Option<ExtentRecord> {
    let VersionLayout::Whole(blob) = version.layout else { return None };
    Some(ExtentRecord { span: (0..version.size).into(), blob, from: 0, commit: version.created })
}

/// Returns the first `limit` rows of a version that overlap `span`. They are not cut.
pub fn overlapping(
    view: &dyn StateReader,
    version: CommitNumber,
    span: FileSpan,
    limit: usize,
) -> Result<Vec<ExtentRecord>, StateError> {
    // Most writes are within one extent, so the first batch has one row.
    let (mut found, mut next, mut batch) = (Vec::new(), span.offset, 1);
    while next < span.end() && found.len() < limit {
        let wanted = batch.min(limit - found.len());
        let rows = EXTENTS.range((version, next + 1)..=(version, u64::MAX)).rows(view, wanted)?;
        let is_last = rows.len() < wanted;
        for (key @ (_, end), extent) in rows {
            if extent.span.end() != end {
                return Err(EXTENTS.damaged(key).into());
            }
            found.extend((extent.span.offset < span.end()).then_some(extent));
            next = end;
        }
        if is_last {
            break;
        }
        batch = batch.saturating_mul(4);
    }
    Ok(found)
}

/// Returns at most `limit` extents that a revision has in `span`. The page may be empty although later ones are not.
///
/// # Errors
/// [`Refusal::TooLarge`] if this reads more than `room` rows. Otherwise `room` is reduced by their number.
pub fn page(
    view: &dyn StateReader,
    FoundVersion { version, undone, snapshot, .. }: &FoundVersion,
    span: FileSpan,
    (limit, room): (usize, &mut usize),
) -> Result<ExtentPage, MetadataError> {
    let past = snapshot.map(|snapshot| PastView::new(view, snapshot));
    let view = past.as_ref().map_or(view, |past| past);
    let mut extents = match whole(version) {
        Some(only) => vec![only],
        None => overlapping(view, version.created, span, limit)?,
    };
    spend(room, extents.len())?;
    let mut end = extents.get(limit - 1).map_or(span.end(), |last| last.span.end().min(span.end()));
    if let Some(undone) = *undone {
        extents.retain(|extent| extent.commit < undone);
        let mut displaced = DisplacedScan { view, version: version.created, undone, room };
        displaced.add_range(SEVERAL_RANGES, (span.offset..end).into(), &mut extents)?;
        let (known, mut next) = (extents.len(), span.offset / RANGE_BYTES);
        while let Some(range) = displaced.first_range(next..end.div_ceil(RANGE_BYTES))? {
            displaced.add_range(range, (span.offset..end).into(), &mut extents)?;
            next = range + 1;
            if extents.len() - known >= limit {
                end = end.min(next.saturating_mul(RANGE_BYTES));
            }
        }
        extents.sort_by_key(|extent| extent.span.offset);
        end = extents.get(limit - 1).map_or(end, |last| last.span.end().min(end));
    }
    let extents = extents.iter().filter_map(|extent| extent.within((span.offset..end).into())).collect();
    Ok(ExtentPage { extents, end })
}

/// Like [`page`] for all extents in `span`.
pub fn all(
    view: &dyn StateReader,
    found: &FoundVersion,
    span: FileSpan,
    room: &mut usize,
) -> Result<Vec<ExtentRecord>, MetadataError> {
    // A full page would exceed the room, so this page reaches the end of the span.
    Ok(page(view, found, span, (*room + 2, room))?.extents)
}

/// Returns the parts of extents that are in `span`. The extents must be in file order.
pub fn within(extents: &[ExtentRecord], span: FileSpan) -> impl Iterator<Item = ExtentRecord> {
    let first = extents.partition_point(|extent| extent.span.end() <= span.offset);
    extents[first..].iter().map_while(move |extent| extent.within(span))
}

fn spend(room: &mut usize, rows: usize) -> Result<(), Refusal> {
    *room = room.checked_sub(rows).ok_or(Refusal::TooLarge)?;
    Ok(())
}

/// Finds the extents that a version had before the commit `undone`, and has lost since.
struct DisplacedScan<'s> {
    view: &'s dyn StateReader,
    version: CommitNumber,
    undone: CommitNumber,
    room: &'s mut usize,
}

impl DisplacedScan<'_> {
    /// Returns the first of these ranges that may have such extents.
    fn first_range(&mut self, ranges: std::ops::Range<u64>) -> Result<Option<u64>, MetadataError> {
        let keys = (self.version, ranges.start, self.undone, 0)..(self.version, ranges.end, CommitNumber(0), 0);
        let first = DISPLACED.range(keys).keys(self.view, 1)?;
        spend(self.room, first.len())?;
        Ok(first.first().map(|(_, range, ..)| *range))
    }

    /// Adds the extents of one range that overlap `span`.
    fn add_range(&mut self, range: u64, span: FileSpan, found: &mut Vec<ExtentRecord>) -> Result<(), MetadataError> {
        let keys = (self.version, range, self.undone, 0)..=(self.version, range, CommitNumber(u64::MAX), u64::MAX);
        let mut rows = DISPLACED.range(keys).scan();
        while let Some((_, extent)) = rows.next(self.view)? {
            spend(self.room, 1)?;
            found.extend(extent.within(span).filter(|extent| extent.commit < self.undone));
        }
        Ok(())
    }
}
