//! A pure state machine that decides which replicas of a chunk to read, and when.
//!
//! The race starts with one replica. If all running reads are late (they make no progress, or take
//! far longer than recent reads), the next replica is read too, if the caller permits the extra
//! load. If all reads make no progress for the maximum time, the next replica is read beyond the
//! limit on extra reads, unless the caller's own link seems to be busy. If the only running read
//! fails, the next replica is read at once.
//!
//! Deliberately absent: clocks, networks, and the limit on extra reads.

use super::replicas::Replica;
use crate::files::connection::hedging::ReadPatience;
use dfs_core::limit::READ_STILL_MIN_MS;
use dfs_core::types::id::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// How long the race waits before it asks again to back up stuck reads, after a refusal.
const RETRY_INTERVAL: Duration = Duration::from_millis(READ_STILL_MIN_MS);

/// Why a race wants to read from one more replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtraRead {
    /// All running reads are late. After a refusal, the race does not ask again until a read fails.
    Hedge,
    /// All running reads seem to be stuck. After a refusal, the race asks again soon.
    Rescue,
}

/// How much of a read has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    Complete,
    Partial,
}

/// The running reads of one chunk, and the replicas that have not been tried yet.
#[derive(Debug)]
pub(super) struct Race {
    patience: ReadPatience,
    /// If no running read makes progress for this long, the race asks for an [`ExtraRead::Rescue`].
    stall_max: Duration,
    running: BTreeMap<NodeId, RunningRead>,
    /// The replicas that have not been tried yet, in the order in which to try them.
    waiting: VecDeque<Replica>,
    /// True if a read has failed and no other read has started since then.
    needs_replacement: bool,
    /// True once the caller has refused a hedge. The race does not ask again until a read fails.
    is_hedge_refused: bool,
    /// True once the best of several reads was chosen. From then on, a read is late only if it
    /// makes no progress.
    is_decided: bool,
}

#[derive(Clone, Copy, Debug)]
struct RunningRead {
    started_at: Instant,
    last_progress: Instant,
    /// True once all bytes have arrived and are being verified.
    has_arrived: bool,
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
    /// Creates a race that tries `replicas` in order. No read is running yet.
    pub(super) fn new(replicas: &[Replica], patience: ReadPatience, stall_max: Duration) -> Race {
        let stall = patience.stall.min(stall_max);
        Race {
            patience: ReadPatience { stall, ..patience },
            stall_max,
            running: BTreeMap::new(),
            waiting: replicas.iter().copied().collect(),
            needs_replacement: false,
            is_hedge_refused: false,
            is_decided: false,
        }
    }

    /// Creates a race that gives each replica the time `wait` before it also reads the next one.
    pub(super) fn without_hedging(replicas: &[Replica], wait: Duration) -> Race {
        Race::new(replicas, ReadPatience { stall: wait, total: wait, is_measured: false }, wait)
    }

    /// Decides whether to start a read from another replica, to wait, or to fail.
    ///
    /// If all running reads are late, the race asks `may_add` for permission to start another read.
    /// It passes the reason, the nodes of the late reads, and the next node.
    pub(super) fn next_step(
        &mut self,
        now: Instant,
        mut may_add: impl FnMut(ExtraRead, &[NodeId], NodeId) -> bool,
    ) -> RaceStep {
        let Some(next) = self.waiting.front().copied() else {
            return if self.running.is_empty() {
                RaceStep::AllFailed
            } else {
                RaceStep::Wait(None)
            };
        };
        if self.running.is_empty() {
            return self.begin(now);
        }

        // Wait until all reads are late. A read whose bytes have all arrived never becomes late.
        let Some(late_at) = self.latest(Race::late_at) else { return RaceStep::Wait(None) };
        if now < late_at {
            return RaceStep::Wait(Some(late_at));
        }

        // Replacing a failed read adds no load, so it needs no permission.
        if self.needs_replacement {
            return self.begin(now);
        }

        let late_nodes: Vec<NodeId> = self.running.keys().copied().collect();
        if !self.is_hedge_refused {
            if may_add(ExtraRead::Hedge, &late_nodes, next.node) {
                return self.begin(now);
            }
            self.is_hedge_refused = true;
        }

        // The caller refused a hedged read. Wait until all reads seem stuck, and then ask for a
        // rescue, which ignores the hedging budget.
        let Some(stuck_at) = self.latest(Race::stuck_at) else { return RaceStep::Wait(None) };
        if now < stuck_at {
            RaceStep::Wait(Some(stuck_at))
        } else if may_add(ExtraRead::Rescue, &late_nodes, next.node) {
            self.begin(now)
        } else {
            RaceStep::Wait(Some(now + RETRY_INTERVAL))
        }
    }

    /// Records when the read from `node` last made progress, and whether all its bytes arrived.
    pub(super) fn handle_progress(
        &mut self,
        node: NodeId,
        last_progress: Instant,
        arrival: Arrival,
    ) {
        if let Some(read) = self.running.get_mut(&node) {
            read.last_progress = last_progress;
            read.has_arrived = arrival == Arrival::Complete;
        }
    }

    /// Records that the read from `node` has failed.
    pub(super) fn handle_failed(&mut self, node: NodeId) {
        // The next read replaces this one, so it needs no permission. A refused hedge may be
        // requested again too.
        self.needs_replacement |= self.running.remove(&node).is_some();
        self.is_hedge_refused = false;
    }

    /// Records that the read from `node` was aborted to free its memory.
    pub(super) fn handle_aborted(&mut self, node: NodeId) {
        self.running.remove(&node);
    }

    /// Records that the read from `winner` proved the fastest, and that the others were aborted.
    pub(super) fn keep_only(&mut self, winner: NodeId) {
        self.running.retain(|node, _| *node == winner);
        // Stop hedging: further reads would only slow the winner down.
        self.is_decided = true;
        self.is_hedge_refused = true;
        self.needs_replacement = false;
    }

    /// Returns the nodes whose reads are late and started before the read from `winner`.
    pub(super) fn overtaken_by(&self, winner: NodeId, now: Instant) -> Vec<NodeId> {
        let Some(winning_read) = self.running.get(&winner) else { return Vec::new() };

        let earlier_reads = self
            .running
            .iter()
            .filter(|(node, read)| **node != winner && read.started_at < winning_read.started_at);
        earlier_reads
            .filter(|(_, read)| !read.has_arrived && now >= self.late_at(read))
            .map(|(node, _)| *node)
            .collect()
    }

    /// Returns the node whose read has made no progress for the longest time.
    ///
    /// Returns `None` if every running read has received all its bytes.
    pub(super) fn least_active(&self) -> Option<NodeId> {
        let running = self.running.iter().filter(|(_, read)| !read.has_arrived);
        running.min_by_key(|(_, read)| read.last_progress).map(|(node, _)| *node)
    }

    /// Starts a read from the next untried replica.
    fn begin(&mut self, now: Instant) -> RaceStep {
        let Some(next) = self.waiting.pop_front() else { return RaceStep::AllFailed };
        self.running.insert(
            next.node,
            RunningRead { started_at: now, last_progress: now, has_arrived: false },
        );
        self.needs_replacement = false;
        RaceStep::Start(next)
    }

    /// Returns when `read` becomes late enough to be hedged.
    ///
    /// A read is late when it stalls, or when it takes too long in total. The total no longer
    /// counts once the read has proved the fastest of several (`is_decided`).
    fn late_at(&self, read: &RunningRead) -> Instant {
        let stall_deadline = read.last_progress + self.patience.stall;
        if self.is_decided {
            stall_deadline
        } else {
            stall_deadline.min(read.started_at + self.patience.total)
        }
    }

    /// Returns when `read` counts as stuck, which justifies another read beyond the hedging budget.
    ///
    /// A read is stuck after `stall_max` without progress. If the usual duration of reads is known,
    /// a read is also stuck when it has taken too long in total.
    fn stuck_at(&self, read: &RunningRead) -> Instant {
        let stall_deadline = read.last_progress + self.stall_max;
        let total_deadline = read.started_at + self.patience.total.max(self.stall_max);
        if self.patience.is_measured && !self.is_decided {
            stall_deadline.min(total_deadline)
        } else {
            stall_deadline
        }
    }

    /// Returns the latest `deadline` of all running reads.
    ///
    /// Returns `None` if no read is running, or if one has received all its bytes and will finish
    /// soon.
    fn latest(&self, deadline: impl Fn(&Race, &RunningRead) -> Instant) -> Option<Instant> {
        if self.running.values().any(|read| read.has_arrived) {
            return None;
        }
        self.running.values().map(|read| deadline(self, read)).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: ReadPatience =
        ReadPatience { stall: milliseconds(100), total: milliseconds(300), is_measured: false };
    const STALL_MAX: Duration = milliseconds(600);

    const fn milliseconds(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn replica(node: u64) -> Replica {
        Replica { node: NodeId(node), readable: None }
    }

    /// Returns a race between replicas on nodes 1 to `nodes`.
    fn race(nodes: u64) -> Race {
        let replicas: Vec<Replica> = (1..=nodes).map(replica).collect();
        Race::new(&replicas, PATIENCE, STALL_MAX)
    }

    /// Permits an extra read if all reads are stuck. Fails the test if they are merely late.
    fn no_hedge_expected(reason: ExtraRead, _: &[NodeId], _: NodeId) -> bool {
        assert_eq!(
            reason,
            ExtraRead::Rescue,
            "a hedge is asked for once, and only when all are late"
        );
        true
    }

    /// Permits an extra read if all reads are stuck, but not if they are merely late.
    fn rescue_only(reason: ExtraRead, _: &[NodeId], _: NodeId) -> bool {
        reason == ExtraRead::Rescue
    }

    /// Permits every extra read.
    fn permit_all(_: ExtraRead, _: &[NodeId], _: NodeId) -> bool {
        true
    }

    /// No second replica is read while the first read makes progress in time.
    ///
    /// Here a read is late after 100 ms without progress, or after 300 ms in total.
    #[tokio::test(start_paused = true)]
    async fn while_the_first_moves_nobody_else_is_asked() {
        let mut race = race(3);
        let start = Instant::now();

        // The second argument of `next_step` decides whether an extra read may start.
        assert_eq!(race.next_step(start, no_hedge_expected), RaceStep::Start(replica(1)));
        assert_eq!(
            race.next_step(start, no_hedge_expected),
            RaceStep::Wait(Some(start + milliseconds(100)))
        );

        race.handle_progress(NodeId(1), start + milliseconds(90), Arrival::Partial);
        let now = start + milliseconds(100);
        assert_eq!(
            race.next_step(now, no_hedge_expected),
            RaceStep::Wait(Some(start + milliseconds(190)))
        );

        // A read that makes progress but takes far too long is also late.
        race.handle_progress(NodeId(1), start + milliseconds(290), Arrival::Partial);
        let now = start + milliseconds(299);
        assert_eq!(
            race.next_step(now, no_hedge_expected),
            RaceStep::Wait(Some(start + milliseconds(300)))
        );
        assert_eq!(
            race.next_step(start + milliseconds(300), permit_all),
            RaceStep::Start(replica(2))
        );
    }

    /// After a read stalls for 100 ms, the next replica is read too, if the caller permits it.
    #[tokio::test(start_paused = true)]
    async fn one_that_stands_still_is_joined_by_the_next_with_leave() {
        let mut race = race(3);
        let start = Instant::now();
        race.next_step(start, no_hedge_expected);

        let late = start + milliseconds(100);
        let step = race.next_step(late, |_, running, next| {
            assert_eq!((running, next), (&[NodeId(1)][..], NodeId(2)));
            true
        });
        assert_eq!(step, RaceStep::Start(replica(2)));

        // The second read has a time limit of its own.
        assert_eq!(
            race.next_step(late, no_hedge_expected),
            RaceStep::Wait(Some(late + milliseconds(100)))
        );

        // Node 2 delivers everything, and so overtakes node 1, which started earlier.
        let now = late + milliseconds(50);
        race.handle_progress(NodeId(2), now, Arrival::Complete);
        assert_eq!(race.overtaken_by(NodeId(2), now), [NodeId(1)]);
        assert!(race.overtaken_by(NodeId(1), now).is_empty());
    }

    /// If the caller refuses a hedge at 100 ms, the next read starts only after `STALL_MAX`.
    #[tokio::test(start_paused = true)]
    async fn without_leave_the_next_is_begun_when_all_have_stood_still_for_too_long() {
        let mut race = race(2);
        let start = Instant::now();
        race.next_step(start, no_hedge_expected);

        // `rescue_only` refuses a hedge for a merely late read, but permits a rescue for a stuck
        // one.
        let late = start + milliseconds(100);
        assert_eq!(race.next_step(late, rescue_only), RaceStep::Wait(Some(start + STALL_MAX)));

        // The caller is not asked again.
        assert_eq!(
            race.next_step(late + milliseconds(9), no_hedge_expected),
            RaceStep::Wait(Some(start + STALL_MAX))
        );
        assert_eq!(race.least_active(), Some(NodeId(1)));

        // At `STALL_MAX`, the race asks for a rescue. The first callback refuses it, and the second
        // permits it. Then no replica is left to start.
        let retry_at = start + STALL_MAX + RETRY_INTERVAL;
        assert_eq!(
            race.next_step(start + STALL_MAX, |_, _, _| false),
            RaceStep::Wait(Some(retry_at))
        );
        assert_eq!(
            race.next_step(start + STALL_MAX, no_hedge_expected),
            RaceStep::Start(replica(2))
        );
        assert_eq!(race.next_step(start + STALL_MAX, no_hedge_expected), RaceStep::Wait(None));
    }

    /// With hedging refused, a slow but progressing read is backed up only if read times are known.
    #[tokio::test(start_paused = true)]
    async fn one_that_moves_is_replaced_without_leave_only_if_it_is_known_how_long_reads_take() {
        // Returns the race's decision at `STALL_MAX`. `is_measured` says whether read times are
        // known.
        let step = |is_measured| {
            let patience = ReadPatience { is_measured, ..PATIENCE };
            let mut race = Race::new(&[replica(1), replica(2)], patience, STALL_MAX);
            let start = Instant::now();
            race.next_step(start, no_hedge_expected);

            // The read makes progress just before `STALL_MAX`, which is 600 ms.
            let now = start + milliseconds(590);
            race.handle_progress(NodeId(1), now, Arrival::Partial);
            assert!(matches!(race.next_step(now, rescue_only), RaceStep::Wait(_)));
            race.next_step(start + STALL_MAX, no_hedge_expected)
        };

        assert_eq!(
            step(false),
            RaceStep::Wait(Some(Instant::now() + milliseconds(590) + STALL_MAX))
        );
        assert_eq!(step(true), RaceStep::Start(replica(2)));
    }

    /// A failed read is replaced at once, without the caller's permission.
    #[tokio::test(start_paused = true)]
    async fn one_that_fails_is_replaced_at_once_and_without_leave() {
        let mut race = race(3);
        let start = Instant::now();
        race.next_step(start, no_hedge_expected);

        race.handle_failed(NodeId(1));
        assert_eq!(race.next_step(start, no_hedge_expected), RaceStep::Start(replica(2)));

        // The third replica is read once the second is late and the caller permits it.
        let late = start + milliseconds(100);
        assert_eq!(race.next_step(late, permit_all), RaceStep::Start(replica(3)));

        race.handle_failed(NodeId(2));
        race.handle_failed(NodeId(3));
        assert_eq!(race.next_step(late, no_hedge_expected), RaceStep::AllFailed);
    }

    /// A read whose bytes have all arrived is never late, however long their verification takes.
    #[tokio::test(start_paused = true)]
    async fn one_whose_bytes_are_being_checked_is_not_late() {
        let mut race = race(2);
        let start = Instant::now();
        race.next_step(start, no_hedge_expected);

        race.handle_progress(NodeId(1), start, Arrival::Complete);
        assert_eq!(
            race.next_step(start + milliseconds(9000), no_hedge_expected),
            RaceStep::Wait(None)
        );
        assert_eq!(race.least_active(), None);
    }
}
