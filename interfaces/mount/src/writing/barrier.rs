//! Stores the writes to open files for a call that names none of these files.
//!
//! New versions in a versioned bucket are skipped: only their own `fsync` or `close` publishes
//! them.

use super::Writing;
use crate::entry_name::EntryName;
use crate::error::errno;
use crate::inode::Inode;
use dfs_client::InodeId;
use dfs_core::limit::DEPTH_MAX;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Writing {
    /// Stores a program's writes before it removes or moves `name`, which may be its lock file.
    ///
    /// The program includes its ancestors and descendants, because a shell keeps a file open while
    /// its child runs `rmdir`. Other programs' writes stay, so that `rm -r` ends no streams.
    pub async fn store_before_removal(&self, name: &EntryName, process: u32) -> Result<(), Errno> {
        let removed_id = self.names.live.named(name).map(|inode| inode.id);
        let mut inodes = BTreeMap::new();
        for file in self.kernel.open_files() {
            let inode = &file.inode;
            let is_changed = file.is_writer && inode.has_changes() && is_seen_by_others(inode);
            if !is_changed || Some(inode.id) == removed_id {
                continue;
            }

            let writer = inode.state.lock().pending().process;
            if self.may_be_related(process, file.opener) || self.may_be_related(process, writer) {
                inodes.insert(inode.id, Arc::clone(inode));
            }
        }

        for inode in inodes.values() {
            let lock = self.losses.lock_inode(inode).await;
            let error = Box::pin(self.write_back.store_early(inode, lock)).await.err();

            // Keep the lock while the cluster does not respond. Go on after other errors, which the
            // file's handles report: a removal may be what frees the missing space.
            if error == Some(Errno::IO) && inode.has_changes() {
                return Err(Errno::IO);
            }
        }
        Ok(())
    }

    /// Returns true if `caller` is unknown, or is `other`, its ancestor or its descendant.
    fn may_be_related(&self, caller: u32, other: u32) -> bool {
        let descends_from = |process, ancestor| {
            self.kernel.processes().is_some_and(|tree| tree.ancestors(process).contains(&ancestor))
        };

        caller == 0
            || caller == other
            || (other != 0 && (descends_from(caller, other) || descends_from(other, caller)))
    }

    /// Stores the files below a directory and its queued changes, for `fsync` on the directory.
    ///
    /// A failure does not keep the other files from being stored.
    pub async fn synchronise_directory(&self, directory: &Inode) -> Result<(), Errno> {
        let mut inodes = self.losses.changed_files();
        let open_files = self.kernel.open_files().into_iter().map(|file| Arc::clone(&file.inode));
        inodes.extend(open_files.filter(|inode| {
            !inode.has_changes() && self.context.queue.is_queued(inode.cluster_id())
        }));
        inodes.retain(|inode| is_seen_by_others(inode) && self.may_be_below(inode, directory.id));

        let mut outcome = Ok(());
        for inode in &inodes {
            // A stopped subqueue stores nothing, and reports its losses by itself.
            let subqueue = inode.subqueue();
            if self.losses.check_subqueue(subqueue).is_ok() {
                let lock = self.losses.lock_inode(inode).await;
                let stored = Box::pin(self.write_back.store(inode, lock)).await.map(drop);
                outcome = outcome.and(stored);
            }
        }

        outcome?;
        self.context.queue.settle(directory.id).await.map_err(errno)
    }

    /// Returns false only if the cached names show that a file is outside `directory`.
    fn may_be_below(&self, inode: &Inode, directory: InodeId) -> bool {
        let live = &self.names.live;
        if inode.state.lock().links().has_several() {
            return true;
        }

        // Bound the walk, because concurrent renames can make cached parents form a cycle.
        let parent = |id: &InodeId| live.first_name(*id).map(|name| name.directory);
        let mut ancestors = std::iter::successors(Some(inode.id), parent).take(DEPTH_MAX);
        ancestors.find(|id| *id == directory || *id == live.root()).is_none_or(|id| id == directory)
    }
}

/// Returns true if storing a file's writes shows them to other machines.
fn is_seen_by_others(inode: &Inode) -> bool {
    let state = inode.state.lock();
    !state.links().is_nameless() && !state.lifecycle().is_versioned()
}
