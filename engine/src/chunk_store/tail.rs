//! The end of the last segment, where new records are written.
//!
//! [`Tail`] reserves regions for writers, extends the segment file in steps, and creates the next
//! segment when one is full. After a start, the first record always creates a new segment, so that
//! data after the last record is never overwritten.

use super::record::Position;
use super::segment::{Segment, Segments};
use std::io;
use std::sync::Arc;

/// Maximum number of bytes by which a segment file is extended at once.
pub(super) const GROWTH_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The end of the last segment file, where a chunk store writes new records. The methods block the
/// thread.
pub struct Tail {
    next_segment: u32,
    current: Option<ActiveSegment>,
}

/// The segment that receives new records.
struct ActiveSegment {
    segment: Arc<Segment>,
    /// The offset after the last reserved region.
    end: u64,
    /// The file's length in bytes, including preallocated space.
    allocated: u64,
}

impl Tail {
    /// Creates the tail of a newly opened store. Its first record creates segment `next_segment`.
    #[must_use]
    pub fn new(next_segment: u32) -> Tail {
        Tail { next_segment, current: None }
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
    /// than that gets its own segment.
    pub fn reserve(
        &mut self,
        segments: &Segments,
        segment_bytes: u64,
        length: u64,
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
                empty_slot.insert(ActiveSegment { segment, end: 0, allocated: 0 })
            }
        };

        current.grow(current.end + length, segment_bytes)?;
        let position = Position { segment: current.segment.number, offset: current.end };
        current.end += length;
        Ok((current.segment.clone(), position))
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
        }
    }
}

impl ActiveSegment {
    /// Preallocates the file in large steps, until it has at least `needed_bytes`.
    fn grow(&mut self, needed_bytes: u64, segment_bytes: u64) -> io::Result<()> {
        while self.allocated < needed_bytes {
            // Aim for the full segment size, but grow by at most `GROWTH_BYTES_MAX` at a time.
            let step_min = (needed_bytes - self.allocated).min(GROWTH_BYTES_MAX);
            let step =
                segment_bytes.saturating_sub(self.allocated).clamp(step_min, GROWTH_BYTES_MAX);
            let file = &self.segment.file;

            if file.allocate(self.allocated, step).is_ok() {
                self.allocated += step;
            } else {
                // The disk may lack the space for a whole step, but still have enough for this
                // record.
                file.allocate(self.allocated, step_min)?;
                self.allocated += step_min;
            }
        }
        Ok(())
    }
}
