//! Downloads: a [`FileReader`] delivers the bytes of one revision of a file.
//!
//! A download reads that revision even if the file is renamed, changed or merged meanwhile. A
//! background task reads several chunks at once, ahead of the caller, and checks them. The memory
//! of the task is bounded, so it waits while the caller reads nothing. For a range, the task
//! requests only the locations and the bytes that the range needs. It reads an edited file in
//! [plans](plan) of about one chunk, however many extents they have.
//!
//! Deliberately absent: any way for unchecked bytes to reach the caller. A salvage delivers zeros
//! in their place, and lists them.

mod batch;
mod cache;
mod comparison;
mod fetch;
mod locations;
mod locator;
mod loss;
mod permit;
mod plan;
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
pub(crate) use locator::{BlobLocator, blob_of};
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
use batch::Fetcher;
use bytes::Bytes;
use cache::LocationCache;
use dfs_core::limit::{BLOCK_BYTES, CHUNK_BYTES_MAX, CLIENT_IN_FLIGHT_BYTES, COMMIT_RANGES_MAX};
use dfs_core::types::range::{ByteRange, FileSpan};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{ExtentList, FileBlob, FileInfo, GroupPage};
use dfs_transport::world::OwnedTask;
use futures_util::TryFutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use loss::salvage_plan;
use permit::PermitReader;
use plan::{FilePart, LocationScope, Planner, ReadPlan};
use segment::{leading, segments, skip};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;

/// Number of chunks that may wait for the caller, in addition to the chunks that are being read.
const AHEAD: usize = 2;
/// Maximum number of pieces that wait for the caller. The smallest piece takes one block of memory.
const PIECES_MAX: usize = CLIENT_IN_FLIGHT_BYTES / BLOCK_BYTES as usize;
/// Memory for the chunk locations of a download without a [`ReadCache`], in bytes.
const LOCATION_BYTES_MAX: usize = 1024 * 1024;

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

/// The next bytes of a download: the result of one plan.
#[derive(Debug)]
struct Piece {
    parts: Vec<FilePart<Bytes>>,
    memory: MemoryPermit,
    /// The bytes that a salvage replaced with zeros. Offsets count from the start of the piece.
    lost: Vec<LostRange>,
}

impl FilePart<Bytes> {
    fn length(&self) -> u64 {
        match self {
            FilePart::Data(bytes) => bytes.len() as u64,
            FilePart::Hole(length) => *length,
        }
    }

    /// Removes and returns the first bytes, at most `max`.
    fn take(&mut self, max: usize) -> Bytes {
        static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
        match self {
            FilePart::Data(bytes) if max < bytes.len() => bytes.split_to(max),
            FilePart::Data(bytes) => std::mem::take(bytes),
            FilePart::Hole(length) => {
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
    /// The unread bytes of the part that the caller is reading.
    rest: FilePart<Bytes>,
    /// The other unread parts of the same piece.
    later_parts: VecDeque<FilePart<Bytes>>,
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
            rest: FilePart::Hole(0),
            later_parts: VecDeque::new(),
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
        let zeros =
            if let FilePart::Hole(length) = &mut self.rest { std::mem::take(length) } else { 0 };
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

    /// Refills `rest` if it is empty and more bytes remain.
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        if self.rest.length() > 0 {
            return Poll::Ready(Ok(()));
        }

        if self.later_parts.is_empty() {
            // Free the finished piece's memory first: the download may need it for the next piece.
            self.memory = None;
            if self.remaining > 0 {
                let Piece { parts, memory, lost } =
                    ready!(self.pieces.poll_recv(cx)).unwrap_or(Err(ClientError::Stopped))?;
                for mut range in lost {
                    range.span.offset += self.end.saturating_sub(self.remaining);
                    range.append_to(&mut self.lost);
                }
                self.later_parts = parts.into();
                self.memory = Some(memory);
            }
        }

        self.rest = self.later_parts.pop_front().unwrap_or(FilePart::Hole(0));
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
        if let Ok(piece) = &piece {
            self.bytes += piece.parts.iter().map(FilePart::length).sum::<u64>();
        }
        // Sending fails only if the reader was dropped.
        let _ = self.pieces.send(piece).await;
    }

    /// Waits for the next of `reads` in file order, and delivers its bytes.
    async fn send_next(
        &mut self,
        reads: &mut FuturesOrdered<impl Future<Output = Result<Piece, Interruption>>>,
    ) -> Result<(), Interruption> {
        if let Some(read) = reads.next().await {
            self.send(Ok(read?)).await;
        }
        Ok(())
    }

    /// Waits for `work`, and meanwhile delivers the `reads` that finish.
    async fn send_during<T>(
        &mut self,
        reads: &mut FuturesOrdered<impl Future<Output = Result<Piece, Interruption>>>,
        work: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, Interruption> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return Ok(result?),
                Some(read) = reads.next() => self.send(Ok(read?)).await,
            }
        }
    }
}

/// Why a download stopped before its end.
enum Interruption {
    /// A blob of this page, which was requested from `offset` on, was not found.
    BlobNotFound {
        page: Arc<ExtentList>,
        offset: u64,
    },
    Failed(ClientError),
}

impl From<ClientError> for Interruption {
    fn from(error: ClientError) -> Interruption {
        Interruption::Failed(error)
    }
}

/// Reads `spans` of a revision, and delivers them in order.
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

    let download = Download { client, file, request, locations: location_cache };
    let mut budget = MemoryBudget::new(file.info.chunk_size, 1).within(request.memory.as_ref());

    loop {
        match download.read_rest(spans, &mut budget, delivery).await {
            Ok(()) => return Ok(()),
            // A merge may have replaced the blob. List the extents again, and continue.
            Err(Interruption::BlobNotFound { page, offset }) => {
                file.renew(client, &page, offset).await?;
            }
            Err(Interruption::Failed(error)) => return Err(error),
        }
    }
}

/// What all reads of one download share.
struct Download<'a> {
    client: &'a ClientContext,
    file: &'a FileRevision,
    request: &'a DownloadRequest,
    locations: &'a LocationCache,
}

impl Download<'_> {
    /// Reads the undelivered bytes of `spans`, several plans at once, and delivers them in order.
    async fn read_rest(
        &self,
        mut spans: &[FileSpan],
        budget: &mut MemoryBudget,
        delivery: &mut Delivery,
    ) -> Result<(), Interruption> {
        let Download { client, file, request, .. } = *self;
        let scope =
            if request.cache.is_some() { LocationScope::Blob } else { LocationScope::Segment };
        let mut starts_early = request.starts_early && delivery.bytes == 0;
        let mut reads = FuturesOrdered::new();
        // The number of bytes at the start of `spans` that are delivered or being read.
        let mut planned_bytes = delivery.bytes;

        loop {
            // Drop the planned spans, so that the cost of a page does not depend on their number.
            while let [span, later_spans @ ..] = spans
                && span.length <= planned_bytes
            {
                planned_bytes -= span.length;
                spans = later_spans;
            }

            // Fetch the page of extents that begins with the first unplanned byte.
            let remaining_spans: Vec<FileSpan> = skip(spans, planned_bytes)
                .filter(|span| span.length > 0)
                .take(COMMIT_RANGES_MAX)
                .collect();
            let Some(&first) = remaining_spans.first() else { break };
            let end = remaining_spans.last().map_or(0, |last| last.end()).max(first.end());
            let listing = file.page(client, (first.offset..end).into());
            let page = delivery.send_during(&mut reads, listing).await?;

            // A plan has about one chunk of bytes, so `parallel` bounds the bytes in flight.
            let sizes = page.extents.iter().map(|extent| extent.chunk_size);
            let chunk_size = sizes.fold(file.info.chunk_size, |largest, size| {
                if size.bytes() > largest.bytes() { size } else { largest }
            });
            let parallel = self.parallel_plans(chunk_size);
            let read_bytes = request.read_bytes(client).min(chunk_size.bytes());
            budget.grow(chunk_size, parallel + AHEAD);

            let page_spans = leading(&remaining_spans, page.end);
            let segments = page_spans.iter().flat_map(|span| segments(&page.extents, *span));
            let mut planner = Planner::new(file.info.inode, segments.collect(), scope);

            while let Some(plan) =
                planner.next_plan(if starts_early { BLOCK_BYTES } else { read_bytes })?
            {
                // Reserve memory in file order. Otherwise a plan could wait forever for memory that
                // a later plan holds.
                let bytes = plan.memory_bytes();
                let memory = loop {
                    if reads.len() < parallel
                        && let Some(memory) = budget.try_take(bytes)
                    {
                        break memory;
                    }
                    if reads.is_empty() {
                        break budget.take(bytes).await.map_err(ClientError::from)?;
                    }
                    delivery.send_next(&mut reads).await?;
                };

                planned_bytes += plan.length();
                let page = Arc::clone(&page);
                let read = self.read_plan(plan, Arc::clone(&page), memory, budget.clone());
                // Without the box, the queue would allocate and copy the large future several times.
                reads.push_back(Box::pin(read.map_err(move |error| match error {
                    ClientError::NotFound { .. } => {
                        Interruption::BlobNotFound { page, offset: first.offset }
                    }
                    error => Interruption::Failed(error),
                })));

                // Let the caller take the first block before the other reads begin.
                if std::mem::take(&mut starts_early) {
                    delivery.send_next(&mut reads).await?;
                    tokio::task::yield_now().await;
                }
            }
        }

        while !reads.is_empty() {
            delivery.send_next(&mut reads).await?;
        }
        Ok(())
    }

    /// Returns how many plans are read at the same time.
    fn parallel_plans(&self, chunk_size: ChunkSize) -> usize {
        // For a file of at most one chunk, do not scale the number with the round-trip time.
        let is_one_chunk = self.file.info.size <= chunk_size.bytes().into();
        let preference = self.request.parallel.or(is_one_chunk.then_some(PARALLEL_DEFAULT));
        self.client.parallel_chunks(preference, chunk_size)
    }

    /// Fetches the bytes of a plan into `memory`. Hedged reads take more memory from `budget`.
    async fn read_plan(
        &self,
        plan: ReadPlan,
        page: Arc<ExtentList>,
        memory: MemoryPermit,
        budget: MemoryBudget,
    ) -> Result<Piece, ClientError> {
        let Download { client, file, locations, request } = *self;
        let if_unreadable = &request.if_unreadable;
        let fetcher = Fetcher {
            client,
            locations,
            budget: &budget,
            if_unreadable,
            blocks: None,
            neighbours: &Vec::new,
        };

        let revision = file.info.revision();
        let reader = PermitReader { client, revision, extents: &page.extents, if_unreadable };

        let (parts, lost) = match (reader.fetch_plan(&fetcher, &plan).await, if_unreadable) {
            (Err(ClientError::ChunkUnreadable { .. }), IfUnreadable::Salvage(_)) => {
                Box::pin(salvage_plan(reader, &plan, &budget)).await?
            }
            (fetched, _) => (plan.assemble(&fetched?), Vec::new()),
        };
        Ok(Piece { parts, memory, lost })
    }
}
