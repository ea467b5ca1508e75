//! Tells readers which blobs have the bytes of a revision, and where their chunks are.

use super::need::BlobUser;
use super::{layout, trash, version};
use crate::meta::blob::locations;
use crate::meta::blob::uses::BlobUsers;
use crate::meta::record::ExtentRecord;
use crate::meta::state::BLOBS;
use crate::meta::table::{MetadataError, StateReader};
use crate::refusal::Refusal;
use crate::wire::metadata::{Extent, ExtentList, GroupLocations, ListExtents, LocateGroups};

/// Returns the extents of a revision.
///
/// # Errors
/// [`Refusal::NotFound`] if the revision cannot be read any more, or never existed.
pub fn list_extents(view: &dyn StateReader, request: &ListExtents) -> Result<ExtentList, MetadataError> {
    let found = version::find(view, None, request.revision)?.ok_or(Refusal::NotFound)?;
    let mut extents = Vec::new();
    // Bytes that were cut off are covered by a hole.
    for ExtentRecord { span, blob, from, .. } in layout::visible(&found.extents, u64::MAX) {
        let Some(blob) = blob else { continue };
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
    Ok(ExtentList { extents })
}

/// Returns the storage nodes that hold consecutive groups of a blob.
///
/// # Errors
/// [`Refusal::NotFound`] unless a version of the file that can be read uses the blob.
pub fn locate(view: &dyn StateReader, request: &LocateGroups) -> Result<Vec<GroupLocations>, MetadataError> {
    let record = BLOBS.get(view, request.blob)?.ok_or(Refusal::NotFound)?;
    let mut users = BlobUsers::among(request.blob, &record, request.inode..=request.inode);
    while let Some(user) = users.next(view)? {
        if !BlobUser::read(view, user)?.trash().map_or(Ok(false), |key| trash::has_expired(view, None, key))? {
            return Ok(locations::of_groups(view, request, &record)?);
        }
    }
    Err(Refusal::NotFound.into())
}
