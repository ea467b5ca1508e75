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
    /// Prepares a file in a versioned bucket for an `open` that writes its next version.
    ///
    /// The `open` must truncate the file, unless a new version (a *draft*) is already being
    /// written. Returns the inode's write lock if the caller must truncate it.
    pub(super) async fn prepare_draft(
        &self,
        inode: &Inode,
        flags: i32,
    ) -> Result<Option<WriteLock>, Errno> {
        let truncates = flags & O_TRUNC != 0;
        let is_read_only = flags & O_ACCMODE == O_RDONLY && !truncates;
        // There is nothing to prepare for a reader, or outside a versioned ("sealed") bucket.
        if !inode.is_sealed() || is_read_only {
            return Ok(None);
        }

        let lock = self.lock_inode(inode).await;
        let name = self.live.first_name(inode.id);
        let is_locked = self.claims.has_lockers(inode.cluster_id());
        inode.state.lock().prepare_draft(name, truncates, is_locked)?;
        Ok(truncates.then_some(lock))
    }

    /// Returns true if the file is an unpublished version that its opener can still write to.
    ///
    /// A `close` must not publish it yet. For the redirection `>`, a shell closes a duplicate
    /// descriptor before the first write, and each of its children closes one too.
    pub(super) async fn is_draft_still_open(&self, file: &OpenFile) -> bool {
        let name = match file.inode.state.lock().lifecycle() {
            Lifecycle::Draft(draft) => draft.path.name.clone(),
            _ => return false,
        };
        let Some(processes) = self.processes.get().cloned() else { return false };
        let opener = file.opener;
        let number = file.inode.number();

        // Use a timeout, because reading `/proc` can block on a process that is waiting for this
        // request.
        let check =
            self.world.scope.blocking(move || processes.can_write(opener, number, name.as_bytes()));
        matches!(self.world.scope.timeout(CACHE_TIME, check).await, Ok(Ok(true)))
    }

    /// Unlinks an unpublished draft, and deletes the version that it would have replaced.
    pub(super) async fn remove_draft(
        self: &Arc<Self>,
        inode: &Inode,
        parent: &Inode,
        name: EntryName,
        tree: &Tree,
    ) -> Result<(), Errno> {
        // In a sticky directory, leave any version whose owner the kernel has not checked.
        let is_sticky = self.is_sticky(parent);
        let expected = inode.state.lock().checked_version().filter(|_| is_sticky);
        let has_version = inode.state.lock().lifecycle().replaced_path().is_some();

        if has_version && (expected.is_some() || !is_sticky) {
            match tree.delete(name.path()?, expected).await {
                Ok(_) | Err(ClientError::NotFound { .. }) => {}
                Err(error) => return Err(stale_errno(error)),
            }
        }

        inode.state.lock().handle_unlinked(Instant::now());
        // Remove the name from the cache: it has no inode now, and the time of the change is
        // unknown.
        self.live.record_name(name, None, None);
        Ok(())
    }
}
