//! Long reads for HDDs, on which readers that take small pieces in turn cause a seek per piece.
//!
//! Long reads queue for a few turns. A turn lasts for one disk read, so a slow client never holds
//! one. It holds only memory; when that runs out, readers fall back to pieces. Reads of at most one
//! piece do not queue here.
//!
//! Nothing here reports damage. After any failure the reader reads pieces, which find the place.

use super::index::Location;
use super::segment::Segment;
use crate::disk::buffer::{DIRECT_ALIGNMENT, DiskBuffer};
use bytes::Bytes;
use dfs_core::limit::{LONG_READ_BYTES, LONG_READS_MAX, READ_AHEAD_BYTES_MAX};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A long read continues to the trailer if that is at most this far. A seek would take longer.
const TRAILER_DISTANCE_BYTES_MAX: u32 = 1024 * 1024;

/// The turns and the memory for the long reads of one HDD.
pub struct LongReads {
    turns: Arc<Semaphore>,
    memory: Arc<Semaphore>,
}

impl Default for LongReads {
    fn default() -> LongReads {
        LongReads {
            turns: Arc::new(Semaphore::new(LONG_READS_MAX)),
            memory: Arc::new(Semaphore::new(READ_AHEAD_BYTES_MAX)),
        }
    }
}

impl LongReads {
    /// Waits for a turn, in the order of arrival.
    pub async fn turn(&self) -> ReadTurn {
        let permit = self.turns.clone().acquire_owned().await.expect("the queue is never closed");
        ReadTurn { memory: self.memory.clone(), _permit: permit }
    }
}

/// The right to make one long read.
pub struct ReadTurn {
    memory: Arc<Semaphore>,
    _permit: OwnedSemaphorePermit,
}

impl ReadTurn {
    /// Reads the beginning of a `range` of a record's payload. Blocks the thread.
    ///
    /// The range must start at a block. Returns `None` if memory is short or the read fails.
    pub fn read(
        &self,
        segment: &Segment,
        location: &Location,
        range: Range<u32>,
        uses_page_cache: bool,
    ) -> Option<ReadAhead> {
        let Location { position, layout, .. } = location;
        let mut end = range.end.min(range.start.saturating_add(LONG_READ_BYTES));
        if layout.payload_length.saturating_sub(end) <= TRAILER_DISTANCE_BYTES_MAX {
            end = layout.payload_length + layout.trailer_bytes() as u32;
        }

        let length = end.checked_sub(range.start)?.next_multiple_of(DIRECT_ALIGNMENT as u32);
        let memory = self.memory.clone().try_acquire_many_owned(length).ok()?;
        let mut buffer = DiskBuffer::new(length as usize);

        let offset = position.offset + u64::from(layout.payload_offset) + u64::from(range.start);
        let result = if uses_page_cache {
            segment.file.read_at(offset, &mut buffer)
        } else {
            segment.file.read_once(offset, &mut buffer)
        };

        let bytes = Bytes::from_owner(CountedBuffer { buffer, _memory: memory });
        Some(ReadAhead { start: range.start, bytes: bytes.slice(..result.ok()?) })
    }
}

/// The unverified bytes of a long read.
pub struct ReadAhead {
    /// The offset of the first byte, counted from the start of the payload.
    start: u32,
    bytes: Bytes,
}

impl ReadAhead {
    /// Returns `length` bytes at the payload offset `from`, if all of them were read.
    pub fn get(&self, from: u32, length: usize) -> Option<Bytes> {
        let start = from.checked_sub(self.start)? as usize;
        (start + length <= self.bytes.len()).then(|| self.bytes.slice(start..start + length))
    }
}

/// A buffer that counts against the memory limit until its last byte is sent.
struct CountedBuffer {
    buffer: DiskBuffer,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for CountedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}
