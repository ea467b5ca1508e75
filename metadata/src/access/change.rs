//! Decides who may change names and attributes.
//!
//! A marked directory's grants and quota move with it. So removing or replacing one needs `manage`
//! on its parent, and moving a tree that contains one needs `manage` on both the old and the new
//! parent. A mirror's rounds are exempt within their target.

use super::{Access, Permit, directory_of};
use crate::cluster::upgrade;
use crate::inode::history::Use;
use crate::inode::past_file::PastFile;
use crate::inode::past_view::Snapshot;
use crate::inode::requester::Rules;
use crate::inode::{fence, inodes, mark};
use crate::record::EntryTarget;
use crate::table::MetadataError;
use crate::tree::path::{self, NameLookup};
use crate::tree::{class, replication};
use dfs_core::format::FormatLevel;
use dfs_core::model::{
    ApplyClass, DeleteFiles, ExchangeNames, FilePath, FileTarget, MakeLink, MoveName, Purge,
    RemoveDirectory, Right, SetReplication, TargetRole,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;

impl Access<'_> {
    /// Checks that the caller has `write` on the parent directory of every file to delete.
    pub(crate) fn may_delete(&self, request: &DeleteFiles) -> Result<Permit, MetadataError> {
        for file in &request.files {
            self.require_above(&file.path, Right::Write)?;
        }
        Ok(Permit::ALL)
    }

    /// Checks that the caller may remove a directory.
    ///
    /// This needs `write` on the parent, and also `manage` if the directory is a bucket or has
    /// grants, a quota or snapshots.
    pub(crate) fn may_remove(&self, request: &RemoveDirectory) -> Result<Permit, MetadataError> {
        self.require_above(&request.path, Right::Write)?;
        self.require_manage_if_marked(&request.path, [&request.path])
    }

    /// Checks that the caller may rename a file or directory.
    ///
    /// This needs `write` on both parents, and `read` on the old one. Moving or replacing a tree
    /// with buckets, grants, quotas or snapshots also needs `manage`.
    pub(crate) fn may_move(&self, request: &MoveName) -> Result<Permit, MetadataError> {
        let MoveName { from, to, replaces, .. } = request;
        self.require_above(from, Right::Read | Right::Write)?;
        self.require_above(to, Right::Write)?;

        if *replaces {
            self.require_manage_if_marked(to, [to])?;
        }
        self.require_manage_if_marked(from, [from, to])
    }

    /// Checks that the caller may swap two paths.
    ///
    /// This needs `read` and `write` on both parents, and also `manage` if either tree has buckets,
    /// grants, quotas or snapshots.
    pub(crate) fn may_exchange(&self, request: &ExchangeNames) -> Result<Permit, MetadataError> {
        let [first, second] = &request.paths;
        self.require_above(first, Right::Read | Right::Write)?;
        self.require_above(second, Right::Read | Right::Write)?;

        self.require_manage_if_marked(first, [first, second])?;
        self.require_manage_if_marked(second, [first, second])
    }

    /// Checks a hard link as strictly as a move.
    ///
    /// Otherwise a reader could gain rights on a file by linking it into its own directory.
    pub(crate) fn may_link(&self, request: &MakeLink) -> Result<Permit, MetadataError> {
        self.require_above(&request.path, Right::Write)?;
        let source = FileTarget::Inode(request.inode);
        self.require_for(Use::New, &source, Right::Read | Right::Write)?;

        // A directory tree with buckets, grants, quotas or snapshots also needs `manage`.
        if self.has_marks(request.inode)? && !self.restores_checkpoint(request)? {
            self.require(&source, Right::Manage)?;
            self.require_above(&request.path, Right::Manage)?;
        }
        Ok(Permit::ALL)
    }

    /// Requires `manage` on the parents of `paths` if `tree` is or contains a marked directory.
    ///
    /// A directory is marked if it is a bucket, or has grants, a quota or snapshots.
    fn require_manage_if_marked<const N: usize>(
        &self,
        tree: &FilePath,
        paths: [&FilePath; N],
    ) -> Result<Permit, MetadataError> {
        if !self.requester.is_privileged
            && let NameLookup::Found(_, EntryTarget::Directory(id)) = path::look(self.view, tree)?
            && self.has_marks(id)?
        {
            for path in paths {
                if self.own_target_above(path)?.is_none() {
                    self.require_above(path, Right::Manage)?;
                }
            }
        }
        Ok(Permit::ALL)
    }

    /// Returns true if the inode's tree has a bucket, or a directory with grants, a quota or
    /// snapshots.
    ///
    /// Always false for an administrator, who needs no further check.
    fn has_marks(&self, id: InodeId) -> Result<bool, MetadataError> {
        if self.requester.is_privileged {
            return Ok(false);
        }

        let Some(record) = inodes::get(self.view, id)? else { return Ok(false) };
        Ok(mark::contains_marked(self.view, id, &record)?)
    }

    /// Checks that the caller may purge the trash below a prefix, which needs `manage` there.
    ///
    /// The command itself skips individual items that the caller may not purge.
    pub(crate) fn may_purge(&self, request: &Purge) -> Result<Permit, MetadataError> {
        let directory = directory_of(&request.prefix);
        let rights = self.rights_at(InodeId::ROOT, directory)?;
        if rights.has(Right::Manage) {
            Ok(Permit::ALL)
        } else {
            Err(self.deny(InodeId::ROOT, directory, Right::Manage))
        }
    }

    /// Checks that the caller has `manage` on the parent directory of every file.
    pub(crate) fn may_apply_class(&self, request: &ApplyClass) -> Result<Permit, MetadataError> {
        for path in &request.files {
            self.require_above(path, Right::Manage)?;
        }

        if self.requester.rules == Rules::Narrowing
            && upgrade::format_level(self.view)? < FormatLevel::RELEASE_0_5
            && let Some(path) = class::find_shared(self.view, &self.requester, request)?
        {
            let copy = NameBytes::concat(&[b"a file that shares data with ", path.name.as_bytes()]);
            return Err(self.requester.lacks(Right::Manage, copy).into());
        }
        Ok(Permit::ALL)
    }

    /// Checks that the caller may change a replication factor.
    ///
    /// This needs `manage`. As an exception, `write` is enough to reset a file (an inode with a
    /// `version`) to the factor that it inherits from its directory.
    pub(crate) fn may_set_replication(
        &self,
        request: &SetReplication,
    ) -> Result<Permit, MetadataError> {
        let permit = self.permit(&request.target)?;
        if !permit.rights.has(Right::Manage) && permit.rights.has(Right::Write) {
            let (id, _, record) = path::resolve(self.view, None, &request.target)?;
            let directory = path::nearest_directory(self.view, &request.target, id, &record)?;
            let inherited_copies = replication::inherited(self.view, directory)?;
            if record.version().is_some()
                && request.copies.is_none_or(|copies| copies == inherited_copies)
            {
                return Ok(permit);
            }
        }

        self.require(&request.target, Right::Manage)
    }

    /// Returns the target above `path`, if the caller runs its rounds and may move marks there.
    ///
    /// [`fence::settle`] refuses the change later unless it has the session of the open round.
    fn own_target_above(
        &self,
        path: &FilePath,
    ) -> Result<Option<(InodeId, TargetRole)>, MetadataError> {
        let target = fence::target_above(self.view, path::last_directory(self.view, path)?)?;
        Ok(target.filter(|(_, role)| role.user == self.requester.user))
    }

    /// Returns true if the caller's mirror links an inode that its checkpoint has.
    ///
    /// An older directory must stay in the trash: nobody could revoke its grants there.
    fn restores_checkpoint(&self, request: &MakeLink) -> Result<bool, MetadataError> {
        let Some((root, role)) = self.own_target_above(&request.path)? else { return Ok(false) };
        let Some(checkpoint) = role.checkpoint else { return Ok(false) };

        let snapshot = Snapshot { root, number: checkpoint.number };
        Ok(PastFile::read(self.view, snapshot, request.inode)?.is_some())
    }
}
