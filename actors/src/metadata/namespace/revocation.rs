//! Serves the requests that read or add to the revocation list.

use super::NamespaceServer;
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{KeyId, NodeId, Role};
use dfs_core::wire::metadata::{ListRevocations, Once, RevokeKey, Revoked};
use dfs_metadata::{self as meta, Caller, CheckedRevokeKey, RecordRevocations};

impl NamespaceServer {
    /// Returns a page of the revocation list to a build with the newest format level `sender`.
    pub(super) async fn list_revocations(
        &self,
        ListRevocations { first }: ListRevocations,
        sender: FormatLevel,
    ) -> Result<Vec<Revoked>, Refusal> {
        let entries = self.raft.read(move |view| meta::revocations(view, first)).await?;
        Ok(meta::level_4::revocations_for(sender, entries))
    }

    /// Revokes a key. Returns false if it was already revoked.
    ///
    /// `sender` is the client's own key, which it may not revoke.
    pub(super) async fn revoke_key(
        &self,
        request: Once<RevokeKey>,
        client: &Caller,
        sender: KeyId,
    ) -> Result<bool, Refusal> {
        let key = request.request.key;
        self.raft.write_for(client, request.key.of(CheckedRevokeKey { key, sender })).await
    }

    /// Revokes a metadata node's id, and removes the node from the Raft cluster.
    ///
    /// The revocation comes first, so that a crash between the two steps cannot leave a removed
    /// node with its rights. It has no effect while the node is still a member.
    pub(super) async fn revoke_and_remove(&self, node: NodeId) -> Result<(), Refusal> {
        let revoke = async {
            self.raft
                .write(RecordRevocations { entries: vec![Revoked::Member(node)] })
                .await
                .map(drop)
        };

        let now = self.raft.cluster_time();
        let excused =
            self.raft.read(move |view| meta::excused_members(view, Role::Metadata, now)).await?;
        self.raft.remove_member(node, &excused, revoke).await
    }
}
