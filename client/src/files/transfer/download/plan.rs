//! Plans the reads for some MiB of a file at once, and puts the fetched bytes in file order.
//!
//! An edited file alternates between its blobs every few KiB, so a read for each extent would be
//! slow. A plan sorts its parts by chunk, and reads neighbouring parts of a chunk together, across
//! the overwritten bytes between them (docs/internals/data-path.md). For an unedited file, each
//! plan is one read.
//!
//! Deliberately absent: requests. A [`Fetcher`](super::batch::Fetcher) sends them.

use super::segment::{Segment, chunk_index, groups_of};
use super::target::ReadTarget;
use crate::files::error::ClientError;
use bytes::Bytes;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::types::id::{BlobNumber, ChunkIndex, InodeId};
use dfs_core::types::range::{ChunkSpan, FileSpan};
use dfs_core::wire::metadata::FileBlob;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// Maximum number of bytes in a plan with several parts.
const PLAN_BYTES_MAX: u32 = 4 * 1024 * 1024;
/// The parts of a plan are copied into one buffer if their mean size is below this many bytes.
///
/// Otherwise the caller would write or send each small part on its own.
const COPIED_PART_BYTES_MAX: usize = 128 * 1024;

/// A position in a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChunkPosition {
    blob: BlobNumber,
    index: ChunkIndex,
    offset: u32,
}

/// The verified bytes of several reads, by the position at which each begins.
pub(super) type FetchedBytes = BTreeMap<ChunkPosition, Bytes>;

/// A range of one chunk, and how to locate the chunk.
#[derive(Clone, Debug)]
pub(super) struct BlobRead {
    pub(super) target: ReadTarget,
    /// The blob's groups that are worth locating together with the chunk's group.
    pub(super) groups: Range<u32>,
}

impl BlobRead {
    pub(super) fn start(&self) -> ChunkPosition {
        let ReadTarget { blob, index, part, .. } = self.target;
        ChunkPosition { blob, index, offset: part.offset }
    }

    /// Returns the blob if only its first group needs locating. Such blobs can share a request.
    pub(super) fn first_group_only(&self) -> Option<FileBlob> {
        let ReadTarget { inode, blob, .. } = self.target;
        (self.groups.end == 1).then_some(FileBlob { inode, blob })
    }

    fn end(&self) -> u32 {
        self.target.part.offset + self.target.part.length
    }

    /// Returns the number of bytes that a storage node sends for this read.
    pub(super) fn moved_bytes(&self) -> u32 {
        self.target.leaves().length
    }

    /// Returns true if `next` begins in the same chunk, at most `gap` bytes after this read.
    fn is_near(&self, next: &BlobRead, gap: u32) -> bool {
        self.start() <= next.start()
            && next.start() <= ChunkPosition { offset: self.end() + gap, ..self.start() }
    }

    /// Extends this read to the end of `next`, which must not begin earlier.
    fn extend(&mut self, next: &BlobRead) {
        self.target.part.length = self.end().max(next.end()) - self.target.part.offset;
    }
}

/// Consecutive bytes of a file: either a range of one chunk, or a hole.
#[derive(Clone, Debug)]
pub(super) enum FilePart<T> {
    Data(T),
    /// This many zeros.
    Hole(u64),
}

/// Divides the segments of a file into plans, in file order.
pub(super) struct Planner {
    inode: InodeId,
    segments: VecDeque<Segment>,
    /// Number of bytes of the first segment that earlier plans contain.
    planned_bytes: u64,
    scope: LocationScope,
}

/// Which chunks of a blob are located together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocationScope {
    /// Those of one segment.
    Segment,
    /// All of them, because the locations are cached for later reads.
    Blob,
}

impl Planner {
    pub(super) fn new(inode: InodeId, segments: Vec<Segment>, scope: LocationScope) -> Planner {
        Planner { inode, segments: segments.into(), planned_bytes: 0, scope }
    }

    /// Returns the next plan, with at most `read_bytes` of data, or `None` after the last one.
    ///
    /// A plan ends where a segment crosses a multiple of `read_bytes` in its chunk, or crosses into
    /// another chunk. So plans follow the chunks of the blob that has most of the bytes. Only a plan
    /// with several parts continues, if the whole next chunk fits.
    ///
    /// # Errors
    /// A blob has too many chunks.
    pub(super) fn next_plan(&mut self, read_bytes: u32) -> Result<Option<ReadPlan>, ClientError> {
        let bytes_max = read_bytes.min(PLAN_BYTES_MAX);
        let mut parts = Vec::new();
        let mut wanted_bytes = 0;
        let mut moved_bytes = 0;

        while let Some(&segment) = self.segments.front() {
            let (part, is_last) = self.next_part(segment, read_bytes)?;
            let mut ends_plan = false;
            if let FilePart::Data(read) = &part {
                let ReadTarget { part, chunk_length, .. } = read.target;
                wanted_bytes += part.length;
                moved_bytes += read.moved_bytes();

                // Rounding to whole leaves can multiply the size of tiny parts, so bound both.
                let is_full = wanted_bytes > bytes_max || moved_bytes > bytes_max + bytes_max / 2;
                if is_full && !parts.is_empty() {
                    break;
                }
                self.planned_bytes += u64::from(part.length);
                ends_plan = parts.is_empty() || wanted_bytes + chunk_length > bytes_max;
            }

            parts.push(part);
            if is_last {
                self.segments.pop_front();
                self.planned_bytes = 0;
            } else if ends_plan {
                break;
            }
        }

        Ok((!parts.is_empty()).then(|| ReadPlan::new(parts)))
    }

    /// Returns the first unplanned part of `segment`, and whether it is the segment's last part.
    fn next_part(
        &self,
        segment: Segment,
        read_bytes: u32,
    ) -> Result<(FilePart<BlobRead>, bool), ClientError> {
        let (blob, blob_size, chunk_size, span) = match segment {
            Segment::Uploaded { blob, blob_size, chunk_size, span } => {
                (blob, blob_size, chunk_size, span)
            }
            Segment::Hole(length) => return Ok((FilePart::Hole(length), true)),
        };

        let rest = FileSpan::from(span.offset + self.planned_bytes..span.end());
        let Some(part) = rest.parts(chunk_size).flat_map(|part| split(part, read_bytes)).next()
        else {
            unreachable!("a segment is removed once it is planned");
        };

        let located_span =
            if self.scope == LocationScope::Blob { (0..blob_size).into() } else { span };
        let groups = groups_of(located_span, chunk_size)?;
        let index = chunk_index(part.index)?;
        let chunk_length = chunk_size.chunk_length(blob_size, part.index);
        let target = ReadTarget { inode: self.inode, blob, index, chunk_length, part };
        Ok((FilePart::Data(BlobRead { target, groups }), u64::from(part.length) == rest.length))
    }
}

/// Consecutive parts of a file, and the reads that contain them.
#[derive(Debug)]
pub(super) struct ReadPlan {
    /// The parts, in file order.
    pub(super) parts: Vec<FilePart<BlobRead>>,
    /// The reads, in the order of their positions. They do not overlap.
    pub(super) reads: Vec<BlobRead>,
}

impl ReadPlan {
    fn new(parts: Vec<FilePart<BlobRead>>) -> ReadPlan {
        let mut wanted: Vec<&BlobRead> = data_of(&parts).collect();
        wanted.sort_by_key(|read| read.start());
        let adjacent = join_near(wanted, 0);

        // Read across gaps if that at most doubles the bytes. A gap never contains a whole block, so
        // damage to a block that the file no longer uses cannot fail a read.
        let mut reads = Vec::new();
        for run in adjacent.chunk_by(|read, next| read.is_near(next, BLOCK_BYTES - 1)) {
            let joined = join_near(run, BLOCK_BYTES);
            if moved_bytes(&joined) <= 2 * moved_bytes(run) {
                reads.extend(joined);
            } else {
                reads.extend_from_slice(run);
            }
        }

        ReadPlan { parts, reads }
    }

    /// Returns the parts that are not holes, in file order.
    pub(super) fn data(&self) -> impl Iterator<Item = &BlobRead> {
        data_of(&self.parts)
    }

    /// Returns the number of bytes of the file that the plan covers, holes included.
    pub(super) fn length(&self) -> u64 {
        let length = |part: &FilePart<BlobRead>| match part {
            FilePart::Data(read) => read.target.part.length.into(),
            FilePart::Hole(length) => *length,
        };
        self.parts.iter().map(length).sum()
    }

    /// Returns the memory to reserve for the plan: at most three times its `read_bytes`.
    pub(super) fn memory_bytes(&self) -> usize {
        moved_bytes(&self.reads).max(self.data_bytes()).max(1)
    }

    fn data_bytes(&self) -> usize {
        data_of(&self.parts).map(|read| read.target.part.length as usize).sum()
    }

    /// Cuts the parts out of the `fetched` bytes of the plan's reads. Returns them in file order.
    pub(super) fn assemble(&self, fetched: &FetchedBytes) -> Vec<FilePart<Bytes>> {
        let bytes_of = |read: &BlobRead| {
            let Some((start, bytes)) = fetched.range(..=read.start()).next_back() else {
                unreachable!("a read contains each part");
            };
            assert_eq!((start.blob, start.index), (read.target.blob, read.target.index));
            let offset = (read.target.part.offset - start.offset) as usize;
            bytes.slice(offset..offset + read.target.part.length as usize)
        };

        let is_copied = self.data_bytes() < data_of(&self.parts).count() * COPIED_PART_BYTES_MAX;
        let can_join = |part: &FilePart<BlobRead>, next: &FilePart<BlobRead>| {
            is_copied && matches!((part, next), (FilePart::Data(_), FilePart::Data(_)))
        };

        let join = |run: &[FilePart<BlobRead>]| match run {
            [FilePart::Hole(length)] => FilePart::Hole(*length),
            [FilePart::Data(read)] => FilePart::Data(bytes_of(read)),
            _ => FilePart::Data(data_of(run).map(bytes_of).collect::<Vec<_>>().concat().into()),
        };
        self.parts.chunk_by(can_join).map(join).collect()
    }
}

/// Returns the parts that are not holes.
fn data_of(parts: &[FilePart<BlobRead>]) -> impl Iterator<Item = &BlobRead> {
    parts.iter().filter_map(|part| match part {
        FilePart::Data(read) => Some(read),
        FilePart::Hole(_) => None,
    })
}

fn moved_bytes(reads: &[BlobRead]) -> usize {
    reads.iter().map(|read| read.moved_bytes() as usize).sum()
}

/// Joins the sorted reads of a chunk that are at most `gap` bytes apart.
fn join_near<'r>(reads: impl IntoIterator<Item = &'r BlobRead>, gap: u32) -> Vec<BlobRead> {
    let mut joined = Vec::<BlobRead>::new();
    for read in reads {
        match joined.last_mut() {
            Some(last) if last.is_near(read, gap) => last.extend(read),
            _ => joined.push(read.clone()),
        }
    }
    joined
}

/// Splits a part of a chunk at each multiple of `bytes`.
pub(super) fn split(part: ChunkSpan, bytes: u32) -> impl Iterator<Item = ChunkSpan> {
    let end = part.offset + part.length;
    (part.offset / bytes..end.div_ceil(bytes)).map(move |number| {
        let offset = part.offset.max(number * bytes);
        ChunkSpan { offset, length: end.min((number + 1) * bytes) - offset, ..part }
    })
}

#[cfg(test)]
mod tests;
