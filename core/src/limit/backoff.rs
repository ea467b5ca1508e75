//! Waiting times between retries.

use std::time::Duration;

/// Exponential back-off with jitter: the wait doubles after each failure, up to a maximum.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a back-off from the first wait and the maximum wait, both in milliseconds.
    #[must_use]
    pub const fn new(first_ms: u64, max_ms: u64) -> Backoff {
        Backoff { first: Duration::from_millis(first_ms), max: Duration::from_millis(max_ms) }
    }

    /// Returns the wait after `failures` failures in a row.
    ///
    /// The random number varies the wait by up to half, so that callers that failed together do not
    /// retry together.
    #[must_use]
    pub fn after(&self, failures: u32, random: u64) -> Duration {
        let doublings = failures.saturating_sub(1).min(31);
        let wait = self.first.saturating_mul(1 << doublings).min(self.max);
        jitter(wait, random)
    }
}

/// Shortens or lengthens `duration` by up to half, depending on the number `random`.
#[must_use]
pub fn jitter(duration: Duration, random: u64) -> Duration {
    let permille = u32::try_from(random % 1001).unwrap_or_default();
    duration.saturating_mul(500 + permille) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The random number for which [`jitter`] does not change the duration.
    const NO_JITTER: u64 = 500;

    #[test]
    fn waits_double_up_to_their_bound() {
        let backoff = Backoff::new(40, 200);
        // The waits for a growing number of failures. A `random` of 0 halves them; 1000 adds half.
        let waits = |random| {
            [0, 1, 2, 3, 4, u32::MAX].map(|failures| backoff.after(failures, random).as_millis())
        };
        assert_eq!(waits(NO_JITTER), [40, 40, 80, 160, 200, 200]);
        assert_eq!(waits(0), [20, 20, 40, 80, 100, 100]);
        assert_eq!(waits(1000), [60, 60, 120, 240, 300, 300]);
    }
}
