//! Answers readers' queries for a revision's extents, and for the locations of their chunks.

use super::reference::FoundReference;
use super::trash::RemovalGrace;
use super::{extent, version};
use crate::limit::EXTENTS_PAGE_MAX;
use crate::meta::blob::locations;
use crate::meta::blob::uses::BlobUsers;
use crate::meta::cluster::query;
use crate::meta::record::{ExtentRecord, VersionId};
use crate::meta::state::BLOBS;
use crate::meta::table::{MetadataError, StateReader};
use crate::model::ReferenceId;
use crate::model::refusal::Refusal;
use crate::wire::metadata::{Extent, ExtentList, GroupLocations, ListExtents, LocateGroups};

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
