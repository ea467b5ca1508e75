//! Remembers which directories the mount's user could list, so that no listing shrinks silently.
//!
//! Without the right `list`, the cluster shows only the subdirectories that lead to the user's
//! grants. `ls` needs that on the way to them. But a program that has seen more, such as
//! `rsync --delete`, would take the other entries for deleted. So a partial listing fails with
//! `EACCES` if the mount has ever known of the right on that directory or above it.

use super::Names;
use crate::inode::Inode;
use crate::limit::LISTABLE_TREES_MAX;
use dfs_client::{InodeId, Right, Rights};
use dfs_core::limit::DEPTH_MAX;
use dfs_core::wire::metadata::{EntryPage, ListEntry};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The roots of the trees that the user could list at some time. They outlast evicted inodes.
///
/// An id [in snapshots](InodeId::in_snapshots) stands for the tree in all snapshots.
#[derive(Default)]
pub struct ListableTrees(BTreeSet<InodeId>);

impl ListableTrees {
    /// Records the user's rights on a directory.
    pub fn add_rights(&mut self, directory: InodeId, rights: Rights) {
        if rights.has(Right::List) {
            self.insert(directory);
        }
        if rights.has(Right::ListHistory) {
            self.insert(directory.in_snapshots());
        }
    }

    fn insert(&mut self, root: InodeId) {
        if !self.is_full() {
            self.0.insert(root);
        }
    }

    /// A full set contains every tree, because a refusal is safer than a partial listing.
    fn contains(&self, root: InodeId) -> bool {
        self.is_full() || self.0.contains(&root)
    }

    fn is_full(&self) -> bool {
        self.0.len() >= LISTABLE_TREES_MAX
    }
}

impl Names {
    /// Remembers a directory that the user could list, unless its parent stands for it.
    pub fn remember_if_listable(&self, inode: &Inode) {
        let was_listable = |inode: &Inode| inode.state.lock().access().was_listable();
        if !inode.state.lock().is_directory() || !was_listable(inode) {
            return;
        }

        let parent = self.live.get(self.live.parent_of(inode));
        if !parent.is_some_and(|parent| was_listable(&parent))
            && let Ok(id) = self.tree_id(inode.id)
        {
            self.listable_trees.lock().insert(id);
        }
    }

    /// Fails with `EACCES` if a page that has just arrived omits entries that the user could list.
    pub(super) async fn check_page(
        &self,
        directory: &Arc<Inode>,
        page: &EntryPage,
    ) -> Result<(), Errno> {
        self.remember_if_listable(directory);

        // A partial listing has no files.
        let has_file = page.entries.iter().any(|entry| matches!(entry, ListEntry::File(_)));
        if has_file || !self.was_listable(Arc::clone(directory)).await? {
            return Ok(());
        }

        let reply = self.request_inode(directory.id).await?;
        let is_partial = reply.entry.is_some() && !reply.rights.has(Right::List);
        if is_partial { Err(Errno::ACCESS) } else { Ok(()) }
    }

    /// Returns true if the user could once list a directory, by a right on it or above it.
    async fn was_listable(&self, mut directory: Arc<Inode>) -> Result<bool, Errno> {
        let is_in_snapshots = directory.id.is_in_snapshots();

        for _ in 0..DEPTH_MAX {
            // The right to list a live directory says nothing about its snapshots.
            let was_listable = directory.state.lock().access().was_listable()
                && directory.id.is_in_snapshots() == is_in_snapshots;
            let id = self.tree_id(directory.id)?;
            let id = if is_in_snapshots { id.in_snapshots() } else { id };
            if was_listable || self.listable_trees.lock().contains(id) {
                return Ok(true);
            }

            if directory.id == self.live.root() || directory.id == InodeId::ROOT {
                break;
            }
            directory = self.load(self.live.parent_of(&directory)).await?;
        }
        Ok(false)
    }

    /// Returns a directory's id in [`ListableTrees`].
    fn tree_id(&self, id: InodeId) -> Result<InodeId, Errno> {
        Ok(self.live.in_snapshot(id)?.map_or(id, |revision| revision.inode))
    }
}
