//! Tracks the sessions that a client has opened, and resumes those that have expired.

use super::ClientContext;
use crate::files::error::{ClientError, ErrorKind, Subject};
use dfs_core::limit::SESSION_SLOTS;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{InodeId, SessionId};
use dfs_core::wire::metadata::{DropUnusedClaims, EndSession, ResumeSession};
use dfs_transport::lock::Mutex;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::time::Duration;

/// The sessions that a client believes to be open.
#[derive(Debug, Default)]
pub(crate) struct OwnSessions(pub(crate) Mutex<BTreeMap<SessionId, OwnSession>>);

/// The part of a session's state that any request needs to resume it.
#[derive(Debug, Default)]
pub(crate) struct OwnSession {
    /// The number of failed changes since the last renewal.
    pub(crate) failures: u64,
    /// The time since boot before which the session cannot expire.
    pub(crate) leased_until: Duration,
    /// The sequence number of the last lock request in each slot.
    pub(crate) numbers: [u64; SESSION_SLOTS],
    pub(crate) unused_claims: BTreeMap<InodeId, UnusedClaim>,
}

/// A cached claim under which no program has a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnusedClaim {
    Kept,
    /// The session may have been resumed without it.
    Dropped,
}

impl OwnSession {
    /// Abandons the unused claims, if there are any, and returns the request that reports it.
    fn drop_unused_claims(&mut self, session: SessionId) -> Option<DropUnusedClaims> {
        self.unused_claims.values_mut().for_each(|claim| *claim = UnusedClaim::Dropped);

        (!self.unused_claims.is_empty()).then(|| DropUnusedClaims {
            session,
            inodes: self.unused_claims.keys().copied().collect(),
            slots: Box::new(self.numbers),
        })
    }
}

impl OwnSessions {
    /// Calls `action` with a session's state. Returns `None` if it has ended.
    pub(crate) fn with<T>(
        &self,
        session: SessionId,
        action: impl FnOnce(&mut OwnSession) -> T,
    ) -> Option<T> {
        self.0.lock().get_mut(&session).map(action)
    }

    /// Returns the session's number of failed changes, or `None` if it has ended.
    pub(crate) fn failures(&self, session: SessionId) -> Option<u64> {
        self.with(session, |state| state.failures)
    }

    /// Counts a failed change, which prevents resuming the session if it has expired.
    pub(crate) fn record_failure(&self, session: SessionId) {
        self.with(session, |state| state.failures += 1);
    }
}

impl ClientContext {
    /// Sends a request with `ask`. If `session` has expired, resumes it and asks again.
    pub(crate) async fn in_session<T, F>(
        &self,
        session: Option<SessionId>,
        ask: impl Fn() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        loop {
            match (ask().await, session) {
                (Err(ClientError::Refused(Refusal::SessionEnded)), Some(session)) => {
                    self.resume(session).await?
                }
                (reply, _) => return reply,
            }
        }
    }

    /// Asks the leader to resume a session with the claims that programs are using.
    async fn ask_to_resume(&self, session: SessionId) -> Result<(), ClientError> {
        let request = self.sessions.with(session, |state| state.drop_unused_claims(session));
        if let Some(request) = request.flatten() {
            self.leader.ask(&request, Subject::Cluster).await?;
        }
        self.leader.ask(&ResumeSession { session }, Subject::Cluster).await
    }

    /// Resumes an expired session, unless one of its changes has failed.
    ///
    /// A refusal is final, because the caller then reports to a program that its locks are lost.
    pub(crate) fn resume(&self, session: SessionId) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            if self.sessions.failures(session) == Some(0) {
                match self.ask_to_resume(session).await {
                    Ok(()) if self.sessions.failures(session) == Some(0) => return Ok(()),
                    // A change has failed meanwhile, so end the session again. If that request
                    // fails too, the session expires.
                    Ok(()) => {
                        drop(self.leader.ask(&EndSession { session }, Subject::Cluster).await)
                    }
                    Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                    // The leader refused, so the session has ended for good.
                    Err(_) => {}
                }
            }

            self.sessions.0.lock().remove(&session);
            Err(ClientError::Refused(Refusal::SessionEnded))
        })
    }
}
