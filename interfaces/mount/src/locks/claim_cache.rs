//! Decides which claims the mount keeps after their locks were released (docs/internals/leases.md).
//!
//! A cached claim is the union of the locks that programs have taken on a file, so it covers those
//! of the [`LockTable`](crate::locks::lock_table::LockTable). It is valid in one epoch of the read leases.
//! To *return* it is to replace it in the cluster with the table's locks.
//!
//! Deliberately absent: owners, requests and clocks.

use crate::interface::HandleNumber;
use crate::limit::{
    CACHED_LOCKS_MAX, CLAIM_CONTENTION_TIME, CLAIM_IDLE_TIME, RECENTLY_LOCKED_FILES_MAX,
    UNLOCKS_BEFORE_CACHING,
};
use dfs_client::InodeId;
use dfs_core::limit::CACHED_CLAIMS_MAX;
use dfs_core::types::id::HolderId;
use dfs_core::wire::metadata::{Lock, LockKind, LockMode, Recall, Recalls, SetClaim};
use rangemap::RangeMap;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The mount's cached claims, and the recent use of locks that leads to them.
#[derive(Debug, Default)]
pub struct ClaimCache {
    /// The claims that the cluster may regard as cached.
    claims: BTreeMap<InodeId, KeptClaim>,
    activity: BTreeMap<InodeId, LockActivity>,
}

#[derive(Debug)]
struct KeptClaim {
    phase: ClaimPhase,
    epoch: HolderId,
    /// Sorted by kind and offset. Locks of one kind do not overlap.
    locks: Vec<Lock>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClaimPhase {
    /// The request is running, or was interrupted.
    Requested,
    Granted,
    /// The claim must be returned.
    Recalled,
}

/// How a file was locked recently.
#[derive(Debug)]
struct LockActivity {
    used_at: Instant,
    unlocks: u32,
    last_handle: Option<HandleNumber>,
    /// True if several handles have locked the file, so the next one is likely to do so too.
    is_reopened: bool,
    barred_until: Instant,
}

impl ClaimCache {
    /// Returns true if the cluster may regard a file's claim as cached.
    pub fn contains(&self, file: InodeId) -> bool {
        self.claims.contains_key(&file)
    }

    /// Returns true if a lock request for `file` would delay the return of a cached claim.
    pub fn shares_slot(&self, file: InodeId) -> bool {
        self.claims.keys().any(|other| SetClaim::slot(*other) == SetClaim::slot(file))
    }

    /// Returns true if a file has a claim that can be used in `epoch`.
    pub fn is_valid(&self, file: InodeId, epoch: HolderId) -> bool {
        self.claims
            .get(&file)
            .is_some_and(|claim| claim.phase == ClaimPhase::Granted && claim.epoch == epoch)
    }

    /// Returns true if a valid claim excludes all other machines' locks that conflict with `lock`.
    pub fn covers(&self, file: InodeId, epoch: HolderId, lock: &Lock) -> bool {
        if !self.is_valid(file, epoch) {
            return false;
        }

        let mut position = lock.range.start;
        for cached in &self.claims[&file].locks {
            if cached.kind == lock.kind
                && cached.mode >= lock.mode
                && cached.range.contains(&position)
            {
                position = cached.range.end;
            }
        }
        position >= lock.range.end
    }

    /// Returns the files whose claims must be returned.
    pub fn recalled(&self) -> impl Iterator<Item = InodeId> {
        self.claims
            .iter()
            .filter(|(_, claim)| claim.phase == ClaimPhase::Recalled)
            .map(|(file, _)| *file)
    }

    /// Returns the cached claim to request, so that programs can hold `locks`.
    ///
    /// Returns `None` if the file's claim should not be cached.
    pub fn request(
        &mut self,
        file: InodeId,
        epoch: HolderId,
        mut locks: Vec<Lock>,
        now: Instant,
    ) -> Option<Vec<Lock>> {
        let activity = self.activity.get_mut(&file)?;
        if activity.unlocks < UNLOCKS_BEFORE_CACHING || now < activity.barred_until {
            return None;
        }
        activity.used_at = now;

        let lock_count = locks.len();
        match self.claims.get(&file) {
            Some(claim) if self.is_valid(file, epoch) => locks.extend_from_slice(&claim.locks),
            None if self.claims.len() < CACHED_CLAIMS_MAX => {}
            _ => return None,
        }
        let locks = union(locks);
        if lock_count.max(locks.len()) > CACHED_LOCKS_MAX {
            self.bar(file, now);
            return None;
        }

        let claim = KeptClaim { phase: ClaimPhase::Requested, epoch, locks: locks.clone() };
        self.claims.insert(file, claim);
        Some(locks)
    }

    /// Records that the cluster has granted the requested claim. A recall may have overtaken that.
    pub fn handle_granted(&mut self, file: InodeId) {
        if let Some(claim) = self.claims.get_mut(&file)
            && claim.phase == ClaimPhase::Requested
        {
            claim.phase = ClaimPhase::Granted;
        }
    }

    /// Records that the cluster has a claim on the file that is not cached, or none.
    pub fn handle_returned(&mut self, file: InodeId) {
        self.claims.remove(&file);
    }

    /// Records that a program got a lock through `handle`.
    pub fn handle_lock(&mut self, file: InodeId, handle: HandleNumber, now: Instant) {
        if let Some(activity) = self.touch(file, now) {
            activity.is_reopened |=
                activity.last_handle.replace(handle).is_some_and(|last| last != handle);
        }
    }

    /// Records that a program has released or weakened a lock.
    pub fn handle_unlock(&mut self, file: InodeId, now: Instant) {
        if let Some(activity) = self.touch(file, now) {
            activity.unlocks = activity.unlocks.saturating_add(1);
        }
    }

    /// Stops using the claims that the leader recalls.
    pub fn handle_recalls(&mut self, recalls: &Recalls, now: Instant) {
        let Recalls::Listed { recalls, .. } = recalls else {
            self.claims.values_mut().for_each(|claim| claim.phase = ClaimPhase::Recalled);
            return;
        };

        for recall in recalls {
            if let Recall::Claim(file) = recall {
                self.bar(*file, now);
            }
        }
    }

    /// Stops using the claims that are idle, closed, or not from the valid `epoch`.
    pub fn handle_tick(
        &mut self,
        epoch: Option<HolderId>,
        is_open: impl Fn(InodeId) -> bool,
        now: Instant,
    ) {
        self.activity.retain(|_, activity| {
            now < activity.barred_until.max(activity.used_at + CLAIM_IDLE_TIME)
        });

        for (file, claim) in &mut self.claims {
            let is_useful = self
                .activity
                .get(file)
                .is_some_and(|activity| activity.is_reopened || is_open(*file));
            if !is_useful || Some(claim.epoch) != epoch {
                claim.phase = ClaimPhase::Recalled;
            }
        }
    }

    /// Stops using a file's claim. It is cached again only after further unlocks.
    pub fn recall(&mut self, file: InodeId) {
        if let Some(claim) = self.claims.get_mut(&file) {
            claim.phase = ClaimPhase::Recalled;
            self.activity.entry(file).and_modify(|activity| activity.unlocks = 0);
        }
    }

    /// Stops using a file's claim, and does not cache it for [`CLAIM_CONTENTION_TIME`].
    pub fn bar(&mut self, file: InodeId, now: Instant) {
        self.recall(file);
        if let Some(activity) = self.touch(file, now) {
            activity.barred_until = now + CLAIM_CONTENTION_TIME;
        }
    }

    /// Marks a file as used. Returns `None` if too many others are tracked.
    fn touch(&mut self, file: InodeId, now: Instant) -> Option<&mut LockActivity> {
        if self.activity.len() < RECENTLY_LOCKED_FILES_MAX {
            self.activity.entry(file).or_insert(LockActivity {
                used_at: now,
                unlocks: 0,
                last_handle: None,
                is_reopened: false,
                barred_until: now,
            });
        }

        let activity = self.activity.get_mut(&file)?;
        activity.used_at = now;
        Some(activity)
    }
}

/// Returns the strongest mode of each locked byte, in the name of the first lock's process.
fn union(mut locks: Vec<Lock>) -> Vec<Lock> {
    let process = locks.first().map_or(0, |lock| lock.process);
    locks.sort_by_key(|lock| lock.mode);

    let mut modes: BTreeMap<LockKind, RangeMap<u64, LockMode>> = BTreeMap::new();
    for lock in locks {
        modes.entry(lock.kind).or_default().insert(lock.range, lock.mode);
    }

    modes
        .into_iter()
        .flat_map(|(kind, ranges)| {
            ranges.into_iter().map(move |(range, mode)| Lock { kind, mode, range, process })
        })
        .collect()
}

#[cfg(test)]
mod tests;
