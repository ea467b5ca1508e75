//! Copies ranges of files without moving their bytes: the target refers to the blobs of the source.
//!
//! Each copy has its own commit, so it is durable when it returns. Conflicting pending changes are
//! stored first. Where sharing is not possible or not worth a commit, the result is `EOPNOTSUPP`,
//! and the bytes are read and written: by the kernel, or by the mount if the range has holes.

use super::Writing;
use super::write::check_size;
use crate::error::{errno, stale_errno};
use crate::inode::Inode;
use crate::kernel::OpenFile;
use crate::limit::{COPIED_BYTES_MAX, SHARED_BYTES_MIN};
use crate::state::{Author, CopiedRange};
use dfs_client::{ClientError, FileChange, FileTarget, Merging, Revision, SessionId, StagedUpload};
use dfs_core::limit::SMALL_FILE_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::Commit;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

/// The error that makes the kernel fall back to reading and writing the bytes.
const CANNOT_SHARE: Errno = Errno::OPNOTSUPP;

impl Writing {
    /// Copies a range of `source` to `offset` in `target`.
    ///
    /// Returns the number of bytes copied, which may be less than requested.
    pub async fn copy_range(
        self: &Arc<Self>,
        source: &OpenFile,
        span: FileSpan,
        target: &OpenFile,
        offset: u64,
        author @ Author { session, clears_set_id, .. }: Author,
    ) -> Result<u32, Errno> {
        let available_bytes = source.inode.size().saturating_sub(span.offset);
        let length = span.length.min(available_bytes).min(COPIED_BYTES_MAX.into());

        // A small copy is not worth its own commit. In a versioned bucket it cannot have one,
        // because a version must be published in a single commit.
        if length < SHARED_BYTES_MIN || target.inode.is_versioned() {
            return Err(CANNOT_SHARE);
        }

        let target_span = FileSpan { offset, length };
        check_size(target_span.end())?;

        // A copy needs no commit of its own if its bytes can join the target's queued commit.
        let is_queued = target.inode.state.lock().provisional_bytes().is_some();
        if is_queued && target_span.end() <= u64::from(SMALL_FILE_BYTES_MAX) {
            return Err(CANNOT_SHARE);
        }

        let revision = self.stored_revision(source, FileSpan { length, ..span }).await?;
        let inode = &target.inode;
        let range =
            CopiedRange { source: revision, offset: span.offset, to: target_span, clears_set_id };

        let mut lock = self.write_back.fold(inode, self.losses.lock_inode(inode).await).await?;
        self.context.wait_for_queued(inode.cluster_id()).await.map_err(errno)?;
        target.check()?;
        self.losses.admit_change(target.subqueue)?;
        self.deferred.assign_subqueue(inode, target.subqueue);
        inode.state.lock().edit().continue_file(target.writer);
        inode.state.lock().edit().writers().handle_change(author.uid);
        if self.context.is_stopping() {
            return Err(self.context.stopping_error());
        }

        // There is no plan if the target's pending changes must be written back first.
        if inode.state.lock().plan().copy(range, self.context.now()).is_none() {
            lock = self.write_back.store(inode, lock).await?;
        }

        // Commit in a separate task, so that the mount learns the result even if the caller is
        // interrupted.
        let writing = Arc::clone(self);
        let inode = Arc::clone(inode);
        let task = self.context.world.scope.spawn_request(async move {
            let _lock = lock;
            writing.commit_copy(&inode, range, session).await
        });
        task.await.map_err(errno)?.map(|()| length as u32)
    }

    /// Returns a stored revision with a range's current bytes. Writes back the file if necessary.
    async fn stored_revision(&self, file: &OpenFile, span: FileSpan) -> Result<Revision, Errno> {
        // Returns `Ok(None)` if the range has changes that are not stored yet.
        let find_revision = || {
            file.check_readable()
                .and(file.check_revision(self.context.client.history()))
                .map(|()| file.inode.state.lock().plan().revision_with(span))
        };
        if let Some(revision) = find_revision()? {
            return Ok(revision);
        }

        let _lock = self
            .write_back
            .store_early(&file.inode, self.losses.lock_inode(&file.inode).await)
            .await?;
        find_revision()?.ok_or(CANNOT_SHARE)
    }

    /// Commits a copy, and updates the target's state. The caller holds its write lock.
    async fn commit_copy(
        &self,
        inode: &Inode,
        range: CopiedRange,
        session: Option<SessionId>,
    ) -> Result<(), Errno> {
        // Prefer the session of the pending changes, because the commit includes them.
        let session = inode.pending_session().or(session);
        let mut change = RangeCopy { writing: self, inode, range };
        let subqueue = inode.subqueue();
        let program = inode.state.lock().edit().writers().begin_commit(false);
        let writer = self
            .context
            .client
            .writer()
            .in_session(session)
            .in_subqueue(subqueue)
            .for_program(program)
            .with_time_limit(self.context.settings.timeout);
        let outcome = Box::pin(writer.write(&mut change)).await;

        let mut state = inode.state.lock();
        let now = Instant::now();
        // Expire the cached state after an error, because the commit may still have taken effect.
        let committed = outcome.inspect_err(|_| state.expire(now))?;

        // Merge the extents only if the file did not grow. A growing file may be in the middle of a
        // series of copies, and a merge would rewrite the data that it shares with the source.
        if state.base().is_some_and(|base| committed.file.data_bytes <= base.info.data_bytes) {
            self.merges.plan_merge(&committed);
        }

        state.commits().handle_stored(committed, now);
        // Outdate the kernel's pages, because it does not drop them itself if the caller was
        // interrupted.
        state.kernel_mut().outdate_pages();
        Ok(())
    }
}

/// A commit that copies a range. The caller holds the target's write lock.
struct RangeCopy<'a> {
    writing: &'a Writing,
    inode: &'a Inode,
    range: CopiedRange,
}

impl FileChange for RangeCopy<'_> {
    type Error = Errno;

    fn error(error: ClientError) -> Errno {
        match error {
            // Fall back to a plain copy if the source revision is gone, is too large for one
            // commit, may be unreadable, or is under different grants.
            ClientError::NotFound { .. }
            | ClientError::Refused(
                Refusal::NotFound
                | Refusal::CrossesMark
                | Refusal::NotShareable
                | Refusal::TooLarge
                | Refusal::TooManyExtents { .. },
            ) => CANNOT_SHARE,
            error => stale_errno(error),
        }
    }

    async fn plan(&mut self) -> Result<Commit<()>, Errno> {
        self.inode
            .state
            .lock()
            .plan()
            .copy(self.range, self.writing.context.now())
            .ok_or(CANNOT_SHARE)
    }

    /// Returns an empty upload, because the copy shares the source's data.
    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, Errno> {
        Ok(StagedUpload::default())
    }

    /// Fails with `cause`, because a copy has no upload that could be repeated.
    fn discard_upload(&mut self, cause: ClientError) -> Result<(), Errno> {
        Err(errno(cause))
    }

    /// Fetches the target's current revision after a conflict with another client's change.
    async fn rebase(&mut self, _: ClientError) -> Result<(), Errno> {
        let target = FileTarget::Inode(self.inode.cluster_id());
        let file = self.writing.context.client.tree().stat(target).await.map_err(stale_errno)?;
        self.inode.state.lock().commits().handle_conflict(file);
        Ok(())
    }

    /// Merges the target's extents, so that the commit fits the extent limit or the quota.
    async fn make_space(&mut self, merging: Merging<'_>) -> Result<(), Errno> {
        Ok(self.writing.space.unless_full(self.inode, merging).await.map(drop)?)
    }
}
