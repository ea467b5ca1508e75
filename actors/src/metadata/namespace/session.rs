//! Serves requests about sessions and locks.
//!
//! The leader never calls a client. A client that waits for a lock polls for it.

use super::NamespaceServer;
use dfs_core::limit::LOCK_WAIT_MS;
use dfs_core::meta::Caller;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    ClaimOutcome, FindConflict, Lock, RenewSession, ResumeSession, SetClaim,
};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

impl NamespaceServer {
    /// Renews a session, and returns the length of its lease.
    pub(super) async fn renew(
        &self,
        request: RenewSession,
        client: &Caller,
    ) -> Result<Duration, Refusal> {
        let lease =
            self.look_up(client, move |access| access.session_lease(request.session)).await?;
        self.sessions.renew(request.session).map(|()| lease)
    }

    /// Restores an expired session with its locks, and restarts its lease.
    pub(super) async fn resume_session(
        &self,
        request: ResumeSession,
        client: &Caller,
    ) -> Result<(), Refusal> {
        // Below format level 3, `apply` checks only the locked files.
        self.read(client, move |access| access.check_held_files(request.session)).await?;

        self.raft.write_for(client, request).await?;
        self.sessions.renew(request.session)
    }

    /// Sets the locks that a session claims on a file, and wakes the requests that wait for them.
    pub(super) async fn set_claim(
        &self,
        request: SetClaim,
        client: &Caller,
    ) -> Result<ClaimOutcome, Refusal> {
        let inode = request.inode;
        let outcome = self.raft.write_for(client, request).await?;
        if outcome != ClaimOutcome::Conflict {
            self.sessions.wake(Some(inode));
        }
        Ok(outcome)
    }

    /// Returns a lock that conflicts with the requested one, if there is any.
    ///
    /// With `request.waits`, it first waits up to [`LOCK_WAIT_MS`] for the conflict to go away.
    pub(super) async fn find_conflict(
        &self,
        request: FindConflict,
        client: &Caller,
    ) -> Result<Option<Lock>, Refusal> {
        // Subscribe before the first test, so that no unlock is missed.
        let mut lock_changes =
            if request.waits { self.sessions.watch(request.inode) } else { None };
        let deadline = Instant::now() + Duration::from_millis(LOCK_WAIT_MS);

        loop {
            let request = request.clone();
            let (conflict, expired) =
                self.look_up(client, move |access| access.test_lock(&request)).await?;
            if !expired.sessions.is_empty() {
                // End the expired sessions, and test again. If one is resumed first, the next round
                // finds its lock.
                self.raft.write(expired).await?;
                continue;
            }

            if conflict.is_none() || Instant::now() >= deadline {
                return Ok(conflict);
            }
            let Some(lock_changes) = &mut lock_changes else { return Ok(conflict) };
            if timeout_at(deadline, lock_changes.changed()).await.is_err() {
                return Ok(conflict);
            }
        }
    }
}
