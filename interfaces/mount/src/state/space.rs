//! Decides whether a write may be buffered, or could exceed a quota.
//!
//! The mount does not enforce quotas itself. If a write may not fit, the mount stores it before the
//! call returns, so that the program gets the cluster's error.

use super::view::{CommitPlanner, Editor};
use crate::limit::{AMPLE_SPACE, CACHE_TIME, SCARCE_SPACE};
use dfs_client::InodeId;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{QuotaAmount, QuotaKind, Space, UploadTarget};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// Running totals of the bytes and files that were deferred, or buffered under nearly full quotas.
///
/// The mount does not know which files share a quota, so it counts them together. That can only
/// make it store a write sooner.
#[derive(Debug, Default)]
pub struct SpaceLedger {
    /// All space that was ever reserved. It never decreases.
    reserved: Mutex<QuotaAmount>,
    /// The part of `reserved` that has been stored or dropped.
    settled: Mutex<QuotaAmount>,
}

/// The quota space reserved for pending or deferred changes. Dropping it ends the reservation.
#[derive(Debug)]
pub struct SpaceReservation {
    ledger: Arc<SpaceLedger>,
    amount: QuotaAmount,
}

/// The last known free space in the quotas above an inode.
#[derive(Clone, Copy, Debug)]
pub struct SpaceEstimate {
    free: QuotaAmount,
    /// The total of all ended reservations at the time when `free` was requested.
    ///
    /// `free` may not account for any space that was reserved beyond this total.
    settled: QuotaAmount,
    /// After this time, a write must request a new estimate.
    expires: Instant,
}

/// Detects a series of file creations in a directory.
///
/// During a series, each lookup also requests the free space, which saves the first write a round
/// trip. The kernel locks the directory from the lookup of a new name until its creation, so the
/// estimate is no older than the `open`.
#[derive(Clone, Copy, Debug, Default)]
pub enum CreationRun {
    #[default]
    None,
    /// A file was created at this time, and no name was looked up since.
    Created(Instant),
    /// The last lookup found plenty of free space.
    Asked(SpaceEstimate),
}

/// Adds the bytes and files of `amount` to `sum`.
fn add(sum: &mut QuotaAmount, amount: QuotaAmount) {
    *sum = QuotaAmount { bytes: sum.bytes + amount.bytes, files: sum.files + amount.files };
}

/// Returns true if a quota with this free space is nearly full.
pub fn is_scarce(free: QuotaAmount) -> bool {
    QuotaKind::ALL.into_iter().any(|kind| free.of(kind) < SCARCE_SPACE.of(kind))
}

/// Fails with `EDQUOT` or `ENOSPC` if `bytes` more do not fit into `space`.
pub fn check_free(bytes: u64, space: &Space) -> Result<(), Errno> {
    let is_limited_by_quota = space.nodes.is_none_or(|nodes| space.free_bytes < nodes.free_bytes);
    // Nothing is free while too many storage nodes are offline. A write would wait for them.
    let is_outage = !is_limited_by_quota && space.free_bytes == 0 && !space.are_nodes_full;

    if bytes <= space.free_bytes || is_outage {
        Ok(())
    } else if is_limited_by_quota {
        Err(Errno::DQUOT)
    } else {
        Err(Errno::NOSPC)
    }
}

/// Returns true if changes may be deferred under a quota with this free space.
fn is_ample(free: QuotaAmount) -> bool {
    QuotaKind::ALL.into_iter().all(|kind| free.of(kind) >= AMPLE_SPACE.of(kind))
}

impl SpaceLedger {
    /// Returns the total space of all reservations whose changes were committed or dropped.
    pub fn settled(&self) -> QuotaAmount {
        *self.settled.lock()
    }

    /// Reserves space for a deferred change, if enough of `estimate` is left.
    pub fn reserve_ample(
        self: &Arc<Self>,
        amount: QuotaAmount,
        estimate: SpaceEstimate,
    ) -> Option<SpaceReservation> {
        let mut reserved = self.reserved.lock();
        let rest = |kind| {
            let demand = reserved.of(kind) - estimate.settled.of(kind);
            estimate.free.of(kind).saturating_sub(demand)
        };
        if !is_ample(QuotaAmount { bytes: rest(QuotaKind::Bytes), files: rest(QuotaKind::Files) }) {
            return None;
        }

        add(&mut reserved, amount);
        Some(SpaceReservation { ledger: Arc::clone(self), amount })
    }
}

impl Drop for SpaceReservation {
    /// Ends the reservation by adding its amount to `settled`, the ledger's total of ended
    /// reservations.
    fn drop(&mut self) {
        add(&mut self.ledger.settled.lock(), self.amount);
    }
}

impl SpaceEstimate {
    pub const UNLIMITED: QuotaAmount = QuotaAmount { bytes: u64::MAX, files: u64::MAX };

    /// Creates an estimate from the `free` space that the cluster reported.
    ///
    /// `settled` is the ledger's total of ended reservations at the time of that request.
    pub fn new(free: QuotaAmount, settled: QuotaAmount, now: Instant) -> SpaceEstimate {
        SpaceEstimate { free, settled, expires: now + CACHE_TIME }
    }

    /// Returns true if other delegated directories under the same quotas may rely on this estimate.
    ///
    /// A recall since the estimate may be due to a new quota.
    pub fn can_be_shared(&self, last_recall: Option<Instant>, now: Instant) -> bool {
        let is_after_recall = last_recall.is_none_or(|time| time + CACHE_TIME < self.expires);
        now < self.expires && is_after_recall && is_ample(self.free)
    }
}

/// An inode's cached estimate of the free space.
#[derive(Debug, Default)]
pub struct InodeSpace {
    /// Absent until the first write after each `open`.
    estimate: Option<SpaceEstimate>,
    /// Tracks consecutive file creations, to prefetch their free space. Used only for directories.
    creation: CreationRun,
}

impl InodeSpace {
    /// Makes the next write ask for the free space.
    pub(super) fn forget_estimate(&mut self) {
        self.estimate = None;
    }

    /// Returns true if the cached estimate of the free space has not expired.
    pub fn has_fresh_estimate(&self, now: Instant) -> bool {
        self.estimate.is_some_and(|estimate| now < estimate.expires)
    }

    /// Returns the last known free space, even if it has expired.
    pub fn estimate(&self) -> Option<SpaceEstimate> {
        self.estimate
    }

    /// Returns true if this leased directory's estimate is good enough for its files' first writes.
    pub fn can_share_estimate(&self, last_recall: Option<Instant>, now: Instant) -> bool {
        self.estimate.is_some_and(|estimate| {
            estimate.can_be_shared(last_recall, now) && !is_scarce(estimate.free)
        })
    }

    /// Expires the estimate if the quota is nearly full.
    ///
    /// Other machines may use up the remaining space at any time.
    pub(super) fn expire_if_scarce(&mut self, now: Instant) {
        if let Some(estimate) = &mut self.estimate
            && is_scarce(estimate.free)
        {
            estimate.expires = now;
        }
    }
}

impl CommitPlanner<'_> {
    /// Returns the bytes of data that the cluster counts for this file.
    pub fn stored_data_bytes(&self) -> u64 {
        self.base().map_or(0, |base| base.info.data_bytes)
    }

    /// Returns true if the known free space is enough for the pending changes and `bytes` more.
    pub fn has_space(&self, bytes: u64, ledger: &SpaceLedger) -> bool {
        // Without an estimate, assume that the write fits.
        let Some(SpaceEstimate { free, settled, .. }) = self.space.estimate else { return true };
        let needed_space = self.needed_space(bytes);
        let unreserved_space = self.unreserved_space(bytes);
        let reserved_space = *ledger.reserved.lock();

        // Under a nearly full quota, count the pending changes of all files. Otherwise count only
        // this file's.
        QuotaKind::ALL.into_iter().filter(|kind| needed_space.of(*kind) > 0).all(|kind| {
            // Reservations that had ended (`settled`) before the estimate are already reflected in
            // `free`.
            let total_demand =
                reserved_space.of(kind) - settled.of(kind) + unreserved_space.of(kind);
            let demand = if is_scarce(free) { total_demand } else { needed_space.of(kind) };
            demand <= free.of(kind)
        })
    }

    /// Returns true if a write of `bytes` bytes can be accepted without asking the cluster.
    pub fn admits_write(&self, bytes: u64, ledger: &SpaceLedger, now: Instant) -> bool {
        self.space.has_fresh_estimate(now)
            && self.has_space(bytes, ledger)
            && self.write_refusal().is_none()
    }

    /// Returns true if the pending changes should be written back before a write that may exceed a
    /// quota.
    ///
    /// `is_target` is true if that write goes to this file.
    pub fn competes_for_space(&self, is_target: bool) -> bool {
        // Skip new versions, nameless files, and files whose write-back is failing. Other files
        // than the target matter only if they have reserved space under a nearly full quota.
        let can_store = !self.lifecycle.is_versioned() && !self.lifecycle.is_unreachable();
        can_store
            && self.pending.store_error().is_none()
            && (self.pending.reservation.is_some() || is_target)
    }

    /// Returns the inode whose quotas apply: the file itself, or a new file's directory.
    pub fn charged_inode(&self) -> InodeId {
        match self.upload_target() {
            UploadTarget::Inode(inode) | UploadTarget::Nameless(inode) => inode,
            UploadTarget::Create(path)
            | UploadTarget::Replace(path)
            | UploadTarget::Append(path) => path.start,
        }
    }

    /// Returns the least that filling the holes in `range` adds to the file's data.
    pub fn missing_bytes(&self, range: Range<u64>) -> u64 {
        let data_bytes = self.stored_data_bytes() + self.pending.dirty().data_bytes();
        let bytes_before_end = self.size().min(range.end).saturating_sub(range.start);
        range.end - range.start - bytes_before_end.min(data_bytes)
    }

    /// Returns the most that the pending changes and `bytes` more can add to a quota.
    fn needed_space(&self, bytes: u64) -> QuotaAmount {
        // A new version is charged with its whole size, and so is a nameless file that grows.
        let is_charged_in_full = self.lifecycle.is_versioned() || self.links.is_nameless();
        let base_bytes = if is_charged_in_full {
            self.base().map_or(0, |base| base.info.stored_bytes)
        } else {
            0
        };

        let files = u64::from(is_charged_in_full || self.lifecycle.is_local());
        QuotaAmount { bytes: base_bytes + self.pending.dirty().data_bytes() + bytes, files }
    }

    /// Returns the part of the needed space that is not reserved yet.
    fn unreserved_space(&self, bytes: u64) -> QuotaAmount {
        let needed_space = self.needed_space(bytes);
        let reserved_space =
            self.pending.reservation.as_ref().map_or_default(|reservation| reservation.amount);
        QuotaAmount {
            bytes: needed_space.bytes.saturating_sub(reserved_space.bytes),
            files: needed_space.files.saturating_sub(reserved_space.files),
        }
    }
}

impl Editor<'_> {
    /// Reserves space for the pending changes in the ledger, if the quota is nearly full.
    pub fn reserve_space(&mut self, ledger: &Arc<SpaceLedger>) {
        if self.space.estimate.is_some_and(|estimate| is_scarce(estimate.free)) {
            // Reserve only what earlier calls have not covered. Add it both to this file's
            // reservation and to the mount's total.
            let amount = self.plan().unreserved_space(0);
            let empty_reservation =
                || SpaceReservation { ledger: Arc::clone(ledger), amount: QuotaAmount::default() };

            add(&mut self.pending.reservation.get_or_insert_with(empty_reservation).amount, amount);
            add(&mut ledger.reserved.lock(), amount);
        }
    }

    /// Reserves space for a new file, using its directory's estimate. Returns true if it fits.
    pub fn reserve_creation(
        &mut self,
        estimate: Option<SpaceEstimate>,
        ledger: &Arc<SpaceLedger>,
    ) -> bool {
        // Borrow the directory's estimate only for this check.
        let own_estimate = std::mem::replace(&mut self.space.estimate, estimate);
        let has_space = self.plan().has_space(0, ledger);
        self.reserve_space(ledger);
        self.space.estimate = own_estimate;
        has_space
    }

    /// Records a file creation in this directory.
    ///
    /// Returns the free space estimate that the preceding lookup prefetched, if any.
    pub fn handle_file_created(&mut self, time: FileTime, now: Instant) -> Option<SpaceEstimate> {
        self.handle_local_entry(time, now);

        match std::mem::replace(&mut self.space.creation, CreationRun::Created(now)) {
            CreationRun::Asked(estimate) => Some(estimate),
            CreationRun::None | CreationRun::Created(_) => None,
        }
    }

    /// Lets the next writes rely on `estimate`.
    pub fn adopt_estimate(&mut self, estimate: SpaceEstimate) {
        self.space.estimate = Some(estimate);
    }

    /// Returns and resets this directory's record of consecutive file creations, as a lookup
    /// begins.
    pub fn take_creation_run(&mut self) -> CreationRun {
        std::mem::take(&mut self.space.creation)
    }

    /// Saves this directory's free space estimate for its next new file, unless space is scarce.
    ///
    /// That file's first write then needs no request to the cluster.
    pub fn expect_creation(&mut self) {
        self.space.creation = match self.space.estimate {
            Some(estimate) if !is_scarce(estimate.free) => CreationRun::Asked(estimate),
            _ => CreationRun::None,
        };
    }

    /// Expires the estimate, because the inode has moved and may be under other quotas.
    pub fn expire_estimate(&mut self, now: Instant) {
        if let Some(estimate) = &mut self.space.estimate {
            estimate.expires = now;
        }
    }

    /// Expires the estimate unless it was made after `time`.
    pub fn expire_estimate_before(&mut self, time: Option<Instant>) {
        if let Some((estimate, time)) = self.space.estimate.as_mut().zip(time)
            && estimate.expires <= time + CACHE_TIME
        {
            estimate.expires = time;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::dirty::DirtyBytes;
    use crate::state::tests::Creation;
    use crate::state::tests::{created, stored_file};
    use crate::state::{InodeState, WritePosition};
    use dfs_core::wire::metadata::NodesSpace;

    /// Gives a file an estimate in which its quota allows this many more bytes and files.
    fn with_free_space(
        mut state: InodeState,
        bytes: u64,
        files: u64,
        ledger: &SpaceLedger,
    ) -> InodeState {
        state.space.estimate = Some(SpaceEstimate::new(
            QuotaAmount { bytes, files },
            ledger.settled(),
            Instant::now(),
        ));
        state
    }

    #[test]
    fn files_share_scarce_space_also_after_one_of_them_is_stored() {
        let ledger = Arc::new(SpaceLedger::default());
        // Two stored files share a quota with 100 free bytes, and the first buffers 60 bytes.
        let mut first = with_free_space(stored_file().0, 100, 0, &ledger);
        let second = with_free_space(stored_file().0, 100, 0, &ledger);
        first.edit().handle_write(0..60, DirtyBytes::Spilled, WritePosition::Offset, FileTime(2));
        first.edit().reserve_space(&ledger);

        // Checks whether 40 and 41 more bytes fit. Both files see exactly 40 bytes left.
        let fits =
            |state: &InodeState| [40, 41].map(|bytes| state.plan().has_space(bytes, &ledger));
        assert_eq!([fits(&first), fits(&second)], [[true, false]; 2]);
        // A file under a quota with plenty of space ignores other files' reservations.
        assert!(
            with_free_space(stored_file().0, SCARCE_SPACE.bytes, u64::MAX, &ledger)
                .plan()
                .has_space(SCARCE_SPACE.bytes, &ledger)
        );

        // After the reservation ends, the old estimate still subtracts its 60 bytes. A new estimate
        // of 40 free bytes does not subtract them again.
        drop(first);
        assert_eq!(fits(&second), [true, false]);
        assert_eq!(fits(&with_free_space(second, 40, 0, &ledger)), [true, false]);
    }

    #[test]
    fn an_allocation_fails_only_if_its_holes_certainly_do_not_fit() {
        let mut state = created(Creation::Plain);
        state.edit().handle_write(60..100, DirtyBytes::Spilled, WritePosition::Offset, FileTime(2));
        let missing = [0..100, 60..100, 100..150].map(|range| state.plan().missing_bytes(range));
        assert_eq!(missing, [60, 0, 50]);

        for (free_bytes, free_on_nodes, are_nodes_full, expected) in [
            (50, 90, false, Ok(())),
            (49, 90, false, Err(Errno::DQUOT)),
            (49, 49, false, Err(Errno::NOSPC)),
            (0, 0, true, Err(Errno::NOSPC)),
            (0, 0, false, Ok(())),
        ] {
            let space = Space {
                total_bytes: 100,
                free_bytes,
                files: 1,
                free_files: None,
                are_nodes_full,
                nodes: Some(NodesSpace { total_bytes: 100, free_bytes: free_on_nodes }),
                is_partial: false,
            };
            assert_eq!(check_free(50, &space), expected, "{free_bytes} of {free_on_nodes}");
        }
    }

    #[test]
    fn a_new_file_needs_space_for_a_file() {
        let ledger = SpaceLedger::default();
        let written_bytes = 0;

        // The quota has 100 free bytes, and allows either zero or one more file.
        assert_eq!(
            [0, 1].map(|files| with_free_space(created(Creation::Plain), 100, files, &ledger)
                .plan()
                .has_space(written_bytes, &ledger)),
            [false, true]
        );
    }

    #[test]
    fn deferred_changes_use_up_an_estimate_even_after_they_are_stored() {
        let ledger = Arc::<SpaceLedger>::default();
        let free = QuotaAmount { bytes: u64::MAX, files: AMPLE_SPACE.files + 2 };
        let estimate = SpaceEstimate::new(free, ledger.settled(), Instant::now());
        let one_file = QuotaAmount { bytes: 0, files: 1 };

        let reservations = (0..9).filter_map(|_| ledger.reserve_ample(one_file, estimate));
        assert_eq!(reservations.count(), 3);
    }
}
