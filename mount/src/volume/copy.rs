//! Copies ranges of files without moving their bytes: the target refers to the blobs of the source.
//!
//! A copy is a commit of its own, so it is durable when it returns. Pending changes that are in its way are stored before it.
//! Where sharing is not possible or not worth a commit, the result is `EOPNOTSUPP`, and the kernel reads and writes the bytes.

use super::write::check_size;
use super::{OpenFile, Volume};
use crate::error::{errno, stale_errno};
use crate::inode::Inode;
use crate::limit::{COPIED_BYTES_MAX, SHARED_BYTES_MIN};
use crate::state::CopiedRange;
use dfs_client::{ClientError, FileChange, FileTarget, Merging, Revision, SessionId, StagedUpload};
use dfs_core::range::FileSpan;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::Commit;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

/// Makes the kernel copy the bytes.
const CANNOT_SHARE: Errno = Errno::OPNOTSUPP;

impl Volume {
    /// Copies a range of `source` to `offset` in `target`. Returns the number of copied bytes, which can be lower.
    pub async fn copy_range(
        self: &Arc<Self>,
        source: &OpenFile,
        span: FileSpan,
        target: &OpenFile,
        offset: u64,
        session: Option<SessionId>,
    ) -> Result<u32, Errno> {
        let available = source.inode.size().saturating_sub(span.offset);
        let length = span.length.min(available).min(COPIED_BYTES_MAX.into());
        // A copy is an edit of its target, and a draft must become one version.
        if length < SHARED_BYTES_MIN || target.inode.is_versioned() {
            return Err(CANNOT_SHARE);
        }
        let to = FileSpan { offset, length };
        check_size(to.end())?;
        let revision = self.stored_revision(source, FileSpan { length, ..span }).await?;
        let inode = &target.inode;
        let range = CopiedRange { source: revision, offset: span.offset, to };
        let mut lock = self.lock_inode(inode).await;
        target.check()?;
        if self.is_stopping() {
            return Err(self.stopping_error());
        }
        if inode.state.lock().plan_copy(range, self.now()).is_none() {
            lock = self.store(inode, lock).await?;
        }
        // The task goes on if the caller is interrupted, so that the mount learns the result.
        let volume = Arc::clone(self);
        let inode = Arc::clone(inode);
        let task = self.world.scope.spawn_request(async move {
            let _lock = lock;
            volume.commit_copy(&inode, range, session).await
        });
        task.await.map_err(errno)?.map(|()| length as u32)
    }

    /// Returns a revision that has the present bytes of a range. Stores them if necessary.
    async fn stored_revision(self: &Arc<Self>, file: &OpenFile, span: FileSpan) -> Result<Revision, Errno> {
        let known = || file.check_readable().map(|()| file.inode.state.lock().revision_with(span));
        if let Some(revision) = known()? {
            return Ok(revision);
        }
        let _lock = self.store_early(&file.inode, self.lock_inode(&file.inode).await).await?;
        known()?.ok_or(CANNOT_SHARE)
    }

    async fn commit_copy(&self, inode: &Inode, range: CopiedRange, session: Option<SessionId>) -> Result<(), Errno> {
        // The commit includes the pending changes.
        let session = inode.pending_session().or(session);
        let mut change = RangeCopy { volume: self, inode, range };
        let writer = self.client.writer().in_session(session).with_time_limit(self.settings.timeout);
        let outcome = Box::pin(writer.write(&mut change)).await;
        let mut state = inode.state.lock();
        let now = Instant::now();
        // The commit may have taken effect although it is reported as failed.
        let committed = outcome.inspect_err(|_| state.expire(now))?;
        // A copy in steps uses little of its blobs at first. A merge would move the bytes that the next steps share.
        if state.base().is_some_and(|base| committed.file.data_bytes <= base.info.data_bytes) {
            self.plan_merge(&committed);
        }
        state.handle_stored(committed, now);
        // The kernel keeps its pages of the range if the caller was interrupted.
        state.outdate_pages();
        Ok(())
    }
}

/// A copy while it is committed. The caller holds the lock of the target.
struct RangeCopy<'a> {
    volume: &'a Volume,
    inode: &'a Inode,
    range: CopiedRange,
}

impl FileChange for RangeCopy<'_> {
    type Error = Errno;

    fn error(error: ClientError) -> Errno {
        match error {
            // The source was displaced long ago, or has too many extents or chunks for one commit, or has other grants.
            ClientError::NotFound { .. }
            | ClientError::Refused(
                Refusal::NotFound | Refusal::CrossesMark | Refusal::TooLarge | Refusal::TooManyExtents { .. },
            ) => CANNOT_SHARE,
            error => stale_errno(error),
        }
    }

    async fn plan(&mut self) -> Result<Commit<()>, Errno> {
        self.inode.state.lock().plan_copy(self.range, self.volume.now()).ok_or(CANNOT_SHARE)
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, Errno> {
        Ok(StagedUpload::default())
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), Errno> {
        Err(errno(cause))
    }

    async fn rebase(&mut self, _: ClientError) -> Result<(), Errno> {
        let target = FileTarget::Inode(self.inode.cluster_id());
        let found = self.volume.client.tree().stat(target).await.map_err(stale_errno)?;
        self.inode.state.lock().handle_conflict(found, self.volume.owner())
    }

    async fn make_space(&mut self, merging: Merging<'_>) -> Result<(), Errno> {
        Ok(self.volume.unless_full(self.inode, merging).await.map(drop)?)
    }
}
