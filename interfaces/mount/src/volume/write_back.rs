//! Writes back changes in the background, retries failed write-backs, and reports lost changes.

use super::{OpenFile, Volume};
use crate::error::WriteBackError;
use crate::inode::{Inode, WriteLock};
use crate::job::run_jobs_during;
use crate::state::WriteBackProgress;
use futures_util::stream::FuturesUnordered;
use rustix::io::Errno;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Returns the files with changes that are not stored yet.
    pub(super) fn changed_files(&self) -> Vec<Arc<Inode>> {
        // Only open files, and closed files that were kept for a write-back retry, can have
        // changes.
        let kept_files = self.failed.lock().kept_files();
        let open_files = self.files.all();
        let files = kept_files.iter().chain(open_files.iter().map(|file| &file.inode));

        let mut changed_files: Vec<Arc<Inode>> =
            files.filter(|inode| inode.has_changes()).cloned().collect();
        changed_files.sort_by_key(|inode| inode.id);
        changed_files.dedup_by_key(|inode| inode.id);
        changed_files
    }

    /// Starts the write-backs that are due, for as long as the mount exists.
    pub(super) async fn write_back(self: Arc<Self>) -> Infallible {
        let mut jobs = FuturesUnordered::new();

        loop {
            run_jobs_during(&mut jobs, self.next_round()).await;

            self.failed.lock().prune();
            for inode in self.changed_files() {
                // A flag is returned only if a write-back is due. It stays set while the job runs,
                // which prevents a second one.
                if let Some(flag) = inode.state.lock().poll_write_back_job(Instant::now()) {
                    jobs.push(flag.set_during(self.store_if_due(Arc::clone(&inode))));
                }
            }
        }
    }

    /// Takes a file's write lock, and writes back its changes if they are still due.
    async fn store_if_due(self: &Arc<Self>, inode: Arc<Inode>) {
        let lock = self.lock_inode(&inode).await;
        if !inode.state.lock().poll_due(Instant::now()) {
            return;
        }

        // For a version that is still being written, only retry the failed commit. `store` would
        // also publish the version.
        let is_open_draft = inode.state.lock().is_open_draft();
        if is_open_draft {
            drop(self.store_early(&inode, lock).await);
        } else {
            drop(self.store(&inode, lock).await);
        }
    }

    /// Returns true if a background commit may still take effect.
    pub fn is_storing(&self) -> bool {
        !self.queue.is_empty()
            || self.changed_files().iter().any(|inode| inode.state.lock().is_storing())
    }

    /// Returns how often any file has lost changes.
    pub fn losses(&self) -> u64 {
        self.failed.lock().loss_count()
    }

    /// Handles a failed write-back: undoes the changes, schedules a retry, or reports them as lost.
    ///
    /// They are undone only if they all belong to one waiting call, which gets the error.
    pub(super) fn handle_failed_write_back(
        &self,
        inode: &Inode,
        lock: &mut WriteLock,
        cause: WriteBackError,
        progress: WriteBackProgress,
    ) {
        if inode.state.lock().can_undo(cause.into()) {
            self.record_failure(inode.pending_session());
            inode.state.lock().reset_to_stored(Instant::now());
            return;
        }

        let can_retry_closed = self.failed.lock().can_retry(inode);
        let has_failed_before = inode.store_error().is_some();
        let jitter = self.world.entropy.number();
        let will_retry = {
            let mut state = inode.state.lock();
            state.is_worth_retrying(can_retry_closed)
                && state.handle_failed(cause, progress, Instant::now(), jitter)
        };

        if !will_retry {
            self.drop_changes_as_lost(inode, lock, cause);
        } else if !has_failed_before {
            let cause = std::io::Error::from(Errno::from(cause));
            tracing::warn!(
                file = inode.describe(),
                %cause,
                "could not store the changes to a file; retrying"
            );
        }
    }

    /// Drops a file's pending changes, and records the loss.
    ///
    /// The file's handles fail until they are closed, and so does its next `fsync`.
    pub(super) fn drop_changes_as_lost(
        &self,
        inode: &Inode,
        lock: &mut WriteLock,
        cause: WriteBackError,
    ) {
        let error = Errno::from(cause);

        // Do not log a loss for an empty file that another machine created first, such as a lock
        // file, or that a quota refused.
        let is_harmless = matches!(error, Errno::EXIST | Errno::DQUOT) && inode.size() == 0;
        if !is_harmless {
            tracing::error!(
                file = inode.describe(),
                cause = %std::io::Error::from(error),
                "changes to a file were lost"
            );
        }

        // Cancel the streaming upload, if any, which the lock guards.
        lock.take();
        self.record_failure(inode.pending_session());
        inode.state.lock().handle_lost(cause, Instant::now());

        if inode.is_unreachable() {
            self.live.remove_names(inode.id);
        }
        self.failed.lock().record_loss(inode.cluster_id(), error);
    }

    /// Fails if changes of the file were lost since its last `fsync` on any handle.
    pub(super) fn take_loss(&self, file: &OpenFile) -> Result<(), Errno> {
        let id = file.inode.cluster_id();
        self.failed.lock().report_loss(id)
    }
}
