//! Opens, closes and unlinks files in a bucket with versioning. [`Lifecycle`] has their states.

use super::{OpenFile, Volume};
use crate::error::stale_errno;
use crate::inode::{Inode, WriteLock};
use crate::limit::CACHE_TIME;
use crate::names::EntryName;
use crate::state::Lifecycle;
use dfs_client::{ClientError, Tree};
use libc::{O_ACCMODE, O_RDONLY, O_TRUNC};
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Lets a program open a sealed file for writing if it empties the file, or if the file is still being written here.
    /// Returns the lock of the inode if the caller must empty the file.
    pub(super) async fn prepare_draft(&self, inode: &Inode, flags: i32) -> Result<Option<WriteLock>, Errno> {
        let truncates = flags & O_TRUNC != 0;
        if !inode.is_sealed() || flags & O_ACCMODE == O_RDONLY && !truncates {
            return Ok(None);
        }
        let lock = self.lock_inode(inode).await;
        let name = self.live.first_name(inode.id);
        let is_locked = self.claims.has_lockers(inode.cluster_id());
        inode.state.lock().prepare_draft(name, truncates, is_locked)?;
        Ok(truncates.then_some(lock))
    }

    /// Returns true if this is a draft, and the process that has opened it can still write to it. A shell closes a duplicate
    /// before the first write of `>`, and each of its children closes one too.
    pub(super) async fn has_further_descriptor(&self, file: &OpenFile) -> bool {
        let name = if let Lifecycle::Draft(draft) = file.inode.state.lock().lifecycle() {
            Some(draft.path.name.clone())
        } else {
            None
        };
        let (Some(name), Some(processes)) = (name, self.processes.get().cloned()) else { return false };
        let opener = file.opener;
        let number = file.inode.number();
        // `/proc` can wait for a process that itself waits for this request.
        let check = self.world.scope.blocking(move || processes.can_write(opener, number, name.as_bytes()));
        matches!(self.world.scope.timeout(CACHE_TIME, check).await, Ok(Ok(true)))
    }

    /// Removes the name of a draft that is not published, and the version that has this name in the cluster.
    pub(super) async fn remove_draft(
        self: &Arc<Self>,
        inode: &Inode,
        name: EntryName,
        tree: &Tree,
    ) -> Result<(), Errno> {
        if inode.state.lock().lifecycle().replaced_path().is_some() {
            match tree.delete(name.path()?, None).await {
                Ok(_) | Err(ClientError::NotFound { .. }) => {}
                Err(error) => return Err(stale_errno(error)),
            }
        }
        inode.state.lock().handle_unlinked(Instant::now());
        self.live.record_name(name, None, None);
        Ok(())
    }
}
