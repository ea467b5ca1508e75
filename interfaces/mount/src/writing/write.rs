//! Handles writes, truncations and holes. Written bytes go into a running upload, into memory or
//! into a temporary file.
//!
//! Writes are buffered until a later commit. Truncations and holes are committed at once, unless no
//! other machine can change the file.

use super::{Writing, WrittenBytes};
use crate::error::{WriteBackError, errno};
use crate::inode::{Inode, WriteLock};
use crate::interface::WriteOrigin;
use crate::kernel::OpenFile;
use crate::limit::SPACE_WAIT_MAX;
use crate::state::dirty::DirtyBytes;
use crate::state::{AcceptedWrite, Author, OnFailure, Reshaping, WritePosition};
use dfs_core::limit::EDITED_FILE_BYTES_MAX;
use dfs_core::wire::metadata::AttributeChange;
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

impl Writing {
    /// Buffers or streams a non-empty write, or commits it at once if it may exceed a quota.
    ///
    /// For an append, `offset` is the file size that the kernel has cached.
    pub async fn write(
        &self,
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
            origin != WriteOrigin::Mapping && inode.state.lock().attributes.is_regular();
        if can_refuse {
            file.check()?;
            self.check_write(inode, length).await?;
        }

        let mut lock = self.losses.lock_inode(inode).await;
        file.check()?;
        if can_refuse {
            self.losses.admit_change(file.subqueue)?;
        }
        self.deferred.assign_subqueue(inode, file.subqueue);

        if can_refuse && self.space.lacks_space(inode).await {
            // Drop an unfinished version. Otherwise it would be published without these bytes.
            if inode.is_draft() {
                self.losses.drop_changes_as_lost(
                    inode,
                    &mut lock,
                    WriteBackError::Final(Errno::NOSPC),
                );
            }
            return Err(Errno::NOSPC);
        }

        // A write that may exceed a quota gets its own commit, so store the earlier changes first.
        // Also do so if the running stream must end here.
        let can_buffer =
            !can_refuse || inode.state.lock().plan().has_space(length, &self.space.ledger);
        let is_versioned = inode.is_versioned();
        let needs_new_commit =
            !can_buffer || lock.as_ref().is_some_and(|stream| stream.ends_before(start()));
        if needs_new_commit && !is_versioned {
            lock = self.write_back.store_early(inode, lock).await?;
        }

        let is_in_order = {
            let start = start();
            inode.state.lock().pending.dirty().continues_at(start)
        };
        let position = if is_append { WritePosition::End } else { WritePosition::Offset };
        let mut lock = self.prepare_change(inode, lock, position, is_in_order).await?;

        // A stream must not build on a queued change, whose loss could not cancel it.
        let stream_offset = start();
        let can_stream = lock.is_none()
            && can_buffer
            && inode.state.lock().plan().stream(stream_offset).is_some();
        if can_stream {
            self.deferred.wait_for_upload_target(inode).await.map_err(errno)?;
        }
        self.context.session.check(author.session)?;

        let range = start()..start() + length;
        check_size(range.end)?;
        let base = inode.state.lock().file().cloned();
        // The lock guards the file's streaming upload. Try to start one if there is none.
        if can_stream {
            *lock = self.write_back.start_stream(inode, range.start);
        }

        let location = self.buffer_or_stream(inode, &lock, range.start, bytes).await;
        let location =
            location.inspect_err(|error| self.handle_buffering_error(inode, &mut lock, *error))?;
        let Some(location) = location else {
            // The streaming upload has failed. Run a write-back, which retrieves and handles its
            // error.
            return self.write_back.store_early(inode, lock).await.and(Err(Errno::IO));
        };

        // Check again, because the session or a queued commit may have been lost during the wait.
        if let Err(error) = self.context.session.check(author.session).and(file.check()) {
            // Drop all pending changes if the refused bytes are already in the upload or the
            // temporary file.
            if !matches!(location, DirtyBytes::Memory(..)) {
                self.losses.drop_changes_as_lost(inode, &mut lock, WriteBackError::Final(error));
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
            state.edit().add_write(write, self.context.now(), Instant::now());
            state.edit().reserve_space(&self.space.ledger);
            if can_buffer {
                return Ok(());
            }

            // The write may exceed a quota, so commit it now. If that fails, undo only this write,
            // or drop the whole unpublished version.
            state.pending.set_failure_policy(if is_versioned {
                OnFailure::Lose
            } else {
                OnFailure::Undo
            });
        }
        self.write_back.store_early(inode, lock).await.map(drop)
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
            return self.write_back.buffer.keep(inode, offset, bytes).await.map(Some);
        };

        let Ok(slot) = stream.writes.reserve().await else { return Ok(None) };
        let bytes = self.write_back.buffer.load(bytes).await?;
        slot.send(bytes.into());
        Ok(Some(DirtyBytes::Streamed))
    }

    /// Handles a write that failed because the temporary directory is full or unusable.
    fn handle_buffering_error(&self, inode: &Inode, lock: &mut WriteLock, error: Errno) {
        if inode.is_draft() {
            // Drop the unfinished version. Otherwise it would be published without these bytes.
            self.losses.drop_changes_as_lost(inode, lock, WriteBackError::Final(error));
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
        &self,
        inode: &Arc<Inode>,
        lock: WriteLock,
        position: WritePosition,
        is_in_order: bool,
    ) -> Result<WriteLock, Errno> {
        let is_full =
            inode.state.lock().pending.is_full(self.write_back.buffer.has_too_many_ranges());

        // The lock guards the streaming upload, if any, which accepts only sequential writes.
        let breaks_stream = lock.is_some() && !is_in_order;
        if self.context.is_stopping() {
            Err(self.context.stopping_error())
        } else if inode.state.lock().plan().conflicts_with(position) {
            self.write_back.store_early(inode, lock).await
        } else if is_full || breaks_stream {
            self.write_back
                .store_early(inode, lock)
                .await
                .inspect(|_| self.write_back.count_dirty_ranges())
        } else {
            Ok(lock)
        }
    }

    /// Sets a file's size, and applies `attributes` in the same commit.
    pub async fn truncate(
        &self,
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
        if changes_nothing && self.names.check_new_name(inode).await {
            return Ok(());
        }

        self.reshape(inode, lock, Reshaping::Truncate(size, attributes), author).await
    }

    /// Makes a file at least `size` bytes long.
    pub async fn extend(&self, file: &OpenFile, size: u64, author: Author) -> Result<(), Errno> {
        let lock = self.losses.lock_inode(&file.inode).await;
        file.check().and(check_size(size))?;
        self.deferred.assign_subqueue(&file.inode, file.subqueue);
        self.reshape(&file.inode, lock, Reshaping::Extend(size), author).await
    }

    /// Sets a range to zero and frees its space. The size stays the same.
    pub async fn punch_hole(
        &self,
        file: &OpenFile,
        range: Range<u64>,
        author: Author,
    ) -> Result<(), Errno> {
        let lock = self.losses.lock_inode(&file.inode).await;
        file.check()?;
        self.deferred.assign_subqueue(&file.inode, file.subqueue);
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
        &self,
        inode: &Arc<Inode>,
        mut lock: WriteLock,
        change: Reshaping,
        author: Author,
    ) -> Result<(), Errno> {
        if self.context.is_stopping() {
            return Err(self.context.stopping_error());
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
            self.context.session.check(author.session)?;
            inode.state.lock().edit().reshape(change, author, self.context.now());
            return Ok(());
        }

        // Commit earlier writes first, unless the change empties the file. Emptying then works even
        // if those writes cannot be stored.
        let drops_writes = matches!(change, Reshaping::Truncate(0, _))
            && lock.is_none()
            && !inode.has_unfinished_commit();
        if !drops_writes {
            lock = self.write_back.store_early(inode, lock).await?;
        }

        self.context.session.check(author.session)?;
        inode.state.lock().edit().reshape_once(change, author, self.context.now());
        self.write_back.store_early(inode, lock).await.map(drop)
    }

    /// Refreshes a file's rights and free space, if necessary, before a write of `bytes` bytes.
    ///
    /// Fails if the cluster would refuse every write to the file. The caller must not hold the
    /// file's write lock.
    async fn check_write(&self, inode: &Arc<Inode>, bytes: u64) -> Result<(), Errno> {
        if inode.state.lock().plan().admits_write(bytes, &self.space.ledger, Instant::now()) {
            return Ok(());
        }

        tokio::try_join!(biased; self.check_writable(inode), self.space.update_file_space(inode))?;
        if inode.state.lock().plan().has_space(bytes, &self.space.ledger) {
            return Ok(());
        }

        // Commit earlier writes first, so that they get the rest of the quota. Errors go to the
        // handles of their files.
        let mut competing_files = self.losses.changed_files();
        competing_files
            .retain(|other| other.state.lock().plan().competes_for_space(other.id == inode.id));
        for other in &competing_files {
            drop(self.write_back.store_early(other, self.losses.lock_inode(other).await).await);
        }

        if competing_files.is_empty() { Ok(()) } else { self.space.update_space(inode).await }
    }

    /// Fails if the cluster reports that the file cannot be written.
    ///
    /// Sends a request only if the cached state is stale or forbids the write.
    async fn check_writable(&self, inode: &Inode) -> Result<(), Errno> {
        if !inode.state.lock().plan().needs_write_check(Instant::now()) {
            return Ok(());
        }

        match self
            .context
            .world
            .scope
            .timeout(SPACE_WAIT_MAX, Box::pin(self.names.refresh(inode)))
            .await
        {
            Ok(Ok(_)) => inode.state.lock().plan().write_refusal().map_or(Ok(()), Err),
            Ok(Err(Errno::ACCESS)) => Err(Errno::ACCESS),
            // Accept the write if the cluster is unavailable. Its write-back is retried later.
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    }
}

/// Fails with `EFBIG` if a file would become too large.
pub(super) fn check_size(size: u64) -> Result<(), Errno> {
    if size <= EDITED_FILE_BYTES_MAX { Ok(()) } else { Err(Errno::FBIG) }
}
