//! The [`FileWriter`]: the only loop that uploads bytes, commits them, rebases after a conflict, and merges extents.
//!
//! A [`FileChange`] says what to write. The writer decides what happens after each refusal:
//!
//! | refusal | reaction |
//! |---|---|
//! | `CopiesPending` | waits while repair makes progress, and sends the same commit |
//! | `Replaced`, `NameExists` | calls [`FileChange::rebase`], and plans again |
//! | [the upload is lost](ClientError::needs_new_upload) | calls [`FileChange::discard_upload`], aborts it, pauses, and plans again |
//! | `TooManyExtents` | merges these extents, or removes them if the commit would, and plans again |
//!
//! At most one commit of a write takes effect, because all have the same request id ([`tries`]).

mod copy;
mod merge;
mod tries;
mod upload;

pub(crate) use copy::FileCopy;
pub use merge::FileMerge;
pub use tries::CommitTries;
pub use upload::Replace;
pub(crate) use upload::{Destination, SourceUpload};

use crate::files::context::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::progress::Progress;
use crate::files::upload::StagedUpload;
use dfs_core::id::{OperationId, RequestId, SessionId};
use dfs_core::limit::{COMMIT_PAUSE_MS, PEER_BACKOFF};
use dfs_core::refusal::Refusal;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{Commit, CommitMode, Committed, FileInfo, RequestKey, UploadedBytes};
use dfs_transport::world::Stopwatch;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Conflicts that a write resolves without a pause. Each shows that another client makes progress.
const CONFLICTS_WITHOUT_PAUSE: u32 = 3;

/// A merge of the extents of a file. It returns the file afterwards, or `None` if it is gone or has another revision.
pub type Merging<'a> = BoxFuture<'a, Result<Option<FileInfo>, ClientError>>;

/// A change of the bytes of one file. In each round, a [`FileWriter`] calls `plan`, then `stage`, and then commits.
pub trait FileChange: Send {
    /// Why the change fails.
    type Error: Send;

    /// Converts an error that ends the write.
    fn error(error: ClientError) -> Self::Error;

    /// Returns the commit that makes the change, without its upload.
    fn plan(&mut self) -> impl Future<Output = Result<Commit<()>, Self::Error>> + Send;

    /// Uploads the bytes of the commit's ranges, usually with [`Client::stage`](crate::Client::stage). It may return the upload
    /// of an earlier round, unless that was discarded. It may also complete the commit, such as with the size of a pipe.
    fn stage(&mut self, commit: &mut Commit<()>) -> impl Future<Output = Result<StagedUpload, Self::Error>> + Send;

    /// Drops the last upload, which can never be committed. Fails if the bytes cannot be uploaded again.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), Self::Error>;

    /// Adapts the change to what another client has done, or gives up. `conflict` is [`ClientError::Replaced`] or
    /// [`ClientError::NameExists`].
    fn rebase(&mut self, conflict: ClientError) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Err(Self::error(conflict)) }
    }

    /// Runs a merge that makes room for the commit. A change can watch it, and use its result for the next plan.
    fn make_space(&mut self, merging: Merging<'_>) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { merging.await.map(drop).map_err(Self::error) }
    }
}

/// Makes changes to the bytes of files, each atomically and exactly once. See [`Client::writer`](crate::Client::writer).
#[derive(Clone, Copy, Debug)]
pub struct FileWriter<'a> {
    client: &'a Arc<ClientContext>,
    operation: Option<OperationId>,
    session: Option<SessionId>,
    time: Option<FileTime>,
    time_limit: Duration,
    progress: &'a dyn Progress,
}

impl<'a> FileWriter<'a> {
    pub(crate) fn new(client: &'a Arc<ClientContext>) -> FileWriter<'a> {
        let time_limit = client.settings.operation_timeout;
        FileWriter { client, operation: None, session: None, time: None, time_limit, progress: &() }
    }

    /// Sets the operation that the trash records for what a write replaces. By default, each write is an operation of its own.
    #[must_use]
    pub fn in_operation(self, operation: OperationId) -> FileWriter<'a> {
        FileWriter { operation: Some(operation), ..self }
    }

    /// Makes a write depend on the locks of a session, if one is given. It fails once that has ended.
    #[must_use]
    pub fn in_session(self, session: Option<SessionId>) -> FileWriter<'a> {
        FileWriter { session, ..self }
    }

    /// Sets the time of the change, which becomes the file's ctime. The default is the time of the commit.
    #[must_use]
    pub fn changed_at(self, time: FileTime) -> FileWriter<'a> {
        FileWriter { time: Some(time), ..self }
    }

    /// Sets for how long a write is retried, from the start of its second round. The default is
    /// [`operation_timeout`](crate::ClientSettings::operation_timeout).
    #[must_use]
    pub fn with_time_limit(self, time_limit: Duration) -> FileWriter<'a> {
        FileWriter { time_limit, ..self }
    }

    /// Sets who is notified when a commit waits for repair.
    #[must_use]
    pub fn with_progress(self, progress: &'a dyn Progress) -> FileWriter<'a> {
        FileWriter { progress, ..self }
    }

    /// Makes a change. In rare cases the result is that of an earlier round, whose commit was refused and then delivered again.
    ///
    /// # Errors
    /// An error of the change, a refusal that no retry helps against, or the last refusal when the time limit has passed.
    pub async fn write<C: FileChange>(&self, change: &mut C) -> Result<Committed, C::Error> {
        self.resume(change, &mut CommitTries::new(RequestId(self.client.world.entropy.wide_number()))).await
    }

    /// Like [`FileWriter::write`], for a caller that tries again after an error. All calls with the same `tries` take effect at
    /// most once together. So the change must stay the same while they are [undecided](CommitTries::is_undecided).
    ///
    /// # Errors
    /// As for `write`. [`Refusal::OutcomeUnknown`] if the cluster no longer knows whether an earlier call has taken effect.
    pub async fn resume<C: FileChange>(&self, change: &mut C, tries: &mut CommitTries) -> Result<Committed, C::Error> {
        let client = self.client;
        let operation = self.operation.unwrap_or_else(|| client.new_operation());
        let (mut retrying, mut conflicts, mut failures) = (None::<Stopwatch>, 0, 0);
        loop {
            let mut planned = change.plan().await?;
            // The commit needs the cluster time, which costs no round trip of its own here. The boxes keep this future small.
            let refresh = async { client.leader.refresh_time().await.map_err(C::error) };
            let (staged, ()) = tokio::try_join!(biased; Box::pin(change.stage(&mut planned)), refresh)?;
            let commit = planned.with_upload(staged.clone().into_bytes());
            let error = match Box::pin(self.commit(&commit, operation, tries)).await {
                Ok(committed) => return Ok(committed),
                Err(error) => error,
            };
            if commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead) {
                client.prepared.handle_refused(&error);
            }
            if retrying.as_ref().is_some_and(|retrying| retrying.elapsed() > self.time_limit) {
                return Err(C::error(error));
            }
            let is_conflict = matches!(error, ClientError::Replaced { .. } | ClientError::NameExists { .. });
            match error {
                _ if is_conflict => change.rebase(error).await?,
                _ if error.needs_new_upload() => {
                    change.discard_upload(error)?;
                    staged.abort(client).await;
                }
                ClientError::Refused(Refusal::TooManyExtents { span })
                    if matches!(commit.mode, CommitMode::InPlace | CommitMode::Append) =>
                {
                    change.make_space(merge::make_space(*self, &commit, span)).await?;
                }
                // Free the stored bytes that the file no longer uses, because they may be what exceeds the quota.
                ClientError::QuotaExceeded(_) if commit.mode == CommitMode::InPlace && retrying.is_none() => {
                    change.make_space(merge::free_unused(client, &commit.target)).await?;
                }
                _ => return Err(C::error(error)),
            }
            conflicts += u32::from(is_conflict);
            if retrying.is_some() && (!is_conflict || conflicts > CONFLICTS_WITHOUT_PAUSE) {
                failures += 1;
                sleep(PEER_BACKOFF.after(failures, client.world.entropy.number())).await;
            }
            retrying.get_or_insert_with(|| client.world.scope.stopwatch());
        }
    }

    /// Sends a commit. If chunks have lost copies, waits for repair while it makes progress: a pipe cannot be read again.
    async fn commit(
        &self,
        commit: &Commit,
        operation: OperationId,
        tries: &mut CommitTries,
    ) -> Result<Committed, ClientError> {
        let (client, pause) = (self.client, Duration::from_millis(COMMIT_PAUSE_MS));
        // Pauses are added up, so that time in which this process did not run is not counted.
        let (mut fewest, mut waited) = (u64::MAX, Duration::ZERO);
        loop {
            let now = client.leader.time().await?;
            let time = self.time.unwrap_or_else(|| client.world.wall_clock.now().into());
            let key = RequestKey {
                id: tries.id(),
                first_tried: tries.first_tried(now),
                time,
                operation,
                session: self.session,
            };
            let request = key.of(tries.without_recorded_reports(commit));
            let ask = || client.leader.ask_change(&request, Subject::Commit(commit));
            let error = match client.in_session(self.session, ask).await {
                Ok(committed) => return Ok(committed),
                Err(error) => error,
            };
            tries.handle_refused(commit, &error, now);
            let chunks = match error {
                ClientError::Refused(Refusal::CopiesPending { chunks }) if waited < client.settings.repair_timeout => {
                    chunks
                }
                error => return Err(error),
            };
            if fewest == u64::MAX {
                tracing::info!(name = %Subject::Commit(commit).name(), chunks, "the commit waits until repair has replaced lost copies");
                self.progress.waits_for_repair(chunks);
            }
            waited = if chunks < fewest { pause } else { waited + pause };
            fewest = fewest.min(chunks);
            sleep(pause).await;
        }
    }
}
