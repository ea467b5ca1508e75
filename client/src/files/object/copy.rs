//! Copies an object, or a range of it, to an object or a part.
//!
//! The copy shares the source's blobs if the cluster allows that. Otherwise the client downloads
//! and uploads the bytes, except for holes.

use super::Objects;
use super::put::stored_object;
use crate::files::change::writer::FileWriter;
use crate::files::error::ClientError;
use crate::files::source::sparse::SparseLayout;
use crate::files::transfer::download::{DownloadRequest, FileReader, FileRevision};
use crate::files::transfer::upload::StageRequest;
use bytes::Bytes;
use dfs_core::limit::{HOLES_MAX, MULTIPART_EXTENTS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{
    BucketRefusal, Commit, CommitTarget, EditedRange, Expect, OpenedObject, RangeSource,
    StoredObject, UploadTarget,
};
use std::sync::Arc;

/// Number of chunks in flight in each direction, when a copy has to transfer bytes.
const PARALLEL: usize = 1;

impl Objects<'_> {
    /// Copies an object that this client has opened, or the range `span` of it.
    ///
    /// `target` is a [`CommitTarget::Object`] or [`CommitTarget::Part`]. If it has no digests, a
    /// copy of the whole object inherits the source's digests.
    ///
    /// # Errors
    /// [`Refusal::InconsistentCommit`] if the range is not within the object.
    /// [`ClientError::NotFound`] if the source is no longer stored. The other errors are those of
    /// [`Objects::put`].
    pub async fn copy(
        self,
        source: &OpenedObject,
        span: Option<FileSpan>,
        target: CommitTarget,
    ) -> Result<StoredObject, ClientError> {
        if let Some(object) = self.copy_shared(source, span, target.clone()).await? {
            return Ok(object);
        }

        let download = DownloadRequest { parallel: Some(PARALLEL), ..DownloadRequest::default() };
        let upload =
            |target| StageRequest { parallel: Some(PARALLEL), ..StageRequest::new(target) };
        Box::pin(self.copy_bytes(source, span, target, &download, upload)).await
    }

    /// Copies an object, or the range `span` of it, by sharing its blobs. Transfers no bytes.
    ///
    /// Returns `None`, and changes nothing, if the blobs cannot be shared.
    pub async fn copy_shared(
        self,
        source: &OpenedObject,
        span: Option<FileSpan>,
        target: CommitTarget,
    ) -> Result<Option<StoredObject>, ClientError> {
        if exceeds_multipart(source, &target) {
            return Ok(None);
        }

        // The commit names the source as its `base`. A whole copy inherits all the base's bytes, a
        // partial copy lists one range of them, and an empty range needs no base.
        let span = copied_span(source, span)?;
        let is_partial = span.length > 0 && span.length < source.summary.size;
        let range =
            EditedRange { span: (0..span.length).into(), source: RangeSource::Base(span.offset) };
        let mut commit = Commit {
            base: if span.length > 0 || source.summary.size == 0 {
                source.file.as_ref().map(|file| file.revision())
            } else {
                None
            },
            ranges: if is_partial { vec![range] } else { Vec::new() },
            ..Commit::whole(with_digests(source, span, target), Expect::Any, span.length)
        };

        match Box::pin(FileWriter::new(self.0).write(&mut commit)).await {
            // Blobs cannot be shared across this directory boundary, would make too many
            // extents, or may be unreadable.
            Err(ClientError::Refused(
                Refusal::CrossesMark
                | Refusal::NotShareable
                | Refusal::TooLarge
                | Refusal::TooManyExtents { .. },
            )) => Ok(None),
            // A shared range is charged for its whole blobs, so transferring only its bytes may
            // still fit the quota.
            Err(ClientError::QuotaExceeded(_)) if is_partial => Ok(None),
            outcome => stored_object(outcome?).map(Some),
        }
    }

    /// Copies an object, or the range `span` of it, by downloading and uploading its bytes.
    ///
    /// `download` and `upload` supply the options for the two transfers.
    pub async fn copy_bytes(
        self,
        source: &OpenedObject,
        span: Option<FileSpan>,
        target: CommitTarget,
        download: &DownloadRequest,
        upload: impl FnOnce(UploadTarget) -> StageRequest<'static>,
    ) -> Result<StoredObject, ClientError> {
        let span = copied_span(source, span)?;
        let key = match &target {
            CommitTarget::Object(object) => object.key.clone(),
            CommitTarget::Part(part) => part.upload.key.clone(),
            _ => return Err(ClientError::Refused(Refusal::InconsistentCommit)),
        };

        let request = upload(UploadTarget::Replace(key.path()));
        let target = with_digests(source, span, target);
        let Some(file) = &source.file else {
            // The source is a directory, which has no bytes.
            let layout = SparseLayout { size: 0, data: Vec::new() };
            return Box::pin(self.put_sparse(Bytes::new(), layout, request, target, None)).await;
        };

        let mut layout = SparseLayout::of_revision(self.0, file, span, HOLES_MAX).await?;
        if exceeds_multipart(source, &target) {
            // Give this part its share of the extents that the completed object can have.
            let holes_max = layout.data.len() * MULTIPART_EXTENTS_MAX / file.extents as usize;
            layout = layout.with_largest_holes(holes_max);
        }

        let spans = layout
            .data
            .iter()
            .map(|data| FileSpan { offset: span.offset + data.offset, ..*data })
            .collect();
        let revision = FileRevision::new(file.clone());
        let reader = FileReader::new(
            Arc::clone(self.0),
            revision,
            source.locations.clone(),
            spans,
            download,
        );
        let outcome = Box::pin(self.put_sparse(reader, layout, request, target, Some(file))).await;

        outcome.map_err(|error| match error {
            // The upload's source is a download, so unwrap the download's own error.
            ClientError::Source(error) => error.downcast().unwrap_or_else(ClientError::Source),
            error => error,
        })
    }
}

/// Returns true if `target` is a part, and `source` has too many extents for a multipart upload.
fn exceeds_multipart(source: &OpenedObject, target: &CommitTarget) -> bool {
    matches!(target, CommitTarget::Part(_))
        && source.file.as_ref().is_some_and(|file| file.extents as usize > MULTIPART_EXTENTS_MAX)
}

/// Returns the range of `source` to copy. Fails for a delete marker or an invalid range.
fn copied_span(source: &OpenedObject, span: Option<FileSpan>) -> Result<FileSpan, ClientError> {
    // Only a delete marker has no digests.
    if source.summary.digests.is_none() {
        return Err(ClientError::Refused(BucketRefusal::IsMarker.into()));
    }

    let size = source.summary.size;
    let span = span.unwrap_or((0..size).into());
    let is_within_object = span.offset.checked_add(span.length).is_some_and(|end| end <= size);
    if is_within_object { Ok(span) } else { Err(ClientError::Refused(Refusal::InconsistentCommit)) }
}

/// Fills in the source's digests, if `target` has none and `span` is the whole object.
fn with_digests(source: &OpenedObject, span: FileSpan, mut target: CommitTarget) -> CommitTarget {
    let digests = match &mut target {
        CommitTarget::Object(object) => &mut object.digests,
        CommitTarget::Part(part) => &mut part.digests,
        _ => return target,
    };

    if digests.is_none() && span.length == source.summary.size {
        digests.clone_from(&source.summary.digests);
    }
    target
}
