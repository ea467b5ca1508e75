//! The file `SPARE`, which holds disk space for the day when the disk is full.
//!
//! Chunks are deleted only after a backup of the metadata, and deleting writes to the index. Both need space before any is
//! freed. Free space is not safe from other programs, so the store allocates it in a file without content. Backups and
//! deletions shorten the file if they have to, and it grows back before new chunks get any space.
//!
//! The length of the file is its only state. All functions that take a disk block the thread.

use super::shared::SharedStore;
use super::space::INDEX_ROOM_BYTES;
use super::{ChunkStore, StoreError};
use crate::disk::Disk;
use std::io;
use std::sync::atomic::Ordering;

const PATH: &str = "SPARE";
/// Size of the file in addition to the space for a backup, in bytes. It is for the index, and for metadata that grows.
const EXTRA_BYTES: u64 = 4 * INDEX_ROOM_BYTES;
/// The file takes at most one of this many parts of the file system.
const CAPACITY_PART: u64 = 4;
/// Free space that the file leaves when it grows, in bytes. It must not take back what a deletion has just released.
const LEFT_FREE_BYTES: u64 = 2 * INDEX_ROOM_BYTES;
/// Bytes that are released in addition to those that are needed, because file systems round and have their own records.
const MARGIN_BYTES: u64 = 256 * 1024;

impl ChunkStore {
    /// From now on, holds space for a backup of the metadata that is somewhat larger than `backup_bytes`.
    pub fn hold_space_for_backup(&self, backup_bytes: u64) {
        let wanted = backup_bytes.saturating_add(backup_bytes / 4).saturating_add(EXTRA_BYTES);
        self.shared.spare_bytes.store(wanted, Ordering::Relaxed);
    }

    /// Makes room for the next `bytes` of a backup of the metadata. Leaves enough for a deletion. Blocks the thread.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`], or another error of the disk.
    pub fn make_room_for_backup(&self, bytes: u64) -> io::Result<()> {
        let disk = &*self.shared.disk;
        let needed = bytes + INDEX_ROOM_BYTES + 2 * MARGIN_BYTES;
        if disk.space()?.available_bytes >= needed {
            return Ok(());
        }
        self.shared.tail.lock().trim();
        if disk.space()?.available_bytes + length(disk)? < needed {
            return Err(io::ErrorKind::StorageFull.into());
        }
        release_until_free(disk, bytes + MARGIN_BYTES)
    }
}

impl SharedStore {
    /// Like [`SharedStore::make_room_for_index`], but also uses the spare space.
    pub fn make_room_for_deletion(&self) -> Result<(), StoreError> {
        self.make_room_for_index().or_else(|_| {
            release_for_index(&*self.disk).map_err(|error| StoreError::of_write(&error))?;
            self.make_room_for_index()
        })
    }

    /// Extends the file as far as the disk allows, and keeps chunks out of the space that it still lacks.
    pub fn refill_spare(&self) -> io::Result<()> {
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
    release_until_free(disk, INDEX_ROOM_BYTES + MARGIN_BYTES)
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
