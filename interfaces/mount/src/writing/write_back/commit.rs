//! Commits a file's pending changes through the client's [`FileWriter`](dfs_client::FileWriter).

use super::WriteBack;
use crate::error::WriteBackError;
use crate::inode::Inode;
use crate::state::WriteBackProgress;
use dfs_client::{
    ClientError, FileChange, FileInfo, FileRevision, FileTarget, Merging, StagedUpload,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect, ListEntry};
use rustix::io::Errno;
use tokio::time::Instant;

/// A commit of a file's pending changes. The caller holds the inode's write lock.
struct PendingCommit<'a> {
    write_back: &'a WriteBack,
    inode: &'a Inode,
    /// The finished upload of the written bytes, which retries of the commit reuse.
    written: &'a mut Option<StagedUpload>,
}

enum CommitError {
    /// The id of the new file was reserved before a recovery, or too long ago.
    NotReserved,
    Failed(WriteBackError),
}

impl From<WriteBackError> for CommitError {
    fn from(error: WriteBackError) -> CommitError {
        CommitError::Failed(error)
    }
}

impl WriteBack {
    /// Refuses a commit while its subqueue is stopped, because it would pass the lost changes.
    ///
    /// The changes of an open file wait. Those of a closed file are lost with the queued ones.
    pub(super) fn check_commit_order(&self, inode: &Inode) -> Result<(), WriteBackError> {
        let subqueue = inode.subqueue();
        let Err(error) = self.losses.check_subqueue(subqueue) else { return Ok(()) };
        if !self.context.writes_back() {
            return Err(WriteBackError::Temporary(error));
        }

        if !inode.has_writers() {
            return Err(WriteBackError::Final(error));
        }

        // At the mount's end, waiting would lose the bytes of unrelated files, such as logs. A new
        // name must still not appear without the earlier ones.
        if self.context.is_stopping() && !inode.is_local() {
            return Ok(());
        }
        Err(WriteBackError::Temporary(error))
    }

    /// Uploads and commits a file's pending changes, and updates the cached inode and name.
    pub(super) async fn commit(
        &self,
        inode: &Inode,
        progress: &mut WriteBackProgress,
    ) -> Result<(), WriteBackError> {
        let path = inode.state.lock().plan().committed_path().cloned();
        let subqueue = inode.subqueue();
        let session = inode.pending_session();
        let is_retry = progress.tries.is_undecided();
        let program = inode.state.lock().edit().writers().begin_commit(is_retry);
        let writer = self
            .context
            .client
            .writer()
            .in_session(session)
            .in_subqueue(subqueue)
            .for_program(program)
            .with_time_limit(self.context.settings.timeout);

        let recent_change_time = inode.state.lock().recent_change_time(self.context.now());
        let writer = recent_change_time.map_or(writer, |time| writer.changed_at(time));

        // An earlier try is undecided if it may have taken effect. It must then be repeated
        // unchanged, so its mtime is not advanced. Neither is one that a record has made durable.
        let WriteBackProgress { tries, written } = progress;
        let was_undecided = tries.is_undecided();
        let journal = inode.state.lock().journal().open().filter(|_| !was_undecided);
        let start = Instant::now();
        let has_records = inode.state.lock().journal().unfolded().is_some();
        if recent_change_time.is_none() && !was_undecided && !has_records {
            inode.state.lock().edit().keep_later_mtime(self.context.now());
        }

        let mut change = PendingCommit { write_back: self, inode, written };
        let mut outcome = Box::pin(writer.resume(&mut change, tries)).await;
        if matches!(outcome, Err(CommitError::NotReserved)) {
            // Retry once, and let the cluster choose the new file's id.
            self.context.reserved_ids.discard();
            inode.state.lock().commits().handle_not_reserved();
            outcome = Box::pin(writer.resume(&mut change, tries)).await;
        }
        let committed = outcome.map_err(|error| match error {
            CommitError::NotReserved => WriteBackError::Final(Errno::IO),
            // Another machine has given the new file's name to a directory.
            CommitError::Failed(WriteBackError::Final(Errno::NOTDIR)) => {
                let conflict = inode.state.lock().commits().handle_unexpected_file();
                WriteBackError::Final(conflict.err().unwrap_or(Errno::ISDIR))
            }
            CommitError::Failed(error) => error,
        })?;

        // Defragment the file in the background if necessary, except in a versioned bucket.
        if !inode.is_write_once() {
            self.merges.plan_merge(&committed);
        }

        // Update the cached inode, and the cached name if the commit created one.
        let creation_time = committed.previous.is_none().then_some(committed.file.changed);
        let now = Instant::now();
        let revision = committed.file.revision();
        let is_new_revision = committed.previous != Some(revision);
        inode.state.lock().commits().finish_write_back(committed, start, was_undecided, now);
        if is_new_revision {
            inode.state.lock().journal().handle_new_revision(journal, revision.commit);
        }
        if let Some(path) = path {
            self.names.live.record_name((&path).into(), Some(inode), creation_time);
        }
        Ok(())
    }
}

impl PendingCommit<'_> {
    /// Fetches the file's current state, and rebases the pending changes onto it.
    async fn catch_up(&self) -> Result<(), WriteBackError> {
        let path = self.inode.state.lock().plan().committed_path().cloned();
        let is_new = path.is_some();
        let target = path.map_or(FileTarget::Inode(self.inode.cluster_id()), FileTarget::Path);

        let outcome = match self.write_back.context.client.tree().find(target).await? {
            Some(ListEntry::File(file)) => {
                if is_new {
                    self.write_back
                        .names
                        .admit_substitute(self.inode, &file)
                        .map_err(WriteBackError::Final)?;
                }
                self.check_late_changes(&file).await?;
                self.inode.state.lock().commits().handle_conflict(file);
                self.inode.state.lock().kernel_mut().handle_remote_change(Instant::now());
                Ok(())
            }
            Some(ListEntry::Directory(_)) => Err(Errno::ISDIR),
            // The conflicting file was removed again, so the creation can be retried as it is.
            None if is_new => Ok(()),
            None => Err(Errno::STALE),
        };

        self.inode.state.lock().edit().advance_pending_mtime(self.write_back.context.now());
        outcome.map_err(WriteBackError::Final)
    }

    /// Fails if the pending changes are late, and would undo a write or a truncation in `current`.
    async fn check_late_changes(&self, current: &FileInfo) -> Result<(), WriteBackError> {
        let context = &self.write_back.context;
        let (base, ranges) = {
            let state = self.inode.state.lock();
            if !state.plan().is_late(context.now()) {
                return Ok(());
            }
            (state.base().cloned(), state.plan().edited_ranges())
        };

        let spans: Vec<_> = ranges.iter().map(|range| range.span).collect();
        let is_truncated = base.as_ref().is_some_and(|base| current.size < base.info.size);
        let current = FileRevision::new(current.clone());
        let comparison = Box::pin(context.client.is_untouched(&current, base.as_deref(), &spans));
        (!is_truncated && comparison.await?).ok_or(WriteBackError::Superseded)
    }

    /// Makes a file's new version inherit the mode and the owner of the version that it replaces.
    ///
    /// Fetches that version again, because another machine may have changed or replaced it. The
    /// commit then replaces only the version that was checked here.
    async fn inherit(&self, commit: &mut Commit<()>) -> Result<(), WriteBackError> {
        let path = match &commit.target {
            CommitTarget::Path(path, _) if commit.expect == Expect::Any => path.clone(),
            _ => return Ok(()),
        };
        let is_late = self.inode.state.lock().plan().is_late_publication();
        let known_version = self.inode.state.lock().shown().checked_version();

        let old_version =
            match self.write_back.context.client.tree().find(FileTarget::Path(path)).await? {
                // An earlier try may have stored that version. The cluster then repeats its reply,
                // and refuses the commit otherwise.
                Some(ListEntry::File(file)) if is_late && Some(file.inode) != known_version => {
                    commit.expect = Expect::Absent;
                    return Ok(());
                }
                Some(ListEntry::File(file)) => file,
                None if is_late && known_version.is_some() => {
                    return Err(WriteBackError::Superseded);
                }
                Some(ListEntry::Directory(_)) => return Err(WriteBackError::Final(Errno::ISDIR)),
                None => {
                    commit.expect = Expect::Absent;
                    return Ok(());
                }
            };

        self.write_back
            .names
            .admit_substitute(self.inode, &old_version)
            .map_err(WriteBackError::Final)?;
        commit.expect = Expect::Revision(old_version.revision());

        let state = self.inode.state.lock();
        if state.lifecycle().replaced_path().is_some() {
            state.plan().inherit(commit, &old_version);
        }
        Ok(())
    }
}

impl FileChange for PendingCommit<'_> {
    type Error = CommitError;

    fn error(error: ClientError) -> CommitError {
        match error {
            ClientError::Refused(Refusal::InodeNotReserved) => CommitError::NotReserved,
            error => CommitError::Failed(error.into()),
        }
    }

    async fn plan(&mut self) -> Result<Commit<()>, CommitError> {
        Ok(self.inode.state.lock().plan().commit())
    }

    /// Uploads the written bytes, unless an earlier try already did.
    async fn stage(&mut self, commit: &mut Commit<()>) -> Result<StagedUpload, CommitError> {
        let upload = match self.written.take() {
            Some(upload) => upload,
            None => self.write_back.upload(self.inode).await?,
        };
        *self.written = Some(upload.clone());

        self.inode.state.lock().commits().end_touches();
        self.inherit(commit).await?;
        self.write_back.check_commit_order(self.inode)?;
        Ok(upload)
    }

    /// Forgets an upload that the cluster can no longer commit, so that the next try uploads again.
    fn discard_upload(&mut self, _: ClientError) -> Result<(), CommitError> {
        *self.written = None;
        Ok(())
    }

    /// Prepares a retry after the commit conflicted with another client's change.
    async fn rebase(&mut self, _: ClientError) -> Result<(), CommitError> {
        // Only a replay can have changed a file that has unfolded records.
        let has_records = self.inode.state.lock().journal().unfolded().is_some();
        if has_records || self.inode.state.lock().plan().is_late_publication() {
            return Err(WriteBackError::Superseded.into());
        }

        let must_catch_up = self
            .inode
            .state
            .lock()
            .commits()
            .handle_unexpected_file()
            .map_err(WriteBackError::Final)?;
        if must_catch_up {
            self.catch_up().await?;
        }
        Ok(())
    }

    /// Merges the file's extents, so that the commit fits the extent limit or the quota.
    async fn make_space(&mut self, merging: Merging<'_>) -> Result<(), CommitError> {
        if let Some(merged_file) = self.write_back.space.unless_full(self.inode, merging).await? {
            self.inode.state.lock().handle_merged(merged_file);
        }
        Ok(())
    }
}
