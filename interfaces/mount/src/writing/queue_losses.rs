//! Decides which calls fail after deferred changes were lost, and keeps what must be reported.
//!
//! With write-back, a loss *stops* the user's subqueue. Its changes then fail, so that no program
//! continues as if the lost ones were stored. The stop lasts until a call has reported it, and
//! [`STOP_AFTER_REPORT`] more: that call may come from an unrelated program, and the one whose
//! changes were lost must fail too. Meanwhile, the other processes may remove files
//! (docs/internals/leases.md).

use crate::limit::UNREPORTED_DIRECTORIES_MAX;
use crate::writing::rescue::{Rescue, RescuedFile};
use dfs_client::{InodeId, SubqueueId};
use dfs_core::limit::STOP_AFTER_REPORT;
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// The consequences of lost deferred changes.
#[derive(Default)]
pub struct QueueLosses {
    /// The latest stop of each local user.
    stops: BTreeMap<SubqueueId, SubqueueStop>,
    /// The losses that no `fsync` of a directory above them has reported yet.
    unreported: BTreeMap<LossLocation, Errno>,
    /// The inodes whose predicted attributes the kernel may still have.
    mispredicted: BTreeSet<InodeId>,
    unsaved: BTreeMap<SubqueueId, Rescue>,
    dropped_count: u64,
    rescued_to: String,
}

/// A directory in which a subqueue has lost changes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LossLocation {
    subqueue: SubqueueId,
    /// The directory and its known ancestors, ending with the mounted one.
    directories: Vec<InodeId>,
}

struct SubqueueStop {
    error: Errno,
    /// The processes whose changes were lost. Zero stands for all unknown ones.
    processes: BTreeSet<u32>,
    /// When the first call failed because of this stop.
    reported_at: Option<Instant>,
    /// True once an `fsync` has reported this stop.
    is_synced: bool,
}

impl SubqueueStop {
    fn is_active(&self, now: Instant) -> bool {
        self.reported_at.is_none_or(|time| now < time + STOP_AFTER_REPORT)
    }
}

impl QueueLosses {
    /// Stops a subqueue because a change of `process` was dropped.
    pub fn stop(&mut self, subqueue: SubqueueId, process: u32, error: Errno) {
        // The changes of one stop are dropped together, before any call can report it.
        let earlier = self.stops.remove(&subqueue).filter(|stop| stop.reported_at.is_none());
        let mut processes = earlier.map_or_default(|stop| stop.processes);
        processes.insert(process);

        let stop = SubqueueStop { error, processes, reported_at: None, is_synced: false };
        self.stops.insert(subqueue, stop);
    }

    /// Makes the subqueue's next `fsync` of one of `directories` fail. The last is the mounted one.
    pub fn add_location(
        &mut self,
        subqueue: SubqueueId,
        mut directories: Vec<InodeId>,
        error: Errno,
    ) {
        if self.unreported.len() >= UNREPORTED_DIRECTORIES_MAX {
            directories = directories.last().copied().into_iter().collect();
        }
        self.unreported.insert(LossLocation { subqueue, directories }, error);
    }

    /// Keeps a dropped change for its subqueue's rescue, with the files that it would have stored.
    pub fn add_dropped(
        &mut self,
        subqueue: SubqueueId,
        change: String,
        files: impl IntoIterator<Item = RescuedFile>,
        reason: String,
    ) {
        let rescue = self.unsaved.entry(subqueue).or_insert(Rescue { reason, ..Rescue::default() });
        rescue.files.extend(files);

        // Changes that were folded into one are each reported with its description.
        if rescue.changes.last() != Some(&change) {
            rescue.changes.push(change);
            self.dropped_count += 1;
        }
    }

    /// Fails while a subqueue is stopped. No program needs to see the error.
    pub fn check(&self, subqueue: SubqueueId, now: Instant) -> Result<(), Errno> {
        match self.stops.get(&subqueue) {
            Some(stop) if stop.is_active(now) => Err(stop.error),
            _ => Ok(()),
        }
    }

    /// Fails while a subqueue is stopped. The caller must return the error to a program.
    pub fn report_to_change(&mut self, subqueue: SubqueueId, now: Instant) -> Result<(), Errno> {
        self.check(subqueue, now).inspect_err(|error| self.handle_failure(subqueue, *error, now))
    }

    /// Like [`QueueLosses::report_to_change`], but only for a process that has lost changes.
    pub fn report_to_removal(
        &mut self,
        subqueue: SubqueueId,
        process: u32,
        now: Instant,
    ) -> Result<(), Errno> {
        match self.stops.get(&subqueue) {
            Some(stop) if !stop.processes.contains(&process) => Ok(()),
            _ => self.report_to_change(subqueue, now),
        }
    }

    /// Records that a change has returned `error` to a program, which may report a stop.
    pub fn handle_failure(&mut self, subqueue: SubqueueId, error: Errno, now: Instant) {
        if let Some(stop) = self.stops.get_mut(&subqueue).filter(|stop| stop.error == error) {
            stop.reported_at.get_or_insert(now);
        }
    }

    /// Fails if a subqueue has stopped since its last `fsync`, or has lost changes below `target`.
    pub fn report_to_sync(
        &mut self,
        subqueue: SubqueueId,
        target: InodeId,
        now: Instant,
    ) -> Result<(), Errno> {
        let mut loss = None;
        self.unreported.retain(|location, error| {
            let is_covered =
                location.subqueue == subqueue && location.directories.contains(&target);
            if is_covered {
                loss = Some(*error);
            }
            !is_covered
        });

        if let Some(stop) = self.stops.get_mut(&subqueue).filter(|stop| !stop.is_synced) {
            stop.is_synced = true;
            stop.reported_at.get_or_insert(now);
            loss = Some(stop.error);
        }
        loss.map_or(Ok(()), Err)
    }

    /// Records that the kernel must drop an inode's attributes.
    pub fn add_mispredicted(&mut self, id: InodeId) {
        self.mispredicted.insert(id);
    }

    pub fn take_mispredicted(&mut self) -> BTreeSet<InodeId> {
        std::mem::take(&mut self.mispredicted)
    }

    /// Takes the dropped changes of one subqueue, to save and report them.
    pub fn take_rescue(&mut self) -> Option<(SubqueueId, Rescue)> {
        self.unsaved.pop_first()
    }

    pub fn has_unsaved_changes(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Returns the number of changes that stopped subqueues have ever dropped.
    pub fn dropped_count(&self) -> u64 {
        self.dropped_count
    }

    /// Returns the directory of the latest rescue; empty if there is none.
    pub fn rescued_to(&self) -> &str {
        &self.rescued_to
    }

    pub fn handle_rescued(&mut self, directory: String) {
        self.rescued_to = directory;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUBQUEUE: SubqueueId = SubqueueId(1000);
    const ROOT: InodeId = InodeId::ROOT;
    const DIRECTORY: InodeId = InodeId(20);
    const UNRELATED: InodeId = InodeId(30);

    #[test]
    fn a_stop_ends_a_fixed_time_after_its_first_report_but_the_next_fsync_fails() {
        let mut losses = QueueLosses::default();
        let start = Instant::now();
        let at = |fifths: u32| start + STOP_AFTER_REPORT / 5 * fifths;
        losses.stop(SUBQUEUE, 7, Errno::DQUOT);

        assert_eq!(losses.report_to_change(SubqueueId(0), at(0)), Ok(()));
        assert_eq!(losses.check(SUBQUEUE, at(0)), Err(Errno::DQUOT));
        losses.handle_failure(SUBQUEUE, Errno::NOENT, at(0));
        for time in 100..105 {
            assert_eq!(losses.report_to_change(SUBQUEUE, at(time)), Err(Errno::DQUOT));
        }

        assert_eq!(losses.report_to_change(SUBQUEUE, at(105)), Ok(()));
        assert_eq!(losses.report_to_sync(SUBQUEUE, UNRELATED, at(106)), Err(Errno::DQUOT));
        assert_eq!(losses.report_to_change(SUBQUEUE, at(106)), Ok(()));
    }

    #[test]
    fn only_the_processes_that_lost_changes_in_this_stop_may_not_remove_files() {
        let mut losses = QueueLosses::default();
        let now = Instant::now();
        let may_remove = |losses: &mut QueueLosses| {
            [0, 7, 8].map(|process| losses.report_to_removal(SUBQUEUE, process, now).is_ok())
        };

        losses.stop(SUBQUEUE, 0, Errno::NOSPC);
        losses.stop(SUBQUEUE, 7, Errno::NOSPC);
        assert_eq!(may_remove(&mut losses), [false, false, true]);

        losses.stop(SUBQUEUE, 8, Errno::NOSPC);
        assert_eq!(may_remove(&mut losses), [true, true, false]);
    }

    #[test]
    fn an_fsync_above_a_loss_reports_it_once() {
        let mut losses = QueueLosses::default();
        let now = Instant::now();
        losses.stop(SUBQUEUE, 7, Errno::IO);
        losses.add_location(SUBQUEUE, vec![DIRECTORY, ROOT], Errno::IO);

        assert_eq!(losses.report_to_sync(SubqueueId(0), ROOT, now), Ok(()));
        assert_eq!(losses.report_to_sync(SUBQUEUE, ROOT, now), Err(Errno::IO));
        assert_eq!(losses.report_to_sync(SUBQUEUE, DIRECTORY, now), Ok(()));
        assert_eq!(losses.check(SUBQUEUE, now + STOP_AFTER_REPORT), Ok(()));
    }

    #[test]
    fn an_unrelated_fsync_does_not_hide_a_loss() {
        let mut losses = QueueLosses::default();
        let start = Instant::now();
        let end = start + STOP_AFTER_REPORT;
        losses.stop(SUBQUEUE, 7, Errno::IO);
        losses.add_location(SUBQUEUE, vec![DIRECTORY, ROOT], Errno::IO);

        assert_eq!(losses.report_to_sync(SUBQUEUE, UNRELATED, start), Err(Errno::IO));
        assert_eq!(losses.report_to_sync(SUBQUEUE, UNRELATED, start), Ok(()));
        assert_eq!(
            losses.report_to_change(SUBQUEUE, start + STOP_AFTER_REPORT / 2),
            Err(Errno::IO)
        );

        assert_eq!(losses.report_to_change(SUBQUEUE, end), Ok(()));
        assert_eq!(losses.report_to_sync(SUBQUEUE, DIRECTORY, end), Err(Errno::IO));
    }
}
