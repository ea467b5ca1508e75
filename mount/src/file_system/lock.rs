//! The requests of a kernel about locks, and the rule that a program that has lost a lock changes nothing.

use super::FileSystem;
use crate::interface::{HandleNumber, LockRequest, ProcessTree};
use crate::lock_table::{LockOwner, Locker};
use crate::volume::OpenFile;
use dfs_client::{SessionId, Tree};
use dfs_core::wire::metadata::{Lock, LockKind, LockMode};
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;

impl FileSystem {
    /// Sets who knows which processes have inherited a lock. Without it, only the process that takes a lock has it. Later calls do
    /// nothing.
    pub fn connect_processes(&self, processes: Arc<dyn ProcessTree>) {
        self.volume.connect_processes(processes);
    }

    /// Takes, converts or releases a lock for all machines: flock(2) and fcntl_locking(2). Afterwards the file has everything that
    /// the last holder has written.
    ///
    /// # Errors
    /// `EAGAIN` for a conflict unless the request waits, `EDEADLK` if programs in this mount wait for each other, `ENOLCK` if
    /// there are too many locks, and `EIO` if the owner has lost a lock on this file.
    pub async fn lock(&self, handle: HandleNumber, request: LockRequest) -> Result<(), Errno> {
        let file = self.volume.file(handle)?;
        let (locker, LockRequest { mode, range, waits, .. }) = (self.locker(handle, &file, &request)?, request);
        let Some(mode) = mode else { return self.unlock(&file, locker.owner, range, None).await };
        // Nothing can change a file in a snapshot. So it gets no exclusive lock, and a shared one excludes nobody.
        if let Err(refusal) = file.inode.check_mutable() {
            return if mode == LockMode::Shared { Ok(()) } else { Err(refusal) };
        }
        // As on Linux. Otherwise two programs that both convert a shared lock would wait for ever.
        if locker.owner.kind == LockKind::Flock && mode == LockMode::Exclusive {
            let is_shared = self.volume.strongest_lock(&file, locker.owner, &range) == Some(LockMode::Shared);
            if is_shared {
                self.unlock(&file, locker.owner, range.clone(), None).await?;
            }
        }
        self.volume.lock(&file, locker, &locker.lock(range.clone(), mode), waits).await?;
        self.unlock(&file, locker.owner, range, Some(mode)).await
    }

    /// Returns a lock that prevents the requested one: `F_GETLK`. The process of a lock on another machine is zero.
    pub async fn find_conflict(&self, handle: HandleNumber, request: LockRequest) -> Result<Option<Lock>, Errno> {
        let file = self.volume.file(handle)?;
        let locker = self.locker(handle, &file, &request)?;
        let lock = locker.lock(request.range, request.mode.ok_or(Errno::INVAL)?);
        if file.inode.id.is_in_snapshots() {
            return Ok(None);
        }
        self.volume.find_conflict(&file, locker.owner, lock).await
    }

    /// Releases the record locks of a process that closes a descriptor of the file.
    pub(super) async fn unlock_process(&self, file: &Arc<OpenFile>, id: u64) -> Result<(), Errno> {
        let owner = LockOwner { kind: LockKind::Record, id };
        self.volume.close_lockers(file, |locker| locker.owner == owner);
        let unlocked = self.unlock(file, owner, Lock::WHOLE_FILE, None).await;
        // The session may have ended meanwhile.
        self.volume.close_lockers(file, |locker| locker.owner == owner);
        unlocked
    }

    /// Releases the locks of an open file description. Only the log gets errors.
    pub(super) async fn unlock_handle(&self, file: &OpenFile, handle: HandleNumber) {
        let closes = |locker: &Locker| locker.handle == handle;
        for owner in self.volume.close_lockers(file, closes) {
            let _ = self.volume.unlock(file, owner, Lock::WHOLE_FILE, None).await;
        }
        self.volume.close_lockers(file, closes);
    }

    /// Returns the session on whose locks the changes of the caller depend. Fails with `EIO` if the caller has lost a lock.
    pub(super) fn session(&self) -> Result<Option<SessionId>, Errno> {
        self.volume.session_of_process(self.caller.process)
    }

    /// Like [`FileSystem::session`] for a change through a handle. Pages of mappings come from no process.
    pub(super) fn session_through(&self, handle: HandleNumber, file: &OpenFile) -> Result<Option<SessionId>, Errno> {
        Ok(self.session()?.or(self.volume.session_of_handle(file, handle)?))
    }

    /// Handles the error of a change through a handle. After `EIO`, the program cannot tell what was stored.
    pub(super) fn handle_failure(&self, handle: HandleNumber, file: &OpenFile, error: Errno) {
        if error == Errno::IO {
            self.volume.record_failure(self.session_through(handle, file).ok().flatten());
        }
    }

    /// Returns the tree for the changes of the caller.
    pub(super) fn tree(&self) -> Result<Tree, Errno> {
        Ok(self.volume.tree_in(self.session()?))
    }

    async fn unlock(
        &self,
        file: &Arc<OpenFile>,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) -> Result<(), Errno> {
        if self.volume.strongest_lock(file, owner, &range) <= mode {
            return Ok(());
        }
        let volume = Arc::clone(&self.volume);
        let file = Arc::clone(file);
        self.run_to_end(async move { volume.unlock(&file, owner, range, mode).await }).await
    }

    fn locker(&self, handle: HandleNumber, file: &OpenFile, request: &LockRequest) -> Result<Locker, Errno> {
        if request.range.is_empty() || request.range.end > Lock::WHOLE_FILE.end {
            return Err(Errno::INVAL);
        }
        let owner = LockOwner { kind: request.kind, id: request.owner };
        let number = file.inode.number();
        Ok(Locker { owner, handle, number, process: self.caller.process, opener: file.opener })
    }
}
