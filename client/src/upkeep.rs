//! Keeps the certificate and the cluster file of a client up to date, in a cluster that signs certificates.

use crate::cluster::ClusterFileStore;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::renewal::Renewer;
use dfs_transport::world::OwnedTask;
use std::sync::Arc;

/// The renewal of a client's certificate. It runs until this value is dropped.
pub(crate) struct Upkeep {
    endpoint: Endpoint,
    pub(crate) renewer: Arc<Renewer>,
    file: Option<ClusterFileStore>,
    _renewing: OwnedTask<()>,
}

impl Upkeep {
    /// Returns `None` if the cluster does not renew this certificate. That of an invitation is meant to expire.
    pub(crate) fn start(endpoint: &Endpoint, seeds: &[HostAddress], file: Option<ClusterFileStore>) -> Option<Upkeep> {
        if endpoint.identity().role == dfs_core::id::Role::Joiner {
            return None;
        }
        let renewer = Arc::new(Renewer::new(endpoint, seeds.to_vec())?);
        let renewing = renewer.clone();
        let renewing = endpoint.world().scope.spawn(async move { renewing.keep_valid().await }).owned();
        Some(Upkeep { endpoint: endpoint.clone(), renewer, file, _renewing: renewing })
    }

    /// Completes what is due, because a short command would end before it. Does nothing if the cluster has never responded.
    pub(crate) async fn finish(&self) {
        let members = self.endpoint.members();
        if members.is_empty() {
            return;
        }
        self.renewer.renew_if_due().await;
        if let Some(file) = self.file.clone()
            && let Ok(Err(error)) = self.endpoint.world().scope.blocking(move || file.save_members(&members)).await
        {
            tracing::warn!(%error, "cannot save the addresses of the metadata nodes");
        }
    }
}

impl std::fmt::Debug for Upkeep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Upkeep")
    }
}
