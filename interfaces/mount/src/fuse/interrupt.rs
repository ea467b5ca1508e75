//! Passes the kernel's interrupts to the requests that wait for locks. Any signal ends such a wait,
//! as on a local disk.

use fuser::RequestId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The requests that can be interrupted.
#[derive(Clone, Default)]
pub struct InterruptTable(Arc<Mutex<BTreeMap<u64, oneshot::Sender<()>>>>);

/// Receives the interrupt of one request.
pub struct Interrupt {
    table: InterruptTable,
    request: RequestId,
    receiver: oneshot::Receiver<()>,
}

impl InterruptTable {
    /// Makes a request interruptible until the result is dropped.
    pub fn watch(&self, request: RequestId) -> Interrupt {
        let (sender, receiver) = oneshot::channel();
        self.0.lock().insert(request.0, sender);
        Interrupt { table: self.clone(), request, receiver }
    }

    /// Interrupts a request, if it is being watched.
    pub fn interrupt(&self, request: RequestId) {
        // Dropping the sender wakes the receiver.
        let sender = self.0.lock().remove(&request.0);
        drop(sender);
    }
}

impl Interrupt {
    /// Waits until the kernel interrupts the request.
    pub async fn received(mut self) {
        let _ = (&mut self.receiver).await;
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        // Interrupting the request removes its entry from the table.
        self.table.interrupt(self.request);
    }
}
