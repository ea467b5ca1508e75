//! Decides when and how fast a storage node compares its disk with the metadata, and scrubs it.
//!
//! Each compared chunk costs the leader two reads. A routine inventory of a large disk is therefore
//! slow, and speeds up only where it finds differences. A [`CleanStop`] saves the disk check.

#[cfg(test)]
mod tests;

use crate::repair::scan::{PacedScan, ScanPace};
use dfs_core::limit::STATE_TIME_BEHIND_MAX_MS;
use dfs_core::model::InventoryRecord;
use dfs_core::types::id::{ClusterIdentity, Incarnation};
use dfs_core::types::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The shortest pause between two routine inventories, and the average one before the first.
///
/// By then, most writes that the previous process left unfinished are over.
pub const INVENTORY_PAUSE_MIN: Duration = Duration::from_secs(10 * 60);
/// The pause after an inventory that left nothing open.
const INVENTORY_PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A routine inventory pauses after each page, for a second per this many chunks on the disk.
///
/// Only short passes may be quick, because the passes of all disks overlap otherwise.
const CHUNKS_PER_PAUSE_SECOND: u64 = 2_000;
/// The longest pause between two pages, in seconds. Ten million chunks then take a week.
const PAGE_PAUSE_SECONDS_MAX: u64 = 60;
/// The first pause after a failed page.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest time that scrubbing allots to a chunk. A small store finishes its pass early.
const CHUNK_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// The cluster time in the leader's replies lags by less than this.
const REPLY_LAG_MAX: Duration = Duration::from_millis(STATE_TIME_BEHIND_MAX_MS + 60_000);

/// Notices that a process has missed time, as in a virtual machine that was rolled back.
///
/// Its disk may then lack replicas, although the process has not restarted.
#[derive(Clone, Copy, Debug, Default)]
pub struct RollbackDetector {
    /// The latest cluster time, and the process's own time when it first received it.
    latest: Option<(ClusterTime, Duration)>,
}

impl RollbackDetector {
    /// Returns true if the cluster's `time` has advanced much more than the process's time `now`.
    pub fn handle_time(&mut self, time: ClusterTime, now: Duration) -> bool {
        if self.latest.is_some_and(|(latest, _)| latest == time) {
            return false;
        }

        self.latest.replace((time, now)).is_some_and(|(earlier, received_at)| {
            time.since(earlier) > now.saturating_sub(received_at) + REPLY_LAG_MAX
        })
    }
}

/// The last thing that a storage process writes, if the leader knows of all replicas that it lacks.
///
/// A disk with this record has all writes of that process. The next process accepts no chunk before
/// it has registered, so nothing was written since if its incarnation is the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanStop {
    /// The cluster, with the history of its metadata.
    pub cluster: ClusterIdentity,
    /// The incarnation of the process that stopped.
    pub incarnation: Incarnation,
}

impl CleanStop {
    /// Returns true if a process with this registration need not check its disk.
    #[must_use]
    pub fn directly_precedes(&self, cluster: ClusterIdentity, incarnation: Incarnation) -> bool {
        let is_next_process = incarnation.0 == self.incarnation.0 + 1;
        is_next_process && cluster == self.cluster
    }
}

/// Counts the chunks that the metadata does not know, such as those it lost in a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnknownChunks {
    /// Number of chunks.
    pub chunks: u64,
    /// The disk space that the chunks use, in bytes.
    pub bytes: u64,
}

/// The outcome of one page of an inventory.
#[derive(Clone, Copy, Debug, Default)]
pub struct InventoryPage {
    /// Number of compared chunks.
    pub chunks: u64,
    /// The chunk after which the next page starts; absent on the last page.
    pub next: Option<InventoryRecord>,
    /// The page's unknown chunks.
    pub unknown: UnknownChunks,
    /// True if the node deleted or reported replicas.
    pub has_differences: bool,
    /// True if a later inventory may find more to delete.
    pub is_unsettled: bool,
    /// How long the page took.
    pub duration: Duration,
}

/// Whether something waits for the running pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Urgency {
    #[default]
    Routine,
    Requested,
    /// A further request came too late for the first pages, so another pass follows.
    RequestedAgain,
}

/// The results that are stored with the position.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct InventoryFindings {
    urgency: Urgency,
    is_unsettled: bool,
    unknown_so_far: UnknownChunks,
    unknown_in_last_pass: UnknownChunks,
}

/// The schedule of one storage node's inventories.
#[derive(Debug)]
pub struct InventorySchedule {
    scan: PacedScan,
    findings: InventoryFindings,
    /// Replaces the scan's own time for the next page, after a start or a failure.
    next_attempt: Option<Duration>,
    retry_pause: Duration,
    /// The pause after the next pass that leaves something open.
    recheck_pause: Duration,
}

impl InventorySchedule {
    /// Continues the running pass of `scan`, or else plans one for the time `first_pass_at`.
    #[must_use]
    pub fn resume(scan: PacedScan, first_pass_at: Duration) -> InventorySchedule {
        let is_running = scan.record().running.is_some();

        // Repair may have replaced replicas of the earlier pages while the node was offline.
        let mut findings: InventoryFindings = scan.basis().unwrap_or_default();
        findings.is_unsettled = is_running;

        InventorySchedule {
            scan,
            findings,
            next_attempt: (!is_running).then_some(first_pass_at),
            retry_pause: RETRY_PAUSE_MIN,
            recheck_pause: INVENTORY_PAUSE_MIN,
        }
    }

    /// Returns the scan, so that its owner can store it.
    pub fn scan_mut(&mut self) -> &mut PacedScan {
        &mut self.scan
    }

    /// Returns the chunk after which the next page starts.
    #[must_use]
    pub fn cursor(&self) -> Option<InventoryRecord> {
        self.scan.cursor()
    }

    /// Returns when the next page is due.
    #[must_use]
    pub fn due_at(&self) -> Duration {
        self.next_attempt.or(self.scan.due_at()).unwrap_or_default()
    }

    /// Returns true until all chunks were compared since the last request.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.findings.urgency != Urgency::Routine
    }

    /// Returns the unknown chunks of the last pass, or of the running one if it has found more.
    #[must_use]
    pub fn unknown_chunks(&self) -> UnknownChunks {
        self.findings.unknown_in_last_pass.max(self.findings.unknown_so_far)
    }

    /// Compares all chunks as soon as possible. Call this only between two pages.
    pub fn handle_request(&mut self, now: Duration) {
        self.next_attempt = None;

        // Finish a requested pass first. Otherwise frequent requests would keep it from its end.
        if self.is_requested() && self.cursor().is_some() {
            self.findings.urgency = Urgency::RequestedAgain;
        } else {
            self.findings = InventoryFindings {
                urgency: Urgency::Requested,
                unknown_in_last_pass: self.unknown_chunks(),
                ..InventoryFindings::default()
            };
            self.scan.restart(now);
        }
        self.scan.set_basis(&self.findings);
    }

    /// Repeats the current page after a growing pause.
    pub fn handle_failure(&mut self, now: Duration) {
        self.retry_pause = INVENTORY_PAUSE_MIN.min(2 * self.retry_pause);
        self.next_attempt = Some(now + self.retry_pause);
    }

    /// Plans a pass soon, because replicas that no longer count may have stayed on the disk.
    pub fn handle_failed_deletion(&mut self, now: Duration) {
        self.findings.is_unsettled |= self.cursor().is_some();
        self.next_attempt = Some(self.due_at().min(now + INVENTORY_PAUSE_MIN));
    }

    /// Records a page, and plans the next. The disk has `stored_chunks` chunks in all.
    pub fn handle_page(&mut self, page: &InventoryPage, stored_chunks: u64, now: Duration) {
        self.next_attempt = None;
        self.retry_pause = RETRY_PAUSE_MIN;
        self.findings.is_unsettled |= page.is_unsettled;
        self.findings.unknown_so_far.chunks += page.unknown.chunks;
        self.findings.unknown_so_far.bytes += page.unknown.bytes;

        // Even urgent work pauses, so that all nodes slow down if the leader is busy.
        let page_pause = if self.is_requested() || page.has_differences {
            page.duration
        } else {
            let seconds = stored_chunks / CHUNKS_PER_PAUSE_SECOND;
            Duration::from_secs(seconds.clamp(1, PAGE_PAUSE_SECONDS_MAX))
        };
        let is_repeated = page.next.is_none() && self.findings.urgency == Urgency::RequestedAgain;
        let pass_pause = page.next.is_none().then(|| self.end_pass());

        self.scan.set_pace(ScanPace { page_pause, pass_pause, ..ScanPace::default() });
        self.scan.handle_page(page.chunks, page.next.as_ref(), now);
        self.scan.set_basis(&self.findings);
        if is_repeated {
            self.handle_request(now);
        }
    }

    /// Resets the findings, and returns the pause before the next pass.
    fn end_pass(&mut self) -> Duration {
        let findings = std::mem::take(&mut self.findings);
        self.findings.unknown_in_last_pass = findings.unknown_so_far;

        if !findings.is_unsettled {
            self.recheck_pause = INVENTORY_PAUSE_MIN;
            return INVENTORY_PAUSE_MAX;
        }

        let pause = self.recheck_pause;
        self.recheck_pause = INVENTORY_PAUSE_MAX.min(2 * pause);
        pause
    }
}

/// Divides the scrub period among the chunks of a store.
#[derive(Clone, Copy, Debug)]
pub struct ScrubBudget {
    /// The time in which all chunks are read once.
    pub period: Duration,
    /// Number of chunks in the store.
    pub chunks: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

impl ScrubBudget {
    /// Returns the time for a chunk of `bytes`.
    ///
    /// Half of the period is divided by size, and half by count. By size alone, a million small
    /// chunks among terabytes of large ones would be read without a pause.
    #[must_use]
    pub fn time_for(&self, bytes: u64) -> Duration {
        let share_by_size = bytes as f64 / self.bytes.max(bytes).max(1) as f64;
        let share_by_count = 1.0 / self.chunks.max(1) as f64;
        self.period.mul_f64(f64::midpoint(share_by_size, share_by_count)).min(CHUNK_TIME_MAX)
    }
}
