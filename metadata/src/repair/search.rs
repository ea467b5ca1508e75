//! Tracks which groups the balancer or the converter still has to visit. See
//! docs/internals/repair.md.
//!
//! Blob numbers only grow, so a search is a set of ranges. It begins with all blobs, and later adds
//! only the new ones. A blob that cannot be handled now is *postponed*, and visited again after a
//! pause. A blob that has to wait for an event is *parked*, and not visited until then. The ranges
//! are stored with a [`PacedScan`], so the next leader resumes the search.

use super::GroupFacts;
use crate::repair::scan::{PacedScan, ScanPace, ScanRecord};
use dfs_core::model::ScanKind;
use dfs_core::types::id::{BlobNumber, GroupId, GroupIndex};
use dfs_core::types::time::WallTime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// Maximum number of ranges in a set. Beyond it, the two closest ones are merged.
const RANGES_MAX: usize = 128;
/// Maximum number of pages that a search reads per second.
const PAGES_PER_S_MAX: u32 = 16;
/// Each postponed blob lengthens the pause before the retry by this many milliseconds.
const RETRY_MS_PER_BLOB: u64 = 10;
/// The longest pause before postponed blobs are visited again.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A search of fewer blobs is not stored, because it is cheaper to repeat.
const STORED_BLOBS_MIN: u64 = 1024;

/// Consecutive groups that were read for a search.
#[derive(Clone, Debug)]
pub struct SearchPage {
    /// The ids that the page covers.
    pub range: Range<GroupId>,
    /// The groups of data chunks in `range` that matter to the search.
    pub groups: Vec<GroupFacts>,
    /// The unfinished uploads in `range` whose groups were left out.
    pub open_blobs: Vec<BlobNumber>,
    /// The number of rows that were scanned.
    pub rows: u64,
}

/// A bounded set of groups, as sorted and disjoint ranges. It can include more than was inserted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct GroupRanges(Vec<Range<GroupId>>);

impl GroupRanges {
    /// Adds all groups of these blobs.
    fn insert(&mut self, blobs: Range<BlobNumber>) {
        let ranges = &mut self.0;
        let mut range = (blobs.start, GroupIndex(0))..(blobs.end, GroupIndex(0));

        // Absorb the ranges that overlap or touch the new one.
        let first = ranges.partition_point(|other| other.end < range.start);
        let last = ranges.partition_point(|other| other.start <= range.end);
        for other in ranges.drain(first..last) {
            range = range.start.min(other.start)..range.end.max(other.end);
        }
        ranges.insert(first, range);

        let gap_before = |index: &usize| blob_count(&(ranges[index - 1].end..ranges[*index].start));
        if ranges.len() > RANGES_MAX
            && let Some(index) = (1..ranges.len()).min_by_key(gap_before)
        {
            ranges[index - 1].end = ranges.remove(index).end;
        }
    }

    fn insert_blob(&mut self, blob: BlobNumber) {
        self.insert(blob..BlobNumber(blob.0 + 1));
    }

    fn remove_before(&mut self, id: GroupId) {
        self.0.retain(|range| range.end > id);
        if let Some(first) = self.0.first_mut() {
            first.start = first.start.max(id);
        }
    }
}

/// Returns how many blob numbers a range spans.
fn blob_count(range: &Range<GroupId>) -> u64 {
    let (first, _) = range.start;
    let (end, _) = range.end;
    end.0 - first.0
}

/// The stored part of a search. A position that cannot be decoded starts the search over.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct SearchPosition {
    /// Blobs from this number on have not been added to the search yet.
    first_new_blob: BlobNumber,
    pending: GroupRanges,
    postponed: GroupRanges,
    parked: GroupRanges,
}

/// The groups that remain to be visited, and when.
#[derive(Clone, Debug)]
pub(super) struct GroupSearch {
    position: SearchPosition,
    /// Shows and stores the progress. Only a visit of all blobs counts as a pass.
    scan: PacedScan,
    /// When the pause before the next retry began. `None` if it is cut short.
    paused_at: Option<Duration>,
    /// How many more pages may be read in this second.
    pages_left: u32,
    /// True while the next group waits for bandwidth, or for running orders.
    is_blocked: bool,
}

impl GroupSearch {
    /// Creates a search that has no blobs yet.
    pub fn new(kind: ScanKind) -> GroupSearch {
        GroupSearch {
            position: SearchPosition::default(),
            scan: PacedScan::resume(kind, ScanPace::default(), None, Duration::ZERO, WallTime(0)),
            paused_at: Some(Duration::ZERO),
            pages_left: 0,
            is_blocked: false,
        }
    }

    /// Continues the previous leader's search, and returns the basis that was stored with it.
    pub fn resume<B: DeserializeOwned + Default>(
        &mut self,
        record: Option<ScanRecord>,
        now: Duration,
        wall_time: WallTime,
    ) -> B {
        self.scan =
            PacedScan::resume(self.scan.kind(), ScanPace::default(), record, now, wall_time);
        let (position, basis) = self.scan.basis::<(SearchPosition, B)>().unwrap_or_default();
        self.position = position;
        basis
    }

    /// Updates and returns the scan to store. The next leader visits `unfinished_blobs` again.
    pub fn checkpoint<B: Serialize>(
        &mut self,
        basis: &B,
        unfinished_blobs: impl IntoIterator<Item = BlobNumber>,
    ) -> &mut PacedScan {
        let mut position = self.position.clone();
        for blob in unfinished_blobs {
            position.postponed.insert_blob(blob);
        }

        // A cluster can have grown large since its only pass.
        let is_large = position.first_new_blob.0 >= STORED_BLOBS_MIN;
        let stored_items_min = if is_large { 0 } else { STORED_BLOBS_MIN };
        self.scan.set_pace(ScanPace { stored_items_min, ..ScanPace::default() });
        self.scan.set_basis(&(position, basis));
        &mut self.scan
    }

    /// Ends the search. The next call of [`GroupSearch::extend`] begins a pass over all blobs.
    pub fn clear(&mut self, now: Duration) {
        self.position = SearchPosition::default();
        self.count_rows(0, now);
    }

    /// Adds the new blobs below `end`.
    pub fn extend(&mut self, end: BlobNumber, now: Duration) {
        let start = self.position.first_new_blob;
        if start == BlobNumber(0) && start < end {
            self.scan.restart(now);
        }
        if start < end {
            self.position.pending.insert(start..end);
            self.position.first_new_blob = end;
        }
    }

    /// Visits a blob again after a pause.
    pub fn postpone(&mut self, blob: BlobNumber) {
        self.position.postponed.insert_blob(blob);
    }

    /// Visits a blob again after the next call of [`GroupSearch::unpark`].
    pub fn park(&mut self, blob: BlobNumber) {
        self.position.parked.insert_blob(blob);
    }

    /// Visits the parked blobs now.
    pub fn unpark(&mut self) {
        for range in std::mem::take(&mut self.position.parked).0 {
            let (start, _) = range.start;
            let (end, _) = range.end;
            self.repeat(start..end);
        }
    }

    /// Visits these blobs again now, as far as they have been added to the search.
    pub fn repeat(&mut self, blobs: Range<BlobNumber>) {
        let end = blobs.end.min(self.position.first_new_blob);
        if blobs.start < end {
            self.position.pending.insert(blobs.start..end);
        }
    }

    /// Postpones a group that has changed, unless the search has yet to reach it.
    pub fn revisit(&mut self, id: GroupId) {
        let (blob, _) = id;
        let is_pending = self.position.pending.0.iter().any(|range| range.contains(&id));
        if blob < self.position.first_new_blob && !is_pending {
            self.postpone(blob);
        }
    }

    /// Cuts the pause before the next retry short.
    pub fn hurry(&mut self) {
        self.paused_at = None;
    }

    /// Turns to the postponed blobs, if no others are pending and the pause is over.
    ///
    /// The pause grows from `pause_min` with the number of blobs. Returns true if a retry begins.
    pub fn retry(&mut self, pause_min: Duration, now: Duration) -> bool {
        let blobs: u64 = self.position.postponed.0.iter().map(blob_count).sum();
        if blobs == 0 {
            self.paused_at = Some(now);
            return false;
        }

        let pause = pause_min + Duration::from_millis(blobs.saturating_mul(RETRY_MS_PER_BLOB));
        let is_due = self.paused_at.is_none_or(|start| now >= start + pause.min(RETRY_PAUSE_MAX));
        if self.is_running() || !is_due {
            return false;
        }

        self.position.pending = std::mem::take(&mut self.position.postponed);
        self.paused_at = Some(now);
        true
    }

    /// Allows the pages of another second.
    pub fn tick(&mut self) {
        self.pages_left = PAGES_PER_S_MAX;
        self.unblock();
    }

    /// Lets the group that had to wait try again.
    pub fn unblock(&mut self) {
        self.is_blocked = false;
    }

    /// Returns true if groups are pending.
    pub fn is_running(&self) -> bool {
        !self.position.pending.0.is_empty()
    }

    /// Returns true while the search visits all blobs.
    pub fn is_in_pass(&self) -> bool {
        self.scan.record().running.is_some()
    }

    /// Returns the range whose first groups should be read now.
    pub fn next_page(&self) -> Option<Range<GroupId>> {
        let may_read = self.pages_left > 0 && !self.is_blocked;
        self.position.pending.0.first().filter(|_| may_read).cloned()
    }

    /// Returns false if the search has started over since `page` was requested.
    pub fn expects(&self, page: &SearchPage) -> bool {
        self.position.pending.0.first().is_some_and(|range| page.range.contains(&range.start))
    }

    /// Moves past `page`, or only up to its first group that has to wait.
    pub fn advance(&mut self, page: &SearchPage, first_waiting: Option<GroupId>, now: Duration) {
        let end = first_waiting.unwrap_or(page.range.end);
        self.position.pending.remove_before(end);
        self.pages_left = self.pages_left.saturating_sub(1);
        self.is_blocked = first_waiting.is_some();

        let rows = match first_waiting {
            Some(_) => page.groups.partition_point(|group| group.id() < end) as u64,
            None => page.rows,
        };
        self.count_rows(rows, now);
    }

    /// Adds to the progress of the running pass, if there is one.
    fn count_rows(&mut self, rows: u64, now: Duration) {
        if self.is_in_pass() {
            let next = self.position.pending.0.first().map(|range| range.start);
            self.scan.handle_page(rows, next.as_ref(), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Reads one page of at most `limit` blobs, and returns their numbers.
    fn read(search: &mut GroupSearch, limit: u64) -> Option<Range<u64>> {
        search.tick();
        let Range { start, end } = search.next_page()?;
        let end = end.min((BlobNumber(start.0.0 + limit), GroupIndex(0)));
        let page =
            SearchPage { range: start..end, groups: Vec::new(), open_blobs: Vec::new(), rows: 1 };
        search.advance(&page, None, Duration::ZERO);
        Some(start.0.0..end.0.0)
    }

    #[test]
    fn the_next_leader_visits_only_unread_new_and_postponed_blobs() {
        let mut search = GroupSearch::new(ScanKind::Conversion);
        search.extend(BlobNumber(5000), Duration::ZERO);
        assert_eq!(read(&mut search, 3000), Some(0..3000));
        search.postpone(BlobNumber(7));
        let record = search.checkpoint(&true, [BlobNumber(2999)]).take_record_to_store(MINUTE);

        let mut search = GroupSearch::new(ScanKind::Conversion);
        assert!(search.resume::<bool>(record, Duration::ZERO, WallTime(0)));
        assert_eq!(read(&mut search, 3000), Some(3000..5000));
        search.extend(BlobNumber(5010), Duration::ZERO);
        assert_eq!(read(&mut search, 3000), Some(5000..5010));

        assert!(!search.retry(MINUTE, MINUTE / 2));
        assert!(search.retry(MINUTE, 2 * MINUTE));
        assert_eq!(read(&mut search, 3000), Some(7..8));
        assert_eq!(read(&mut search, 3000), Some(2999..3000));
        assert!(!search.retry(MINUTE, 9999 * MINUTE));
    }

    #[test]
    fn a_full_set_of_ranges_loses_no_blob() {
        let blobs = || (0..1000).map(|index| BlobNumber(index * 7919 % 10_007));
        let mut ranges = GroupRanges::default();
        blobs().for_each(|blob| ranges.insert_blob(blob));

        assert!(ranges.0.len() <= RANGES_MAX);
        for blob in blobs() {
            assert!(ranges.0.iter().any(|range| range.contains(&(blob, GroupIndex(9)))));
        }
    }
}
