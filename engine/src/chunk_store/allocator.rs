//! Hands out the space of the disk: regions for records, room for the index, and room for backups.
//!
//! The file `SPARE` holds disk space for the day when the disk is full. Chunks are deleted only after a backup of the metadata,
//! and deleting writes to the index. Both need space before any is freed. Free space is not safe from other programs, so the
//! store allocates it in a file without content. Backups and deletions shorten the file if they have to, and it grows back
//! before new chunks get any space. The length of the file is its only state.
//!
//! All functions that use the disk block the thread. So does the lock of the tail, whose holder may wait for the disk.

use super::space::{INDEX_SPACE_BYTES, Space};
use super::tail::Tail;
use super::{StoreError, StoreSettings};
use crate::disk::Disk;
use dfs_transport::gauge::Gauge;
use dfs_transport::lock::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

const PATH: &str = "SPARE";
/// Size of the file `SPARE` in addition to the space for a backup, in bytes. It is for the index, and for metadata that grows.
const EXTRA_BYTES: u64 = 4 * INDEX_SPACE_BYTES;
/// The file takes at most one of this many parts of the file system.
const CAPACITY_PART: u64 = 4;
/// Free space that the file leaves when it grows, in bytes. It must not take back what a deletion has just released.
const LEFT_FREE_BYTES: u64 = 2 * INDEX_SPACE_BYTES;
/// Bytes that are released in addition to those that are needed, because file systems round and have their own records.
const MARGIN_BYTES: u64 = 256 * 1024;

/// The free space of a chunk store, and the place of its next record.
pub struct Allocator {
    disk: Arc<dyn Disk>,
    pub segment_bytes: u64,
    pub tail: Mutex<Tail>,
    pub space: Space,
    /// The size that the file `SPARE` should have, in bytes.
    spare_bytes: AtomicU64,
    /// The jobs that look at the free space, and have not ended.
    pub space_checks: Gauge,
}

impl Allocator {
    pub fn new(disk: Arc<dyn Disk>, settings: &StoreSettings, next_segment: u32, now: Instant) -> Allocator {
        let space = Space::new(settings.reserve_bytes);
        space.refresh(now, &*disk, 0);
        Allocator {
            disk,
            segment_bytes: settings.segment_bytes,
            tail: Mutex::new(Tail::new(next_segment)),
            space,
            spare_bytes: AtomicU64::new(0),
            space_checks: Gauge::default(),
        }
    }

    /// Updates the known free space of the file system. If `refills`, extends the file `SPARE` first.
    pub fn look_at_space(&self, now: Instant, refills: bool) {
        let _unfinished = self.space_checks.enter();
        if refills && let Err(error) = self.refill_spare() {
            tracing::debug!(%error, "cannot hold space for the next backup; trying again later");
        }
        let tail = self.tail.lock();
        self.space.refresh(now, &*self.disk, tail.unused_bytes());
    }

    /// From now on, holds space for a backup of the metadata that is somewhat larger than `backup_bytes`.
    pub fn hold_space_for_backup(&self, backup_bytes: u64) {
        let wanted = backup_bytes.saturating_add(backup_bytes / 4).saturating_add(EXTRA_BYTES);
        self.spare_bytes.store(wanted, Ordering::Relaxed);
    }

    /// Frees reserved space if the disk has little room for the index. Fails if that is not enough, because a failed write
    /// of the index would stop the store.
    pub fn make_space_for_index(&self) -> Result<(), StoreError> {
        let has_space = || {
            let space = self.disk.space().map_err(|error| StoreError::of_write(&error))?;
            Ok::<_, StoreError>(space.available_bytes >= INDEX_SPACE_BYTES)
        };
        if !has_space()? {
            self.tail.lock().trim();
            if !has_space()? {
                return Err(StoreError::Full);
            }
        }
        Ok(())
    }

    /// Like [`Allocator::make_space_for_index`], but also uses the spare space.
    pub fn make_space_for_deletion(&self) -> Result<(), StoreError> {
        self.make_space_for_index().or_else(|_| {
            release_for_index(&*self.disk).map_err(|error| StoreError::of_write(&error))?;
            self.make_space_for_index()
        })
    }

    /// Makes room for the next `bytes` of a backup of the metadata. Leaves enough for a deletion. Blocks the thread.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`], or another error of the disk.
    pub fn make_space_for_backup(&self, bytes: u64) -> io::Result<()> {
        let disk = &*self.disk;
        let needed = bytes + INDEX_SPACE_BYTES + 2 * MARGIN_BYTES;
        if disk.space()?.available_bytes >= needed {
            return Ok(());
        }
        self.tail.lock().trim();
        if disk.space()?.available_bytes + length(disk)? < needed {
            return Err(io::ErrorKind::StorageFull.into());
        }
        release_until_free(disk, bytes + MARGIN_BYTES)
    }

    /// Extends the file as far as the disk allows, and keeps chunks out of the space that it still lacks.
    fn refill_spare(&self) -> io::Result<()> {
        let capacity_bytes = self.space.capacity_and_available().0;
        let wanted = self.spare_bytes.load(Ordering::Relaxed).min(capacity_bytes / CAPACITY_PART);
        let held = if wanted == 0 { 0 } else { length(&*self.disk)? };
        let lacking = wanted.saturating_sub(held);
        self.space.set_owed(lacking);
        if lacking > 0 {
            let step = lacking.min(self.disk.space()?.available_bytes.saturating_sub(LEFT_FREE_BYTES));
            if step > 0 {
                self.disk.open(PATH, true)?.allocate(held, step)?;
                self.space.set_owed(lacking - step);
            }
        }
        Ok(())
    }
}

/// Releases spare space if the disk has too little room for the index of chunks.
///
/// # Errors
/// The disk has failed.
pub fn release_for_index(disk: &dyn Disk) -> io::Result<()> {
    release_until_free(disk, INDEX_SPACE_BYTES + MARGIN_BYTES)
}

/// Shortens the file until the disk has `bytes` free, or the file is empty.
fn release_until_free(disk: &dyn Disk, bytes: u64) -> io::Result<()> {
    let released = bytes.saturating_sub(disk.space()?.available_bytes);
    match length(disk)? {
        held if held > 0 && released > 0 => disk.open(PATH, false)?.set_length(held.saturating_sub(released)),
        _ => Ok(()),
    }
}

fn length(disk: &dyn Disk) -> io::Result<u64> {
    match disk.open(PATH, false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        file => file?.length(),
    }
}
