//! Throttles requests without a valid access key, to keep the CPU and the leader free for others.
//!
//! A request holds its permit only briefly, so the queue always moves. It is therefore bounded by
//! its length and not by time: a busy machine serves a burst later, but serves all of it.

use crate::limit::{UNSIGNED_PERMITS_MAX, UNSIGNED_QUEUE_WAIT};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// A few permits, and a fair queue for them.
pub(crate) struct UnsignedThrottle {
    permits: Semaphore,
    queue_slots: Semaphore,
}

impl UnsignedThrottle {
    /// Creates a throttle whose queue takes `queue_length` requests.
    pub(crate) fn new(queue_length: u32) -> UnsignedThrottle {
        UnsignedThrottle {
            permits: Semaphore::new(UNSIGNED_PERMITS_MAX),
            queue_slots: Semaphore::new(queue_length as usize),
        }
    }

    /// Waits for a permit. Returns `None` if the queue has no slot within [`UNSIGNED_QUEUE_WAIT`].
    pub(crate) async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        let _slot = timeout(UNSIGNED_QUEUE_WAIT, self.queue_slots.acquire()).await.ok()?.ok()?;
        self.permits.acquire().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_slow_machine_serves_the_whole_queue_and_refuses_only_the_excess() {
        let throttle = UnsignedThrottle::new(100);
        let request = async || {
            let _permit = throttle.acquire().await?;
            sleep(2 * UNSIGNED_QUEUE_WAIT).await;
            Some(())
        };

        let responses = join_all((0..200).map(|_| request())).await;
        assert_eq!(responses.into_iter().flatten().count(), UNSIGNED_PERMITS_MAX + 100);
    }
}
