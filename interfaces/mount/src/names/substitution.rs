//! Repeats the kernel's permission checks where the mount continues with another inode.
//!
//! That happens when a vanished directory returns, and when a new file or a draft finds its name
//! taken. docs/internals/mount.md has the rules.

use super::Names;
use crate::inode::Inode;
use crate::interface::Caller;
use crate::state::Validity;
use crate::state::permissions::{Permissions, SEARCH};
use dfs_client::FileInfo;
use dfs_core::limit::DEPTH_MAX;
use rustix::io::Errno;
use tokio::time::Instant;

impl Names {
    pub fn permissions(&self, inode: &Inode) -> Permissions {
        inode.state.lock().shown().permissions(self.context.owner())
    }

    /// Returns true if the kernel lets only their owners remove or replace a directory's files.
    pub fn is_sticky(&self, directory: &Inode) -> bool {
        !self.context.settings.is_personal && self.permissions(directory).is_sticky
    }

    /// Remembers who opened a file with these flags, unless only grants decide in this mount.
    pub fn record_opener(&self, inode: &Inode, caller: Caller, flags: i32) {
        if !self.context.settings.is_personal {
            inode.state.lock().edit().record_opener(caller, flags);
        }
    }

    /// Checks that the changes of a new file or a draft may go to `file`, which has its name.
    pub fn admit_substitute(&self, inode: &Inode, file: &FileInfo) -> Result<(), Errno> {
        inode
            .state
            .lock()
            .commits()
            .admit_substitute(file, self.context.owner(), |caller| self.kernel.credentials(caller))
    }

    /// Fails with `ESTALE` if the kernel may have checked `user` against another file.
    pub fn check_user(&self, inode: &Inode, user: u32) -> Result<(), Errno> {
        if self.context.settings.is_personal {
            return Ok(());
        }
        inode.state.lock().shown().check_user(user, self.context.owner())
    }

    /// Checks that a program in a vanished directory may continue in its successor.
    ///
    /// The successor must have the permissions that the kernel checked, and the program must be
    /// able to reach it from the mount point. Otherwise this fails with `ESTALE`.
    pub(super) async fn admit_successor(
        &self,
        directory: &Inode,
        successor: &Inode,
        caller: Caller,
    ) -> Result<(), Errno> {
        // The only user of a mount has all the rights of its certificate anyway.
        if !self.context.settings.allows_others {
            return Ok(());
        }
        if self.permissions(successor) != self.permissions(directory) {
            return Err(Errno::STALE);
        }

        let program = self.kernel.credentials(caller);
        let mut id = self.live.parent_of(successor);
        // Bound the walk, because concurrent renames can make cached parents form a cycle.
        for _ in 0..DEPTH_MAX {
            let ancestor = self.load(id).await?;
            let is_old = ancestor.state.lock().needs_refresh(Instant::now());
            let is_gone = is_old && self.refresh(&ancestor).await? == Validity::Gone;
            if is_gone || !self.permissions(&ancestor).allows(&program, SEARCH) {
                break;
            }

            if id == self.live.root() {
                return Ok(());
            }
            id = self.live.parent_of(&ancestor);
        }

        Err(Errno::STALE)
    }
}
