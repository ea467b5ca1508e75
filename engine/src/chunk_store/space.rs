//! The free space for chunks: the free space of the file system, minus a reserve for the index and
//! for deletions.
//!
//! The file system is queried at most once a second. Between queries, the size of each new record
//! is subtracted. Space that a segment has allocated but does not use yet counts as free.
//!
//! On a copy-on-write file system, segments allocate nothing in advance. There, the regions that
//! writers have reserved are subtracted instead, until their writes end.

use crate::disk::{Disk, DiskSpace};
use dfs_transport::lock::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum size of the default reserve, the disk space that chunks must leave free.
const RESERVE_BYTES_MIN: u64 = 1024 * 1024 * 1024;
/// The default reserve is at least `1 / RESERVE_PART` of the file system, which is 5 %.
const RESERVE_PART: u64 = 20;
/// Free bytes that the index needs on the file system before chunks can be deleted.
pub const INDEX_SPACE_BYTES: u64 = 4 * 1024 * 1024;
/// Compaction leaves this many bytes free, or half of the reserve if that is less.
///
/// That leaves space for the index, whose files can grow by 64 MiB at once.
const COMPACTION_HEADROOM_BYTES: u64 = 256 * 1024 * 1024;
/// Minimum time between two queries of the file system for its free space.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// Why a record is written. This decides how much of the reserve it may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePurpose {
    /// A client uploads the chunk. It must leave the whole reserve free.
    Upload,
    /// The metadata leader ordered the replica. It may use the *working space*, which is half of
    /// the reserve. The leader plans with that space only for conversions to erasure coding.
    Order,
    /// Compaction moves the record. It may use most of the reserve, because removing its old
    /// segment gives the space back.
    Compaction,
}

/// Tracks how many bytes of the file system are free for chunks.
pub struct Space {
    reserve_bytes: Option<u64>,
    /// Bytes that the file `SPARE`, which sets aside disk space for emergencies, still has to grow.
    /// New chunks must leave them free.
    spare_shortfall: AtomicU64,
    /// The total length in bytes of the regions whose writes have not ended.
    pub(super) region_bytes: AtomicU64,
    reading: Mutex<Reading>,
}

/// The result of the last query of the file system.
#[derive(Clone, Copy, Default)]
struct Reading {
    /// The time of the query. `None` before the first one.
    at: Option<Instant>,
    capacity: u64,
    /// Free bytes at the time of the query, minus the bytes reserved since then.
    free: u64,
}

impl Space {
    /// Creates a tracker that reports no free space until [`Space::refresh`] is called.
    ///
    /// `reserve_bytes` is the space that chunks leave free. `None` means 1 GiB or 5 % of the file
    /// system, whichever is larger.
    #[must_use]
    pub fn new(reserve_bytes: Option<u64>) -> Space {
        Space {
            reserve_bytes,
            spare_shortfall: AtomicU64::new(0),
            region_bytes: AtomicU64::new(0),
            reading: Mutex::default(),
        }
    }

    /// Keeps another `bytes` free, so that the emergency space file `SPARE` can grow to its full
    /// size.
    pub fn set_spare_shortfall(&self, bytes: u64) {
        self.spare_shortfall.store(bytes, Ordering::Relaxed);
    }

    /// Returns true if the last query is so recent that [`Space::refresh`] would do nothing.
    #[must_use]
    pub fn is_fresh(&self, now: Instant) -> bool {
        self.reading.lock().at.is_some_and(|at| now.saturating_duration_since(at) < FRESH_FOR)
    }

    /// Queries the file system for its free space, at most once a second.
    ///
    /// `unused_bytes` is the last segment's preallocated space, which counts as free. The caller
    /// must hold the tail's lock. Blocks the thread.
    pub fn refresh(&self, now: Instant, disk: &dyn Disk, unused_bytes: u64) {
        if self.is_fresh(now) {
            return;
        }

        // Read this before the query, so that a write which ends meanwhile is not missed.
        let region_bytes = self.region_bytes.load(Ordering::Relaxed);
        match disk.space() {
            Ok(space) => {
                let free = if disk.is_copy_on_write() {
                    space.available_bytes.saturating_sub(region_bytes)
                } else {
                    space.available_bytes.saturating_add(unused_bytes)
                };
                *self.reading.lock() =
                    Reading { at: Some(now), capacity: space.capacity_bytes, free };
            }
            Err(error) => {
                tracing::warn!(%error, "cannot determine the free space of the file system")
            }
        }
    }

    /// Reserves `bytes` for a record. Returns false if there is not enough free space.
    #[must_use]
    pub fn take(&self, bytes: u64, purpose: WritePurpose) -> bool {
        let mut reading = self.reading.lock();
        let has_space = bytes <= self.free_for(&reading, purpose);
        if has_space {
            reading.free -= bytes;
        }
        has_space
    }

    /// Returns true if a record of `bytes` fits.
    #[must_use]
    pub fn has_space(&self, bytes: u64, purpose: WritePurpose) -> bool {
        bytes <= self.free_for(&self.reading.lock(), purpose)
    }

    /// Returns how many bytes of the working space are free. See [`WritePurpose::Order`].
    #[must_use]
    pub fn working_bytes(&self) -> u64 {
        let reading = *self.reading.lock();
        let upload_bytes = self.free_for(&reading, WritePurpose::Upload);
        self.free_for(&reading, WritePurpose::Order).saturating_sub(upload_bytes)
    }

    /// Returns the size of the file system and the space that is free for chunks, both in bytes.
    #[must_use]
    pub fn for_chunks(&self) -> DiskSpace {
        let reading = *self.reading.lock();
        let available_bytes = self.free_for(&reading, WritePurpose::Upload);
        DiskSpace { capacity_bytes: reading.capacity, available_bytes }
    }

    /// Returns how many of the free bytes in `reading` may be used for `purpose`.
    fn free_for(&self, reading: &Reading, purpose: WritePurpose) -> u64 {
        let default_reserve = RESERVE_BYTES_MIN.max(reading.capacity / RESERVE_PART);
        let reserve = self.reserve_bytes.unwrap_or(default_reserve);
        let working_bytes = (reserve / 2).min(reserve.saturating_sub(INDEX_SPACE_BYTES));

        // Also leave the bytes by which the emergency space file still has to grow.
        let upload_headroom = reserve.saturating_add(self.spare_shortfall.load(Ordering::Relaxed));
        let headroom = match purpose {
            WritePurpose::Upload => upload_headroom,
            WritePurpose::Order => upload_headroom - working_bytes,
            WritePurpose::Compaction => (upload_headroom / 2).min(COMPACTION_HEADROOM_BYTES),
        };
        reading.free.saturating_sub(headroom)
    }
}
