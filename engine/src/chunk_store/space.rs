//! The free space for chunks: the free space of the file system, minus a reserve for the index and for deletions.
//!
//! The file system is queried at most once a second. Between queries, the size of each new record is subtracted. Space
//! that a segment has allocated but does not use yet counts as free.

use crate::disk::Disk;
use dfs_transport::lock::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum disk space that chunks leave free if the settings do not say how much, in bytes.
const RESERVE_BYTES_MIN: u64 = 1024 * 1024 * 1024;
/// Share of the file system that chunks leave free if the settings do not say how much, as 1/n: 20 means 5 %.
const RESERVE_PART: u64 = 20;
/// Free space that the file system must have before chunks are deleted, in bytes. The index needs it.
pub const INDEX_SPACE_BYTES: u64 = 4 * 1024 * 1024;
/// Free space that moving chunks leaves, in bytes, or half of the reserve if that is less. A segment can grow by 64 MiB at
/// once, and the index needs as much.
const MOVES_LEAVE_BYTES: u64 = 256 * 1024 * 1024;
/// Minimum time between two queries of the file system for its free space.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// Tracks how many bytes of the file system are free for chunks.
pub struct Space {
    reserve_bytes: Option<u64>,
    /// The bytes that the file `SPARE` lacks. Chunks leave them free too.
    owed_bytes: AtomicU64,
    reading: Mutex<Reading>,
}

#[derive(Clone, Copy, Default)]
struct Reading {
    at: Option<Instant>,
    capacity: u64,
    /// Free bytes at the time of the query, minus the bytes reserved since then.
    free: u64,
}

impl Space {
    /// Creates a tracker that reports no free space until [`Space::refresh`] is called. `reserve_bytes` is the space
    /// that chunks leave free. `None` means 1 GiB or 5 % of the file system, whichever is larger.
    #[must_use]
    pub fn new(reserve_bytes: Option<u64>) -> Space {
        Space { reserve_bytes, owed_bytes: AtomicU64::new(0), reading: Mutex::default() }
    }

    /// Keeps this many bytes free in addition to the reserve.
    pub fn set_owed(&self, bytes: u64) {
        self.owed_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns true if [`Space::refresh`] would do nothing.
    #[must_use]
    pub fn is_fresh(&self, now: Instant) -> bool {
        self.reading.lock().at.is_some_and(|at| now.saturating_duration_since(at) < FRESH_FOR)
    }

    /// Queries the file system for its free space, at most once a second. `unused_bytes` is the space that the last
    /// segment has allocated but does not use, and counts as free. The caller has locked the tail. Blocks the thread.
    pub fn refresh(&self, now: Instant, disk: &dyn Disk, unused_bytes: u64) {
        if self.is_fresh(now) {
            return;
        }
        match disk.space() {
            Ok(space) => {
                let free = space.available_bytes.saturating_add(unused_bytes);
                *self.reading.lock() = Reading { at: Some(now), capacity: space.capacity_bytes, free };
            }
            Err(error) => tracing::warn!(%error, "cannot determine the free space of the file system"),
        }
    }

    /// Reserves `bytes` for a record. Returns false if there is not enough free space. Only records that move can use the
    /// space that chunks leave free: it returns when their old segment is removed.
    #[must_use]
    pub fn take(&self, bytes: u64, moves: bool) -> bool {
        let mut reading = self.reading.lock();
        let enough = self.has_space_in(&reading, bytes, moves);
        if enough {
            reading.free -= bytes;
        }
        enough
    }

    /// Returns true if [`Space::take`] would succeed.
    #[must_use]
    pub fn has_space(&self, bytes: u64, moves: bool) -> bool {
        self.has_space_in(&self.reading.lock(), bytes, moves)
    }

    fn has_space_in(&self, reading: &Reading, bytes: u64, moves: bool) -> bool {
        let reserve = self.reserve(reading.capacity);
        let left_free = if moves { (reserve / 2).min(MOVES_LEAVE_BYTES) } else { reserve };
        bytes.saturating_add(left_free) <= reading.free
    }

    /// Returns the size of the file system and the space that is free for chunks, both in bytes.
    #[must_use]
    pub fn capacity_and_available(&self) -> (u64, u64) {
        let reading = *self.reading.lock();
        (reading.capacity, reading.free.saturating_sub(self.reserve(reading.capacity)))
    }

    fn reserve(&self, capacity: u64) -> u64 {
        let reserve = self.reserve_bytes.unwrap_or_else(|| RESERVE_BYTES_MIN.max(capacity / RESERVE_PART));
        reserve.saturating_add(self.owed_bytes.load(Ordering::Relaxed))
    }
}
