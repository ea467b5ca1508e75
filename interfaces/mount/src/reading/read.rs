//! Reads files, and reads ahead for programs that read in order.

use super::Reading;
use crate::error::stale_errno;
use crate::inode::Inode;
use crate::kernel::{OpenFile, Prefetch};
use crate::limit::{PARALLEL, REQUEST_BYTES_MAX};
use crate::state::dirty::DirtyBytes;
use crate::writing::PartSource;
use bytes::{Bytes, BytesMut};
use dfs_client::{
    ClientError, DownloadRequest, FileReader, FileRevision, IfUnreadable, ReadCache, Source,
};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::types::range::FileSpan;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

/// The read-ahead distance, as a multiple of the bytes that were read sequentially.
const AHEAD_FACTOR: u64 = 16;

/// Where a read gets its bytes.
enum ReadPlan {
    /// The range is unchanged, so it comes from the cluster.
    Stored(Arc<FileRevision>, FileSpan),
    /// The range is assembled from pending changes and stored bytes.
    Changed(Box<PartSource>),
    /// Some bytes exist only in a running upload, which must be committed first.
    Streamed,
}

impl Reading {
    /// Reads a range. The result is shorter only at the end of the file.
    pub async fn read(&self, file: &OpenFile, span: FileSpan) -> Result<Bytes, Errno> {
        let is_expired = {
            let mut state = file.inode.state.lock();
            state.handle_read();
            state.is_expired()
        };

        // Refresh an expired file here, because the kernel does not check attributes before it
        // fills a mapping's pages.
        if is_expired {
            self.update_attributes(&file.inode).await?;
        }

        self.with_current_revision(file, || self.read_cached_revision(file, span)).await
    }

    /// Runs `read`. If the cached revision is gone, refreshes the file and retries once.
    pub(super) async fn with_current_revision<T, F: Future<Output = Result<T, Errno>>>(
        &self,
        file: &OpenFile,
        read: impl Fn() -> F,
    ) -> Result<T, Errno> {
        match read().await {
            Err(Errno::STALE) => {}
            outcome => return outcome,
        }

        // The cached revision was overwritten long ago, or was lost in a cluster recovery.
        file.inode.state.lock().expire(Instant::now());
        self.confirm(&file.inode).await?;

        read().await
    }

    /// Reads a range from the cached revision and the pending changes.
    async fn read_cached_revision(&self, file: &OpenFile, span: FileSpan) -> Result<Bytes, Errno> {
        let bytes = span.length.clamp(BLOCK_BYTES.into(), REQUEST_BYTES_MAX as u64) as u32;

        loop {
            // Take the memory from both budgets: the file's and the mount's.
            let memory = (
                file.inode.reading.acquire_many(bytes).await,
                self.context.memory.reserve_read(bytes).await,
            );
            file.check_readable().and(file.check_revision(self.context.client.history()))?;

            match self.plan_read(&file.inode, span) {
                ReadPlan::Stored(base, span) => {
                    return self.read_stored(file, base, span).await.map_err(stale_errno);
                }
                ReadPlan::Changed(mut source) => {
                    let mut bytes = BytesMut::with_capacity(span.length as usize);
                    while !source.parts.is_empty() {
                        let piece = source
                            .read(usize::MAX)
                            .await
                            .map_err(|error| stale_errno(ClientError::Source(error)))?;
                        bytes.extend_from_slice(&piece);
                    }
                    return Ok(bytes.freeze());
                }
                ReadPlan::Streamed => {
                    // Bytes in a streaming upload cannot be read, so commit them and try again.
                    drop(memory);
                    drop(
                        self.writing
                            .write_back
                            .store_early(
                                &file.inode,
                                self.writing.losses.lock_inode(&file.inode).await,
                            )
                            .await?,
                    );
                }
            }
        }
    }

    /// Clips a read to the file's size, and decides where its bytes come from.
    fn plan_read(&self, inode: &Inode, span: FileSpan) -> ReadPlan {
        let state = inode.state.lock();
        let span = FileSpan::from(span.offset..span.end().min(state.size()));

        match (&state.shown().parts(span)[..], state.base()) {
            // The whole range is a single unchanged part.
            ([(_, None)], Some(base)) => ReadPlan::Stored(Arc::clone(base), span),
            (parts, _) if parts.iter().any(|(_, bytes)| *bytes == Some(DirtyBytes::Streamed)) => {
                ReadPlan::Streamed
            }
            _ => ReadPlan::Changed(Box::new(self.writing.write_back.source(&state, &[span]))),
        }
    }

    /// Reads an unchanged range from the cluster, with read-ahead if reads are sequential.
    async fn read_stored(
        &self,
        file: &OpenFile,
        base: Arc<FileRevision>,
        span: FileSpan,
    ) -> Result<Bytes, ClientError> {
        let mut read_ahead = file.read_ahead.lock().await;
        let sequential_bytes =
            if read_ahead.position == span.offset { read_ahead.sequential_bytes } else { 0 };

        // Reuse the running prefetch if this read is sequential, and the prefetch covers it in the
        // same revision. Replace it if its requests no longer suit its share of the memory.
        let read_bytes = self.context.memory.read_ahead_bytes();
        let can_continue = |prefetch: &Prefetch| {
            sequential_bytes > 0
                && prefetch.reader.file().revision() == base.info.revision()
                && prefetch.reader.remaining() >= span.length
                && (read_bytes..=2 * read_bytes).contains(&prefetch.read_bytes)
        };
        let running_prefetch = read_ahead.prefetch.take().filter(can_continue);
        read_ahead.position = span.end();
        read_ahead.sequential_bytes = sequential_bytes + span.length;

        let cache = self.context.cache_for(&file.inode.state.lock());
        let request = DownloadRequest { cache, ..DownloadRequest::default() };
        if !read_ahead.unreadable.contains(&span.offset)
            && let Some(mut prefetch) = running_prefetch
                .or_else(|| self.start_reading_ahead(&base, span, sequential_bytes, &request))
        {
            match read_exact(&mut prefetch.reader, span.length).await {
                // The fault may be in another block of the chunk, so read only `span` below.
                Err(ClientError::ChunkUnreadable { .. }) => {
                    let chunk_bytes = u64::from(base.info.chunk_size.bytes());
                    read_ahead.unreadable = span.offset..span.end() + chunk_bytes;
                }
                result => {
                    if result.is_ok() && prefetch.reader.remaining() > 0 {
                        prefetch.used_at = Instant::now();
                        read_ahead.prefetch = Some(prefetch);
                    }
                    return result;
                }
            }
        }

        // Unlock first, so that random reads can run concurrently.
        drop(read_ahead);
        self.read_once(&file.inode, base, span, sequential_bytes, &request).await
    }

    /// Starts to download `span` and the bytes after it.
    ///
    /// `sequential_bytes` is the number of bytes that were read sequentially before `span`. Returns
    /// `None` for a small file, or if there is nothing to read ahead or no free memory.
    fn start_reading_ahead(
        &self,
        base: &Arc<FileRevision>,
        span: FileSpan,
        sequential_bytes: u64,
        request: &DownloadRequest,
    ) -> Option<Prefetch> {
        let length = sequential_bytes
            .saturating_mul(AHEAD_FACTOR)
            .min(base.info.size.saturating_sub(span.offset));
        if length <= span.length || base.info.size <= ReadCache::SMALL_BYTES_MAX {
            return None;
        }

        // Reserve one request. The reader borrows the memory for further ones.
        let pool = &self.context.memory.pool;
        let read_bytes = self.context.memory.read_ahead_bytes();
        if pool.share_bytes() < read_bytes as usize {
            return None;
        }
        let blocks_length = length.next_multiple_of(BLOCK_BYTES.into()) + u64::from(BLOCK_BYTES);
        let memory = pool.join(pool.try_reserve(blocks_length.min(read_bytes.into()) as usize)?);

        let request = DownloadRequest {
            parallel: Some(PARALLEL),
            memory: Some(memory.clone()),
            read_bytes_max: Some(read_bytes),
            if_unreadable: IfUnreadable::Fail,
            ..request.clone()
        };
        let spans = vec![FileSpan { length, ..span }];
        let reader = self.context.client.read_revision(Arc::clone(base), spans, &request);
        Some(Prefetch { reader, memory, read_bytes, used_at: Instant::now() })
    }

    /// Reads a range that follows `sequential_bytes` read bytes, and leaves no download running.
    async fn read_once(
        &self,
        inode: &Inode,
        base: Arc<FileRevision>,
        span: FileSpan,
        sequential_bytes: u64,
        request: &DownloadRequest,
    ) -> Result<Bytes, ClientError> {
        // Keep long transfers out of the block cache, which they would flush.
        let is_short = sequential_bytes + span.length <= ReadCache::SMALL_BYTES_MAX;
        let Some(cache) = request.cache.as_ref().filter(|_| is_short) else {
            let mut reader = self.context.client.read_revision(base, vec![span], request);
            return read_exact(&mut reader, span.length).await;
        };

        let is_small = base.info.size <= ReadCache::SMALL_BYTES_MAX;
        if is_small && span.offset == 0 {
            self.read_siblings_ahead(inode, &base.info).await?;
        }

        // Fetch the whole rest of a small file that is read in order.
        let end = if is_small && sequential_bytes > 0 {
            base.info.size.max(span.end())
        } else {
            span.end()
        };
        let client = &self.context.client;
        let bytes = match client.read_cached(cache, &base, (span.offset..end).into()).await {
            // The fault may be in a later block.
            Err(ClientError::ChunkUnreadable { .. }) if end > span.end() => {
                Box::pin(client.read_cached(cache, &base, span)).await?
            }
            result => result?,
        };
        Ok(bytes.slice(..span.length as usize))
    }

    /// Returns the target of a symbolic link.
    pub async fn read_link(&self, inode: &Inode) -> Result<Bytes, Errno> {
        if inode.state.lock().has_obsolete_revision() {
            self.names.refresh(inode).await?;
        }
        if let Some(target) = inode.state.lock().provisional_bytes() {
            return Ok(target.clone());
        }

        let link = inode.state.lock().file().cloned().ok_or(Errno::INVAL)?;
        let size = link.info.size;
        if size >= libc::PATH_MAX as u64 {
            return Err(Errno::NAMETOOLONG);
        }
        if link.info.commit.is_provisional() {
            return Err(Errno::STALE);
        }

        let cache = self.context.cache_for(&inode.state.lock());
        let request = DownloadRequest { cache, ..DownloadRequest::default() };
        let sequential_bytes = 0;
        self.read_once(inode, link, (0..size).into(), sequential_bytes, &request)
            .await
            .map_err(stale_errno)
    }
}

/// Reads exactly `length` bytes. They are copied only if they span several chunks.
async fn read_exact(reader: &mut FileReader, length: u64) -> Result<Bytes, ClientError> {
    let length = length as usize;
    let mut buffer = BytesMut::new();

    while buffer.len() < length {
        let piece = reader.next_up_to(length - buffer.len()).await?.ok_or(ClientError::Stopped)?;
        if piece.len() == length {
            return Ok(piece);
        }

        buffer.reserve(length - buffer.len());
        buffer.extend_from_slice(&piece);
    }

    Ok(buffer.freeze())
}
