//! Decides whether a write may wait in the mount, or could exceed a quota.
//!
//! The mount never refuses a write for a quota by itself. If the room that it knows may be too little, it stores the write before
//! the call returns, and the cluster decides.

use super::InodeState;
use crate::limit::{CACHE_TIME, SCARCE_SPACE};
use dfs_core::wire::metadata::{QuotaAmount, QuotaKind};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// Sums of the bytes and files that have waited in this mount while their quota was nearly full. Both only rise.
///
/// The mount does not know which files share a quota, so it counts them together. That can only make it store a write sooner.
#[derive(Debug, Default)]
pub struct SpaceLedger {
    taken: Mutex<QuotaAmount>,
    /// The part of `taken` that has been stored or dropped.
    settled: Mutex<QuotaAmount>,
}

/// The share of one file's pending changes in the [`SpaceLedger`]. Dropping it settles it.
#[derive(Debug)]
pub struct SpaceReservation {
    ledger: Arc<SpaceLedger>,
    amount: QuotaAmount,
}

/// The room that the quotas above an inode had.
#[derive(Clone, Copy, Debug)]
pub struct SpaceEstimate {
    pub free: QuotaAmount,
    /// [`SpaceLedger::settled`] before the request. Whatever was taken beyond this may not be deducted from `free` yet.
    pub settled: QuotaAmount,
    /// From this time on, the next write asks again.
    pub expires: Instant,
}

/// Tracks files that are created one after the other in a directory. Their lookups also ask for the room, which saves a round trip.
///
/// The kernel locks a directory from the lookup of a new name until its creation. So that room is no older than the `open`.
#[derive(Clone, Copy, Debug, Default)]
pub enum CreationRun {
    #[default]
    None,
    /// A file was created at this time, and no name was looked up since.
    Created(Instant),
    /// The last lookup has found plenty of room.
    Asked(SpaceEstimate),
}

fn add(sum: &mut QuotaAmount, more: QuotaAmount) {
    *sum = QuotaAmount { bytes: sum.bytes + more.bytes, files: sum.files + more.files };
}

/// Returns true if a quota with this room is nearly full.
pub fn is_scarce(free: QuotaAmount) -> bool {
    QuotaKind::ALL.into_iter().any(|kind| free.of(kind) < SCARCE_SPACE.of(kind))
}

impl SpaceLedger {
    pub fn settled(&self) -> QuotaAmount {
        *self.settled.lock()
    }
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        add(&mut self.ledger.settled.lock(), self.amount);
    }
}

impl SpaceEstimate {
    pub const UNLIMITED: QuotaAmount = QuotaAmount { bytes: u64::MAX, files: u64::MAX };

    pub fn new(free: QuotaAmount, settled: QuotaAmount, now: Instant) -> SpaceEstimate {
        SpaceEstimate { free, settled, expires: now + CACHE_TIME }
    }
}

impl InodeState {
    /// Returns true if a write need not ask for the room.
    pub fn knows_space(&self, now: Instant) -> bool {
        self.room.is_some_and(|room| now < room.expires)
    }

    /// Returns true if the known room is enough for the pending changes and `bytes` more.
    pub fn has_space(&self, bytes: u64, ledger: &SpaceLedger) -> bool {
        let Some(SpaceEstimate { free, settled, .. }) = self.room else { return true };
        let (needed, missing) = (self.needed_space(bytes), self.missing_space(bytes));
        let taken = *ledger.taken.lock();
        QuotaKind::ALL.into_iter().filter(|kind| needed.of(*kind) > 0).all(|kind| {
            let all = taken.of(kind) - settled.of(kind) + missing.of(kind);
            (if is_scarce(free) { all } else { needed.of(kind) }) <= free.of(kind)
        })
    }

    /// Records that the pending changes rely on the known room.
    pub fn reserve_space(&mut self, ledger: &Arc<SpaceLedger>) {
        if self.room.is_some_and(|room| is_scarce(room.free)) {
            let missing = self.missing_space(0);
            let none = || SpaceReservation { ledger: Arc::clone(ledger), amount: QuotaAmount::default() };
            add(&mut self.pending.room.get_or_insert_with(none).amount, missing);
            add(&mut ledger.taken.lock(), missing);
        }
    }

    /// Makes the next write ask again if the quota is nearly full. Other machines may use up the rest at any time.
    pub(super) fn doubt_space(&mut self, now: Instant) {
        self.room.iter_mut().filter(|room| is_scarce(room.free)).for_each(|room| room.expires = now);
    }

    /// Returns the most that the pending changes and `bytes` more can add to a quota.
    fn needed_space(&self, bytes: u64) -> QuotaAmount {
        // Each version counts with its whole size, and so does a file without a name when it grows.
        let counts_whole = self.lifecycle.is_versioned() || self.links == 0;
        let kept = self.base().filter(|_| counts_whole).map_or(0, |base| base.info.stored_bytes);
        let files = u64::from(counts_whole || self.lifecycle.is_local());
        QuotaAmount { bytes: kept + self.pending.dirty.data_bytes() + bytes, files }
    }

    /// Returns the part of the needed room that the ledger does not have yet.
    fn missing_space(&self, bytes: u64) -> QuotaAmount {
        let (needed, taken) = (self.needed_space(bytes), self.pending.room.as_ref().map(|room| room.amount));
        let taken = taken.unwrap_or_default();
        QuotaAmount { bytes: needed.bytes.saturating_sub(taken.bytes), files: needed.files.saturating_sub(taken.files) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dirty::DirtyBytes;
    use crate::state::tests::{created, known};
    use dfs_core::time::FileTime;

    fn within(mut state: InodeState, bytes: u64, files: u64, ledger: &SpaceLedger) -> InodeState {
        state.room = Some(SpaceEstimate::new(QuotaAmount { bytes, files }, ledger.settled(), Instant::now()));
        state
    }

    #[test]
    fn files_share_scarce_space_also_after_one_of_them_is_stored() {
        let ledger = Arc::new(SpaceLedger::default());
        let [mut first, second] = [known().0, known().0].map(|state| within(state, 100, 0, &ledger));
        first.handle_write(0..60, DirtyBytes::Spilled, false, FileTime(2));
        first.reserve_space(&ledger);
        let fits = |state: &InodeState| [40, 41].map(|bytes| state.has_space(bytes, &ledger));
        assert_eq!([fits(&first), fits(&second)], [[true, false]; 2]);
        assert!(within(known().0, SCARCE_SPACE.bytes, u64::MAX, &ledger).has_space(SCARCE_SPACE.bytes, &ledger));
        drop(first);
        assert_eq!(fits(&second), [true, false]);
        assert_eq!(fits(&within(second, 40, 0, &ledger)), [true, false]);
    }

    #[test]
    fn a_new_file_needs_space_for_a_file() {
        let ledger = SpaceLedger::default();
        assert_eq!(
            [0, 1].map(|files| within(created(false), 100, files, &ledger).has_space(0, &ledger)),
            [false, true]
        );
    }
}
