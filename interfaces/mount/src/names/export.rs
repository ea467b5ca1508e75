//! Resolves file handles to inodes, for NFS servers and open_by_handle_at(2).
//!
//! A handle contains its inode's id in the cluster.

use super::Names;
use crate::error::errno;
use crate::inode::Inode;
use crate::interface::InodeNumber;
use dfs_client::{FileTarget, InodeId, Revision};
use dfs_core::types::id::CommitNumber;
use dfs_core::wire::metadata::ListEntry;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

impl Names {
    /// Resolves an NFS file handle, which contains an inode number.
    ///
    /// Fails with `ESTALE` if the inode has no name below the mounted directory.
    pub async fn find_by_handle(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let id = self.live.id(number)?;
        let is_in_use = |inode: &Arc<Inode>| id == self.live.root() || inode.is_open();
        if let Some(inode) = self.live.get(id).filter(is_in_use) {
            return Ok(inode);
        }

        // `CommitNumber::NOW` marks the virtual directory that lists the snapshots of `root`. Check
        // that `root` is inside the mount, because the id alone does not prove it.
        if let Some(Revision { inode: root, commit: CommitNumber::NOW }) =
            self.live.in_snapshot(id)?
        {
            Box::pin(self.find_by_handle(self.live.number(root.original()))).await?;
        }

        // Check that the inode's path is inside the mount, unless a lookup has already proved that.
        // The check could wrongly fail for a hard link, because the cluster reports only one path.
        // An inode in a snapshot gets its id only from a lookup.
        let was_looked_up = self.live.name_count(id) > 0
            || (id.is_in_snapshots() && !self.live.root().is_in_snapshots());
        let needs_path = self.live.root() != InodeId::ROOT && !was_looked_up;

        // Leases do not cover paths.
        if needs_path {
            self.context.wait_for_queued(id).await.map_err(errno)?;
        }
        let tree = self.context.client.tree();
        let asked_at = Instant::now();
        let reply = if needs_path && !id.is_in_snapshots() {
            tree.find_with_rights(FileTarget::Inode(id)).await.map_err(errno)?
        } else {
            self.request_inode(id).await?
        };
        let name = match &reply.entry {
            Some(ListEntry::File(file)) if file.links > 0 => &file.name,
            Some(ListEntry::Directory(directory)) if id != InodeId::ROOT => &directory.name,
            _ => return Err(Errno::STALE),
        };

        if needs_path {
            match tree.find(FileTarget::Inode(self.live.root())).await.map_err(errno)? {
                Some(ListEntry::Directory(root))
                    if name.as_bytes().starts_with(&root.name.prefix()) => {}
                _ => return Err(Errno::STALE),
            }
        }

        let inode = self.live.get_or_create(reply.entry.as_ref().ok_or(Errno::STALE)?, asked_at);
        inode.state.lock().handle_found(reply.entry.as_ref(), asked_at);
        inode.state.lock().adopt_access(&reply);
        Ok(inode)
    }

    /// Returns the parent of a directory. The mounted directory is its own parent.
    pub async fn find_parent(&self, directory: &Arc<Inode>) -> Result<Arc<Inode>, Errno> {
        let parent = if directory.id == self.live.root() {
            directory.id
        } else {
            self.live.parent_of(directory)
        };
        self.find_by_handle(self.live.number(parent)).await
    }
}
