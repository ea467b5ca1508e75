//! Decides which bytes of a file a merge uploads again.
//!
//! Edits leave two kinds of waste. A *crowded* range has so many extents that it is slow to read. A
//! *sparse* blob takes its full space although the file uses little of it. Both are merged page by
//! page, so each commit is small and the work can stop at any point.

use crate::limit::{
    JOINED_BYTES_PER_EXTENT_MAX, JOINED_EXTENT_BYTES_MAX, KEPT_HOLE_BYTES_MIN, RANGE_BYTES,
    RANGE_EXTENTS_CROWDED, SWEPT_BLOBS_MAX, WASTED_BYTES_MAX,
};
use crate::types::id::BlobNumber;
use crate::types::range::FileSpan;
use crate::wire::metadata::{EditedRange, Extent, ExtentList, FileInfo};
use std::collections::BTreeMap;

/// Returns the number of bytes that an edit of these ranges uploads.
#[must_use]
pub fn uploaded_bytes(ranges: &[EditedRange]) -> u64 {
    ranges.iter().filter(|range| range.is_uploaded()).map(|range| range.span.length).sum()
}

/// Returns true if a file's blobs take more than about twice the size of its data.
#[must_use]
pub fn is_wasteful(file: &FileInfo) -> bool {
    file.stored_bytes > file.data_bytes.saturating_mul(2).saturating_add(WASTED_BYTES_MAX)
}

/// One commit of a merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeStep {
    /// The spans to upload again, in file order. At most [`RANGE_BYTES`] in total.
    pub spans: Vec<FileSpan>,
    /// The offset at which the next step begins.
    pub end: u64,
}

impl MergeStep {
    /// Takes up to [`RANGE_BYTES`] from `candidates`, and joins adjacent spans.
    ///
    /// `end` is the offset at which their page of extents ends.
    fn new(candidates: impl IntoIterator<Item = FileSpan>, end: u64) -> MergeStep {
        let mut spans = Vec::<FileSpan>::new();
        let mut remaining_bytes = RANGE_BYTES;

        for span in candidates {
            let part = FileSpan { length: span.length.min(remaining_bytes), ..span };
            match spans.last_mut() {
                Some(last) if last.end() == part.offset => last.length += part.length,
                _ => spans.push(part),
            }

            remaining_bytes -= part.length;
            if remaining_bytes == 0 {
                return MergeStep { spans, end: part.end() };
            }
        }

        MergeStep { spans, end }
    }
}

/// Plans a defragmentation step that rewrites each run of two or more small extents as one.
///
/// Large extents stay, so that an append-only file is not rewritten repeatedly. Holes stay unless
/// they are smaller than a local disk block.
#[must_use]
pub fn plan_join(page: &ExtentList) -> MergeStep {
    let is_small = |extent: &Extent| extent.length < JOINED_EXTENT_BYTES_MAX;
    let can_join = |a: &Extent, b: &Extent| {
        is_small(a) && is_small(b) && b.offset - a.span().end() < KEPT_HOLE_BYTES_MIN
    };

    let runs = page.extents.chunk_by(can_join).filter_map(|run| match run {
        [first, .., last] => Some((first.offset..last.span().end()).into()),
        _ => None,
    });
    MergeStep::new(runs, page.end)
}

/// What it would cost to join the small extents of a range.
#[derive(Debug, Default)]
pub struct JoinCost {
    extents: u64,
    /// The bytes that the join would upload.
    bytes: u64,
}

impl JoinCost {
    /// Adds one page of the range's extents.
    pub fn add(&mut self, page: &ExtentList) {
        self.extents += page.extents.len() as u64;
        self.bytes += plan_join(page).spans.iter().map(|span| span.length).sum::<u64>();
    }

    /// Returns false if the range has few extents, as after another client's merge.
    #[must_use]
    pub fn is_fragmented(&self) -> bool {
        self.extents >= RANGE_EXTENTS_CROWDED / 2
    }

    /// Returns true if the range is still fragmented, and a join uploads little for each extent.
    ///
    /// An earlier join would upload several times the bytes that programs write
    /// (docs/internals/data-path.md).
    #[must_use]
    pub fn is_worthwhile(&self) -> bool {
        self.is_fragmented() && self.bytes <= self.extents * JOINED_BYTES_PER_EXTENT_MAX
    }
}

/// How much of each of its blobs a file uses.
#[derive(Debug, Default)]
pub struct BlobUsage {
    /// The used bytes per blob.
    ///
    /// If there are too many blobs, only the oldest are counted, as they are overwritten most.
    used: BTreeMap<BlobNumber, u64>,
}

impl BlobUsage {
    /// Adds the length of each extent in `page` to the used bytes of its blob.
    pub fn add(&mut self, page: &ExtentList) {
        for extent in &page.extents {
            *self.used.entry(extent.blob).or_default() += extent.length;
            if self.used.len() > SWEPT_BLOBS_MAX {
                // Bound the memory by dropping the newest blob. Old blobs are overwritten the most.
                self.used.pop_last();
            }
        }
    }

    /// Plans a step that rewrites the page's extents whose blobs are under two thirds used.
    ///
    /// Call [`BlobUsage::add`] for all pages first. After the rewrite, the blobs take at most 1.5
    /// times the file's data. So half of the file must be overwritten before it is wasteful again.
    #[must_use]
    pub fn plan_rewrite(&self, page: &ExtentList) -> MergeStep {
        let is_sparse = |extent: &&Extent| {
            self.used
                .get(&extent.blob)
                .is_some_and(|used_bytes| *used_bytes < extent.blob_size - extent.blob_size / 3)
        };
        MergeStep::new(page.extents.iter().filter(is_sparse).map(Extent::span), page.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit::EXTENTS_PAGE_MAX;
    use crate::types::unit::ChunkSize;
    use std::collections::BTreeSet;
    use std::ops::Range;

    const END: u64 = 1 << 50;
    const LARGE: u64 = JOINED_EXTENT_BYTES_MAX;

    /// Returns a page of extents, each with its blob. The number of a blob is also its size.
    fn page(extents: &[(Range<u64>, u64)]) -> ExtentList {
        let extent = |(range, blob): &(Range<u64>, u64)| Extent {
            offset: range.start,
            blob: BlobNumber(*blob),
            blob_size: *blob,
            chunk_size: ChunkSize::default(),
            from: 0,
            length: range.end - range.start,
        };
        ExtentList { extents: extents.iter().map(extent).collect(), end: END }
    }

    /// Returns a merge step that rewrites these `(start, end)` spans, and resumes at offset `end`.
    fn step(spans: &[(u64, u64)], end: u64) -> MergeStep {
        MergeStep { spans: spans.iter().map(|(start, end)| (*start..*end).into()).collect(), end }
    }

    /// Plans the rewrite of a file that consists of these extents.
    fn rewritten(extents: &[(Range<u64>, u64)]) -> MergeStep {
        let mut usage = BlobUsage::default();
        usage.add(&page(extents));
        usage.plan_rewrite(&page(extents))
    }

    #[test]
    fn a_join_leaves_large_extents_and_single_small_ones() {
        // An extent is (file range, blob). Only the last two are both small and adjacent.
        let extents =
            [(0..1, 1), (1..LARGE + 1, 1), (LARGE + 1..LARGE + 2, 1), (LARGE + 2..LARGE + 9, 1)];
        assert_eq!(plan_join(&page(&extents)), step(&[(LARGE + 1, LARGE + 9)], END));
    }

    #[test]
    fn a_join_keeps_holes_of_a_block_and_more() {
        // Two one-byte extents are joined only if the hole between them is under 4096 bytes.
        let joined = |hole: u64| plan_join(&page(&[(0..1, 1), (hole + 1..hole + 2, 1)]));
        assert_eq!([joined(4095), joined(4096)], [step(&[(0, 4097)], END), step(&[], END)]);
    }

    #[test]
    fn a_blob_is_rewritten_if_less_than_two_thirds_of_it_are_used() {
        // An extent is (file range, blob size). The file uses 599 or 600 bytes of the 900-byte
        // blob.
        // `step` lists the (start, end) spans that are expected to be rewritten.
        let with_rest = |end| rewritten(&[(0..300, 900), (300..310, 10), (400..end, 900)]);
        assert_eq!(
            [with_rest(699), with_rest(700)],
            [step(&[(0, 300), (400, 699)], END), step(&[], END)]
        );
    }

    #[test]
    fn a_log_of_small_records_is_joined_as_soon_as_it_is_crowded() {
        let records = (0..RANGE_EXTENTS_CROWDED).map(|n| (n * PAGE..(n + 1) * PAGE, PAGE));
        let mut cost = JoinCost::default();
        cost.add(&page(&records.collect::<Vec<_>>()));
        assert!(cost.is_worthwhile());
    }

    /// The size of a write to an [`Image`].
    const PAGE: u64 = 4096;

    /// A model of a file that is written in whole pages, and merged after each commit.
    #[derive(Default)]
    struct Image {
        /// For each page, its blob and its offset in that blob.
        pages: Vec<(usize, u64)>,
        blob_sizes: Vec<u64>,
        merged_bytes: u64,
    }

    impl Image {
        /// Uploads these pages as one blob.
        fn write(&mut self, pages: impl IntoIterator<Item = u64>) {
            let mut size = 0;
            for page in pages {
                self.pages[page as usize] = (self.blob_sizes.len(), size);
                size += PAGE;
            }
            self.blob_sizes.push(size);
        }

        /// Returns up to `count` extents of a range.
        fn list(&self, range: Range<u64>, count: usize) -> ExtentList {
            let pages = &self.pages[(range.start / PAGE) as usize..(range.end / PAGE) as usize];
            let mut list = ExtentList { extents: Vec::new(), end: range.start };

            for run in pages.chunk_by(|page, next| (page.0, page.1 + PAGE) == *next).take(count) {
                let (blob, from) = run[0];
                let length = run.len() as u64 * PAGE;
                list.extents.push(Extent {
                    offset: list.end,
                    blob: BlobNumber(blob as u64),
                    blob_size: self.blob_sizes[blob],
                    chunk_size: ChunkSize::default(),
                    from,
                    length,
                });
                list.end += length;
            }
            list
        }

        fn merge(&mut self, mut range: Range<u64>, plan: impl Fn(&ExtentList) -> MergeStep) {
            while !range.is_empty() {
                let MergeStep { spans, end } = plan(&self.list(range.clone(), EXTENTS_PAGE_MAX));
                self.merged_bytes += spans.iter().map(|span| span.length).sum::<u64>();
                self.write(spans.iter().flat_map(|span| span.offset / PAGE..span.end() / PAGE));
                range.start = end;
            }
        }

        /// Does what a client does after a commit.
        fn merge_if_needed(&mut self) {
            let size = self.pages.len() as u64 * PAGE;
            for start in (0..size).step_by(RANGE_BYTES as usize) {
                let list = self.list(start..start + RANGE_BYTES, usize::MAX);
                let mut cost = JoinCost::default();
                cost.add(&list);
                if list.extents.len() as u64 >= RANGE_EXTENTS_CROWDED && cost.is_worthwhile() {
                    self.merge(start..start + RANGE_BYTES, plan_join);
                }
            }

            let mut usage = BlobUsage::default();
            usage.add(&self.list(0..size, usize::MAX));
            let stored_bytes: u64 = usage.used.keys().map(|n| self.blob_sizes[n.0 as usize]).sum();
            if stored_bytes > 2 * size + WASTED_BYTES_MAX {
                self.merge(0..size, |page| usage.plan_rewrite(page));
            }
        }
    }

    /// Writes four times the size of a file in random pages, with few or many in each commit.
    #[test]
    fn merges_upload_less_than_twice_what_random_writes_do() {
        const PAGES: u64 = 2 * RANGE_BYTES / PAGE;
        const PAGES_PER_ROUND: u64 = 2048;

        for pages_per_commit in [1, 16, PAGES_PER_ROUND] {
            let mut image = Image { pages: vec![(0, 0); PAGES as usize], ..Image::default() };
            image.write(0..PAGES);
            let mut state = 1_u64;
            let mut random_page = || {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 33) % PAGES
            };

            for _ in 0..4 * PAGES / PAGES_PER_ROUND {
                for _ in 0..PAGES_PER_ROUND / pages_per_commit {
                    let pages = (0..pages_per_commit).map(|_| random_page());
                    image.write(pages.collect::<BTreeSet<_>>());
                }
                image.merge_if_needed();
            }

            let ratio = image.merged_bytes as f64 / (4 * PAGES * PAGE) as f64;
            assert!((0.5..2.0).contains(&ratio), "{ratio} with commits of {pages_per_commit}");
        }
    }

    #[test]
    fn a_step_uploads_at_most_one_range() {
        // An extent is (file range, blob size). Both need rewriting, but the step stops after
        // `RANGE_BYTES` of data. It skips the 10-byte hole.
        let extents = [(0..10, 1 << 40), (20..1 << 30, 1 << 40)];
        assert_eq!(rewritten(&extents), step(&[(0, 10), (20, RANGE_BYTES + 10)], RANGE_BYTES + 10));
    }
}
