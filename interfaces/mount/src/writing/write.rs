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
use crate::state::{
    AcceptedWrite, Admission, Author, Placement, ReshapeStep, Reshaping, WriteCall, WritePosition,
    WriteStep,
};
use dfs_client::advice;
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

        // Never refuse memory-mapped pages, because their program may have exited and would miss
        // the error. A symbolic link needs no check, because it is committed before its call
        // returns.
        let can_refuse = origin != WriteOrigin::Mapping && inode.state.lock().is_regular();
        if can_refuse {
            file.check()?;
            self.check_write(inode, length).await?;
        }

        let mut lock = self.lock_after_pause(inode).await;
        file.check()?;
        if can_refuse {
            self.losses.admit_change(file.subqueue)?;
        }
        self.deferred.assign_subqueue(inode, file.subqueue);
        inode.state.lock().edit().continue_file(file.writer);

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

        let mut call = WriteCall {
            offset,
            length,
            position: if is_append { WritePosition::End } else { WritePosition::Offset },
            admission: if can_refuse { Admission::IfSpace } else { Admission::Always },
            is_direct: file.is_direct && origin != WriteOrigin::Mapping,
            has_waited: false,
        };
        let placement = loop {
            if self.context.is_stopping() {
                return Err(self.context.stopping_error());
            }

            let buffer = self.write_back.buffer_status(&lock);
            let step = inode.state.lock().plan().next_write_step(call, buffer, &self.space.ledger);
            match step {
                WriteStep::PrepareOwnCommit => {
                    call.admission = Admission::OwnCommit;
                    lock = self.write_back.store_early(inode, lock).await?;
                }
                WriteStep::StoreEarlierChanges => lock = self.store_earlier(inode, lock).await?,
                WriteStep::WaitForQueue => {
                    self.deferred.wait_for_upload_target(inode).await.map_err(errno)?;
                    call.has_waited = true;
                }
                WriteStep::Accept(placement) => break placement,
            }
        };
        self.accept(file, lock, call, placement, bytes, author).await
    }

    /// Adds a write to the file's pending changes, and commits them if `placement` says so.
    async fn accept(
        &self,
        file: &OpenFile,
        mut lock: WriteLock,
        call: WriteCall,
        Placement { range, base, starts_stream, own_commit }: Placement,
        bytes: WrittenBytes,
        author: Author,
    ) -> Result<(), Errno> {
        let inode = &file.inode;
        self.context.session.check(author.session)?;
        check_size(range.end)?;
        if starts_stream {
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
            kernel_offset: call.offset,
            base,
            is_append: call.position == WritePosition::End,
            is_direct: call.is_direct,
            author,
        };
        {
            let mut state = inode.state.lock();
            state.edit().add_write(write, self.context.now(), Instant::now());
            state.edit().reserve_space(&self.space.ledger);
            let Some(on_failure) = own_commit else { return Ok(()) };
            state.commits().set_failure_policy(on_failure);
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
            let advice = advice!(
                "if the program truncated the file first, {} restores its old content",
                "undelete --overwrite"
            );
            tracing::warn!(file = inode.describe(), "a write failed; {advice}");
        }
    }

    /// Writes back the pending changes, because the next change cannot be added to them.
    async fn store_earlier(&self, inode: &Arc<Inode>, lock: WriteLock) -> Result<WriteLock, Errno> {
        let lock = self.write_back.store_early(inode, lock).await?;
        self.write_back.count_dirty_ranges();
        Ok(lock)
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

        self.reshape(inode, lock, Reshaping::Truncate(size, attributes), author).await
    }

    /// Makes a file at least `size` bytes long.
    pub async fn extend(&self, file: &OpenFile, size: u64, author: Author) -> Result<(), Errno> {
        let lock = self.losses.lock_inode(&file.inode).await;
        file.check().and(check_size(size))?;
        self.deferred.assign_subqueue(&file.inode, file.subqueue);
        file.inode.state.lock().edit().continue_file(file.writer);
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
        file.inode.state.lock().edit().continue_file(file.writer);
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

        lock = self.write_back.fold(inode, lock).await?;
        self.space.allocations.lock().handle_reshaping(inode.id, &change);
        loop {
            let buffer = self.write_back.buffer_status(&lock);
            let step = inode.state.lock().plan().next_reshape_step(&change, buffer);
            match step {
                ReshapeStep::StoreEarlierChanges => lock = self.store_earlier(inode, lock).await?,
                ReshapeStep::Buffer => {
                    self.context.session.check(author.session)?;
                    inode.state.lock().edit().reshape(change, author, self.context.now());
                    return Ok(());
                }
                ReshapeStep::Commit => {
                    self.context.session.check(author.session)?;
                    inode.state.lock().edit().reshape_once(change, author, self.context.now());
                    return self.write_back.store_early(inode, lock).await.map(drop);
                }
            }
        }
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
pub fn check_size(size: u64) -> Result<(), Errno> {
    (size <= EDITED_FILE_BYTES_MAX).ok_or(Errno::FBIG)
}
