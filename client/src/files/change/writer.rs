//! The [`FileWriter`]: the only loop that uploads bytes, commits them, rebases after a conflict,
//! and merges extents.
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
//! At most one commit of a write takes effect, because all have the same request id
//! ([`CommitTries`]).

mod copy;
mod merge;
mod parent;
mod upload;

pub(crate) use copy::FileCopy;
pub use merge::FileMerge;
pub(crate) use merge::MergePriority;
pub(crate) use parent::PinnedParent;
pub(crate) use upload::{Destination, SourceUpload};

use crate::files::commit::{CommitTries, StagedUpload};
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use crate::files::lease_holder::SubqueuePosition;
use crate::files::transfer::progress::Progress;
use dfs_core::lease::delegation::SubqueueId;
use dfs_core::limit::{COMMIT_PAUSE_MS, PEER_BACKOFF};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{OperationId, RequestId, SessionId};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    Commit, CommitMode, Committed, Expect, FileInfo, Program, RequestKey, UploadedBytes,
};
use dfs_transport::world::Stopwatch;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Number of conflicts that a write retries without a backoff.
///
/// A conflict shows that another client is making progress.
const CONFLICTS_WITHOUT_PAUSE: u32 = 3;

/// A merge of a file's extents.
///
/// It returns the merged file, or `None` if the file is gone or has another revision.
pub type Merging<'a> = BoxFuture<'a, Result<Option<FileInfo>, ClientError>>;

/// A change to one file's bytes.
///
/// In each attempt, a [`FileWriter`] calls `plan`, then `stage`, and then commits.
pub trait FileChange: Send {
    /// Why the change fails.
    type Error: Send;

    /// Converts an error that ends the write.
    fn error(error: ClientError) -> Self::Error;

    /// Returns the commit that makes the change, without its upload.
    fn plan(&mut self) -> impl Future<Output = Result<Commit<()>, Self::Error>> + Send;

    /// Uploads the bytes of the commit's ranges, usually with
    /// [`Client::stage`](crate::Client::stage).
    ///
    /// It may return the upload of an earlier attempt, unless that was discarded. It may also fill
    /// in parts of the commit, such as the size of a pipe.
    fn stage(
        &mut self,
        commit: &mut Commit<()>,
    ) -> impl Future<Output = Result<StagedUpload, Self::Error>> + Send;

    /// Drops the last upload, which can never be committed. Fails if the bytes cannot be uploaded
    /// again.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), Self::Error>;

    /// Adapts the change to another client's conflicting write, or fails.
    ///
    /// `conflict` is [`ClientError::Replaced`] or [`ClientError::NameExists`].
    fn rebase(
        &mut self,
        conflict: ClientError,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Err(Self::error(conflict)) }
    }

    /// Returns true if the write must fail rather than remove some of the old bytes in advance.
    ///
    /// That is needed to overwrite or truncate more extents than one commit can.
    fn is_indivisible(&self) -> bool {
        false
    }

    /// Awaits `merging`, which compacts the file so that the commit fits its extent limit or quota.
    ///
    /// An implementation can use the merge's result for its next plan.
    fn make_space(
        &mut self,
        merging: Merging<'_>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { merging.await.map(drop).map_err(Self::error) }
    }
}

/// A commit that needs no upload, such as an empty file or a copy that shares its blobs.
impl FileChange for Commit<()> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(self.clone())
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        Ok(StagedUpload::default())
    }

    /// Fails with `cause`, because there is no upload to repeat.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}

/// Makes changes to the bytes of files, each atomically and exactly once. See
/// [`Client::writer`](crate::Client::writer).
#[derive(Clone, Copy, Debug)]
pub struct FileWriter<'a> {
    client: &'a Arc<ClientContext>,
    operation: Option<OperationId>,
    session: Option<SessionId>,
    subqueue: Option<SubqueueId>,
    program: Program,
    time: Option<FileTime>,
    time_limit: Duration,
    progress: &'a dyn Progress,
}

impl<'a> FileWriter<'a> {
    pub(crate) fn new(client: &'a Arc<ClientContext>) -> FileWriter<'a> {
        let time_limit = client.settings.operation_timeout;
        FileWriter {
            client,
            operation: None,
            session: None,
            subqueue: None,
            program: Program::default(),
            time: None,
            time_limit,
            progress: &(),
        }
    }

    /// Sets the operation under which the trash records the versions that a write replaces.
    ///
    /// By default, each write is its own operation.
    #[must_use]
    pub fn in_operation(self, operation: OperationId) -> FileWriter<'a> {
        FileWriter { operation: Some(operation), ..self }
    }

    /// Makes writes depend on the locks of `session`, if given. They fail once the session has
    /// ended.
    #[must_use]
    pub fn in_session(self, session: Option<SessionId>) -> FileWriter<'a> {
        FileWriter { session, ..self }
    }

    /// Makes commits follow the [deferred changes](crate::ChangeQueue) of `subqueue`.
    #[must_use]
    pub fn in_subqueue(self, subqueue: SubqueueId) -> FileWriter<'a> {
        FileWriter { subqueue: Some(subqueue), ..self }
    }

    /// Records the commits as those of a mount's `program`.
    #[must_use]
    pub fn for_program(self, program: Program) -> FileWriter<'a> {
        FileWriter { program, ..self }
    }

    /// Sets the time of the change, which becomes the file's ctime. The default is the time of the
    /// commit.
    #[must_use]
    pub fn changed_at(self, time: FileTime) -> FileWriter<'a> {
        FileWriter { time: Some(time), ..self }
    }

    /// Sets how long a write is retried, counted from the start of its second attempt.
    ///
    /// The default is
    /// [`operation_timeout`](crate::ClientSettings::operation_timeout).
    #[must_use]
    pub fn with_time_limit(self, time_limit: Duration) -> FileWriter<'a> {
        FileWriter { time_limit, ..self }
    }

    /// Sets the observer that is notified when a commit waits for repair.
    #[must_use]
    pub fn with_progress(self, progress: &'a dyn Progress) -> FileWriter<'a> {
        FileWriter { progress, ..self }
    }

    /// Uploads and commits a change.
    ///
    /// In rare cases the result comes from an earlier attempt, because a delayed duplicate of a
    /// refused commit succeeded.
    ///
    /// # Errors
    /// The change's own error, a permanent refusal, or the last refusal once the time limit has
    /// passed.
    pub async fn write<C: FileChange>(&self, change: &mut C) -> Result<Committed, C::Error> {
        self.resume(
            change,
            &mut CommitTries::new(RequestId(self.client.world.entropy.wide_number())),
        )
        .await
    }

    /// Uploads and commits a change, and records failed commits in `tries` for a later retry.
    ///
    /// Of all calls with the same `tries`, at most one takes effect. So the change must stay the
    /// same while an earlier commit [may still succeed](CommitTries::is_undecided).
    ///
    /// # Errors
    /// The change's own error, a permanent refusal, or the last refusal once the time limit has
    /// passed. [`Refusal::OutcomeUnknown`] if the cluster no longer knows whether an earlier call
    /// took effect.
    pub async fn resume<C: FileChange>(
        &self,
        change: &mut C,
        tries: &mut CommitTries,
    ) -> Result<Committed, C::Error> {
        let client = self.client;
        let operation = self.operation.unwrap_or_else(|| client.new_operation());
        let position = client.enter_subqueue(self.subqueue);
        // This clock starts after the first attempt.
        let mut retry_clock = None::<Stopwatch>;
        let mut conflicts = 0;
        let mut backoffs = 0;

        loop {
            let history = client.history();
            let mut plan = change.plan().await?;
            // Refresh the cluster time during the upload, so that the commit need not wait for it.
            // The boxes keep this future small.
            let refresh = async { client.leader.refresh_time().await.map_err(C::error) };
            let (upload, ()) =
                tokio::try_join!(biased; Box::pin(change.stage(&mut plan)), refresh)?;

            let commit = plan.with_upload(upload.clone().into_bytes());
            let error = match Box::pin(self.commit(&commit, operation, &position, tries)).await {
                // The reply may belong to an earlier attempt, with other ranges or another blob.
                Ok(committed) if tries.is_undecided() => return Ok(committed),
                Ok(committed) => {
                    let blob = upload.as_extent();
                    client.extents.cache.lock().add_commit(history, &commit, blob, &committed);
                    return Ok(committed);
                }
                Err(error) => error,
            };

            // If this blob was prepared in advance, drop the other spares, which may fail too.
            if commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead) {
                client.prepared.handle_refused(&error);
            }
            if retry_clock
                .as_ref()
                .is_some_and(|retry_clock| retry_clock.elapsed() > self.time_limit)
            {
                return Err(C::error(error));
            }

            // Remove the cause of the refusal, if possible.
            let is_conflict =
                matches!(error, ClientError::Replaced { .. } | ClientError::NameExists { .. });
            match error {
                // Another version overtook the extent map. The next attempt sends a new one.
                ClientError::Replaced { .. }
                    if commit.is_mapped() && !matches!(commit.expect, Expect::Revision(_)) => {}
                _ if is_conflict => change.rebase(error).await?,
                _ if error.needs_new_upload() => {
                    change.discard_upload(error)?;
                    client.abort_staged(&upload).await;
                }
                ClientError::Refused(Refusal::TooManyExtents { span })
                    if matches!(commit.mode, CommitMode::InPlace | CommitMode::Append) =>
                {
                    if change.is_indivisible() && merge::removes_span(&commit, span) {
                        client.abort_staged(&upload).await;
                        return Err(C::error(ClientError::Refused(Refusal::TooManyExtents {
                            span,
                        })));
                    }
                    change.make_space(merge::make_space(*self, &commit, span)).await?;
                }
                // Free the stored bytes that the file no longer uses, because they may be what
                // exceeds the quota.
                ClientError::QuotaExceeded(_)
                    if commit.mode == CommitMode::InPlace && retry_clock.is_none() =>
                {
                    change.make_space(merge::free_unused(client, &commit.target)).await?;
                }
                _ => return Err(C::error(error)),
            }

            // Back off, except after the first attempt and after the first few conflicts.
            conflicts += u32::from(is_conflict);
            if retry_clock.is_some() && (!is_conflict || conflicts > CONFLICTS_WITHOUT_PAUSE) {
                backoffs += 1;
                sleep(PEER_BACKOFF.after(backoffs, client.world.entropy.number())).await;
            }
            retry_clock.get_or_insert_with(|| client.world.scope.stopwatch());
        }
    }

    /// Sends a commit. If chunks have lost replicas, retries for as long as repair makes progress.
    ///
    /// Uploading the chunks again is not always possible, because a pipe can be read only once.
    async fn commit(
        &self,
        commit: &Commit,
        operation: OperationId,
        position: &SubqueuePosition,
        tries: &mut CommitTries,
    ) -> Result<Committed, ClientError> {
        let client = self.client;
        let pause = Duration::from_millis(COMMIT_PAUSE_MS);
        // The lowest number of chunks awaiting repair that any refusal has reported so far.
        let mut fewest_pending = u64::MAX;
        // Add up the pauses instead of reading a clock, so that a suspension of this process does
        // not count.
        let mut stalled_for = Duration::ZERO;

        loop {
            // Wrap the commit in an idempotency key, so that at most one attempt takes effect.
            let now = client.leader.time().await?;
            let time = self.time.unwrap_or_else(|| client.world.wall_clock.now().into());
            let key = RequestKey {
                id: tries.id(),
                first_tried: tries.first_tried(now),
                time,
                operation,
                session: self.session,
                program: self.program.for_level(client.leader.level()),
            };
            let mut request = key.of(tries.without_recorded_reports(commit));
            request.request.limit_level(client.leader.level());

            let ask = || client.change(&request, position, Subject::Commit(commit));
            let error = match client.in_session(self.session, ask).await {
                Ok(committed) => return Ok(committed),
                Err(error) => error,
            };

            tries.handle_refused(commit, &error, now);
            let chunks = match error {
                ClientError::Refused(Refusal::CopiesPending { chunks })
                    if stalled_for < client.settings.repair_timeout =>
                {
                    chunks
                }
                error => return Err(error),
            };

            let is_first_wait = fewest_pending == u64::MAX;
            if is_first_wait {
                tracing::info!(
                    name = %Subject::Commit(commit).name(),
                    chunks,
                    "the commit is waiting for repair to replace lost copies"
                );
                self.progress.waits_for_repair(chunks);
            }

            // Restart the timeout whenever repair makes progress.
            stalled_for = if chunks < fewest_pending { pause } else { stalled_for + pause };
            fewest_pending = fewest_pending.min(chunks);
            sleep(pause).await;
        }
    }
}
