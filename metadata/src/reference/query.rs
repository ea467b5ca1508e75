//! Answers queries about references to blobs, and decides who may change their replication.

use super::{blobs, listing};
use crate::access::{Access, Permit};
use crate::blob::locations;
use crate::cluster::query;
use crate::inode::reference::{BlobReferences, FoundReference, ReferenceRecord};
use crate::inode::trash::RemovalGrace;
use crate::state::BLOBS;
use crate::table::{MetadataError, StateError};
use dfs_core::limit::NAMES_PER_CONTENT_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BlobReference, ReferenceId, Right, SetReferenceCopies};
use dfs_core::wire::metadata::{
    FindReferences, GroupLocations, KeptBlobs, ListKeptBlobs, ListReferences, LocateOpenBlob,
    ReferenceCursor, ReferenceNames, ReferencePage,
};

/// Returns one page of the references to blobs of one kind, such as files or older versions.
///
/// # Errors
/// The caller may not list the prefix's directory, and has no grant below it.
pub fn list_references(
    access: &Access<'_>,
    request: &ListReferences,
) -> Result<ReferencePage, MetadataError> {
    let ListReferences { kind, names: ReferenceNames { prefix, is_whole }, after } = request;

    // Find the first subtree that the caller may list and that the cursor has not passed.
    let is_pending = |scope: &_| {
        let is_requested = !is_whole || scope == prefix;
        is_requested && after.as_ref().is_none_or(|cursor| *scope >= cursor.scope)
    };
    let mut scopes = access.listable(prefix)?.into_iter().filter(is_pending);
    let Some(scope) = scopes.next() else { return Ok(ReferencePage::default()) };

    // List only that subtree. At its end, the cursor moves to the start of the next one.
    let start = |scope| ReferenceCursor { scope, ..ReferenceCursor::default() };
    let position = match after {
        Some(cursor) if cursor.scope == scope => cursor.clone(),
        _ => start(scope.clone()),
    };
    let names = ReferenceNames { prefix: scope, is_whole: *is_whole };
    let page = listing::list(access.view, &access.requester, *kind, &names, position)?;
    Ok(ReferencePage { next: page.next.or_else(|| scopes.next().map(start)), ..page })
}

/// Returns one page of the blobs that a reference keeps alive.
///
/// # Errors
/// The caller may not read the reference, or it is gone.
pub fn list_kept_blobs(
    access: &Access<'_>,
    request: &ListKeptBlobs,
) -> Result<KeptBlobs, MetadataError> {
    let reference = require_reference(access, request.reference, Right::Read)?;
    Ok(blobs::page(access.view, &reference, request.after)?)
}

/// Returns the storage nodes that hold consecutive groups of an open upload.
///
/// # Errors
/// [`Refusal::UploadGone`] unless the upload is open, and the caller may read it.
pub fn locate_open_blob(
    access: &Access<'_>,
    request: &LocateOpenBlob,
) -> Result<Vec<GroupLocations>, MetadataError> {
    match require_reference(access, ReferenceId::Upload(request.blob), Right::Read)
        .map(|reference| reference.record)
    {
        Ok(ReferenceRecord::Upload(_, record)) => {
            Ok(locations::of_open(access.view, request, &record)?)
        }
        Ok(_) | Err(MetadataError::Refused(_)) => Err(Refusal::UploadGone.into()),
        Err(error) => Err(error),
    }
}

/// Returns up to [`NAMES_PER_CONTENT_MAX`] references to a blob.
///
/// # Errors
/// [`Refusal::NotObserver`].
pub fn find_references(
    access: &Access<'_>,
    request: &FindReferences,
) -> Result<Vec<BlobReference>, MetadataError> {
    access.require_observer()?;
    let Some(record) = BLOBS.get(access.view, request.blob)? else { return Ok(Vec::new()) };

    let mut references = BlobReferences::of(request.blob, &record);
    let grace = grace(access)?;
    let mut descriptions = Vec::new();
    while descriptions.len() < NAMES_PER_CONTENT_MAX
        && let Some(reference) = references.next(access.view, &grace)?
    {
        descriptions.push(reference.describe(access.view, &access.requester)?);
    }
    Ok(descriptions)
}

/// Checks that the caller may change the replication of a blob reference, such as an old
/// version.
///
/// This needs `manage`. For a file in a snapshot, the caller must be an administrator.
pub fn may_set_reference_copies(
    access: &Access<'_>,
    request: &SetReferenceCopies,
) -> Result<Permit, MetadataError> {
    if let ReferenceId::Snapshot(..) = request.reference {
        access.require_admin()?;
    }
    require_reference(access, request.reference, Right::Manage).map(|_| Permit::ALL)
}

/// Reads a blob reference (such as a file, old version or upload), and checks `right` on it.
fn require_reference(
    access: &Access<'_>,
    id: ReferenceId,
    right: Right,
) -> Result<FoundReference, MetadataError> {
    let reference =
        FoundReference::read(access.view, &grace(access)?, id)?.ok_or(Refusal::NotFound)?;

    // An open upload has no file to check. Only its owner and administrators can see it.
    if let Some(target) = reference.record.target() {
        access.require(&target, right)?;
    } else if !listing::is_open_to(&reference, &access.requester)
        || !reference.rights(access.view, &access.requester)?.has(right)
    {
        return Err(Refusal::NotFound.into());
    }
    Ok(reference)
}

/// Returns the rules that decide which trash items have expired at the current cluster time.
pub fn grace(access: &Access<'_>) -> Result<RemovalGrace, StateError> {
    RemovalGrace::read(access.view, query::time(access.view)?)
}
