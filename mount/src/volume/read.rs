//! Reads files, and reads ahead for programs that read in order.

use super::{OpenFile, Volume};
use crate::dirty::DirtyBytes;
use crate::error::stale_errno;
use crate::inode::Inode;
use crate::limit::{CACHE_TIME, PARALLEL_IN_ORDER, READ_AHEAD_BYTES_MAX, REQUEST_BYTES_MAX, chunks_in_memory};
use crate::part_source::PartSource;
use bytes::{Bytes, BytesMut};
use dfs_client::{ClientError, DownloadRequest, FileReader, FileRevision, Source};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::range::FileSpan;
use rustix::io::Errno;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// A handle reads ahead this many times as far as it has read in order.
const AHEAD_FACTOR: u64 = 16;

/// How a handle was read until now.
#[derive(Default)]
pub struct ReadAhead {
    /// The offset after the last read.
    position: u64,
    /// The number of bytes before `position` that were read in order.
    run: u64,
    /// Continues at `position`. With its memory, and the time of its last use.
    reader: Option<(FileReader, OwnedSemaphorePermit, Instant)>,
}

/// Where a read gets its bytes.
enum ReadPlan {
    Stored(Arc<FileRevision>, FileSpan),
    Changed(Box<PartSource>),
    /// The running upload has to end first.
    Streamed,
}

impl OpenFile {
    /// Fails if the file is gone. A program must not get old bytes instead of those that it has written, either.
    pub(super) fn check_readable(&self) -> Result<(), Errno> {
        if self.inode.state.lock().links().is_gone() {
            return Err(Errno::STALE);
        }
        if self.is_writer { self.check() } else { Ok(()) }
    }

    pub(super) fn stop_idle_reader(&self) {
        if let Ok(mut ahead) = self.read_ahead.try_lock() {
            ahead.reader.take_if(|(.., used)| used.elapsed() > 2 * CACHE_TIME);
            if ahead.reader.is_none() {
                ahead.run = ahead.run.min(REQUEST_BYTES_MAX as u64 / 4);
            }
        }
    }
}

impl Volume {
    /// Returns the bytes of a range. There are fewer only at the end of the file.
    pub async fn read(self: &Arc<Self>, file: &OpenFile, span: FileSpan) -> Result<Bytes, Errno> {
        let is_expired = {
            let mut state = file.inode.state.lock();
            state.handle_read();
            state.is_expired()
        };
        // The kernel fills the pages of a mapping without asking for attributes.
        if is_expired {
            self.update_attributes(&file.inode).await?;
        }
        self.with_current_revision(file, || self.read_known(file, span)).await
    }

    /// Fails with `EIO` if a recovery of the cluster has lost bytes that the file had while this handle was open.
    pub fn check_revision(&self, file: &OpenFile) -> Result<(), Errno> {
        let is_lost = file.history != self.client.history() && file.inode.state.lock().has_gone_back();
        if file.has_lost_revision.fetch_or(is_lost, Ordering::Relaxed) || is_lost { Err(Errno::IO) } else { Ok(()) }
    }

    /// Runs `read`, and once more with the current revision of the file if the known one is gone.
    pub(super) async fn with_current_revision<T, F: Future<Output = Result<T, Errno>>>(
        self: &Arc<Self>,
        file: &OpenFile,
        read: impl Fn() -> F,
    ) -> Result<T, Errno> {
        match read().await {
            Err(Errno::STALE) => {}
            outcome => return outcome,
        }
        // The known revision was displaced long ago, or a recovery of the cluster has lost it.
        file.inode.state.lock().expire(Instant::now());
        self.confirm(&file.inode).await?;
        file.inode.state.lock().forget_extents();
        read().await
    }

    async fn read_known(self: &Arc<Self>, file: &OpenFile, span: FileSpan) -> Result<Bytes, Errno> {
        let bytes = span.length.clamp(BLOCK_BYTES.into(), REQUEST_BYTES_MAX as u64) as u32;
        loop {
            let memory = (file.inode.reading.acquire_many(bytes).await, self.memory.reserve_read(bytes).await);
            file.check_readable().and(self.check_revision(file))?;
            match self.plan_read(&file.inode, span) {
                ReadPlan::Stored(base, span) => return self.read_stored(file, base, span).await.map_err(stale_errno),
                ReadPlan::Changed(mut source) => {
                    let mut bytes = BytesMut::with_capacity(span.length as usize);
                    while !source.parts.is_empty() {
                        bytes.extend_from_slice(
                            &source.read(usize::MAX).await.map_err(|error| stale_errno(ClientError::Source(error)))?,
                        );
                    }
                    return Ok(bytes.freeze());
                }
                ReadPlan::Streamed => {
                    drop(memory);
                    drop(self.store_early(&file.inode, self.lock_inode(&file.inode).await).await?);
                }
            }
        }
    }

    fn plan_read(&self, inode: &Inode, span: FileSpan) -> ReadPlan {
        let state = inode.state.lock();
        let span = FileSpan::from(span.offset..span.end().min(state.size()));
        match (&state.pending().dirty().parts(span)[..], state.base()) {
            ([(_, None)], Some(base)) => ReadPlan::Stored(Arc::clone(base), span),
            (parts, _) if parts.iter().any(|(_, bytes)| *bytes == Some(DirtyBytes::Streamed)) => ReadPlan::Streamed,
            _ => ReadPlan::Changed(Box::new(self.buffer.source(&self.client, &state, &[span]))),
        }
    }

    async fn read_stored(
        &self,
        file: &OpenFile,
        base: Arc<FileRevision>,
        span: FileSpan,
    ) -> Result<Bytes, ClientError> {
        let mut ahead = file.read_ahead.lock().await;
        let run = if ahead.position == span.offset { ahead.run } else { 0 };
        let fits = |reader: &FileReader| {
            run > 0 && reader.file().revision() == base.info.revision() && reader.remaining() >= span.length
        };
        let running =
            ahead.reader.take().filter(|(reader, ..)| fits(reader)).map(|(reader, memory, _)| (reader, memory));
        (ahead.position, ahead.run) = (span.end(), run + span.length);
        let Some((mut reader, memory)) = running.or_else(|| self.start_reading_ahead(&base, span, run)) else {
            drop(ahead);
            return take(&mut self.reader(base, span, &DownloadRequest::default()), span.length).await;
        };
        let bytes = take(&mut reader, span.length).await?;
        ahead.reader = (reader.remaining() > 0).then(|| (reader, memory, Instant::now()));
        Ok(bytes)
    }

    /// Starts to read `span` and what follows it, if the `run` bytes before it were read in order and there is memory.
    fn start_reading_ahead(
        &self,
        base: &Arc<FileRevision>,
        span: FileSpan,
        run: u64,
    ) -> Option<(FileReader, OwnedSemaphorePermit)> {
        let length = run.saturating_mul(AHEAD_FACTOR).min(base.info.size.saturating_sub(span.offset));
        if length <= span.length {
            return None;
        }
        PARALLEL_IN_ORDER.into_iter().find_map(|parallel| {
            let bytes = length.min(chunks_in_memory(parallel) as u64 * u64::from(base.info.chunk_size.bytes()));
            // Shorten the range if the chunks are so large that those in flight would exceed the memory for reading ahead.
            let length = if bytes > READ_AHEAD_BYTES_MAX as u64 { READ_AHEAD_BYTES_MAX as u64 / 2 } else { length };
            let memory = self.memory.try_reserve_read_ahead(bytes.min(length) as u32)?;
            let request = DownloadRequest { parallel: Some(parallel), ..DownloadRequest::default() };
            Some((self.reader(Arc::clone(base), FileSpan { length, ..span }, &request), memory))
        })
    }

    fn reader(&self, file: Arc<FileRevision>, span: FileSpan, request: &DownloadRequest) -> FileReader {
        let locations = self.locations.lock().get(&file.info, Instant::now());
        self.client.read_located(file, locations, vec![span], request)
    }

    pub async fn read_link(&self, inode: &Inode) -> Result<Bytes, Errno> {
        let link = inode.state.lock().file().cloned().ok_or(Errno::INVAL)?;
        let size = Some(link.info.size).filter(|size| *size < libc::PATH_MAX as u64).ok_or(Errno::NAMETOOLONG)?;
        let mut reader = self.reader(link, (0..size).into(), &DownloadRequest::default());
        take(&mut reader, size).await.map_err(stale_errno)
    }
}

/// Returns the next `length` bytes of a reader that has as many. They are copied only if they are in several chunks.
async fn take(reader: &mut FileReader, length: u64) -> Result<Bytes, ClientError> {
    let length = length as usize;
    let mut joined = BytesMut::new();
    while joined.len() < length {
        let piece = reader.next_up_to(length - joined.len()).await?.ok_or(ClientError::Stopped)?;
        if piece.len() == length {
            return Ok(piece);
        }
        joined.reserve(length - joined.len());
        joined.extend_from_slice(&piece);
    }
    Ok(joined.freeze())
}
