//! Fences the programs that have lost a lock: their changes fail with `EIO`.
//!
//! A change under a lock names the mount's session, so that the cluster refuses it once that has
//! ended.

use super::Locks;
use crate::interface::HandleNumber;
use crate::kernel::OpenFile;
use dfs_client::SessionId;
use rustix::io::Errno;

impl Locks {
    /// Returns the session if the caller holds locks, so that its changes can be fenced.
    ///
    /// Fails with `EIO` if the caller has lost a lock.
    pub fn session_of(&self, process: u32) -> Result<Option<SessionId>, Errno> {
        let has_locks = self.claims.check_process(process, self.kernel.processes())?;
        Ok(if has_locks { self.context.session.id() } else { None })
    }

    /// Returns the session that fences a change, if the caller holds locks or the file is locked.
    ///
    /// Fails with `EIO` if the caller or the handle has lost a lock. Checking the handle covers
    /// memory-mapped pages, which the kernel writes without naming a process.
    pub fn session_through(
        &self,
        process: u32,
        handle: HandleNumber,
        file: &OpenFile,
    ) -> Result<Option<SessionId>, Errno> {
        Ok(self.session_of(process)?.or(self.session_of_handle(file, handle)?))
    }

    /// Returns the session if a handle's file is locked. Fails if the handle has lost a lock.
    pub fn session_of_handle(
        &self,
        file: &OpenFile,
        handle: HandleNumber,
    ) -> Result<Option<SessionId>, Errno> {
        let has_locks = self.claims.check_handle(file.inode.cluster_id(), handle)?;
        Ok(if has_locks { self.context.session.id() } else { None })
    }

    /// Records in the session that a change through a handle failed with `EIO`.
    ///
    /// The program cannot tell what was stored, so its locks must not be restored if the session
    /// expires.
    pub fn handle_failure(
        &self,
        process: u32,
        handle: HandleNumber,
        file: &OpenFile,
        error: Errno,
    ) {
        if error == Errno::IO {
            self.context
                .session
                .record_failure(self.session_through(process, handle, file).ok().flatten());
        }
    }
}
