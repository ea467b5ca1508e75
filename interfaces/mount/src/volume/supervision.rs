//! Starts the mount's background loops, and stops the mount, either cleanly or after a task has
//! failed.
//!
//! | a panic in | has this effect | because |
//! |---|---|---|
//! | a loop of [`Volume::start_loops`] | the loop restarts | each round finds its work in the shared state |
//! | `file-store`, `stream-upload`, `spill` | the mount fails | bytes are gone, or a retry could append them twice |
//! | `file-release` | the mount fails | the file's locks would stay, and no program gets the error |
//! | `fuse`, `final-store` | the mount fails | nothing else does their work |
//! | a request of the kernel | that request gets `EIO` | the program sees the error |
//!
//! The mount also fails if a loop restarts too often, or if its client cannot restart one of its
//! own tasks.
//!
//! A panic under an inode's lock *poisons* the lock. Its next holder drops the file's pending
//! changes, which may be inconsistent, and reports them as lost.

use super::Volume;
use crate::error::{MountError, WriteBackError};
use crate::inode::{Inode, WriteLock};
use crate::limit::MAPPINGS_WAIT_MAX;
use dfs_core::types::task::TaskName;
use dfs_transport::world::{OwnedTask, TaskFailure};
use futures_util::future::join_all;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::{Instant, timeout};

impl Volume {
    /// Starts the loops that run for as long as the mount exists.
    pub fn start_loops(self: &Arc<Self>) -> Vec<OwnedTask<()>> {
        self.subscribe_to_claim_recalls();

        vec![
            self.start_loop(TaskName::CacheTrim, Volume::trim),
            self.start_loop(TaskName::SnapshotKeepAlive, Volume::keep_snapshots),
            self.start_loop(TaskName::FileMerges, Volume::run_merges),
            self.start_loop(TaskName::PageInvalidation, Volume::invalidate_pages),
            self.start_loop(TaskName::CachedFileCheck, Volume::watch_read_files),
            self.start_loop(TaskName::WriteBack, Volume::write_back),
            self.start_loop(TaskName::SessionRenewal, Volume::renew_regularly),
            self.start_loop(TaskName::LeaseRenewal, |volume| volume.leases.clone().run()),
            self.start_loop(TaskName::ChangeQueue, |volume| volume.queue.clone().run()),
            self.start_loop(TaskName::QueueRescue, Volume::report_losses),
            self.start_loop(TaskName::DirectoryExpiry, Volume::expire_recalled_directories),
            self.start_loop(TaskName::ClaimRetry, Volume::settle_regularly),
            self.start_loop(TaskName::OpenFileCheck, Volume::check_open_files),
            self.start_loop(TaskName::WriteReport, Volume::report_writes),
        ]
    }

    fn start_loop<F>(self: &Arc<Self>, task: TaskName, run: fn(Arc<Volume>) -> F) -> OwnedTask<()>
    where
        F: Future<Output = Infallible> + Send + 'static,
    {
        let volume = Arc::clone(self);
        self.world.scope.spawn_restartable(task, move || run(Arc::clone(&volume)))
    }

    /// Takes an inode's write lock. Drops the pending changes if the last holder panicked.
    pub(super) async fn lock_inode(&self, inode: &Inode) -> WriteLock {
        let mut lock = inode.lock_unchecked().await;
        if !lock.clear_poison() {
            return lock;
        }

        if inode.has_changes() {
            self.drop_changes_as_lost(inode, &mut lock, WriteBackError::Final(Errno::IO));
        } else {
            // No buffered changes are lost. Cancel any streaming upload, and reset the cached
            // state.
            lock.take();
            inode.state.lock().reset_to_stored(Instant::now());
        }
        lock
    }

    pub fn has_failed(&self) -> bool {
        self.world.scope.failure().is_some()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Returns the error for a change that arrives while the mount stops.
    pub(super) fn stopping_error(&self) -> Errno {
        if self.has_failed() { Errno::IO } else { Errno::ROFS }
    }

    /// Refuses further changes, writes back the pending ones, and ends the session and the leases.
    pub async fn stop(self: &Arc<Self>) -> Result<(), MountError> {
        let scope = &self.world.scope;
        let store_all = async {
            scope.spawn_transient(TaskName::FinalStore, self.clone().store_all()).owned().await
        };

        // If `store_all` panics, the first branch reports that.
        tokio::select! {
            biased;
            failure = scope.failed() => Err(self.stop_after(failure).await),
            Ok(outcome) = store_all => outcome,
        }
    }

    /// Writes back as much as possible after a task has failed, and returns the mount's error.
    async fn stop_after(self: &Arc<Self>, failure: TaskFailure) -> MountError {
        tracing::error!(reason = %failure, "the mount failed; storing what it can before exiting");

        // Use a task, so that another panic cannot hide the first failure.
        let _ = self
            .world
            .scope
            .spawn_transient(TaskName::FinalStore, self.clone().store_intact_files())
            .owned()
            .await;
        MountError::Failed(failure)
    }

    /// Writes back the changes of all files, and the queue.
    async fn store_all(self: Arc<Self>) -> Result<(), MountError> {
        self.flush_mappings().await;
        self.is_stopping.store(true, Ordering::Relaxed);

        // Returns true if the file was written back without losing any changes.
        let store = async |inode: Arc<Inode>| {
            let losses = inode.loss_count();
            let lock = self.lock_inode(&inode).await;
            self.store(&inode, lock).await.is_ok() && inode.loss_count() == losses
        };
        let outcomes = join_all(self.changed_files().into_iter().map(store)).await;
        let failed_files = outcomes.into_iter().filter(|is_stored| !is_stored).count();

        let queued_changes = self.queue.len();
        let lost_changes = if self.queue.end().await.is_ok() { 0 } else { queued_changes };
        self.rescue_stopped_subqueues().await;
        self.log_unstored_files();

        tokio::join!(biased; self.leases.end(), self.session.end(&self.client));
        self.withdraw_write_report().await;
        self.finish_merges().await;

        let changes = self.queue_losses.lock().dropped_count();
        match failed_files.max(lost_changes) {
            _ if changes > 0 => Err(MountError::QueueStopped { changes }),
            0 => Ok(()),
            files => Err(MountError::NotStored { files }),
        }
    }

    /// Names the files whose pending changes end with the mount.
    fn log_unstored_files(&self) {
        for inode in self.unstored_files() {
            tracing::error!(file = inode.describe(), "changes to a file were lost");
        }
    }

    /// Writes back as many files as possible after a task has failed, and ends the session.
    ///
    /// Each step has a timeout, because it may depend on the failed task.
    async fn store_intact_files(self: Arc<Self>) {
        let _ = timeout(MAPPINGS_WAIT_MAX, self.flush_mappings()).await;
        self.is_stopping.store(true, Ordering::Relaxed);

        // Include the open files without changes, because their first write may be running.
        let mut files: BTreeMap<_, _> =
            self.changed_files().into_iter().map(|inode| (inode.id, inode)).collect();
        for file in self.files.all() {
            files.insert(file.inode.id, Arc::clone(&file.inode));
        }

        let store = async |inode: Arc<Inode>| {
            let mut lock = self.lock_inode(&inode).await;
            let is_open_draft = inode.state.lock().is_open_draft();
            if is_open_draft && inode.has_changes() {
                // Drop the unfinished version. Otherwise it would be published without the refused
                // writes.
                self.drop_changes_as_lost(&inode, &mut lock, WriteBackError::Final(Errno::IO));
            } else {
                drop(self.store(&inode, lock).await);
            }
        };
        let _ = timeout(self.settings.timeout, join_all(files.into_values().map(store))).await;

        // The queue times out by itself first, and then drops its changes for the rescue.
        let _ = timeout(2 * self.settings.timeout, self.queue.end()).await;
        let _ = timeout(self.settings.timeout, self.rescue_stopped_subqueues()).await;

        self.log_unstored_files();
        tokio::join!(biased; self.leases.end(), self.session.end(&self.client));
    }

    /// Makes the kernel write the changed pages of all mappings.
    async fn flush_mappings(&self) {
        for file in &self.files.all() {
            self.flush_mapping(file).await;
        }
    }
}
