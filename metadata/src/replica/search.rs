//! Reads the pages of the leader's searches for groups to move or to convert.

use super::group_facts::group_facts;
use crate::record::BlobState;
use crate::repair::SearchPage;
use crate::state::{BLOBS, GROUPS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::placement::erasure::UNCODED_BYTES_MAX;
use dfs_core::types::id::{BlobNumber, GroupId, GroupIndex};
use std::ops::Range;

/// Maximum number of blobs that one page for the converter scans.
const SCANNED_BLOBS_MAX: usize = 4 * REPAIR_PAGE_MAX;

/// Reads the first groups of `range`, for the balancer.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn movable_groups(
    view: &dyn StateReader,
    mut range: Range<GroupId>,
) -> Result<SearchPage, StateError> {
    let mut ids = GROUPS.range(range.clone()).keys(view, REPAIR_PAGE_MAX + 1)?;
    range.end = ids.get(REPAIR_PAGE_MAX).copied().unwrap_or(range.end);
    ids.truncate(REPAIR_PAGE_MAX);
    let rows = ids.len() as u64;

    // A data group is read together with its parity.
    ids.retain(|(_, index)| !index.is_parity());
    Ok(SearchPage { range, groups: group_facts(view, &ids)?, open_blobs: Vec::new(), rows })
}

/// Reads the first groups of `range` whose blobs are large enough for erasure coding.
///
/// A small blob costs one row. `range` must end at the start of a blob.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn convertible_groups(
    view: &dyn StateReader,
    mut range: Range<GroupId>,
) -> Result<SearchPage, StateError> {
    let (first_blob, first_group) = range.start;
    let (end_blob, _) = range.end;
    let blobs = BLOBS.range(first_blob..end_blob).rows(view, SCANNED_BLOBS_MAX)?;
    if let Some((last_blob, _)) = blobs.get(SCANNED_BLOBS_MAX - 1) {
        range.end = (BlobNumber(last_blob.0 + 1), GroupIndex(0));
    }

    let mut ids = Vec::new();
    let mut open_blobs = Vec::new();
    let mut rows = 0;
    for (number, blob) in blobs {
        rows += 1;
        if matches!(blob.state, BlobState::Open(_)) {
            open_blobs.push(number);
        } else if blob.length().is_some_and(|bytes| bytes > UNCODED_BYTES_MAX) {
            let start = if number == first_blob { first_group.0 } else { 0 };
            let mut groups = (start..blob.groups()).map(|index| (number, GroupIndex(index)));
            ids.extend(groups.by_ref().take(REPAIR_PAGE_MAX - ids.len()));

            if let Some(next) = groups.next() {
                range.end = next;
                break;
            }
        }
    }
    Ok(SearchPage { range, groups: group_facts(view, &ids)?, open_blobs, rows })
}
