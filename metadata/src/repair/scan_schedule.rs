//! Selects the groups of chunks that the leader checks next for missing replicas.
//!
//! The metadata indexes the groups that may be missing replicas ([`ScanRange`]). The leader reads
//! these groups page by page and repeatedly: the first time without pauses, so that a new leader
//! soon knows all losses, and later a page at a time. Scans take turns, so that a long one does not
//! delay others.

use super::KnownNodes;
use dfs_core::limit::SWEEP_PAUSE_MS;
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::Health;
use dfs_core::wire::metadata::ScanCursor;
use std::collections::BTreeMap;
use std::time::Duration;

/// A range is slow if one of its pages takes this long to read.
const SLOW_READ_MIN: Duration = Duration::from_millis(100);
/// A slow range pauses this many times as long as the slowest pages of all ranges take together.
const SLOW_READ_PAUSE_FACTOR: u32 = 20;
/// The shortest pause between two passes.
const SWEEP_PAUSE_MIN: Duration = Duration::from_millis(SWEEP_PAUSE_MS);
/// The longest pause between two passes.
const SWEEP_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

/// The groups of chunks that one scan reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScanRange {
    /// The groups with replicas on this node, which is dead or draining.
    OnNode(NodeId),
    /// The groups that have replicas in data directories that their nodes have replaced.
    OnReplacedStores,
    /// The groups that need this repair according to their own records.
    Needing(RecordedNeed),
    /// All groups.
    All,
}

/// The repair that a group's own record calls for, regardless of the nodes' health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordedNeed {
    /// A chunk has fewer recorded replicas than it should have.
    Copies,
    /// Only some of a chunk's replicas are verified, or the chunk has surplus replicas.
    Checks,
}

/// The page of chunk groups that the leader reads next from the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupScan {
    /// The groups to scan.
    pub range: ScanRange,
    /// Where the page starts. `None` for the first page of the scan.
    pub after: Option<ScanCursor>,
    /// How often the scan was restarted. Pages that were requested before a restart are ignored.
    pub number: u64,
}

/// Decides which groups the leader reads next to find missing replicas, and when.
#[derive(Clone, Debug)]
pub struct ScanSchedule {
    scans: BTreeMap<ScanRange, ScanProgress>,
    /// How often each node's data directory was replaced, at the last call of
    /// [`ScanSchedule::observe`].
    generations: BTreeMap<NodeId, u32>,
    /// Number of pages that were read.
    pages: u64,
}

/// The progress of one scan. A scan starts over when it reaches its end.
#[derive(Clone, Debug, Default)]
struct ScanProgress {
    /// How many times the scan was restarted. Pages from before a restart are ignored.
    number: u64,
    after: Option<ScanCursor>,
    /// When the next page is due.
    due: Duration,
    /// The total page count when this scan last ran. The scan with the lowest value goes next.
    turn: u64,
    /// When the scan last reached its end.
    ended: Option<Duration>,
    /// How long the slowest page took to read in the current pass.
    slowest_read: Duration,
    /// The same for the last two finished passes.
    read_times: [Duration; 2],
    /// How many passes must end before one has begun after the backlog last dropped a loss.
    passes_to_catch_up: u8,
}

impl ScanProgress {
    /// Returns how long the slowest page of a pass usually takes. One slow pass does not count.
    fn read_time(&self) -> Duration {
        self.read_times[0].min(self.read_times[1])
    }
}

impl ScanRange {
    /// Returns true if this scan finds chunks with too few replicas.
    fn finds_losses(self) -> bool {
        !matches!(self, ScanRange::Needing(RecordedNeed::Checks) | ScanRange::All)
    }
}

impl Default for ScanSchedule {
    /// Starts the permanent scans: for missing replicas, pending checks and replaced disks.
    fn default() -> ScanSchedule {
        let needs = [RecordedNeed::Copies, RecordedNeed::Checks].map(ScanRange::Needing);
        let ranges = needs.into_iter().chain([ScanRange::OnReplacedStores]);
        let scans = ranges.map(|range| (range, ScanProgress::default())).collect();

        ScanSchedule { scans, generations: BTreeMap::new(), pages: 0 }
    }
}

impl ScanSchedule {
    /// Schedules scans for the nodes whose replicas need to be replaced.
    ///
    /// These nodes died, began to drain, replaced their data directory or were removed since the
    /// last call.
    pub fn observe(&mut self, nodes: &KnownNodes) {
        let is_dead_or_draining = |node: &NodeId| {
            nodes.get(node).is_some_and(|node| node.health == Health::Dead || !node.mode.stays())
        };
        // Keep exactly one scan for each dead or draining node.
        self.scans.retain(
            |range, _| !matches!(range, ScanRange::OnNode(node) if !is_dead_or_draining(node)),
        );
        for node in nodes.keys().filter(|node| is_dead_or_draining(node)) {
            self.scans.entry(ScanRange::OnNode(*node)).or_default();
        }

        // A node's generation changes when its data directory is replaced.
        let has_lost_store = self.generations.iter().any(|(node, generation)| {
            nodes.get(node).is_none_or(|node| node.generation != *generation)
        });
        if has_lost_store {
            self.restart(ScanRange::OnReplacedStores);
        }
        self.generations = nodes.iter().map(|(node, facts)| (*node, facts.generation)).collect();
    }

    /// Starts a scan from the beginning, and invalidates any page of it that is being read.
    fn restart(&mut self, range: ScanRange) {
        let number = self.scans.get(&range).map_or(0, |scan| scan.number + 1);
        self.scans.insert(range, ScanProgress { number, ..ScanProgress::default() });
    }

    /// Returns true if a scan for missing replicas has not finished its first pass.
    ///
    /// The caller then reads the next page without a pause.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        // `swept` returns a time only after every such scan has completed a pass.
        self.swept().is_none()
    }

    /// Returns the next page of groups to read, or `None` if no page is due.
    #[must_use]
    pub fn next(&self, now: Duration) -> Option<GroupScan> {
        // The first pass of a scan for missing replicas has priority. Otherwise the scans take
        // turns.
        let due_scans = self.scans.iter().filter(|(_, progress)| progress.due <= now);
        let is_urgent = |range: &ScanRange, progress: &ScanProgress| {
            range.finds_losses() && progress.ended.is_none()
        };
        let next =
            due_scans.min_by_key(|(range, progress)| (!is_urgent(range, progress), progress.turn));

        next.map(|(range, progress)| GroupScan {
            range: *range,
            after: progress.after.clone(),
            number: progress.number,
        })
    }

    /// Notes how long a page took to read. Call this before [`ScanSchedule::read`].
    ///
    /// After a large repair, even an empty range is slow: the key-value store passes over millions
    /// of deleted keys until it has compacted them. Such a range is read less often.
    pub fn note_read_time(&mut self, page: &GroupScan, duration: Duration) {
        if let Some(progress) = self.scans.get_mut(&page.range) {
            progress.slowest_read = progress.slowest_read.max(duration);
        }
    }

    /// Notes that the backlog had no space for a group that lacks replicas.
    ///
    /// The scans for missing replicas then keep their shortest pause until they have caught up.
    pub fn handle_dropped_loss(&mut self) {
        for (_, progress) in self.scans.iter_mut().filter(|(range, _)| range.finds_losses()) {
            // A running pass may already be past the group.
            progress.passes_to_catch_up = if progress.after.is_some() { 2 } else { 1 };
            if let Some(ended) = progress.ended {
                progress.due = progress.due.min(ended + SWEEP_PAUSE_MIN);
            }
        }
    }

    /// Returns true if groups that lack replicas may be waiting for a scan to find them again.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.scans.values().any(|progress| progress.passes_to_catch_up > 0)
    }

    /// Records that a page was read. `next` is where the scan continues, or `None` if it has
    /// reached its end.
    pub fn read(&mut self, page: &GroupScan, next: Option<ScanCursor>, now: Duration) {
        let other_scans = self.scans.iter().filter(|(range, _)| **range != page.range);
        let other_read_time: Duration = other_scans.map(|(_, scan)| scan.read_time()).sum();

        // Ignore the page if its scan ended or restarted while it was being read.
        let is_next = |progress: &&mut ScanProgress| {
            progress.number == page.number && progress.after == page.after
        };
        let Some(progress) = self.scans.get_mut(&page.range).filter(is_next) else { return };

        self.pages += 1;
        progress.due = now;
        progress.turn = self.pages;
        progress.after = next;
        if progress.after.is_some() {
            return;
        }

        // The pass is complete.
        progress.ended = Some(now);
        progress.passes_to_catch_up = progress.passes_to_catch_up.saturating_sub(1);
        progress.read_times = [progress.read_times[1], std::mem::take(&mut progress.slowest_read)];

        // A slow range backs off, unless it may hold the rest of a large repair or drain.
        let has_many_losses = page.range.finds_losses() && page.after.is_some();
        let is_slow = progress.read_time() >= SLOW_READ_MIN;
        let pause = if is_slow && !has_many_losses && progress.passes_to_catch_up == 0 {
            (progress.read_time() + other_read_time) * SLOW_READ_PAUSE_FACTOR
        } else {
            SWEEP_PAUSE_MIN
        };
        progress.due = now + pause.clamp(SWEEP_PAUSE_MIN, SWEEP_PAUSE_MAX);
    }

    /// Returns when the scans for missing replicas last completed: the oldest of their end times.
    ///
    /// Returns `None` if a scan is still in its first pass, because this leader is new, or a node
    /// has just died or replaced its data directory.
    #[must_use]
    pub fn swept(&self) -> Option<Duration> {
        let scans = self.scans.iter().filter(|(range, _)| range.finds_losses());
        // `None` sorts first, so one unfinished scan makes the result `None`.
        scans.map(|(_, progress)| progress.ended).min().flatten()
    }
}
