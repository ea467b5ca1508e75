//! Tracks the locks of local programs, detects conflicts among them, and computes the session's
//! claims.
//!
//! The cluster decides conflicts with other machines. So a lock enters the table after the cluster
//! has granted it, and leaves the table before the cluster releases it. The table's locks are
//! always a subset of the cluster's.

use crate::interface::{HandleNumber, InodeNumber};
use dfs_client::InodeId;
use dfs_core::wire::metadata::{Lock, LockKind, LockMode};
use rangemap::RangeMap;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A process or open file description that owns locks. Its own locks never conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockOwner {
    pub kind: LockKind,
    pub id: u64,
}

/// The program that takes a lock, and the open file that it uses.
#[derive(Clone, Copy, Debug)]
pub struct Locker {
    pub owner: LockOwner,
    pub handle: HandleNumber,
    /// The number under which the kernel knows the file.
    pub number: InodeNumber,
    pub process: u32,
    /// The process that opened the file.
    pub opener: u32,
}

/// The locks of one owner on one file.
#[derive(Clone, Debug)]
pub struct Holding {
    pub locker: Locker,
    /// Empty only if the locks were lost with their session.
    ranges: RangeMap<u64, LockMode>,
}

/// Whether the locks that the cluster has registered for a file (its *claim*) match the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimState {
    /// The cluster has the same locks as the table, or a cached claim that covers them.
    #[default]
    Settled,
    /// The cluster may have different locks, so they must be sent again.
    Unsettled,
    /// The cluster still has locks that programs have released.
    ///
    /// The file must be written back before the cluster is asked to release them.
    Released,
}

#[derive(Clone, Debug, Default)]
struct FileLocks {
    holdings: BTreeMap<LockOwner, Holding>,
    /// True if the cluster must keep the file, because it is open but has no name.
    is_held: bool,
}

/// Identifies a [`Holding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HoldingKey {
    file: InodeId,
    owner: LockOwner,
}

/// All file locks in this mount, and the unlinked open files that the cluster must keep.
#[derive(Debug, Default)]
pub struct LockTable {
    files: BTreeMap<InodeId, FileLocks>,
    /// Indexes the locks by the process that took them, and by the one that opened the file.
    processes: BTreeMap<u32, BTreeSet<HoldingKey>>,
    unsettled: BTreeMap<InodeId, ClaimState>,
    /// The file and lock owner that each blocked owner waits for. Used to detect deadlocks.
    waits: BTreeMap<LockOwner, HoldingKey>,
}

impl Locker {
    /// Builds the description of a lock that this program takes on `range`.
    pub fn lock(&self, range: Range<u64>, mode: LockMode) -> Lock {
        Lock { kind: self.owner.kind, mode, range, process: self.process }
    }
}

impl Holding {
    /// Returns true if the session ended while these locks were held, which empties the ranges.
    pub fn is_lost(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the strongest mode of the locks in a range.
    pub fn strongest(&self, range: &Range<u64>) -> Option<LockMode> {
        self.ranges.overlapping(range).map(|(_, mode)| *mode).max()
    }

    /// Returns true if the owner has locked the whole range of `lock` at least as strongly.
    pub fn covers(&self, lock: &Lock) -> bool {
        self.ranges.gaps(&lock.range).next().is_none()
            && self.ranges.overlapping(&lock.range).all(|(_, mode)| *mode >= lock.mode)
    }

    fn locks(&self) -> impl Iterator<Item = Lock> {
        self.ranges.iter().map(|(range, mode)| self.locker.lock(range.clone(), *mode))
    }
}

impl FileLocks {
    /// Returns the entry for an owner's locks on this file, creating an empty one if needed.
    fn holding(&mut self, locker: Locker) -> &mut Holding {
        self.holdings.entry(locker.owner).or_insert(Holding { locker, ranges: RangeMap::new() })
    }

    /// Adds a lock without weakening any of its owner's locks.
    fn raise(&mut self, locker: Locker, lock: &Lock) {
        let holding = self.holding(locker);

        // A shared lock fills only the unlocked gaps, so that it never downgrades an exclusive one.
        let new_ranges = match lock.mode {
            LockMode::Shared => holding.ranges.gaps(&lock.range).collect(),
            LockMode::Exclusive => vec![lock.range.clone()],
        };
        holding.ranges.extend(new_ranges.into_iter().map(|range| (range, lock.mode)));
    }

    /// Returns the locks to register with the cluster, or `None` if there is nothing to register.
    ///
    /// An empty list asks the cluster only to keep an unlinked open file.
    fn claim(&self) -> Option<Vec<Lock>> {
        let locks: Vec<Lock> = self.holdings.values().flat_map(Holding::locks).collect();
        (self.is_held || !locks.is_empty()).then_some(locks)
    }
}

impl LockTable {
    /// Returns true if the table has neither active nor lost locks.
    pub fn is_empty(&self) -> bool {
        // Every lock is indexed by its process, so checking that index is enough.
        self.processes.is_empty()
    }

    /// Returns true if a file is locked or kept alive, or if the cluster may still think so.
    pub fn is_tracked(&self, file: InodeId) -> bool {
        self.files.contains_key(&file) || self.unsettled.contains_key(&file)
    }

    /// Returns one owner's locks on a file.
    pub fn holding(&self, file: InodeId, owner: LockOwner) -> Option<&Holding> {
        self.files.get(&file)?.holdings.get(&owner)
    }

    /// Returns the locks on a file, grouped by owner.
    pub fn of_file(&self, file: InodeId) -> impl Iterator<Item = &Holding> {
        self.files.get(&file).into_iter().flat_map(|locks| locks.holdings.values())
    }

    /// Returns the locks that this process took, or that were taken through files that it opened.
    pub fn of_process(&self, process: u32) -> impl Iterator<Item = &Holding> {
        self.processes
            .get(&process)
            .into_iter()
            .flatten()
            .filter_map(|key| self.holding(key.file, key.owner))
    }

    /// Returns another owner's lock that conflicts with `lock`, and that owner.
    pub fn conflict(
        &self,
        file: InodeId,
        owner: LockOwner,
        lock: &Lock,
    ) -> Option<(LockOwner, Lock)> {
        for holding in self.of_file(file) {
            if holding.locker.owner != owner
                && let Some(conflict) = holding.locks().find(|other| other.conflicts_with(lock))
            {
                return Some((holding.locker.owner, conflict));
            }
        }
        None
    }

    /// Returns the locks on a file that the mount must register with the cluster.
    pub fn claim(&self, file: InodeId) -> Option<Vec<Lock>> {
        self.files.get(&file)?.claim()
    }

    /// Returns all of a file's locks as they would be after adding `lock`, without adding it.
    pub fn claim_with(&self, file: InodeId, locker: Locker, lock: &Lock) -> Option<Vec<Lock>> {
        let mut locks = self.files.get(&file).cloned().unwrap_or_default();
        locks.raise(locker, lock);
        locks.claim()
    }

    /// Adds a lock without weakening any of its owner's locks.
    pub fn raise(&mut self, file: InodeId, locker: Locker, lock: &Lock) {
        self.enter(file, locker).raise(locker, lock);
    }

    /// Marks an owner's locks as lost, because the session ended before their release.
    pub fn record_loss(&mut self, file: InodeId, locker: Locker) {
        // Lost locks are represented by an entry without any ranges.
        self.enter(file, locker).holding(locker).ranges.clear();
    }

    /// Adds a lock owner to the index by process, and returns the file's locks.
    ///
    /// The caller must add the owner's entry to those locks.
    fn enter(&mut self, file: InodeId, locker: Locker) -> &mut FileLocks {
        let locks = self.files.entry(file).or_default();
        if !locks.holdings.contains_key(&locker.owner) {
            for process in [locker.process, locker.opener] {
                self.processes
                    .entry(process)
                    .or_default()
                    .insert(HoldingKey { file, owner: locker.owner });
            }
        }

        locks
    }

    /// Weakens an owner's locks in a range to `mode`, or releases them.
    ///
    /// Lost locks stay in the table until their file is closed.
    pub fn lower(
        &mut self,
        file: InodeId,
        owner: LockOwner,
        range: Range<u64>,
        mode: Option<LockMode>,
    ) {
        let holding = self.files.get_mut(&file).and_then(|locks| locks.holdings.get_mut(&owner));
        let Some(holding) = holding else { return };
        // Do nothing if the locks are already weak enough: `None` < `Shared` < `Exclusive`.
        if holding.strongest(&range) <= mode {
            return;
        }

        // Overwrite the whole range, and then restore the gaps that were not locked.
        let gaps: Vec<Range<u64>> = holding.ranges.gaps(&range).collect();
        match mode {
            Some(mode) => holding.ranges.insert(range, mode),
            None => holding.ranges.remove(range),
        }
        for gap in gaps {
            holding.ranges.remove(gap);
        }

        if holding.ranges.is_empty() {
            self.remove(file, owner);
        }

        // Drop the recorded waits for this owner, and note that the cluster must be told of the
        // release.
        self.waits.retain(|_, blocker| *blocker != HoldingKey { file, owner });
        self.unsettle(file, ClaimState::Released);
    }

    /// Forgets that an owner has lost its locks, because it has closed the file.
    pub fn forget_lost(&mut self, file: InodeId, owner: LockOwner) {
        if self.holding(file, owner).is_some_and(Holding::is_lost) {
            self.remove(file, owner);
        }
    }

    /// Removes an owner's locks on a file, and their entries in the index by process.
    fn remove(&mut self, file: InodeId, owner: LockOwner) {
        let Some(locks) = self.files.get_mut(&file) else { return };
        let Some(Holding { locker, .. }) = locks.holdings.remove(&owner) else { return };

        for process in [locker.process, locker.opener] {
            let holdings = self.processes.entry(process).or_default();
            holdings.remove(&HoldingKey { file, owner });
            if holdings.is_empty() {
                self.processes.remove(&process);
            }
        }

        self.prune(file);
    }

    /// Removes a file's entry unless it has locks, or is kept alive after an unlink.
    fn prune(&mut self, file: InodeId) {
        if self.files.get(&file).is_some_and(|locks| locks.holdings.is_empty() && !locks.is_held) {
            self.files.remove(&file);
        }
    }

    /// Sets whether a file is held: the cluster must keep it because it is unlinked but still open.
    pub fn set_held(&mut self, file: InodeId, is_held: bool) {
        let was_held = std::mem::replace(&mut self.files.entry(file).or_default().is_held, is_held);
        if was_held != is_held {
            // Mark the file as out of sync, so that the change is sent to the cluster.
            self.unsettle(file, ClaimState::Unsettled);
        }

        self.prune(file);
    }

    /// Returns whether the cluster's view of a file's locks matches the table.
    pub fn state(&self, file: InodeId) -> ClaimState {
        self.unsettled.get(&file).copied().unwrap_or_default()
    }

    /// Returns the files whose locks must be sent to the cluster again.
    pub fn unsettled(&self) -> Vec<InodeId> {
        self.unsettled.keys().copied().collect()
    }

    /// Marks a file's locks as out of sync with the cluster. `Released` outranks `Unsettled`.
    pub fn unsettle(&mut self, file: InodeId, state: ClaimState) {
        self.unsettled.insert(file, state.max(self.state(file)));
    }

    /// Marks a file as in sync if `claim`, the locks that the cluster confirmed, still match the
    /// table.
    pub fn handle_claimed(&mut self, file: InodeId, claim: Option<&[Lock]>) {
        if self.claim(file).as_deref() == claim {
            self.unsettled.remove(&file);
        }
    }

    /// Marks all locks as lost, because the session ended. Returns the files that had locks.
    pub fn handle_session_end(&mut self) -> Vec<InodeId> {
        let is_locked =
            |locks: &FileLocks| locks.holdings.values().any(|holding| !holding.is_lost());
        let locked_files = self
            .files
            .iter()
            .filter(|(_, locks)| is_locked(locks))
            .map(|(file, _)| *file)
            .collect();

        for locks in self.files.values_mut() {
            for holding in locks.holdings.values_mut() {
                holding.ranges.clear();
            }
        }

        // The next session must ask the cluster again to keep the unlinked open files.
        let held_files = self.files.iter().filter(|(_, locks)| locks.is_held);
        self.unsettled = held_files.map(|(file, _)| (*file, ClaimState::Unsettled)).collect();
        self.waits.clear();

        locked_files
    }

    /// Records that `owner` waits for `holder`. Returns false if that would deadlock.
    pub fn begin_wait(&mut self, owner: LockOwner, file: InodeId, holder: LockOwner) -> bool {
        // Follow the chain of waiting owners from `holder`, and check whether it leads back to
        // `owner`.
        let chain = std::iter::successors(Some(holder), |waiter| {
            self.waits.get(waiter).map(|blocker| blocker.owner)
        });
        let is_deadlock = chain.take(self.waits.len() + 1).any(|waiter| waiter == owner);

        // Like Linux, detect deadlocks only among record locks.
        if !is_deadlock && owner.kind == LockKind::Record {
            self.waits.insert(owner, HoldingKey { file, owner: holder });
        }
        !is_deadlock
    }

    pub fn end_wait(&mut self, owner: LockOwner) {
        self.waits.remove(&owner);
    }
}

#[cfg(test)]
mod tests;
