//! Paces the work that must visit everything, and keeps its position.
//!
//! A scan reads its items in pages. One visit of all items is a *pass*. [`PacedScan`] decides when
//! the next page is due, and when its [`ScanRecord`] should be stored. The scan's owner reads the
//! pages and stores the record: the leader in the metadata, and a storage node in a local file.
//!
//! The record is stored soon after the scan resumes, and then at doubling intervals. Frequent
//! elections or restarts therefore lose at most about half of the work, and a stable cluster
//! rarely writes. After a resume, the pages since the last store are read again.
//!
//! All times called `now` come from one monotonic clock of the owner's choice.

use dfs_core::format::encoding;
use dfs_core::model::{FinishedPass, RunningPass, ScanKind, ScanStatus};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time from a resume to the first store.
const STORE_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The longest time between two stores of a scan that makes progress.
const STORE_INTERVAL_MAX: Duration = Duration::from_secs(15 * 60);

/// How fast a scan runs. By default it makes one pass, without pauses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanPace {
    /// The pause between two pages.
    pub page_pause: Duration,
    /// The pause between two passes. With `None`, only the owner starts another pass.
    pub pass_pause: Option<Duration>,
    /// The scan is first stored when a pass has this many items. Fewer are cheaper to read again.
    pub stored_items_min: u64,
}

/// The part of a scan that survives restarts and elections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRecord {
    /// What the items are checked against, such as the layout of the disks. The owner encodes it.
    pub basis: Vec<u8>,
    /// True if a whole pass has finished since the last restart.
    pub is_complete: bool,
    /// Where the running pass continues. The owner encodes it. `None` before the first page.
    pub cursor: Option<Vec<u8>>,
    /// The pass that has begun, if any.
    pub running: Option<RunningPass>,
    /// The last whole pass, on any basis.
    pub finished: Option<FinishedPass>,
}

/// The position and the schedule of one scan.
#[derive(Clone, Debug)]
pub struct PacedScan {
    kind: ScanKind,
    pace: ScanPace,
    record: ScanRecord,
    /// The wall-clock time at which the owner's monotonic clock was zero.
    epoch: WallTime,
    /// When the next page is due. `None` if no further pass is planned.
    page_due: Option<Duration>,
    /// The record that was loaded, or last handed out to be stored.
    stored: Option<ScanRecord>,
    store_due: Duration,
    store_interval: Duration,
}

impl PacedScan {
    /// Resumes a scan from its `stored` record. Without one, the first pass is due at once.
    ///
    /// `wall_time` is the same moment as `now`.
    #[must_use]
    pub fn resume(
        kind: ScanKind,
        pace: ScanPace,
        stored: Option<ScanRecord>,
        now: Duration,
        wall_time: WallTime,
    ) -> PacedScan {
        let record = stored.clone().unwrap_or_default();

        let is_pausing = record.is_complete && record.running.is_none();
        let page_due = match record.finished.filter(|_| is_pausing) {
            Some(pass) => {
                // An end in the future comes from a wrong clock. Treat the pause as over, or each
                // resume would begin it again.
                let age_ms = wall_time.0.checked_sub(pass.finished_at.0);
                let age = age_ms.map_or(Duration::MAX, Duration::from_millis);
                pace.pass_pause.map(|pause| now + pause.saturating_sub(age))
            }
            None => Some(now),
        };

        PacedScan {
            kind,
            pace,
            record,
            epoch: WallTime(wall_time.0.saturating_sub(whole_milliseconds(now))),
            page_due,
            stored,
            store_due: now + STORE_INTERVAL_MIN,
            store_interval: STORE_INTERVAL_MIN,
        }
    }

    /// Returns the purpose of the scan.
    #[must_use]
    pub fn kind(&self) -> ScanKind {
        self.kind
    }

    /// Returns the current record, whether or not it should be stored.
    #[must_use]
    pub fn record(&self) -> &ScanRecord {
        &self.record
    }

    /// Returns where the next page starts, or `None` for the first page of a pass.
    ///
    /// A cursor that is no `C` also yields `None`, so that the pass starts over.
    #[must_use]
    pub fn cursor<C: DeserializeOwned>(&self) -> Option<C> {
        encoding::decode(self.record.cursor.as_ref()?).ok()
    }

    /// Returns the basis, or `None` if the scan has no basis of type `B`.
    #[must_use]
    pub fn basis<B: DeserializeOwned>(&self) -> Option<B> {
        encoding::decode(&self.record.basis).ok()
    }

    /// Returns true if a whole pass has finished since the last [restart](PacedScan::restart).
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.record.is_complete
    }

    /// Returns when the next page is due, or `None` if no further pass is planned.
    #[must_use]
    pub fn due_at(&self) -> Option<Duration> {
        self.page_due
    }

    /// Returns true if the owner should read the next page.
    #[must_use]
    pub fn is_due(&self, now: Duration) -> bool {
        self.page_due.is_some_and(|due| due <= now)
    }

    /// Changes the pauses that follow the next page.
    pub fn set_pace(&mut self, pace: ScanPace) {
        self.pace = pace;
    }

    /// Replaces the basis. Also call [`PacedScan::restart`] if that makes earlier pages invalid.
    pub fn set_basis<B: Serialize>(&mut self, basis: &B) {
        self.record.basis = encoding::encode(basis);
    }

    /// Ends the current pause, and begins a pass unless one is running.
    pub fn hurry(&mut self, now: Duration) {
        let started_at = self.wall_time(now);
        self.record.running.get_or_insert(RunningPass { started_at, items: 0 });
        self.page_due = Some(now);
    }

    /// Discards all progress, and begins a new pass. The owner must drop pages that it is reading.
    pub fn restart(&mut self, now: Duration) {
        self.record.is_complete = false;
        self.record.cursor = None;
        self.record.running = None;
        self.hurry(now);

        self.store_due = now;
        self.store_interval = STORE_INTERVAL_MIN;
    }

    /// Records a page of `items` items. `next` is where the pass continues, or `None` at its end.
    pub fn handle_page<C: Serialize>(&mut self, items: u64, next: Option<&C>, now: Duration) {
        let wall_time = self.wall_time(now);
        let earlier_pages = self.record.running.take();
        let started_at = earlier_pages.map_or(wall_time, |pass| pass.started_at);
        let items = items + earlier_pages.map_or(0, |pass| pass.items);

        self.record.cursor = next.map(encoding::encode);
        if next.is_some() {
            self.record.running = Some(RunningPass { started_at, items });
            self.page_due = Some(now + self.pace.page_pause);
            return;
        }

        // Store the end at once, unless this is one of many passes in quick succession.
        let is_rare = self.pace.pass_pause.is_none_or(|pause| pause >= STORE_INTERVAL_MAX);
        if is_rare || !self.record.is_complete {
            self.store_due = now;
        }

        self.record.is_complete = true;
        self.record.finished = Some(FinishedPass { started_at, finished_at: wall_time, items });
        self.page_due = self.pace.pass_pause.map(|pause| now + pause);
    }

    /// Returns true if [`PacedScan::take_record_to_store`] would return the record.
    #[must_use]
    pub fn is_store_due(&self, now: Duration) -> bool {
        now >= self.store_due && self.has_progress_to_store()
    }

    /// Returns the record if the owner should store it now. Call this after each page, at least.
    pub fn take_record_to_store(&mut self, now: Duration) -> Option<ScanRecord> {
        if !self.is_store_due(now) {
            return None;
        }

        self.store_due = now + self.store_interval;
        self.store_interval = (self.store_interval * 2).min(STORE_INTERVAL_MAX);
        self.stored = Some(self.record.clone());
        self.stored.clone()
    }

    /// Notes that the last record was not stored, so that it is offered again.
    pub fn handle_store_failure(&mut self) {
        self.stored = Some(ScanRecord::default());
    }

    /// Returns the progress. Without `expected_items`, the last pass serves as the estimate.
    #[must_use]
    pub fn status(&self, expected_items: Option<u64>) -> ScanStatus {
        let ScanRecord { running, finished, .. } = self.record;
        let expected_items = expected_items.or(finished.map(|pass| pass.items));
        ScanStatus { kind: self.kind, running, expected_items, finished }
    }

    fn has_progress_to_store(&self) -> bool {
        if let Some(stored) = &self.stored {
            return *stored != self.record;
        }

        let running_items = self.record.running.map(|pass| pass.items);
        let finished_items = self.record.finished.map(|pass| pass.items);
        running_items.max(finished_items).is_some_and(|items| items >= self.pace.stored_items_min)
    }

    fn wall_time(&self, now: Duration) -> WallTime {
        WallTime(self.epoch.0.saturating_add(whole_milliseconds(now)))
    }
}

#[cfg(test)]
mod tests;
