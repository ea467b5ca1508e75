//! Tracks the changes that are not stored yet, and drops and reports those that cannot be stored.
//!
//! A panic under an inode's lock *poisons* the lock. Its next holder drops the file's pending
//! changes, which may be inconsistent, and reports them as lost.

mod queued_change;

pub use queued_change::QueueObserver;

use super::failed_stores::FailedStores;
use super::queue_losses::QueueLosses;
use crate::context::Context;
use crate::error::WriteBackError;
use crate::inode::{Inode, WriteLock};
use crate::kernel::{Kernel, OpenFile};
use crate::names::Names;
use crate::state::WriteBackProgress;
use dfs_client::InodeId;
use dfs_client::mount_point::MountStatus;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Returns true if the mount has locks on the file with this id in the cluster.
pub type IsLocked = Box<dyn Fn(InodeId) -> bool + Send + Sync>;

/// The failed write-backs and the lost deferred changes, until programs have learned of them.
pub struct Losses {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    names: Arc<Names>,
    is_locked: IsLocked,
    failed: Mutex<FailedStores>,
    queue_losses: Mutex<QueueLosses>,
    /// Notified when a deferred change is lost.
    loss_signal: Notify,
    /// Held while the files of stopped subqueues are saved, and their events are recorded.
    rescue_turn: tokio::sync::Mutex<()>,
    /// Held only while the files are saved.
    save_turn: tokio::sync::Mutex<()>,
}

impl Losses {
    pub fn new(
        context: &Arc<Context>,
        kernel: &Arc<Kernel>,
        names: &Arc<Names>,
        is_locked: IsLocked,
    ) -> Arc<Losses> {
        Arc::new(Losses {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            names: Arc::clone(names),
            is_locked,
            failed: Mutex::default(),
            queue_losses: Mutex::default(),
            loss_signal: Notify::new(),
            rescue_turn: ().into(),
            save_turn: ().into(),
        })
    }

    /// Takes an inode's write lock. Drops the pending changes if the last holder panicked.
    pub async fn lock_inode(&self, inode: &Inode) -> WriteLock {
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
            inode.state.lock().commits().reset_to_stored(Instant::now());
        }
        lock
    }

    /// Returns the files with changes that are not stored yet.
    pub fn changed_files(&self) -> Vec<Arc<Inode>> {
        // Only open files, and closed files that were kept for a write-back retry, can have
        // changes.
        let kept_files = self.failed.lock().kept_files();
        let open_files = self.kernel.open_files();
        let files = kept_files.iter().chain(open_files.iter().map(|file| &file.inode));

        let mut changed_files: Vec<Arc<Inode>> =
            files.filter(|inode| inode.has_changes()).cloned().collect();
        changed_files.sort_by_key(|inode| inode.id);
        changed_files.dedup_by_key(|inode| inode.id);
        changed_files
    }

    /// Returns the files with pending changes, except those that have no name.
    fn unstored_files(&self) -> Vec<Arc<Inode>> {
        let mut files = self.changed_files();
        files.retain(|inode| !inode.is_unreachable());
        files
    }

    /// Logs the files whose pending changes end with the mount, and keeps them for the rescue.
    pub fn abandon_unstored_files(&self) {
        for inode in self.unstored_files() {
            self.keep_for_rescue(&inode, "the mount stopped");
            tracing::error!(file = inode.describe(), "changes to a file were lost");
        }
    }

    /// Keeps a closed file in memory if its changes wait for a retry.
    pub(super) fn keep_if_changed(&self, inode: &Arc<Inode>) {
        self.failed.lock().keep_if_changed(inode);
    }

    /// Forgets the closed files whose changes were stored or dropped.
    pub(super) fn prune(&self) {
        self.failed.lock().prune();
    }

    pub fn status(&self) -> MountStatus {
        let files = self.unstored_files();
        let first_path = files.first().map(|inode| inode.describe());

        // Count a running rescue, so that `umount` waits for it.
        let queued_changes = self.context.queue.len() + usize::from(self.is_rescuing());
        let losses = self.queue_losses.lock();

        MountStatus {
            process: std::process::id(),
            unstored_files: files.len(),
            first_unstored: first_path.unwrap_or_default(),
            queued_changes,
            dropped_changes: losses.dropped_count(),
            rescued_to: losses.rescued_to().to_owned(),
        }
    }

    /// Returns true if a background commit may still take effect.
    pub fn is_storing(&self) -> bool {
        !self.context.queue.is_empty()
            || self.changed_files().iter().any(|inode| inode.state.lock().plan().is_storing())
    }

    /// Returns how often any file has lost changes.
    pub fn loss_count(&self) -> u64 {
        self.failed.lock().loss_count()
    }

    /// Returns how many deferred changes were dropped.
    pub fn dropped_count(&self) -> u64 {
        self.queue_losses.lock().dropped_count()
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
        if inode.state.lock().pending().can_undo(cause.into()) {
            self.context.session.record_failure(inode.pending_session());
            inode.state.lock().commits().reset_to_stored(Instant::now());
            return;
        }

        let can_retry_closed = self.failed.lock().can_retry(inode);
        let has_failed_before = inode.store_error().is_some();
        let jitter = self.context.world.entropy.number();
        let will_retry = {
            let mut state = inode.state.lock();
            state.plan().is_worth_retrying(can_retry_closed)
                && state.commits().handle_failed(cause, progress, Instant::now(), jitter)
        };

        if !will_retry {
            let needs_rescue = {
                let state = inode.state.lock();
                state.plan().needs_rescue(cause) || state.plan().needs_rescue_if_refused()
            };
            self.drop_changes(inode, lock, cause, needs_rescue);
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
    pub fn drop_changes_as_lost(&self, inode: &Inode, lock: &mut WriteLock, cause: WriteBackError) {
        let needs_rescue = inode.state.lock().plan().needs_rescue(cause);
        self.drop_changes(inode, lock, cause, needs_rescue);
    }

    /// Implements [`Losses::drop_changes_as_lost`]. With `needs_rescue`, accepted data is saved.
    fn drop_changes(
        &self,
        inode: &Inode,
        lock: &mut WriteLock,
        cause: WriteBackError,
        needs_rescue: bool,
    ) {
        let error = Errno::from(cause);
        let reason = match cause {
            WriteBackError::Superseded => "another client has changed the file since".to_owned(),
            _ => std::io::Error::from(error).to_string(),
        };

        let is_accepted = inode.state.lock().plan().has_accepted_changes(error);
        if is_accepted {
            tracing::error!(file = inode.describe(), cause = %reason, "changes to a file were lost");
        }

        let subqueue = inode.subqueue();
        if self.check_subqueue(subqueue) == Err(error) {
            self.keep_for_rescue(inode, "the file was closed while the queue was stopped");
        } else if is_accepted && needs_rescue {
            self.keep_for_rescue(inode, &reason);
        }

        // Cancel the streaming upload, if any, which the lock guards.
        lock.take();
        self.context.session.record_failure(inode.pending_session());
        inode.state.lock().commits().handle_lost(cause, Instant::now());

        if inode.is_unreachable() {
            self.names.live.remove_names(inode.id);
        }
        self.failed.lock().record_loss(inode.cluster_id(), error);
    }

    /// Fails if changes of the file were lost since its last `fsync` on any handle.
    pub(super) fn take_loss(&self, file: &OpenFile) -> Result<(), Errno> {
        let id = file.inode.cluster_id();
        self.failed.lock().report_loss(id)
    }
}
