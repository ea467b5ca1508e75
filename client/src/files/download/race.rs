//! Decides from which replicas a chunk is read, and when to start another read: a pure state machine.
//!
//! The race starts with one replica. If all running reads are late (they make no progress, or take far longer than
//! recent reads), the next replica is read too, if the caller permits the extra load. If all reads make no progress for
//! the maximum time, the next replica is read beyond the limit on extra reads, unless the caller's own link seems to be
//! busy. If the only running read fails, the next replica is read at once.
//!
//! Deliberately absent: clocks, networks, and the limit on extra reads.

use super::locations::ReadableNode;
use crate::files::hedging::ReadPatience;
use dfs_core::id::NodeId;
use dfs_core::limit::READ_STILL_MIN_MS;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// A storage node that holds the chunk, and how to read from it, if known.
pub(super) type Replica = (NodeId, Option<ReadableNode>);

/// How often a read that must be replaced asks again whether it may.
const RETRY_INTERVAL: Duration = Duration::from_millis(READ_STILL_MIN_MS);

/// Why a race wants to read from one more replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtraRead {
    /// All running reads are late. After a refusal, the race does not ask again until a read fails.
    Hedge,
    /// All running reads seem to be stuck. After a refusal, the race asks again soon.
    Rescue,
}

/// The running reads of one chunk, and the replicas that have not been tried yet.
#[derive(Debug)]
pub(super) struct Race {
    patience: ReadPatience,
    /// If all running reads make no progress for this time, another replica is read even if the caller has refused an
    /// extra read.
    still_max: Duration,
    running: BTreeMap<NodeId, RunningRead>,
    waiting: VecDeque<Replica>,
    /// True if a read has failed and no other read has started since then.
    replacing: bool,
    /// True once the caller has refused an extra read. The caller is not asked again until a read fails.
    refused: bool,
    /// True once the best of several reads was chosen. From then on, a read is late only if it makes no progress.
    is_decided: bool,
}

#[derive(Clone, Copy, Debug)]
struct RunningRead {
    begun: Instant,
    moved: Instant,
    /// True once all bytes have arrived and are being verified.
    arrived: bool,
}

/// What the owner of a [`Race`] must do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RaceStep {
    /// Start to read from this replica.
    Start(Replica),
    /// Wait until a running read ends, but at most until the given time, if any.
    Wait(Option<Instant>),
    /// All replicas of the chunk have failed.
    AllFailed,
}

impl Race {
    /// Creates a race in which no read is running yet. The replicas are tried in the given order.
    pub(super) fn new(replicas: &[Replica], patience: ReadPatience, still_max: Duration) -> Race {
        let stall = patience.stall.min(still_max);
        Race {
            patience: ReadPatience { stall, ..patience },
            still_max,
            running: BTreeMap::new(),
            waiting: replicas.iter().copied().collect(),
            replacing: false,
            refused: false,
            is_decided: false,
        }
    }

    /// Returns what to do next. If all running reads are late, calls `may_add` with the reason, their nodes and the next node. The
    /// result decides whether the next node may be read although the running reads may still succeed.
    pub(super) fn next_step(
        &mut self,
        now: Instant,
        mut may_add: impl FnMut(ExtraRead, &[NodeId], NodeId) -> bool,
    ) -> RaceStep {
        let Some(next) = self.waiting.front().copied() else {
            return if self.running.is_empty() { RaceStep::AllFailed } else { RaceStep::Wait(None) };
        };
        if self.running.is_empty() {
            return self.begin(now);
        }
        // A read whose bytes have all arrived is not late. It ends soon.
        let Some(late) = self.latest(|race, read| race.late_at(read)) else { return RaceStep::Wait(None) };
        if now < late {
            return RaceStep::Wait(Some(late));
        }
        if self.replacing {
            return self.begin(now);
        }
        let running: Vec<NodeId> = self.running.keys().copied().collect();
        if !self.refused {
            if may_add(ExtraRead::Hedge, &running, next.0) {
                return self.begin(now);
            }
            self.refused = true;
        }
        match self.latest(|race, read| race.replaced_at(read)) {
            Some(stuck) if now >= stuck && may_add(ExtraRead::Rescue, &running, next.0) => self.begin(now),
            Some(stuck) if now >= stuck => RaceStep::Wait(Some(now + RETRY_INTERVAL)),
            stuck => RaceStep::Wait(stuck),
        }
    }

    /// Records that the read from `node` last made progress at `moved`. `arrived` is true once all bytes have arrived.
    pub(super) fn handle_progress(&mut self, node: NodeId, moved: Instant, arrived: bool) {
        if let Some(read) = self.running.get_mut(&node) {
            read.moved = moved;
            read.arrived = arrived;
        }
    }

    /// Records that the read from `node` has failed.
    pub(super) fn handle_failed(&mut self, node: NodeId) {
        self.replacing |= self.running.remove(&node).is_some();
        self.refused = false;
    }

    /// Records that the read from `node` was aborted to free its memory.
    pub(super) fn give_up(&mut self, node: NodeId) {
        self.running.remove(&node);
    }

    /// Records that all reads but the one from `winner` were aborted, because it is the best.
    pub(super) fn keep_only(&mut self, winner: NodeId) {
        self.running.retain(|node, _| *node == winner);
        (self.is_decided, self.refused, self.replacing) = (true, true, false);
    }

    /// Returns the nodes whose reads are late and started before the read from `winner`.
    pub(super) fn overtaken_by(&self, winner: NodeId, now: Instant) -> Vec<NodeId> {
        let Some(won) = self.running.get(&winner) else { return Vec::new() };
        let others = self.running.iter().filter(|(node, read)| **node != winner && read.begun < won.begun);
        others.filter(|(_, read)| !read.arrived && now >= self.late_at(read)).map(|(node, _)| *node).collect()
    }

    /// Returns the node whose read has made no progress for the longest time, or `None` if every running read has
    /// received all its bytes.
    pub(super) fn least_active(&self) -> Option<NodeId> {
        let running = self.running.iter().filter(|(_, read)| !read.arrived);
        running.min_by_key(|(_, read)| read.moved).map(|(node, _)| *node)
    }

    fn begin(&mut self, now: Instant) -> RaceStep {
        let Some(next) = self.waiting.pop_front() else { return RaceStep::AllFailed };
        self.running.insert(next.0, RunningRead { begun: now, moved: now, arrived: false });
        self.replacing = false;
        RaceStep::Start(next)
    }

    fn late_at(&self, read: &RunningRead) -> Instant {
        let still = read.moved + self.patience.stall;
        if self.is_decided { still } else { still.min(read.begun + self.patience.total) }
    }

    /// Returns when `read` is so late that another replica must be read, even if the limit for second reads of late
    /// chunks is reached: when it has made no progress for `still_max`, or, if the usual duration of reads is known,
    /// has taken too long in total.
    fn replaced_at(&self, read: &RunningRead) -> Instant {
        let still = read.moved + self.still_max;
        let whole = read.begun + self.patience.total.max(self.still_max);
        if self.patience.is_measured && !self.is_decided { still.min(whole) } else { still }
    }

    /// Calls `when` for each running read and returns the latest result. Returns `None` if no read is running, or if
    /// one has received all its bytes and so ends soon.
    fn latest(&self, when: impl Fn(&Race, &RunningRead) -> Instant) -> Option<Instant> {
        if self.running.values().any(|read| read.arrived) {
            return None;
        }
        self.running.values().map(|read| when(self, read)).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: ReadPatience =
        ReadPatience { stall: milliseconds(100), total: milliseconds(300), is_measured: false };
    const STILL_MAX: Duration = milliseconds(600);

    const fn milliseconds(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn replica(node: u64) -> Replica {
        (NodeId(node), None)
    }

    fn race(nodes: u64) -> Race {
        let replicas: Vec<Replica> = (1..=nodes).map(replica).collect();
        Race::new(&replicas, PATIENCE, STILL_MAX)
    }

    fn never(reason: ExtraRead, _: &[NodeId], _: NodeId) -> bool {
        assert_eq!(reason, ExtraRead::Rescue, "a hedge is asked for once, and only when all are late");
        true
    }

    fn refused(reason: ExtraRead, _: &[NodeId], _: NodeId) -> bool {
        reason == ExtraRead::Rescue
    }

    fn granted(_: ExtraRead, _: &[NodeId], _: NodeId) -> bool {
        true
    }

    #[tokio::test(start_paused = true)]
    async fn while_the_first_moves_nobody_else_is_asked() {
        let (mut race, start) = (race(3), Instant::now());
        assert_eq!(race.next_step(start, never), RaceStep::Start(replica(1)));
        assert_eq!(race.next_step(start, never), RaceStep::Wait(Some(start + milliseconds(100))));
        race.handle_progress(NodeId(1), start + milliseconds(90), false);
        let now = start + milliseconds(100);
        assert_eq!(race.next_step(now, never), RaceStep::Wait(Some(start + milliseconds(190))));
        // A read that makes progress but takes far too long is also late.
        race.handle_progress(NodeId(1), start + milliseconds(290), false);
        let now = start + milliseconds(299);
        assert_eq!(race.next_step(now, never), RaceStep::Wait(Some(start + milliseconds(300))));
        assert_eq!(race.next_step(start + milliseconds(300), granted), RaceStep::Start(replica(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_stands_still_is_joined_by_the_next_with_leave() {
        let (mut race, start) = (race(3), Instant::now());
        race.next_step(start, never);
        let late = start + milliseconds(100);
        let asked = race.next_step(late, |_, running, next| {
            assert_eq!((running, next), (&[NodeId(1)][..], NodeId(2)));
            true
        });
        assert_eq!(asked, RaceStep::Start(replica(2)));
        // The second read has a time limit of its own.
        assert_eq!(race.next_step(late, never), RaceStep::Wait(Some(late + milliseconds(100))));
        let now = late + milliseconds(50);
        race.handle_progress(NodeId(2), now, true);
        assert_eq!(race.overtaken_by(NodeId(2), now), [NodeId(1)]);
        assert!(race.overtaken_by(NodeId(1), now).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn without_leave_the_next_is_begun_when_all_have_stood_still_for_too_long() {
        let (mut race, start) = (race(2), Instant::now());
        race.next_step(start, never);
        let late = start + milliseconds(100);
        assert_eq!(race.next_step(late, refused), RaceStep::Wait(Some(start + STILL_MAX)));
        // The caller is not asked again.
        assert_eq!(race.next_step(late + milliseconds(9), never), RaceStep::Wait(Some(start + STILL_MAX)));
        assert_eq!(race.least_active(), Some(NodeId(1)));
        let again = start + STILL_MAX + RETRY_INTERVAL;
        assert_eq!(race.next_step(start + STILL_MAX, |_, _, _| false), RaceStep::Wait(Some(again)));
        assert_eq!(race.next_step(start + STILL_MAX, never), RaceStep::Start(replica(2)));
        assert_eq!(race.next_step(start + STILL_MAX, never), RaceStep::Wait(None));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_moves_is_replaced_without_leave_only_if_it_is_known_how_long_reads_take() {
        let step = |is_measured| {
            let patience = ReadPatience { is_measured, ..PATIENCE };
            let (mut race, start) = (Race::new(&[replica(1), replica(2)], patience, STILL_MAX), Instant::now());
            race.next_step(start, never);
            let now = start + milliseconds(590);
            race.handle_progress(NodeId(1), now, false);
            assert!(matches!(race.next_step(now, refused), RaceStep::Wait(_)));
            race.next_step(start + STILL_MAX, never)
        };
        assert_eq!(step(false), RaceStep::Wait(Some(Instant::now() + milliseconds(590) + STILL_MAX)));
        assert_eq!(step(true), RaceStep::Start(replica(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_fails_is_replaced_at_once_and_without_leave() {
        let (mut race, start) = (race(3), Instant::now());
        race.next_step(start, never);
        race.handle_failed(NodeId(1));
        assert_eq!(race.next_step(start, never), RaceStep::Start(replica(2)));
        // The third replica is read once the second is late and the caller permits it.
        let late = start + milliseconds(100);
        assert_eq!(race.next_step(late, granted), RaceStep::Start(replica(3)));
        race.handle_failed(NodeId(2));
        race.handle_failed(NodeId(3));
        assert_eq!(race.next_step(late, never), RaceStep::AllFailed);
    }

    #[tokio::test(start_paused = true)]
    async fn one_whose_bytes_are_being_checked_is_not_late() {
        let (mut race, start) = (race(2), Instant::now());
        race.next_step(start, never);
        race.handle_progress(NodeId(1), start, true);
        assert_eq!(race.next_step(start + milliseconds(9000), never), RaceStep::Wait(None));
        assert_eq!(race.least_active(), None);
    }
}
