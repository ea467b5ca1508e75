//! Checks the chunks of an `aws-chunked` body, and bounds the memory that s3s needs for them.
//!
//! s3s buffers a signed chunk whole, so that has a maximum size and must reserve memory. A large
//! one arrives in a spool file first, so that a slow client does not hold that memory.
//!
//! Unsigned chunks are split into pieces. Some SDKs send a whole object as one chunk, and s3s
//! misreads a size of 4 GiB or more.

use super::input::InputReader;
use crate::body::{SpoolFile, incomplete};
use crate::context::Context;
use crate::limit::{PIECE_BYTES, SIGNED_CHUNK_BYTES_MAX};
use crate::pool::PoolPermit;
use bytes::Bytes;
use s3s::{S3Result, s3_error};
use std::collections::VecDeque;

/// Maximum length of the line with the size and the signature of a chunk, in bytes.
const LINE_BYTES_MAX: usize = 128;
const CRLF: Bytes = Bytes::from_static(b"\r\n");

/// Checks the chunks of one body, and forwards them to s3s.
pub(super) struct ChunkFilter {
    reader: InputReader,
    context: Context,
    is_signed: bool,
    /// The bytes of the declared body length that no chunk header has covered yet.
    unannounced: u64,
    /// The bytes of the current chunk that were not read yet.
    unread: u64,
    /// True after the final, empty chunk. s3s limits the size of the trailers that follow.
    is_in_trailer: bool,
    /// Output that [`ChunkFilter::next`] has not returned yet.
    ready: VecDeque<Bytes>,
    /// The memory reserved for the current chunk, if it is large and signed.
    memory: Option<PoolPermit>,
}

impl ChunkFilter {
    /// Creates a filter for a body whose chunks add up to `length` bytes.
    pub(super) fn new(
        reader: InputReader,
        context: Context,
        is_signed: bool,
        length: u64,
    ) -> ChunkFilter {
        let ready = VecDeque::new();
        let memory = None;
        ChunkFilter {
            reader,
            context,
            is_signed,
            unannounced: length,
            unread: 0,
            is_in_trailer: false,
            ready,
            memory,
        }
    }

    /// Returns the next bytes of the rewritten body, or an empty buffer at its end.
    ///
    /// Returns queued output (`ready`) first. Otherwise it reads a chunk header, or more of the
    /// current chunk if that has `unread` bytes. The trailers after the last chunk pass through
    /// unchanged.
    pub(super) async fn next(&mut self) -> S3Result<Bytes> {
        loop {
            match self.ready.pop_front() {
                Some(bytes) => return Ok(bytes),
                None if self.is_in_trailer => return self.reader.up_to(PIECE_BYTES).await,
                None if self.unread == 0 => self.begin_chunk().await?,
                None => self.read_piece().await?,
            }
        }
    }

    /// Reads and checks a chunk header: `SIZE`, or `SIZE;chunk-signature=…` if signed.
    async fn begin_chunk(&mut self) -> S3Result<()> {
        // Release the memory that was reserved for the previous chunk.
        self.memory = None;

        let line = self.reader.line(LINE_BYTES_MAX).await?;
        let line = str::from_utf8(&line).map_err(|_| incomplete())?;
        let (digits, extension) = line.split_at(line.find(';').unwrap_or(line.len()));
        let size = u64::from_str_radix(digits, 16).map_err(|_| incomplete())?;

        // `unannounced` is the part of the declared body length that earlier chunks have not
        // covered. A chunk must fit into it, and the final, empty chunk may come only once it is
        // zero.
        let ends_early = size == 0 && self.unannounced > 0;
        let has_signature = !extension.is_empty();
        if size > self.unannounced || ends_early || has_signature != self.is_signed {
            return Err(incomplete());
        }

        // A signed chunk is buffered until its signature is verified, so limit its size.
        if self.is_signed && size > SIGNED_CHUNK_BYTES_MAX as u64 {
            return Err(s3_error!(
                EntityTooLarge,
                "a signed chunk must not exceed {SIGNED_CHUNK_BYTES_MAX} bytes"
            ));
        }

        self.unannounced -= size;
        self.unread = size;
        self.is_in_trailer = size == 0;

        // Forward the header, unless `read_piece` splits the chunk and writes its own headers.
        if self.is_signed || size == 0 {
            self.ready.push_back(format!("{size:x}{extension}\r\n").into());
        }
        if self.is_signed && size > PIECE_BYTES as u64 {
            self.collect_large_chunk().await?;
        }
        Ok(())
    }

    /// Receives the current chunk in a spool file, and then reserves its memory and queues it.
    ///
    /// If the file cannot be written, the rest of the chunk arrives in the reserved memory.
    async fn collect_large_chunk(&mut self) -> S3Result<()> {
        let context = self.context.clone();
        let size = self.unread;

        let mut spool = SpoolFile::create(&context, size).await;
        while self.unread > 0
            && let Some(spool) = &mut spool
            && spool.append(self.ready.clone().into()).await.is_ok()
        {
            self.ready.clear();
            self.read_piece().await?;
        }

        self.memory =
            Some(context.gateway().signed_chunks.take(context.user(), size as u32).await?);
        if let Some(spool) = spool {
            let first_bytes = spool.read().await?;
            if !first_bytes.is_empty() {
                self.ready.push_front(first_bytes);
            }
        }
        Ok(())
    }

    /// Reads the next piece of the current chunk, and queues it for s3s.
    async fn read_piece(&mut self) -> S3Result<()> {
        let length = self.unread.min(PIECE_BYTES as u64) as usize;
        // For a signed chunk, wait for the full `length`. s3s keeps all pieces until it has checked
        // the signature, and many tiny ones would waste memory.
        let piece = if self.is_signed {
            self.reader.exactly(length).await?
        } else {
            self.reader.up_to(length).await?
        };
        self.unread -= piece.len() as u64;
        if piece.is_empty() {
            return Err(incomplete());
        }

        let ends_chunk = self.unread == 0;
        if ends_chunk && self.reader.exactly(CRLF.len()).await? != CRLF {
            return Err(incomplete());
        }

        // Each piece of an unsigned chunk becomes a chunk of its own.
        if !self.is_signed {
            self.ready.push_back(format!("{:x}\r\n", piece.len()).into());
        }
        self.ready.push_back(piece);
        if !self.is_signed || ends_chunk {
            self.ready.push_back(CRLF);
        }
        Ok(())
    }
}
