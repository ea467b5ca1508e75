//! Pauses a random run's users while the operator works, and stops them at the end.

use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// A gate at which users wait between their operations.
#[derive(Default)]
pub struct WorkGate {
    /// True once the users must stop for good.
    pub is_over: Cell<bool>,
    /// True while the users must wait.
    pub is_closed: Cell<bool>,
    /// Number of users that are in the middle of an operation.
    pub busy: Cell<u64>,
}

impl WorkGate {
    /// Runs a user's work, and counts the user as busy except during [`WorkGate::rest`].
    pub async fn work<T>(&self, work: impl Future<Output = T>) -> T {
        self.busy.update(|busy| busy + 1);
        let result = work.await;
        self.busy.update(|busy| busy - 1);
        result
    }

    /// Stops new operations, and waits until the running ones have ended.
    pub async fn close(&self) {
        self.is_closed.set(true);
        while self.busy.get() > 0 {
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Sleeps for `time` and then until the gate is open, without counting as busy.
    pub async fn rest(&self, time: Duration) {
        self.busy.update(|busy| busy - 1);
        sleep(time).await;
        while self.is_closed.get() && !self.is_over.get() {
            sleep(Duration::from_secs(1)).await;
        }
        self.busy.update(|busy| busy + 1);
    }
}
