//! Fences the programs that have lost a lock: their changes fail with `EIO`.
//!
//! A change under a lock names the mount's session, so that the cluster refuses it once that has
//! ended.
//!
//! Reads of the locked file fail too. A mapping can report that only with `SIGBUS`. SQLite maps its
//! WAL index, so that file's pages stay readable, and its log and its database fail instead.

use super::Locks;
use super::claims::ClaimedFile;
use crate::entry_name::EntryName;
use crate::inode::Inode;
use crate::interface::HandleNumber;
use crate::kernel::OpenFile;
use bytes::{Bytes, BytesMut};
use dfs_client::SessionId;
use dfs_core::types::range::FileSpan;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::Lock;
use rustix::io::Errno;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// SQLite's log has the name of its WAL index, with this suffix instead.
const WAL_SUFFIX: &[u8] = b"-wal";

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

    /// Fails with `EIO` if a handle has lost a lock or changes. Call it before each read(2).
    ///
    /// If the session may have expired, this asks first. Otherwise a program could take the next
    /// holder's writes for what its own lock protects.
    pub async fn check_reader(
        self: &Arc<Self>,
        file: &OpenFile,
        handle: HandleNumber,
    ) -> Result<(), Errno> {
        if self.context.session.current().is_some_and(|session| !session.is_leased()) {
            let confirmation = Box::pin(self.confirm_session()).await;
            if self.session_of_handle(file, handle)?.is_some() {
                confirmation?;
            }
        }

        self.session_of_handle(file, handle)?;
        if file.is_writer { file.check() } else { Ok(()) }
    }

    /// Reads a range unless a lock of the handle was lost. Fills up a WAL index with zeros then.
    pub async fn read(
        self: &Arc<Self>,
        file: &OpenFile,
        handle: HandleNumber,
        span: FileSpan,
    ) -> Result<Bytes, Errno> {
        let outcome = match self.session_of_handle(file, handle) {
            Ok(_) => self.reading.read(file, span).await,
            Err(error) => Err(error),
        };
        if outcome.as_ref().is_ok_and(|bytes| bytes.len() as u64 == span.length) {
            return outcome;
        }

        // The next holder truncates or removes the index, which may be the first sign of the loss.
        let lost_size = || file.inode.state.lock().handles().lost_index_size();
        let is_wal_index = self
            .claims
            .find(file.inode.cluster_id())
            .is_some_and(|claimed_file| claimed_file.is_wal_index.load(Ordering::Relaxed));
        if is_wal_index && lost_size().is_none() {
            let _ = Box::pin(self.confirm_session()).await;
        }

        let Some(size) = lost_size() else { return outcome };
        let mut bytes = BytesMut::from(outcome.unwrap_or_default());
        let length = size.saturating_sub(span.offset).min(span.length) as usize;
        bytes.resize(length.max(bytes.len()), 0);
        Ok(bytes.freeze())
    }

    /// Makes the next read(2) of a file whose locks were lost reach the mount, which refuses it.
    ///
    /// The locks on a WAL index protect its log, so the handles of that fail too.
    pub(super) fn fence_readers(&self, file: &ClaimedFile) {
        let is_wal_index = file.is_wal_index.load(Ordering::Relaxed);
        file.inode().state.lock().handle_lost_lock(is_wal_index);
        let mut inodes = vec![Arc::clone(file.inode())];

        if is_wal_index && let Some(log) = self.log_of(file.inode()) {
            let mut state = log.state.lock();
            state.record_loss(Errno::IO);
            state.handle_lost_lock(false);
            drop(state);
            inodes.push(log);
        }

        let kernel = Arc::clone(&self.kernel);
        let expiry = async move { kernel.expire_attributes(&inodes).await };
        self.context.world.scope.spawn_transient(TaskName::FileStore, expiry);
    }

    /// Returns the log that belongs to a WAL index, if it is in memory.
    fn log_of(&self, index: &Inode) -> Option<Arc<Inode>> {
        let EntryName { directory, name } = self.names.live.first_name(index.id)?;
        let log_name = [name.as_bytes().strip_suffix(Lock::WAL_INDEX_SUFFIX)?, WAL_SUFFIX].concat();
        self.names.live.named(&EntryName::new(directory, OsStr::from_bytes(&log_name)))
    }

    /// Fails with `EIO` while a program that has lost its locks on a WAL index still has it open.
    ///
    /// That program shares the mapped pages with all others on this machine, and can change them.
    pub(super) fn check_wal_index(&self, file: &ClaimedFile) -> Result<(), Errno> {
        let is_unsafe =
            file.is_wal_index.load(Ordering::Relaxed) && self.claims.has_lost_locks(file.id());
        if is_unsafe { Err(Errno::IO) } else { Ok(()) }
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
