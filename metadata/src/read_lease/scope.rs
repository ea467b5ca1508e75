//! Finds the lease that covers an inode, and the caller's rights under it.

use crate::access::{Access, Permit};
use crate::inode::{acceptance, bucket, fence, inodes};
use crate::record::{InodeRecord, MarkedDirectories};
use crate::state::INODES;
use crate::table::StateError;
use dfs_core::limit::DEPTH_MAX;
use dfs_core::model::{ListEntry, Right, Rights};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::FoundEntry;
use std::collections::BTreeMap;

/// Returns the lease that covers an inode's attributes. An inode without a name has none.
pub fn covering_lease(id: InodeId, record: &InodeRecord) -> Option<InodeId> {
    match record.links() {
        0 => None,
        1 if record.directory().is_none() => record.first_link().map(|link| link.directory),
        _ => Some(id),
    }
}

/// The rights and restrictions that apply to a caller in one directory.
#[derive(Clone, Copy)]
pub struct DirectoryScope {
    /// The granted rights, before any restriction.
    pub rights: Rights,
    /// The nearest directory with grants at or above this one, or else the root.
    pub nearest_with_grants: InodeId,
    parent: Option<InodeId>,
    is_versioned: bool,
    is_read_only: bool,
    /// True in a bucket that the caller has yet to accept.
    is_unaccepted: bool,
}

impl DirectoryScope {
    /// Returns what [`crate::find_entry`] says about the directory, or about one of its files.
    pub fn reply(self, mut entry: ListEntry) -> FoundEntry {
        Permit::by_name(self.rights).conceal(&mut entry);

        let is_sealed = self.is_versioned && !self.rights.is_empty();
        let is_read_only = self.is_read_only && self.rights.has(Right::Write);
        let is_unaccepted = self.is_unaccepted && !self.is_read_only && self.rights.has(Right::Add);
        let rights = if is_read_only || is_unaccepted {
            self.rights.without(Right::Write.broad())
        } else {
            self.rights
        };
        FoundEntry { entry: Some(entry), rights, is_sealed, is_read_only }
    }
}

/// The scopes of the directories that one request has visited, and of their ancestors.
#[derive(Default)]
pub struct DirectoryScopes(BTreeMap<InodeId, DirectoryScope>);

impl DirectoryScopes {
    /// Returns the number of directories that were read.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the scope of a directory in the tree. Reads only directories that are not known yet.
    pub fn read(
        &mut self,
        access: &Access<'_>,
        directory: InodeId,
    ) -> Result<DirectoryScope, StateError> {
        // Walk up to a known directory, or past the root.
        let mut new_directories = Vec::new();
        let mut parent = Some(directory);
        while let Some(id) = parent.filter(|id| !self.0.contains_key(id)) {
            if new_directories.len() > DEPTH_MAX {
                return Err(INODES.damaged(id).into());
            }
            let (record, state) = inodes::referred_directory(access.view, id)?;
            new_directories.push((id, state.marks));
            parent = record.first_link().map(|link| link.directory);
        }

        let above_root = DirectoryScope {
            rights: if access.requester.is_privileged { Rights::ALL } else { Rights::NONE },
            nearest_with_grants: InodeId::ROOT,
            parent: None,
            is_versioned: false,
            is_read_only: false,
            is_unaccepted: false,
        };
        let mut scope = parent.map_or(above_root, |id| self.0[&id]);

        // Walk down again. Each directory adds its marks to what it inherits.
        for (id, marks) in new_directories.into_iter().rev() {
            if marks.has_grants {
                scope.rights = scope.rights | access.requester.granted_on(access.view, id)?;
                scope.nearest_with_grants = id;
            }
            if marks.any() {
                let marked = MarkedDirectories(vec![id]);
                scope.is_versioned |= bucket::versioned_among(access.view, &marked)?.is_some();
                scope.is_read_only |= fence::has_read_only(access.view, &marked)?;
            }
            if parent == Some(InodeId::ROOT) {
                let owner = acceptance::unaccepted_owner(access.view, &access.requester, id)?;
                scope.is_unaccepted = owner.is_some();
            }
            scope.parent = parent.replace(id);
            self.0.insert(id, scope);
        }
        Ok(scope)
    }

    /// Returns a known directory and its ancestors, up to the root.
    pub fn path_from(&self, directory: Option<InodeId>) -> Vec<InodeId> {
        std::iter::successors(directory, |id| self.0[id].parent).collect()
    }
}
