//! Streams the bytes of an object as a response body.
//!
//! A task reads ahead within a [window](super::window) that follows the client's speed. It runs
//! apart from the connection, so it frees its memory even while the client takes nothing.
//!
//! The connection gets slices of the buffers into which the chunks were read. A slice keeps its
//! whole buffer in memory, so it gets small copies instead if clients are slow or memory is short.

use super::window::{ClientPace, choose_window, first_window};
use crate::context::Context;
use crate::error;
use crate::limit::{PIECE_BYTES, READ_AHEAD_PERIOD, REVOCABLE_BYTES_MIN, UNRESERVED_BYTES_MAX};
use crate::memory::TransferPermit;
use bytes::Bytes;
use dfs_client::{ClientError, DownloadRequest, FileReader};
use dfs_core::limit::READ_TOKEN_MS;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{GroupPage, OpenedObject};
use dfs_transport::world::OwnedTask;
use futures_util::Stream;
use s3s::dto::StreamingBlob;
use s3s::stream::{ByteStream, RemainingLength};
use s3s::{S3ErrorCode, S3Result, StdError};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll, ready};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// A window is divided into this many reads, so that reading and sending overlap.
const READS_PER_WINDOW: u64 = 4;
/// One reader covers this many windows. That bounds the chunk locations of a slow download.
const WINDOWS_PER_READER: u64 = 512;
/// Chunks are located again after this time, well before their read tokens expire.
const LOCATIONS_KEPT: Duration = Duration::from_millis(READ_TOKEN_MS / 3);
/// Maximum size of a slice, in bytes. Larger ones would hide the pace of a client.
const SLICE_BYTES_MAX: u64 = 1 << 20;
/// Large pieces are used only while this much memory is free, because a slow client keeps them.
const LARGE_PIECES_FREE_BYTES_MIN: u64 = 16 << 20;

/// Returns a response body that streams `span` of a file in `bucket`. The span must not be empty.
///
/// It waits for the first piece, so an unreadable object still gets an S3 error response. If a
/// later read fails, the server closes the connection before it has sent `Content-Length` bytes.
pub(crate) async fn response_body(
    context: &Context,
    bucket: &str,
    object: &OpenedObject,
    span: FileSpan,
) -> S3Result<StreamingBlob> {
    let mut download = Download::new(context, object, span);
    let first_piece = download.read_piece().await.map_err(error::of_client)?;

    let (sender, pieces) = mpsc::channel(1);
    sender.try_send(Ok(first_piece)).expect("a new channel has capacity");
    let task = (download.unread.length > 0).then(|| {
        context.world().scope.spawn_request(download.run(bucket.to_owned(), sender)).owned()
    });

    Ok(StreamingBlob::new(ObjectBytes { pieces, remaining_bytes: span.length, _task: task }))
}

/// Reads a span of an object at its client's pace.
struct Download {
    context: Context,
    object: OpenedObject,
    located_at: Instant,
    /// The bytes that were not passed to the connection yet.
    unread: FileSpan,
    /// Reads from the start of `unread`. It is created on demand, for the current `window`.
    reader: Option<FileReader>,
    /// The first bytes of `unread`, if `reader` has delivered them already.
    buffer: ReadBuffer,
    window: TransferPermit,
    /// Counts this download among its user's slow ones, while its client is slow.
    slow_mark: Option<Arc<()>>,
}

/// The rest of one read from the cluster.
#[derive(Default)]
struct ReadBuffer {
    bytes: Bytes,
    /// The memory of the whole read, if the connection may have slices of it.
    permit: Option<TransferPermit>,
}

impl ReadBuffer {
    /// Removes the next piece. If it must be a copy, `reserve` supplies its memory.
    fn take_piece(&mut self, reserve: impl FnOnce() -> TransferPermit) -> Bytes {
        let mut take =
            |bytes_max: u64| self.bytes.split_to(self.bytes.len().min(bytes_max as usize));
        if let Some(permit) = &self.permit {
            return permit.attach_to(take(permit.bytes().min(SLICE_BYTES_MAX)));
        }

        let permit = reserve();
        permit.attach_to(Bytes::copy_from_slice(&take(permit.bytes())))
    }
}

impl Download {
    /// Creates a download with a large window, unless many of its user's clients are slow.
    fn new(context: &Context, object: &OpenedObject, span: FileSpan) -> Download {
        let mut download = Download {
            context: context.clone(),
            object: object.clone(),
            located_at: Instant::now(),
            unread: span,
            reader: None,
            buffer: ReadBuffer::default(),
            window: TransferPermit::UNRESERVED,
            slow_mark: None,
        };

        download.resize_window(first_window(download.free_bytes(), download.slow_downloads()));
        download
    }

    /// Returns how many downloads of this user have slow clients.
    fn slow_downloads(&self) -> u64 {
        Arc::strong_count(&self.new_slow_mark()) as u64 - 1
    }

    fn new_slow_mark(&self) -> Arc<()> {
        self.context.gateway().slow_downloads.of(self.context.user(), || ())
    }

    /// Sends all unread bytes, or an error. A large download ends if its access key is revoked.
    async fn run(self, bucket: String, pieces: mpsc::Sender<S3Result<Bytes>>) {
        let is_revocable = self.unread.length > REVOCABLE_BYTES_MIN;
        let revocation = self.context.clone().until_revoked(bucket);
        let keep_alives = self.context.client().objects().keep_checkpoint(&self.object);

        let result = tokio::select! {
            biased;
            refusal = revocation, if is_revocable => Err(refusal),
            never = keep_alives => never,
            result = self.send_all(&pieces) => result.map_err(|error| {
                tracing::warn!(%error, "a read failed; closing the connection");
                error::of_client(error)
            }),
        };
        if let Err(error) = result {
            // Sending fails only if the connection has closed.
            let _ = pieces.send(Err(error)).await;
        }
    }

    /// Sends all unread bytes, and adapts the window once per [`READ_AHEAD_PERIOD`].
    async fn send_all(mut self, pieces: &mpsc::Sender<S3Result<Bytes>>) -> Result<(), ClientError> {
        let mut pace = ClientPace::default();
        let mut period_start = Instant::now();

        while self.unread.length > 0 {
            // Read a piece only once the connection can take it.
            let wait_start = Instant::now();
            let slot = timeout(READ_AHEAD_PERIOD, pieces.reserve()).await;
            pace.waiting_time += wait_start.elapsed();

            if let Ok(slot) = slot {
                let Ok(slot) = slot else { break };
                let piece = self.read_piece().await?;
                pace.sent_bytes += piece.len() as u64;
                slot.send(Ok(piece));
            }

            if period_start.elapsed() >= READ_AHEAD_PERIOD {
                self.adapt(std::mem::take(&mut pace));
                period_start = Instant::now();
            }
        }

        Ok(())
    }

    /// Fits the window to the client's pace, and drops old chunk locations.
    fn adapt(&mut self, pace: ClientPace) {
        let window_bytes = self.window.bytes();
        if let Some(new_bytes) = choose_window(window_bytes, self.free_bytes(), pace)
            && (new_bytes < window_bytes || self.unread.length > 2 * window_bytes)
        {
            self.resize_window(new_bytes);
        }

        let is_slow = self.window.bytes() <= UNRESERVED_BYTES_MAX
            && pace.waiting_time >= READ_AHEAD_PERIOD / 2;
        if is_slow != self.slow_mark.is_some() {
            self.slow_mark = is_slow.then(|| self.new_slow_mark());
        }

        if self.located_at.elapsed() >= LOCATIONS_KEPT {
            self.reader = None;
            self.object.locations = GroupPage::default();
            self.located_at = Instant::now();
        }
    }

    /// Discards the bytes that were read ahead, and reserves a window of up to `bytes`.
    fn resize_window(&mut self, bytes: u64) {
        self.reader = None;
        self.buffer = ReadBuffer::default();
        self.window = TransferPermit::UNRESERVED;
        self.window = self.reserve(bytes);
    }

    /// Reserves memory for up to `bytes` unread bytes. Falls back to one block if it is not free.
    fn reserve(&self, bytes: u64) -> TransferPermit {
        let bytes = bytes.min(self.unread.length);
        if bytes <= UNRESERVED_BYTES_MAX {
            return TransferPermit::UNRESERVED;
        }

        let memory = &self.context.gateway().memory;
        memory.reserve_read_ahead(self.context.user(), bytes).unwrap_or(TransferPermit::UNRESERVED)
    }

    fn free_bytes(&self) -> u64 {
        self.context.gateway().memory.free_read_ahead(self.context.user())
    }

    /// Reserves memory for `bytes` that the connection may keep, if plenty is free.
    fn reserve_large_piece(&self, bytes: u64) -> Option<TransferPermit> {
        (self.free_bytes() >= LARGE_PIECES_FREE_BYTES_MIN)
            .then(|| self.reserve(bytes))
            .filter(|permit| permit.bytes() > UNRESERVED_BYTES_MAX)
    }

    /// Returns the next piece. There must be unread bytes.
    async fn read_piece(&mut self) -> Result<Bytes, ClientError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        if buffer.bytes.is_empty() {
            buffer = self.read_buffer().await?;
        }

        let piece = buffer.take_piece(|| {
            self.reserve_large_piece(PIECE_BYTES as u64).unwrap_or(TransferPermit::UNRESERVED)
        });
        self.unread = (self.unread.offset + piece.len() as u64..self.unread.end()).into();
        self.buffer = buffer;
        Ok(piece)
    }

    /// Waits for the next read, and decides whether the connection may have slices of it.
    async fn read_buffer(&mut self) -> Result<ReadBuffer, ClientError> {
        if self.reader.as_ref().is_none_or(|reader| reader.remaining() == 0) {
            self.reader = self.start_reader();
        }
        let bytes = match &mut self.reader {
            Some(reader) => reader.next().await?,
            None => None,
        };
        let bytes = bytes.ok_or(ClientError::InvalidReply("an object is larger than its file"))?;

        // Copy a short part of an edited file, which may be a slice of a much larger read itself.
        let length = bytes.len() as u64;
        let window_bytes = self.window.bytes();
        let permit = if window_bytes <= UNRESERVED_BYTES_MAX {
            Some(TransferPermit::UNRESERVED)
        } else if length >= window_bytes.min(SLICE_BYTES_MAX) && self.slow_downloads() == 0 {
            self.reserve_large_piece(length)
        } else {
            None
        };
        Ok(ReadBuffer { bytes, permit })
    }

    /// Starts to read the next unread bytes within the window.
    fn start_reader(&self) -> Option<FileReader> {
        let window_bytes = self.window.bytes();
        let exceeds_window = self.unread.length > window_bytes;
        let request = DownloadRequest {
            read_bytes_max: exceeds_window.then_some((window_bytes / READS_PER_WINDOW) as u32),
            ..self.window.download_request()
        };

        let length = self.unread.length.min(window_bytes * WINDOWS_PER_READER);
        self.context.client().objects().read(
            &self.object,
            FileSpan { length, ..self.unread },
            &request,
        )
    }
}

/// The connection's end of a [`Download`]. Dropping it stops the download.
struct ObjectBytes {
    pieces: mpsc::Receiver<S3Result<Bytes>>,
    remaining_bytes: u64,
    /// Absent if the first piece is the whole body.
    _task: Option<OwnedTask<()>>,
}

impl Stream for ObjectBytes {
    type Item = Result<Bytes, StdError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        if self.remaining_bytes == 0 {
            return Poll::Ready(None);
        }

        // The channel closes early only if the task was cancelled or has panicked.
        let next = ready!(self.pieces.poll_recv(cx));
        let piece = next.unwrap_or_else(|| Err(S3ErrorCode::ServiceUnavailable.into()))?;
        self.remaining_bytes -= piece.len() as u64;
        Poll::Ready(Some(Ok(piece)))
    }
}

impl ByteStream for ObjectBytes {
    fn remaining_length(&self) -> RemainingLength {
        RemainingLength::new_exact(self.remaining_bytes as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::GatewayMemory;

    const READ_BYTES: usize = 4 << 20;

    /// Divides `bytes` into pieces. Copies get the memory that needs no reservation.
    fn pieces(bytes: &Bytes, permit: Option<TransferPermit>) -> Vec<Bytes> {
        let mut buffer = ReadBuffer { bytes: bytes.clone(), permit };
        let pieces = std::iter::repeat_with(|| buffer.take_piece(|| TransferPermit::UNRESERVED));
        let pieces: Vec<Bytes> = pieces.take_while(|piece| !piece.is_empty()).collect();

        assert!(pieces.concat() == *bytes);
        pieces
    }

    #[test]
    fn slices_are_not_copied_and_the_last_one_frees_the_whole_read() {
        let memory = GatewayMemory::new(512 << 20);
        let bytes = Bytes::from(vec![7; READ_BYTES]);
        let mut pieces = pieces(&bytes, memory.reserve_read_ahead(None, READ_BYTES as u64));

        let addresses = pieces.iter().map(|piece| piece.as_ptr());
        assert!(addresses.eq(bytes.chunks(1 << 20).map(<[u8]>::as_ptr)));

        pieces.truncate(1);
        assert_eq!(memory.used(), READ_BYTES as u64);
        drop(pieces);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn copies_are_small_and_do_not_keep_the_read() {
        let bytes = Bytes::from(vec![7; READ_BYTES]);
        let pieces = pieces(&bytes, None);

        assert!(pieces.iter().all(|piece| piece.len() as u64 == UNRESERVED_BYTES_MAX));
        assert!(bytes.is_unique());
    }
}
