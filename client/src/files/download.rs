//! Downloads: a [`FileReader`] delivers the bytes of one revision of a file.
//!
//! A download reads that revision even if the file is renamed, changed or merged meanwhile. A background task reads
//! several chunks at once, ahead of the caller, and checks them. The memory of the task is bounded, so it waits while
//! the caller reads nothing. For a range, the task requests only the locations and the 64 KiB blocks that the range
//! needs.
//!
//! Deliberately absent: any way for unchecked bytes to reach the caller.

mod comparison;
mod fetch;
mod locations;
mod prefix;
mod race;
mod recent_blocks;
mod replica;
mod replicas;
mod revision;
mod segment;
mod stripe;

pub(crate) use prefix::verified_prefix;
pub use revision::FileRevision;
pub(crate) use revision::{list_all, list_page};
pub use segment::SpanKind;

use crate::files::context::ClientContext;
use crate::files::error::ClientError;
use crate::files::flow::Pacer;
use crate::files::memory::{MemoryBudget, MemoryPermit, TransferMemory};
use crate::files::settings::PARALLEL_DEFAULT;
use crate::files::source::Source;
use bytes::Bytes;
use dfs_core::id::{BlobNumber, ChunkIndex, GroupIndex, InodeId};
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX, CHUNKS_PER_GROUP, CLIENT_IN_FLIGHT_BYTES, LOCATE_PAGE_MAX};
use dfs_core::range::{ByteRange, ChunkSpan, FileSpan};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{Extent, FileInfo, GroupPage};
use dfs_transport::world::OwnedTask;
use fetch::{ReadTarget, fetch_part};
use futures_util::stream::{FuturesOrdered, StreamExt};
use locations::Locations;
use recent_blocks::RecentBlocks;
use segment::{Segment, leading, segments, skip};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{OnceCell, mpsc};

/// Number of chunks that may wait for the caller, in addition to the chunks that are being read.
const AHEAD: usize = 2;
/// Maximum number of pieces that wait for the caller. The smallest piece takes one block of memory.
const PIECES_MAX: usize = CLIENT_IN_FLIGHT_BYTES / BLOCK_BYTES as usize;
/// Number of groups whose locations are kept, because the extents of an edited file use the same ones again and again.
const LOCATED_MAX: u32 = 1024;
/// Number of chunks whose locations the metadata leader sends in one page.
const CHUNKS_PER_PAGE: u32 = LOCATE_PAGE_MAX as u32 * CHUNKS_PER_GROUP;

/// The options of a download.
#[derive(Clone, Debug, Default)]
pub struct DownloadRequest {
    /// Number of chunks to read at the same time, at most [`PARALLEL_MAX`](crate::files::settings::PARALLEL_MAX). If the chunks
    /// are large, fewer are read, so that they use at most 64 MiB of memory. The default is
    /// [`Client::parallel_chunks`](crate::Client::parallel_chunks).
    pub parallel: Option<usize>,
    /// The range of bytes to read. `None` reads the whole file.
    pub range: Option<ByteRange>,
    /// A memory limit that this download shares with others. Chunks that wait for a slow caller keep their share.
    pub memory: Option<TransferMemory>,
    /// If true, the first block is read alone, so that the first bytes arrive without waiting for whole chunks. This costs one more
    /// request.
    pub starts_early: bool,
}

impl DownloadRequest {
    /// Returns the requested bytes of a file.
    pub(crate) fn span(&self, file: &FileInfo) -> Result<FileSpan, ClientError> {
        Ok(self.range.map_or(Ok(FileSpan { offset: 0, length: file.size }), |range| range.resolve(file.size))?)
    }
}

/// The locations of consecutive chunks of a blob. The first read of one of these chunks requests the locations.
#[derive(Clone)]
struct LocationPage {
    number: u32,
    blob: BlobNumber,
    /// The first group of chunks to locate. A group is up to 16 consecutive chunks.
    first: GroupIndex,
    cell: Arc<OnceCell<Locations>>,
}

/// The next part of a download with its memory reservation, or the error that ended the download.
type Piece = Result<(PieceContent, MemoryPermit), ClientError>;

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
                let taken = (*length).min(max.min(ZEROS.len()) as u64);
                *length -= taken;
                Bytes::from_static(&ZEROS[..taken as usize])
            }
        }
    }
}

/// Delivers the bytes of a file, or of a range of a file, in order. Every byte has been checked.
///
/// Call [`next`](FileReader::next) to get one piece at a time, or use the reader as an [`AsyncRead`]. The reader reads
/// ahead within bounded memory, waits for a slow caller, and stops when it is dropped.
#[derive(Debug)]
pub struct FileReader {
    file: Arc<FileRevision>,
    remaining: u64,
    pieces: mpsc::Receiver<Piece>,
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
        known: GroupPage,
        spans: Vec<FileSpan>,
        request: &DownloadRequest,
    ) -> FileReader {
        // The channel has room for every piece that has memory. So no read waits for the caller, which would make its
        // storage node look slow.
        let (sender, pieces) = mpsc::channel(PIECES_MAX);
        let (scope, info, request) = (client.world.scope.clone(), file.clone(), request.clone());
        let remaining = spans.iter().map(|span| span.length).sum();
        let task = scope.spawn_request(async move {
            let mut delivery = Delivery { pieces: sender, bytes: 0 };
            if let Err(error) = read_revision(&client, &info, known, &spans, &request, &mut delivery).await {
                delivery.send(Err(error)).await;
            }
        });
        FileReader { file, remaining, pieces, rest: PieceContent::Hole(0), memory: None, _task: task.owned() }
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

    /// Waits for the next bytes of the file. Returns `None` at the end of the requested range.
    ///
    /// # Errors
    /// No replica of a chunk can be read, or the revision was purged or has expired. All bytes that were delivered before are
    /// correct.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        self.next_up_to(usize::MAX).await
    }

    /// Like [`FileReader::next`], but returns at most `max` bytes.
    pub async fn next_up_to(&mut self, max: usize) -> Result<Option<Bytes>, ClientError> {
        poll_fn(|cx| self.poll_piece(cx, max)).await
    }

    /// Skips the hole that the next bytes belong to, and returns the number of skipped zeros. Returns zero before data and at the
    /// end. Another hole may follow.
    ///
    /// # Errors
    /// The same as for [`FileReader::next`].
    pub async fn skip_hole(&mut self) -> Result<u64, ClientError> {
        poll_fn(|cx| self.poll_rest(cx)).await?;
        let skipped = if let PieceContent::Hole(length) = &mut self.rest { std::mem::take(length) } else { 0 };
        self.remaining -= skipped;
        Ok(skipped)
    }

    /// Reads all remaining bytes into memory.
    ///
    /// # Errors
    /// The same as for [`FileReader::next`].
    pub async fn read_all(mut self) -> Result<Vec<u8>, ClientError> {
        let mut content = Vec::with_capacity(self.remaining.min(CLIENT_IN_FLIGHT_BYTES as u64) as usize);
        while let Some(bytes) = self.next().await? {
            content.extend_from_slice(&bytes);
        }
        Ok(content)
    }

    fn poll_piece(&mut self, cx: &mut Context<'_>, max: usize) -> Poll<Result<Option<Bytes>, ClientError>> {
        ready!(self.poll_rest(cx))?;
        if self.remaining == 0 {
            return Poll::Ready(Ok(None));
        }
        let piece = self.rest.take(max);
        self.remaining -= piece.len() as u64;
        Poll::Ready(Ok(Some(piece)))
    }

    /// Receives the next piece if the last one is used up, unless the download has ended.
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        if self.rest.length() == 0 {
            self.memory = None;
            if self.remaining > 0 {
                let (content, memory) = ready!(self.pieces.poll_recv(cx)).unwrap_or(Err(ClientError::Stopped))?;
                (self.rest, self.memory) = (content, Some(memory));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for FileReader {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(piece) = ready!(self.poll_piece(cx, buffer.remaining())).map_err(io::Error::other)? {
            buffer.put_slice(&piece);
        }
        Poll::Ready(Ok(()))
    }
}

/// The error of a read wraps a [`ClientError`].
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
    pieces: mpsc::Sender<Piece>,
    /// Number of bytes that were passed so far.
    bytes: u64,
}

impl Delivery {
    async fn send(&mut self, piece: Piece) {
        self.bytes += piece.as_ref().map_or(0, |(content, _)| content.length());
        // Sending fails only if the reader was dropped.
        let _ = self.pieces.send(piece).await;
    }
}

/// Reads the ranges `spans` of a revision. If a merge has replaced its blobs, the rest is read from the new ones.
async fn read_revision(
    client: &ClientContext,
    file: &FileRevision,
    known: GroupPage,
    spans: &[FileSpan],
    request: &DownloadRequest,
    pieces: &mut Delivery,
) -> Result<(), ClientError> {
    let mut known =
        file.info.blob.map(|blob| Locations::of_only_group(file.info.inode, blob, known)).transpose()?.flatten();
    // The pages share the budget, because pieces of earlier ones may still wait for the caller.
    let mut budget = None::<(ChunkSize, MemoryBudget)>;
    loop {
        let rest: Vec<FileSpan> = skip(spans, pieces.bytes).filter(|span| span.length > 0).collect();
        let (Some(first), Some(last)) = (rest.first(), rest.last()) else { return Ok(()) };
        let page = file.page(client, (first.offset..first.end().max(last.end())).into()).await?;
        let sizes = page.extents.iter().map(|extent| extent.chunk_size);
        let chunk_size = sizes.max_by_key(|size| size.bytes()).unwrap_or(file.info.chunk_size);
        budget.take_if(|(size, _)| size.bytes() < chunk_size.bytes());
        // A file of at most one chunk uses the fixed default, because the round-trip time does not matter for it.
        let usual = (file.info.size <= chunk_size.bytes().into()).then_some(PARALLEL_DEFAULT);
        let parallel = client.parallel_chunks(request.parallel.or(usual), chunk_size);
        let (_, budget) = budget.get_or_insert_with(|| {
            (chunk_size, MemoryBudget::new(chunk_size, parallel + AHEAD).within(request.memory.as_ref()))
        });
        let listed = leading(&rest, page.end);
        match read_spans(
            client,
            (&file.info, &page.extents),
            known.take(),
            &listed,
            (request, parallel, budget),
            pieces,
        )
        .await
        {
            Err(ClientError::NotFound { .. }) => file.renew(client, &page, first.offset).await?,
            read => read?,
        }
    }
}

/// Reads the chunks that contain the ranges `spans`, several at once, and sends them to `pieces` in order.
async fn read_spans(
    client: &ClientContext,
    (info, extents): (&FileInfo, &[Extent]),
    mut known: Option<Locations>,
    spans: &[FileSpan],
    (request, parallel, budget): (&DownloadRequest, usize, &MemoryBudget),
    pieces: &mut Delivery,
) -> Result<(), ClientError> {
    let mut is_early = request.starts_early && pieces.bytes == 0;
    let read_bytes = client.receiving.pacer.as_ref().map_or(CHUNK_BYTES_MAX, Pacer::read_bytes);
    let mut reads = FuturesOrdered::new();
    let (mut located, mut located_groups, mut recent) = (BTreeMap::new(), 0, RecentBlocks::default());
    let segments: Vec<Segment> = spans.iter().flat_map(|span| segments(extents, *span)).collect();
    for segment in segments {
        let (blob, blob_size, chunk_size, span) = match segment {
            Segment::Uploaded { blob, blob_size, chunk_size, span } => (blob, blob_size, chunk_size, span),
            Segment::Hole(length) => {
                while !reads.is_empty() {
                    hand_on(&mut reads, pieces).await?;
                }
                pieces.send(Ok((PieceContent::Hole(length), budget.take(BLOCK_BYTES as usize).await?))).await;
                continue;
            }
        };
        // Fails before the first read if the file has too many chunks.
        let last = chunk_index(span.end().saturating_sub(1) / u64::from(chunk_size.bytes()))?.group();
        let mut page = LocationPage { number: u32::MAX, blob, first: GroupIndex(0), cell: Arc::default() };
        let block = u64::from(BLOCK_BYTES);
        let early = if is_early { span.length.min(block - span.offset % block) } else { 0 };
        let halves =
            [FileSpan { length: early, ..span }, FileSpan { offset: span.offset + early, length: span.length - early }];
        let parts = halves.into_iter().filter(|half| half.length > 0).flat_map(|half| half.parts(chunk_size));
        for part in parts.flat_map(|part| split(part, read_bytes)) {
            let index = chunk_index(part.index)?;
            let chunk_length = chunk_size.chunk_length(blob_size, part.index);
            let target = ReadTarget { inode: info.inode, blob, index, chunk_length, part };
            // Chunks get memory in file order. Otherwise a chunk could wait forever for memory that a later chunk holds.
            let bytes = target.blocks().length as usize;
            let memory = loop {
                let free = budget.try_take(bytes).filter(|_| reads.len() < parallel);
                match free {
                    Some(memory) => break memory,
                    None if reads.is_empty() => break budget.take(bytes).await?,
                    None => hand_on(&mut reads, pieces).await?,
                }
            };
            let number = index.0 / CHUNKS_PER_PAGE;
            if page.number != number {
                if located_groups >= LOCATED_MAX {
                    (located, located_groups) = (BTreeMap::new(), 0);
                }
                let cell = located.entry((blob, index.group(), last)).or_insert_with(|| {
                    located_groups += (last.0 - index.group().0 + 1).min(LOCATE_PAGE_MAX as u32);
                    Arc::new(OnceCell::new_with(known.take()))
                });
                let cell = Arc::clone(cell);
                page = LocationPage { number, blob, first: index.group(), cell };
            }
            let (page, shared) = (page.clone(), recent.share(&target));
            // Without the box, the queue would allocate and copy the large future several times.
            reads.push_back(Box::pin(async move {
                let locate = || Box::pin(locate_page(client, info.inode, &page, last));
                let locations = page.cell.get_or_try_init(locate).await?;
                let fetch = |target| fetch_part(client, target, locations, budget);
                Ok((PieceContent::Data(recent_blocks::read(target, shared, fetch).await?), memory))
            }));
            if std::mem::take(&mut is_early) {
                hand_on(&mut reads, pieces).await?;
                // The caller gets these bytes before the other reads begin.
                tokio::task::yield_now().await;
            }
        }
    }
    while !reads.is_empty() {
        hand_on(&mut reads, pieces).await?;
    }
    Ok(())
}

/// Splits a part of a chunk at each multiple of `bytes`.
fn split(part: ChunkSpan, bytes: u32) -> impl Iterator<Item = ChunkSpan> {
    let end = part.offset + part.length;
    (part.offset / bytes..end.div_ceil(bytes)).map(move |number| {
        let offset = part.offset.max(number * bytes);
        ChunkSpan { offset, length: end.min((number + 1) * bytes) - offset, ..part }
    })
}

fn chunk_index(index: u64) -> Result<ChunkIndex, ClientError> {
    u32::try_from(index).map(ChunkIndex).map_err(|_| ClientError::TooManyChunks)
}

/// Waits until the next chunk in file order has been read, and sends it to `pieces`.
async fn hand_on(
    reads: &mut FuturesOrdered<impl Future<Output = Piece>>,
    pieces: &mut Delivery,
) -> Result<(), ClientError> {
    if let Some(read) = reads.next().await {
        pieces.send(Ok(read?)).await;
    }
    Ok(())
}

/// Asks the metadata leader which storage nodes hold the chunks that `page` covers, but not beyond the group `last`. A
/// group is up to 16 consecutive chunks.
async fn locate_page(
    client: &ClientContext,
    inode: InodeId,
    page: &LocationPage,
    last: GroupIndex,
) -> Result<Locations, ClientError> {
    let page_groups = CHUNKS_PER_PAGE / CHUNKS_PER_GROUP;
    let end = (page.number + 1).saturating_mul(page_groups).min(last.0 + 1);
    Locations::of(client, (inode, page.blob), page.first, end - page.first.0).await
}
