//! One revision of a file, with a cache of its extents.

use super::segment::{SpanKind, find, segments};
use crate::files::commit::StagedUpload;
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::{EXTENTS_PAGE_MAX, REVISION_EXTENTS_MAX};
use dfs_core::types::id::Revision;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{
    EditedRange, Extent, ExtentList, FileInfo, FileTarget, ListExtents,
};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Mutex;

/// A file with at most this many extents has all of them listed at its first read.
const FEW_EXTENTS: u32 = EXTENTS_PAGE_MAX as u32 / 4;
/// For files with more extents, listings are aligned to this size, so they also serve nearby reads.
const LISTING_ALIGNMENT_BYTES: u64 = 1024 * 1024;
/// Number of such listings after which a revision is listed in full pages.
///
/// A file that is being written has a new revision every few reads, which would waste them.
const NARROW_LISTINGS_MAX: usize = 2;

/// One revision of a file: the bytes that the file had when it was looked up.
///
/// Later changes to the file are not visible. All reads of the revision share one cache of extents.
#[derive(Debug)]
pub struct FileRevision {
    /// The metadata of the file.
    pub info: FileInfo,
    /// The cached extents. A reader holds the lock while it requests a page, so other readers wait
    /// for that page.
    cache: Mutex<PageCache>,
}

/// Pages of extents, which may overlap.
#[derive(Debug, Default)]
struct PageCache {
    by_start: BTreeMap<u64, Arc<ExtentList>>,
    /// The cache's size: the number of extents plus the number of pages.
    size: usize,
}

impl PageCache {
    /// Returns the cached page that covers `offset`.
    fn get(&self, offset: u64) -> Option<Arc<ExtentList>> {
        let (_, page) = self.by_start.range(..=offset).next_back()?;
        if offset < page.end { Some(Arc::clone(page)) } else { None }
    }

    /// Returns the range to list for an uncached `span`. It is wider, to serve later reads too.
    fn plan_listing(&self, span: FileSpan, file_size: u64, extents: u32) -> Range<u64> {
        if extents <= FEW_EXTENTS {
            return 0..u64::MAX;
        }

        let fits = extents as usize + EXTENTS_PAGE_MAX <= REVISION_EXTENTS_MAX;
        if !fits || self.by_start.len() < NARROW_LISTINGS_MAX {
            let end = span.end().checked_next_multiple_of(LISTING_ALIGNMENT_BYTES);
            return span.offset / LISTING_ALIGNMENT_BYTES * LISTING_ALIGNMENT_BYTES
                ..end.unwrap_or(u64::MAX);
        }

        // Start about half a page earlier, but stay in the gap between the cached pages.
        let half_page_bytes =
            (file_size / u64::from(extents)).saturating_mul(EXTENTS_PAGE_MAX as u64 / 2);
        let gap = self.gap_around(span.offset);
        span.offset.saturating_sub(half_page_bytes).max(gap.start)..gap.end
    }

    /// Returns the range between the cached pages before and after an uncached offset.
    fn gap_around(&self, offset: u64) -> Range<u64> {
        let start = self.by_start.range(..=offset).next_back().map_or(0, |(_, page)| page.end);
        start..self.by_start.range(offset..).next().map_or(u64::MAX, |(start, _)| *start)
    }

    /// Caches a page that begins at the offset `start`. Empties the cache first if it is full.
    fn add(&mut self, start: u64, page: ExtentList) -> Arc<ExtentList> {
        if self.size >= REVISION_EXTENTS_MAX {
            *self = PageCache::default();
        }

        self.size += page.extents.len() + 1;
        let page = Arc::new(page);
        self.by_start.insert(start, Arc::clone(&page));
        page
    }
}

impl FileRevision {
    /// Creates the revision that `info` describes.
    #[must_use]
    pub fn new(info: FileInfo) -> Arc<FileRevision> {
        Arc::new(FileRevision { info, cache: Mutex::default() })
    }

    /// Derives the extents from those of `base`, which saves listing them after a small write.
    ///
    /// This revision must be the result of writing `upload` to the `ranges` of `base`. Does nothing
    /// unless the extents of `base` are few, and all cached.
    pub fn derive_extents(
        &self,
        base: &FileRevision,
        ranges: &[EditedRange],
        upload: &StagedUpload,
    ) {
        let is_small_write = self.info.size >= base.info.size
            && base.info.extents as usize + ranges.len() <= FEW_EXTENTS as usize
            && ranges.iter().all(|range| range.is_uploaded());
        let Some(blob) = upload.as_extent().filter(|_| is_small_write) else { return };

        let page =
            base.implicit_page().map(Arc::new).or_else(|| base.cache.try_lock().ok()?.get(0));
        let Some(page) = page.filter(|page| page.end == u64::MAX) else { return };

        let mut extents = page.extents.clone();
        let mut from = 0;
        for range in ranges {
            let FileSpan { offset, length } = range.span;
            extents = overwrite(&extents, Extent { offset, from, length, ..blob });
            from += length;
        }

        // Another count shows that the file was merged meanwhile.
        if extents.len() == self.info.extents as usize
            && from == blob.length
            && let Ok(mut cache) = self.cache.try_lock()
        {
            cache.add(0, ExtentList { extents, end: u64::MAX });
        }
    }

    /// Returns the approximate number of cached extents, or 0 while a reader has locked the cache.
    #[must_use]
    pub fn listed_extents(&self) -> usize {
        self.cache.try_lock().map_or(0, |cache| cache.size)
    }

    /// Returns a page of extents that covers the start of `span`.
    ///
    /// The page may end before or after `span` does.
    pub(crate) async fn page(
        &self,
        client: &ClientContext,
        span: FileSpan,
    ) -> Result<Arc<ExtentList>, ClientError> {
        let mut cache = self.cache.lock().await;
        // A file that is one whole blob, or has no extents, needs no request (`implicit_page`).
        if let Some(page) = cache.get(span.offset).or_else(|| self.implicit_page().map(Arc::new)) {
            return Ok(page);
        }

        let wider_range = cache.plan_listing(span, self.info.size, self.info.extents);
        let page = list_page(client, self.info.revision(), wider_range.clone().into()).await?;
        if span.offset < page.end {
            return Ok(cache.add(wider_range.start, page));
        }

        // The page filled up before it reached `span`. Request one that starts exactly there.
        let page =
            list_page(client, self.info.revision(), (span.offset..wider_range.end).into()).await?;
        Ok(cache.add(span.offset, page))
    }

    /// Lists the extents again from `offset` on, and replaces the cache.
    ///
    /// A reader calls this when a blob of the page `outdated` was not found, because a merge may
    /// have replaced the blob.
    ///
    /// # Errors
    /// [`ClientError::NotFound`] if the revision is gone.
    pub(crate) async fn renew(
        &self,
        client: &ClientContext,
        outdated: &ExtentList,
        offset: u64,
    ) -> Result<(), ClientError> {
        let revision = self.info.revision();
        let span = FileSpan::from(offset..outdated.end);
        let page = list_page(client, revision, span).await?;

        // If the extents are unchanged, no merge explains the missing blob.
        if segments(&page.extents, span) == segments(&outdated.extents, span) {
            return Err(ClientError::NotFound { target: FileTarget::Revision(revision) });
        }

        let mut cache = self.cache.lock().await;
        *cache = PageCache::default();
        cache.add(offset, page);
        Ok(())
    }

    /// Returns the offset of the first data or the first hole in `span`, depending on `kind`.
    pub(crate) async fn find(
        &self,
        client: &ClientContext,
        span: FileSpan,
        kind: SpanKind,
    ) -> Result<Option<u64>, ClientError> {
        let mut position = span.offset;
        while position < span.end() {
            let page = self.page(client, (position..span.end()).into()).await?;
            if let Some(offset) =
                find(&page.extents, (position..page.end.min(span.end())).into(), kind)
            {
                return Ok(Some(offset));
            }
            position = page.end;
        }

        Ok(None)
    }

    /// Returns all extents in file order, without caching them.
    pub(crate) async fn all_extents(
        &self,
        client: &ClientContext,
    ) -> Result<Vec<Extent>, ClientError> {
        match self.implicit_page() {
            Some(page) => Ok(page.extents),
            None => list_all(client, self.info.revision()).await,
        }
    }

    /// Returns the extents without a request, if the file is one whole blob or has no extents.
    fn implicit_page(&self) -> Option<ExtentList> {
        let FileInfo { blob, extents, size, chunk_size, .. } = self.info;

        let extents = match blob {
            Some(blob) => {
                vec![Extent { offset: 0, blob, blob_size: size, chunk_size, from: 0, length: size }]
            }
            None if extents == 0 => Vec::new(),
            None => return None,
        };
        Some(ExtentList { extents, end: u64::MAX })
    }
}

/// Returns `extents` with `new_extent` in place of the bytes that it covers.
fn overwrite(extents: &[Extent], new_extent: Extent) -> Vec<Extent> {
    let within = |span: FileSpan| {
        extents.iter().filter_map(move |extent| {
            let FileSpan { offset, length } = span.overlap(extent.span())?;
            Some(Extent { offset, length, from: extent.from + (offset - extent.offset), ..*extent })
        })
    };

    let head = within((0..new_extent.offset).into());
    let tail = within((new_extent.span().end()..u64::MAX).into());
    head.chain([new_extent]).chain(tail).collect()
}

/// Requests the first page of a revision's extents in `span`, which must not be empty.
pub(crate) async fn list_page(
    client: &ClientContext,
    revision: Revision,
    span: FileSpan,
) -> Result<ExtentList, ClientError> {
    let request = ListExtents { revision, span };
    let target = FileTarget::Revision(revision);
    let page = Box::pin(client.leader.ask(&request, Subject::File(&target))).await?;

    if page.end <= span.offset || !page.extents.is_sorted_by(|a, b| a.span().end() <= b.offset) {
        return Err(ClientError::InvalidReply(
            "a page of extents covers no bytes, or its extents overlap",
        ));
    }
    Ok(page)
}

/// Requests all extents of a revision.
pub(crate) async fn list_all(
    client: &ClientContext,
    revision: Revision,
) -> Result<Vec<Extent>, ClientError> {
    let mut extents = Vec::new();
    let mut position = 0;

    // The last page ends at `u64::MAX`.
    while position < u64::MAX {
        let page = list_page(client, revision, (position..u64::MAX).into()).await?;
        extents.extend(page.extents);
        position = page.end;
    }

    Ok(extents)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::BlobNumber;
    use dfs_core::types::unit::ChunkSize;

    #[test]
    fn a_write_splits_and_replaces_the_extents_that_it_covers() {
        let extent = |blob, range: Range<u64>, from| Extent {
            offset: range.start,
            length: range.end - range.start,
            blob: BlobNumber(blob),
            blob_size: 100,
            chunk_size: ChunkSize::default(),
            from,
        };

        let extents = overwrite(&[extent(1, 0..50, 5)], extent(2, 10..20, 0));
        assert_eq!(extents, [extent(1, 0..10, 5), extent(2, 10..20, 0), extent(1, 20..50, 25)]);
        let extents = overwrite(&extents, extent(3, 0..20, 0));
        assert_eq!(extents, [extent(3, 0..20, 0), extent(1, 20..50, 25)]);
    }

    #[test]
    fn random_reads_list_a_huge_edited_file_in_few_pages() {
        // The file has one extent in each of its 4,000 GiB.
        const GIB: u64 = 1 << 30;
        let mut cache = PageCache::default();

        for offset in (0..4000).map(|read| read * 1237 % 4000 * GIB) {
            if cache.get(offset).is_none() {
                let range = cache.plan_listing(FileSpan { offset, length: 1 }, 4000 * GIB, 4000);
                let end = range.end.min(range.start + EXTENTS_PAGE_MAX as u64 * GIB);
                cache.add(range.start, ExtentList { extents: Vec::new(), end });
            }
            assert!(cache.get(offset).is_some());
        }
        assert!(cache.by_start.len() <= 12);
    }
}
