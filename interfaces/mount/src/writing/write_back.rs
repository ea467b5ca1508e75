//! Writes back the pending changes of a file: uploads their bytes, and commits them in one step.

mod commit;
mod journal;

use super::deferral::DeferredChanges;
use super::losses::Losses;
use super::merge::Merges;
use super::space::Space;
use super::write_buffer::WriteBuffer;
use super::{Durability, PartSource};
use crate::context::Context;
use crate::error::{WriteBackError, errno};
use crate::inode::{Inode, UploadStream, WriteLock};
use crate::job::Jobs;
use crate::limit::{PARALLEL, REQUEST_BYTES_MAX};
use crate::names::Names;
use crate::state::{BufferStatus, InodeState, StoreStep, WriteBackProgress};
use dfs_client::{ClientError, CommitTries, StageRequest, StagedUpload, TransferMemory};
use dfs_core::limit::CHUNK_BYTES_DEFAULT;
use dfs_core::placement::erasure::{SHORT_STREAM_BYTES, fitting_chunk_size};
use dfs_core::transfer::merge::uploaded_bytes;
use dfs_core::types::id::RequestId;
use dfs_core::types::range::FileSpan;
use dfs_core::types::task::TaskName;
use dfs_core::types::unit::ChunkSize;
use futures_util::FutureExt;
use journal::Journals;
use rustix::io::Errno;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The number of writes that can be queued for a streaming upload, if memory is ample.
const QUEUED_WRITES_MAX: usize = 4;

/// Stores the files' pending changes, for a call or in the background.
pub struct WriteBack {
    context: Arc<Context>,
    names: Arc<Names>,
    space: Arc<Space>,
    losses: Arc<Losses>,
    deferred: Arc<DeferredChanges>,
    merges: Arc<Merges>,
    journals: Arc<Journals>,
    /// The written bytes that are not stored yet.
    pub(super) buffer: WriteBuffer,
}

impl WriteBack {
    pub fn new(
        context: &Arc<Context>,
        names: &Arc<Names>,
        space: &Arc<Space>,
        losses: &Arc<Losses>,
        deferred: &Arc<DeferredChanges>,
        merges: &Arc<Merges>,
    ) -> Arc<WriteBack> {
        let worker = context.world.scope.worker(TaskName::Spill);
        let directory = context.settings.temporary_directory.clone();
        let buffer = WriteBuffer::new(worker, directory, Arc::clone(&context.memory));

        Arc::new(WriteBack {
            context: Arc::clone(context),
            names: Arc::clone(names),
            space: Arc::clone(space),
            losses: Arc::clone(losses),
            deferred: Arc::clone(deferred),
            merges: Arc::clone(merges),
            journals: Journals::new(context),
            buffer,
        })
    }

    /// Adds a job for each file whose write-back is due.
    pub fn start_write_backs<'a>(self: &'a Arc<Self>, jobs: &mut Jobs<'a>) {
        self.losses.prune();
        for inode in self.losses.changed_files() {
            // A flag is returned only if a write-back is due. It stays set while the job runs,
            // which prevents a second one.
            if let Some(flag) = inode.state.lock().commits().poll_write_back_job(Instant::now()) {
                jobs.add(flag.set_during(self.store_if_due(Arc::clone(&inode))));
            }
        }
    }

    /// Takes a file's write lock, and writes back its changes if they are still due.
    async fn store_if_due(self: &Arc<Self>, inode: Arc<Inode>) {
        let lock = self.losses.lock_inode(&inode).await;
        if !inode.state.lock().commits().poll_due(Instant::now()) {
            return;
        }

        // For a version that is still being written, only retry the failed commit or end the idle
        // stream. `store` would also publish the version.
        let is_open_draft = inode.state.lock().is_open_draft();
        if is_open_draft {
            drop(self.store_early(&inode, lock).await);
        } else {
            drop(self.store(&inode, lock).await);
        }
    }

    /// Writes back a file's pending changes to the cluster, so that all clients see them.
    ///
    /// After an error, the changes are either kept for a retry or dropped.
    pub async fn store(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
    ) -> Result<WriteLock, Errno> {
        self.store_with(inode, lock, Durability::Stored).await
    }

    /// Like [`WriteBack::store`], but the changes may stay in the queue if `durability` allows that.
    pub(super) async fn store_with(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        mut lock: WriteLock,
        durability: Durability,
    ) -> Result<WriteLock, Errno> {
        let known_losses = loop {
            let buffer = self.buffer_status(&lock);
            {
                let mut state = inode.state.lock();
                match state.plan().next_store_step(buffer) {
                    StoreStep::FinishCommit => {}
                    StoreStep::Skip => return Ok(lock),
                    StoreStep::Commit => {
                        state.edit().request_publication();
                        break state.loss_count();
                    }
                }
            }
            lock = self.store_early(inode, lock).await?;
        };
        let lock = self.commit_or_defer(inode, lock, durability).await?;

        if durability == Durability::Stored && self.context.queue.is_queued(inode.cluster_id()) {
            self.context.wait_for_queued(inode.cluster_id()).await.map_err(errno)?;
            inode.state.lock().check_losses(known_losses)?;
        }
        Ok(lock)
    }

    /// Commits or defers a file's pending changes, even if the file has no name.
    ///
    /// A new version in a versioned bucket stays invisible, unless its publication was requested.
    pub async fn store_early(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
    ) -> Result<WriteLock, Errno> {
        self.commit_or_defer(inode, lock, Durability::Queued).await
    }

    /// Commits or defers the pending changes. The work continues if the caller is interrupted.
    async fn commit_or_defer(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        mut lock: WriteLock,
        durability: Durability,
    ) -> Result<WriteLock, Errno> {
        let known_losses = match &*inode.state.lock() {
            state if state.plan().needs_commit() => state.loss_count(),
            _ => return Ok(lock),
        };

        let write_back = Arc::clone(self);
        let inode = Arc::clone(inode);

        // A queued commit can be lost, so it cannot take the place of records.
        let has_records = inode.state.lock().journal().unfolded().is_some();
        let may_defer =
            lock.is_none() && !has_records && self.deferred.may_defer_commit(&inode, durability);
        let mut work = Box::pin(async move {
            if may_defer && write_back.deferred.defer_commit(&inode).await.is_some() {
                return Ok(lock);
            }

            let target_outcome = write_back.deferred.wait_for_upload_target(&inode).await;
            let earlier_progress = {
                // If a queued commit was lost meanwhile, it took the pending changes with it.
                let mut state = inode.state.lock();
                if state.loss_count() != known_losses && !state.has_reachable_changes() {
                    state.check_losses(known_losses)?;
                }

                // Resume a failed write-back with its request id, so that its commit takes effect
                // only once.
                state.commits().resume_write_back()
            };
            let new_tries =
                || CommitTries::new(RequestId(write_back.context.world.entropy.wide_number()));
            let mut progress = earlier_progress
                .unwrap_or_else(|| WriteBackProgress { tries: new_tries(), written: None });

            let outcome = match target_outcome {
                Ok(()) => write_back.upload_and_commit(&inode, lock.take(), &mut progress).await,
                Err(error) => Err(error.into()),
            };
            let Err(error) = outcome else { return Ok(lock) };

            // Schedule a retry or drop the changes. After a permanent error, free the uploaded
            // bytes.
            let upload = progress.written.clone();
            write_back.losses.handle_failed_write_back(&inode, &mut lock, error, progress);
            if let Some(upload) = upload.filter(|_| !matches!(error, WriteBackError::Temporary(_)))
            {
                write_back.context.client.abort(upload).await;
            }
            Err(error.into())
        });

        // Deferring rarely waits. Without a task, the kernel's thread can send the reply itself.
        if may_defer && let Some(outcome) = work.as_mut().now_or_never() {
            return outcome;
        }
        self.context.world.scope.spawn_transient(TaskName::FileStore, work).await.map_err(errno)?
    }

    /// Locks an inode, and makes sure that the mount knows whether it exists in the cluster.
    ///
    /// If the outcome of a new file's first commit is unknown, this repeats that commit. It also
    /// folds the file's journal.
    pub(super) async fn lock_decided(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
    ) -> Result<WriteLock, Errno> {
        let lock = self.fold(inode, self.losses.lock_inode(inode).await).await?;
        let is_undecided = inode.state.lock().plan().is_creation_undecided();
        if is_undecided { self.store_early(inode, lock).await } else { Ok(lock) }
    }

    /// Finishes the streaming upload, if there is one, and commits the pending changes.
    async fn upload_and_commit(
        &self,
        inode: &Inode,
        stream: Option<UploadStream>,
        progress: &mut WriteBackProgress,
    ) -> Result<(), WriteBackError> {
        if let Some(UploadStream { writes, task, .. }) = stream {
            // Closing the channel tells the upload that it has all bytes.
            drop(writes);
            progress.written = Some(task.await.map_err(ClientError::from)??);
        }

        self.replay_orphaned(inode).await.map_err(WriteBackError::Temporary)?;
        let outcome = self.commit_in_order(inode, progress).await;
        let unfolded = inode.state.lock().journal().unfolded();
        let (Err(WriteBackError::Final(_) | WriteBackError::Superseded), Some(journal)) =
            (outcome, unfolded)
        else {
            return outcome;
        };

        // The fold is refused for good, or the leader has replayed the records already.
        if let Some(upload) = progress.written.take() {
            self.context.client.abort(upload).await;
        }
        progress.tries = CommitTries::new(RequestId(self.context.world.entropy.wide_number()));
        Box::pin(self.replay(inode, journal)).await?;
        if inode.has_changes() {
            Box::pin(self.commit_in_order(inode, progress)).await
        } else {
            Ok(())
        }
    }

    async fn commit_in_order(
        &self,
        inode: &Inode,
        progress: &mut WriteBackProgress,
    ) -> Result<(), WriteBackError> {
        self.check_commit_order(inode)?;
        self.commit(inode, progress).await
    }

    /// Uploads the written bytes of a file.
    pub(super) async fn upload(&self, inode: &Inode) -> Result<StagedUpload, WriteBackError> {
        let ranges = inode.state.lock().plan().edited_ranges();
        let bytes = uploaded_bytes(&ranges);
        if bytes == 0 {
            return Ok(StagedUpload::default());
        }

        // Only an upload of several chunks counts as a stream, and borrows from the pool.
        let mut reserved = Some(self.context.memory.reserve_upload(bytes).await);
        let memory = reserved
            .take_if(|_| bytes > CHUNK_BYTES_DEFAULT.into())
            .map(|reserved| self.context.memory.pool.join(reserved));

        let spans: Vec<FileSpan> =
            ranges.iter().filter(|range| range.is_uploaded()).map(|range| range.span).collect();
        let source = self.source(&inode.state.lock(), &spans);
        // Without an explicit chunk size, the client chooses one.
        let chunk_size = None;
        self.stage(inode, source, memory, chunk_size).await
    }

    /// Starts a streaming upload of the sequential writes that end at `offset`.
    ///
    /// Returns `None` if the writes do not qualify, or if there is no memory for another stream.
    pub(super) fn start_stream(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        offset: u64,
    ) -> Option<UploadStream> {
        let mut state = inode.state.lock();

        // After a replay, the mount needs the bytes that no record has.
        let run = state.plan().stream(offset).filter(|_| state.journal().unfolded().is_none())?;

        // Reserve one chunk, and the longest queue that fits. The upload borrows further chunks.
        let pool = &self.context.memory.pool;
        let chunk_bytes = CHUNK_BYTES_DEFAULT as usize;
        let writes_max = (pool.share_bytes() / chunk_bytes).clamp(1, QUEUED_WRITES_MAX);
        let mut reserved = (1..=writes_max)
            .rev()
            .find_map(|writes| pool.try_reserve_spare(chunk_bytes + writes * REQUEST_BYTES_MAX))?;
        let memory = Some(pool.join(reserved.split(chunk_bytes)?));

        // The upload first sends the buffered range `run`, and then the writes that arrive on the
        // channel.
        let (writes, receiver) = mpsc::channel(reserved.num_permits() / REQUEST_BYTES_MAX);
        let is_near_start = run.start < SHORT_STREAM_BYTES / 2;
        let has_small_chunks = Arc::<AtomicBool>::default();
        let source = PartSource { writes: Some(receiver), ..self.source(&state, &[run.into()]) };
        state.handle_stream_started();

        let write_back = Arc::clone(self);
        let inode = Arc::clone(inode);
        let small_chunks_flag = Arc::clone(&has_small_chunks);
        let task = self.context.world.scope.spawn_transient(TaskName::StreamUpload, async move {
            let _queue_memory = reserved;
            let Context { client, memory: buffers, .. } = &*write_back.context;
            if !Box::pin(client.is_coding()).await? {
                return write_back.stage(&inode, source, memory, Some(ChunkSize::default())).await;
            }

            // With erasure coding, start a file of unknown size with small chunks.
            if is_near_start {
                small_chunks_flag.store(true, Ordering::Relaxed);
                let chunk_size = Some(fitting_chunk_size(None));
                return write_back.stage(&inode, source, memory, chunk_size).await;
            }

            // Let the client fit the chunks to a short rest, if there is memory to read that far.
            let ahead_bytes = SHORT_STREAM_BYTES as usize;
            let pool = &buffers.pool;
            let ahead_memory =
                pool.try_borrow(ahead_bytes).filter(|_| pool.share_bytes() >= ahead_bytes);
            let chunk_size = ahead_memory.is_none().then(ChunkSize::default);
            write_back.stage(&inode, source, memory, chunk_size).await
        });

        Some(UploadStream { writes, task: task.owned(), has_small_chunks })
    }

    /// Uploads the bytes of `source` without committing them.
    async fn stage(
        &self,
        inode: &Inode,
        source: PartSource,
        memory: Option<TransferMemory>,
        chunk_size: Option<ChunkSize>,
    ) -> Result<StagedUpload, WriteBackError> {
        let target = inode.state.lock().plan().upload_target();
        // More small chunks fit in the same memory.
        let chunks_per_default = CHUNK_BYTES_DEFAULT / chunk_size.unwrap_or_default().bytes();
        let request = StageRequest {
            parallel: Some(PARALLEL * chunks_per_default as usize),
            memory,
            chunk_size,
            cache: Some(&*self.context.read_cache),
            ..StageRequest::new(target)
        };
        self.space.unless_full(inode, Box::pin(self.context.client.stage(source, request))).await
    }

    /// Starts to read ranges of a file as it is now, with its pending changes.
    pub fn source(&self, state: &InodeState, spans: &[FileSpan]) -> PartSource {
        self.buffer.source(&self.context.client, self.context.cache_for(state), state, spans)
    }

    /// Describes the buffers, and the streaming upload that a file's `lock` guards.
    pub(super) fn buffer_status(&self, lock: &WriteLock) -> BufferStatus {
        BufferStatus {
            stream_limit: lock.as_ref().map(UploadStream::limit),
            has_too_many_ranges: self.buffer.has_too_many_ranges(),
        }
    }

    pub fn count_dirty_ranges(&self) {
        self.buffer.count_ranges(&self.losses.changed_files());
    }
}
