//! Answers readers' queries for a revision's extents, and for the locations of their chunks.

use super::reference::FoundReference;
use super::trash::RemovalGrace;
use super::{extent, version};
use crate::blob::locations;
use crate::blob::uses::BlobUsers;
use crate::cluster::query;
use crate::record::{ExtentRecord, VersionId};
use crate::state::BLOBS;
use crate::table::{MetadataError, StateReader};
use dfs_core::limit::{EXTENTS_PAGE_MAX, PERMIT_BYTES_MAX, PERMIT_CHUNKS_MAX};
use dfs_core::model::ReferenceId;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, ChunkIndex};
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{
    Extent, ExtentList, GroupLocations, ListExtents, LocateGroups, PermitRead,
};
use rangemap::RangeSet;
use std::collections::BTreeMap;
use std::ops::Range;

/// One page of a revision's extents, and the bytes of chunks that they contain.
#[derive(Clone, Debug)]
pub struct VisibleChunks {
    /// The extents, cut to the requested spans.
    pub extents: ExtentList,
    /// The chunks that these extents refer to.
    pub chunks: Vec<VisibleChunk>,
}

/// The ranges of one chunk that a reader may get.
#[derive(Clone, Debug)]
pub struct VisibleChunk {
    /// The position of the chunk in its blob.
    pub index: ChunkIndex,
    /// Length of the whole chunk in bytes.
    pub length: u32,
    /// The ranges in ascending order. They do not overlap.
    pub ranges: Vec<Range<u32>>,
    /// The locations of the chunk's group.
    pub group: GroupLocations,
}

/// Returns one page of a revision's extents in the requested span.
///
/// # Errors
/// [`Refusal::NotFound`] if the revision cannot be read any more, or never existed.
pub fn list_extents(
    view: &dyn StateReader,
    request: &ListExtents,
) -> Result<ExtentList, MetadataError> {
    let revision = version::find(view, None, request.revision)?.ok_or(Refusal::NotFound)?;
    let span =
        (request.span.offset..request.span.offset.saturating_add(request.span.length)).into();
    let mut row_budget = usize::MAX;
    let page = extent::page(view, &revision, span, EXTENTS_PAGE_MAX, &mut row_budget)?;

    let mut extents = Vec::new();
    for ExtentRecord { span, blob, from, .. } in page.extents {
        let record = BLOBS.referred(view, blob)?;
        let blob_size = record.length().ok_or_else(|| BLOBS.damaged(blob))?;
        extents.push(Extent {
            offset: span.offset,
            blob,
            blob_size,
            chunk_size: record.chunk_size,
            from,
            length: span.length,
        });
    }

    Ok(ExtentList { extents, end: page.end })
}

/// Returns the first extents of a revision's spans, as many as one permit can cover.
///
/// # Errors
/// [`Refusal::Malformed`] unless the spans are in order. Otherwise like [`list_extents`].
pub fn visible_chunks(
    view: &dyn StateReader,
    request: &PermitRead,
) -> Result<VisibleChunks, MetadataError> {
    let mut list = ExtentList { extents: Vec::new(), end: 0 };
    let mut ranges = BTreeMap::<(BlobNumber, ChunkIndex), RangeSet<u32>>::new();
    let mut byte_budget = PERMIT_BYTES_MAX;

    'spans: for &span in request.spans.iter().take(PERMIT_CHUNKS_MAX) {
        if span.offset < list.end || span.offset.checked_add(span.length).is_none() {
            return Err(Refusal::Malformed.into());
        }

        let page = list_extents(view, &ListExtents { revision: request.revision, span })?;
        for extent in page.extents {
            // Split the extent at its chunks, so that the page can end at any of them.
            let mut offset = extent.offset;
            let blob_span = FileSpan { offset: extent.from, length: extent.length };
            for part in blob_span.parts(extent.chunk_size) {
                let length = part.length.min(byte_budget);
                let index = ChunkIndex(u32::try_from(part.index).map_err(|_| Refusal::TooLarge)?);
                let part_range = part.offset..part.offset + length;
                ranges.entry((extent.blob, index)).or_default().insert(part_range);

                let from = extent.from + (offset - extent.offset);
                list.extents.push(Extent { offset, from, length: length.into(), ..extent });
                offset += u64::from(length);
                byte_budget -= length;

                let is_full = byte_budget == 0
                    || ranges.len() == PERMIT_CHUNKS_MAX
                    || list.extents.len() == EXTENTS_PAGE_MAX;
                if is_full {
                    list.end = offset;
                    break 'spans;
                }
            }
        }

        list.end = page.end;
        if page.end < span.end() {
            break;
        }
    }

    let mut chunks = Vec::new();
    for ((blob, index), ranges) in ranges {
        let record = BLOBS.referred(view, blob)?;
        let inode = request.revision.inode;
        let group = LocateGroups { inode, blob, first: index.group(), limit: 1 };
        let group = locations::of_groups(view, &group, &record)?.pop();
        chunks.push(VisibleChunk {
            index,
            length: record.chunk_length(index),
            ranges: ranges.into_iter().collect(),
            group: group.ok_or_else(|| BLOBS.damaged(blob))?,
        });
    }
    Ok(VisibleChunks { extents: list, chunks })
}

/// Returns the storage nodes that hold consecutive groups of a blob.
///
/// # Errors
/// [`Refusal::NotFound`] unless a readable version of the file uses the blob.
pub fn locate(
    view: &dyn StateReader,
    request: &LocateGroups,
) -> Result<Vec<GroupLocations>, MetadataError> {
    let record = BLOBS.get(view, request.blob)?.ok_or(Refusal::NotFound)?;
    let mut versions = BlobUsers::among(request.blob, &record, request.inode..=request.inode);
    let grace = RemovalGrace::read(view, query::time(view)?)?;

    // Look for a version of the file that uses the blob, and has not expired from the trash.
    while let Some(VersionId { inode, created }) = versions.next(view)? {
        if FoundReference::read(view, &grace, ReferenceId::Version(inode, created))?.is_some() {
            return Ok(locations::of_groups(view, request, &record)?);
        }
    }

    Err(Refusal::NotFound.into())
}
