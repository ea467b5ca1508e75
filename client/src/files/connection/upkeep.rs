//! Keeps the certificate and the cluster file of a client up to date, in a cluster that signs
//! certificates.

use crate::files::cluster::ClusterFileStore;
use dfs_core::types::task::TaskName;
use dfs_core::wire::NodeAddress;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::renewal::Renewer;
use dfs_transport::world::OwnedTask;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How often a running client checks whether its cluster file lists the current metadata nodes.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// Renews a client's certificate and updates its cluster file, until this value is dropped.
pub(crate) struct Upkeep {
    endpoint: Endpoint,
    pub(crate) renewer: Arc<Renewer>,
    file: Option<ClusterFileStore>,
    _task: OwnedTask<()>,
}

impl Upkeep {
    /// Starts the background task. Returns `None` if the cluster does not renew this certificate.
    ///
    /// An invitation's certificate is never renewed, because it is meant to expire.
    pub(crate) fn start(
        endpoint: &Endpoint,
        seeds: &[HostAddress],
        file: Option<ClusterFileStore>,
    ) -> Option<Upkeep> {
        if endpoint.identity().role == dfs_core::types::id::Role::Joiner {
            return None;
        }
        let renewer = Arc::new(Renewer::new(endpoint, seeds.to_vec())?);

        // The task is restartable, so it takes a closure that can start it again.
        let start = {
            let renewer = renewer.clone();
            let endpoint = endpoint.clone();
            let file = file.clone();
            move || keep_up(renewer.clone(), endpoint.clone(), file.clone())
        };
        let task = endpoint.world().scope.spawn_restartable(TaskName::ClientUpkeep, start);

        Some(Upkeep { endpoint: endpoint.clone(), renewer, file, _task: task })
    }

    /// Renews the certificate if that is due, and saves the metadata nodes' addresses.
    ///
    /// A short command needs this because it exits before the background task acts. Does nothing if
    /// the cluster has never responded.
    pub(crate) async fn finish(&self) {
        let members = self.endpoint.members();
        if members.is_empty() {
            return;
        }

        self.renewer.renew_if_due().await;
        if let Some(file) = &self.file {
            save_members(&self.endpoint, file, members).await;
        }
    }
}

/// Keeps the certificate valid, and the cluster file current.
async fn keep_up(
    renewer: Arc<Renewer>,
    endpoint: Endpoint,
    file: Option<ClusterFileStore>,
) -> Infallible {
    let Some(file) = file else { return renewer.keep_valid().await };

    tokio::select! {
        biased;
        never = renewer.keep_valid() => never,
        never = follow_members(endpoint, file) => never,
    }
}

/// Saves the addresses of the metadata nodes whenever they change.
///
/// Saving at exit is not enough: a mount or a mirror can outlive all nodes in its cluster file, and
/// then be killed.
async fn follow_members(endpoint: Endpoint, file: ClusterFileStore) -> Infallible {
    let mut saved_members = Vec::new();
    loop {
        sleep(SAVE_INTERVAL).await;
        let members = endpoint.members();
        if !members.is_empty() && members != saved_members {
            saved_members.clone_from(&members);
            save_members(&endpoint, &file, members).await;
        }
    }
}

async fn save_members(endpoint: &Endpoint, file: &ClusterFileStore, members: Vec<NodeAddress>) {
    let file = file.clone();
    if let Ok(Err(error)) =
        endpoint.world().scope.blocking(move || file.save_members(&members)).await
    {
        tracing::warn!(%error, "cannot save the metadata nodes' addresses");
    }
}

impl std::fmt::Debug for Upkeep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Upkeep")
    }
}
