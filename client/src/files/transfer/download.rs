//! Downloads: a [`FileReader`] delivers the bytes of one revision of a file.
//!
//! A download reads that revision even if the file is renamed, changed or merged meanwhile. A
//! background task reads several chunks at once, ahead of the caller, and checks them. The memory
//! of the task is bounded, so it waits while the caller reads nothing. For a range, the task
//! requests only the locations and the 64 KiB blocks that the range needs.
//!
//! Deliberately absent: any way for unchecked bytes to reach the caller. A salvage delivers zeros
//! in their place, and lists them.

mod cache;
mod comparison;
mod fetch;
mod locations;
mod loss;
mod prefix;
mod probe;
mod race;
mod replica;
mod replicas;
mod revision;
mod salvage;
mod segment;
mod stripe;
mod target;

pub use cache::ReadCache;
pub use loss::LostRange;
pub(crate) use prefix::verified_prefix;
pub(crate) use probe::is_readable;
pub use revision::FileRevision;
pub(crate) use revision::{list_all, list_page};
pub use segment::SpanKind;
pub use target::IfUnreadable;

use super::memory::{MemoryBudget, MemoryPermit, TransferMemory};
use crate::files::connection::ClientContext;
use crate::files::connection::flow::Pacer;
use crate::files::error::ClientError;
use crate::files::settings::PARALLEL_DEFAULT;
use crate::files::source::Source;
use bytes::Bytes;
use cache::{BlockCache, LocationCache};
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX, CLIENT_IN_FLIGHT_BYTES, COMMIT_RANGES_MAX};
use dfs_core::types::range::{ByteRange, ChunkSpan, FileSpan};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{Extent, FileBlob, FileInfo, GroupPage};
use dfs_transport::world::OwnedTask;
use futures_util::stream::{FuturesOrdered, StreamExt};
use loss::fetch_intact_blocks;
use segment::{Segment, chunk_index, groups_of, leading, segments, skip};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use target::ReadTarget;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;

/// Number of chunks that may wait for the caller, in addition to the chunks that are being read.
const AHEAD: usize = 2;
/// Maximum number of pieces that wait for the caller. The smallest piece takes one block of memory.
const PIECES_MAX: usize = CLIENT_IN_FLIGHT_BYTES / BLOCK_BYTES as usize;
/// Memory for the chunk locations of a download without a [`ReadCache`], in bytes.
const LOCATION_BYTES_MAX: usize = 1024 * 1024;
/// Number of blocks that a download keeps, so that small extents in one block share a read.
const SHARED_BLOCKS_MAX: usize = 4;

/// The options of a download.
#[derive(Clone, Debug, Default)]
pub struct DownloadRequest {
    /// Number of chunks to read at the same time.
    ///
    /// The default is [`Client::parallel_chunks`](crate::Client::parallel_chunks), and the maximum
    /// is [`PARALLEL_MAX`](crate::files::settings::PARALLEL_MAX). Large chunks lower the number, so
    /// that they use at most 64 MiB of memory.
    pub parallel: Option<usize>,
    /// The range of bytes to read. `None` reads the whole file.
    pub range: Option<ByteRange>,
    /// A memory limit that this download shares with others.
    ///
    /// Chunks that wait for a slow caller still count against it.
    pub memory: Option<TransferMemory>,
    /// Maximum size of one read from a storage node in bytes, rounded up to whole blocks.
    ///
    /// The default is a whole chunk. Set it if `memory` is smaller than that.
    pub read_bytes_max: Option<u32>,
    /// If true, the first block is read separately, which costs one more request.
    ///
    /// The first bytes then arrive without waiting for a whole chunk.
    pub starts_early: bool,
    /// A cache whose chunk locations the download shares. Its blocks are not used.
    pub cache: Option<Arc<ReadCache>>,
    /// What to do about bytes that no replica delivers.
    pub if_unreadable: IfUnreadable,
}

impl DownloadRequest {
    /// Returns the size of the largest read that the request and the bandwidth limit allow.
    fn read_bytes(&self, client: &ClientContext) -> u32 {
        let limit = client.receiving.pacer.as_ref().map_or(CHUNK_BYTES_MAX, Pacer::read_bytes);
        self.read_bytes_max
            .map_or(limit, |bytes| bytes.clamp(1, limit).next_multiple_of(BLOCK_BYTES))
    }

    /// Resolves the requested range against the file's size.
    pub(crate) fn span(&self, file: &FileInfo) -> Result<FileSpan, ClientError> {
        match self.range {
            Some(range) => Ok(range.resolve(file.size)?),
            None => Ok(FileSpan { offset: 0, length: file.size }),
        }
    }
}

/// Limits how far a download reads ahead of its caller.
struct ReadAhead<'b> {
    /// Maximum number of concurrent reads.
    parallel: usize,
    budget: &'b MemoryBudget,
    /// Maximum size of one read, in bytes. A whole number of blocks.
    read_bytes: u32,
    /// True if the first block must be delivered before any other read begins.
    starts_early: bool,
    /// True if the locations outlive the download, so that those beyond its range are useful too.
    locates_whole_blobs: bool,
    if_unreadable: &'b IfUnreadable,
}

/// The next part of a download.
#[derive(Debug)]
struct Piece {
    content: PieceContent,
    memory: MemoryPermit,
    /// The bytes that a salvage replaced with zeros. Offsets count from the start of the piece.
    lost: Vec<LostRange>,
}

#[derive(Debug)]
enum PieceContent {
    /// Checked bytes of a chunk.
    Data(Bytes),
    /// This many zeros.
    Hole(u64),
}

impl PieceContent {
    fn length(&self) -> u64 {
        match self {
            PieceContent::Data(bytes) => bytes.len() as u64,
            PieceContent::Hole(length) => *length,
        }
    }

    /// Removes and returns the first bytes, at most `max`.
    fn take(&mut self, max: usize) -> Bytes {
        static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
        match self {
            PieceContent::Data(bytes) if max < bytes.len() => bytes.split_to(max),
            PieceContent::Data(bytes) => std::mem::take(bytes),
            PieceContent::Hole(length) => {
                let count = (*length).min(max.min(ZEROS.len()) as u64);
                *length -= count;
                Bytes::from_static(&ZEROS[..count as usize])
            }
        }
    }
}

/// Delivers the bytes of a file, or of a range of a file, in order. Every byte has been checked.
///
/// Call [`next`](FileReader::next) to get one piece at a time, or use the reader as an
/// [`AsyncRead`]. The reader reads ahead within bounded memory, waits for a slow caller, and stops
/// when it is dropped.
#[derive(Debug)]
pub struct FileReader {
    file: Arc<FileRevision>,
    remaining: u64,
    /// The offset in the file at which the download ends.
    end: u64,
    lost: Vec<LostRange>,
    pieces: mpsc::Receiver<Result<Piece, ClientError>>,
    /// The remaining bytes of a piece that the caller has read only in part.
    rest: PieceContent,
    /// Memory reservation of the piece that the caller is using. The next call frees the memory.
    memory: Option<MemoryPermit>,
    _task: OwnedTask<()>,
}

impl FileReader {
    /// Starts to read ranges of a file in a background task.
    pub(crate) fn new(
        client: Arc<ClientContext>,
        file: Arc<FileRevision>,
        locations: GroupPage,
        spans: Vec<FileSpan>,
        request: &DownloadRequest,
    ) -> FileReader {
        // Size the channel for every piece that the memory budget allows. A read then never waits
        // for the caller, which would make its storage node look slow.
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        let scope = client.world.scope.clone();
        let revision = file.clone();
        let request = request.clone();
        let remaining = spans.iter().map(|span| span.length).sum();
        let end = spans.last().map_or(0, |span| span.end());

        let task = scope.spawn_request(async move {
            let mut delivery = Delivery { pieces: sender, bytes: 0 };
            if let Err(error) =
                read_revision(&client, &revision, locations, &spans, &request, &mut delivery).await
            {
                delivery.send(Err(error)).await;
            }
        });

        FileReader {
            file,
            remaining,
            end,
            lost: Vec::new(),
            pieces,
            rest: PieceContent::Hole(0),
            memory: None,
            _task: task.owned(),
        }
    }

    /// Returns the metadata of the file that is being read.
    #[must_use]
    pub fn file(&self) -> &FileInfo {
        &self.file.info
    }

    /// Returns the number of bytes that have not been delivered to the caller yet.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Returns the ranges that [a salvage](IfUnreadable::Salvage) has replaced with zeros so far.
    ///
    /// A range is listed before its first byte is delivered. The offsets are those in the file,
    /// provided that the download has only one range.
    #[must_use]
    pub fn lost_ranges(&self) -> &[LostRange] {
        &self.lost
    }

    /// Waits for the next bytes of the file. Returns `None` at the end of the requested range.
    ///
    /// # Errors
    /// No replica of a chunk can be read, or the revision was purged or has expired. All bytes that
    /// were delivered before are correct.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        self.next_up_to(usize::MAX).await
    }

    /// Waits for the next bytes of the file, at most `max`. Returns `None` at the end.
    pub async fn next_up_to(&mut self, max: usize) -> Result<Option<Bytes>, ClientError> {
        poll_fn(|cx| self.poll_piece(cx, max)).await
    }

    /// Skips the hole at the current position, and returns the number of skipped zeros.
    ///
    /// Returns zero if data comes next, and at the end. Another hole may follow the skipped one.
    ///
    /// # Errors
    /// No replica of a chunk can be read, or the revision was purged or has expired.
    pub async fn skip_hole(&mut self) -> Result<u64, ClientError> {
        poll_fn(|cx| self.poll_rest(cx)).await?;
        let zeros = if let PieceContent::Hole(length) = &mut self.rest {
            std::mem::take(length)
        } else {
            0
        };
        self.remaining -= zeros;
        Ok(zeros)
    }

    /// Reads all remaining bytes into memory.
    ///
    /// # Errors
    /// No replica of a chunk can be read, or the revision was purged or has expired.
    pub async fn read_all(mut self) -> Result<Vec<u8>, ClientError> {
        let mut content =
            Vec::with_capacity(self.remaining.min(CLIENT_IN_FLIGHT_BYTES as u64) as usize);
        while let Some(bytes) = self.next().await? {
            content.extend_from_slice(&bytes);
        }
        Ok(content)
    }

    /// Takes up to `max` of the next bytes. Returns `None` at the end of the download.
    fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
        max: usize,
    ) -> Poll<Result<Option<Bytes>, ClientError>> {
        ready!(self.poll_rest(cx))?;
        if self.remaining == 0 {
            return Poll::Ready(Ok(None));
        }

        let piece = self.rest.take(max);
        self.remaining -= piece.len() as u64;
        Poll::Ready(Ok(Some(piece)))
    }

    /// Refills `rest`, the unread part of the current piece, if it is empty and more bytes remain.
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        if self.rest.length() == 0 {
            // Free the finished piece's memory first: the download may need it for the next piece.
            self.memory = None;
            if self.remaining > 0 {
                let Piece { content, memory, lost } =
                    ready!(self.pieces.poll_recv(cx)).unwrap_or(Err(ClientError::Stopped))?;
                for mut range in lost {
                    range.span.offset += self.end.saturating_sub(self.remaining);
                    range.append_to(&mut self.lost);
                }
                self.rest = content;
                self.memory = Some(memory);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for FileReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(piece) =
            ready!(self.poll_piece(cx, buffer.remaining())).map_err(io::Error::other)?
        {
            buffer.put_slice(&piece);
        }
        Poll::Ready(Ok(()))
    }
}

/// A failed read returns an I/O error that wraps a [`ClientError`].
impl Source for FileReader {
    fn size(&self) -> Option<u64> {
        Some(self.remaining)
    }

    async fn read(&mut self, max: usize) -> io::Result<Bytes> {
        Ok(self.next_up_to(max).await.map_err(io::Error::other)?.unwrap_or_default())
    }
}

/// Passes checked bytes to a [`FileReader`].
struct Delivery {
    pieces: mpsc::Sender<Result<Piece, ClientError>>,
    /// Number of bytes that were passed so far.
    bytes: u64,
}

impl Delivery {
    async fn send(&mut self, piece: Result<Piece, ClientError>) {
        self.bytes += piece.as_ref().map_or(0, |piece| piece.content.length());
        // Sending fails only if the reader was dropped.
        let _ = self.pieces.send(piece).await;
    }
}

/// Reads `spans` of a revision, one page of extents at a time.
///
/// If a merge replaces the file's blobs meanwhile, the rest is read from the new blobs.
async fn read_revision(
    client: &ClientContext,
    file: &FileRevision,
    locations: GroupPage,
    spans: &[FileSpan],
    request: &DownloadRequest,
    delivery: &mut Delivery,
) -> Result<(), ClientError> {
    let own_cache = LocationCache::new(LOCATION_BYTES_MAX);
    let location_cache = request.cache.as_ref().map_or(&own_cache, |cache| &cache.locations);
    // The file's lookup may have returned the chunk locations already, if the file is one blob.
    if let Some(blob) = file.info.blob {
        location_cache.add(client, FileBlob { inode: file.info.inode, blob }, locations)?;
    }

    let mut budget = None::<(ChunkSize, MemoryBudget)>;
    let mut spans = spans;
    let mut dropped_bytes = 0;

    loop {
        // Drop the delivered spans, so that the cost of a page does not depend on their number.
        while let [span, later_spans @ ..] = spans
            && dropped_bytes + span.length <= delivery.bytes
        {
            dropped_bytes += span.length;
            spans = later_spans;
        }

        // Fetch the page of extents that begins with the first undelivered byte.
        let remaining_spans: Vec<FileSpan> = skip(spans, delivery.bytes - dropped_bytes)
            .filter(|span| span.length > 0)
            .take(COMMIT_RANGES_MAX)
            .collect();
        let Some(first) = remaining_spans.first() else { return Ok(()) };
        let last = remaining_spans.last().unwrap_or(first);
        let page = file.page(client, (first.offset..first.end().max(last.end())).into()).await?;

        let sizes = page.extents.iter().map(|extent| extent.chunk_size);
        let chunk_size = sizes.max_by_key(|size| size.bytes()).unwrap_or(file.info.chunk_size);

        // For a file of at most one chunk, do not scale the number of parallel reads with the
        // round-trip time.
        let fixed_default =
            if file.info.size <= chunk_size.bytes().into() { Some(PARALLEL_DEFAULT) } else { None };
        let parallel = client.parallel_chunks(request.parallel.or(fixed_default), chunk_size);

        // Keep the budget from page to page, because earlier pieces may still wait for the caller.
        // Replace it only for larger chunks.
        budget.take_if(|(size, _)| size.bytes() < chunk_size.bytes());
        let (_, budget) = budget.get_or_insert_with(|| {
            (
                chunk_size,
                MemoryBudget::new(chunk_size, parallel + AHEAD).within(request.memory.as_ref()),
            )
        });

        let read_ahead = ReadAhead {
            read_bytes: request.read_bytes(client),
            parallel,
            budget,
            starts_early: request.starts_early && delivery.bytes == 0,
            locates_whole_blobs: request.cache.is_some(),
            if_unreadable: &request.if_unreadable,
        };
        let page_spans = leading(&remaining_spans, page.end);
        let result = read_spans(
            client,
            &file.info,
            &page.extents,
            location_cache,
            &page_spans,
            read_ahead,
            delivery,
        )
        .await;
        match result {
            // A merge may have replaced a blob. List the extents again, and continue.
            Err(ClientError::NotFound { .. }) => file.renew(client, &page, first.offset).await?,
            result => result?,
        }
    }
}

/// Reads the chunks that contain `spans`, several at once, and delivers them in file order.
async fn read_spans(
    client: &ClientContext,
    info: &FileInfo,
    extents: &[Extent],
    locations: &LocationCache,
    spans: &[FileSpan],
    read_ahead: ReadAhead<'_>,
    delivery: &mut Delivery,
) -> Result<(), ClientError> {
    let ReadAhead { parallel, budget, read_bytes, mut starts_early, if_unreadable, .. } =
        read_ahead;
    let segments: Vec<Segment> = spans.iter().flat_map(|span| segments(extents, *span)).collect();

    let shared_blocks = &BlockCache::new(SHARED_BLOCKS_MAX);
    let mut reads = FuturesOrdered::new();

    for segment in segments {
        let (blob, blob_size, chunk_size, span) = match segment {
            Segment::Uploaded { blob, blob_size, chunk_size, span } => {
                (blob, blob_size, chunk_size, span)
            }
            Segment::Hole(length) => {
                // Deliver the earlier reads first, to keep the file order.
                while !reads.is_empty() {
                    deliver_next(&mut reads, delivery).await?;
                }
                let memory = budget.take(BLOCK_BYTES as usize).await?;
                let content = PieceContent::Hole(length);
                delivery.send(Ok(Piece { content, memory, lost: Vec::new() })).await;
                continue;
            }
        };

        // Find the groups now, so that a file with too many chunks fails before the first read.
        let located_span =
            if read_ahead.locates_whole_blobs { (0..blob_size).into() } else { span };
        let groups = groups_of(located_span, chunk_size)?;

        for part in plan_reads(span, chunk_size, read_bytes, starts_early) {
            let index = chunk_index(part.index)?;
            let chunk_length = chunk_size.chunk_length(blob_size, part.index);
            let target = ReadTarget { inode: info.inode, blob, index, chunk_length, part };

            // Reserve memory in file order. Otherwise a chunk could wait forever for memory that a
            // later chunk holds.
            let bytes = target.blocks().length as usize;
            let memory = loop {
                if let Some(memory) = budget.try_take(bytes)
                    && reads.len() < parallel
                {
                    break memory;
                }
                if reads.is_empty() {
                    break budget.take(bytes).await?;
                }
                deliver_next(&mut reads, delivery).await?;
            };

            let groups = groups.clone();
            let is_part_of_block = bytes <= BLOCK_BYTES as usize && target.blocks() != part;

            // Without the box, the queue would allocate and copy the large future several times.
            reads.push_back(Box::pin(async move {
                let fetch = |target| locations.fetch(client, target, groups, budget, if_unreadable);
                let result = if is_part_of_block {
                    shared_blocks.read(client.history(), target, fetch).await
                } else {
                    fetch(target).await
                };

                let (bytes, lost) = match (result, if_unreadable) {
                    (Err(ClientError::ChunkUnreadable { .. }), IfUnreadable::Salvage(_)) => {
                        Box::pin(fetch_intact_blocks(client, target, budget, if_unreadable)).await?
                    }
                    (result, _) => (result?, Vec::new()),
                };
                Ok(Piece { content: PieceContent::Data(bytes), memory, lost })
            }));

            // Let the caller take the first block before the other reads begin.
            if starts_early {
                starts_early = false;
                deliver_next(&mut reads, delivery).await?;
                tokio::task::yield_now().await;
            }
        }
    }

    while !reads.is_empty() {
        deliver_next(&mut reads, delivery).await?;
    }
    Ok(())
}

/// Splits a span of a blob into reads of at most `read_bytes`, each within one chunk.
///
/// With `starts_early`, the first read ends at the first block boundary.
fn plan_reads(
    span: FileSpan,
    chunk_size: ChunkSize,
    read_bytes: u32,
    starts_early: bool,
) -> impl Iterator<Item = ChunkSpan> {
    let block_bytes = u64::from(BLOCK_BYTES);
    let head_length =
        if starts_early { span.length.min(block_bytes - span.offset % block_bytes) } else { 0 };
    let head = FileSpan { length: head_length, ..span };
    let tail = FileSpan { offset: span.offset + head_length, length: span.length - head_length };

    [head, tail]
        .into_iter()
        .filter(|span| span.length > 0)
        .flat_map(move |span| span.parts(chunk_size))
        .flat_map(move |part| split(part, read_bytes))
}

/// Splits a part of a chunk at each multiple of `bytes`.
fn split(part: ChunkSpan, bytes: u32) -> impl Iterator<Item = ChunkSpan> {
    let end = part.offset + part.length;
    (part.offset / bytes..end.div_ceil(bytes)).map(move |number| {
        let offset = part.offset.max(number * bytes);
        ChunkSpan { offset, length: end.min((number + 1) * bytes) - offset, ..part }
    })
}

/// Waits for the next read in file order, and delivers its bytes.
async fn deliver_next(
    reads: &mut FuturesOrdered<impl Future<Output = Result<Piece, ClientError>>>,
    delivery: &mut Delivery,
) -> Result<(), ClientError> {
    if let Some(read) = reads.next().await {
        delivery.send(Ok(read?)).await;
    }
    Ok(())
}
