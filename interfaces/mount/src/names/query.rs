//! Requests inodes, names and listings from the cluster, either from the live tree or from a
//! snapshot. A read lease answers like a request that takes no time.

use super::Names;
use crate::entry_name::EntryName;
use crate::error::errno;
use dfs_client::{InodeId, NameBytes};
use dfs_core::wire::metadata::{
    EntryPage, FoundEntry, ListInSnapshot, OpenInSnapshot, OpenedEntry, SNAPSHOTS_DIRECTORY,
};
use rustix::io::Errno;

impl Names {
    /// Requests the state of an inode. The name in the reply is meaningful only in a snapshot.
    pub(super) async fn request_inode(&self, id: InodeId) -> Result<FoundEntry, Errno> {
        // An inode in a snapshot needs another request, which starts at its revision and has no
        // further name.
        let Some(start) = self.live.in_snapshot(id)? else {
            return self.context.leases.find(id).await.map_err(errno);
        };

        let OpenedEntry { entry, rights, is_sealed, is_read_only, .. } = self
            .context
            .client
            .tree()
            .open_in_snapshot(&OpenInSnapshot { start, name: None })
            .await
            .map_err(errno)?;
        Ok(FoundEntry { entry, rights, is_sealed, is_read_only })
    }

    /// Requests the entry with this name.
    pub async fn request_name(&self, name: &EntryName) -> Result<OpenedEntry, Errno> {
        let tree = self.context.client.tree();
        let path = name.path()?;

        // Only the cluster resolves this name, so it must know the directory.
        if name.name == SNAPSHOTS_DIRECTORY && self.context.queue.is_unstored(name.directory) {
            self.context.wait_for_queued(name.directory).await.map_err(errno)?;
        }

        match self.live.in_snapshot(name.directory)? {
            Some(start) => {
                tree.open_in_snapshot(&OpenInSnapshot { start, name: Some(path.name) }).await
            }
            None => self.context.leases.open(path).await,
        }
        .map_err(errno)
    }

    /// Requests the next entries of a directory.
    pub(super) async fn request_entries(
        &self,
        start: InodeId,
        after: Option<NameBytes>,
        limit: u32,
    ) -> Result<EntryPage, Errno> {
        let tree = self.context.client.tree();
        match self.live.in_snapshot(start)? {
            Some(directory) => {
                tree.list_in_snapshot(ListInSnapshot { directory, after, limit }).await
            }
            None => self.context.leases.list(start, after, limit).await,
        }
        .map_err(errno)
    }
}
