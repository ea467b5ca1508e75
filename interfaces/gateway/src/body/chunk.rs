//! Collects the chunks of an upload, so that a slow client holds memory only briefly.
//!
//! Storage nodes take whole chunks. A chunk that arrives quickly is collected in memory, and any
//! other in a [`SpoolFile`]. Its memory is reserved until the upload drops its bytes.

use super::BodyReceiver;
use super::spool::SpoolFile;
use crate::context::Context;
use crate::limit::{CHUNK_ARRIVAL_TIME, UNRESERVED_BYTES_MAX};
use crate::memory::TransferPermit;
use bytes::Bytes;
use s3s::S3Result;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Divides a request body into chunks.
pub(super) struct ChunkCollector {
    context: Context,
    receiver: BodyReceiver,
    /// How long the previous chunk took to arrive, or `None` before the first one.
    last_arrival_time: Option<Duration>,
}

/// A chunk that is arriving.
struct PartialChunk {
    /// The first bytes, if they were moved out of memory.
    spool: Option<SpoolFile>,
    /// The bytes that follow those in `spool`.
    pieces: Vec<Bytes>,
    missing_bytes: u64,
    /// The memory for the whole chunk.
    memory: Option<TransferPermit>,
}

impl ChunkCollector {
    /// Creates a collector that counts against the shares of the user in `context`.
    pub(super) fn new(context: Context, receiver: BodyReceiver) -> ChunkCollector {
        ChunkCollector { context, receiver, last_arrival_time: None }
    }

    /// Returns the next `chunk_bytes` bytes in pieces, or fewer at the end of the body.
    pub(super) async fn next(&mut self, chunk_bytes: usize) -> S3Result<VecDeque<Bytes>> {
        let context = self.context.clone();
        let length = self.receiver.remaining.min(chunk_bytes as u64);
        if length <= UNRESERVED_BYTES_MAX {
            return Ok([self.receiver.read(length as usize, None).await?].into());
        }

        // Begin in memory, unless the client is known to be slow or no memory becomes free.
        let reserve = || context.gateway().memory.reserve_chunk(context.user(), length);
        let is_slow = self.last_arrival_time.is_some_and(|time| time > CHUNK_ARRIVAL_TIME);
        let memory = if is_slow { None } else { timeout(CHUNK_ARRIVAL_TIME, reserve()).await.ok() };
        let mut chunk =
            PartialChunk { spool: None, pieces: Vec::new(), missing_bytes: length, memory };

        let started_at = Instant::now();
        let deadline = started_at + CHUNK_ARRIVAL_TIME;
        while chunk.memory.is_some() && chunk.missing_bytes > 0 && Instant::now() < deadline {
            self.receive_piece(&mut chunk, length, Some(deadline)).await?;
        }
        if chunk.missing_bytes > 0 {
            self.spool(&mut chunk, length).await?;
        }
        let is_first = self.last_arrival_time.replace(started_at.elapsed()).is_none();

        // Only a new upload gets `SlowDown`. One that has stored chunks waits for its turn.
        let memory = match chunk.memory.take() {
            Some(memory) => memory,
            None if is_first => context.reserve_buffer(length).await?,
            None => reserve().await,
        };
        if let Some(spool) = chunk.spool.take() {
            chunk.pieces.insert(0, spool.read().await?);
        }

        // Bytes are still missing only if spooling has failed.
        while chunk.missing_bytes > 0 {
            self.receive_piece(&mut chunk, length, None).await?;
        }

        let pieces = chunk.pieces.into_iter().filter(|piece| !piece.is_empty());
        Ok(pieces.map(|piece| memory.attach_to(piece)).collect())
    }

    /// Moves a chunk of `length` bytes to a spool file, and receives its other bytes there.
    ///
    /// If the file cannot be written, this returns early and loses no bytes.
    async fn spool(&mut self, chunk: &mut PartialChunk, length: u64) -> S3Result<()> {
        let Some(mut spool) = SpoolFile::create(&self.context, length).await else { return Ok(()) };

        while chunk.missing_bytes > 0 && spool.append(chunk.pieces.clone()).await.is_ok() {
            chunk.pieces.clear();
            chunk.memory = None;
            self.receive_piece(chunk, UNRESERVED_BYTES_MAX, None).await?;
        }

        chunk.spool = Some(spool);
        Ok(())
    }

    /// Adds up to `bytes_max` bytes to `chunk`, or those that arrive before `deadline`.
    async fn receive_piece(
        &mut self,
        chunk: &mut PartialChunk,
        bytes_max: u64,
        deadline: Option<Instant>,
    ) -> S3Result<()> {
        let piece =
            self.receiver.read(chunk.missing_bytes.min(bytes_max) as usize, deadline).await?;

        // A body of unknown size can end within the chunk.
        chunk.missing_bytes =
            (chunk.missing_bytes - piece.len() as u64).min(self.receiver.remaining);
        chunk.pieces.push(piece);
        Ok(())
    }
}
