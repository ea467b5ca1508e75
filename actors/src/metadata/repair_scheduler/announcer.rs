//! Adds events when repair or rebalancing begins, is stuck, or ends.

use crate::metadata::event_log::EventLog;
use dfs_core::repair::{BalanceState, BalanceSummary, RepairSummary, WaitReason};
use dfs_core::unit::ByteCount;
use std::collections::BTreeSet;
use std::time::Duration;

/// Remembers what was announced.
#[derive(Default)]
pub struct Announcer {
    last: RepairSummary,
    /// When the present repair began, and how many copies were made before.
    repair: Option<(Duration, u64)>,
    stuck: BTreeSet<WaitReason>,
    /// The moves before the present rebalancing.
    rebalancing: Option<BalanceSummary>,
}

impl Announcer {
    pub fn knows_of_repair(&self) -> bool {
        self.repair.is_some()
    }

    pub fn observe(&mut self, summary: RepairSummary, now: Duration, events: &EventLog) {
        if !summary.listened {
            return;
        }
        self.announce_repair(&summary, now, |text| events.add("repair", None, text));
        let BalanceSummary { state, moves, bytes } = summary.balance;
        match (state, self.rebalancing) {
            (BalanceState::Moving, None) => {
                self.rebalancing = Some(self.last.balance);
                events.add(
                    "rebalance",
                    None,
                    "copies begin to move to emptier nodes or other failure domains".to_owned(),
                );
            }
            (BalanceState::Balanced | BalanceState::Off, Some(before)) => {
                self.rebalancing = None;
                let (moves, bytes) = (moves - before.moves, ByteCount(bytes - before.bytes));
                events.add("rebalance", None, format!("{} after {moves} moves ({bytes})", state.word()));
            }
            _ => {}
        }
        self.last = summary;
    }

    fn announce_repair(&mut self, summary: &RepairSummary, now: Duration, add: impl Fn(String)) {
        let RepairSummary { copies_missing, copies_made, .. } = *summary;
        if copies_missing == 0 {
            self.stuck.clear();
            if let Some((began, before)) = self.repair.take() {
                let (copies, seconds) = (copies_made - before, now.saturating_sub(began).as_secs());
                add(format!("no copy is missing any more; {copies} made in {seconds} s"));
            }
            return;
        }
        let stuck = || summary.held_back.iter().filter(|(why, _)| why.is_stuck());
        if self.repair.is_none() && (summary.copies_under_way > 0 || stuck().next().is_some()) {
            self.repair = Some((now, self.last.copies_made));
            add(format!("missing copies: {copies_missing} ({})", ByteCount(summary.bytes_missing)));
        }
        for (why, chunks) in stuck().filter(|(why, _)| self.stuck.insert(**why)) {
            add(format!("{why}; waiting chunks: {chunks}"));
        }
    }
}
