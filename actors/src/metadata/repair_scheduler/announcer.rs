//! Adds events when repair or rebalancing begins, is stuck, or ends.

use crate::metadata::event_log::EventLog;
use dfs_core::model::{BalanceState, BalanceSummary, WaitReason};
use dfs_core::wire::metadata::{Decision, RepairSummary};
use std::collections::BTreeSet;
use std::time::Duration;

/// Turns changes in the repair summary into events, and reports each change only once.
#[derive(Default)]
pub struct Announcer {
    /// The summary from the previous observation.
    last: RepairSummary,
    repair: Option<RunningRepair>,
    /// The reasons for being stuck that were already reported for the current repair.
    stuck: BTreeSet<WaitReason>,
    /// The balancer's totals when the current rebalancing began.
    rebalancing: Option<BalanceSummary>,
}

/// A repair whose start was announced.
struct RunningRepair {
    started_at: Duration,
    /// The value of [`RepairSummary::copies_made`] at the start.
    replicas_before: u64,
}

impl Announcer {
    /// Returns true if a repair's start was announced, but not yet its end.
    pub fn has_announced_repair(&self) -> bool {
        self.repair.is_some()
    }

    /// Adds events for the changes since the previous summary.
    pub fn observe(&mut self, summary: RepairSummary, now: Duration, events: &EventLog) {
        // Announce nothing until this leader has listened for long enough to detect dead nodes.
        if !summary.listened {
            return;
        }

        self.announce_repair(&summary, now, events);
        self.announce_rebalancing(&summary, events);
        self.last = summary;
    }

    /// Adds an event when rebalancing begins, and one with the amount moved when it ends.
    fn announce_rebalancing(&mut self, summary: &RepairSummary, events: &EventLog) {
        let BalanceSummary { state, moves, bytes } = summary.balance;
        // `self.rebalancing` holds the totals from before the current rebalancing, if one is
        // running.
        match (state, self.rebalancing) {
            (BalanceState::Moving, None) => {
                self.rebalancing = Some(self.last.balance);
                events.add(Decision::RebalanceBegan);
            }
            (BalanceState::Balanced | BalanceState::Off, Some(before)) => {
                self.rebalancing = None;
                let balance = BalanceSummary {
                    state,
                    moves: moves - before.moves,
                    bytes: bytes - before.bytes,
                };
                events.add(Decision::RebalanceEnded { balance });
            }
            _ => {}
        }
    }

    /// Adds an event when repair begins, when it gets stuck for a new reason, and when it ends.
    fn announce_repair(&mut self, summary: &RepairSummary, now: Duration, events: &EventLog) {
        let RepairSummary { copies_missing, copies_made, .. } = *summary;
        if copies_missing == 0 {
            self.stuck.clear();
            if let Some(repair) = self.repair.take() {
                let replicas = copies_made - repair.replicas_before;
                events.add(Decision::RepairEnded {
                    replicas,
                    took: now.saturating_sub(repair.started_at),
                });
            }
            return;
        }

        // Chunks that wait for a rebooting host do not count as stuck, because that wait ends by
        // itself.
        let stuck_waits = || {
            summary
                .held_back
                .iter()
                .filter(|(reason, _)| reason.is_stuck() && **reason != WaitReason::HostAway)
        };
        if self.repair.is_none() && (summary.copies_under_way > 0 || stuck_waits().next().is_some())
        {
            self.repair =
                Some(RunningRepair { started_at: now, replicas_before: self.last.copies_made });
            events.add(Decision::RepairBegan {
                replicas: copies_missing,
                bytes: summary.bytes_missing,
            });
        }

        for (reason, chunks) in stuck_waits() {
            let is_new = self.stuck.insert(*reason);
            if is_new {
                events.add(Decision::RepairStuck { reason: *reason, chunks: *chunks });
            }
        }
    }
}
