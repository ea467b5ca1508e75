//! The mount's session in the cluster, which owns its locks and keeps its unlinked open files.

use crate::error::errno;
use crate::limit::CACHE_TIME;
use crate::settings::MountSettings;
use dfs_client::{Client, Session, SessionId};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::timeout;

/// The current session, if there is one. It is opened on first use.
#[derive(Default)]
pub struct MountSession {
    current: Mutex<Option<Arc<Session>>>,
    /// Held while a session is opened, so that concurrent callers share it.
    opening: tokio::sync::Mutex<()>,
}

impl MountSession {
    pub fn current(&self) -> Option<Arc<Session>> {
        self.current.lock().clone()
    }

    pub fn id(&self) -> Option<SessionId> {
        self.current.lock().as_ref().map(|session| session.id())
    }

    /// Returns true unless the mount knows that `session` has ended.
    pub fn is_current(&self, session: &Session) -> bool {
        self.id() == Some(session.id())
    }

    /// Returns the session, and opens one if there is none.
    pub async fn get_or_open(
        &self,
        client: &Client,
        settings: &MountSettings,
    ) -> Result<Arc<Session>, Errno> {
        let _opening = self.opening.lock().await;
        if let Some(session) = self.current() {
            return Ok(session);
        }

        let session = Arc::new(client.sessions().open(&settings.label).await.map_err(errno)?);
        *self.current.lock() = Some(Arc::clone(&session));
        Ok(session)
    }

    /// Fails with `EIO` if a call depends on the locks of a session that has ended.
    pub fn check(&self, session: Option<SessionId>) -> Result<(), Errno> {
        (session.is_none() || session == self.id()).ok_or(Errno::IO)
    }

    /// Records an I/O error under the locks of `session`, so that they are not restored if it
    /// expires.
    pub fn record_failure(&self, session: Option<SessionId>) {
        if let Some(current) = self.current()
            && Some(current.id()) == session
        {
            current.record_failure();
        }
    }

    /// Forgets the session, because the cluster has ended it.
    pub fn handle_ended(&self) {
        self.current.lock().take();
    }

    /// Ends the session, so that other machines need not wait for its lease.
    pub async fn end(&self, client: &Client) {
        let Some(session) = self.current() else { return };
        // Wait only briefly, and ignore errors: the lease expires by itself anyway.
        let _ = timeout(2 * CACHE_TIME, client.sessions().end(session.id())).await;
    }
}
