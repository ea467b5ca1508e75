//! Decides which calls fail after deferred changes were lost, and keeps what must be reported.
//!
//! With write-back, a loss *stops* the user's subqueue. Its changes then fail, so that no program
//! continues as if the lost ones were stored. The subqueue resumes:
//!
//! - at once, when an `fsync` of a directory has reported a loss below it;
//! - a moment after any other `fsync`, which may come from an unrelated program, so that the one
//!   whose changes were lost fails too;
//! - when a change has reported the loss, and the user has then paused.

use crate::limit::UNREPORTED_DIRECTORIES_MAX;
use crate::writing::rescue::{Rescue, RescuedFile};
use dfs_client::{InodeId, SubqueueId};
use dfs_core::limit::BURST_REST;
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
    /// The programs whose exclusive creates were lost, by the files that they still have open.
    fenced: BTreeMap<InodeId, FencedProgram>,
    /// The inodes whose predicted attributes the kernel may still have.
    mispredicted: BTreeSet<InodeId>,
    unsaved: BTreeMap<SubqueueId, Rescue>,
    dropped_count: u64,
    rescued_to: String,
}

/// A program whose changes fail, because it may rely on a lock file that it does not have.
pub struct FencedProgram {
    pub process: u32,
    /// The subqueue of its thread, by which calls that are already running fail too.
    pub subqueue: Option<SubqueueId>,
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
    /// When a change last failed because of this stop.
    reported_at: Option<Instant>,
    /// When an `fsync` has reported this stop.
    synced_at: Option<Instant>,
}

impl SubqueueStop {
    fn is_active(&self, now: Instant) -> bool {
        [self.reported_at, self.synced_at].into_iter().flatten().all(|time| now < time + BURST_REST)
    }
}

impl QueueLosses {
    /// Stops a subqueue because one of its changes was dropped.
    pub fn stop(&mut self, subqueue: SubqueueId, error: Errno) {
        self.stops.insert(subqueue, SubqueueStop { error, reported_at: None, synced_at: None });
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

    /// Keeps a dropped change for its subqueue's rescue, with the file that it would have stored.
    pub fn add_dropped(
        &mut self,
        subqueue: SubqueueId,
        change: String,
        file: Option<RescuedFile>,
        reason: String,
    ) {
        let rescue = self.unsaved.entry(subqueue).or_insert(Rescue { reason, ..Rescue::default() });
        rescue.files.extend(file);

        // Changes that were folded into one are each reported with its description.
        if rescue.changes.last() != Some(&change) {
            rescue.changes.push(change);
            self.dropped_count += 1;
        }
    }

    /// Fails while a subqueue is stopped or fenced. No program needs to see the error.
    pub fn check(&self, subqueue: SubqueueId, now: Instant) -> Result<(), Errno> {
        match self.stops.get(&subqueue) {
            Some(stop) if stop.is_active(now) => Err(stop.error),
            _ if self.fenced.values().any(|program| program.subqueue == Some(subqueue)) => {
                Err(Errno::IO)
            }
            _ => Ok(()),
        }
    }

    /// Fails while a subqueue is stopped or fenced. The caller must return the error to a program.
    pub fn report_to_change(&mut self, subqueue: SubqueueId, now: Instant) -> Result<(), Errno> {
        if let Some(stop) = self.stops.get_mut(&subqueue).filter(|stop| stop.is_active(now)) {
            stop.reported_at = Some(now);
        }
        self.check(subqueue, now)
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

        if loss.is_some() {
            self.stops.remove(&subqueue);
        } else if let Some(stop) = self.stops.get_mut(&subqueue)
            && stop.synced_at.is_none()
        {
            stop.synced_at = Some(now);
            loss = Some(stop.error);
        }
        loss.map_or(Ok(()), Err)
    }

    /// Fences a program until it closes `file`, which may be its lock file.
    pub fn fence(&mut self, file: InodeId, program: FencedProgram) {
        self.fenced.insert(file, program);
    }

    pub fn lift_fence(&mut self, file: InodeId) {
        self.fenced.remove(&file);
    }

    /// Returns true if a process is fenced. Zero stands for any unknown process, and never is.
    pub fn is_fenced(&self, process: u32) -> bool {
        process != 0 && self.fenced.values().any(|program| program.process == process)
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
    fn a_stopped_subqueue_resumes_only_after_a_report_and_a_pause() {
        let mut losses = QueueLosses::default();
        let start = Instant::now();
        let at = |half_rests: u32| start + BURST_REST / 2 * half_rests;
        losses.stop(SUBQUEUE, Errno::DQUOT);

        assert_eq!(losses.report_to_change(SubqueueId(0), at(0)), Ok(()));
        assert_eq!(losses.check(SUBQUEUE, at(0)), Err(Errno::DQUOT));
        for time in 100..105 {
            assert_eq!(losses.report_to_change(SUBQUEUE, at(time)), Err(Errno::DQUOT));
        }

        assert_eq!(losses.report_to_change(SUBQUEUE, at(106)), Ok(()));
        assert_eq!(losses.report_to_sync(SUBQUEUE, UNRELATED, at(106)), Err(Errno::DQUOT));
    }

    #[test]
    fn only_closing_a_lost_lock_file_lifts_its_fence() {
        let mut losses = QueueLosses::default();
        losses.fence(InodeId(9), FencedProgram { process: 7, subqueue: Some(SUBQUEUE) });

        assert_eq!(losses.report_to_sync(SUBQUEUE, ROOT, Instant::now()), Ok(()));
        assert_eq!(losses.report_to_change(SUBQUEUE, Instant::now()), Err(Errno::IO));
        assert!(losses.is_fenced(7) && !losses.is_fenced(8));

        losses.lift_fence(InodeId(9));
        assert!(losses.check(SUBQUEUE, Instant::now()).is_ok() && !losses.is_fenced(7));
    }

    #[test]
    fn an_fsync_above_a_loss_reports_it_once_and_resumes_the_subqueue() {
        let mut losses = QueueLosses::default();
        let now = Instant::now();
        losses.stop(SUBQUEUE, Errno::IO);
        losses.add_location(SUBQUEUE, vec![DIRECTORY, ROOT], Errno::IO);

        assert_eq!(losses.report_to_sync(SubqueueId(0), ROOT, now), Ok(()));
        assert_eq!(losses.report_to_sync(SUBQUEUE, ROOT, now), Err(Errno::IO));
        assert_eq!(losses.report_to_sync(SUBQUEUE, DIRECTORY, now), Ok(()));
        assert_eq!(losses.check(SUBQUEUE, now), Ok(()));
    }

    #[test]
    fn an_unrelated_fsync_does_not_hide_a_loss() {
        let mut losses = QueueLosses::default();
        let start = Instant::now();
        let end = start + BURST_REST;
        losses.stop(SUBQUEUE, Errno::IO);
        losses.add_location(SUBQUEUE, vec![DIRECTORY, ROOT], Errno::IO);

        assert_eq!(losses.report_to_sync(SUBQUEUE, UNRELATED, start), Err(Errno::IO));
        assert_eq!(losses.report_to_sync(SUBQUEUE, UNRELATED, start), Ok(()));
        assert_eq!(losses.report_to_change(SUBQUEUE, start + BURST_REST / 2), Err(Errno::IO));

        assert_eq!(losses.report_to_change(SUBQUEUE, end), Ok(()));
        assert_eq!(losses.report_to_sync(SUBQUEUE, DIRECTORY, end), Err(Errno::IO));
    }
}
