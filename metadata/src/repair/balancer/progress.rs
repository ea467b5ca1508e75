//! Reports the state of rebalancing, and estimates what is left.

use super::Balancer;
use crate::repair::fill::Fill;
use dfs_core::model::{BalanceLeft, BalanceState, BalanceSummary};
use std::time::Duration;

impl Balancer {
    /// Estimates how much data has to move until all nodes are equally full, and how long it takes.
    ///
    /// The estimate assumes the pace so far, limited by the budget of the emptiest node.
    #[must_use]
    pub fn left(&self, now: Duration) -> Option<BalanceLeft> {
        // Disk usage does not show how much data will still move between classes.
        let start = self.moving_since.filter(|start| !start.has_class_moves)?;

        // Add up how many bytes each node is below the average fill of its class.
        let mut deficits = Vec::new();
        for fills in self.fills_by_class() {
            let total =
                |field: fn(&Fill) -> u64| fills.iter().map(|fill| field(fill) as f64).sum::<f64>();
            let average = total(|fill| fill.used) / total(|fill| fill.capacity);
            let deficit =
                |fill: &Fill| (average * fill.capacity as f64 - fill.used as f64).max(0.0);
            deficits.extend(fills.iter().map(deficit));
        }
        let bytes: f64 = deficits.iter().sum();

        let moved_bytes = self.ordered.bytes - start.ordered_bytes;
        let seconds_at_pace =
            bytes * now.saturating_sub(start.time).as_secs_f64() / moved_bytes as f64;
        let seconds_at_budget = deficits.into_iter().fold(0.0, f64::max)
            / (self.settings.rebalance_mib_per_s << 20) as f64;
        let time = Duration::try_from_secs_f64(seconds_at_pace.max(seconds_at_budget)).ok()?;

        (bytes >= 1.0).then_some(BalanceLeft { bytes: bytes as u64, time })
    }

    /// Returns the progress of rebalancing.
    ///
    /// `wave` holds the moves in progress, and `ordered` has the totals of all moves so far.
    #[must_use]
    pub fn summary(&self) -> BalanceSummary {
        let state = if self.settings.rebalance_mib_per_s == 0 {
            BalanceState::Off
        } else if !self.wave.is_empty() {
            BalanceState::Moving
        } else if self.search.is_running() || self.observed_at < self.deleting_until {
            BalanceState::Checking
        } else {
            BalanceState::Balanced
        };

        BalanceSummary { state, ..self.ordered }
    }
}
