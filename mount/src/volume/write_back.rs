//! Stores changes in the background, keeps those whose store has failed, and reports those that are lost.

use super::{OpenFile, Volume};
use crate::error::StoreError;
use crate::inode::{Inode, WriteLock};
use crate::job::run_jobs_during;
use crate::limit::{KEPT_FILES_MAX, UNREPORTED_LOSSES_MAX};
use crate::state::{Lifecycle, Naming, StoreProgress};
use dfs_client::InodeId;
use futures_util::stream::FuturesUnordered;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::Instant;

/// What failed stores have left. It outlasts the handles of a file, and the kernel's knowledge of it.
#[derive(Default)]
pub struct FailedStores {
    /// Files whose changes have outlasted a handle.
    kept: BTreeMap<InodeId, Arc<Inode>>,
    /// The errors for the next `fsync` of the files that have lost changes.
    unreported: BTreeMap<InodeId, Errno>,
    /// How often changes were lost.
    losses: u64,
}

impl Volume {
    /// Returns the files with changes that are not stored yet.
    pub(super) fn changed_files(&self) -> Vec<Arc<Inode>> {
        let (kept, open) = (self.failed.lock().kept.clone(), self.files.all());
        let files = kept.values().chain(open.iter().map(|file| &file.inode));
        let mut changed: Vec<Arc<Inode>> = files.filter(|inode| inode.state.lock().has_changes()).cloned().collect();
        changed.sort_by_key(|inode| inode.id);
        changed.dedup_by_key(|inode| inode.id);
        changed
    }

    /// Starts the stores that are due, for as long as the mount exists.
    pub(super) async fn write_back(self: Arc<Self>) -> Infallible {
        let mut jobs = FuturesUnordered::new();

        loop {
            run_jobs_during(&mut jobs, self.next_round()).await;

            self.failed.lock().kept.retain(|_, inode| {
                let state = inode.state.lock();
                state.has_changes() && state.lifecycle.naming() != Naming::Absent
            });
            for inode in self.changed_files() {
                let mut state = inode.state.lock();
                if !state.store_job.is_set() && state.poll_due(Instant::now()) {
                    jobs.push(state.store_job.set_during(self.store_if_due(Arc::clone(&inode))));
                }
            }
        }
    }

    async fn store_if_due(self: &Arc<Self>, inode: Arc<Inode>) {
        let lock = self.lock_inode(&inode).await;
        if inode.state.lock().poll_due(Instant::now()) {
            // The retry of an open draft publishes it only if the failed store would have.
            let is_open_draft = inode.state.lock().is_open_draft();
            drop(if is_open_draft { self.store_early(&inode, lock).await } else { self.store(&inode, lock).await });
        }
    }

    /// Returns true if a commit that no program waits for may still take effect.
    pub fn is_storing(&self) -> bool {
        self.changed_files().iter().any(|inode| {
            let state = inode.state.lock();
            state.store_job.is_set() || state.is_frozen()
        })
    }

    pub fn losses(&self) -> u64 {
        self.failed.lock().losses
    }

    /// Keeps the changes of a file after a failed store, or drops them.
    pub(super) fn handle_failed_store(
        &self,
        inode: &Inode,
        lock: &mut WriteLock,
        cause: StoreError,
        progress: StoreProgress,
    ) {
        if inode.state.lock().can_undo(cause.into()) {
            let session = inode.state.lock().pending.session;
            self.record_failure(session);
            return inode.state.lock().discard_changes(Instant::now());
        }
        let (is_kept, has_failed_before) = {
            let failed = self.failed.lock();
            let stays_closed = failed.kept.contains_key(&inode.id) && failed.kept.len() <= KEPT_FILES_MAX;
            let mut state = inode.state.lock();
            let is_needed = state.handles > 0
                || stays_closed && (state.links > 0 || matches!(state.lifecycle, Lifecycle::Draft(_)));
            let has_failed_before = state.store_error().is_some();
            let random = self.world.entropy.number();
            (is_needed && state.handle_failed(cause, progress, Instant::now(), random), has_failed_before)
        };
        if !is_kept {
            self.drop_changes(inode, lock, cause);
        } else if !has_failed_before {
            let cause = std::io::Error::from(Errno::from(cause));
            tracing::warn!(file = inode.describe(), %cause, "could not store the changes of a file; retrying");
        }
    }

    /// Drops the pending changes of a file. Its handles fail until they are closed, and so does its next `fsync`.
    pub(super) fn drop_changes(&self, inode: &Inode, lock: &mut WriteLock, cause: StoreError) {
        let error = Errno::from(cause);
        // Nothing is lost if another machine was the first to create a lock file, or if a quota has no room for an empty file.
        if !matches!(error, Errno::EXIST | Errno::DQUOT) || inode.state.lock().size() > 0 {
            tracing::error!(file = inode.describe(), cause = %std::io::Error::from(error), "the changes of a file are lost");
        }
        lock.take();
        let session = inode.state.lock().pending.session;
        self.record_failure(session);
        inode.state.lock().handle_lost(cause, Instant::now());
        if inode.state.lock().lifecycle.naming() == Naming::Absent {
            self.live.names.lock().remove_all(inode.id);
        }
        let (id, mut failed) = (inode.state.lock().id, self.failed.lock());
        if failed.unreported.len() >= UNREPORTED_LOSSES_MAX {
            failed.unreported.pop_first();
        }
        failed.unreported.insert(id, error);
        failed.losses += 1;
    }

    /// Keeps a file whose changes remain after a `close`, so that they are stored although it may have no handle.
    pub(super) fn keep_after_close(&self, inode: &Arc<Inode>) {
        if inode.state.lock().has_changes() {
            self.failed.lock().kept.insert(inode.id, Arc::clone(inode));
        }
    }

    /// Fails if changes of the file were lost since its last `fsync` on any handle.
    pub(super) fn take_loss(&self, file: &OpenFile) -> Result<(), Errno> {
        let id = file.inode.state.lock().id;
        self.failed.lock().unreported.remove(&id).map_or(Ok(()), Err)
    }
}
