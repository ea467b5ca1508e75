//! Takes writes, truncations and holes. Written bytes go into a running upload, into memory or into a temporary file.

use super::{OpenFile, Volume};
use crate::dirty::DirtyBytes;
use crate::error::errno;
use crate::inode::{Inode, WriteLock};
use crate::limit::{DIRTY_RANGES_MAX, REQUEST_BYTES_MAX, SPILLED_BYTES_MAX, WRITE_OVERHEAD_BYTES};
use crate::written_bytes::{WrittenBytes, temporary_file_errno};
use bytes::Bytes;
use dfs_core::limit::EDITED_FILE_BYTES_MAX;
use rustix::io::Errno;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// A file with fewer dirty ranges is not stored early because all files together have too many.
const DIRTY_RANGES_MIN: usize = 64;
/// The kernel splits writes at multiples of this size, in bytes.
const PAGE_BYTES: u64 = 4096;

/// Written bytes that count against the limit of memory until they are dropped.
struct CountedBytes {
    bytes: Vec<u8>,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Volume {
    /// Writes at least one byte. For an append, `offset` is the size that the kernel knows.
    pub async fn write(
        self: &Arc<Self>,
        file: &OpenFile,
        offset: u64,
        bytes: WrittenBytes,
        is_append: bool,
    ) -> Result<(), Errno> {
        let inode = &file.inode;
        let start = || if is_append { inode.state.lock().size() } else { offset };
        let lock = inode.lock().await;
        file.check()?;
        // No program may be left to get the error for the pages of a mapping, so they are kept.
        if !file.is_mapped.load(Ordering::Relaxed) && self.lacks_room(inode).await {
            inode.state.lock().pending.has_lacked_room = true;
            return Err(Errno::NOSPC);
        }
        // If this write loses earlier ones, its error reports that.
        let report = |_: &Errno| _ = file.check();
        let is_in_order = {
            let start = start();
            inode.state.lock().pending.dirty.continues_at(start)
        };
        let mut lock = self.prepare_change(inode, lock, is_append, is_in_order).await.inspect_err(report)?;
        let range = start()..start() + bytes.len() as u64;
        check_size(range.end)?;
        let base = inode.state.lock().file().cloned();
        if lock.is_none() {
            *lock = self.start_stream(inode, range.start);
        }
        let place = match &*lock {
            None => Some(self.buffer(inode, range.start, bytes).await?),
            Some(stream) => match stream.writes.reserve().await.ok() {
                Some(room) => {
                    room.send(self.load(bytes).await?.into());
                    Some(DirtyBytes::Streamed)
                }
                None => None,
            },
        };
        let Some(place) = place else {
            return self.store_early(inode, lock).await.and(Err(Errno::IO)).inspect_err(report);
        };
        let mut state = inode.state.lock();
        if let Some(base) = base.filter(|_| is_append && !state.has_changes() && state.size() != range.start) {
            // A lookup has found appends of others during the wait. The commit puts these bytes after them.
            state.set_content(base);
            state.doubt_until(Instant::now());
        }
        state.generation += u64::from(file.is_direct || range.start != offset);
        let is_largest = range.end - range.start + PAGE_BYTES > REQUEST_BYTES_MAX as u64;
        state.pending.is_within_append = is_append && (is_largest || !file.is_direct && range.end % PAGE_BYTES == 0);
        state.handle_write(range, place, is_append, self.now());
        Ok(())
    }

    async fn load(&self, bytes: WrittenBytes) -> Result<Vec<u8>, Errno> {
        let loaded =
            if bytes.is_parked() { self.spill_lane.run(|| bytes.load()).await.map_err(errno)? } else { bytes.load() };
        loaded.map_err(temporary_file_errno)
    }

    /// Keeps written bytes until they are stored.
    async fn buffer(&self, inode: &Inode, offset: u64, bytes: WrittenBytes) -> Result<DirtyBytes, Errno> {
        if let Ok(memory) =
            Arc::clone(&self.memory.dirty).try_acquire_many_owned((bytes.len() + WRITE_OVERHEAD_BYTES) as u32)
        {
            let bytes = self.load(bytes).await?;
            return Ok(DirtyBytes::Memory(offset, Bytes::from_owner(CountedBytes { bytes, _memory: memory })));
        }
        let (known, directory) = (inode.state.lock().pending.spill.clone(), self.settings.temporary_directory.clone());
        inode.state.lock().pending.spilled_bytes += bytes.len() as u64;
        let write = move || {
            let file = known.map_or_else(|| tempfile::tempfile_in(directory).map(Arc::new), Ok)?;
            file.write_all_at(&bytes.load()?, offset).map(|()| file)
        };
        let file = self.spill_lane.run(write).await.map_err(errno)?.map_err(temporary_file_errno)?;
        inode.state.lock().pending.spill = Some(file);
        Ok(DirtyBytes::Spilled)
    }

    /// Stores the pending changes if the next one cannot be added to them. `is_in_order` is true if a running upload can go on.
    async fn prepare_change(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
        is_append: bool,
        is_in_order: bool,
    ) -> Result<WriteLock, Errno> {
        let has_too_many = self.memory.dirty_ranges.load(Ordering::Relaxed) > DIRTY_RANGES_MAX
            && inode.state.lock().pending.dirty.count() >= DIRTY_RANGES_MIN;
        let has_too_much = inode.state.lock().pending.spilled_bytes >= SPILLED_BYTES_MAX;
        let fills_commit = inode.state.lock().pending.dirty.fills_commit();
        if self.is_stopping() {
            Err(Errno::ROFS)
        } else if inode.state.lock().conflicts_with(is_append) {
            self.store_early(inode, lock).await
        } else if has_too_many || has_too_much || fills_commit || lock.is_some() && !is_in_order {
            self.store_early(inode, lock).await.inspect(|_| self.count_dirty_ranges())
        } else {
            Ok(lock)
        }
    }

    pub(super) async fn truncate(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
        size: u64,
    ) -> Result<WriteLock, Errno> {
        check_size(size)?;
        let keeps_all = size >= inode.state.lock().size();
        let lock = self.prepare_change(inode, lock, false, keeps_all).await?;
        inode.state.lock().handle_truncate(size, self.now());
        Ok(lock)
    }

    /// Makes a file at least `size` bytes long.
    pub async fn extend(self: &Arc<Self>, file: &OpenFile, size: u64) -> Result<(), Errno> {
        let lock = file.inode.lock().await;
        file.check().and(check_size(size))?;
        if size > file.inode.state.lock().size() {
            let _lock = self.prepare_change(&file.inode, lock, false, true).await?;
            file.inode.state.lock().handle_extend(size, self.now());
        }
        Ok(())
    }

    /// Sets a range to zero and frees its space. The size stays the same.
    pub async fn punch_hole(self: &Arc<Self>, file: &OpenFile, range: Range<u64>) -> Result<(), Errno> {
        let lock = file.inode.lock().await;
        file.check()?;
        let _lock = self.prepare_change(&file.inode, lock, false, false).await?;
        let mut state = file.inode.state.lock();
        let range = range.start..range.end.min(state.size());
        if !range.is_empty() {
            state.handle_write(range, DirtyBytes::Zero, false, self.now());
        }
        Ok(())
    }
}

pub(super) fn check_size(size: u64) -> Result<(), Errno> {
    if size <= EDITED_FILE_BYTES_MAX { Ok(()) } else { Err(Errno::FBIG) }
}
