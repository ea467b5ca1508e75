//! Records the clients that cannot decode stripes. Erasure coding waits for them.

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

/// When this node has last recorded each old client. Clones share that.
#[derive(Clone, Debug, Default)]
pub struct OldClientTimes(Arc<Mutex<BTreeMap<String, Instant>>>);

impl NamespaceServer {
    /// Records the sender of a request in the background, if it reads chunks and its release has no erasure coding.
    pub(super) fn note_old_client(&self, inbound: &InboundRequest) {
        let reads_chunks = inbound.peer.role.is_client() || inbound.peer.role == Role::Gateway;
        if inbound.build.levels.newest > FormatLevel::FIRST
            || !reads_chunks
            || self.raft.state().level == FormatLevel::FIRST
        {
            return;
        }
        let (name, mut recorded) = (inbound.peer.client_name().into_owned(), self.old_clients.0.lock());
        recorded.retain(|_, at| at.elapsed() < RECORD_INTERVAL);
        if recorded.len() >= OLD_CLIENTS_MAX || recorded.contains_key(&name) {
            return;
        }
        recorded.insert(name.clone(), Instant::now());
        drop(recorded);
        let (raft, times) = (self.raft.clone(), self.old_clients.clone());
        self.scope.spawn_request(async move {
            if raft.write(RecordOldClient { name: name.clone() }).await.is_err() {
                times.0.lock().remove(&name);
            }
        });
    }
}
