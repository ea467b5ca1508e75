//! Limits what many holders cost the leader: it batches their renewals, and paces their starts.

use dfs_core::limit::{
    HOLDER_START_INTERVAL, HOLDER_STARTS_BURST, LEASE_RENEWAL_WAIT, RENEWAL_BATCH_INTERVAL,
};
use dfs_core::types::time::ClusterTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns how long a renewal that arrives at `now` waits for recalls.
///
/// All waits end at the same few moments. So the next renewals arrive together, and share one
/// confirmation by a majority.
#[must_use]
pub fn renewal_wait(now: ClusterTime) -> Duration {
    let interval_ms = RENEWAL_BATCH_INTERVAL.as_millis() as u64;
    LEASE_RENEWAL_WAIT.saturating_sub(Duration::from_millis(now.0 % interval_ms))
}

/// A leaky bucket for each user's starts of holders.
#[derive(Debug, Default)]
pub struct StartLimiter {
    /// When each bucket will be empty. Empty buckets are removed.
    empty_at: BTreeMap<String, Duration>,
}

impl StartLimiter {
    /// Counts a start and returns true, unless the user has started too many holders recently.
    pub fn admit(&mut self, user: &str, now: Duration) -> bool {
        self.empty_at.retain(|_, empty_at| now < *empty_at);

        let empty_at = self.empty_at.entry(user.to_owned()).or_insert(now);
        let is_admitted = *empty_at < now + HOLDER_START_INTERVAL * HOLDER_STARTS_BURST;
        if is_admitted {
            *empty_at += HOLDER_START_INTERVAL;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_renewals_of_one_second_return_in_four_batches() {
        let reply_time = |ms| Duration::from_millis(ms) + renewal_wait(ClusterTime(ms));
        let reply_times: BTreeSet<_> = (0..1000).map(reply_time).collect();

        assert!(reply_times.iter().map(Duration::as_millis).eq([1000, 1250, 1500, 1750]));
    }

    #[test]
    fn a_user_starts_a_burst_of_holders_and_then_only_a_few() {
        let mut limiter = StartLimiter::default();
        let mut starts = |user, now| (0..).take_while(|_| limiter.admit(user, now)).count() as u32;

        assert_eq!(starts("eve", Duration::ZERO), HOLDER_STARTS_BURST);
        assert_eq!(starts("bob", Duration::ZERO), HOLDER_STARTS_BURST);
        assert_eq!(starts("eve", 3 * HOLDER_START_INTERVAL), 3);
    }
}
