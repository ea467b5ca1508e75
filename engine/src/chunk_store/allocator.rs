//! Divides the disk space among records, the index and metadata backups.
//!
//! The file `SPARE` reserves space so that a full disk can be emptied again. Deleting chunks
//! requires a metadata backup first, and then writes to the index, so it needs space before it
//! frees any. Other programs could take space that is merely left free, so the store allocates it
//! to a file without content. Backups and deletions shrink the file when they need space, and it
//! grows back before new chunks get any. The file's length is its only state.
//!
//! All functions that use the disk block the thread. Locking the tail can block too, because the
//! lock is held during disk access.

use super::space::{INDEX_SPACE_BYTES, Space};
use super::tail::Tail;
use super::{StoreError, StoreSettings};
use crate::disk::{Disk, if_exists};
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

const SPARE_PATH: &str = "SPARE";
/// Bytes that the space-reserving file `SPARE` holds beyond the size of a metadata backup, for
/// index writes and metadata growth.
const EXTRA_BYTES: u64 = 4 * INDEX_SPACE_BYTES;
/// The space-reserving file `SPARE` takes at most `1 / CAPACITY_PART` of the file system.
const CAPACITY_PART: u64 = 4;
/// Bytes that the space-reserving file `SPARE` leaves free when it grows, so that it does not take
/// back the space that was just released for a deletion.
const LEFT_FREE_BYTES: u64 = 2 * INDEX_SPACE_BYTES;
/// Extra bytes to release, to cover the file system's rounding and its own metadata.
const MARGIN_BYTES: u64 = 256 * 1024;

/// Tracks a chunk store's free space and the position of its next record.
pub struct Allocator {
    disk: Arc<dyn Disk>,
    /// Maximum size of a segment file.
    pub segment_bytes: u64,
    pub tail: Mutex<Tail>,
    pub space: Space,
    /// The size that the file `SPARE` should have, in bytes.
    spare_bytes: AtomicU64,
    /// Counts the running free-space queries, for the hang detector.
    pub space_checks: Gauge,
}

impl Allocator {
    pub fn new(
        disk: Arc<dyn Disk>,
        settings: &StoreSettings,
        next_segment: u32,
        now: Instant,
    ) -> Allocator {
        let space = Space::new(settings.reserve_bytes);
        let preallocated_bytes = 0;
        space.refresh(now, &*disk, preallocated_bytes);

        Allocator {
            tail: Mutex::new(Tail::new(next_segment, disk.is_copy_on_write())),
            disk,
            segment_bytes: settings.segment_bytes,
            space,
            spare_bytes: AtomicU64::new(0),
            space_checks: Gauge::default(),
        }
    }

    /// Refreshes the cached amount of free disk space.
    ///
    /// If `refill_spare` is true, first extends the file `SPARE`, which reserves space for backups.
    pub fn refresh_space(&self, now: Instant, refill_spare: bool) {
        // Count this call as running, so that the hang detector notices if the disk blocks it.
        let _unfinished = self.space_checks.enter();
        if refill_spare && let Err(error) = self.refill_spare() {
            tracing::debug!(%error, "cannot reserve space for the next backup; trying again later");
        }

        let tail = self.tail.lock();
        self.space.refresh(now, &*self.disk, tail.unused_bytes());
    }

    /// Sets how much disk space is held for a metadata backup: `backup_bytes` plus a margin.
    pub fn hold_space_for_backup(&self, backup_bytes: u64) {
        let target_bytes =
            backup_bytes.saturating_add(backup_bytes / 4).saturating_add(EXTRA_BYTES);
        self.spare_bytes.store(target_bytes, Ordering::Relaxed);
    }

    /// Ensures that the disk has free space for an index write.
    ///
    /// If necessary, releases the space preallocated at the end of the last segment. Fails with
    /// [`StoreError::Full`] if that is not enough. Callers check this first because a failed index
    /// write would stop the store.
    pub fn make_space_for_index(&self) -> Result<(), StoreError> {
        let has_space = || {
            let space = self.disk.space().map_err(|error| StoreError::of_write(&error))?;
            Ok::<_, StoreError>(space.available_bytes >= INDEX_SPACE_BYTES)
        };

        if has_space()? {
            return Ok(());
        }

        self.tail.lock().trim();
        has_space()?.ok_or(StoreError::Full)
    }

    /// Ensures that the disk has free space for the index write that deletes chunks.
    ///
    /// As a last resort, shrinks the file `SPARE`, which reserves space for this purpose.
    pub fn make_space_for_deletion(&self) -> Result<(), StoreError> {
        self.make_space_for_index().or_else(|_| {
            release_for_index(&*self.disk).map_err(|error| StoreError::of_write(&error))?;
            self.make_space_for_index()
        })
    }

    /// Frees disk space for the next `bytes` of a metadata backup.
    ///
    /// Keeps enough space for the index writes that deleting chunks needs. Blocks the thread.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`], or another error of the disk.
    pub fn make_space_for_backup(&self, bytes: u64) -> io::Result<()> {
        let disk = &*self.disk;
        let needed_bytes = bytes + INDEX_SPACE_BYTES + 2 * MARGIN_BYTES;
        if disk.space()?.available_bytes >= needed_bytes {
            return Ok(());
        }

        // Release the last segment's preallocated space first. Take the rest from the file `SPARE`,
        // which reserves space for this purpose.
        self.tail.lock().trim();
        if disk.space()?.available_bytes + spare_length(disk)? < needed_bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }

        release_until_free(disk, bytes + MARGIN_BYTES)
    }

    /// Extends the space-reserving file `SPARE` towards its target size, as far as the disk allows.
    ///
    /// Any shortfall is deducted from the free space that new chunks may use.
    fn refill_spare(&self) -> io::Result<()> {
        let capacity_bytes = self.space.for_chunks().capacity_bytes;
        let target_bytes =
            self.spare_bytes.load(Ordering::Relaxed).min(capacity_bytes / CAPACITY_PART);
        let current_bytes = if target_bytes == 0 { 0 } else { spare_length(&*self.disk)? };
        let shortfall = target_bytes.saturating_sub(current_bytes);
        self.space.set_spare_shortfall(shortfall);
        if shortfall == 0 {
            return Ok(());
        }

        let usable_bytes = self.disk.space()?.available_bytes.saturating_sub(LEFT_FREE_BYTES);
        let growth = shortfall.min(usable_bytes);
        if growth > 0 {
            self.disk.open_or_create(SPARE_PATH)?.allocate(current_bytes, growth)?;
            self.space.set_spare_shortfall(shortfall - growth);
        }
        Ok(())
    }
}

/// Shrinks the space-reserving file `SPARE` if the disk is too full for a write to the chunk index.
///
/// # Errors
/// The disk has failed.
pub fn release_for_index(disk: &dyn Disk) -> io::Result<()> {
    release_until_free(disk, INDEX_SPACE_BYTES + MARGIN_BYTES)
}

/// Shrinks the space-reserving file `SPARE` until the disk has `bytes` free, or the file is empty.
fn release_until_free(disk: &dyn Disk, bytes: u64) -> io::Result<()> {
    let shortfall = bytes.saturating_sub(disk.space()?.available_bytes);
    let spare_bytes = spare_length(disk)?;
    if spare_bytes == 0 || shortfall == 0 {
        return Ok(());
    }

    disk.open(SPARE_PATH)?.set_length(spare_bytes.saturating_sub(shortfall))
}

/// Returns the length of the space-reserving file `SPARE`, or zero if it does not exist.
fn spare_length(disk: &dyn Disk) -> io::Result<u64> {
    if_exists(disk.open(SPARE_PATH))?.map_or(Ok(0), |file| file.length())
}
