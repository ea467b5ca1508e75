//! Stores the writes to open files for a call that names none of these files.
//!
//! New versions in a versioned bucket are skipped: only their own `fsync` or `close` publishes
//! them.

use super::{Durability, Writing};
use crate::entry_name::EntryName;
use crate::error::errno;
use crate::inode::{Inode, WriteLock};
use crate::limit::UPDATED_FILES_MAX;
use dfs_client::InodeId;
use dfs_core::limit::DEPTH_MAX;
use futures_util::future::join_all;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::{Instant, sleep_until};

impl Writing {
    /// Stores the writes to all open files before `process` removes or moves `name`.
    ///
    /// Any name may be a lock file, and nothing shows whose writes it protects. Its next holder may
    /// come at any time, even while this mount is cut off, so a recall could not fetch them later.
    pub async fn store_before_removal(&self, name: &EntryName, process: u32) -> Result<(), Errno> {
        let removed_file = self.names.live.named(name);
        let removed_id = removed_file
            .filter(|inode| !inode.state.lock().links().has_several())
            .map(|inode| inode.id);

        let mut inodes = BTreeMap::new();
        for file in self.kernel.open_files().iter().filter(|file| file.is_writer) {
            let inode = &file.inode;
            if self.is_unstored(inode) && is_seen_by_others(inode) && Some(inode.id) != removed_id {
                inodes.insert(inode.id, Arc::clone(inode));
            }
        }

        let inodes: Vec<_> = inodes.into_values().collect();
        for inodes in inodes.chunks(UPDATED_FILES_MAX) {
            let stores: Vec<_> =
                inodes.iter().map(|inode| self.store_for_removal(inode, process)).collect();
            join_all(stores).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Returns true if `close` would have to wait for changes of a file.
    fn is_unstored(&self, inode: &Inode) -> bool {
        inode.has_changes()
            || (!self.context.writes_back() && self.context.queue.is_queued(inode.cluster_id()))
    }

    /// Stores one file for a removal by `process`, and pauses the writes of other processes to it.
    async fn store_for_removal(&self, inode: &Arc<Inode>, process: u32) -> Result<(), Errno> {
        // A stopped subqueue stores nothing, and reports its losses by itself.
        if self.context.writes_back() && self.losses.check_subqueue(inode.subqueue()).is_err() {
            return Ok(());
        }

        let start = Instant::now();
        let lock = self.losses.lock_inode(inode).await;
        let is_own = process != 0 && inode.state.lock().pending().process == process;
        let pauses = inode.has_changes() && !is_own;

        let durability = self.deferred.close_durability();
        match Box::pin(self.write_back.store_or_record(inode, lock, durability)).await {
            Ok(_lock) if pauses => {
                inode.state.lock().commits().pause_writes(start, Instant::now());
                Ok(())
            }
            // Keep the name while the cluster does not respond. Go on after other errors, which the
            // file's handles report: a removal may be what frees the missing space.
            Err(Errno::IO) if self.is_unstored(inode) => Err(Errno::IO),
            _ => Ok(()),
        }
    }

    /// Takes a file's write lock for a write, once the pause after a removal has ended.
    pub(super) async fn lock_after_pause(&self, inode: &Inode) -> WriteLock {
        loop {
            let lock = self.losses.lock_inode(inode).await;
            let Some(end) = inode.state.lock().plan().pause_end(Instant::now()) else {
                return lock;
            };

            drop(lock);
            Box::pin(sleep_until(end)).await;
        }
    }

    /// Stores the files below a directory and its queued changes, for `fsync` on the directory.
    ///
    /// A failure does not keep the other files from being stored. Unfinished files stay so, because
    /// the caller may be a database that knows nothing of them.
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
                let stored =
                    Box::pin(self.write_back.store_or_record(inode, lock, Durability::Stored))
                        .await
                        .map(drop);
                outcome = outcome.and(stored);
            }
        }

        outcome?;
        self.context.queue.settle(directory.id).await.map_err(errno)
    }

    /// Returns true if a file below a directory has a new version that is not published yet.
    pub fn has_drafts_below(&self, directory: InodeId) -> bool {
        let open_files = self.kernel.open_files().into_iter().map(|file| Arc::clone(&file.inode));
        let mut inodes = open_files.chain(self.losses.changed_files());
        inodes.any(|inode| inode.is_draft() && self.may_be_below(&inode, directory))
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
