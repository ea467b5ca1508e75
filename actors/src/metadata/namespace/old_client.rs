//! Records clients that are too old to read erasure-coded data. Erasure coding waits for them.

use super::NamespaceServer;
use dfs_core::format::FormatLevel;
use dfs_core::id::Role;
use dfs_core::limit::OLD_CLIENTS_MAX;
use dfs_core::meta::RecordOldClient;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// An old client that keeps sending requests is recorded again after this time.
const RECORD_INTERVAL: Duration = Duration::from_secs(3600);

/// When this node last recorded each old client, by name. Clones share the map.
#[derive(Clone, Debug, Default)]
pub struct OldClientTimes(Arc<Mutex<BTreeMap<String, Instant>>>);

impl NamespaceServer {
    /// Records the sender in the metadata if it is too old to read erasure-coded data.
    ///
    /// The write runs in the background, so the request does not wait for it.
    pub(super) fn note_old_client(&self, inbound: &InboundRequest) {
        let reads_chunks = inbound.peer.role.is_client() || inbound.peer.role == Role::Gateway;
        // Erasure coding does not exist at the first format level, in a client or in the cluster.
        let decodes_stripes = inbound.build.levels.newest > FormatLevel::FIRST;
        if decodes_stripes || !reads_chunks || self.raft.state().level == FormatLevel::FIRST {
            return;
        }

        // Record each client at most once per interval.
        let name = inbound.peer.client_name().into_owned();
        let mut recent_clients = self.old_clients.0.lock();
        recent_clients.retain(|_, recorded_at| recorded_at.elapsed() < RECORD_INTERVAL);
        if recent_clients.len() >= OLD_CLIENTS_MAX || recent_clients.contains_key(&name) {
            return;
        }
        recent_clients.insert(name.clone(), Instant::now());
        drop(recent_clients);

        let raft = self.raft.clone();
        let times = self.old_clients.clone();
        self.scope.spawn_request(async move {
            if raft.write(RecordOldClient { name: name.clone() }).await.is_err() {
                // Let the client's next request try again.
                times.0.lock().remove(&name);
            }
        });
    }
}
