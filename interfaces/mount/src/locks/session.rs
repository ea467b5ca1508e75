//! Maintains the mount's session: renews it, keeps unlinked open files alive, and resends locks
//! that are out of sync with the cluster.
//!
//! The mount opens a session on first use. The client resumes it if it has expired and that
//! is safe. When it has ended for good, the next use opens another one.

use super::Locks;
use super::claims::{AwaitedChange, ClaimedFile};
use super::lock_table::ClaimState;
use crate::error::errno;
use crate::inode::Inode;
use crate::job::Jobs;
use crate::limit::{CACHE_TIME, SETTLE_BACKOFF};
use dfs_client::{ClientError, InodeId, Session};
use dfs_core::lease::RENEWALS_PER_LEASE;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::ClaimOutcome;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How often per [`CACHE_TIME`] the mount looks for locks that it must resend to the cluster.
const SETTLE_ROUNDS: u32 = 5;

impl Locks {
    /// Asks the cluster whether the session still exists, and fails with `EIO` otherwise.
    pub(super) async fn confirm_session(self: &Arc<Self>) -> Result<(), Errno> {
        let session = self.context.session.current().ok_or(Errno::IO)?;
        self.unless_session_ended(&session, session.renew().await)?.map(drop).ok_or(Errno::IO)
    }

    /// Returns a guard that delays lock releases if it is dropped during a rename, link or removal.
    ///
    /// The operation counts as running until the sender of `ended` is dropped.
    pub fn await_change(&self, ended: watch::Receiver<()>) -> AwaitedChange<'_> {
        self.claims.await_change(ended)
    }

    /// Unwraps the reply to a session's request, or returns `None` if the session has ended.
    ///
    /// The first such reply marks all of the session's locks as lost.
    pub(super) fn unless_session_ended<T>(
        self: &Arc<Self>,
        session: &Session,
        reply: Result<T, ClientError>,
    ) -> Result<Option<T>, Errno> {
        if !matches!(reply, Err(ClientError::Refused(Refusal::SessionEnded))) {
            return reply.map(Some).map_err(errno);
        }

        if self.context.session.is_current(session) {
            // Mark the locks as lost before forgetting the session. After a panic in between, their
            // holders' changes still carry the ended session's id, so the cluster refuses them.
            let locked_files = self.claims.handle_session_end();
            self.context.session.handle_ended();

            for file in locked_files {
                tracing::error!(
                    file = file.inode().describe(),
                    session = %session.id(),
                    "the session ended and its locks were lost"
                );
                self.fence_readers(&file);
                file.wake_waiters();
            }

            // Write back or drop the changes that were made under the lost locks now, so that other
            // programs do not add to them.
            for inode in self.files_of_lost_locks() {
                let locks = Arc::clone(self);
                self.context.world.scope.spawn_transient(TaskName::FileStore, async move {
                    locks.store_locked(&inode).await
                });
            }
        }

        Ok(None)
    }

    /// Returns the files whose pending changes depend on a session that has ended.
    ///
    /// The cluster refuses these changes, unless an earlier try has already committed them.
    pub(super) fn files_of_lost_locks(&self) -> Vec<Arc<Inode>> {
        let mut files = self.writing.losses.changed_files();
        files.retain(|inode| self.context.session.check(inode.pending_session()).is_err());
        files
    }

    /// Writes back a file before its locks change. Fails unless its changes are stored or dropped.
    pub(super) async fn store_locked(&self, inode: &Arc<Inode>) -> Result<(), Errno> {
        if !inode.has_changes() {
            return self.context.wait_for_queued(inode.cluster_id()).await.map_err(errno);
        }

        let outcome = self
            .writing
            .write_back
            .sync(inode, self.writing.losses.lock_inode(inode).await)
            .await
            .map(drop);
        // Ignore the error if the changes were dropped, because the file's handles report that
        // loss.
        let is_unstored = inode.has_changes() || self.context.queue.is_queued(inode.cluster_id());
        if is_unstored { outcome } else { Ok(()) }
    }

    /// Writes back all changes that must be visible before the cluster releases a file's locks.
    ///
    /// These are the file's own changes, other files' changes that were made under any lock,
    /// interrupted name changes, and all deferred changes.
    pub(super) async fn store_before_release(&self, file: &ClaimedFile) -> Result<(), Errno> {
        // Nothing is needed unless a program has released locks that the cluster still holds.
        if self.claims.state(file.id()) != ClaimState::Released {
            return Ok(());
        }

        self.claims.finish_abandoned_changes().await;
        self.store_locked(file.inode()).await?;

        for inode in self.writing.losses.changed_files() {
            // Skip another locked file whose write-back is failing. It should delay only the
            // release of its own locks.
            let is_exempt =
                inode.store_error().is_some() && self.claims.is_tracked(inode.cluster_id());
            if inode.state.lock().plan().is_guarded_by_lock() && !is_exempt {
                self.store_locked(&inode).await?;
            }
        }

        self.context.wait_for_all_queued().await
    }

    /// Sends this mount's locks on a file (its *claim*) to the cluster, if they may differ there.
    ///
    /// The caller must hold the guard from [`ClaimedFile::take_turn`].
    pub(super) async fn settle(self: &Arc<Self>, file: &ClaimedFile) -> Result<(), Errno> {
        self.store_before_release(file).await?;
        let is_cached = self.claims.cache().contains(file.id());
        let is_settled = if is_cached {
            self.keep_cached_claim(file.id())
        } else {
            self.claims.state(file.id()) == ClaimState::Settled
        };
        if is_settled {
            return Ok(());
        }

        let session =
            self.context.session.get_or_open(&self.context.client, &self.context.settings).await?;
        let claim = self.claims.claim(file.id());
        match self.unless_session_ended(&session, session.claim(file.id(), claim.clone()).await)? {
            // A conflict is unexpected, because the claim contains only locks that the cluster has
            // granted.
            Some(ClaimOutcome::Conflict) => return Err(Errno::IO),
            Some(_) if self.context.session.is_current(&session) => {
                self.claims.cache().handle_returned(file.id());
                self.claims.handle_claimed(file.id(), claim.as_deref());
            }
            // The session has ended, and its locks are already marked as lost.
            _ => {}
        }
        Ok(())
    }

    /// Renews the session several times in each lease.
    pub async fn renew_regularly(self: Arc<Self>) -> ! {
        let mut interval = CACHE_TIME;
        loop {
            sleep(interval).await;

            let Some(session) = self.context.session.current() else { continue };
            let lease = self.unless_session_ended(&session, session.renew().await).ok().flatten();
            // Cap the interval, because an operator may shorten the lease at any time.
            interval =
                lease.map_or(CACHE_TIME, |lease| (lease / RENEWALS_PER_LEASE).min(2 * CACHE_TIME));
        }
    }

    /// Periodically resends the locks that are out of sync with the cluster, and prunes the table.
    pub async fn settle_regularly(self: Arc<Self>) -> ! {
        let mut jobs = Jobs::default();

        loop {
            for _ in 0..SETTLE_ROUNDS {
                let pause = timeout(CACHE_TIME / SETTLE_ROUNDS, self.claims.next_recall());
                jobs.run_during(pause).await;

                self.expire_cached_claims();
                for id in self.claims.unsettled() {
                    jobs.add(self.settle_with_retries(id));
                }
            }
            self.claims.prune();
        }
    }

    /// Resends a file's locks to the cluster until that succeeds, unless another job is doing so.
    async fn settle_with_retries(self: &Arc<Self>, id: InodeId) {
        let Some(file) = self.claims.find(id) else { return };
        let Some(_settling) = file.try_begin_settling() else { return };

        for failures in 1..u32::MAX {
            let turn = file.take_turn().await;
            if self.context.is_stopping() || self.settle(&file).await.is_ok() {
                break;
            }
            drop(turn);
            sleep(SETTLE_BACKOFF.after(failures, self.context.world.entropy.number())).await;
        }
    }

    /// Asks the cluster to keep the open files that were unlinked.
    ///
    /// Also refreshes all open files after a cluster recovery.
    pub async fn check_open_files(&self) {
        // A leased file has a name.
        let files = self.kernel.stored_open_files();
        let ids: Vec<InodeId> =
            files.keys().copied().filter(|id| self.context.leases.cached(*id).is_none()).collect();

        let Ok(unlinked_ids) = self.context.client.sessions().find_unlinked(&ids).await else {
            return;
        };
        for inode in unlinked_ids.iter().filter_map(|id| files.get(id)) {
            self.claims.hold(inode);
        }

        // A new history means that the cluster was recovered, so files may have been rolled
        // back.
        let history = self.context.client.history();
        if *self.checked_history.lock() != history {
            for inode in files.values() {
                inode.state.lock().expire(Instant::now());
            }
            for inode in files.values() {
                // Ignore errors: the file stays expired, so the next `stat` or `open` asks
                // again.
                let _ = self.names.refresh(inode).await;
            }
            *self.checked_history.lock() = history;
        }

        let unleased_files = ids.iter().map(|id| Arc::clone(&files[id])).collect();
        drop(files);
        self.reading.regain_leases(unleased_files).await;
    }
}
