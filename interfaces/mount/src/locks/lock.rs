//! Takes and releases locks. Locking brings all open files up to date, and unlocking first stores
//! what was written under locks.
//!
//! Changes to one file's locks run one at a time. If one is interrupted or fails, the cluster may
//! have more locks than the table. The file is then *unsettled*, until [`session`](super::session)
//! has sent the table's claim again.

use super::cached_lock::CacheRequest;
use super::claims::ClaimedFile;
use super::{LockOwner, Locker, Locks};
use crate::error::errno;
use crate::interface::HandleNumber;
use crate::kernel::OpenFile;
use crate::limit::{FLOCK_RELEASE_TIME, LOCK_BACKOFF, SESSION_TRIES_MAX};
use crate::state::Validity;
use dfs_client::{ClientError, FileInfo, InodeId};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{ClaimOutcome, FindConflict, ListEntry, Lock, LockKind, LockMode};
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The holder of a conflicting lock: an owner in this mount, or another machine.
enum Blocker {
    Local(LockOwner),
    Remote,
}

impl Locks {
    /// Takes a lock without weakening any of its owner's locks.
    ///
    /// On a conflict, waits if `waits` is true, and fails with `EAGAIN` otherwise.
    pub async fn lock(
        self: &Arc<Self>,
        file: &OpenFile,
        locker: Locker,
        lock: &Lock,
        waits: bool,
    ) -> Result<(), Errno> {
        // Refuse to lock a file that is being written in a versioned bucket: a lock belongs to one
        // inode, and each version gets a new one.
        if file.inode.is_versioned() {
            return Err(Errno::NOLCK);
        }

        // Write back a new file first. Otherwise two mounts that create the same name would lock
        // different files.
        if file.inode.is_local() || self.context.queue.is_queued(file.inode.cluster_id()) {
            self.store_locked(&file.inode).await?;
            file.check()?;
        }

        let claimed_file = self.claims.file(&file.inode);

        // Let even a non-blocking `flock` wait briefly, once. The kernel releases an `flock` only
        // after `close` has returned, so another machine's release may be in flight.
        let mut grace_period = (lock.kind == LockKind::Flock).then_some(FLOCK_RELEASE_TIME);
        loop {
            let next_release = claimed_file.next_release();
            match self.try_lock(file, &claimed_file, locker, lock).await? {
                None => return Ok(()),
                Some(Blocker::Local(holder)) if waits => {
                    let _wait =
                        self.claims.begin_local_wait(claimed_file.id(), locker.owner, holder)?;
                    next_release.await;
                }
                Some(Blocker::Remote) if waits => {
                    self.wait_for_cluster(claimed_file.id(), lock).await?
                }
                Some(Blocker::Remote) => {
                    // A non-blocking request waits only for the grace period, and fails if that is
                    // absent or used up.
                    let deadline = Instant::now() + grace_period.take().ok_or(Errno::AGAIN)?;
                    timeout_at(deadline, self.wait_for_cluster(claimed_file.id(), lock))
                        .await
                        .or(Err(Errno::AGAIN))??;
                }
                Some(Blocker::Local(_)) => return Err(Errno::AGAIN),
            }
        }
    }

    /// Tries to take a lock without waiting. Returns `None` on success, or else the blocker.
    async fn try_lock(
        self: &Arc<Self>,
        file: &OpenFile,
        claimed_file: &ClaimedFile,
        locker: Locker,
        lock: &Lock,
    ) -> Result<Option<Blocker>, Errno> {
        let id = claimed_file.id();
        let _turn = claimed_file.take_turn().await;
        if self.context.has_failed() {
            return Err(Errno::IO);
        }

        if let Some((holder, _)) = self.claims.local_conflict(id, locker.owner, lock) {
            return Ok(Some(Blocker::Local(holder)));
        }
        self.check_wal_index(claimed_file)?;

        if self.lock_from_cache(file, id, locker, lock).await? {
            return Ok(None);
        }

        if self.claims.covers(id, locker.owner, lock) {
            // The owner already has this lock, unless the session has ended unnoticed. Ask the
            // cluster.
            self.reading.expire_open_files(&file.inode).await;
            return self.confirm_session().await.map(|()| None);
        }

        // Write back first, because the request replaces all of this mount's locks on the file, and
        // so also completes any pending release.
        self.store_locked(&file.inode).await?;
        self.store_before_release(claimed_file).await?;

        // One more try may be needed to find out that the claim cannot be cached.
        for _ in 0..=SESSION_TRIES_MAX {
            let caching = self.plan_caching(id, locker, lock);
            let is_caching = caching.is_some();
            if !is_caching && !self.prepare_uncached_request(claimed_file, lock).await? {
                return Ok(Some(Blocker::Remote));
            }

            let session = self
                .context
                .session
                .get_or_open(&self.context.client, &self.context.settings)
                .await?;
            if self.claims.has_lost(id, locker.owner) {
                break;
            }

            let attempt = self.claims.begin_attempt(id, locker, lock);
            let asked_at = Instant::now();
            let reply = match caching {
                Some(CacheRequest { locks, epoch }) => session.cache_claim(id, locks, epoch).await,
                None => session.claim(id, attempt.claim()).await,
            };

            // The conflict may be with another cached claim, and the limit may be exceeded only by
            // unused ranges. Ask again without caching.
            let is_refused = matches!(
                reply,
                Ok(ClaimOutcome::Conflict)
                    | Err(ClientError::Refused(Refusal::TooManyLocks | Refusal::LockLost))
            );
            if is_caching && is_refused {
                self.claims.handle_refused(attempt);
                continue;
            }

            match self.unless_session_ended(&session, reply)? {
                // The session has ended, so retry with a new one.
                None => {}
                Some(ClaimOutcome::Conflict) => {
                    self.claims.handle_refused(attempt);
                    return Ok(Some(Blocker::Remote));
                }
                Some(ClaimOutcome::Granted(file_info)) => {
                    // First write back or drop the changes that were made under lost locks. The new
                    // holder must not read bytes that the cluster will refuse.
                    for inode in self.files_of_lost_locks() {
                        self.store_locked(&inode).await?;
                    }

                    self.check_wal_index(claimed_file)?;
                    self.catch_up_locked(file, file_info, asked_at).await?;
                    self.reading.expire_open_files(&file.inode).await;
                    if self.context.session.is_current(&session) {
                        self.claims.handle_granted(attempt, locker, lock);
                        return Ok(None);
                    }
                }
            }
        }

        Err(Errno::IO)
    }

    /// Prepares a request that may wait for another mount's claim. Returns false on a conflict.
    ///
    /// That mount may be waiting for a claim of this one, whose return the request must not block.
    async fn prepare_uncached_request(
        self: &Arc<Self>,
        file: &ClaimedFile,
        lock: &Lock,
    ) -> Result<bool, Errno> {
        let inode = file.id();
        if self.claims.cache().contains(inode) {
            self.claims.cache().recall(inode);
            self.settle(file).await?;
        }
        if !self.claims.cache().shares_slot(inode) {
            return Ok(true);
        }

        // Wait in a request that occupies no slot.
        let request = FindConflict {
            session: self.context.session.id(),
            inode,
            lock: lock.clone(),
            waits: false,
        };
        Ok(self.context.client.sessions().find_conflict(&request).await.map_err(errno)?.is_none())
    }

    /// Adopts a file's state from a lock grant, and drops the kernel's outdated pages.
    pub(super) async fn catch_up_locked(
        &self,
        file: &OpenFile,
        file_info: Option<Box<FileInfo>>,
        asked_at: Instant,
    ) -> Result<(), Errno> {
        let inode = &file.inode;

        // Use the cluster's name, because the mount's may be outdated, or one of several.
        let is_wal_index = file_info.as_ref().is_some_and(|info| {
            info.links == 1 && info.name.as_bytes().ends_with(Lock::WAL_INDEX_SUFFIX)
        });
        self.claims.file(inode).is_wal_index.store(is_wal_index, Ordering::Relaxed);

        if !self.claims.has_lost_locks(inode.cluster_id()) {
            inode.state.lock().forget_lost_lock();
        }

        let entry = file_info.map(|info| ListEntry::File(*info));
        let validity = inode.state.lock().handle_locked(entry.as_ref(), asked_at, Instant::now());
        match validity {
            Validity::Current => {}
            // The state in the grant could not be applied, so fetch the file again.
            Validity::Undecided => self.reading.confirm(inode).await?,
            Validity::Gone => return Err(Errno::STALE),
        }

        self.kernel.drop_outdated_cache(inode).await;
        Ok(())
    }

    /// Waits until no other session has a conflicting lock.
    async fn wait_for_cluster(&self, inode: InodeId, lock: &Lock) -> Result<(), Errno> {
        for tries in 1..u32::MAX {
            let request = FindConflict {
                session: self.context.session.id(),
                inode,
                lock: lock.clone(),
                waits: true,
            };
            // Pace the requests, because a busy leader replies at once instead of waiting for the
            // release.
            let next_try =
                Instant::now() + LOCK_BACKOFF.after(tries, self.context.world.entropy.number());

            let permit = self.claims.begin_remote_wait().await;
            if self
                .context
                .client
                .sessions()
                .find_conflict(&request)
                .await
                .map_err(errno)?
                .is_none()
            {
                break;
            }

            drop(permit);
            sleep_until(next_try).await;
        }

        Ok(())
    }

    /// Returns a lock that conflicts with `lock`. A remote lock has process id zero.
    pub async fn find_conflict(
        &self,
        file: &OpenFile,
        owner: LockOwner,
        lock: Lock,
    ) -> Result<Option<Lock>, Errno> {
        let inode = file.inode.cluster_id();
        if let Some((_, local_lock)) = self.claims.local_conflict(inode, owner, &lock) {
            return Ok(Some(local_lock));
        }

        let request =
            FindConflict { session: self.context.session.id(), inode, lock, waits: false };
        let remote_lock =
            self.context.client.sessions().find_conflict(&request).await.map_err(errno)?;
        Ok(remote_lock.map(|lock| Lock { process: 0, ..lock }))
    }

    /// Weakens an owner's locks in a range to `mode`, or releases them if it is `None`.
    pub async fn weaken(
        self: &Arc<Self>,
        file: &Arc<OpenFile>,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) -> Result<(), Errno> {
        // Do nothing if the locks are already weak enough: `None` < `Shared` < `Exclusive`.
        if self.strongest_lock(file, owner, &range) <= mode {
            return Ok(());
        }

        let locks = Arc::clone(self);
        let handle = Arc::clone(file);
        let outcome = self
            .context
            .run_to_end(async move { locks.unlock(&handle, owner, range, mode).await })
            .await;

        // The next holder does not see the changes that a stopped subqueue has dropped.
        let has_loss = file.has_loss_under_lock.swap(false, Ordering::Relaxed);
        self.writing.losses.admit_change(file.subqueue)?;
        if has_loss { Err(Errno::IO) } else { outcome }
    }

    /// Weakens an owner's locks in a range to `mode`, or releases them.
    ///
    /// Must not be interrupted. If this fails, the cluster releases the locks as soon as the file
    /// is stored. If the session turns out to have ended, the locks are marked as lost.
    async fn unlock(
        self: &Arc<Self>,
        file: &OpenFile,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) -> Result<(), Errno> {
        let claimed_file = self.claims.file(&file.inode);
        let _turn = claimed_file.take_turn().await;
        let Some((strongest_mode, locker)) =
            self.claims.strongest(claimed_file.id(), owner, &range)
        else {
            return Ok(());
        };
        // Do nothing if the locks are already weak enough: `None` < `Shared` < `Exclusive`.
        if Some(strongest_mode) <= mode {
            return Ok(());
        }

        // Any lock on a WAL index excludes other machines, so its mapped pages can wait for the
        // owner's last unlock. That saves SQLite two commits per transaction.
        let keeps_lock = mode.is_some()
            || [0..range.start, range.end..Lock::WHOLE_FILE.end]
                .iter()
                .any(|rest| self.strongest_lock(file, owner, rest).is_some());
        let is_exclusive = strongest_mode == LockMode::Exclusive;

        let session = self.context.session.id();
        if keeps_lock && claimed_file.is_wal_index.load(Ordering::Relaxed) {
            claimed_file.has_deferred_flush.fetch_or(is_exclusive, Ordering::Relaxed);
        } else if claimed_file.has_deferred_flush.swap(false, Ordering::Relaxed) {
            self.kernel.drop_cache(&file.inode).await;
        } else if is_exclusive {
            self.kernel.flush_mapping(file).await;
        }
        self.claims.release(&claimed_file, owner, range, mode);

        // Write back before the cluster releases the lock, so that the next holder sees the data.
        let store_and_settle = async {
            self.store_locked(&file.inode).await?;
            self.settle(&claimed_file).await
        };
        let outcome = store_and_settle.await;

        if outcome == Err(Errno::IO) {
            self.context.session.record_failure(session);
        }
        // If the session ended during the unlock, mark the lock as lost, unless its handle is
        // closed.
        if self.context.session.id() != session && self.kernel.file(locker.handle).is_ok() {
            self.claims.record_loss(claimed_file.id(), locker);
        }

        outcome
    }

    /// Releases the record locks of a process that closes a descriptor of the file.
    pub async fn unlock_process(
        self: &Arc<Self>,
        file: &Arc<OpenFile>,
        id: u64,
    ) -> Result<(), Errno> {
        let owner = LockOwner { kind: LockKind::Record, id };
        // `close_lockers` forgets the locks that the owner lost with an expired session. Then
        // release the rest (mode `None`).
        self.close_lockers(file, |locker| locker.owner == owner);
        let outcome = self.weaken(file, owner, Lock::WHOLE_FILE, None).await;

        // Clear the owner's lost locks again, because the session may have ended during the unlock.
        self.close_lockers(file, |locker| locker.owner == owner);
        outcome
    }

    /// Releases the locks of an open file description. Errors are only logged.
    async fn unlock_handle(self: &Arc<Self>, file: &OpenFile, handle: HandleNumber) {
        let uses_handle = |locker: &Locker| locker.handle == handle;
        // `close_lockers` forgets the locks that were lost with an expired session, and returns the
        // owners that still hold some.
        for owner in self.close_lockers(file, uses_handle) {
            let _ = self.unlock(file, owner, Lock::WHOLE_FILE, None).await;
        }

        // Clear the handle's lost locks again, because the session may have ended during an unlock.
        self.close_lockers(file, uses_handle);
    }

    /// Releases a handle's locks, writes back its remaining changes, and drops it.
    pub async fn release_handle(self: &Arc<Self>, handle: HandleNumber) -> Result<(), Errno> {
        let file = self.kernel.file(handle)?;
        self.unlock_handle(&file, handle).await;

        let outcome = self.writing.release(handle).await;

        // Clear the handle's lost locks again: an interrupted unlock may have marked one as lost
        // during the wait.
        self.close_lockers(&file, |locker| locker.handle == handle);
        outcome
    }

    /// Returns the strongest lock of an owner in a range.
    pub fn strongest_lock(
        &self,
        file: &OpenFile,
        owner: LockOwner,
        range: &Range<u64>,
    ) -> Option<LockMode> {
        self.claims.strongest(file.inode.cluster_id(), owner, range).map(|(mode, _)| mode)
    }

    /// Handles a `close` of the file by the lock owners that match `closes`.
    ///
    /// Clears their record of locks that were lost with an ended session. Returns the matching
    /// owners that still hold locks, which the caller must release.
    fn close_lockers(&self, file: &OpenFile, closes: impl Fn(&Locker) -> bool) -> Vec<LockOwner> {
        self.claims.close_lockers(file.inode.cluster_id(), closes)
    }
}
