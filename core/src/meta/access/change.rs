//! Decides who may change names and attributes.
//!
//! A marked directory takes its grants and its quota along. So only a manager of its parent can remove or replace it, and a tree
//! that has one moves only with `manage` on both parents.

use super::{Access, Permit, directory_of};
use crate::id::InodeId;
use crate::meta::inode::{inodes, mark};
use crate::meta::record::EntryTarget;
use crate::meta::table::MetadataError;
use crate::meta::tree::path::{self, NameLookup};
use crate::meta::tree::replication;
use crate::model::{
    DeleteFiles, ExchangeNames, FilePath, FileTarget, MakeLink, MoveName, Purge, RemoveDirectory, Right, SetReplication,
};

impl Access<'_> {
    pub(in crate::meta) fn may_delete(&self, request: &DeleteFiles) -> Result<Permit, MetadataError> {
        request.files.iter().try_for_each(|file| self.require_above(&file.path, Right::Write).map(drop))?;
        Ok(Permit::ALL)
    }

    pub(in crate::meta) fn may_remove(&self, request: &RemoveDirectory) -> Result<Permit, MetadataError> {
        self.require_above(&request.path, Right::Write)?;
        self.require_for_marks(&request.path, [&request.path])
    }

    pub(in crate::meta) fn may_move(&self, request: &MoveName) -> Result<Permit, MetadataError> {
        let MoveName { from, to, replaces, .. } = request;
        self.require_above(from, Right::Read | Right::Write)?;
        self.require_above(to, Right::Write)?;
        if *replaces {
            self.require_for_marks(to, [to])?;
        }
        self.require_for_marks(from, [from, to])
    }

    pub(in crate::meta) fn may_exchange(&self, request: &ExchangeNames) -> Result<Permit, MetadataError> {
        let [first, second] = &request.paths;
        self.require_above(first, Right::Read | Right::Write)?;
        self.require_above(second, Right::Read | Right::Write)?;
        self.require_for_marks(first, [first, second])?;
        self.require_for_marks(second, [first, second])
    }

    /// A link is checked like a move, or a reader could get more rights on a file through a name in its own directory.
    pub(in crate::meta) fn may_link(&self, request: &MakeLink) -> Result<Permit, MetadataError> {
        self.require_above(&request.path, Right::Write)?;
        let source = FileTarget::Inode(request.inode);
        self.require(&source, Right::Read | Right::Write)?;
        if self.has_marks(request.inode)? {
            self.require(&source, Right::Manage)?;
            self.require_above(&request.path, Right::Manage)?;
        }
        Ok(Permit::ALL)
    }

    /// Checks `manage` above each of `changed` if `tree` is a marked directory, or has one below it.
    fn require_for_marks<const N: usize>(
        &self,
        tree: &FilePath,
        changed: [&FilePath; N],
    ) -> Result<Permit, MetadataError> {
        if !self.requester.is_privileged
            && let NameLookup::Found(_, EntryTarget::Directory(id)) = path::look(self.view, tree)?
            && self.has_marks(id)?
        {
            changed.into_iter().try_for_each(|path| self.require_above(path, Right::Manage).map(drop))?;
        }
        Ok(Permit::ALL)
    }

    fn has_marks(&self, id: InodeId) -> Result<bool, MetadataError> {
        let record = if self.requester.is_privileged { None } else { inodes::get(self.view, id)? };
        Ok(record.map_or(Ok(false), |record| mark::is_in_tree(self.view, id, &record))?)
    }

    /// The command itself passes over the items that the caller may not purge.
    pub(in crate::meta) fn may_purge(&self, request: &Purge) -> Result<Permit, MetadataError> {
        let directory = directory_of(&request.prefix);
        let rights = self.rights_at(InodeId::ROOT, directory)?;
        if rights.has(Right::Manage) {
            Ok(Permit::ALL)
        } else {
            Err(self.deny(InodeId::ROOT, directory, Right::Manage))
        }
    }

    /// A writer may only give a file the number of copies that a new one would get.
    pub(in crate::meta) fn may_set_replication(&self, request: &SetReplication) -> Result<Permit, MetadataError> {
        let permit = self.permit(&request.target)?;
        if !permit.rights.has(Right::Manage) && permit.rights.has(Right::Write) {
            let (id, _, record) = path::resolve(self.view, None, &request.target)?;
            let directory = path::nearest_directory(self.view, &request.target, id, &record)?;
            let inherited = replication::inherited(self.view, directory)?;
            if record.version().is_some() && request.copies.is_none_or(|copies| copies == inherited) {
                return Ok(permit);
            }
        }
        self.require(&request.target, Right::Manage)
    }
}
