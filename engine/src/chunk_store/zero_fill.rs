//! Decides when zeros are written ahead of the tail. See docs/internals/storage.md.
//!
//! The first write to a preallocated block changes the file system's metadata, so the next sync
//! also commits its journal: two flushes of the disk instead of one. A record that overwrites zeros
//! avoids that, but its bytes are written twice, which pays only if a sync covers few bytes.
//!
//! Small syncs therefore earn the zeros, two bytes for each byte that they made durable. Large
//! transfers and idle stores earn none. Recovery does not depend on the zeros: preallocated space
//! reads as zeros too.

use super::flush::WriteWorkers;
use super::tail::ZERO_FILL_BYTES;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A sync is small if its records have at most this many bytes together.
const SMALL_SYNC_BYTES_MAX: u64 = 128 * 1024;

impl WriteWorkers {
    /// Counts a sync of `bytes`, and queues a fill on the write worker once it has been earned.
    ///
    /// Only the running group commit calls this, so calls do not overlap.
    pub fn count_sync(self: &Arc<Self>, bytes: u64) {
        // A large sync resets the count, because more large records would overrun the zeros.
        let is_small = bytes <= SMALL_SYNC_BYTES_MAX;
        let earlier_bytes = self.small_sync_bytes.swap(0, Ordering::Relaxed);
        let small_bytes = if is_small { earlier_bytes + bytes } else { 0 };

        if 2 * small_bytes < ZERO_FILL_BYTES {
            self.small_sync_bytes.store(small_bytes, Ordering::Relaxed);
        } else {
            let workers = self.clone();
            self.writes.post(move || workers.fill(), drop);
        }
    }

    /// Writes the next zeros, unless the store has stopped. Blocks the thread.
    fn fill(&self) {
        if self.stored.health.check().is_err() {
            return;
        }

        // A failure costs only speed. If the disk is broken, the next record finds out.
        if let Err(error) = self.stored.allocator.tail.lock().fill() {
            tracing::debug!(%error, "cannot write zeros ahead of the last record");
        }
    }
}
