//! One revision of a file, and how to get its extents.

use super::segment::{SpanKind, find, segments};
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::types::id::Revision;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{Extent, ExtentList, FileInfo, FileTarget, ListExtents};
use std::sync::Arc;

/// One revision of a file: the bytes that the file had when it was looked up.
///
/// Later changes to the file are not visible. The client caches the extents.
#[derive(Debug)]
pub struct FileRevision {
    /// The metadata of the file.
    pub info: FileInfo,
}

impl FileRevision {
    /// Creates the revision that `info` describes.
    #[must_use]
    pub fn new(info: FileInfo) -> Arc<FileRevision> {
        Arc::new(FileRevision { info })
    }

    /// Returns a page of extents that covers the start of `span`, which must not be empty.
    ///
    /// The page may end before or after `span` does.
    pub(crate) async fn page(
        &self,
        client: &ClientContext,
        span: FileSpan,
    ) -> Result<Arc<ExtentList>, ClientError> {
        // The cache comes first, because it may reflect a merge that `info` lacks.
        match self.cached_page(client, span).or_else(|| self.implicit_page()) {
            Some(page) => Ok(Arc::new(page)),
            None => Box::pin(self.list_around(client, span)).await.map(Arc::new),
        }
    }

    /// Returns some cached extents, preferably those from `offset` on. They are only a hint.
    pub(crate) fn cached_extents_near(&self, client: &ClientContext, offset: u64) -> Vec<Extent> {
        client.extents.cache.lock().near(client.history(), &self.info, offset)
    }

    fn cached_page(&self, client: &ClientContext, span: FileSpan) -> Option<ExtentList> {
        client.extents.cache.lock().page(client.history(), &self.info, span)
    }

    /// Lists and caches the extents around `span`. Returns a page that covers its start.
    async fn list_around(
        &self,
        client: &ClientContext,
        span: FileSpan,
    ) -> Result<ExtentList, ClientError> {
        let history = client.history();
        let mut wider_span = client.extents.cache.lock().plan_listing(history, &self.info, span);
        let _listing = client.extents.begin_listing(self.info.inode, wider_span.end()).await;
        if let Some(page) = self.cached_page(client, span) {
            return Ok(page);
        }

        loop {
            let page = list_page(client, self.info.revision(), wider_span).await?;
            client.extents.cache.lock().add_listing(history, &self.info, wider_span.offset, &page);

            // The cache lacks the bytes that this client has changed since this revision.
            if span.offset < page.end {
                return Ok(self.cached_page(client, span).unwrap_or(page));
            }

            // The page filled up before it reached `span`. Request one that starts exactly there.
            wider_span = (span.offset..wider_span.end()).into();
        }
    }

    /// Drops the cached extents, and lists those of the page `outdated` again from `offset` on.
    ///
    /// A reader calls this when a blob of that page was not found, because a merge may have
    /// replaced the blob.
    ///
    /// # Errors
    /// [`ClientError::NotFound`] if the revision is gone.
    pub(crate) async fn renew(
        &self,
        client: &ClientContext,
        outdated: &ExtentList,
        offset: u64,
    ) -> Result<(), ClientError> {
        client.extents.cache.lock().remove(client.history(), &self.info);

        let mut position = offset;
        while position < outdated.end {
            let page = Box::pin(self.list_around(client, (position..outdated.end).into())).await?;
            let span = FileSpan::from(position..page.end.min(outdated.end));
            if segments(&page.extents, span) != segments(&outdated.extents, span) {
                return Ok(());
            }
            position = page.end;
        }

        // The extents are unchanged, so no merge explains the missing blob.
        Err(ClientError::NotFound { target: FileTarget::Revision(self.info.revision()) })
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

    /// Returns true if `spans`, which must be sorted, have the same extents as in `earlier`.
    ///
    /// Without an earlier revision, they must be holes. This bypasses the cache, which follows only
    /// one revision of a file.
    pub(crate) async fn keeps_extents(
        &self,
        client: &ClientContext,
        earlier: Option<&FileRevision>,
        spans: &[FileSpan],
    ) -> Result<bool, ClientError> {
        let end = spans.last().map_or(0, |span| span.end());
        let list = async |file: Option<&FileRevision>, offset| match file {
            None => Ok(ExtentList { extents: Vec::new(), end: u64::MAX }),
            Some(file) => match file.implicit_page() {
                Some(page) => Ok(page),
                None => list_page(client, file.info.revision(), (offset..end).into()).await,
            },
        };

        let mut position = 0;
        while let Some(next_span) = spans.iter().find(|span| span.end() > position) {
            let start = position.max(next_span.offset);
            let page = list(Some(self), start).await?;
            let earlier_page = list(earlier, start).await?;
            position = page.end.min(earlier_page.end);

            let mut parts = spans.iter().filter_map(|span| span.overlap((start..position).into()));
            if parts
                .any(|part| segments(&page.extents, part) != segments(&earlier_page.extents, part))
            {
                return Ok(false);
            }
        }
        Ok(true)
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
