//! One revision of a file, and the pages of its extents that readers have listed.

use super::segment::{SpanKind, find, segments};
use crate::files::context::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::id::Revision;
use dfs_core::limit::{EXTENTS_PAGE_MAX, REVISION_EXTENTS_MAX};
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{Extent, ExtentList, FileInfo, FileTarget, ListExtents};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// A file with at most this many extents is listed as a whole.
const FEW_EXTENTS: u32 = EXTENTS_PAGE_MAX as u32 / 4;
/// Otherwise a listing is extended to multiples of this many bytes, so that it also serves reads nearby.
const LISTED_BYTES: u64 = 1024 * 1024;

/// One revision of a file: the bytes that it had when it was looked up. Later changes of the file do not show. All reads share
/// the extents that were listed.
#[derive(Debug)]
pub struct FileRevision {
    /// The metadata of the file.
    pub info: FileInfo,
    /// Readers wait here for the one that requests a page.
    listed: Mutex<ListedPages>,
}

/// Pages of extents, which may overlap.
#[derive(Debug, Default)]
struct ListedPages {
    by_start: BTreeMap<u64, Arc<ExtentList>>,
    /// The number of their extents, and one more for each page.
    size: usize,
}

impl ListedPages {
    fn get(&self, offset: u64) -> Option<Arc<ExtentList>> {
        self.by_start.range(..=offset).next_back().map(|(_, page)| Arc::clone(page)).filter(|page| offset < page.end)
    }

    fn add(&mut self, start: u64, page: ExtentList) -> Arc<ExtentList> {
        if self.size >= REVISION_EXTENTS_MAX {
            *self = ListedPages::default();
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
        Arc::new(FileRevision { info, listed: Mutex::default() })
    }

    /// Returns about how many extents the revision has in memory.
    #[must_use]
    pub fn listed_extents(&self) -> usize {
        self.listed.try_lock().map_or(0, |listed| listed.size)
    }

    /// Returns a page that has the extents from the start of `span` on. It may end before `span` does, or after it.
    pub(crate) async fn page(&self, client: &ClientContext, span: FileSpan) -> Result<Arc<ExtentList>, ClientError> {
        let mut listed = self.listed.lock().await;
        if let Some(known) = listed.get(span.offset).or_else(|| self.only_page().map(Arc::new)) {
            return Ok(known);
        }
        let end = span.end().checked_next_multiple_of(LISTED_BYTES).unwrap_or(u64::MAX);
        let around =
            if self.info.extents <= FEW_EXTENTS { 0..u64::MAX } else { span.offset / LISTED_BYTES * LISTED_BYTES..end };
        let page = list_page(client, self.info.revision(), around.clone().into()).await?;
        if span.offset < page.end {
            return Ok(listed.add(around.start, page));
        }
        Ok(listed.add(span.offset, list_page(client, self.info.revision(), (span.offset..end).into()).await?))
    }

    /// Lists the extents again after a blob of the page `outdated` was not found, because a merge may have replaced it. The reader
    /// is at `offset`.
    ///
    /// # Errors
    /// [`ClientError::NotFound`] if the revision is gone.
    pub(crate) async fn renew(
        &self,
        client: &ClientContext,
        outdated: &ExtentList,
        offset: u64,
    ) -> Result<(), ClientError> {
        let (revision, span) = (self.info.revision(), FileSpan::from(offset..outdated.end));
        let page = list_page(client, revision, span).await?;
        if segments(&page.extents, span) == segments(&outdated.extents, span) {
            return Err(ClientError::NotFound { target: FileTarget::Revision(revision) });
        }
        let mut listed = self.listed.lock().await;
        *listed = ListedPages::default();
        listed.add(offset, page);
        Ok(())
    }

    /// Implements [`Client::find_in_revision`](crate::Client::find_in_revision).
    pub(crate) async fn find(
        &self,
        client: &ClientContext,
        span: FileSpan,
        kind: SpanKind,
    ) -> Result<Option<u64>, ClientError> {
        let mut next = span.offset;
        while next < span.end() {
            let page = self.page(client, (next..span.end()).into()).await?;
            if let Some(found) = find(&page.extents, (next..page.end.min(span.end())).into(), kind) {
                return Ok(Some(found));
            }
            next = page.end;
        }
        Ok(None)
    }

    /// Returns all extents in file order, without keeping them.
    pub(crate) async fn all_extents(&self, client: &ClientContext) -> Result<Vec<Extent>, ClientError> {
        match self.only_page() {
            Some(page) => Ok(page.extents),
            None => list_all(client, self.info.revision()).await,
        }
    }

    /// Returns the extents if the metadata of the file shows them.
    fn only_page(&self) -> Option<ExtentList> {
        let FileInfo { blob, extents, size, chunk_size, .. } = self.info;
        let whole = blob.map(|blob| Extent { offset: 0, blob, blob_size: size, chunk_size, from: 0, length: size });
        (whole.is_some() || extents == 0).then(|| ExtentList { extents: Vec::from_iter(whole), end: u64::MAX })
    }
}

/// Requests the first extents that a revision has in a span, which must not be empty.
pub(crate) async fn list_page(
    client: &ClientContext,
    revision: Revision,
    span: FileSpan,
) -> Result<ExtentList, ClientError> {
    let (request, target) = (ListExtents { revision, span }, FileTarget::Revision(revision));
    let page = Box::pin(client.leader.ask(&request, Subject::File(&target))).await?;
    if page.end <= span.offset || !page.extents.is_sorted_by(|a, b| a.span().end() <= b.offset) {
        return Err(ClientError::InvalidReply("a page of extents covers no bytes, or its extents overlap"));
    }
    Ok(page)
}

/// Requests all extents of a revision.
pub(crate) async fn list_all(client: &ClientContext, revision: Revision) -> Result<Vec<Extent>, ClientError> {
    let (mut all, mut next) = (Vec::new(), 0);
    while next < u64::MAX {
        let page = list_page(client, revision, (next..u64::MAX).into()).await?;
        all.extend(page.extents);
        next = page.end;
    }
    Ok(all)
}
