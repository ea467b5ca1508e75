//! Answers the queries of a caller about the keepers of bytes, and decides who may change their copies.

use super::{Access, Permit};
use crate::limit::NAMES_PER_CONTENT_MAX;
use crate::meta::blob::locations;
use crate::meta::cluster::query;
use crate::meta::inode::keeper::{BlobKeepers, FoundKeeper, KeeperRecord};
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::keeper::{blobs, listing};
use crate::meta::state::BLOBS;
use crate::meta::table::{MetadataError, StateError};
use crate::model::{Keeper, KeeperId, Right, SetKeeperCopies};
use crate::refusal::Refusal;
use crate::wire::metadata::{
    FindKeepers, GroupLocations, KeeperCursor, KeeperNames, KeeperPage, KeptBlobs, ListKeepers, ListKeptBlobs,
    LocateOpenBlob,
};

impl Access<'_> {
    /// Returns one page of the keepers of one kind.
    ///
    /// # Errors
    /// Those of [`Access::list`].
    pub fn list_keepers(&self, request: &ListKeepers) -> Result<KeeperPage, MetadataError> {
        let ListKeepers { kind, names: KeeperNames { prefix, is_whole }, after } = request;
        let is_left = |scope: &_| (!is_whole || scope == prefix) && after.as_ref().is_none_or(|it| *scope >= it.scope);
        let mut scopes = self.listable(prefix)?.into_iter().filter(is_left);
        let Some(scope) = scopes.next() else { return Ok(KeeperPage::default()) };
        let start = |scope| KeeperCursor { scope, ..KeeperCursor::default() };
        let position = after.clone().filter(|after| after.scope == scope).unwrap_or_else(|| start(scope.clone()));
        let names = KeeperNames { prefix: scope, is_whole: *is_whole };
        let page = listing::list(self.view, &self.requester, (*kind, &names), position)?;
        Ok(KeeperPage { next: page.next.or_else(|| scopes.next().map(start)), ..page })
    }

    /// Returns the next blobs of a keeper.
    ///
    /// # Errors
    /// The caller may not read the keeper, or it is gone.
    pub fn list_kept_blobs(&self, request: &ListKeptBlobs) -> Result<KeptBlobs, MetadataError> {
        Ok(blobs::page(self.view, &self.require_keeper(request.keeper, Right::Read)?, request.after)?)
    }

    /// Returns the storage nodes that hold consecutive groups of an open upload.
    ///
    /// # Errors
    /// [`Refusal::UploadGone`] unless the upload is open, and the caller may read it.
    pub fn locate_open_blob(&self, request: &LocateOpenBlob) -> Result<Vec<GroupLocations>, MetadataError> {
        match self.require_keeper(KeeperId::Upload(request.blob), Right::Read).map(|keeper| keeper.record) {
            Ok(KeeperRecord::Upload(_, record)) => Ok(locations::of_open(self.view, request, &record)?),
            Ok(_) | Err(MetadataError::Refused(_)) => Err(Refusal::UploadGone.into()),
            Err(error) => Err(error),
        }
    }

    /// Returns the first keepers of a blob.
    ///
    /// # Errors
    /// [`Refusal::NotObserver`].
    pub fn find_keepers(&self, request: &FindKeepers) -> Result<Vec<Keeper>, MetadataError> {
        self.require_observer()?;
        let Some(record) = BLOBS.get(self.view, request.blob)? else { return Ok(Vec::new()) };
        let (mut keepers, grace, mut found) = (BlobKeepers::of(request.blob, &record), self.grace()?, Vec::new());
        while found.len() < NAMES_PER_CONTENT_MAX
            && let Some(keeper) = keepers.next(self.view, &grace)?
        {
            found.push(keeper.describe(self.view, &self.requester)?);
        }
        Ok(found)
    }

    pub(in crate::meta) fn may_set_keeper_copies(&self, request: &SetKeeperCopies) -> Result<Permit, MetadataError> {
        if let KeeperId::Snapshot(..) = request.keeper {
            self.require_admin()?;
        }
        self.require_keeper(request.keeper, Right::Manage).map(|_| Permit::ALL)
    }

    /// Reads a keeper on which the caller has a right.
    fn require_keeper(&self, id: KeeperId, right: Right) -> Result<FoundKeeper, MetadataError> {
        let keeper = FoundKeeper::read(self.view, &self.grace()?, id)?.ok_or(Refusal::NotFound)?;
        if let Some(target) = keeper.record.target() {
            self.require(&target, right)?;
        } else if !listing::is_open_to(&keeper, &self.requester)
            || !keeper.rights(self.view, &self.requester)?.has(right)
        {
            return Err(Refusal::NotFound.into());
        }
        Ok(keeper)
    }

    fn grace(&self) -> Result<RemovalGrace, StateError> {
        RemovalGrace::read(self.view, query::time(self.view)?)
    }
}
