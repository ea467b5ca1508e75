//! Handles the kernel's lock requests.

use super::FileSystem;
use crate::interface::{HandleNumber, LockRequest, ProcessTree};
use crate::kernel::OpenFile;
use crate::locks::{LockOwner, Locker};
use dfs_core::wire::metadata::{Lock, LockKind, LockMode};
use rustix::io::Errno;
use std::sync::Arc;

impl FileSystem {
    /// Sets the process tree that is used to find inherited locks. Later calls do nothing.
    ///
    /// Without a tree, a lock belongs only to the process that took it.
    pub fn connect_processes(&self, processes: Arc<dyn ProcessTree>) {
        self.volume.kernel.connect_processes(processes);
    }

    /// Takes, converts or releases a cluster-wide lock: flock(2) and fcntl_locking(2).
    ///
    /// The new holder sees everything that the previous holder wrote.
    ///
    /// # Errors
    /// `EAGAIN` for a conflict unless the request waits, `EDEADLK` if programs in this mount wait
    /// for each other, `ENOLCK` if there are too many locks, and `EIO` if the owner has lost a lock
    /// on this file.
    pub async fn lock(&self, handle: HandleNumber, request: LockRequest) -> Result<(), Errno> {
        let file = self.volume.kernel.file(handle)?;
        let locker = locker(self.caller.process, handle, &file, &request)?;
        let LockRequest { mode, range, waits, .. } = request;
        self.volume.names.expire_after_pause().await;

        // A request without a mode is an unlock.
        let Some(mode) = mode else {
            return self.volume.locks.weaken(&file, locker.owner, range, None).await;
        };

        // A file in a snapshot is immutable. Refuse exclusive locks, so that shared locks always
        // succeed and need no tracking.
        if let Err(refusal) = file.inode.check_mutable() {
            return (mode == LockMode::Shared).ok_or(refusal);
        }

        // Release a shared `flock` before upgrading it, as Linux does. Otherwise two programs that
        // both upgrade would deadlock.
        if locker.owner.kind == LockKind::Flock && mode == LockMode::Exclusive {
            let is_shared = self.volume.locks.strongest_lock(&file, locker.owner, &range)
                == Some(LockMode::Shared);
            if is_shared {
                self.volume.locks.weaken(&file, locker.owner, range.clone(), None).await?;
            }
        }

        // `Locks::lock` only strengthens the owner's locks. The second call performs a downgrade,
        // if this is one.
        self.volume.locks.lock(&file, locker, &locker.lock(range.clone(), mode), waits).await?;
        self.volume.locks.weaken(&file, locker.owner, range, Some(mode)).await
    }

    /// Returns a lock that conflicts with the requested one: `F_GETLK`.
    ///
    /// A lock on another machine is reported with process id zero.
    pub async fn find_conflict(
        &self,
        handle: HandleNumber,
        request: LockRequest,
    ) -> Result<Option<Lock>, Errno> {
        let file = self.volume.kernel.file(handle)?;
        let locker = locker(self.caller.process, handle, &file, &request)?;
        let lock = locker.lock(request.range, request.mode.ok_or(Errno::INVAL)?);

        // A file in a snapshot can have only shared locks, which are not tracked.
        if file.inode.id.is_in_snapshots() {
            return Ok(None);
        }
        self.volume.locks.find_conflict(&file, locker.owner, lock).await
    }
}

/// Checks a request's range, and describes who is taking the lock.
fn locker(
    process: u32,
    handle: HandleNumber,
    file: &OpenFile,
    request: &LockRequest,
) -> Result<Locker, Errno> {
    if request.range.is_empty() || request.range.end > Lock::WHOLE_FILE.end {
        return Err(Errno::INVAL);
    }

    let owner = LockOwner { kind: request.kind, id: request.owner };
    let number = file.inode.number();
    Ok(Locker { owner, handle, number, process, opener: file.opener })
}
