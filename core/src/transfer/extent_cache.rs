//! A client's cache of extent maps: which bytes of a file are in which blob
//! (docs/internals/data-path.md).
//!
//! Listings fill a file's map, and the client's own commits edit it in place. One map therefore
//! describes a run of consecutive revisions. It remembers which ranges these commits changed, so
//! that a reader of an earlier revision can use the rest, and a late listing overwrites nothing
//! newer. A commit or a merge by another client starts a new map.
//!
//! All maps share one limit. The least recently used ranges of [`RANGE_BYTES`] are evicted first.
//!
//! Deliberately absent: requests and rights. The caller has looked up the revision that it reads.

use crate::limit::{EXTENTS_PAGE_MAX, RANGE_BYTES};
use crate::types::id::{BlobNumber, CommitNumber, History, Revision};
use crate::types::range::FileSpan;
use crate::types::unit::ChunkSize;
use crate::wire::metadata::{
    Commit, CommitMode, Committed, EditedRange, Extent, ExtentList, FileInfo, RangeSource,
};
use rangemap::{RangeMap, RangeSet};
use std::collections::BTreeMap;
use std::ops::Range;

/// A file with at most this many extents has all of them listed at its first read.
const FEW_EXTENTS: u32 = EXTENTS_PAGE_MAX as u32 / 4;
/// A wide listing covers one to two times this many extents, if they are spread evenly.
const WIDE_LISTING_EXTENTS: u64 = EXTENTS_PAGE_MAX as u64 * 3 / 8;
/// The same for a narrow listing, which costs the leader little more than any other request.
const NARROW_LISTING_EXTENTS: u64 = 48;
/// Number of narrow listings after which a map gets wide ones.
///
/// A file that another client writes has a new map every few reads, which would waste them.
const NARROW_LISTINGS_MAX: usize = 2;
/// Number of changed ranges at which a map stops describing its earlier revisions.
const CHANGES_MAX: usize = 4096;
/// The memory of an almost empty map, counted in entries.
const MAP_OVERHEAD_ENTRIES: usize = 16;

/// The metadata history, and the latest revision that a map describes.
///
/// Two recoveries from one backup can give the same number to different blobs.
type MapKey = (Option<History>, Revision);

/// The extent maps of the files that a client has read or edited recently.
#[derive(Debug)]
pub struct ExtentCache {
    maps: BTreeMap<MapKey, FileMap>,
    entries: usize,
    entries_max: usize,
    /// Increases with each use.
    clock: u64,
}

/// The known parts of a file, in each revision from `first` to the one in the map's key.
#[derive(Debug)]
struct FileMap {
    first: CommitNumber,
    /// The number of the file's merges that the map includes.
    merges: u32,
    listings: usize,
    /// The known ranges of the latest revision.
    sources: RangeMap<u64, ByteSource>,
    /// The last commit that changed each range, among the commits after `first`.
    changes: RangeMap<u64, CommitNumber>,
    /// When the bytes from each offset to the next one were last used. They are evicted together.
    last_uses: BTreeMap<u64, u64>,
}

/// Where the bytes of a range are. The value stays the same if the range is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ByteSource {
    Hole,
    Blob {
        blob: BlobNumber,
        blob_size: u64,
        chunk_size: ChunkSize,
        /// The offset in the blob minus the offset in the file, wrapping.
        shift: u64,
    },
}

impl ByteSource {
    fn of(Extent { offset, blob, blob_size, chunk_size, from, .. }: Extent) -> ByteSource {
        ByteSource::Blob { blob, blob_size, chunk_size, shift: from.wrapping_sub(offset) }
    }

    fn extent(self, FileSpan { offset, length }: FileSpan) -> Option<Extent> {
        let ByteSource::Blob { blob, blob_size, chunk_size, shift } = self else { return None };
        let from = offset.wrapping_add(shift);
        Some(Extent { offset, blob, blob_size, chunk_size, from, length })
    }
}

impl ExtentCache {
    /// Creates a cache for this many extents and holes. Each takes about 110 bytes.
    #[must_use]
    pub fn new(entries_max: usize) -> ExtentCache {
        ExtentCache { maps: BTreeMap::new(), entries: 0, entries_max, clock: 0 }
    }

    /// Returns the first extents of `file` in `span`, or `None` if its first byte is not cached.
    ///
    /// The extents are cut to `span`, and consecutive bytes of one blob are one extent.
    pub fn page(
        &mut self,
        history: Option<History>,
        file: &FileInfo,
        span: FileSpan,
    ) -> Option<ExtentList> {
        let key = self.find(history, file)?;
        let map = self.maps.get_mut(&key)?;
        let page = map.page(file.commit, span.range());

        self.clock += 1;
        *map.last_uses.range_mut(..=span.offset).next_back()?.1 = self.clock;
        (page.end > span.offset).then_some(page)
    }

    /// Returns up to a page of the cached extents from `offset` on, and then from the file's start.
    ///
    /// They are only a hint: some may be missing, or belong to a later revision.
    #[must_use]
    pub fn near(&self, history: Option<History>, file: &FileInfo, offset: u64) -> Vec<Extent> {
        let Some(key) = self.find(history, file) else { return Vec::new() };
        let sources = &self.maps[&key].sources;

        let entries = sources.overlapping(offset..u64::MAX).chain(sources.iter());
        let extents = entries.filter_map(|(range, source)| source.extent(range.clone().into()));
        extents.take(sources.len().min(EXTENTS_PAGE_MAX)).collect()
    }

    /// Returns the span to list for an uncached `span`. It is wider, to serve later reads too.
    #[must_use]
    pub fn plan_listing(
        &self,
        history: Option<History>,
        file: &FileInfo,
        span: FileSpan,
    ) -> FileSpan {
        if file.extents <= FEW_EXTENTS {
            return (0..u64::MAX).into();
        }

        let map = self.find(history, file).map(|key| &self.maps[&key]);
        let is_wide = file.extents as usize <= self.entries_max / 2
            && map.is_some_and(|map| map.listings >= NARROW_LISTINGS_MAX);
        let count = if is_wide { WIDE_LISTING_EXTENTS } else { NARROW_LISTING_EXTENTS };

        // Align the window, so that the listings for scattered reads do not overlap.
        let window_bytes = (file.size / u64::from(file.extents) * count).next_power_of_two();
        let start = span.offset / window_bytes * window_bytes;
        let end = start.saturating_add(window_bytes).max(span.end());

        // Skip the window's cached start, or a dense window would always yield the same page.
        let gap = map.map_or(Some(start..end), |map| map.sources.gaps(&(start..end)).next());
        (gap.map_or(end, |gap| gap.start).min(span.offset)..end).into()
    }

    /// Caches the reply to a listing of `file` that began at the offset `start`.
    pub fn add_listing(
        &mut self,
        history: Option<History>,
        file: &FileInfo,
        start: u64,
        page: &ExtentList,
    ) {
        let key = self.find(history, file);
        let mut map = key.and_then(|key| self.take(key)).unwrap_or_else(|| FileMap::new(file));
        map.listings += 1;

        let mut position = start;
        for extent in &page.extents {
            map.set(file.commit, position..extent.offset, ByteSource::Hole, self.clock);
            map.set(file.commit, extent.span().range(), ByteSource::of(*extent), self.clock);
            position = extent.span().end();
        }
        map.set(file.commit, position..page.end, ByteSource::Hole, self.clock);

        self.put(key.unwrap_or((history, file.revision())), map);
    }

    /// Applies a commit of this client. `blob` is its whole upload, as an extent at offset zero.
    ///
    /// The reply must be the result of this very commit, and not of an earlier attempt.
    pub fn add_commit<U>(
        &mut self,
        history: Option<History>,
        commit: &Commit<U>,
        blob: Option<Extent>,
        Committed { file, previous, .. }: &Committed,
    ) {
        // The metadata of a file that is one blob or one hole describes it already.
        if file.extents == 0 {
            return;
        }
        if commit.mode == CommitMode::Merge {
            return self.add_merge(history, commit, blob, file);
        }

        // Keep the map only if the commit edited exactly the revision and layout that it describes.
        let base = previous.filter(|_| commit.mode != CommitMode::Replace);
        let base_map = base.and_then(|base| {
            let mut map = self.take((history, base)).filter(|map| map.merges >= file.merges)?;
            if map.changes.len() >= CHANGES_MAX {
                map.changes.clear();
                map.first = base.commit;
            }
            Some(map)
        });
        let mut map = base_map.unwrap_or_else(|| FileMap::new(file));

        // An append's offsets count from the old end. The bytes beyond the new end are a hole.
        let start = file.size.saturating_sub(commit.size);
        let tail = (file.size..u64::MAX, Some(ByteSource::Hole));
        for (range, source) in changed_ranges(commit, blob, start).chain([tail]) {
            map.changes.insert(range.clone(), file.commit);
            match source {
                Some(source) => map.set(file.commit, range, source, self.clock),
                None => map.sources.remove(range),
            }
        }
        self.put((history, file.revision()), map);
    }

    /// Drops the map that describes `file`.
    pub fn remove(&mut self, history: Option<History>, file: &FileInfo) {
        if let Some(key) = self.find(history, file) {
            self.take(key);
        }
    }

    /// Applies a merge, if it is the only one that the file's map lacks.
    fn add_merge<U>(
        &mut self,
        history: Option<History>,
        commit: &Commit<U>,
        blob: Option<Extent>,
        file: &FileInfo,
    ) {
        let Some(base) = commit.base else { return };
        let key = self.next_key(history, base);
        let key = key.filter(|key| self.maps[key].merges.checked_add(1) == Some(file.merges));
        let Some((key, mut map)) = key.and_then(|key| Some((key, self.take(key)?))) else { return };
        map.merges = file.merges;

        // Like the cluster, skip the bytes that have changed since the merge read them.
        for (range, source) in changed_ranges(commit, blob, 0) {
            match source.filter(|_| map.first <= base.commit) {
                Some(source) => map.set(base.commit, range, source, self.clock),
                None => map.sources.remove(range),
            }
        }
        self.put(key, map);
    }

    /// Returns the key of the map that describes `file`, unless that map lacks one of its merges.
    fn find(&self, history: Option<History>, file: &FileInfo) -> Option<MapKey> {
        self.next_key(history, file.revision()).filter(|key| {
            let map = &self.maps[key];
            map.first <= file.commit && map.merges >= file.merges
        })
    }

    /// Returns the key of the file's first map that ends at `revision` or later.
    fn next_key(&self, history: Option<History>, revision: Revision) -> Option<MapKey> {
        let last = Revision { commit: CommitNumber::NOW, ..revision };
        self.maps.range((history, revision)..=(history, last)).next().map(|(key, _)| *key)
    }

    fn take(&mut self, key: MapKey) -> Option<FileMap> {
        let map = self.maps.remove(&key)?;
        self.entries -= map.entries();
        Some(map)
    }

    /// Adds or replaces a map, and evicts ranges if the cache is then too large.
    fn put(&mut self, key: MapKey, map: FileMap) {
        self.take(key);
        self.entries += map.entries();
        self.maps.insert(key, map);
        self.clock += 1;

        if self.entries > self.entries_max {
            self.evict();
        }
    }

    /// Frees an eighth of the cache, so that many insertions share the cost of sorting.
    fn evict(&mut self) {
        let mut ranges = Vec::new();
        for (key, map) in &self.maps {
            ranges.extend(map.last_uses.iter().map(|(start, last_use)| (*last_use, *key, *start)));
        }
        ranges.sort_unstable();

        for (_, key, start) in ranges {
            if self.entries <= self.entries_max / 8 * 7 {
                break;
            }

            let Some(mut map) = self.take(key) else { continue };
            map.last_uses.remove(&start);
            let end = map.last_uses.range(start..).next().map_or(u64::MAX, |(next, _)| *next);
            map.sources.remove(start..end);

            if !map.last_uses.is_empty() {
                self.entries += map.entries();
                self.maps.insert(key, map);
            }
        }
        assert!(self.entries <= self.entries_max, "each map has a range to evict");
    }
}

impl FileMap {
    fn new(file: &FileInfo) -> FileMap {
        FileMap {
            first: file.commit,
            merges: file.merges,
            listings: 0,
            sources: RangeMap::new(),
            changes: RangeMap::new(),
            last_uses: BTreeMap::from([(0, 0)]),
        }
    }

    fn entries(&self) -> usize {
        MAP_OVERHEAD_ENTRIES + self.sources.len() + self.changes.len() + self.last_uses.len()
    }

    /// Returns the extents that the revision `commit` has in `range`, up to the first unknown byte.
    fn page(&self, commit: CommitNumber, range: Range<u64>) -> ExtentList {
        let mut page = ExtentList { extents: Vec::new(), end: range.start };

        for (known_range, source) in self.sources.overlapping(&range) {
            if known_range.start > page.end || page.extents.len() == EXTENTS_PAGE_MAX {
                break;
            }

            // Stop at the first byte that a later commit has changed.
            let part = page.end..known_range.end.min(range.end);
            let change = self.changes_after(commit, &part).next();
            let end = change.map_or(part.end, |change| change.start.max(part.start));
            if end > part.start {
                page.extents.extend(source.extent((part.start..end).into()));
            }
            page.end = end;
            if end < part.end {
                break;
            }
        }

        page
    }

    /// Records the source of `range` in the revision `commit`, except where it has changed since.
    fn set(&mut self, commit: CommitNumber, range: Range<u64>, source: ByteSource, now: u64) {
        if range.is_empty() {
            return;
        }

        let later_changes: RangeSet<u64> = self.changes_after(commit, &range).collect();
        for part in later_changes.gaps(&range) {
            self.sources.insert(part, source);
        }
        self.last_uses.insert(range.start / RANGE_BYTES * RANGE_BYTES, now);
    }

    /// Returns the ranges that overlap `range`, and that have changed after the revision `commit`.
    fn changes_after(
        &self,
        commit: CommitNumber,
        range: &Range<u64>,
    ) -> impl Iterator<Item = Range<u64>> {
        let changes = self.changes.overlapping(range);
        changes.filter(move |(_, change)| **change > commit).map(|(range, _)| range.clone())
    }
}

/// Returns the ranges of a commit whose offsets count from `start`, each with its new source.
///
/// The source is `None` if only the cluster knows it.
fn changed_ranges<U>(
    commit: &Commit<U>,
    blob: Option<Extent>,
    start: u64,
) -> impl Iterator<Item = (Range<u64>, Option<ByteSource>)> {
    let mut blob_offset = 0;

    commit.ranges.iter().map(move |&EditedRange { span, source }| {
        let offset = start + span.offset;
        let source = match source {
            RangeSource::Upload => {
                let from = blob_offset;
                blob_offset += span.length;
                blob.map(|blob| ByteSource::of(Extent { offset, from, ..blob }))
            }
            RangeSource::Hole => Some(ByteSource::Hole),
            RangeSource::Base(_) | RangeSource::Mapped => None,
        };
        (offset..offset + span.length, source)
    })
}
