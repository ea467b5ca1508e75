//! Serves the requests that add to the revocation list.

use super::NamespaceServer;
use dfs_core::id::{KeyId, NodeId};
use dfs_core::meta::{Caller, CheckedRevokeKey, RecordRevocations};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Once, RevokeKey, Revoked};

impl NamespaceServer {
    /// Revokes a key. `sender` is the key of the client.
    pub(super) async fn revoke_key(
        &self,
        request: Once<RevokeKey>,
        client: &Caller,
        sender: KeyId,
    ) -> Result<bool, Refusal> {
        let key = request.request.key;
        self.record(client, request.key.of(CheckedRevokeKey { key, sender })).await
    }

    /// Removes a metadata node, and bars its number. The entry comes first: it has no effect while the node is a member,
    /// and a failure between the two steps must not leave a removed node with its rights.
    pub(super) async fn bar_and_remove(&self, node: NodeId) -> Result<(), Refusal> {
        let bar = async { self.raft.write(RecordRevocations { entries: vec![Revoked::Member(node)] }).await.map(drop) };
        self.raft.remove_member(node, bar).await
    }
}
