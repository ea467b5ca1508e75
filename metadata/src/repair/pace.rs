//! Sets the pace of the leader's planning, and of the heartbeats that carry its orders.
//!
//! Repair, drains, moves and conversions of small chunks are limited by the metadata nodes, not by
//! bandwidth. While clients are active, they get `repair_share` percent of the leader's time.
//! See docs/internals/repair.md.

use dfs_core::settings::ClusterSettings;
use std::time::Duration;

/// Clients count as active from this many requests per second. Idle mounts send fewer.
const ACTIVE_REQUESTS_PER_S: u64 = 50;
/// From this many orders or groups on, work is paced. Less needs only a heartbeat or two.
const BULK_ITEMS_MIN: usize = 32;
/// How long heartbeats stay frequent after the last sign of bulk work.
const BULK_LINGER: Duration = Duration::from_secs(3);

/// The time to send one order, and to log and apply its result, according to `dfs-bench scale`.
const ORDER_COST: Duration = Duration::from_micros(500);
/// The shortest pause after a round, in which receipts accumulate for the next.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause after a round. It bounds the delay in noticing an endangered chunk.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The shortest interval between a node's heartbeats during bulk work.
const BULK_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The average time between the heartbeats of all nodes during bulk work, without active clients.
const HEARTBEAT_SPACING: Duration = Duration::from_millis(5);
/// The average time after which a node with further receipts sends its next heartbeat.
const REPORT_DELAY: Duration = Duration::from_millis(200);
/// The longest delay of a reply. It is well below the time for which a node waits.
const REPLY_DELAY_MAX: Duration = Duration::from_millis(750);

/// The work of one round of planning.
#[derive(Clone, Copy, Debug)]
pub struct RoundCost {
    /// The time that reading and planning took.
    pub duration: Duration,
    /// The number of groups that were read.
    pub groups: usize,
    /// The number of new orders, deletions and conversion steps.
    pub orders: usize,
    /// True if an order is for a chunk that one more failure would destroy.
    pub is_urgent: bool,
}

/// The timing of heartbeats during bulk work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatPace {
    /// The time after which a node without reports asks for orders again.
    pub interval: Duration,
    /// The least time that the reply to a heartbeat with reports takes.
    ///
    /// Meanwhile the leader plans the node's next orders, and the node's next receipts accumulate,
    /// so that they share a log entry.
    pub reply_delay: Duration,
}

/// Tracks how busy the clients and repair are.
#[derive(Clone, Copy, Debug, Default)]
pub struct RepairPace {
    are_clients_active: bool,
    bulk_until: Duration,
}

impl RepairPace {
    /// Records the number of client requests in the last second.
    pub fn observe(&mut self, client_requests: u64) {
        self.are_clients_active = client_requests >= ACTIVE_REQUESTS_PER_S;
    }

    /// Records the number of unfinished orders, deletions and conversion steps.
    pub fn note_orders(&mut self, orders: usize, now: Duration) {
        if orders >= BULK_ITEMS_MIN {
            self.bulk_until = now + BULK_LINGER;
        }
    }

    /// Records that chunks wait for busy or throttled nodes, which will soon get further orders.
    pub fn note_waiting(&mut self, now: Duration) {
        self.note_orders(BULK_ITEMS_MIN, now);
    }

    /// Returns true while many orders are in progress.
    #[must_use]
    pub fn is_bulk(&self, now: Duration) -> bool {
        now < self.bulk_until
    }

    /// Returns the pause between this round and the next.
    #[must_use]
    pub fn pause_after(&self, round: RoundCost, settings: &ClusterSettings) -> Duration {
        if round.groups < BULK_ITEMS_MIN && round.orders < BULK_ITEMS_MIN {
            return Duration::ZERO;
        }
        if round.is_urgent || !self.are_clients_active {
            return PAUSE_MIN;
        }

        let cost = round.duration + ORDER_COST * round.orders as u32;
        let period = cost * 100 / settings.repair_share.clamp(1, 100) as u32;
        period.saturating_sub(round.duration).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    /// Returns the timing of the heartbeats of `nodes` nodes, or `None` without bulk work.
    #[must_use]
    pub fn heartbeats(
        &self,
        nodes: usize,
        settings: &ClusterSettings,
        now: Duration,
    ) -> Option<HeartbeatPace> {
        let spacing = HEARTBEAT_SPACING * if self.are_clients_active { 2 } else { 1 };
        let interval =
            (spacing * nodes as u32).max(BULK_INTERVAL_MIN).min(settings.heartbeat_interval());
        let reply_delay = interval.saturating_sub(REPORT_DELAY).min(REPLY_DELAY_MAX);

        self.is_bulk(now).then_some(HeartbeatPace { interval, reply_delay })
    }
}
