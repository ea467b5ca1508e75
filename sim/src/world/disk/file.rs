//! Open files of the simulated disk.

use super::file_content::FileContent;
use super::page::PAGE_BYTES;
use super::{SimDisk, stopped};
use crate::world::meter::{self, SyncKind};
use dfs_engine::disk::{DiskFile, read_full};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// An open file of a simulated disk. All its operations fail once the disk has crashed.
pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) incarnation: u64,
    pub(super) content: Arc<Mutex<FileContent>>,
}

impl SimFile {
    /// Allocates the missing pages of a byte range. Fails if the disk has too little free space.
    fn reserve(&self, offset: u64, length: u64) -> io::Result<()> {
        let state = self.disk.alive(self.incarnation)?;
        let missing_pages = self.content.lock().missing_pages(offset, length);
        if missing_pages > 0 && missing_pages.saturating_mul(PAGE_BYTES) > state.available_bytes() {
            return Err(io::ErrorKind::StorageFull.into());
        }

        self.content.lock().allocate(offset, length);
        Ok(())
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.disk.alive(self.incarnation)?;
        let content = self.content.lock();
        content.check_readable(offset, buffer.len() as u64)?;
        if let Some(head) = &mut state.head {
            head.read(&self.content, offset, buffer.len() as u64);
        }

        read_full(offset, buffer, |offset, buffer| {
            let available_bytes = content.length().saturating_sub(offset).min(buffer.len() as u64);
            let read_bytes = state.faults.read(available_bytes)?;
            Ok(content.read(offset, &mut buffer[..read_bytes as usize]))
        })
    }

    /// Treats half of all offsets as cached, to exercise both the cached and the blocking read
    /// path.
    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let length = buffer.len() as u64;
        let is_cached = offset.count_ones() % 2 == 1 && self.disk.state().head.is_none();
        let is_alive = self.disk.alive(self.incarnation).is_ok();
        let content = self.content.lock();

        is_alive
            && is_cached
            && offset + length <= content.length()
            && content.check_readable(offset, length).is_ok()
            && content.read(offset, buffer) == buffer.len()
    }

    fn write_at(&self, offset: u64, pieces: &[io::IoSlice<'_>]) -> io::Result<()> {
        let length: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
        self.reserve(offset, length)?;
        if let Some(head) = &mut self.disk.state().head {
            head.move_away();
        }

        let mut content = self.content.lock();
        let mut position = offset;
        meter::count_bytes_written(length);
        for piece in pieces {
            content.write(position, piece);
            position += piece.len() as u64;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.alive(self.incarnation)?;
        if state.faults.stops() {
            // Invalidate all open handles, as a crash does.
            state.incarnation += 1;
            return Err(stopped());
        }

        let outcome = state.faults.sync();
        let mut content = self.content.lock();
        let needs_journal = state.is_copy_on_write || content.has_unsynced_metadata();
        meter::count_file_sync();
        meter::count_sync(if needs_journal { SyncKind::Journal } else { SyncKind::Overwrite });

        match outcome {
            Ok(()) => content.sync(),
            // As on Linux, a failed fsync marks the pages as clean without making them durable.
            Err(_) => content.forget_dirty(),
        }
        outcome
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.reserve(offset, length)?;
        self.content.lock().grow(offset + length);
        Ok(())
    }

    /// Punches a hole. Returns false if the simulated file system does not support that.
    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool> {
        let keeps_holes = self.disk.alive(self.incarnation)?.keeps_holes;
        if !keeps_holes {
            self.content.lock().deallocate(offset, length);
        }
        Ok(!keeps_holes)
    }

    fn id(&self) -> io::Result<u128> {
        Ok(Arc::as_ptr(&self.content).addr() as u128)
    }

    fn length(&self) -> io::Result<u64> {
        let _state = self.disk.alive(self.incarnation)?;
        Ok(self.content.lock().length())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        let _state = self.disk.alive(self.incarnation)?;
        self.content.lock().set_length(length);
        Ok(())
    }
}
