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
        if !inode.state.lock().is_sealed || flags & O_ACCMODE == O_RDONLY && !truncates {
            return Ok(None);
        }
        let lock = self.lock_inode(inode).await;
        let name = self.live.names.lock().of(inode.id).next().cloned();
        let is_locked = self.claims.table.lock().of_file(inode.state.lock().id).next().is_some();
        let mut state = inode.state.lock();
        if !matches!(state.lifecycle, Lifecycle::Draft(_)) {
            if !truncates {
                return Err(Errno::PERM);
            } else if is_locked {
                // The locks would stay with the old version.
                return Err(Errno::BUSY);
            }
            if !matches!(state.lifecycle, Lifecycle::Published(..)) {
                state.open_version(name.ok_or(Errno::STALE)?.path()?);
            }
        }
        Ok(truncates.then_some(lock))
    }

    /// Returns true if this is a draft, and the process that has opened it can still write to it. A shell closes a duplicate
    /// before the first write of `>`, and each of its children closes one too.
    pub(super) async fn has_further_descriptor(&self, file: &OpenFile) -> bool {
        let name = if let Lifecycle::Draft(draft) = &file.inode.state.lock().lifecycle {
            Some(draft.path.name.clone())
        } else {
            None
        };
        let (Some(name), Some(processes)) = (name, self.processes.get().cloned()) else { return false };
        let (opener, number) = (file.opener, file.inode.number());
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
        if inode.state.lock().lifecycle.replaced_path().is_some() {
            match tree.delete(name.path()?, None).await {
                Ok(_) | Err(ClientError::NotFound { .. }) => {}
                Err(error) => return Err(stale_errno(error)),
            }
        }
        inode.state.lock().handle_unlinked(Instant::now());
        self.record_name(name, None, None);
        Ok(())
    }
}
