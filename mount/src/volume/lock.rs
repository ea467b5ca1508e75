//! Takes and releases locks. Locking brings all open files up to date, and unlocking first stores what was written under locks.
//!
//! The changes of the locks of one file run in order. If one is interrupted or fails, the cluster may have more locks than the
//! table. The file is then *unsettled*, until [`session`](super::session) has sent the table's claim again.

use super::{OpenFile, Volume};
use crate::claims::ClaimedFile;
use crate::error::errno;
use crate::interface::HandleNumber;
use crate::limit::{FLOCK_RELEASE_TIME, LOCK_BACKOFF, SESSION_TRIES_MAX};
use crate::lock_table::{LockOwner, Locker};
use crate::state::Validity;
use dfs_client::{FileInfo, InodeId, SessionId};
use dfs_core::wire::metadata::{ClaimOutcome, FindConflict, ListEntry, Lock, LockKind, LockMode};
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Who has a conflicting lock.
enum Blocker {
    Local(LockOwner),
    Remote,
}

impl Volume {
    /// Takes a lock. Stronger locks of its owner stay. Unless it `waits`, a conflict is `EAGAIN`.
    pub async fn lock(
        self: &Arc<Self>,
        file: &OpenFile,
        locker: Locker,
        lock: &Lock,
        waits: bool,
    ) -> Result<(), Errno> {
        // A draft becomes another inode with each store, and locks belong to one.
        if file.inode.is_versioned() {
            return Err(Errno::NOLCK);
        }
        // Otherwise two mounts that create the same name would lock different files.
        if file.inode.is_local() {
            self.store_locked(&file.inode).await?;
            file.check()?;
        }

        let claimed = self.claims.file(&file.inode);
        // The kernel releases an `flock` after `close` has returned. The other machine may just be doing that.
        let mut grace = (lock.kind == LockKind::Flock).then_some(FLOCK_RELEASE_TIME);
        loop {
            let released = claimed.next_release();
            match self.try_lock(file, &claimed, locker, lock).await? {
                None => return Ok(()),
                Some(Blocker::Local(holder)) if waits => {
                    let _wait = self.claims.begin_local_wait(claimed.id(), locker.owner, holder)?;
                    released.await;
                }
                Some(Blocker::Remote) if waits => self.wait_for_cluster(claimed.id(), lock).await?,
                Some(Blocker::Remote) => {
                    let deadline = Instant::now() + grace.take().ok_or(Errno::AGAIN)?;
                    timeout_at(deadline, self.wait_for_cluster(claimed.id(), lock)).await.or(Err(Errno::AGAIN))??;
                }
                Some(Blocker::Local(_)) => return Err(Errno::AGAIN),
            }
        }
    }

    async fn try_lock(
        self: &Arc<Self>,
        file: &OpenFile,
        claimed: &ClaimedFile,
        locker: Locker,
        lock: &Lock,
    ) -> Result<Option<Blocker>, Errno> {
        let id = claimed.id();
        let _turn = claimed.take_turn().await;
        if self.has_failed() {
            return Err(Errno::IO);
        }

        if let Some((holder, _)) = self.claims.local_conflict(id, locker.owner, lock) {
            return Ok(Some(Blocker::Local(holder)));
        } else if self.claims.covers(id, locker.owner, lock) {
            // Only the cluster knows whether the owner still has that lock.
            self.expire_open_files(&file.inode).await;
            return self.confirm_session().await.map(|()| None);
        }
        self.store_locked(&file.inode).await?;
        self.store_before_release(claimed).await?;
        for _ in 0..SESSION_TRIES_MAX {
            let session = self.session.get_or_open(&self.client, &self.settings).await?;
            if self.claims.has_lost(id, locker.owner) {
                break;
            }

            let attempt = self.claims.begin_attempt(id, locker, lock);
            let asked = Instant::now();
            match self.unless_ended(&session, session.claim(id, attempt.claim()).await)? {
                None => {}
                Some(ClaimOutcome::Conflict) => {
                    self.claims.handle_refused(attempt);
                    return Ok(Some(Blocker::Remote));
                }
                Some(ClaimOutcome::Granted(found)) => {
                    // Settle the changes that were made under lost locks. The new holder must not read bytes that the cluster refuses.
                    for inode in self.files_of_lost_locks() {
                        self.store_locked(&inode).await?;
                    }
                    self.catch_up_locked(file, found, asked).await?;
                    self.expire_open_files(&file.inode).await;
                    if self.session.is_current(&session) {
                        self.claims.handle_granted(attempt, locker, lock);
                        return Ok(None);
                    }
                }
            }
        }
        Err(Errno::IO)
    }

    /// Takes over the state that a file had when its lock was granted, and drops the kernel's cache of another one.
    async fn catch_up_locked(
        self: &Arc<Self>,
        file: &OpenFile,
        found: Option<Box<FileInfo>>,
        asked: Instant,
    ) -> Result<(), Errno> {
        let inode = &file.inode;
        let entry = found.map(|info| ListEntry::File(*info));

        let validity = inode.state.lock().handle_locked(entry.as_ref(), asked, Instant::now());
        match validity {
            Validity::Current => {}
            Validity::Undecided => self.confirm(inode).await?,
            Validity::Gone => return Err(Errno::STALE),
        }
        self.drop_outdated_cache(inode).await;
        Ok(())
    }

    /// Waits until no other session has a conflicting lock.
    async fn wait_for_cluster(&self, inode: InodeId, lock: &Lock) -> Result<(), Errno> {
        for tries in 1..u32::MAX {
            let request = FindConflict { session: self.session.id(), inode, lock: lock.clone(), waits: true };
            // A busy leader does not hold the request.
            let next = Instant::now() + LOCK_BACKOFF.after(tries, self.world.entropy.number());
            let waiting = self.claims.begin_remote_wait().await;
            if self.client.sessions().find_conflict(&request).await.map_err(errno)?.is_none() {
                break;
            }
            drop(waiting);
            sleep_until(next).await;
        }
        Ok(())
    }

    /// Returns a lock that prevents this one. The process of a lock on another machine is zero.
    pub async fn find_conflict(&self, file: &OpenFile, owner: LockOwner, lock: Lock) -> Result<Option<Lock>, Errno> {
        let inode = file.inode.cluster_id();
        if let Some((_, local)) = self.claims.local_conflict(inode, owner, &lock) {
            return Ok(Some(local));
        }
        let request = FindConflict { session: self.session.id(), inode, lock, waits: false };
        let remote = self.client.sessions().find_conflict(&request).await.map_err(errno)?;
        Ok(remote.map(|lock| Lock { process: 0, ..lock }))
    }

    /// Weakens the locks of an owner in a range to `mode`, or releases them. If this fails, other machines get the locks as soon
    /// as the file is stored. Must not be interrupted.
    ///
    /// If the session turns out to have ended, the owner has lost the locks, like every other one.
    pub async fn unlock(
        self: &Arc<Self>,
        file: &OpenFile,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) -> Result<(), Errno> {
        let claimed = self.claims.file(&file.inode);
        let _turn = claimed.take_turn().await;
        let Some((strongest, locker)) = self.claims.strongest(claimed.id(), owner, &range) else { return Ok(()) };
        if Some(strongest) <= mode {
            return Ok(());
        }

        let session = self.session.id();
        if strongest == LockMode::Exclusive {
            self.flush_mapping(file).await;
        }
        self.claims.release(&claimed, owner, range, mode);

        let released = async {
            self.store_locked(&file.inode).await?;
            self.settle(&claimed).await
        };
        let released = released.await;
        if released == Err(Errno::IO) {
            self.record_failure(session);
        }
        if self.session.id() != session && self.files.get(locker.handle).is_ok() {
            self.claims.record_loss(claimed.id(), locker);
        }
        released
    }

    /// Returns the strongest lock of an owner in a range.
    pub fn strongest_lock(&self, file: &OpenFile, owner: LockOwner, range: &Range<u64>) -> Option<LockMode> {
        self.claims.strongest(file.inode.cluster_id(), owner, range).map(|(mode, _)| mode)
    }

    /// Handles a `close` by the lockers that `closes` selects: forgets their lost locks, and returns those that have others.
    pub fn close_lockers(&self, file: &OpenFile, closes: impl Fn(&Locker) -> bool) -> Vec<LockOwner> {
        self.claims.close_lockers(file.inode.cluster_id(), closes)
    }

    /// Returns the session on whose locks the changes of a process depend. Fails if the process has lost a lock.
    pub fn session_of_process(&self, process: u32) -> Result<Option<SessionId>, Errno> {
        let has_locks = self.claims.check_process(process, self.processes.get())?;
        Ok(if has_locks { self.session.id() } else { None })
    }

    /// Returns the session on whose locks a read or write through a handle depends. Fails if the handle has lost a lock.
    pub fn session_of_handle(&self, file: &OpenFile, handle: HandleNumber) -> Result<Option<SessionId>, Errno> {
        let has_locks = self.claims.check_handle(file.inode.cluster_id(), handle)?;
        Ok(if has_locks { self.session.id() } else { None })
    }
}
