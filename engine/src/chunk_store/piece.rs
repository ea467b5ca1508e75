//! The buffers in which a record is written to the disk.

use super::record::Header;
use crate::disk::buffer::DiskBuffer;
use dfs_core::limit::DISK_PIECE_BYTES;

/// A page-aligned part of a record, with up to [`DISK_PIECE_BYTES`] of payload.
///
/// The first piece also has the header, and the last piece has the trailer.
pub struct Piece {
    /// Offset in the segment file, in bytes.
    pub offset: u64,
    pub buffer: DiskBuffer,
    /// Number of bytes that were added to `buffer` so far.
    pub filled: usize,
}

impl Piece {
    /// Allocates the write buffer for the part of a record that starts at byte `from` of the chunk.
    ///
    /// The first buffer begins with the record's header. The last one has space for the trailer.
    pub fn new(header: &Header, from: u32) -> Piece {
        // These offsets are relative to the start of the record.
        let layout = header.layout;
        let payload_start = u64::from(layout.payload_offset + from);
        let start = if from == 0 { 0 } else { payload_start };
        let is_last = (layout.payload_length - from) as usize <= DISK_PIECE_BYTES;
        let end =
            if is_last { layout.record_length } else { payload_start + DISK_PIECE_BYTES as u64 };

        let buffer = DiskBuffer::new((end - start) as usize);
        let mut piece = Piece { offset: header.position.offset + start, buffer, filled: 0 };

        if from == 0 {
            piece.add(&header.encode());
            piece.pad_to(layout.payload_offset as usize);
        }
        piece
    }

    pub fn add(&mut self, bytes: &[u8]) {
        self.buffer[self.filled..][..bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }

    /// Fills the buffer with zeros up to the offset `end`.
    pub fn pad_to(&mut self, end: usize) {
        self.buffer[self.filled..end].fill(0);
        self.filled = end;
    }
}
