//! Reads the extents of a version, as they are now or as they were at an earlier revision.
//!
//! A version's extents never overlap, and bytes outside them are zero. A change moves the parts
//! that it overwrites to the table of *displaced* extents, keyed by range and commit. So reading
//! the current revision touches only the extents that it returns. Reading an earlier revision also
//! scans the extents displaced since then, but only in the ranges that it reads.

use super::past_view::PastView;
use super::version::FoundVersion;
use crate::record::{ExtentRecord, SEVERAL_RANGES, VersionLayout, VersionRecord};
use crate::state::{BLOBS, DISPLACED, EXTENTS, SHARES};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::RANGE_BYTES;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, CommitNumber};
use dfs_core::types::range::FileSpan;
use rangemap::RangeSet;

/// The factor by which each batch of rows in [`overlapping`] is larger than the last.
const BATCH_GROWTH: usize = 4;

/// [`covers_blob`] reads one extent for this many bytes of the blob, within [`COVERING_EXTENTS`].
/// So it costs little beside the read that follows.
const COVERING_EXTENT_BYTES: u64 = 4096;

/// The least and the greatest limit on the extents that [`covers_blob`] reads.
const COVERING_EXTENTS: (usize, usize) = (256, 4096);

/// The first extents of a span, cut to that span.
pub struct ExtentPage {
    /// The extents, in file order.
    pub extents: Vec<ExtentRecord>,
    /// The page has all extents up to this offset.
    pub end: u64,
}

/// Returns the single extent of a version that is stored as one blob, or `None` for other layouts.
pub fn whole(version: &VersionRecord) -> Option<ExtentRecord> {
    let VersionLayout::Whole(blob) = version.layout else { return None };
    Some(ExtentRecord { span: (0..version.size).into(), blob, from: 0, commit: version.created })
}

/// Returns true if a version's current extents contain every byte of a blob.
///
/// May return false for a version with many extents, which would take too long to read.
pub fn covers_blob(
    view: &dyn StateReader,
    version: &VersionRecord,
    blob: BlobNumber,
) -> Result<bool, StateError> {
    if let VersionLayout::Whole(own) = version.layout {
        return Ok(own == blob);
    }
    let length = BLOBS.referred(view, blob)?.length().ok_or_else(|| BLOBS.damaged(blob))?;
    let used_bytes = SHARES.get(view, (version.created, blob))?.unwrap_or_default().current;
    if used_bytes < length {
        return Ok(false);
    }

    // The share counts a byte twice if a copy of a range has repeated it, so it proves nothing.
    let (least, greatest) = COVERING_EXTENTS;
    let limit = usize::try_from(length / COVERING_EXTENT_BYTES).unwrap_or(greatest);
    let span = (0..version.size).into();
    let extents = overlapping(view, version.created, span, limit.clamp(least, greatest))?;
    let ranges: RangeSet<u64> = extents
        .iter()
        .filter(|extent| extent.blob == blob)
        .map(|extent| extent.from..extent.from + extent.span.length)
        .collect();
    Ok(ranges.gaps(&(0..length)).next().is_none())
}

/// Returns the first `limit` extents of a version that overlap `span`, without trimming them.
pub fn overlapping(
    view: &dyn StateReader,
    version: CommitNumber,
    span: FileSpan,
    limit: usize,
) -> Result<Vec<ExtentRecord>, StateError> {
    let mut extents = Vec::new();
    let mut offset = span.offset;
    // Start with one row, because most writes fall within one extent.
    let mut batch_size = 1;

    while offset < span.end() && extents.len() < limit {
        let row_limit = batch_size.min(limit - extents.len());
        // Extents are keyed by their end offset.
        let rows =
            EXTENTS.range((version, offset + 1)..=(version, u64::MAX)).rows(view, row_limit)?;
        let is_last = rows.len() < row_limit;

        for (key @ (_, end), extent) in rows {
            if extent.span.end() != end {
                return Err(EXTENTS.damaged(key).into());
            }
            if extent.span.offset < span.end() {
                extents.push(extent);
            }
            offset = end;
        }

        if is_last {
            break;
        }
        batch_size = batch_size.saturating_mul(BATCH_GROWTH);
    }

    Ok(extents)
}

/// Returns at most `limit` extents that a revision has in `span`.
///
/// The page may be empty although later pages are not. Subtracts the rows that it reads from
/// `row_budget`.
///
/// # Errors
/// [`Refusal::TooLarge`] if the budget runs out.
pub fn page(
    view: &dyn StateReader,
    FoundVersion { version, undone, snapshot, .. }: &FoundVersion,
    span: FileSpan,
    limit: usize,
    row_budget: &mut usize,
) -> Result<ExtentPage, MetadataError> {
    // Read the current extents, through the snapshot's view if the file is in a snapshot.
    let past = snapshot.map(|snapshot| PastView::new(view, snapshot));
    let view = past.as_ref().map_or(view, |past| past);

    let mut extents = match whole(version) {
        Some(only) => vec![only],
        None => overlapping(view, version.created, span, limit)?,
    };
    spend(row_budget, extents.len())?;

    // A full page ends with its last extent.
    let mut end = extents.get(limit - 1).map_or(span.end(), |last| last.span.end().min(span.end()));

    // For an earlier revision, `undone` is the first commit after it. Drop the extents that were
    // added since, and bring back the overwritten (displaced) ones. These are indexed by fixed-size
    // file range, with one extra list for extents that span several ranges.
    if let Some(undone) = *undone {
        extents.retain(|extent| extent.commit < undone);
        let mut displaced_scan =
            DisplacedScan { view, version: version.created, undone, row_budget };
        displaced_scan.add_range(SEVERAL_RANGES, (span.offset..end).into(), &mut extents)?;

        let initial_count = extents.len();
        let mut next_range = span.offset / RANGE_BYTES;
        while let Some(range) = displaced_scan.first_range(next_range..end.div_ceil(RANGE_BYTES))? {
            displaced_scan.add_range(range, (span.offset..end).into(), &mut extents)?;
            next_range = range + 1;
            // Once the page is full, end it after this range.
            if extents.len() - initial_count >= limit {
                end = end.min(next_range.saturating_mul(RANGE_BYTES));
            }
        }

        extents.sort_by_key(|extent| extent.span.offset);
        end = extents.get(limit - 1).map_or(end, |last| last.span.end().min(end));
    }

    let extents =
        extents.iter().filter_map(|extent| extent.within((span.offset..end).into())).collect();
    Ok(ExtentPage { extents, end })
}

/// Returns all extents that a revision has in `span`. Fails if that exceeds `row_budget`.
pub fn all(
    view: &dyn StateReader,
    version: &FoundVersion,
    span: FileSpan,
    row_budget: &mut usize,
) -> Result<Vec<ExtentRecord>, MetadataError> {
    // Choose a limit that the budget cannot reach, so that the page covers the whole span.
    let limit = *row_budget + 2;
    Ok(page(view, version, span, limit, row_budget)?.extents)
}

/// Returns the parts of extents that are in `span`. The extents must be in file order.
pub fn within(extents: &[ExtentRecord], span: FileSpan) -> impl Iterator<Item = ExtentRecord> {
    let first = extents.partition_point(|extent| extent.span.end() <= span.offset);
    extents[first..].iter().map_while(move |extent| extent.within(span))
}

/// Subtracts `rows` from the budget, or fails if the budget is too small.
fn spend(row_budget: &mut usize, rows: usize) -> Result<(), Refusal> {
    *row_budget = row_budget.checked_sub(rows).ok_or(Refusal::TooLarge)?;
    Ok(())
}

/// Finds the extents that an earlier revision had, and that later commits overwrote.
struct DisplacedScan<'s> {
    view: &'s dyn StateReader,
    version: CommitNumber,
    /// The first commit that the requested revision does not include.
    undone: CommitNumber,
    row_budget: &'s mut usize,
}

impl DisplacedScan<'_> {
    /// Returns the first of these numbered file ranges that may have overwritten extents.
    fn first_range(&mut self, ranges: std::ops::Range<u64>) -> Result<Option<u64>, MetadataError> {
        // A key is (version, range, overwriting commit, offset).
        let keys = (self.version, ranges.start, self.undone, 0)
            ..(self.version, ranges.end, CommitNumber(0), 0);
        let first = DISPLACED.range(keys).keys(self.view, 1)?;
        spend(self.row_budget, first.len())?;
        Ok(first.first().map(|(_, range, ..)| *range))
    }

    /// Appends one file range's overwritten extents to `extents`, trimmed to `span`.
    ///
    /// Takes only the extents of the requested revision: written before the commit `self.undone`,
    /// and overwritten by that commit or a later one.
    fn add_range(
        &mut self,
        range: u64,
        span: FileSpan,
        extents: &mut Vec<ExtentRecord>,
    ) -> Result<(), MetadataError> {
        let keys = (self.version, range, self.undone, 0)
            ..=(self.version, range, CommitNumber(u64::MAX), u64::MAX);
        let mut rows = DISPLACED.range(keys).scan();
        while let Some((_, extent)) = rows.next(self.view)? {
            spend(self.row_budget, 1)?;
            extents.extend(extent.within(span).filter(|extent| extent.commit < self.undone));
        }
        Ok(())
    }
}
