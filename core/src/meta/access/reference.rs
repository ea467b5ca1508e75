//! Answers the queries of a caller about the references of bytes, and decides who may change their copies.

use super::{Access, Permit};
use crate::limit::NAMES_PER_CONTENT_MAX;
use crate::meta::blob::locations;
use crate::meta::cluster::query;
use crate::meta::inode::reference::{BlobReferences, FoundReference, ReferenceRecord};
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::reference::{blobs, listing};
use crate::meta::state::BLOBS;
use crate::meta::table::{MetadataError, StateError};
use crate::model::{BlobReference, ReferenceId, Right, SetReferenceCopies};
use crate::refusal::Refusal;
use crate::wire::metadata::{
    FindReferences, GroupLocations, KeptBlobs, ListKeptBlobs, ListReferences, LocateOpenBlob, ReferenceCursor,
    ReferenceNames, ReferencePage,
};

impl Access<'_> {
    /// Returns one page of the references of one kind.
    ///
    /// # Errors
    /// Those of [`Access::list`].
    pub fn list_references(&self, request: &ListReferences) -> Result<ReferencePage, MetadataError> {
        let ListReferences { kind, names: ReferenceNames { prefix, is_whole }, after } = request;
        let is_left = |scope: &_| (!is_whole || scope == prefix) && after.as_ref().is_none_or(|it| *scope >= it.scope);
        let mut scopes = self.listable(prefix)?.into_iter().filter(is_left);
        let Some(scope) = scopes.next() else { return Ok(ReferencePage::default()) };
        let start = |scope| ReferenceCursor { scope, ..ReferenceCursor::default() };
        let position = after.clone().filter(|after| after.scope == scope).unwrap_or_else(|| start(scope.clone()));
        let names = ReferenceNames { prefix: scope, is_whole: *is_whole };
        let page = listing::list(self.view, &self.requester, (*kind, &names), position)?;
        Ok(ReferencePage { next: page.next.or_else(|| scopes.next().map(start)), ..page })
    }

    /// Returns the next blobs of a reference.
    ///
    /// # Errors
    /// The caller may not read the reference, or it is gone.
    pub fn list_kept_blobs(&self, request: &ListKeptBlobs) -> Result<KeptBlobs, MetadataError> {
        Ok(blobs::page(self.view, &self.require_reference(request.reference, Right::Read)?, request.after)?)
    }

    /// Returns the storage nodes that hold consecutive groups of an open upload.
    ///
    /// # Errors
    /// [`Refusal::UploadGone`] unless the upload is open, and the caller may read it.
    pub fn locate_open_blob(&self, request: &LocateOpenBlob) -> Result<Vec<GroupLocations>, MetadataError> {
        match self.require_reference(ReferenceId::Upload(request.blob), Right::Read).map(|reference| reference.record) {
            Ok(ReferenceRecord::Upload(_, record)) => Ok(locations::of_open(self.view, request, &record)?),
            Ok(_) | Err(MetadataError::Refused(_)) => Err(Refusal::UploadGone.into()),
            Err(error) => Err(error),
        }
    }

    /// Returns the first references of a blob.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn find_references(&self, request: &FindReferences) -> Result<Vec<BlobReference>, MetadataError> {
        self.require_observer()?;
        let Some(record) = BLOBS.get(self.view, request.blob)? else { return Ok(Vec::new()) };
        let (mut references, grace, mut found) = (BlobReferences::of(request.blob, &record), self.grace()?, Vec::new());
        while found.len() < NAMES_PER_CONTENT_MAX
            && let Some(reference) = references.next(self.view, &grace)?
        {
            found.push(reference.describe(self.view, &self.requester)?);
        }
        Ok(found)
    }

    pub(in crate::meta) fn may_set_reference_copies(
        &self,
        request: &SetReferenceCopies,
    ) -> Result<Permit, MetadataError> {
        if let ReferenceId::Snapshot(..) = request.reference {
            self.require_admin()?;
        }
        self.require_reference(request.reference, Right::Manage).map(|_| Permit::ALL)
    }

    /// Reads a reference on which the caller has a right.
    fn require_reference(&self, id: ReferenceId, right: Right) -> Result<FoundReference, MetadataError> {
        let reference = FoundReference::read(self.view, &self.grace()?, id)?.ok_or(Refusal::NotFound)?;
        if let Some(target) = reference.record.target() {
            self.require(&target, right)?;
        } else if !listing::is_open_to(&reference, &self.requester)
            || !reference.rights(self.view, &self.requester)?.has(right)
        {
            return Err(Refusal::NotFound.into());
        }
        Ok(reference)
    }

    fn grace(&self) -> Result<RemovalGrace, StateError> {
        RemovalGrace::read(self.view, query::time(self.view)?)
    }
}
