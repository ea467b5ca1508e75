//! The ranges of a file that programs have changed, and that are not stored yet.

use bytes::Bytes;
use dfs_core::limit::COMMIT_RANGES_MAX;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{EditedRange, RangeSource};
use rangemap::{RangeMap, RangeSet};
use std::ops::Range;

/// Where the new bytes of a range are.
#[derive(Clone, Debug)]
pub enum DirtyBytes {
    /// In memory. The number is the file offset of the buffer's first byte.
    Memory(u64, Bytes),
    /// In the temporary file, at the same offset.
    Spilled,
    /// Passed to a streaming upload. The bytes cannot be read back until the upload is committed.
    Streamed,
    /// Nowhere: the range is a hole, or was truncated.
    Zero,
}

/// Compares buffers by address. `RangeMap` uses this to merge adjacent ranges.
impl PartialEq for DirtyBytes {
    fn eq(&self, other: &DirtyBytes) -> bool {
        match (self, other) {
            (DirtyBytes::Memory(offset, bytes), DirtyBytes::Memory(other_offset, other_bytes)) => {
                offset == other_offset && std::ptr::eq(&bytes[..], &other_bytes[..])
            }
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

impl Eq for DirtyBytes {}

/// A range of a file and the location of its new bytes, or `None` if it is unchanged.
pub type FilePart = (FileSpan, Option<DirtyBytes>);

/// The end of the latest change, which the next change may continue.
#[derive(Debug, PartialEq, Eq)]
struct ChangeEnd {
    offset: u64,
    is_hole: bool,
}

/// A file's pending writes, holes and truncations.
///
/// They can be applied on top of any stored content, which is called the *base*.
#[derive(Debug, Default)]
pub struct DirtyRanges {
    ranges: RangeMap<u64, DirtyBytes>,
    /// The size that the last truncation set.
    truncated: Option<u64>,
    /// The largest size that `fallocate` has requested since the last truncation.
    ///
    /// Unlike a truncation, it never shortens the file.
    size_min: u64,
    /// The offset of the first write.
    start: u64,
    /// The offset after the last written byte.
    end: u64,
    /// False as long as all writes are sequential.
    is_scattered: bool,
    /// True after a hole or a truncation.
    has_holes: bool,
    data_bytes: u64,
    last_change: Option<ChangeEnd>,
    /// The number of changes that did not continue the one before.
    breaks: usize,
}

impl DirtyRanges {
    /// Returns the number of changed ranges, plus one if `fallocate` has set a minimum size.
    pub fn count(&self) -> usize {
        self.ranges.len() + usize::from(self.size_min > 0)
    }

    /// Returns true if one more change could exceed the limit on ranges in a commit.
    pub fn fills_commit(&self) -> bool {
        // `breaks` counts the non-sequential changes. Each adds up to two ranges: its own, and one
        // by splitting an older range.
        2 * (self.breaks + 1) > COMMIT_RANGES_MAX
    }

    /// Returns the file's size after these changes, given its stored size `base_size`.
    pub fn size(&self, base_size: u64) -> u64 {
        // Later writes (up to `end`) and `fallocate` (`size_min`) can only grow the file.
        self.truncated.unwrap_or(base_size).max(self.end).max(self.size_min)
    }

    /// Returns the range of all written bytes if they were written in order.
    pub fn run(&self) -> Option<Range<u64>> {
        (!self.is_scattered && self.start < self.end).then_some(self.start..self.end)
    }

    /// Returns true if bytes were written in order up to this offset.
    pub fn continues_at(&self, offset: u64) -> bool {
        self.run().is_some_and(|run| run.end == offset)
    }

    /// Returns true if the written bytes went to a streaming upload, so that no local copy exists.
    pub fn is_streamed(&self) -> bool {
        // Streaming covers all written bytes, so checking the first one is enough.
        self.ranges.get(&self.start) == Some(&DirtyBytes::Streamed)
    }

    /// Returns true if all changes are writes whose bytes the mount can read again.
    pub fn has_only_writes(&self) -> bool {
        !self.has_holes && self.size_min == 0 && !self.is_streamed()
    }

    /// Returns those of the writes that lie in `ranges`.
    pub fn within(&self, ranges: &RangeSet<u64>) -> DirtyRanges {
        let mut writes = DirtyRanges::default();
        for (span, bytes) in ranges.iter().flat_map(|range| self.parts(range.clone().into())) {
            if let Some(bytes) = bytes {
                writes.write(span.range(), bytes);
            }
        }
        writes
    }

    /// Records a write. The range must not be empty.
    pub fn write(&mut self, range: Range<u64>, bytes: DirtyBytes) {
        // The first write sets the start of the sequential range.
        if self.end == 0 {
            self.start = range.start;
            self.end = range.start;
        }

        // A write that does not start where the previous one ended makes the writes non-sequential.
        self.is_scattered |= self.end != range.start;
        self.end = self.end.max(range.end);
        self.data_bytes += range.end - range.start;
        self.insert(range, bytes);
    }

    /// Records a hole. It never changes the size. The range must not be empty.
    pub fn punch(&mut self, range: Range<u64>) {
        self.is_scattered = true;
        self.insert(range, DirtyBytes::Zero);
    }

    /// Marks all written bytes as passed to a streaming upload. The writes must be sequential.
    pub fn stream(&mut self) {
        self.ranges.insert(self.start..self.end, DirtyBytes::Streamed);
    }

    /// Makes the file at least `size` bytes long.
    pub fn extend(&mut self, size: u64) {
        self.size_min = self.size_min.max(size);
    }

    /// Records a truncation. Bytes beyond `size` read as zeros if the file grows again.
    pub fn truncate(&mut self, size: u64) {
        self.insert(size..u64::MAX, DirtyBytes::Zero);

        // The truncation overrides any minimum size from an earlier `fallocate`.
        self.truncated = Some(size);
        self.size_min = 0;

        // Shorten the run of sequential writes, `start..end`. Truncating below its start destroys
        // it.
        self.is_scattered |= size < self.start;
        self.end = self.end.min(size);
    }

    /// Adds a changed range, and counts a break unless it directly continues the previous change.
    fn insert(&mut self, range: Range<u64>, bytes: DirtyBytes) {
        let is_hole = bytes == DirtyBytes::Zero;
        let continues_last_change =
            self.last_change == Some(ChangeEnd { offset: range.start, is_hole });
        if !continues_last_change {
            self.breaks += 1;
        }
        self.has_holes |= is_hole;
        self.last_change = Some(ChangeEnd { offset: range.end, is_hole });

        self.ranges.insert(range, bytes);
    }

    /// Splits a range of the file into changed and unchanged parts, in file order.
    pub fn parts(&self, span: FileSpan) -> Vec<FilePart> {
        let mut parts: Vec<FilePart> = Vec::new();
        for (range, bytes) in self.ranges.overlapping(span.range()) {
            if let Some(overlap) = span.overlap(range.clone().into()) {
                parts.push((overlap, Some(bytes.clone())));
            }
        }
        for gap in self.ranges.gaps(&span.range()) {
            parts.push((gap.into(), None));
        }

        parts.sort_by_key(|(span, _)| span.offset);
        parts
    }

    /// Returns the leading part of `span` that is either one dirty range or entirely unchanged.
    ///
    /// The part comes with the location of its new bytes, or `None` if unchanged. `span` must not
    /// be empty.
    pub fn first_part(&self, span: FileSpan) -> FilePart {
        match self.ranges.overlapping(span.range()).next() {
            // The span starts inside a dirty range.
            Some((range, bytes)) if range.start <= span.offset => {
                ((span.offset..range.end.min(span.end())).into(), Some(bytes.clone()))
            }
            // The span is unchanged up to the next dirty range.
            Some((range, _)) => ((span.offset..range.start).into(), None),
            None => (span, None),
        }
    }

    /// Returns the total size of all writes, including bytes that were overwritten later.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// Returns the written ranges and holes to commit, given the file's stored size `base_size`.
    pub fn edited(&self, base_size: u64) -> Vec<EditedRange> {
        let mut edits: Vec<EditedRange> = Vec::new();
        for (range, bytes) in self.ranges.iter() {
            let is_hole = *bytes == DirtyBytes::Zero;
            // Clip a hole to the stored size, because the bytes beyond it are zero anyway.
            let end = if is_hole {
                range.end.min(base_size).min(self.size(base_size))
            } else {
                range.end
            };
            let span = FileSpan::from(range.start..end);
            let source = if is_hole { RangeSource::Hole } else { RangeSource::Upload };

            // Merge adjacent ranges that have the same source.
            match edits.last_mut() {
                Some(last) if last.source == source && last.span.end() == span.offset => {
                    last.span.length += span.length
                }
                _ if span.length > 0 => edits.push(EditedRange { span, source }),
                _ => {}
            }
        }

        edits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn reads_and_edits_agree_with_a_plain_vector(
            base in 0_usize..100,
            steps in proptest::collection::vec((0..4, 0_usize..120, 1_usize..40), 0..12),
        ) {
            let mut dirty = DirtyRanges::default();
            let mut model = vec![255_u8; base];

            // Apply each step to both: kind 0 truncates, 1 punches a hole, and the rest write.
            for (step, (kind, offset, length)) in steps.into_iter().enumerate() {
                if kind == 0 {
                    dirty.truncate(offset as u64);
                    model.resize(offset, 0);
                    continue;
                }

                if kind == 1 {
                    dirty.punch(offset as u64..(offset + length) as u64);
                    for byte in model.iter_mut().skip(offset).take(length) {
                        *byte = 0;
                    }
                    continue;
                }

                let bytes: Vec<u8> = (1..=length).map(|at| (step * 17 + at) as u8).collect();
                model.resize(model.len().max(offset + length), 0);
                model[offset..][..length].copy_from_slice(&bytes);
                let bytes = DirtyBytes::Memory(offset as u64, bytes.into());
                dirty.write(offset as u64..(offset + length) as u64, bytes);
            }

            let size = dirty.size(base as u64);
            let mut stored = vec![255; base];
            stored.resize(size as usize, 0);

            // Reading the dirty ranges over the stored bytes must give the model.
            let mut read = Vec::new();
            for (span, bytes) in dirty.parts((0..size).into()) {
                prop_assert_eq!(dirty.first_part((span.offset..size).into()), (span, bytes.clone()));
                read.extend(span.range().map(|at| match &bytes {
                    Some(DirtyBytes::Memory(first, bytes)) => bytes[(at - first) as usize],
                    Some(_) => 0,
                    None => stored[at as usize],
                }));
            }
            prop_assert_eq!(&read, &model);

            // Committing the edits to the stored bytes must give the model too.
            for range in dirty.edited(base as u64) {
                for at in range.span.range() {
                    stored[at as usize] = if range.is_hole() { 0 } else { read[at as usize] };
                }
            }
            prop_assert_eq!(stored, model);
        }
    }
}
