//! Takes writes, truncations and holes. Written bytes go into a running upload, into memory or into a temporary file.
//!
//! Only written bytes wait for a later commit. Truncations and holes wait only in files that no other machine can change.

use super::{OpenFile, Volume};
use crate::dirty::DirtyBytes;
use crate::error::{StoreError, errno};
use crate::inode::{Inode, WriteLock};
use crate::interface::WriteOrigin;
use crate::limit::{DIRTY_RANGES_MAX, REQUEST_BYTES_MAX, SPILLED_BYTES_MAX, WRITE_OVERHEAD_BYTES};
use crate::state::{Author, InodeState, Lifecycle, OnFailure};
use crate::written_bytes::{WrittenBytes, temporary_file_errno};
use bytes::Bytes;
use dfs_core::limit::EDITED_FILE_BYTES_MAX;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{AttributeChange, FileType};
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

/// A change of a file that writes no bytes.
enum Reshaping {
    Truncate(u64, AttributeChange),
    /// Makes the file at least this long.
    Extend(u64),
    Hole(Range<u64>),
}

impl Reshaping {
    fn apply(self, state: &mut InodeState, now: FileTime) {
        match self {
            Reshaping::Truncate(size, attributes) => {
                state.handle_truncate(size, now);
                state.handle_attributes(attributes, now);
            }
            Reshaping::Extend(size) => state.handle_extend(size, now),
            Reshaping::Hole(range) => state.handle_hole(range, now),
        }
    }
}

impl Volume {
    /// Writes at least one byte. For an append, `offset` is the size that the kernel knows.
    pub async fn write(
        self: &Arc<Self>,
        file: &OpenFile,
        offset: u64,
        bytes: WrittenBytes,
        origin: WriteOrigin,
        author: Author,
    ) -> Result<(), Errno> {
        let (inode, length) = (&file.inode, bytes.len() as u64);
        let is_append = matches!(origin, WriteOrigin::Call(flags) if flags & libc::O_APPEND != 0);
        let start = || if is_append { inode.state.lock().size() } else { offset };
        // Never refuse the pages of a mapping: their program may be gone, and miss the error. A symbolic link is stored by its own call.
        let can_refuse = origin != WriteOrigin::Mapping && inode.state.lock().attributes.file_type == FileType::Regular;
        if can_refuse {
            file.check()?;
            self.check_write(inode, length).await?;
        }
        let mut lock = self.lock_inode(inode).await;
        file.check()?;
        if can_refuse && self.lacks_space(inode).await {
            // Drop a draft. Otherwise it would become a version that lacks these bytes.
            if matches!(inode.state.lock().lifecycle, Lifecycle::Draft(_)) {
                self.drop_changes(inode, &mut lock, StoreError::Final(Errno::NOSPC));
            }
            return Err(Errno::NOSPC);
        }
        let can_wait = !can_refuse || inode.state.lock().has_space(length, &self.room);
        let is_versioned = inode.state.lock().lifecycle.is_versioned();
        if (!can_wait || lock.as_ref().is_some_and(|stream| stream.ends_before(start()))) && !is_versioned {
            lock = self.store_early(inode, lock).await?;
        }
        let is_in_order = {
            let start = start();
            inode.state.lock().pending.dirty.continues_at(start)
        };
        let mut lock = self.prepare_change(inode, lock, is_append, is_in_order).await?;
        self.check_session(author.session)?;
        let range = start()..start() + length;
        check_size(range.end)?;
        let base = inode.state.lock().file().cloned();
        if lock.is_none() && can_wait {
            *lock = self.start_stream(inode, range.start);
        }
        let place = match &*lock {
            None => self.buffer(inode, range.start, bytes).await.map(Some),
            Some(stream) => match stream.writes.reserve().await.ok() {
                Some(room) => {
                    self.load(bytes).await.map(|bytes| room.send(bytes.into())).map(|()| Some(DirtyBytes::Streamed))
                }
                None => Ok(None),
            },
        };
        let place = place.inspect_err(|error| self.handle_unkept_write(inode, &mut lock, *error))?;
        let Some(place) = place else {
            return self.store_early(inode, lock).await.and(Err(Errno::IO));
        };
        if let Err(error) = self.check_session(author.session) {
            // Drop all pending changes if the refused bytes are already in the upload or the temporary file.
            if !matches!(place, DirtyBytes::Memory(..)) {
                self.drop_changes(inode, &mut lock, StoreError::Final(error));
            }
            return Err(error);
        }
        {
            let mut state = inode.state.lock();
            if let Some(base) = base.filter(|_| is_append && !state.has_changes() && state.size() != range.start) {
                // A lookup has found appends of others during the wait. The commit puts these bytes after them.
                state.set_content(base);
                state.doubt_until(Instant::now());
            }
            state.generation += u64::from(file.is_direct || range.start != offset);
            let is_largest = range.end - range.start + PAGE_BYTES > REQUEST_BYTES_MAX as u64;
            state.pending.is_within_append =
                is_append && (is_largest || !file.is_direct && range.end % PAGE_BYTES == 0);
            state.handle_write(range, place, is_append, self.now());
            state.handle_author(author);
            state.reserve_space(&self.room);
            if can_wait {
                return Ok(());
            }
            state.pending.on_failure = if is_versioned { OnFailure::Lose } else { OnFailure::Undo };
        }
        self.store_early(inode, lock).await.map(drop)
    }

    /// Handles written bytes for which the temporary directory has no room.
    fn handle_unkept_write(&self, inode: &Inode, lock: &mut WriteLock, error: Errno) {
        if matches!(inode.state.lock().lifecycle, Lifecycle::Draft(_)) {
            // Drop the draft. Otherwise it would become a version that lacks these bytes.
            self.drop_changes(inode, lock, StoreError::Final(error));
        } else {
            let advice =
                "if the program has emptied the file before, `dfs-cli undelete --overwrite` restores its old content";
            tracing::warn!(file = inode.describe(), "a write has failed; {advice}");
        }
    }

    async fn load(&self, bytes: WrittenBytes) -> Result<Vec<u8>, Errno> {
        let loaded =
            if bytes.is_parked() { self.spill_worker.run(|| bytes.load()).await.map_err(errno)? } else { bytes.load() };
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
        let file = self.spill_worker.run(write).await.map_err(errno)?.map_err(temporary_file_errno)?;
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
            Err(self.stopping_error())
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
        attributes: AttributeChange,
        author: Author,
    ) -> Result<(), Errno> {
        check_size(size)?;
        // Many programs empty the file that they have just created. That needs no commit while no other machine has the name.
        let changes_nothing = size == 0 && attributes.mode.is_none() && inode.state.lock().size() == 0;
        if changes_nothing && self.check_new_name(inode).await {
            return Ok(());
        }
        self.reshape(inode, lock, Reshaping::Truncate(size, attributes), author).await
    }

    /// Makes a file at least `size` bytes long.
    pub async fn extend(self: &Arc<Self>, file: &OpenFile, size: u64, author: Author) -> Result<(), Errno> {
        let lock = self.lock_inode(&file.inode).await;
        file.check().and(check_size(size))?;
        self.reshape(&file.inode, lock, Reshaping::Extend(size), author).await
    }

    /// Sets a range to zero and frees its space. The size stays the same.
    pub async fn punch_hole(self: &Arc<Self>, file: &OpenFile, range: Range<u64>, author: Author) -> Result<(), Errno> {
        let lock = self.lock_inode(&file.inode).await;
        file.check()?;
        if range.is_empty() { Ok(()) } else { self.reshape(&file.inode, lock, Reshaping::Hole(range), author).await }
    }

    /// Makes a change that writes no bytes. If other machines can change the file, it is committed now or never.
    async fn reshape(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        mut lock: WriteLock,
        change: Reshaping,
        author: Author,
    ) -> Result<(), Errno> {
        if self.is_stopping() {
            return Err(self.stopping_error());
        }
        if !inode.state.lock().lifecycle.is_shared() {
            let keeps_all = match change {
                Reshaping::Truncate(size, _) => size >= inode.state.lock().size(),
                Reshaping::Extend(_) => true,
                Reshaping::Hole(_) => false,
            };
            lock = self.prepare_change(inode, lock, false, keeps_all).await?;
        }
        if !inode.state.lock().lifecycle.is_shared() {
            self.check_session(author.session)?;
            let mut state = inode.state.lock();
            change.apply(&mut state, self.now());
            state.handle_author(author);
            return Ok(());
        }
        // Emptying a file also works if its written bytes cannot be stored.
        let drops_writes =
            matches!(change, Reshaping::Truncate(0, _)) && lock.is_none() && !inode.state.lock().is_frozen();
        if !drops_writes {
            lock = self.store_early(inode, lock).await?;
        }
        self.check_session(author.session)?;
        {
            let mut state = inode.state.lock();
            let on_failure = if state.has_changes() { OnFailure::Lose } else { OnFailure::Undo };
            change.apply(&mut state, self.now());
            state.handle_author(author);
            state.pending.on_failure = on_failure;
        }
        self.store_early(inode, lock).await.map(drop)
    }
}

pub(super) fn check_size(size: u64) -> Result<(), Errno> {
    if size <= EDITED_FILE_BYTES_MAX { Ok(()) } else { Err(Errno::FBIG) }
}
