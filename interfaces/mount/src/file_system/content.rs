//! Handles the kernel's requests on open files.

use super::FileSystem;
use crate::interface::{CloseKind, HandleNumber, InodeNumber, WriteOrigin};
use crate::limit::{COPIED_BYTES_MAX, SPARSE_COPY_BYTES_MAX, SPARSE_READ_BYTES};
use crate::state::Author;
use crate::writing::{StoreCause, WrittenBytes, check_size};
use bytes::Bytes;
use dfs_client::SpanKind;
use dfs_core::types::range::FileSpan;
use dfs_core::types::task::TaskName;
use rustix::io::Errno;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::Poll;

impl FileSystem {
    /// Reads a range. The result is shorter only at the end of the file.
    ///
    /// `flags` are the handle's current flags, which fcntl(2) may have changed since `open`.
    pub async fn read(
        &self,
        handle: HandleNumber,
        span: FileSpan,
        flags: i32,
    ) -> Result<Bytes, Errno> {
        let file = self.volume.kernel.file(handle)?;
        self.volume.reading.handle_flags(&file.inode, flags).await;
        self.volume.reading.check_protection(&file.inode).await?;

        // The kernel does not ask for the attributes before it reads through a direct handle.
        if file.is_direct {
            Box::pin(self.volume.reading.update_attributes(&file.inode)).await?;
            self.volume.locks.check_reader(&file, handle).await?;
        }
        self.volume.locks.read(&file, handle, span).await
    }

    /// Copies a write's bytes to memory, or to a temporary file if memory is short.
    ///
    /// This never waits for other requests, and may be called on any thread.
    pub fn receive(&self, bytes: &[u8]) -> WrittenBytes {
        self.volume.writing.receive(bytes)
    }

    /// Writes all bytes. For an append, `offset` is the size that the kernel knows.
    pub async fn write(
        &self,
        handle: HandleNumber,
        offset: u64,
        bytes: WrittenBytes,
        origin: WriteOrigin,
    ) -> Result<(), Errno> {
        if bytes.len() == 0 {
            return Ok(());
        }

        let file = self.volume.kernel.file(handle)?;
        // If the caller holds locks, tie the write to their session, so that it fails once they are
        // lost.
        let author = self.volume.writing.begin_change(
            self.caller,
            self.volume.locks.session_through(self.caller.process, handle, &file)?,
        );
        // The kernel writes the pages of a mapping in its own name.
        let author =
            Author { uid: author.uid.filter(|_| origin != WriteOrigin::Mapping), ..author };
        if origin == WriteOrigin::Mapping {
            file.is_mapped.store(true, Ordering::Relaxed);
        } else {
            file.handle_write(self.caller.process);
        }

        let record_failure = |error: &Errno| {
            file.inode.state.lock().edit().interrupt_file(file.writer);
            self.volume.writing.losses.handle_failure(file.subqueue, *error);
            self.volume.locks.handle_failure(self.caller.process, handle, &file, *error)
        };
        self.volume
            .writing
            .write(&file, offset, bytes, origin, author)
            .await
            .inspect_err(record_failure)?;

        // The kernel sends no fsync after a queued direct write, and leaves the pages of a direct
        // handle alone. For cached writes, it takes care of both.
        if file.direct_flags(origin).is_some_and(|flags| flags & libc::O_DSYNC != 0) {
            let storing = self.volume.writing.store_durably(&file, StoreCause::Write);
            storing.await.inspect_err(record_failure)?;
        } else if file.is_direct && origin != WriteOrigin::Mapping {
            self.volume.kernel.update_cache_after_write(&file).await;
        }

        Ok(())
    }

    /// Makes a file at least `size` bytes long. This reserves no space.
    pub async fn extend(&self, handle: HandleNumber, size: u64) -> Result<(), Errno> {
        let file = self.volume.kernel.file(handle)?;
        let author = self.volume.writing.begin_change(
            self.caller,
            self.volume.locks.session_through(self.caller.process, handle, &file)?,
        );
        self.volume.writing.losses.admit_change(file.subqueue)?;
        self.volume.writing.extend(&file, size, author).await?;
        file.inode.state.lock().handle_kernel_size(size);
        Ok(())
    }

    /// Fails if a range of a file does not fit beside those that were allocated before.
    pub async fn allocate(&self, handle: HandleNumber, range: Range<u64>) -> Result<(), Errno> {
        let file = self.volume.kernel.file(handle)?;
        self.volume.locks.session_through(self.caller.process, handle, &file)?;
        file.check().and(check_size(range.end))?;
        self.volume.writing.space.allocate(&file.inode, range).await
    }

    /// Sets a range to zero and frees its space. The size stays the same.
    pub async fn punch_hole(&self, handle: HandleNumber, range: Range<u64>) -> Result<(), Errno> {
        let file = self.volume.kernel.file(handle)?;
        let author = self.volume.writing.begin_change(
            self.caller,
            self.volume.locks.session_through(self.caller.process, handle, &file)?,
        );
        self.volume.writing.losses.admit_change(file.subqueue)?;
        self.volume.writing.punch_hole(&file, range, author).await
    }

    /// Copies a range of `source` to `offset` in `target` by reference: copy_file_range(2).
    ///
    /// Returns the number of bytes copied, which may be less than requested. After `EOPNOTSUPP`,
    /// the caller must read and write the bytes itself.
    pub async fn copy_range(
        &self,
        source: HandleNumber,
        span: FileSpan,
        target: HandleNumber,
        offset: u64,
    ) -> Result<u32, Errno> {
        let source_file = self.volume.kernel.file(source)?;
        // Fail if the source's handle has lost a lock.
        self.volume.locks.session_of_handle(&source_file, source)?;

        let file = self.volume.kernel.file(target)?;
        let session = self.volume.locks.session_through(self.caller.process, target, &file)?;
        let author = Author {
            session,
            process: self.caller.process,
            uid: self.volume.context.uid_of(self.caller),
            clears_set_id: self.caller.clears_set_id,
        };

        file.handle_write(self.caller.process);
        let outcome =
            self.volume.writing.copy_range(&source_file, span, &file, offset, author).await;
        match outcome {
            // Like any write, a copy ends the process's group of removals for `undelete`.
            Ok(_) => self.volume.writing.end_operation(self.caller),
            Err(error) => {
                if error != Errno::OPNOTSUPP {
                    file.inode.state.lock().edit().interrupt_file(file.writer);
                }
                self.volume.locks.handle_failure(self.caller.process, target, &file, error)
            }
        }

        // The kernel's own fallback would write the zeros of holes.
        if outcome == Err(Errno::OPNOTSUPP) {
            let available_bytes = source_file.inode.size().saturating_sub(span.offset);
            let length = span.length.min(available_bytes).min(COPIED_BYTES_MAX.into());
            let span = FileSpan { length, ..span };
            if length > 0 && find_within(self, source, span, SpanKind::Hole).await? < span.end() {
                return Box::pin(copy_sparse(self, source, span, target, offset)).await;
            }
        }
        outcome
    }

    /// Returns the offset of the next hole or the next data from `offset` on: lseek(2).
    pub async fn find_next(
        &self,
        handle: HandleNumber,
        offset: u64,
        kind: SpanKind,
    ) -> Result<u64, Errno> {
        self.volume.reading.find_next(&*self.volume.kernel.file(handle)?, offset, kind).await
    }

    /// Makes all changes of a file durable and visible, for fsync(2).
    pub async fn synchronise(&self, handle: HandleNumber) -> Result<(), Errno> {
        let file = self.volume.kernel.file(handle)?;
        let outcome = self.volume.writing.synchronise(&file).await;

        // The caller may be another user than the one who opened the file.
        self.volume
            .writing
            .deferred
            .synchronise_subqueue(self.subqueue(), file.inode.id, outcome)
            .await
            .inspect_err(|error| {
                self.volume.locks.handle_failure(self.caller.process, handle, &file, *error)
            })
    }

    /// Handles close(2): releases the process's record locks, and writes back a writer's changes.
    ///
    /// `owner` identifies the process, as in [`LockRequest::owner`](crate::LockRequest::owner).
    pub async fn flush(&self, handle: HandleNumber, owner: u64) -> Result<(), Errno> {
        let file = self.volume.kernel.file(handle)?;
        if !file.is_writer {
            return self.volume.locks.unlock_process(&file, owner).await;
        }

        // Only a fatal signal cancels this request, and one stays pending while its process exits.
        let set_killed = |is_killed| file.is_closer_killed.store(is_killed, Ordering::Relaxed);
        set_killed(true);
        self.volume.locks.unlock_process(&file, owner).await.inspect_err(|_| set_killed(false))?;
        let kind = self.volume.kernel.classify_close(&file, self.caller.thread).await;
        set_killed(kind == CloseKind::Killed);

        let outcome = self.volume.writing.flush(&file, kind, self.caller.thread).await;
        set_killed(false);
        outcome.inspect_err(|error| {
            self.volume.locks.handle_failure(self.caller.process, handle, &file, *error)
        })
    }

    /// Drops the handle of a file, some time after its last `close`. Must not be interrupted.
    pub async fn release(&self, handle: HandleNumber) -> Result<(), Errno> {
        // Supervise this request like a background task, because no program would see it fail. Poll
        // it in place, because spawning would slow down each `close`.
        let scope = &self.volume.context.world.scope;
        let mut release = pin!(self.volume.locks.release_handle(handle));

        poll_fn(|context| {
            // If the poll panics, `run_linked` reports the failure to the scope, and yields no
            // result.
            let step = scope.run_linked(TaskName::FileRelease, || release.as_mut().poll(context));
            step.unwrap_or(Poll::Ready(Err(Errno::IO)))
        })
        .await
    }
}

/// Returns true if a new version below a directory is neither stored nor abandoned.
///
/// An fsync of the directory skips these, because S3 would serve them half-written.
pub async fn has_drafts_below(files: &FileSystem, directory: InodeNumber) -> Result<bool, Errno> {
    Ok(files.volume.writing.has_drafts_below(files.inode(directory).await?.id))
}

/// Copies a range that has holes by reading and writing only its data.
///
/// Returns the number of bytes copied, including holes. It may be less than requested.
async fn copy_sparse(
    files: &FileSystem,
    source: HandleNumber,
    span: FileSpan,
    target: HandleNumber,
    offset: u64,
) -> Result<u32, Errno> {
    let in_target = |position: u64| offset + (position - span.offset);
    let old_size = files.volume.kernel.file(target)?.inode.size();
    let mut position = span.offset;
    let mut data_bytes = 0;
    let mut buffer = Bytes::new();
    let mut buffer_span = FileSpan::from(0..0);

    while position < span.end() && data_bytes < SPARSE_COPY_BYTES_MAX {
        // Skip the next hole. Punch it only if the target has data there: that takes a commit.
        let start =
            find_within(files, source, (position..span.end()).into(), SpanKind::Data).await?;
        let hole = FileSpan::from(in_target(position)..in_target(start));
        if let Some(hole) = hole.overlap((0..old_size).into())
            && find_within(files, target, hole, SpanKind::Data).await? < hole.end()
        {
            files.punch_hole(target, hole.range()).await?;
        }
        if start == span.end() {
            files.extend(target, in_target(start)).await?;
            return Ok(span.length as u32);
        }

        // Read ahead, so that neighbouring ranges of data share one request.
        if start >= buffer_span.end() {
            buffer = files
                .read(
                    source,
                    (start..span.end().min(start + SPARSE_READ_BYTES)).into(),
                    libc::O_RDONLY,
                )
                .await?;
            buffer_span = FileSpan { offset: start, length: buffer.len() as u64 };
        }
        if buffer.is_empty() {
            break;
        }

        // Write at least one byte, in case the data has become a hole meanwhile.
        let rest = FileSpan::from(start..buffer_span.end());
        let end = find_within(files, source, rest, SpanKind::Hole).await?.max(start + 1);
        let bytes = &buffer[(start - buffer_span.offset) as usize..][..(end - start) as usize];
        let origin = WriteOrigin::Call(libc::O_WRONLY);
        files.write(target, in_target(start), files.receive(bytes), origin).await?;
        // These bytes did not pass through the kernel's cache.
        files.volume.kernel.file(target)?.inode.state.lock().kernel_mut().outdate_pages();
        position = end;
        data_bytes += end - start;
    }

    Ok((position - span.offset) as u32)
}

/// Returns the offset of the first hole or the first data in `span`, or else the span's end.
async fn find_within(
    files: &FileSystem,
    handle: HandleNumber,
    span: FileSpan,
    kind: SpanKind,
) -> Result<u64, Errno> {
    let file = files.volume.kernel.file(handle)?;
    Ok(files.volume.reading.find_received(&file, span, kind).await?.unwrap_or(span.end()))
}
