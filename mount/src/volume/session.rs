//! Keeps the session of the mount: renews it, holds open files that have no name, and sends claims that are unsettled.
//!
//! The mount opens a session with its first claim. The client resumes it if it has expired and that is safe. When it has ended for good,
//! the next claim opens another one.

use super::Volume;
use crate::error::errno;
use crate::inode::Inode;
use crate::job::run_jobs_during;
use crate::limit::{CACHE_TIME, OPEN_FILES_CHECK_INTERVAL, REMOTE_WAITS_MAX, SETTLE_BACKOFF};
use crate::lock_table::{ClaimState, LockTable};
use dfs_client::{ClientError, InodeId, Session, SessionId};
use dfs_core::lease::RENEWALS_PER_LEASE;
use dfs_core::refusal::Refusal;
use dfs_core::task::TaskName;
use dfs_core::wire::metadata::ClaimOutcome;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

/// The session, and the files that it locks or holds.
pub struct Claims {
    pub table: Mutex<LockTable>,
    /// Limits the requests that the leader holds for this mount.
    pub waiting: Semaphore,
    /// By their ids in the cluster.
    files: Mutex<BTreeMap<InodeId, Arc<ClaimedFile>>>,
    session: Mutex<Option<Arc<Session>>>,
    opening: tokio::sync::Mutex<()>,
    /// Changes of names that go on although their program, which had a lock, was interrupted. Each is closed when it ends.
    abandoned: Mutex<Vec<watch::Receiver<()>>>,
}

/// A program with a lock waits for a change. If this is dropped before the change has ended, no lock is released until then.
pub struct AwaitedChange<'c>(&'c Claims, watch::Receiver<()>);

impl Drop for AwaitedChange<'_> {
    fn drop(&mut self) {
        let mut abandoned = self.0.abandoned.lock();
        abandoned.push(self.1.clone());
        abandoned.retain(|change| change.has_changed().is_ok());
    }
}

/// A file that is locked or held, or is about to be.
pub struct ClaimedFile {
    pub id: InodeId,
    pub inode: Arc<Inode>,
    /// Held during each change of its claim.
    pub order: tokio::sync::Mutex<()>,
    /// Notified when a lock in this mount ends.
    pub released: Notify,
    /// Held by the job that settles it.
    settling: tokio::sync::Mutex<()>,
}

impl Claims {
    pub fn new() -> Claims {
        Claims {
            table: Mutex::default(),
            waiting: Semaphore::new(REMOTE_WAITS_MAX),
            files: Mutex::default(),
            session: Mutex::default(),
            opening: Default::default(),
            abandoned: Mutex::default(),
        }
    }

    pub fn file(&self, inode: &Arc<Inode>) -> Arc<ClaimedFile> {
        let (id, inode) = (inode.state.lock().id, Arc::clone(inode));
        let new = || ClaimedFile { id, inode, order: ().into(), released: Notify::new(), settling: ().into() };
        Arc::clone(self.files.lock().entry(id).or_insert_with(|| Arc::new(new())))
    }

    pub fn session_id(&self) -> Option<SessionId> {
        self.session.lock().as_ref().map(|session| session.id())
    }

    fn current(&self) -> Option<Arc<Session>> {
        self.session.lock().clone()
    }

    /// Ends the holds of closed files, and forgets the files that have no claim.
    fn prune(&self) {
        self.files.lock().retain(|id, file| {
            let (is_closed, mut table) = (file.inode.state.lock().handles == 0, self.table.lock());
            if is_closed {
                table.set_held(*id, false);
            }
            table.knows(*id) || Arc::strong_count(file) > 1
        });
    }
}

impl Volume {
    /// Returns the session, and opens one if there is none.
    pub(super) async fn session(&self) -> Result<Arc<Session>, Errno> {
        let _opening = self.claims.opening.lock().await;
        if let Some(session) = self.claims.current() {
            return Ok(session);
        }
        let session = Arc::new(self.client.sessions().open(&self.settings.label).await.map_err(errno)?);
        *self.claims.session.lock() = Some(Arc::clone(&session));
        Ok(session)
    }

    /// Asks the cluster whether the session still exists, and fails with `EIO` otherwise.
    pub(super) async fn confirm_session(self: &Arc<Self>) -> Result<(), Errno> {
        let session = self.claims.current().ok_or(Errno::IO)?;
        self.unless_ended(&session, session.renew().await)?.map(drop).ok_or(Errno::IO)
    }

    /// Records a failed call or dropped bytes that depended on the locks of `session`. These locks are then not restored
    /// if the session has expired.
    pub fn record_failure(&self, session: Option<SessionId>) {
        self.claims.current().filter(|current| Some(current.id()) == session).inspect(|it| it.record_failure());
    }

    /// Watches a change that runs until the sender of `ended` is dropped.
    pub fn await_change(&self, ended: watch::Receiver<()>) -> AwaitedChange<'_> {
        AwaitedChange(&self.claims, ended)
    }

    /// Returns the reply to a request of a session, or `None` if the session has ended.
    pub(super) fn unless_ended<T>(
        self: &Arc<Self>,
        session: &Session,
        reply: Result<T, ClientError>,
    ) -> Result<Option<T>, Errno> {
        if !matches!(reply, Err(ClientError::Refused(Refusal::SessionEnded))) {
            return reply.map(Some).map_err(errno);
        }
        if self.claims.session_id() == Some(session.id()) {
            // Mark the locks as lost first. If that panics, their changes still name the ended session, and are refused.
            let locked = self.claims.table.lock().handle_session_end();
            self.claims.session.lock().take();

            let locked: Vec<_> = locked.iter().filter_map(|id| self.claims.files.lock().get(id).cloned()).collect();
            for file in locked {
                tracing::error!(file = file.inode.describe(), session = %session.id(), "the session has ended, and locks are lost");
                file.released.notify_waiters();
            }
            // Settle the changes that were made under the lost locks now, so that other programs do not add to them.
            for inode in self.files_of_lost_locks() {
                let volume = Arc::clone(self);
                self.world.scope.spawn_transient(TaskName::FileStore, async move { volume.store_locked(&inode).await });
            }
        }
        Ok(None)
    }

    /// Returns the files with changes that depend on a session that has ended. The cluster refuses them, unless an earlier try
    /// has succeeded.
    pub(super) fn files_of_lost_locks(&self) -> Vec<Arc<Inode>> {
        let mut files = self.changed_files();
        files.retain(|inode| {
            let session = inode.state.lock().pending.session;
            self.check_session(session).is_err()
        });
        files
    }

    /// Fails with `EIO` if a call depends on the locks of a session that has ended while the call has waited.
    pub(super) fn check_session(&self, session: Option<SessionId>) -> Result<(), Errno> {
        if session.is_none() || session == self.claims.session_id() { Ok(()) } else { Err(Errno::IO) }
    }

    /// Stores a file before its locks change. Fails unless its changes are stored or dropped.
    pub(super) async fn store_locked(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        if !inode.state.lock().has_changes() {
            return Ok(());
        }
        let stored = self.store(inode, self.lock_inode(inode).await).await.map(drop);
        // The handles of the file report dropped changes.
        if inode.state.lock().has_changes() { stored } else { Ok(()) }
    }

    /// Stores changes before the cluster releases the locks of a file: its own changes, and those of other files that
    /// were made under some lock. Also waits for interrupted changes of names.
    pub(super) async fn store_before_release(self: &Arc<Self>, file: &ClaimedFile) -> Result<(), Errno> {
        if self.claims.table.lock().state(file.id) != ClaimState::Released {
            return Ok(());
        }
        let abandoned = self.claims.abandoned.lock().clone();
        for mut change in abandoned {
            let _ = change.changed().await;
        }
        self.store_locked(&file.inode).await?;
        for inode in self.changed_files() {
            let (id, is_guarded, has_failed) = {
                let state = inode.state.lock();
                // Only `close` and `fsync` publish a draft.
                let is_guarded = state.pending.session.is_some() && !state.is_open_draft();
                (state.id, is_guarded, state.store_error().is_some())
            };
            // A locked file that cannot be stored holds up only its own locks.
            if is_guarded && !(has_failed && self.claims.table.lock().knows(id)) {
                self.store_locked(&inode).await?;
            }
        }
        Ok(())
    }

    /// Sends the claim that the table has for a file, until the cluster has it. The caller holds its `order`.
    pub(super) async fn settle(self: &Arc<Self>, file: &ClaimedFile) -> Result<(), Errno> {
        let table = &self.claims.table;
        self.store_before_release(file).await?;
        if table.lock().state(file.id) == ClaimState::Settled {
            return Ok(());
        }
        let session = self.session().await?;
        let claim = table.lock().claim(file.id);
        match self.unless_ended(&session, session.claim(file.id, claim.clone()).await)? {
            // The table has no more than the cluster had granted.
            Some(ClaimOutcome::Conflict) => return Err(Errno::IO),
            Some(_) if self.claims.session_id() == Some(session.id()) => {
                table.lock().handle_claimed(file.id, claim.as_deref());
            }
            _ => {}
        }
        Ok(())
    }

    /// Renews the session several times in each lease.
    pub(super) async fn renew_regularly(self: Arc<Self>) -> Infallible {
        let mut interval = CACHE_TIME;
        loop {
            sleep(interval).await;
            let Some(session) = self.claims.current() else { continue };
            let lease = self.unless_ended(&session, session.renew().await).ok().flatten();
            // An operator may shorten the lease at any time.
            interval = lease.map_or(CACHE_TIME, |lease| (lease / RENEWALS_PER_LEASE).min(2 * CACHE_TIME));
        }
    }

    /// Sends the claims that are unsettled.
    pub(super) async fn settle_regularly(self: Arc<Self>) -> Infallible {
        let mut jobs = FuturesUnordered::new();

        loop {
            for _ in 0..5 {
                run_jobs_during(&mut jobs, sleep(CACHE_TIME / 5)).await;

                let unsettled = self.claims.table.lock().unsettled();
                jobs.extend(unsettled.into_iter().map(|id| self.settle_with_retries(id)));
            }
            self.claims.prune();
        }
    }

    /// Settles a file's claim, unless another job is doing that.
    async fn settle_with_retries(self: &Arc<Self>, id: InodeId) {
        let Some(file) = self.claims.files.lock().get(&id).cloned() else { return };
        let Ok(_settling) = file.settling.try_lock() else { return };

        for failures in 1..u32::MAX {
            let order = file.order.lock().await;
            if self.is_stopping() || self.settle(&file).await.is_ok() {
                break;
            }
            drop(order);
            sleep(SETTLE_BACKOFF.after(failures, self.world.entropy.number())).await;
        }
    }

    /// Holds the open files that have lost their last name, and refreshes all of them after a recovery of the cluster.
    pub(super) async fn check_open_files(self: Arc<Self>) -> Infallible {
        // Start with a full check and no pause, because a panic may have interrupted the last check.
        let mut history = None;
        let mut pause = Duration::ZERO;

        loop {
            sleep(pause).await;
            pause = OPEN_FILES_CHECK_INTERVAL;

            let stored = |inode: &Arc<Inode>| {
                let state = inode.state.lock();
                state.file().map(|_| (state.id, Arc::clone(inode)))
            };
            let open: BTreeMap<_, _> = self.files.all().iter().filter_map(|file| stored(&file.inode)).collect();
            let ids: Vec<InodeId> = open.keys().copied().collect();
            let Ok(unlinked) = self.client.sessions().find_unlinked(&ids).await else { continue };
            for inode in unlinked.iter().filter_map(|id| open.get(id)) {
                let id = self.claims.file(inode).id;
                self.claims.table.lock().set_held(id, true);
            }
            if std::mem::replace(&mut history, self.client.history()) != history {
                open.values().for_each(|inode| inode.state.lock().expire(Instant::now()));
                for inode in open.values() {
                    // After a failure, the next `stat` or `open` asks again.
                    let _ = self.refresh(inode).await;
                }
            }
        }
    }

    /// Ends the session, so that other machines need not wait for its lease.
    pub(super) async fn end_session(&self) {
        let Some(session) = self.claims.current() else { return };
        let _ = timeout(2 * CACHE_TIME, self.client.sessions().end(session.id())).await;
    }
}
