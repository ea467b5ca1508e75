//! The end of the last segment, where new records are written.
//!
//! [`Tail`] reserves regions for writers, extends the segment file in steps, and creates the next
//! segment when one is full. After a start, the first record always creates a new segment, so that
//! data after the last record is never overwritten.
//!
//! The file has the reserved regions, then up to a few MiB of written zeros, then preallocated
//! space. A copy-on-write file system gets neither zeros nor preallocation: it writes each record
//! to new blocks anyway, and Btrfs does not compress preallocated files.

use super::record::Position;
use super::segment::{Segment, Segments};
use crate::disk::buffer::DiskBuffer;
use dfs_core::limit::DISK_PIECE_BYTES;
use std::io::{self, IoSlice};
use std::sync::Arc;

/// Maximum number of bytes by which a segment file is extended at once.
pub(super) const GROWTH_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum number of zeros that one [`Tail::fill`] writes. That is enough for direct IO.
pub(super) const ZERO_FILL_BYTES: u64 = DISK_PIECE_BYTES as u64;
/// Zeros are written at most this many bytes beyond the last reserved region.
pub(super) const ZEROS_AHEAD_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The end of the last segment file, where a chunk store writes new records. The methods block the
/// thread.
pub struct Tail {
    next_segment: u32,
    current: Option<ActiveSegment>,
    is_copy_on_write: bool,
}

/// The segment that receives new records.
struct ActiveSegment {
    segment: Arc<Segment>,
    /// The offset after the last reserved region.
    end: u64,
    /// The file's length in bytes, including preallocated space.
    allocated: u64,
    /// The offset after the last zeros that were written. Reserved regions may have passed it.
    zeros_end: u64,
}

impl Tail {
    /// Creates the tail of a newly opened store. Its first record creates segment `next_segment`.
    #[must_use]
    pub fn new(next_segment: u32, is_copy_on_write: bool) -> Tail {
        Tail { next_segment, current: None, is_copy_on_write }
    }

    /// Returns the current end of the last segment.
    ///
    /// All existing records are before this position, and the next record starts there or later.
    #[must_use]
    pub fn position(&self) -> Position {
        match &self.current {
            Some(current) => Position { segment: current.segment.number, offset: current.end },
            None => Position { segment: self.next_segment, offset: 0 },
        }
    }

    /// Returns the segment that receives new records, or `None` if the next record will create one.
    #[must_use]
    pub fn segment(&self) -> Option<Arc<Segment>> {
        self.current.as_ref().map(|current| current.segment.clone())
    }

    /// Returns the number of bytes that the last segment has allocated but does not use.
    #[must_use]
    pub fn unused_bytes(&self) -> u64 {
        self.current.as_ref().map_or(0, |current| current.allocated - current.end)
    }

    /// Returns true if `length` bytes are preallocated, so [`Tail::reserve`] needs no disk access.
    #[must_use]
    pub fn has_space(&self, segment_bytes: u64, length: u64) -> bool {
        self.current
            .as_ref()
            .is_some_and(|current| current.end + length <= current.allocated.min(segment_bytes))
    }

    /// Reserves the next `length` bytes for a record.
    ///
    /// Begins a new segment if the last one would exceed `segment_bytes`. A record that is larger
    /// than that gets its own segment. If the file must grow, it takes at most `ahead_bytes_max`
    /// more than the record needs.
    pub fn reserve(
        &mut self,
        segments: &Segments,
        segment_bytes: u64,
        length: u64,
        ahead_bytes_max: u64,
    ) -> io::Result<(Arc<Segment>, Position)> {
        let is_full =
            |current: &ActiveSegment| current.end > 0 && current.end + length > segment_bytes;
        if self.current.as_ref().is_some_and(is_full) {
            self.end_segment();
        }

        let current = match &mut self.current {
            Some(current) => current,
            empty_slot => {
                let segment = segments.create(self.next_segment)?;
                self.next_segment += 1;
                empty_slot.insert(ActiveSegment { segment, end: 0, allocated: 0, zeros_end: 0 })
            }
        };

        let needed_bytes = current.end + length;
        if needed_bytes > current.allocated {
            let step_end = segment_bytes.min(current.allocated + GROWTH_BYTES_MAX);
            let target_bytes = step_end.clamp(needed_bytes, needed_bytes + ahead_bytes_max);

            // The disk may lack the space for a whole step, but still have enough for this record.
            current
                .grow(target_bytes, self.is_copy_on_write)
                .or_else(|_| current.grow(needed_bytes, self.is_copy_on_write))?;
        }

        let position = Position { segment: current.segment.number, offset: current.end };
        current.end += length;
        Ok((current.segment.clone(), position))
    }

    /// Writes more zeros into the preallocated space, unless there are enough. Does not sync them.
    ///
    /// The exclusive borrow keeps others from reserving the range until the write has returned, so
    /// zeros never overwrite a record. A range that fails is not tried again.
    pub fn fill(&mut self) -> io::Result<()> {
        let Some(current) = &mut self.current else { return Ok(()) };
        let start = current.zeros_end.max(current.end);
        let end = current.allocated.min(start + ZERO_FILL_BYTES);
        if self.is_copy_on_write || end <= start || end > current.end + ZEROS_AHEAD_BYTES_MAX {
            return Ok(());
        }

        let mut zeros = DiskBuffer::new((end - start) as usize);
        zeros.fill(0);
        current.zeros_end = end;
        current.segment.file.write_at(start, &[IoSlice::new(&zeros)])
    }

    /// Ends the last segment. The next record begins a new one.
    pub fn end_segment(&mut self) {
        self.trim();
        self.current = None;
    }

    /// Truncates the unused part of the last segment file. If that fails, only disk space is
    /// wasted.
    pub fn trim(&mut self) {
        if let Some(current) = &mut self.current
            && current.segment.file.set_length(current.end).is_ok()
        {
            current.allocated = current.end;
            current.zeros_end = current.end;
        }
    }
}

impl ActiveSegment {
    /// Extends the file to `length` bytes.
    fn grow(&mut self, length: u64, is_copy_on_write: bool) -> io::Result<()> {
        if is_copy_on_write {
            // The new part is sparse. The file must still cover abandoned regions, because recovery
            // distrusts a checkpoint beyond its end.
            self.segment.file.set_length(length)?;
        } else {
            self.segment.file.allocate(self.allocated, length - self.allocated)?;
        }

        self.allocated = length;
        Ok(())
    }
}
