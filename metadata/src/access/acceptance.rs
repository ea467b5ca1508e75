//! Decides who may accept a user's bucket, and refuses native writes to an unaccepted one.
//!
//! [`inode::acceptance`](crate::inode::acceptance) explains the rule.

use super::{Access, Permit};
use crate::inode::acceptance;
use crate::table::{MetadataError, StateError};
use crate::tree::path;
use dfs_core::model::{AcceptBucket, BucketRefusal, FilePath, FileTarget, UploadTarget};
use dfs_core::types::id::InodeId;

impl Access<'_> {
    /// Checks that the caller can see the bucket. Only an administrator accepts it for everyone.
    pub(crate) fn may_accept(&self, request: &AcceptBucket) -> Result<Permit, MetadataError> {
        if request.for_everyone {
            self.require_admin()?;
        }
        self.check_visible(&request.name.clone().into())?;
        Ok(Permit::ALL)
    }

    /// Fails if a path is in a bucket that the caller has yet to accept, or is that bucket.
    pub(crate) fn require_accepted_path(&self, path: &FilePath) -> Result<(), MetadataError> {
        self.require_accepted_at(|| self.deepest_directory(path))
    }

    /// Like [`Self::require_accepted_path`], for any target.
    pub(crate) fn require_accepted(&self, target: &FileTarget) -> Result<(), MetadataError> {
        self.require_accepted_at(|| self.place_of(target))
    }

    /// Like [`Self::require_accepted_path`], for an upload.
    pub(super) fn require_accepted_upload(
        &self,
        target: &UploadTarget,
    ) -> Result<(), MetadataError> {
        match target {
            UploadTarget::Inode(id) | UploadTarget::Nameless(id) => {
                self.require_accepted(&FileTarget::Inode(*id))
            }
            UploadTarget::Create(path)
            | UploadTarget::Replace(path)
            | UploadTarget::Append(path) => self.require_accepted_path(path),
        }
    }

    /// Returns true if the caller cannot write to the target before it has accepted its bucket.
    pub(crate) fn must_accept(&self, target: &FileTarget) -> Result<bool, StateError> {
        Ok(acceptance::may_be_needed(self.view, &self.requester)?
            && acceptance::refusing_bucket(self.view, &self.requester, self.place_of(target)?)?
                .is_some())
    }

    fn require_accepted_at(
        &self,
        place: impl FnOnce() -> Result<InodeId, StateError>,
    ) -> Result<(), MetadataError> {
        if !acceptance::may_be_needed(self.view, &self.requester)? {
            return Ok(());
        }
        match acceptance::refusing_bucket(self.view, &self.requester, place()?)? {
            Some(bucket) => Err(BucketRefusal::NotAccepted(Box::new(bucket)).into()),
            None => Ok(()),
        }
    }

    /// Returns an inode that is in the same top-level directory as the target.
    fn place_of(&self, target: &FileTarget) -> Result<InodeId, StateError> {
        match target {
            FileTarget::Path(path) => self.deepest_directory(path),
            FileTarget::Inode(id) => Ok(*id),
            FileTarget::Revision(revision) => Ok(revision.inode),
        }
    }

    /// Returns the last existing directory on a path, which may be the one that it names.
    fn deepest_directory(&self, path: &FilePath) -> Result<InodeId, StateError> {
        let directories = path::directories_on(self.view, path.start, &path.name.prefix())?;
        Ok(directories.last().copied().unwrap_or(path.start))
    }
}
