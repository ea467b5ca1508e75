//! Takes and releases locks. Locking brings all open files up to date, and unlocking first stores what was written under locks.
//!
//! The changes of the locks of one file run in order. If one is interrupted or fails, the cluster may have more locks than the
//! table. The file is then *unsettled*, until [`session`](super::session) has sent the table's claim again.

use super::session::ClaimedFile;
use super::{OpenFile, Volume};
use crate::error::errno;
use crate::interface::{HandleNumber, InodeNumber};
use crate::limit::{FLOCK_RELEASE_TIME, LOCK_BACKOFF, SESSION_TRIES_MAX};
use crate::lock_table::{ClaimState, Holding, LockOwner, LockTable, Locker};
use crate::state::Validity;
use dfs_client::{FileInfo, InodeId, SessionId};
use dfs_core::wire::metadata::{ClaimOutcome, FindConflict, ListEntry, Lock, LockKind, LockMode};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Who has a conflicting lock.
enum Blocker {
    Local(LockOwner),
    Remote,
}

/// An owner that waits for a lock in this mount.
struct LocalWait<'t>(&'t Mutex<LockTable>, LockOwner);

impl Drop for LocalWait<'_> {
    fn drop(&mut self) {
        self.0.lock().end_wait(self.1);
    }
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
        if file.inode.state.lock().lifecycle.is_versioned() {
            return Err(Errno::NOLCK);
        }
        // Otherwise two mounts that create the same name would lock different files.
        if file.inode.state.lock().lifecycle.is_local() {
            self.store_locked(&file.inode).await?;
            file.check()?;
        }
        let (claimed, table) = (self.claims.file(&file.inode), &self.claims.table);
        // The kernel releases an `flock` after `close` has returned. The other machine may just be doing that.
        let mut grace = (lock.kind == LockKind::Flock).then_some(FLOCK_RELEASE_TIME);
        loop {
            let released = claimed.released.notified();
            match self.try_lock(file, &claimed, locker, lock).await? {
                None => return Ok(()),
                Some(Blocker::Local(holder)) if waits => {
                    if !table.lock().begin_wait(locker.owner, claimed.id, holder) {
                        return Err(Errno::DEADLK);
                    }
                    let _wait = LocalWait(table, locker.owner);
                    released.await;
                }
                Some(Blocker::Remote) if waits => self.wait_for_cluster(claimed.id, lock).await?,
                Some(Blocker::Remote) => {
                    let deadline = Instant::now() + grace.take().ok_or(Errno::AGAIN)?;
                    timeout_at(deadline, self.wait_for_cluster(claimed.id, lock)).await.or(Err(Errno::AGAIN))??;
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
        let (id, table, _order) = (claimed.id, &self.claims.table, claimed.order.lock().await);
        if self.has_failed() {
            return Err(Errno::IO);
        }

        if let Some((holder, _)) = table.lock().conflict(id, locker.owner, lock) {
            return Ok(Some(Blocker::Local(holder)));
        } else if table.lock().holding(id, locker.owner).is_some_and(|holding| holding.covers(lock)) {
            // Only the cluster knows whether the owner still has that lock.
            self.expire_open_files(&file.inode).await;
            return self.confirm_session().await.map(|()| None);
        }
        self.store_locked(&file.inode).await?;
        self.store_before_release(claimed).await?;
        for _ in 0..SESSION_TRIES_MAX {
            let session = self.session().await?;
            if table.lock().holding(id, locker.owner).is_some_and(Holding::is_lost) {
                break;
            }
            let (was, claim) = {
                let mut table = table.lock();
                let was = table.state(id);
                table.unsettle(id, ClaimState::Unsettled);
                (was, table.claim_with(id, locker, lock))
            };
            let (before, asked) = (table.lock().claim(id), Instant::now());
            match self.unless_ended(&session, session.claim(id, claim.clone()).await)? {
                None => {}
                Some(ClaimOutcome::Conflict) => {
                    if was == ClaimState::Settled {
                        table.lock().handle_claimed(id, before.as_deref());
                    }
                    return Ok(Some(Blocker::Remote));
                }
                Some(ClaimOutcome::Granted(found)) => {
                    // Settle the changes that were made under lost locks. The new holder must not read bytes that the cluster refuses.
                    for inode in self.files_of_lost_locks() {
                        self.store_locked(&inode).await?;
                    }
                    self.catch_up_locked(file, found, asked).await?;
                    self.expire_open_files(&file.inode).await;
                    if self.claims.session_id() == Some(session.id()) {
                        let mut table = table.lock();
                        table.raise(id, locker, lock);
                        table.handle_claimed(id, claim.as_deref());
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
        let (inode, entry) = (&file.inode, found.map(|info| ListEntry::File(*info)));
        let validity = inode.state.lock().handle_found(entry.as_ref(), asked);
        // A request that is still running may have been served before the grant.
        match validity {
            Validity::Current => inode.state.lock().known_since = Instant::now(),
            Validity::Undecided => {
                inode.state.lock().expire(Instant::now());
                self.confirm(inode).await?;
            }
            Validity::Gone => return Err(Errno::STALE),
        }
        self.drop_outdated_cache(inode).await;
        Ok(())
    }

    /// Waits until no other session has a conflicting lock.
    async fn wait_for_cluster(&self, inode: InodeId, lock: &Lock) -> Result<(), Errno> {
        for tries in 1..u32::MAX {
            let request = FindConflict { session: self.claims.session_id(), inode, lock: lock.clone(), waits: true };
            // A busy leader does not hold the request.
            let next = Instant::now() + LOCK_BACKOFF.after(tries, self.world.entropy.number());
            let waiting = self.claims.waiting.acquire().await;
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
        let inode = file.inode.state.lock().id;
        if let Some((_, local)) = self.claims.table.lock().conflict(inode, owner, &lock) {
            return Ok(Some(local));
        }
        let request = FindConflict { session: self.claims.session_id(), inode, lock, waits: false };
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
        let (claimed, table) = (self.claims.file(&file.inode), &self.claims.table);
        let _order = claimed.order.lock().await;
        let held = table.lock().holding(claimed.id, owner).map(|holding| (holding.locker, holding.strongest(&range)));
        let Some((locker, strongest)) = held.filter(|(_, strongest)| *strongest > mode) else { return Ok(()) };
        let session = self.claims.session_id();
        if strongest == Some(LockMode::Exclusive) && file.is_writer && !file.is_direct {
            // The kernel writes the changed pages of mappings before it drops them.
            file.inode.state.lock().generation += 1;
            self.drop_outdated_cache(&file.inode).await;
        }
        table.lock().lower(claimed.id, owner, range, mode);
        claimed.released.notify_waiters();
        let released = async {
            self.store_locked(&file.inode).await?;
            self.settle(&claimed).await
        };
        let released = released.await;
        if released == Err(Errno::IO) {
            self.record_failure(session);
        }
        if self.claims.session_id() != session && self.files.get(locker.handle).is_ok() {
            table.lock().record_loss(claimed.id, locker);
        }
        released
    }

    /// Returns the strongest lock of an owner in a range.
    pub fn strongest_lock(&self, file: &OpenFile, owner: LockOwner, range: &Range<u64>) -> Option<LockMode> {
        let id = file.inode.state.lock().id;
        self.claims.table.lock().holding(id, owner)?.strongest(range)
    }

    /// Handles a `close` by the lockers that `closes` selects: forgets their lost locks, and returns those that have others.
    pub fn close_lockers(&self, file: &OpenFile, closes: impl Fn(&Locker) -> bool) -> Vec<LockOwner> {
        let (id, mut table) = (file.inode.state.lock().id, self.claims.table.lock());
        let mut owners: Vec<_> = table.of_file(id).map(|it| it.locker).filter(closes).map(|it| it.owner).collect();
        owners.iter().for_each(|owner| table.forget_lost(id, *owner));
        owners.retain(|owner| table.holding(id, *owner).is_some());
        owners
    }

    /// Returns the session on whose locks the changes of a process depend. Fails if the process has lost a lock.
    ///
    /// A process has the locks that it has taken, and each `flock` whose descriptor it has inherited.
    pub fn session_of_process(&self, process: u32) -> Result<Option<SessionId>, Errno> {
        let table = &self.claims.table;
        // The kernel reports process 0 for all programs outside of the mount's PID namespace. Only their handles are fenced.
        if process == 0 || table.lock().is_empty() {
            return Ok(None);
        }
        let mut losses: BTreeMap<InodeNumber, bool> = BTreeMap::new();
        for holding in table.lock().of_process(process).filter(|holding| holding.locker.process == process) {
            *losses.entry(holding.locker.number).or_default() |= holding.is_lost();
        }
        if let Some(processes) = self.processes.get() {
            // For each file, the nearest ancestor counts.
            for ancestor in std::iter::once(process).chain(processes.ancestors(process)) {
                let flocks = |holding: &Holding| {
                    (holding.locker.owner.kind == LockKind::Flock).then(|| (holding.locker.number, holding.is_lost()))
                };
                let flocks: Vec<_> = table.lock().of_process(ancestor).filter_map(flocks).collect();
                for (number, is_lost) in flocks {
                    if !losses.contains_key(&number) && processes.has_open(process, number) {
                        losses.insert(number, is_lost);
                    }
                }
            }
        }
        match losses.into_values().max() {
            Some(true) => Err(Errno::IO),
            Some(false) => Ok(self.claims.session_id()),
            None => Ok(None),
        }
    }

    /// Returns the session on whose locks a read or write through a handle depends. Fails if the handle has lost a lock.
    pub fn session_of_handle(&self, file: &OpenFile, handle: HandleNumber) -> Result<Option<SessionId>, Errno> {
        let (id, table) = (file.inode.state.lock().id, self.claims.table.lock());
        if table.of_file(id).any(|holding| holding.locker.handle == handle && holding.is_lost()) {
            return Err(Errno::IO);
        }
        let is_locked = table.of_file(id).any(|holding| !holding.is_lost());
        Ok(self.claims.session_id().filter(|_| is_locked))
    }
}
