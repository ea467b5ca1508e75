//! Handles writes, truncations and holes. Written bytes go into a running upload, into memory or
//! into a temporary file.
//!
//! Writes are buffered until a later commit. Truncations and holes are committed at once, unless no
//! other machine can change the file.

use super::{OpenFile, Volume};
use crate::dirty::DirtyBytes;
use crate::error::{WriteBackError, errno};
use crate::inode::{Inode, WriteLock};
use crate::interface::WriteOrigin;
use crate::state::{AcceptedWrite, Author, OnFailure, Reshaping, WritePosition};
use crate::written_bytes::WrittenBytes;
use dfs_core::limit::EDITED_FILE_BYTES_MAX;
use dfs_core::wire::metadata::AttributeChange;
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Buffers or streams a non-empty write, or commits it at once if it may exceed a quota.
    ///
    /// For an append, `offset` is the file size that the kernel has cached.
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
        // An append's offset is the current size, which can change at each await.
        let start = || if is_append { inode.size() } else { offset };

        // Never refuse memory-mapped pages, because their program may have exited and would miss
        // the error. A symbolic link needs no check, because it is committed before its call
        // returns.
        let can_refuse =
            origin != WriteOrigin::Mapping && inode.state.lock().attributes().is_regular();
        if can_refuse {
            file.check()?;
            self.check_write(inode, length).await?;
        }

        let mut lock = self.lock_inode(inode).await;
        file.check()?;
        if can_refuse {
            self.admit_change(file.subqueue)?;
        }
        self.assign_subqueue(inode, file.subqueue);

        if can_refuse && self.lacks_space(inode).await {
            // Drop an unfinished version. Otherwise it would be published without these bytes.
            if inode.is_draft() {
                self.drop_changes_as_lost(inode, &mut lock, WriteBackError::Final(Errno::NOSPC));
            }
            return Err(Errno::NOSPC);
        }

        // A write that may exceed a quota gets its own commit, so store the earlier changes first.
        // Also do so if the running stream must end here.
        let can_buffer = !can_refuse || inode.state.lock().has_space(length, &self.ledger);
        let is_versioned = inode.is_versioned();
        let needs_new_commit =
            !can_buffer || lock.as_ref().is_some_and(|stream| stream.ends_before(start()));
        if needs_new_commit && !is_versioned {
            lock = self.store_early(inode, lock).await?;
        }

        let is_in_order = {
            let start = start();
            inode.state.lock().pending().dirty().continues_at(start)
        };
        let position = if is_append { WritePosition::End } else { WritePosition::Offset };
        let mut lock = self.prepare_change(inode, lock, position, is_in_order).await?;

        // A stream must not build on a queued change, whose loss could not cancel it.
        let stream_offset = start();
        let can_stream =
            lock.is_none() && can_buffer && inode.state.lock().plan_stream(stream_offset).is_some();
        if can_stream {
            self.wait_for_upload_target(inode).await.map_err(errno)?;
        }
        self.session.check(author.session)?;

        let range = start()..start() + length;
        check_size(range.end)?;
        let base = inode.state.lock().file().cloned();
        // The lock guards the file's streaming upload. Try to start one if there is none.
        if can_stream {
            *lock = self.start_stream(inode, range.start);
        }

        let location = self.buffer_or_stream(inode, &lock, range.start, bytes).await;
        let location =
            location.inspect_err(|error| self.handle_buffering_error(inode, &mut lock, *error))?;
        let Some(location) = location else {
            // The streaming upload has failed. Run a write-back, which retrieves and handles its
            // error.
            return self.store_early(inode, lock).await.and(Err(Errno::IO));
        };

        // Check again, because the session or a queued commit may have been lost during the wait.
        if let Err(error) = self.session.check(author.session).and(file.check()) {
            // Drop all pending changes if the refused bytes are already in the upload or the
            // temporary file.
            if !matches!(location, DirtyBytes::Memory(..)) {
                self.drop_changes_as_lost(inode, &mut lock, WriteBackError::Final(error));
            }
            return Err(error);
        }

        let write = AcceptedWrite {
            range,
            bytes: location,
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
            if can_buffer {
                return Ok(());
            }

            // The write may exceed a quota, so commit it now. If that fails, undo only this write,
            // or drop the whole unpublished version.
            state.set_failure_policy(if is_versioned { OnFailure::Lose } else { OnFailure::Undo });
        }
        self.store_early(inode, lock).await.map(drop)
    }

    /// Passes written bytes to the streaming upload, or buffers them if there is none.
    ///
    /// Returns their location, or `None` if the upload has failed.
    async fn buffer_or_stream(
        &self,
        inode: &Inode,
        lock: &WriteLock,
        offset: u64,
        bytes: WrittenBytes,
    ) -> Result<Option<DirtyBytes>, Errno> {
        // The write lock guards the file's streaming upload, if there is one.
        let Some(stream) = &**lock else {
            return self.buffer.keep(inode, offset, bytes).await.map(Some);
        };

        let Ok(slot) = stream.writes.reserve().await else { return Ok(None) };
        let bytes = self.buffer.load(bytes).await?;
        slot.send(bytes.into());
        Ok(Some(DirtyBytes::Streamed))
    }

    /// Handles a write that failed because the temporary directory is full or unusable.
    fn handle_buffering_error(&self, inode: &Inode, lock: &mut WriteLock, error: Errno) {
        if inode.is_draft() {
            // Drop the unfinished version. Otherwise it would be published without these bytes.
            self.drop_changes_as_lost(inode, lock, WriteBackError::Final(error));
        } else {
            let advice = "if the program truncated the file first, `dfs-cli undelete --overwrite` \
                          restores its old content";
            tracing::warn!(file = inode.describe(), "a write failed; {advice}");
        }
    }

    /// Writes back the pending changes if the next change cannot be added to them.
    ///
    /// `is_in_order` is true if a streaming upload can continue after that change.
    async fn prepare_change(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
        position: WritePosition,
        is_in_order: bool,
    ) -> Result<WriteLock, Errno> {
        let is_full = inode.state.lock().pending().is_full(self.buffer.has_too_many_ranges());

        // The lock guards the streaming upload, if any, which accepts only sequential writes.
        let breaks_stream = lock.is_some() && !is_in_order;
        if self.is_stopping() {
            Err(self.stopping_error())
        } else if inode.state.lock().conflicts_with(position) {
            self.store_early(inode, lock).await
        } else if is_full || breaks_stream {
            self.store_early(inode, lock).await.inspect(|_| self.count_dirty_ranges())
        } else {
            Ok(lock)
        }
    }

    /// Sets a file's size, and applies `attributes` in the same commit.
    pub(super) async fn truncate(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        lock: WriteLock,
        size: u64,
        attributes: AttributeChange,
        author: Author,
    ) -> Result<(), Errno> {
        check_size(size)?;

        // Many programs truncate a file that they have just created. Skip the commit, unless
        // another machine has created the same name.
        let changes_nothing = size == 0 && attributes.mode.is_none() && inode.size() == 0;
        if changes_nothing && self.check_new_name(inode).await {
            return Ok(());
        }

        self.reshape(inode, lock, Reshaping::Truncate(size, attributes), author).await
    }

    /// Makes a file at least `size` bytes long.
    pub async fn extend(
        self: &Arc<Self>,
        file: &OpenFile,
        size: u64,
        author: Author,
    ) -> Result<(), Errno> {
        let lock = self.lock_inode(&file.inode).await;
        file.check().and(check_size(size))?;
        self.assign_subqueue(&file.inode, file.subqueue);
        self.reshape(&file.inode, lock, Reshaping::Extend(size), author).await
    }

    /// Sets a range to zero and frees its space. The size stays the same.
    pub async fn punch_hole(
        self: &Arc<Self>,
        file: &OpenFile,
        range: Range<u64>,
        author: Author,
    ) -> Result<(), Errno> {
        let lock = self.lock_inode(&file.inode).await;
        file.check()?;
        self.assign_subqueue(&file.inode, file.subqueue);
        if range.is_empty() {
            Ok(())
        } else {
            self.reshape(&file.inode, lock, Reshaping::Hole(range), author).await
        }
    }

    /// Truncates or extends a file, or punches a hole.
    ///
    /// If other machines can change the file, the change is committed at once, and is not retried
    /// later.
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

        // If no other machine can change the file, buffer the change. A streaming upload can
        // continue only if no written bytes are removed.
        if !inode.is_shared() {
            let keeps_all_bytes = match change {
                Reshaping::Truncate(size, _) => size >= inode.size(),
                Reshaping::Extend(_) => true,
                Reshaping::Hole(_) => false,
            };
            lock = self.prepare_change(inode, lock, WritePosition::Offset, keeps_all_bytes).await?;
        }

        // Check again, because `prepare_change` may have committed the file, so that other machines
        // can now change it.
        if !inode.is_shared() {
            self.session.check(author.session)?;
            inode.state.lock().reshape(change, author, self.now());
            return Ok(());
        }

        // Commit earlier writes first, unless the change empties the file. Emptying then works even
        // if those writes cannot be stored.
        let drops_writes = matches!(change, Reshaping::Truncate(0, _))
            && lock.is_none()
            && !inode.has_unfinished_commit();
        if !drops_writes {
            lock = self.store_early(inode, lock).await?;
        }

        self.session.check(author.session)?;
        inode.state.lock().reshape_once(change, author, self.now());
        self.store_early(inode, lock).await.map(drop)
    }
}

/// Fails with `EFBIG` if a file would become too large.
pub(super) fn check_size(size: u64) -> Result<(), Errno> {
    if size <= EDITED_FILE_BYTES_MAX { Ok(()) } else { Err(Errno::FBIG) }
}
