//! Decides who may create a file or directory: with `write`, or within the limits of `add`.
//!
//! `add` never replaces, edits, moves or deletes anything. Its files get the default owner and mode:
//! see [`Permit::only_adds`].

use super::{Access, Permit};
use crate::inode::{bucket, inodes, mark};
use crate::record::EntryTarget;
use crate::table::MetadataError;
use crate::tree::path::{self, NameLookup};
use dfs_core::model::{FilePath, FileTarget, FileType, MakeDirectory, Right, Versioning};

impl Access<'_> {
    /// Checks that the caller may create something at `path`, if the name is unused.
    pub(super) fn may_create(&self, path: &FilePath) -> Result<Permit, MetadataError> {
        let rights = self.rights_on_name(path.start, path.name.as_bytes())?;
        if rights.has(Right::Add) {
            Ok(Permit::by_name(rights))
        } else {
            self.require_above(path, Right::Write)
        }
    }

    /// Checks that the caller may store a regular file at `path`, in place of any that is there.
    pub(super) fn may_store(&self, path: &FilePath) -> Result<Permit, MetadataError> {
        let permit = self.may_create(path)?;
        if permit.only_adds() && self.would_replace(path)? {
            return self.require_above(path, Right::Write);
        }
        Ok(permit)
    }

    /// Checks that the caller may make a directory. With `add`, an existing one keeps its attributes.
    pub(crate) fn may_make_directory(
        &self,
        request: &MakeDirectory,
    ) -> Result<Permit, MetadataError> {
        let target = FileTarget::Path(request.path.clone());
        let permit = self.permit(&target)?;
        if permit.rights.has(Right::Add) { Ok(permit) } else { self.require(&target, Right::Write) }
    }

    /// Returns true if a new file at `path` would displace one that no bucket keeps as a version.
    fn would_replace(&self, path: &FilePath) -> Result<bool, MetadataError> {
        let NameLookup::Found(_, EntryTarget::File(id)) = path::look(self.view, path)? else {
            return Ok(false);
        };

        let file = inodes::referred(self.view, id)?;
        let marks = mark::above(self.view, path::last_directory(self.view, path)?)?;
        let is_kept = file.attributes.file_type == FileType::Regular
            && bucket::versioned_among(self.view, &marks)?
                .is_some_and(|bucket| bucket.versioning == Versioning::Enabled);
        Ok(!is_kept)
    }
}
