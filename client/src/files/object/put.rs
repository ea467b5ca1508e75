//! Stores a body that can be read only once as an object or a part. Its digests are known only after its last byte.

use super::Objects;
use crate::files::context::ClientContext;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::source::Source;
use crate::files::upload::{StageRequest, StagedUpload, Stager};
use crate::files::writer::{FileChange, FileWriter};
use bytes::Bytes;
use dfs_core::wire::metadata::{AbortUpload, Commit, CommitTarget, Committed, Expect, StoredObject};
use std::io;
use std::sync::Arc;
use tokio::sync::{Mutex, oneshot};

impl Objects<'_> {
    /// Stores `body` as an object or as a part. When the body has reported its end, `finish` gets it back, and returns a
    /// [`CommitTarget::Object`] or [`CommitTarget::Part`] with its digests. The target of `request` is `Replace` with the path of the key.
    ///
    /// If this fails or the future is dropped, the upload is aborted, so that its bytes no longer count against quotas.
    ///
    /// # Errors
    /// The error of `finish`; nothing is stored then. [`ClientError::Source`] with the error of the body. The other errors are
    /// those of [`Client::upload`](crate::Client::upload), and the rules of buckets.
    pub async fn put<S: Source, E: From<ClientError>, F: Future<Output = Result<CommitTarget, E>>>(
        self,
        body: S,
        request: StageRequest<'_>,
        finish: impl FnOnce(S) -> F,
    ) -> Result<StoredObject, E> {
        let (size, body) = (body.size(), Mutex::new(Some(body)));
        let mut upload = BodyUpload::new(self.0, LentBody { size, body: &body }, request);
        let staged = match Box::pin(upload.stager.stage()).await {
            Ok(staged) => staged,
            Err(error) => return Err(upload.fail(error).await.into()),
        };
        let read = body.lock().await.take().expect("only this function takes the body");
        let commit = match finish(read).await {
            Ok(target) => Commit::whole(target, Expect::Any, staged.size()),
            Err(error) => {
                upload.abort().await;
                return Err(error);
            }
        };
        let mut change = BodyCommit { stager: &mut upload.stager, commit, staged: Some(staged) };
        match Box::pin(FileWriter::new(self.0).write(&mut change)).await {
            Ok(committed) => {
                upload.abandoned = None;
                Ok(stored(committed)?)
            }
            Err(error) => Err(upload.fail(error).await.into()),
        }
    }
}

/// Returns the object or part that a commit has stored.
pub(super) fn stored(committed: Committed) -> Result<StoredObject, ClientError> {
    committed.object.ok_or(ClientError::InvalidReply("a commit has stored no object"))
}

/// Reads a body until its owner takes it back. The stager may look for the end again afterwards.
struct LentBody<'a, S> {
    size: Option<u64>,
    body: &'a Mutex<Option<S>>,
}

impl<S: Source> Source for LentBody<'_, S> {
    fn size(&self) -> Option<u64> {
        self.size
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        match self.body.lock().await.as_mut() {
            Some(body) => body.read(max).await,
            None => Ok(Bytes::new()),
        }
    }
}

/// The upload of a body. Dropping it aborts the upload in the background.
struct BodyUpload<'a, S: Source> {
    client: &'a ClientContext,
    stager: Stager<'a, S>,
    /// Sends to the task that aborts the upload. Absent once that is no longer needed.
    abandoned: Option<oneshot::Sender<AbortUpload>>,
}

impl<'a, S: Source> BodyUpload<'a, S> {
    fn new(client: &'a Arc<ClientContext>, body: S, request: StageRequest<'a>) -> BodyUpload<'a, S> {
        let ((abandoned, receiver), aborting) = (oneshot::channel(), Arc::clone(client));
        // `drop` cannot start this task, because it also runs while the runtime shuts down.
        client.world.scope.spawn_request(async move {
            if let Ok(upload) = receiver.await {
                aborting.abort(upload).await;
            }
        });
        BodyUpload { client, stager: Stager::new(client, body, request), abandoned: Some(abandoned) }
    }

    async fn abort(&mut self) {
        if let Some(upload) = self.stager.opened() {
            self.client.abort(upload).await;
        }
        self.abandoned = None;
    }

    /// Aborts the upload after an error. The caller does not wait for a leader that is unavailable.
    async fn fail(&mut self, error: ClientError) -> ClientError {
        if error.kind() != ErrorKind::Unavailable {
            self.abort().await;
        }
        error
    }
}

impl<S: Source> Drop for BodyUpload<'_, S> {
    fn drop(&mut self) {
        if let Some((abandoned, upload)) = self.abandoned.take().zip(self.stager.opened()) {
            // If the task has ended with its scope, the upload expires.
            let _ = abandoned.send(upload);
        }
    }
}

/// Commits a staged body. A small one is uploaded again if its copies are lost.
struct BodyCommit<'s, 'a, S> {
    stager: &'s mut Stager<'a, S>,
    commit: Commit<()>,
    staged: Option<StagedUpload>,
}

impl<S: Source> FileChange for BodyCommit<'_, '_, S> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(self.commit.clone())
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        match self.staged.clone() {
            Some(staged) => Ok(staged),
            None => Ok(self.staged.insert(self.stager.stage().await?).clone()),
        }
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        self.staged = None;
        if self.stager.can_stage_again() { Ok(()) } else { Err(cause) }
    }
}
