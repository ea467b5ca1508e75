//! Creates, opens and unlinks files in a bucket with versioning.
//! [`Lifecycle`](crate::state::Lifecycle) has their states.

use super::{Requester, Writing};
use crate::entry_name::EntryName;
use crate::error::{errno, stale_errno};
use crate::inode::{Inode, WriteLock};
use dfs_client::{ClientError, FileInfo, FilePath, Tree};
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect, FileAttributes};
use libc::{O_ACCMODE, O_RDONLY, O_TRUNC};
use rustix::io::Errno;
use tokio::time::Instant;

impl Writing {
    /// Takes a free name in a versioned bucket for an exclusive create, or fails with `EEXIST`.
    ///
    /// Returns the empty file that holds the name. It is unfinished, so it is no S3 version.
    pub(super) async fn create_placeholder(
        &self,
        path: &FilePath,
        attributes: FileAttributes,
        requester: Requester,
    ) -> Result<FileInfo, Errno> {
        let target = CommitTarget::Path(path.clone(), attributes.into());
        let mut commit = Commit { is_unfinished: true, ..Commit::whole(target, Expect::Absent, 0) };
        let writer = self.context.client.writer();
        let writer = writer
            .in_session(requester.session)
            .in_subqueue(requester.subqueue)
            .for_program(requester.program());

        match Box::pin(writer.write(&mut commit)).await.map_err(errno) {
            Ok(committed) => Ok(committed.file),
            // Another machine has given the name to a directory.
            Err(Errno::NOTDIR) => Err(Errno::EXIST),
            Err(error) => Err(error),
        }
    }

    /// Prepares a file in a versioned bucket for an `open` that writes its next version.
    ///
    /// The `open` must truncate the file, unless a new version (a *draft*) is already being
    /// written. Returns the inode's write lock if the caller must truncate it.
    pub async fn prepare_draft(
        &self,
        inode: &Inode,
        flags: i32,
        is_locked: impl FnOnce() -> bool,
    ) -> Result<Option<WriteLock>, Errno> {
        let truncates = flags & O_TRUNC != 0;
        let is_read_only = flags & O_ACCMODE == O_RDONLY && !truncates;
        // There is nothing to prepare for a reader, or outside a versioned bucket.
        if !inode.is_write_once() || is_read_only {
            return Ok(None);
        }

        let lock = self.losses.lock_inode(inode).await;
        let name = self.names.live.first_name(inode.id);
        // Ask first, because the answer needs the inode's state.
        let is_locked = is_locked();
        inode.state.lock().edit().prepare_draft(name, truncates, is_locked)?;
        Ok(truncates.then_some(lock))
    }

    /// Unlinks an unpublished draft, and deletes the file that it would have replaced.
    pub(super) async fn remove_draft(
        &self,
        inode: &Inode,
        parent: &Inode,
        name: EntryName,
        tree: &Tree,
    ) -> Result<(), Errno> {
        // In a sticky directory, leave any version whose owner the kernel has not checked.
        let is_sticky = self.names.is_sticky(parent);
        let expected = inode.state.lock().shown().checked_version().filter(|_| is_sticky);
        let has_version = inode.state.lock().lifecycle().replaced_path().is_some();
        let placeholder = inode.state.lock().lifecycle().placeholder();

        if placeholder.is_some() || (has_version && (expected.is_some() || !is_sticky)) {
            match tree.delete(name.path()?, placeholder.or(expected)).await {
                Ok(_) | Err(ClientError::NotFound { .. }) => {}
                Err(error) => return Err(stale_errno(error)),
            }
        }

        inode.state.lock().handle_unlinked(Instant::now());
        // Remove the name from the cache: it has no inode now, and the time of the change is
        // unknown.
        self.names.live.record_name(name, None, None);
        Ok(())
    }
}
