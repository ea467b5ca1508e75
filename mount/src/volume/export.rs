//! Finds the inodes of file handles, for NFS servers and open_by_handle_at(2). A handle has the id of its inode in the cluster.

use super::Volume;
use crate::error::errno;
use crate::inode::Inode;
use crate::interface::InodeNumber;
use dfs_client::{FileTarget, InodeId};
use dfs_core::wire::metadata::ListEntry;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Returns the inode of a handle. Fails with `ESTALE` if it has no name below the mounted directory.
    pub async fn find_by_handle(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let id = self.live.id(number);
        let is_in_use = |inode: &Arc<Inode>| id == self.live.root || inode.state.lock().handles > 0;
        if let Some(inode) = self.live.get(id).filter(is_in_use) {
            return Ok(inode);
        }
        let (tree, asked) = (self.client.tree(), Instant::now());
        let found = tree.find_with_rights(FileTarget::Inode(id)).await.map_err(errno)?;
        let name = match &found.entry {
            Some(ListEntry::File(file)) if file.links > 0 => &file.name,
            Some(ListEntry::Directory(directory)) if id != InodeId::ROOT => &directory.name,
            _ => return Err(Errno::STALE),
        };
        // The cluster tells only one name of a file with several.
        let is_known = self.live.names.lock().of(id).len() > 0;
        if self.live.root != InodeId::ROOT && !is_known {
            match tree.find(FileTarget::Inode(self.live.root)).await.map_err(errno)? {
                Some(ListEntry::Directory(root)) if name.as_bytes().starts_with(&root.name.prefix()) => {}
                _ => return Err(Errno::STALE),
            }
        }
        let inode = self.live.get_or_create(found.entry.as_ref().ok_or(Errno::STALE)?, asked);
        inode.state.lock().handle_found(found.entry.as_ref(), asked);
        inode.state.lock().handle_rules(&found);
        Ok(inode)
    }

    /// Returns the directory that has a directory. The mounted one has itself.
    pub async fn find_parent(self: &Arc<Self>, directory: &Arc<Inode>) -> Result<Arc<Inode>, Errno> {
        self.update_attributes(directory).await?;
        let parent = if directory.id == self.live.root { directory.id } else { directory.state.lock().parent };
        self.find_by_handle(self.live.number(parent)).await
    }
}
