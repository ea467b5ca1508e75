//! The files that the mount has locked or keeps alive after an unlink, and the calls that wait for
//! locks.
//!
//! A *claim* is the set of locks that the session has on one file in the cluster. [`LockTable`]
//! decides conflicts within the mount. This module shares that table among tasks, and sends no
//! requests.

use crate::inode::Inode;
use crate::interface::{HandleNumber, InodeNumber, ProcessTree};
use crate::limit::REMOTE_WAITS_MAX;
use crate::locks::claim_cache::ClaimCache;
use crate::locks::lock_table::{ClaimState, Holding, LockOwner, LockTable, Locker};
use dfs_client::InodeId;
use dfs_core::wire::metadata::{Lock, LockKind, LockMode, Recalls};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::futures::Notified;
use tokio::sync::{MutexGuard, Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::Instant;

/// The mount's file locks, and its *holds*, which keep unlinked open files from being freed.
pub struct Claims {
    table: Mutex<LockTable>,
    cache: Mutex<ClaimCache>,
    /// Notified when the leader has recalled a cached claim.
    recalls: Notify,
    /// Limits how many of this mount's lock requests wait at the leader.
    remote_wait_permits: Semaphore,
    /// The claimed files, by their ids in the cluster.
    files: Mutex<BTreeMap<InodeId, Arc<ClaimedFile>>>,
    /// Renames, links and removals that still run after their lock-holding caller was interrupted.
    ///
    /// Each channel closes when its operation ends.
    abandoned: Mutex<Vec<watch::Receiver<()>>>,
}

/// A guard that exists while a lock holder waits for a rename, link or removal.
///
/// If the guard is dropped early, the mount releases no lock until the change has ended.
pub struct AwaitedChange<'c> {
    claims: &'c Claims,
    /// Closes when the change ends.
    ended: watch::Receiver<()>,
}

impl Drop for AwaitedChange<'_> {
    /// Registers the change as abandoned if it is still running, which delays lock releases.
    fn drop(&mut self) {
        let mut abandoned = self.claims.abandoned.lock();
        abandoned.push(self.ended.clone());

        // Keep only the running changes: `has_changed` fails once a channel is closed.
        abandoned.retain(|change| change.has_changed().is_ok());
    }
}

/// A file that this mount locks or keeps alive in the cluster, or is about to.
pub struct ClaimedFile {
    id: InodeId,
    inode: Arc<Inode>,
    /// Serialises the requests that change this mount's locks on the file.
    request_order: tokio::sync::Mutex<()>,
    /// Notified when a lock in this mount ends.
    released: Notify,
    /// Held by the background job that resends the file's locks to the cluster.
    settling: tokio::sync::Mutex<()>,
    /// True if the file was a WAL index when its latest lock was granted.
    pub is_wal_index: AtomicBool,
    /// True if an exclusive lock has ended without a flush of the file's mapped pages.
    pub has_deferred_flush: AtomicBool,
}

/// A guard that marks an owner as waiting for a lock that is held in this mount.
pub struct LocalWait<'t> {
    table: &'t Mutex<LockTable>,
    owner: LockOwner,
}

impl Drop for LocalWait<'_> {
    fn drop(&mut self) {
        self.table.lock().end_wait(self.owner);
    }
}

/// A request for an additional lock, to which the cluster has not replied yet.
pub struct ClaimAttempt {
    file: InodeId,
    claim: Option<Vec<Lock>>,
    previous_claim: Option<Vec<Lock>>,
    /// True if the cluster's view of the locks matched the mount's before this request.
    was_settled: bool,
}

impl ClaimAttempt {
    /// Returns the full set of locks to request from the cluster, including the new one.
    pub fn claim(&self) -> Option<Vec<Lock>> {
        self.claim.clone()
    }
}

impl ClaimedFile {
    /// Returns the file's id in the cluster.
    pub fn id(&self) -> InodeId {
        self.id
    }

    pub fn inode(&self) -> &Arc<Inode> {
        &self.inode
    }

    /// Waits for the exclusive right to change this mount's locks on the file.
    pub async fn take_turn(&self) -> MutexGuard<'_, ()> {
        self.request_order.lock().await
    }

    /// Takes the guard for settling the file, which means resending its locks to the cluster.
    ///
    /// Returns `None` if another job has the guard.
    pub fn try_begin_settling(&self) -> Option<MutexGuard<'_, ()>> {
        self.settling.try_lock().ok()
    }

    /// Returns a future that completes when a lock in this mount ends after this call.
    pub fn next_release(&self) -> Notified<'_> {
        self.released.notified()
    }

    /// Wakes the calls that wait for a lock in this mount.
    pub fn wake_waiters(&self) {
        self.released.notify_waiters();
    }
}

impl Claims {
    pub fn new() -> Claims {
        Claims {
            table: Mutex::default(),
            cache: Mutex::default(),
            recalls: Notify::new(),
            remote_wait_permits: Semaphore::new(REMOTE_WAITS_MAX),
            files: Mutex::default(),
            abandoned: Mutex::default(),
        }
    }

    /// Locks the state of the cached claims.
    pub fn cache(&self) -> parking_lot::MutexGuard<'_, ClaimCache> {
        self.cache.lock()
    }

    /// Stops using the cached claims that the leader recalls.
    pub fn handle_recalls(&self, recalls: &Recalls) {
        let mut cache = self.cache();
        cache.handle_recalls(recalls, Instant::now());
        if cache.recalled().next().is_some() {
            self.recalls.notify_one();
        }
    }

    /// Waits until the leader has recalled a cached claim since the last call.
    pub async fn next_recall(&self) {
        self.recalls.notified().await;
    }

    /// Returns the locks that programs would hold on a file after taking `lock`.
    pub fn locks_with(&self, id: InodeId, locker: Locker, lock: &Lock) -> Vec<Lock> {
        self.table.lock().claim_with(id, locker, lock).unwrap_or_default()
    }

    /// Adds a lock that the file's claim in the cluster covers.
    pub fn add_lock(&self, id: InodeId, locker: Locker, lock: &Lock) {
        self.table.lock().raise(id, locker, lock);
        self.cache().handle_lock(id, locker.handle, Instant::now());
    }

    /// Returns the entry that coordinates this mount's locks on a file, creating it if needed.
    pub fn file(&self, inode: &Arc<Inode>) -> Arc<ClaimedFile> {
        let id = inode.cluster_id();
        let inode = Arc::clone(inode);
        let new_file = || ClaimedFile {
            id,
            inode,
            request_order: ().into(),
            released: Notify::new(),
            settling: ().into(),
            is_wal_index: false.into(),
            has_deferred_flush: false.into(),
        };

        Arc::clone(self.files.lock().entry(id).or_insert_with(|| Arc::new(new_file())))
    }

    pub fn find(&self, id: InodeId) -> Option<Arc<ClaimedFile>> {
        self.files.lock().get(&id).cloned()
    }

    /// Returns true if a file is locked or kept alive, or if the cluster may still think so.
    pub fn is_tracked(&self, id: InodeId) -> bool {
        self.table.lock().is_tracked(id)
    }

    /// Returns true if a program has a lock on a file, or had one when the session ended.
    pub fn has_lockers(&self, id: InodeId) -> bool {
        self.table.lock().of_file(id).next().is_some()
    }

    /// Returns a lock in this mount that conflicts with `lock`, and its owner.
    pub fn local_conflict(
        &self,
        id: InodeId,
        owner: LockOwner,
        lock: &Lock,
    ) -> Option<(LockOwner, Lock)> {
        self.table.lock().conflict(id, owner, lock)
    }

    /// Returns true if an owner already has `lock`, or a stronger one.
    pub fn covers(&self, id: InodeId, owner: LockOwner, lock: &Lock) -> bool {
        self.table.lock().holding(id, owner).is_some_and(|holding| holding.covers(lock))
    }

    /// Returns true if an owner's locks on a file were lost because the session ended.
    pub fn has_lost(&self, id: InodeId, owner: LockOwner) -> bool {
        self.table.lock().holding(id, owner).is_some_and(Holding::is_lost)
    }

    /// Returns true if any program has lost a lock on a file, and has not closed it yet.
    pub fn has_lost_locks(&self, id: InodeId) -> bool {
        self.table.lock().of_file(id).any(Holding::is_lost)
    }

    /// Returns the strongest mode of an owner's locks in a range, and the program that took them.
    pub fn strongest(
        &self,
        id: InodeId,
        owner: LockOwner,
        range: &Range<u64>,
    ) -> Option<(LockMode, Locker)> {
        let table = self.table.lock();
        let holding = table.holding(id, owner)?;
        Some((holding.strongest(range)?, holding.locker))
    }

    /// Records that `owner` waits for `holder`, until the guard is dropped.
    ///
    /// Fails with `EDEADLK` if the wait would cause a deadlock.
    pub fn begin_local_wait(
        &self,
        id: InodeId,
        owner: LockOwner,
        holder: LockOwner,
    ) -> Result<LocalWait<'_>, Errno> {
        if self.table.lock().begin_wait(owner, id, holder) {
            Ok(LocalWait { table: &self.table, owner })
        } else {
            Err(Errno::DEADLK)
        }
    }

    /// Waits for a permit to send a lock request that blocks at the leader.
    pub async fn begin_remote_wait(&self) -> SemaphorePermit<'_> {
        self.remote_wait_permits.acquire().await.expect("the semaphore is never closed")
    }

    /// Prepares the request for an additional lock on a file.
    ///
    /// Marks the file as unsettled (out of sync with the cluster) until the reply is handled. If
    /// the request is interrupted, a background job then resends the file's locks.
    pub fn begin_attempt(&self, file: InodeId, locker: Locker, lock: &Lock) -> ClaimAttempt {
        let mut table = self.table.lock();
        let was_settled = table.state(file) == ClaimState::Settled;
        table.unsettle(file, ClaimState::Unsettled);

        ClaimAttempt {
            file,
            claim: table.claim_with(file, locker, lock),
            previous_claim: table.claim(file),
            was_settled,
        }
    }

    /// Handles a lock request that the cluster refused because of another machine's lock.
    ///
    /// A refusal changes nothing in the cluster. If the mount's locks were in sync with the cluster
    /// before (`was_settled`), the previous set of locks is recorded as confirmed again.
    pub fn handle_refused(&self, attempt: ClaimAttempt) {
        self.cache().bar(attempt.file, Instant::now());
        if attempt.was_settled {
            self.handle_claimed(attempt.file, attempt.previous_claim.as_deref());
        }
    }

    /// Adds the lock that the cluster has granted.
    pub fn handle_granted(&self, attempt: ClaimAttempt, locker: Locker, lock: &Lock) {
        // Add the lock locally, and record that the cluster has confirmed the file's whole set of
        // locks.
        self.add_lock(attempt.file, locker, lock);
        self.cache().handle_granted(attempt.file);
        self.handle_claimed(attempt.file, attempt.claim.as_deref());
    }

    /// Weakens an owner's locks in a range to `mode`, or releases them.
    ///
    /// The caller must then send the file's remaining locks to the cluster.
    pub fn release(
        &self,
        file: &ClaimedFile,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) {
        self.table.lock().lower(file.id, owner, range, mode);
        self.cache().handle_unlock(file.id, Instant::now());
        file.wake_waiters();
    }

    /// Marks an owner's locks as lost, because the session ended before their release.
    pub fn record_loss(&self, id: InodeId, locker: Locker) {
        self.table.lock().record_loss(id, locker);
    }

    /// Handles a `close` of the file by the lock owners that match `closes`.
    ///
    /// Clears their record of locks that were lost with an ended session. Returns the matching
    /// owners that still hold locks, which the caller must release.
    pub fn close_lockers(&self, id: InodeId, closes: impl Fn(&Locker) -> bool) -> Vec<LockOwner> {
        let mut table = self.table.lock();
        let lockers = table.of_file(id).map(|holding| holding.locker);
        let mut owners: Vec<_> = lockers.filter(closes).map(|locker| locker.owner).collect();

        for owner in &owners {
            table.forget_lost(id, *owner);
        }

        owners.retain(|owner| table.holding(id, *owner).is_some());
        owners
    }

    /// Marks an unlinked file as still open. A background job then asks the cluster to keep it.
    pub fn hold(&self, inode: &Arc<Inode>) {
        let id = self.file(inode).id;
        self.table.lock().set_held(id, true);
    }

    /// Returns whether the cluster's view of a file's locks matches the mount's.
    pub fn state(&self, id: InodeId) -> ClaimState {
        self.table.lock().state(id)
    }

    /// Returns the files whose locks must be sent to the cluster again.
    pub fn unsettled(&self) -> BTreeSet<InodeId> {
        let ids = self.table.lock().unsettled();
        self.cache().recalled().chain(ids).collect()
    }

    /// Returns the locks to register with the cluster, or `None` if the file needs no registration.
    pub fn claim(&self, id: InodeId) -> Option<Vec<Lock>> {
        self.table.lock().claim(id)
    }

    /// Records that the cluster has registered this set of locks for a file.
    pub fn handle_claimed(&self, id: InodeId, claim: Option<&[Lock]>) {
        self.table.lock().handle_claimed(id, claim);
    }

    /// Marks all locks as lost. Returns the files that had locks.
    pub fn handle_session_end(&self) -> Vec<Arc<ClaimedFile>> {
        *self.cache() = ClaimCache::default();
        let ids = self.table.lock().handle_session_end();
        ids.into_iter().filter_map(|id| self.find(id)).collect()
    }

    /// Returns a guard that delays lock releases if it is dropped during a rename, link or removal.
    ///
    /// The operation counts as running until the sender of `ended` is dropped.
    pub fn await_change(&self, ended: watch::Receiver<()>) -> AwaitedChange<'_> {
        AwaitedChange { claims: self, ended }
    }

    /// Waits for the `abandoned` changes: renames, links and removals that are still running after
    /// their lock-holding callers were interrupted.
    pub async fn finish_abandoned_changes(&self) {
        let changes = self.abandoned.lock().clone();
        for mut change in changes {
            // Nothing is ever sent on the channel. It closes when the change ends.
            let _ = change.changed().await;
        }
    }

    /// Returns true if a process has locks. Fails with `EIO` if one was lost with its session.
    ///
    /// A process has the locks that it has taken, and each `flock` whose descriptor it has
    /// inherited.
    pub fn check_process(
        &self,
        process: u32,
        processes: Option<&Arc<dyn ProcessTree>>,
    ) -> Result<bool, Errno> {
        // The kernel reports process 0 for all programs outside the mount's PID namespace. They
        // cannot be told apart, so lost locks are checked only per file handle.
        if process == 0 || self.table.lock().is_empty() {
            return Ok(false);
        }

        // Start with the locks that the process took itself. For each file, note whether any was
        // lost.
        let mut is_lost_by_file: BTreeMap<InodeNumber, bool> = BTreeMap::new();
        for holding in self
            .table
            .lock()
            .of_process(process)
            .filter(|holding| holding.locker.process == process)
        {
            *is_lost_by_file.entry(holding.locker.number).or_default() |= holding.is_lost();
        }

        if let Some(processes) = processes {
            // Add the inherited `flock`s. For each file, only the nearest ancestor's lock counts.
            for ancestor in std::iter::once(process).chain(processes.ancestors(process)) {
                let flocks: Vec<_> = self
                    .table
                    .lock()
                    .of_process(ancestor)
                    .filter(|holding| holding.locker.owner.kind == LockKind::Flock)
                    .map(|holding| (holding.locker.number, holding.is_lost()))
                    .collect();

                for (number, is_lost) in flocks {
                    if !is_lost_by_file.contains_key(&number) && processes.has_open(process, number)
                    {
                        is_lost_by_file.insert(number, is_lost);
                    }
                }
            }
        }

        if is_lost_by_file.values().any(|is_lost| *is_lost) {
            return Err(Errno::IO);
        }
        Ok(!is_lost_by_file.is_empty())
    }

    /// Returns true if a file has locks. Fails with `EIO` if a lock of `handle` was lost with its
    /// session.
    pub fn check_handle(&self, id: InodeId, handle: HandleNumber) -> Result<bool, Errno> {
        let table = self.table.lock();
        if table.of_file(id).any(|holding| holding.locker.handle == handle && holding.is_lost()) {
            return Err(Errno::IO);
        }

        Ok(table.of_file(id).any(|holding| !holding.is_lost()))
    }

    /// Stops keeping closed files alive in the cluster, and removes the entries that are unused.
    pub fn prune(&self) {
        let cache = self.cache();
        self.files.lock().retain(|id, file| {
            let is_closed = !file.inode.is_open();
            let mut table = self.table.lock();
            if is_closed {
                table.set_held(*id, false);
            }

            // Also keep an entry that a running call still uses.
            table.is_tracked(*id) || cache.contains(*id) || Arc::strong_count(file) > 1
        });
    }
}
