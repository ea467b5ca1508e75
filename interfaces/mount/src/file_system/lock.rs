//! Handles the kernel's lock requests.
//!
//! A program that has lost a lock is fenced: its changes fail with `EIO`.

use super::FileSystem;
use crate::interface::{HandleNumber, LockRequest, ProcessTree};
use crate::lock_table::{LockOwner, Locker};
use crate::volume::OpenFile;
use dfs_client::SessionId;
use dfs_core::wire::metadata::{Lock, LockKind, LockMode};
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl FileSystem {
    /// Sets the process tree that is used to find inherited locks. Later calls do nothing.
    ///
    /// Without a tree, a lock belongs only to the process that took it.
    pub fn connect_processes(&self, processes: Arc<dyn ProcessTree>) {
        self.volume.connect_processes(processes);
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
        let file = self.volume.file(handle)?;
        let locker = self.locker(handle, &file, &request)?;
        let LockRequest { mode, range, waits, .. } = request;

        // A request without a mode is an unlock.
        let Some(mode) = mode else { return self.unlock(&file, locker.owner, range, None).await };

        // A file in a snapshot is immutable. Refuse exclusive locks, so that shared locks always
        // succeed and need no tracking.
        if let Err(refusal) = file.inode.check_mutable() {
            return if mode == LockMode::Shared { Ok(()) } else { Err(refusal) };
        }

        // Release a shared `flock` before upgrading it, as Linux does. Otherwise two programs that
        // both upgrade would deadlock.
        if locker.owner.kind == LockKind::Flock && mode == LockMode::Exclusive {
            let is_shared =
                self.volume.strongest_lock(&file, locker.owner, &range) == Some(LockMode::Shared);
            if is_shared {
                self.unlock(&file, locker.owner, range.clone(), None).await?;
            }
        }

        // `Volume::lock` only strengthens the owner's locks. The second call performs a downgrade,
        // if this is one.
        self.volume.lock(&file, locker, &locker.lock(range.clone(), mode), waits).await?;
        self.unlock(&file, locker.owner, range, Some(mode)).await
    }

    /// Returns a lock that conflicts with the requested one: `F_GETLK`.
    ///
    /// A lock on another machine is reported with process id zero.
    pub async fn find_conflict(
        &self,
        handle: HandleNumber,
        request: LockRequest,
    ) -> Result<Option<Lock>, Errno> {
        let file = self.volume.file(handle)?;
        let locker = self.locker(handle, &file, &request)?;
        let lock = locker.lock(request.range, request.mode.ok_or(Errno::INVAL)?);

        // A file in a snapshot can have only shared locks, which are not tracked.
        if file.inode.id.is_in_snapshots() {
            return Ok(None);
        }
        self.volume.find_conflict(&file, locker.owner, lock).await
    }

    /// Releases the record locks of a process that closes a descriptor of the file.
    pub(super) async fn unlock_process(&self, file: &Arc<OpenFile>, id: u64) -> Result<(), Errno> {
        let owner = LockOwner { kind: LockKind::Record, id };
        // `close_lockers` forgets the locks that the owner lost with an expired session. Then
        // release the rest (mode `None`).
        self.volume.close_lockers(file, |locker| locker.owner == owner);
        let outcome = self.unlock(file, owner, Lock::WHOLE_FILE, None).await;

        // Clear the owner's lost locks again, because the session may have ended during the unlock.
        self.volume.close_lockers(file, |locker| locker.owner == owner);
        outcome
    }

    /// Releases the locks of an open file description. Errors are only logged.
    pub(super) async fn unlock_handle(&self, file: &OpenFile, handle: HandleNumber) {
        let uses_handle = |locker: &Locker| locker.handle == handle;
        // `close_lockers` forgets the locks that were lost with an expired session, and returns the
        // owners that still hold some.
        for owner in self.volume.close_lockers(file, uses_handle) {
            let _ = self.volume.unlock(file, owner, Lock::WHOLE_FILE, None).await;
        }

        // Clear the handle's lost locks again, because the session may have ended during an unlock.
        self.volume.close_lockers(file, uses_handle);
    }

    /// Returns the session if the caller holds locks, so that its changes can be fenced.
    ///
    /// Fails with `EIO` if the caller has lost a lock, or an exclusive create.
    pub(super) fn session(&self) -> Result<Option<SessionId>, Errno> {
        self.volume.check_fence(self.caller.process)?;
        self.volume.session_of_process(self.caller.process)
    }

    /// Returns the session that fences a change, if the caller holds locks or the file is locked.
    ///
    /// Fails with `EIO` if the caller or the handle has lost a lock. Checking the handle covers
    /// memory-mapped pages, which the kernel writes without naming a process.
    pub(super) fn session_through(
        &self,
        handle: HandleNumber,
        file: &OpenFile,
    ) -> Result<Option<SessionId>, Errno> {
        Ok(self.session()?.or(self.volume.session_of_handle(file, handle)?))
    }

    /// Records in the session that a change through a handle failed with `EIO`.
    ///
    /// The program cannot tell what was stored, so its locks must not be restored if the session
    /// expires.
    pub(super) fn handle_failure(&self, handle: HandleNumber, file: &OpenFile, error: Errno) {
        if error == Errno::IO {
            self.volume.record_failure(self.session_through(handle, file).ok().flatten());
        }
    }

    /// Weakens an owner's locks in a range to `mode`, or releases them if it is `None`.
    async fn unlock(
        &self,
        file: &Arc<OpenFile>,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) -> Result<(), Errno> {
        // Do nothing if the locks are already weak enough: `None` < `Shared` < `Exclusive`.
        if self.volume.strongest_lock(file, owner, &range) <= mode {
            return Ok(());
        }

        let volume = Arc::clone(&self.volume);
        let handle = Arc::clone(file);
        let outcome =
            self.run_to_end(async move { volume.unlock(&handle, owner, range, mode).await }).await;

        // The next holder does not see the changes that a stopped subqueue has dropped.
        let has_loss = file.has_loss_under_lock.swap(false, Ordering::Relaxed);
        self.volume.admit_change(file.subqueue)?;
        if has_loss { Err(Errno::IO) } else { outcome }
    }

    /// Checks a request's range, and describes who is taking the lock.
    fn locker(
        &self,
        handle: HandleNumber,
        file: &OpenFile,
        request: &LockRequest,
    ) -> Result<Locker, Errno> {
        if request.range.is_empty() || request.range.end > Lock::WHOLE_FILE.end {
            return Err(Errno::INVAL);
        }

        let owner = LockOwner { kind: request.kind, id: request.owner };
        let number = file.inode.number();
        Ok(Locker { owner, handle, number, process: self.caller.process, opener: file.opener })
    }
}
