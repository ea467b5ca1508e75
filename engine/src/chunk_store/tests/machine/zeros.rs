//! Writes of only zeros on the simulated machine, which a test can count, fail or hold back.

use super::Machine;
use crate::disk::unreadable;
use std::io;
use std::sync::{Arc, Barrier};

/// The count and the injected faults of writes that contain only zeros.
#[derive(Clone, Default)]
pub struct ZeroWrites {
    /// The total length of all attempts.
    bytes: u64,
    error: Option<fn() -> io::Error>,
    barrier: Option<Arc<Barrier>>,
}

impl Machine {
    /// Returns how many bytes the process has tried to write in writes of only zeros.
    pub fn zero_bytes_written(&self) -> u64 {
        self.0.lock().zero_writes.bytes
    }

    /// Makes writes of only zeros fail with `EIO`.
    pub fn fail_zeros(&self) {
        self.0.lock().zero_writes.error = Some(unreadable);
    }

    /// Makes writes of only zeros fail because the disk is full.
    pub fn refuse_zeros(&self) {
        self.0.lock().zero_writes.error = Some(|| io::ErrorKind::StorageFull.into());
    }

    /// Makes the next write of only zeros wait twice at the returned barrier before it happens.
    pub fn hold_next_zeros(&self) -> Arc<Barrier> {
        self.0.lock().zero_writes.barrier.insert(Arc::new(Barrier::new(2))).clone()
    }

    /// Counts a write, and applies the injected faults, if `data` has only zeros.
    pub(super) fn before_write(&self, data: &[u8]) -> io::Result<()> {
        if data != vec![0; data.len()] {
            return Ok(());
        }

        let mut state = self.0.lock();
        state.zero_writes.bytes += data.len() as u64;
        let error = state.zero_writes.error;
        let barrier = state.zero_writes.barrier.take();
        drop(state);

        if let Some(barrier) = barrier {
            barrier.wait();
            barrier.wait();
        }
        error.map_or(Ok(()), |error| Err(error()))
    }
}
