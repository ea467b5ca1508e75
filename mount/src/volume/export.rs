//! Finds the inodes of file handles, for NFS servers and open_by_handle_at(2). A handle has the id of its inode in the cluster.

use super::Volume;
use crate::error::errno;
use crate::inode::Inode;
use crate::interface::InodeNumber;
use dfs_client::{FileTarget, InodeId, Revision};
use dfs_core::id::CommitNumber;
use dfs_core::wire::metadata::ListEntry;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Returns the inode of a handle. Fails with `ESTALE` if it has no name below the mounted directory.
    pub async fn find_by_handle(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let id = self.live.id(number);
        let is_in_use = |inode: &Arc<Inode>| id == self.live.root() || inode.is_open();
        if let Some(inode) = self.live.get(id).filter(is_in_use) {
            return Ok(inode);
        }
        // For a directory that lists snapshots, check that their root is below the mounted directory. The id does not prove
        // that, because these directories share a series of ids.
        if let Some(Revision { inode: root, commit: CommitNumber::NOW }) = self.live.in_snapshot(id)? {
            Box::pin(self.find_by_handle(self.live.number(root.original()))).await?;
        }
        let tree = self.client.tree();
        let asked = Instant::now();
        let found = self.request_inode(id).await?;
        let name = match &found.entry {
            Some(ListEntry::File(file)) if file.links > 0 => &file.name,
            Some(ListEntry::Directory(directory)) if id != InodeId::ROOT => &directory.name,
            _ => return Err(Errno::STALE),
        };
        // Skip the check of the path if the mount has found the inode by name: the cluster reports only one of a file's hard links.
        // Inodes in a snapshot have ids only after a lookup below the mounted directory.
        let is_known = self.live.name_count(id) > 0 || id.is_in_snapshots() && !self.live.root().is_in_snapshots();
        if self.live.root() != InodeId::ROOT && !is_known {
            match tree.find(FileTarget::Inode(self.live.root())).await.map_err(errno)? {
                Some(ListEntry::Directory(root)) if name.as_bytes().starts_with(&root.name.prefix()) => {}
                _ => return Err(Errno::STALE),
            }
        }
        let inode = self.live.get_or_create(found.entry.as_ref().ok_or(Errno::STALE)?, asked);
        inode.state.lock().handle_found(found.entry.as_ref(), asked);
        inode.state.lock().handle_rules(&found);
        Ok(inode)
    }

    /// Returns the parent of a directory. The mounted directory is its own parent.
    pub async fn find_parent(self: &Arc<Self>, directory: &Arc<Inode>) -> Result<Arc<Inode>, Errno> {
        self.update_attributes(directory).await?;
        let parent = if directory.id == self.live.root() { directory.id } else { self.live.parent_of(directory) };
        self.find_by_handle(self.live.number(parent)).await
    }
}
