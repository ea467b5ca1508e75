//! Stores the pending changes of a file: uploads their bytes, and commits them in one step.

use super::Volume;
use crate::error::{StoreError, errno};
use crate::inode::{Inode, WriteLock};
use crate::part_source::PartSource;
use crate::state::StoreProgress;
use crate::transfer_memory::UploadMemory;
use bytes::Bytes;
use dfs_client::{ClientError, CommitTries, StageRequest, StagedUpload};
use dfs_core::erasure::{SHORT_STREAM_BYTES, fitting_chunk_size};
use dfs_core::id::RequestId;
use dfs_core::limit::CHUNK_BYTES_DEFAULT;
use dfs_core::merge::uploaded_bytes;
use dfs_core::range::FileSpan;
use dfs_core::task::TaskName;
use dfs_core::unit::ChunkSize;
use dfs_transport::world::OwnedTask;
use rustix::io::Errno;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;

/// The upload of a file that is being written in order.
pub struct UploadStream {
    /// Closed if the upload has failed.
    pub(super) writes: mpsc::Sender<Bytes>,
    task: OwnedTask<Result<StagedUpload, StoreError>>,
    /// True once the upload has chosen small chunks.
    has_small_chunks: Arc<AtomicBool>,
}

impl UploadStream {
    /// Returns true if a write at `offset` should go to a new stream, with chunks of the usual size.
    pub(super) fn ends_before(&self, offset: u64) -> bool {
        offset >= SHORT_STREAM_BYTES && self.has_small_chunks.load(Ordering::Relaxed)
    }
}

impl Volume {
    /// Stores the pending changes, so that all clients see them. After an error, they are kept for a retry or dropped.
    pub(super) async fn store(self: &Arc<Self>, inode: &Arc<Inode>, mut lock: WriteLock) -> Result<WriteLock, Errno> {
        if inode.is_versioned() {
            // An unfinished commit must be repeated as it was.
            if inode.is_frozen() {
                lock = self.store_early(inode, lock).await?;
            }
            inode.state.lock().request_publication();
        }
        // Nobody can open a nameless file again. But the space of an unfinished upload would be freed only after days.
        if inode.is_unreachable() && lock.is_none() && !inode.is_frozen() {
            return Ok(lock);
        }
        self.store_early(inode, lock).await
    }

    /// Like [`Volume::store`], also for a nameless file: to free memory, to read what was streamed, or to link it. A draft is
    /// only staged. Works in a task of its own, which continues if the caller is interrupted.
    pub(super) async fn store_early(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        mut lock: WriteLock,
    ) -> Result<WriteLock, Errno> {
        if !inode.state.lock().needs_commit() {
            return Ok(lock);
        }
        let volume = Arc::clone(self);
        let inode = Arc::clone(inode);
        let task = self.world.scope.spawn_transient(TaskName::FileStore, async move {
            let unfinished = inode.state.lock().resume_store();
            let new = || CommitTries::new(RequestId(volume.world.entropy.wide_number()));
            let mut progress = unfinished.unwrap_or_else(|| StoreProgress { tries: new(), written: None });
            let Err(error) = volume.upload_and_commit(&inode, lock.take(), &mut progress).await else {
                return Ok(lock);
            };
            let written = progress.written.clone();
            volume.handle_failed_store(&inode, &mut lock, error, progress);
            if let (StoreError::Final(_), Some(written)) = (error, written) {
                volume.client.abort(written).await;
            }
            Err(error.into())
        });
        task.await.map_err(errno)?
    }

    /// Locks an inode. If the first commit of a new file is undecided, finds out whether the cluster has its name.
    pub(super) async fn lock_decided(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<WriteLock, Errno> {
        let lock = self.lock_inode(inode).await;
        let is_undecided = inode.state.lock().is_creation_undecided();
        if is_undecided { self.store_early(inode, lock).await } else { Ok(lock) }
    }

    async fn upload_and_commit(
        &self,
        inode: &Inode,
        stream: Option<UploadStream>,
        progress: &mut StoreProgress,
    ) -> Result<(), StoreError> {
        if let Some(UploadStream { writes, task, .. }) = stream {
            drop(writes);
            progress.written = Some(task.await.map_err(ClientError::from)??);
        }
        self.commit(inode, progress).await
    }

    /// Uploads the written bytes of a file.
    pub(super) async fn upload(&self, inode: &Inode) -> Result<StagedUpload, StoreError> {
        let ranges = inode.state.lock().edited_ranges();
        let bytes = uploaded_bytes(&ranges);
        if bytes == 0 {
            return Ok(StagedUpload::default());
        }

        let memory = self.memory.reserve_upload(bytes).await;
        let spans: Vec<FileSpan> = ranges.iter().filter(|range| range.is_uploaded()).map(|range| range.span).collect();
        let source = self.buffer.source(&self.client, &inode.state.lock(), &spans);
        self.stage(inode, source, memory.parallel, None).await
    }

    /// Starts the upload of bytes that were written in order up to `offset`, if they are enough and not too many are running.
    pub(super) fn start_stream(self: &Arc<Self>, inode: &Arc<Inode>, offset: u64) -> Option<UploadStream> {
        let mut state = inode.state.lock();
        let run = state.plan_stream(offset)?;
        let UploadMemory { parallel, permit } = self.memory.try_reserve_stream()?;

        let (writes, received) = mpsc::channel(4);
        let is_near_start = run.start < SHORT_STREAM_BYTES / 2;
        let has_small_chunks = Arc::<AtomicBool>::default();
        let source = PartSource { writes: Some(received), ..self.buffer.source(&self.client, &state, &[run.into()]) };
        state.handle_stream_started();
        let volume = Arc::clone(self);
        let inode = Arc::clone(inode);
        let is_small = Arc::clone(&has_small_chunks);
        let task = self.world.scope.spawn_transient(TaskName::StreamUpload, async move {
            let _permit = permit;
            if !is_near_start || !Box::pin(volume.client.is_coding()).await? {
                return volume.stage(&inode, source, parallel, None).await;
            }
            is_small.store(true, Ordering::Relaxed);
            let size = fitting_chunk_size(None);
            volume.stage(&inode, source, parallel * (CHUNK_BYTES_DEFAULT / size.bytes()) as usize, Some(size)).await
        });
        Some(UploadStream { writes, task: task.owned(), has_small_chunks })
    }

    async fn stage(
        &self,
        inode: &Inode,
        source: PartSource,
        parallel: usize,
        chunk_size: Option<ChunkSize>,
    ) -> Result<StagedUpload, StoreError> {
        let target = inode.state.lock().upload_target();
        let request = StageRequest { parallel: Some(parallel), chunk_size, ..StageRequest::new(target) };
        self.unless_full(inode, Box::pin(self.client.stage(source, request))).await
    }
}
