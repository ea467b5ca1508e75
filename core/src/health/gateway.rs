//! Decides when a gateway's refusals have lasted long enough to be a problem.

use crate::limit::{OVERLOAD_AFTER_MS, OVERLOAD_QUIET_MS};
use crate::wire::problem::GatewayLimit;
use std::time::Duration;

/// A gateway's latest series of refusals. All times count from the gateway's start.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentRefusals(Option<RefusalSeries>);

#[derive(Clone, Copy, Debug)]
struct RefusalSeries {
    first_at: Duration,
    last_at: Duration,
    last_limit: GatewayLimit,
}

impl RecentRefusals {
    /// Records that a request was refused at `limit`.
    pub fn handle_refusal(&mut self, now: Duration, limit: GatewayLimit) {
        let first_at = self.ongoing_series(now).map_or(now, |series| series.first_at);
        self.0 = Some(RefusalSeries { first_at, last_at: now, last_limit: limit });
    }

    /// Returns the limit at which the gateway keeps refusing. A single burst does not count.
    #[must_use]
    pub fn lasting_limit(&self, now: Duration) -> Option<GatewayLimit> {
        let series = self.ongoing_series(now)?;
        let duration = series.last_at.saturating_sub(series.first_at);
        (duration >= Duration::from_millis(OVERLOAD_AFTER_MS)).then_some(series.last_limit)
    }

    fn ongoing_series(&self, now: Duration) -> Option<RefusalSeries> {
        self.0.filter(|series| now < series.last_at + Duration::from_millis(OVERLOAD_QUIET_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_overloaded(refusal_seconds: &[u64], now_seconds: u64) -> bool {
        let mut refusals = RecentRefusals::default();
        for seconds in refusal_seconds {
            refusals.handle_refusal(Duration::from_secs(*seconds), GatewayLimit::Memory);
        }
        refusals.lasting_limit(Duration::from_secs(now_seconds)).is_some()
    }

    #[test]
    fn only_lasting_refusals_are_an_overload() {
        assert!(is_overloaded(&[0, 5, 10], 20));
        assert!(!is_overloaded(&[0, 1, 2], 20), "one burst");
        assert!(!is_overloaded(&[0, 60], 60), "unrelated refusals");
        assert!(!is_overloaded(&[0, 5, 10], 40), "the refusals have ended");
    }
}
