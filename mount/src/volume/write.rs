//! Takes writes, truncations and holes. Written bytes go into a running upload, into memory or into a temporary file.
//!
//! Only written bytes wait for a later commit. Truncations and holes wait only in files that no other machine can change.

use super::{OpenFile, Volume};
use crate::dirty::DirtyBytes;
use crate::error::StoreError;
use crate::inode::{Inode, WriteLock};
use crate::interface::WriteOrigin;
use crate::state::{AcceptedWrite, Author, OnFailure, Reshaping};
use crate::written_bytes::WrittenBytes;
use dfs_core::limit::EDITED_FILE_BYTES_MAX;
use dfs_core::wire::metadata::AttributeChange;
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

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
        let inode = &file.inode;
        let length = bytes.len() as u64;
        let is_append = matches!(origin, WriteOrigin::Call(flags) if flags & libc::O_APPEND != 0);
        let start = || if is_append { inode.size() } else { offset };
        // Never refuse the pages of a mapping: their program may be gone, and miss the error. A symbolic link is stored by its own call.
        let can_refuse = origin != WriteOrigin::Mapping && inode.state.lock().attributes().is_regular();
        if can_refuse {
            file.check()?;
            self.check_write(inode, length).await?;
        }
        let mut lock = self.lock_inode(inode).await;
        file.check()?;
        if can_refuse && self.lacks_space(inode).await {
            // Drop a draft. Otherwise it would become a version that lacks these bytes.
            if inode.is_draft() {
                self.drop_changes(inode, &mut lock, StoreError::Final(Errno::NOSPC));
            }
            return Err(Errno::NOSPC);
        }
        let can_wait = !can_refuse || inode.state.lock().has_space(length, &self.ledger);
        let is_versioned = inode.is_versioned();
        if (!can_wait || lock.as_ref().is_some_and(|stream| stream.ends_before(start()))) && !is_versioned {
            lock = self.store_early(inode, lock).await?;
        }
        let is_in_order = {
            let start = start();
            inode.state.lock().pending().dirty().continues_at(start)
        };
        let mut lock = self.prepare_change(inode, lock, is_append, is_in_order).await?;
        self.session.check(author.session)?;
        let range = start()..start() + length;
        check_size(range.end)?;
        let base = inode.state.lock().file().cloned();
        if lock.is_none() && can_wait {
            *lock = self.start_stream(inode, range.start);
        }
        let place = match &*lock {
            None => self.buffer.keep(inode, range.start, bytes).await.map(Some),
            Some(stream) => match stream.writes.reserve().await.ok() {
                Some(slot) => self.buffer.load(bytes).await.map(|bytes| {
                    slot.send(bytes.into());
                    Some(DirtyBytes::Streamed)
                }),
                None => Ok(None),
            },
        };
        let place = place.inspect_err(|error| self.handle_unkept_write(inode, &mut lock, *error))?;
        let Some(place) = place else {
            return self.store_early(inode, lock).await.and(Err(Errno::IO));
        };
        if let Err(error) = self.session.check(author.session) {
            // Drop all pending changes if the refused bytes are already in the upload or the temporary file.
            if !matches!(place, DirtyBytes::Memory(..)) {
                self.drop_changes(inode, &mut lock, StoreError::Final(error));
            }
            return Err(error);
        }

        let write = AcceptedWrite {
            range,
            bytes: place,
            kernel_offset: offset,
            base,
            is_append,
            is_direct: file.is_direct,
            author,
        };
        {
            let mut state = inode.state.lock();
            state.add_write(write, self.now(), Instant::now());
            state.reserve_space(&self.ledger);
            if can_wait {
                return Ok(());
            }
            state.await_store(if is_versioned { OnFailure::Lose } else { OnFailure::Undo });
        }
        self.store_early(inode, lock).await.map(drop)
    }

    /// Handles written bytes for which the temporary directory has no room.
    fn handle_unkept_write(&self, inode: &Inode, lock: &mut WriteLock, error: Errno) {
        if inode.is_draft() {
            // Drop the draft. Otherwise it would become a version that lacks these bytes.
            self.drop_changes(inode, lock, StoreError::Final(error));
        } else {
            let advice =
                "if the program has emptied the file before, `dfs-cli undelete --overwrite` restores its old content";
            tracing::warn!(file = inode.describe(), "a write has failed; {advice}");
        }
    }

    /// Stores the pending changes if the next one cannot be added to them. `is_in_order` is true if a running upload can go on.
    async fn prepare_change(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
        is_append: bool,
        is_in_order: bool,
    ) -> Result<WriteLock, Errno> {
        let is_full = inode.state.lock().pending().is_full(self.buffer.has_too_many_ranges());
        if self.is_stopping() {
            Err(self.stopping_error())
        } else if inode.state.lock().conflicts_with(is_append) {
            self.store_early(inode, lock).await
        } else if is_full || lock.is_some() && !is_in_order {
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
        let changes_nothing = size == 0 && attributes.mode.is_none() && inode.size() == 0;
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
        if !inode.is_shared() {
            let keeps_all = match change {
                Reshaping::Truncate(size, _) => size >= inode.size(),
                Reshaping::Extend(_) => true,
                Reshaping::Hole(_) => false,
            };
            lock = self.prepare_change(inode, lock, false, keeps_all).await?;
        }
        if !inode.is_shared() {
            self.session.check(author.session)?;
            inode.state.lock().reshape(change, author, self.now());
            return Ok(());
        }
        // Emptying a file also works if its written bytes cannot be stored.
        let drops_writes = matches!(change, Reshaping::Truncate(0, _)) && lock.is_none() && !inode.is_frozen();
        if !drops_writes {
            lock = self.store_early(inode, lock).await?;
        }
        self.session.check(author.session)?;
        inode.state.lock().reshape_once(change, author, self.now());
        self.store_early(inode, lock).await.map(drop)
    }
}

pub(super) fn check_size(size: u64) -> Result<(), Errno> {
    if size <= EDITED_FILE_BYTES_MAX { Ok(()) } else { Err(Errno::FBIG) }
}
