//! Copies an object, or a range of it, to an object or a part. Bytes move only if the cluster does not share their blobs.

use super::Objects;
use super::put::stored;
use crate::files::download::DownloadRequest;
use crate::files::error::ClientError;
use crate::files::upload::{StageRequest, StagedUpload};
use crate::files::writer::{FileChange, FileWriter};
use bytes::Bytes;
use dfs_core::range::FileSpan;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    BucketRefusal, Commit, CommitTarget, EditedRange, Expect, OpenedObject, RangeSource, StoredObject, UploadTarget,
};

/// Chunks that a copy reads at once, and sends at once, if it has to move bytes.
const PARALLEL: usize = 1;

impl Objects<'_> {
    /// Copies an object that this client has opened, or the range `span` of it, to a [`CommitTarget::Object`] or
    /// [`CommitTarget::Part`]. If the target has no digests, a copy of all bytes gets those of the source.
    ///
    /// # Errors
    /// [`Refusal::InconsistentCommit`] if the range is not within the object. [`ClientError::NotFound`] if the source is no longer
    /// stored. The other errors are those of [`Objects::put`].
    pub async fn copy(
        self,
        source: &OpenedObject,
        span: Option<FileSpan>,
        target: CommitTarget,
    ) -> Result<StoredObject, ClientError> {
        match self.copy_shared(source, span, target.clone()).await? {
            Some(stored) => Ok(stored),
            None => {
                let download = DownloadRequest { parallel: Some(PARALLEL), ..DownloadRequest::default() };
                let upload = |target| StageRequest { parallel: Some(PARALLEL), ..StageRequest::new(target) };
                Box::pin(self.copy_bytes(source, span, target, &download, upload)).await
            }
        }
    }

    /// Like [`Objects::copy`], but never moves bytes. Returns `None` if that is necessary, and has changed nothing then.
    pub async fn copy_shared(
        self,
        source: &OpenedObject,
        span: Option<FileSpan>,
        target: CommitTarget,
    ) -> Result<Option<StoredObject>, ClientError> {
        let span = copied_span(source, span)?;
        let is_partial = span.length > 0 && span.length < source.summary.size;
        let range = EditedRange { span: (0..span.length).into(), source: RangeSource::Base(span.offset) };
        let commit = Commit {
            base: source.file.as_ref().filter(|_| span.length > 0).map(|file| file.revision()),
            ranges: Vec::from_iter(is_partial.then_some(range)),
            ..Commit::whole(with_digests(source, span, target), Expect::Any, span.length)
        };
        match Box::pin(FileWriter::new(self.0).write(&mut SharedCopy(commit))).await {
            Err(ClientError::Refused(Refusal::CrossesMark | Refusal::TooManyExtents { .. })) => Ok(None),
            // A range counts against quotas with all bytes of its blobs.
            Err(ClientError::QuotaExceeded(_)) if is_partial => Ok(None),
            committed => stored(committed?).map(Some),
        }
    }

    /// Like [`Objects::copy`], but reads the bytes and stores them again, with these options.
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
        let target = async { Ok::<_, ClientError>(with_digests(source, span, target)) };
        let copied = match self.read(source, span, download) {
            Some(reader) => Box::pin(self.put(reader, request, |_| target)).await,
            None => Box::pin(self.put(Bytes::new(), request, |_| target)).await,
        };
        copied.map_err(|error| match error {
            // The source is the cluster itself.
            ClientError::Source(error) => error.downcast().unwrap_or_else(ClientError::Source),
            error => error,
        })
    }
}

/// Returns the bytes of `source` that a copy takes.
fn copied_span(source: &OpenedObject, span: Option<FileSpan>) -> Result<FileSpan, ClientError> {
    let size = source.summary.size;
    match span.unwrap_or((0..size).into()) {
        _ if source.summary.digests.is_none() => Err(ClientError::Refused(BucketRefusal::IsMarker.into())),
        span if span.offset.checked_add(span.length).is_some_and(|end| end <= size) => Ok(span),
        _ => Err(ClientError::Refused(Refusal::InconsistentCommit)),
    }
}

/// Gives a target without digests those of the source, if the copy has all its bytes.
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

/// A commit without an upload.
struct SharedCopy(Commit<()>);

impl FileChange for SharedCopy {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(self.0.clone())
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        Ok(StagedUpload::default())
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}
