//! Limits how long a page waits to learn that the cluster has no leader.

use dfs_client::{ClientError, ErrorKind};
use dfs_core::model::refusal::Refusal;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a request waits for the leader. That outlasts an election.
const FULL_WAIT: Duration = Duration::from_secs(4);
/// How long it waits if an outage is known.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// How long an outage counts as known. Then a leader that is merely slow gets a full wait again.
const KNOWN_FOR: Duration = Duration::from_secs(30);

/// Remembers when a request last waited in vain for the leader.
#[derive(Default)]
pub struct OutageDetector(Mutex<Option<Instant>>);

impl OutageDetector {
    /// Runs a request that changes nothing. Fails as unavailable if the leader is too slow.
    pub async fn ask<T>(
        &self,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let is_known = self.0.lock().is_some_and(|since| since.elapsed() < KNOWN_FOR);
        let reply = timeout(if is_known { SHORT_WAIT } else { FULL_WAIT }, request).await;
        let reply = reply.unwrap_or(Err(ClientError::Refused(Refusal::Unavailable)));

        let is_outage = reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable);
        if !(is_outage && is_known) {
            *self.0.lock() = is_outage.then(Instant::now);
        }
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn only_the_first_request_of_an_outage_waits_long_and_a_slow_leader_is_found_again() {
        let detector = OutageDetector::default();
        let answers_within = async |delay: Duration| {
            let request = async {
                sleep(delay).await;
                Ok(())
            };
            detector.ask(request).await.is_ok()
        };

        let start = Instant::now();
        assert!(!answers_within(2 * FULL_WAIT).await);
        assert!(!answers_within(2 * FULL_WAIT).await);
        assert_eq!(start.elapsed(), FULL_WAIT + SHORT_WAIT);

        while !answers_within(2 * SHORT_WAIT).await {
            assert!(start.elapsed() <= FULL_WAIT + KNOWN_FOR);
        }
        assert!(answers_within(2 * SHORT_WAIT).await);
    }
}
