//! The files that the mount locks or holds, and the calls that wait for them.
//!
//! A *claim* is the set of locks that the session has on one file in the cluster. [`LockTable`]
//! decides conflicts within the mount. This module shares that table among tasks, and sends no
//! requests.

use crate::inode::Inode;
use crate::interface::{HandleNumber, InodeNumber, ProcessTree};
use crate::limit::REMOTE_WAITS_MAX;
use crate::lock_table::{ClaimState, Holding, LockOwner, LockTable, Locker};
use dfs_client::InodeId;
use dfs_core::wire::metadata::{Lock, LockKind, LockMode};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::futures::Notified;
use tokio::sync::{MutexGuard, Notify, Semaphore, SemaphorePermit, watch};

/// The locks and holds of all files.
pub struct Claims {
    table: Mutex<LockTable>,
    /// Limits how many of this mount's lock requests wait at the leader.
    waiting: Semaphore,
    /// The claimed files, by their ids in the cluster.
    files: Mutex<BTreeMap<InodeId, Arc<ClaimedFile>>>,
    /// Name changes that are still running after their program, a lock holder, was interrupted.
    ///
    /// Each channel closes when its change ends.
    abandoned: Mutex<Vec<watch::Receiver<()>>>,
}

/// A guard that exists while a lock holder waits for a name change.
///
/// If the guard is dropped early, the mount releases no lock until the change has ended.
pub struct AwaitedChange<'c> {
    claims: &'c Claims,
    /// Closes when the change ends.
    ended: watch::Receiver<()>,
}

impl Drop for AwaitedChange<'_> {
    fn drop(&mut self) {
        let mut abandoned = self.claims.abandoned.lock();
        abandoned.push(self.ended.clone());

        // Keep only the running changes: `has_changed` fails once a channel is closed.
        abandoned.retain(|change| change.has_changed().is_ok());
    }
}

/// A file that is locked or held, or is about to be.
pub struct ClaimedFile {
    id: InodeId,
    inode: Arc<Inode>,
    /// Serialises the changes to the file's claim.
    order: tokio::sync::Mutex<()>,
    /// Notified when a lock in this mount ends.
    released: Notify,
    /// Held by the job that resends the claim to the cluster.
    settling: tokio::sync::Mutex<()>,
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
    /// True if the cluster was known to have the previous claim.
    was_settled: bool,
}

impl ClaimAttempt {
    /// Returns the claim to send, which includes the new lock.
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

    /// Waits for the exclusive right to change the claim.
    pub async fn take_turn(&self) -> MutexGuard<'_, ()> {
        self.order.lock().await
    }

    /// Makes the caller the job that settles the claim, unless there already is one.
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
            waiting: Semaphore::new(REMOTE_WAITS_MAX),
            files: Mutex::default(),
            abandoned: Mutex::default(),
        }
    }

    /// Returns a file's entry, and adds one if there is none.
    pub fn file(&self, inode: &Arc<Inode>) -> Arc<ClaimedFile> {
        let id = inode.cluster_id();
        let inode = Arc::clone(inode);
        let new_file = || ClaimedFile {
            id,
            inode,
            order: ().into(),
            released: Notify::new(),
            settling: ().into(),
        };

        Arc::clone(self.files.lock().entry(id).or_insert_with(|| Arc::new(new_file())))
    }

    pub fn find(&self, id: InodeId) -> Option<Arc<ClaimedFile>> {
        self.files.lock().get(&id).cloned()
    }

    /// Returns true if a file has locks, a hold or an unsettled claim.
    pub fn knows(&self, id: InodeId) -> bool {
        self.table.lock().knows(id)
    }

    /// Returns true if a program has a lock on a file, or has lost one.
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

    /// Returns true if an owner has lost its locks on a file.
    pub fn has_lost(&self, id: InodeId, owner: LockOwner) -> bool {
        self.table.lock().holding(id, owner).is_some_and(Holding::is_lost)
    }

    /// Returns the strongest mode of an owner's locks in a range, and their locker.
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
        self.waiting.acquire().await.expect("the semaphore is never closed")
    }

    /// Prepares the request for a lock. The file is unsettled until the reply is handled.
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

    /// Handles a conflict with another machine. The cluster keeps the claim that it had.
    pub fn handle_refused(&self, attempt: ClaimAttempt) {
        if attempt.was_settled {
            self.handle_claimed(attempt.file, attempt.previous_claim.as_deref());
        }
    }

    /// Adds the lock that the cluster has granted.
    pub fn handle_granted(&self, attempt: ClaimAttempt, locker: Locker, lock: &Lock) {
        let mut table = self.table.lock();
        table.raise(attempt.file, locker, lock);
        table.handle_claimed(attempt.file, attempt.claim.as_deref());
    }

    /// Weakens an owner's locks in a range to `mode`, or releases them.
    ///
    /// The caller must then send the new claim to the cluster.
    pub fn release(
        &self,
        file: &ClaimedFile,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) {
        self.table.lock().lower(file.id, owner, range, mode);
        file.wake_waiters();
    }

    /// Marks an owner's locks as lost, because the session ended before their release.
    pub fn record_loss(&self, id: InodeId, locker: Locker) {
        self.table.lock().record_loss(id, locker);
    }

    /// Handles a `close` by the lockers that match `closes`.
    ///
    /// Forgets their lost locks, and returns the matching owners that still hold locks.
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

    /// Holds an open file that has no name, so that the cluster keeps it.
    pub fn hold(&self, inode: &Arc<Inode>) {
        let id = self.file(inode).id;
        self.table.lock().set_held(id, true);
    }

    /// Returns whether the cluster has a file's current claim.
    pub fn state(&self, id: InodeId) -> ClaimState {
        self.table.lock().state(id)
    }

    /// Returns the files whose claims must be sent again.
    pub fn unsettled(&self) -> Vec<InodeId> {
        self.table.lock().unsettled()
    }

    /// Returns the claim that the cluster should have for a file.
    pub fn claim(&self, id: InodeId) -> Option<Vec<Lock>> {
        self.table.lock().claim(id)
    }

    /// Records that the cluster has this claim.
    pub fn handle_claimed(&self, id: InodeId, claim: Option<&[Lock]>) {
        self.table.lock().handle_claimed(id, claim);
    }

    /// Marks all locks as lost. Returns the files that had locks.
    pub fn handle_session_end(&self) -> Vec<Arc<ClaimedFile>> {
        let ids = self.table.lock().handle_session_end();
        ids.into_iter().filter_map(|id| self.find(id)).collect()
    }

    /// Tracks a name change, which runs until the sender of `ended` is dropped.
    pub fn await_change(&self, ended: watch::Receiver<()>) -> AwaitedChange<'_> {
        AwaitedChange { claims: self, ended }
    }

    /// Waits for the name changes whose programs were interrupted.
    pub async fn finish_abandoned_changes(&self) {
        let changes = self.abandoned.lock().clone();
        for mut change in changes {
            let _ = change.changed().await;
        }
    }

    /// Returns true if a process has locks. Fails with `EIO` if it has lost one.
    ///
    /// A process has the locks that it has taken, and each `flock` whose descriptor it has
    /// inherited.
    pub fn check_process(
        &self,
        process: u32,
        processes: Option<&Arc<dyn ProcessTree>>,
    ) -> Result<bool, Errno> {
        // The kernel reports process 0 for all programs outside the mount's PID namespace. Only
        // their handles are fenced.
        if process == 0 || self.table.lock().is_empty() {
            return Ok(false);
        }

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

    /// Returns true if a file has locks. Fails with `EIO` if `handle` has lost one.
    pub fn check_handle(&self, id: InodeId, handle: HandleNumber) -> Result<bool, Errno> {
        let table = self.table.lock();
        if table.of_file(id).any(|holding| holding.locker.handle == handle && holding.is_lost()) {
            return Err(Errno::IO);
        }

        Ok(table.of_file(id).any(|holding| !holding.is_lost()))
    }

    /// Ends the holds of closed files, and forgets the files that have no claim.
    pub fn prune(&self) {
        self.files.lock().retain(|id, file| {
            let is_closed = !file.inode.is_open();
            let mut table = self.table.lock();
            if is_closed {
                table.set_held(*id, false);
            }

            // Also keep an entry that a running call still uses.
            table.knows(*id) || Arc::strong_count(file) > 1
        });
    }
}
