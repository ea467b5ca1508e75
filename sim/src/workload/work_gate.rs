//! Lets the users and programs of a life rest while the operator works, and ends their work.

use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

/// Pauses and ends the work of the users.
#[derive(Default)]
pub struct WorkGate {
    pub is_over: Cell<bool>,
    pub is_closed: Cell<bool>,
    /// Number of users that are in the middle of an operation.
    pub busy: Cell<u64>,
}

impl WorkGate {
    /// Runs work that counts as busy except while it [rests](WorkGate::rest).
    pub async fn work<T>(&self, work: impl Future<Output = T>) -> T {
        self.busy.update(|busy| busy + 1);
        let result = work.await;
        self.busy.update(|busy| busy - 1);
        result
    }

    /// Interrupts [`WorkGate::work`] for this time, and then for as long as the gate is closed.
    pub async fn rest(&self, time: Duration) {
        self.busy.update(|busy| busy - 1);
        sleep(time).await;
        while self.is_closed.get() && !self.is_over.get() {
            sleep(Duration::from_secs(1)).await;
        }
        self.busy.update(|busy| busy + 1);
    }
}
