//! Renews a client's certificate, and follows the cluster's metadata nodes.
//!
//! Every client runs this task, so no program has to save addresses itself. See
//! docs/internals/raft.md.

use super::leader::LeaderClient;
use crate::files::cluster::ClusterFileStore;
use dfs_core::limit::{MEMBERS_IDLE_INTERVAL_MS, MEMBERS_INTERVAL_MS};
use dfs_core::types::id::Role;
use dfs_core::types::task::TaskName;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::identity::StoreError;
use dfs_transport::renewal::Renewer;
use dfs_transport::world::OwnedTask;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_millis(MEMBERS_INTERVAL_MS);
const IDLE_INTERVAL: Duration = Duration::from_millis(MEMBERS_IDLE_INTERVAL_MS);

/// Keeps a client's certificate and addresses up to date, until this value is dropped.
pub(crate) struct Upkeep {
    endpoint: Endpoint,
    /// Absent if an external authority issues the certificates.
    pub(crate) renewer: Option<Arc<Renewer>>,
    file: Option<ClusterFileStore>,
    _task: OwnedTask<()>,
}

impl Upkeep {
    /// Starts the background task.
    ///
    /// Returns `None` for an invitation's certificate, which is meant to expire.
    pub(crate) fn start(
        endpoint: &Endpoint,
        leader: &LeaderClient,
        file: Option<ClusterFileStore>,
    ) -> Option<Upkeep> {
        if endpoint.identity().role == Role::Joiner {
            return None;
        }
        // A session of the console ends when its certificate expires.
        let renewer = Renewer::new(endpoint, leader.seeds().to_vec());
        let renewer = renewer.filter(|_| !endpoint.identity().is_session).map(Arc::new);

        // The task is restartable, so it takes a closure that can start it again.
        let start = {
            let renewer = renewer.clone();
            let endpoint = endpoint.clone();
            let leader = leader.clone();
            let file = file.clone();
            move || {
                let following = follow_members(endpoint.clone(), leader.clone(), file.clone());
                renew_during(renewer.clone(), following)
            }
        };
        let task = endpoint.world().scope.spawn_restartable(TaskName::ClientUpkeep, start);

        Some(Upkeep { endpoint: endpoint.clone(), renewer, file, _task: task })
    }

    /// Renews the certificate if that is due, and saves the metadata nodes' addresses.
    ///
    /// A short command needs this because it exits before the background task acts. Does nothing if
    /// the cluster has never responded, or if the operator manages the certificates and files.
    pub(crate) async fn finish(&self) {
        if let Some(renewer) = &self.renewer
            && !self.endpoint.members().is_empty()
        {
            renewer.renew_if_due().await;
            if let Err(error) = save_members(&self.endpoint, self.file.clone()).await {
                warn_unsaved(&error);
            }
        }
    }
}

/// Keeps the certificate valid while `work` runs.
async fn renew_during(renewer: Option<Arc<Renewer>>, work: impl Future<Output = !>) -> ! {
    let Some(renewer) = renewer else { work.await };

    tokio::select! {
        biased;
        never = renewer.keep_valid() => never,
        never = work => never,
    }
}

/// Regularly asks the cluster for its metadata nodes, and saves their addresses.
///
/// Requests alone do not reveal new nodes while the leader stays the same. Saving at exit is not
/// enough either: a mount or a mirror can outlive all nodes in its cluster file, and then be killed.
async fn follow_members(
    endpoint: Endpoint,
    leader: LeaderClient,
    file: Option<ClusterFileStore>,
) -> ! {
    let mut asked_at = Instant::now();
    let mut has_warned = false;

    loop {
        sleep(INTERVAL).await;

        // Ask rarely while the client is idle, so that its connection can close.
        if leader.idle_time() >= IDLE_INTERVAL && asked_at.elapsed() < IDLE_INTERVAL {
            continue;
        }
        asked_at = Instant::now();
        if !leader.refresh_members().await {
            continue;
        }

        // Compare with the file each time, because another process may have overwritten it.
        if let Err(error) = save_members(&endpoint, file.clone()).await
            && !std::mem::replace(&mut has_warned, true)
        {
            warn_unsaved(&error);
        }
    }
}

/// Writes the known addresses into the cluster file, if there is one and it has other addresses.
async fn save_members(
    endpoint: &Endpoint,
    file: Option<ClusterFileStore>,
) -> Result<(), StoreError> {
    let Some(file) = file else { return Ok(()) };

    let members = endpoint.members();
    endpoint.world().scope.blocking(move || file.save_members(&members)).await.unwrap_or(Ok(()))
}

fn warn_unsaved(error: &StoreError) {
    tracing::warn!(%error, "cannot save the metadata nodes' addresses");
}

impl std::fmt::Debug for Upkeep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Upkeep")
    }
}
