//! Rewrites an `aws-chunked` body, so that s3s never holds more than a bounded chunk.
//!
//! Unsigned chunks are cut into pieces, because some SDKs send a whole object as one. A signed chunk cannot be cut, so it has
//! a maximum size and needs memory.

use super::input::InputReader;
use crate::body::incomplete;
use crate::context::Context;
use crate::limit::{PIECE_BYTES, SIGNED_CHUNK_BYTES_MAX};
use crate::pool::PoolPermit;
use bytes::Bytes;
use s3s::{S3Result, s3_error};
use std::collections::VecDeque;

/// Maximum length of the line with the size and the signature of a chunk, in bytes.
const LINE_BYTES_MAX: usize = 128;
const CRLF: Bytes = Bytes::from_static(b"\r\n");

/// Passes on the chunks of one body.
pub(super) struct ChunkFilter {
    reader: InputReader,
    context: Context,
    is_signed: bool,
    /// The stated bytes that no chunk has announced yet.
    unannounced: u64,
    /// The bytes of the current chunk that were not read yet.
    unread: u64,
    /// True after the chunk without bytes. s3s bounds the trailers that follow.
    is_in_trailer: bool,
    ready: VecDeque<Bytes>,
    memory: Option<PoolPermit>,
}

impl ChunkFilter {
    /// Creates a filter for chunks that have `length` bytes together.
    pub(super) fn new(reader: InputReader, context: Context, is_signed: bool, length: u64) -> ChunkFilter {
        let (ready, memory) = (VecDeque::new(), None);
        ChunkFilter { reader, context, is_signed, unannounced: length, unread: 0, is_in_trailer: false, ready, memory }
    }

    /// Returns the next bytes of the rewritten body, or none at its end.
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

    async fn begin_chunk(&mut self) -> S3Result<()> {
        self.memory = None;
        let line = self.reader.line(LINE_BYTES_MAX).await?;
        let line = str::from_utf8(&line).map_err(|_| incomplete())?;
        let (digits, extension) = line.split_at(line.find(';').unwrap_or(line.len()));
        let size = u64::from_str_radix(digits, 16).map_err(|_| incomplete())?;
        let ends_early = size == 0 && self.unannounced > 0;
        if size > self.unannounced || ends_early || extension.is_empty() == self.is_signed {
            return Err(incomplete());
        }
        if self.is_signed && size > SIGNED_CHUNK_BYTES_MAX as u64 {
            return Err(s3_error!(EntityTooLarge, "a signed chunk may have {SIGNED_CHUNK_BYTES_MAX} bytes"));
        }
        if self.is_signed && size > PIECE_BYTES as u64 {
            self.memory = Some(self.context.gateway().signed_chunks.take(self.context.user(), size as u32).await?);
        }
        (self.unannounced, self.unread, self.is_in_trailer) = (self.unannounced - size, size, size == 0);
        if self.is_signed || size == 0 {
            self.ready.push_back(format!("{size:x}{extension}\r\n").into());
        }
        Ok(())
    }

    async fn read_piece(&mut self) -> S3Result<()> {
        let wanted = self.unread.min(PIECE_BYTES as u64) as usize;
        // s3s keeps the pieces of a signed chunk, so they must not be tiny.
        let piece = if self.is_signed { self.reader.exactly(wanted).await? } else { self.reader.up_to(wanted).await? };
        self.unread -= piece.len() as u64;
        if piece.is_empty() || self.unread == 0 && self.reader.exactly(CRLF.len()).await? != CRLF {
            return Err(incomplete());
        }
        if !self.is_signed {
            self.ready.push_back(format!("{:x}\r\n", piece.len()).into());
        }
        self.ready.push_back(piece);
        if !self.is_signed || self.unread == 0 {
            self.ready.push_back(CRLF);
        }
        Ok(())
    }
}
