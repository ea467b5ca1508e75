//! Changes the modes of storage nodes, and adds and removes metadata nodes.
//!
//! Administrators may do so, and a host may retire or add its own nodes.

use super::ClusterServer;
use crate::metadata::namespace::identity::{Sender, host_caller};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::wire::metadata::{
    AddMetadataNode, Decision, NodeMode, Once, RemoveMetadataNode, RequestKey, Revoked, SetNodeMode,
};
use dfs_metadata::{self as meta, Caller, RecordRequest, RecordRevocations};

/// Who may make a change to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AllowedFor {
    /// Administrators and the node's host.
    HostsToo,
    /// Only administrators.
    AdminsOnly,
}

impl ClusterServer<'_> {
    /// Changes a storage node's mode, for example to drain it, for an admin or for the node's host.
    pub(crate) async fn set_node_mode(
        &self,
        request: Once<SetNodeMode>,
        sender: Sender,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let SetNodeMode { node, mode } = request.request;

        // A host may only retire its nodes, so that it cannot undo an operator's decision.
        let is_retirement = matches!(mode, NodeMode::Draining | NodeMode::Removed);
        let allowed_for = if is_retirement { AllowedFor::HostsToo } else { AllowedFor::AdminsOnly };
        let caller =
            self.caller_for_node(sender, client, NodeName::storage(node), allowed_for).await?;
        self.raft.write_for(&caller, request).await
    }

    /// Adds a node to the Raft cluster, for an admin or for the node's host.
    pub(crate) async fn add_metadata_node(
        &self,
        request: Once<AddMetadataNode>,
        sender: Sender,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let node = request.request.node.node;
        let was_removed =
            self.raft.read(move |view| meta::is_revoked(view, &Revoked::Member(node))).await?;

        // A host may not add a node back after its removal.
        let allowed_for = if was_removed { AllowedFor::AdminsOnly } else { AllowedFor::HostsToo };
        let caller =
            self.caller_for_node(sender, client, NodeName::metadata(node), allowed_for).await?;
        self.add_member(request, &caller).await
    }

    /// Removes a node from the Raft cluster, for an admin or for the node's host.
    pub(crate) async fn remove_metadata_node(
        &self,
        request: Once<RemoveMetadataNode>,
        sender: Sender,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let node = NodeName::metadata(request.request.node);
        let caller = self.caller_for_node(sender, client, node, AllowedFor::HostsToo).await?;
        self.remove_member(request, &caller).await
    }

    /// Returns the caller whose rights apply to a change of `node`.
    ///
    /// If the change is allowed for hosts, a host acts as an admin for its own nodes.
    async fn caller_for_node(
        &self,
        sender: Sender,
        client: &Caller,
        node: NodeName,
        allowed_for: AllowedFor,
    ) -> Result<Caller, Refusal> {
        if sender.role != Role::Host {
            return Ok(client.clone());
        }

        let (name, host) = self.raft.read(move |view| meta::host_of(view, sender.key)).await?;
        if allowed_for == AllowedFor::HostsToo && host.nodes.contains_key(&node) {
            Ok(host_caller(&name))
        } else {
            Err(Refusal::NotPermitted)
        }
    }

    /// Adds a node to the Raft cluster, if it responds and supports the cluster's format level.
    async fn add_member(
        &self,
        request: Once<AddMetadataNode>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let node = request.request.node;
        let decision = Decision::MetadataNodeAdded { by: client.to_string(), member: node };

        let add = async {
            self.raft.check_leadership()?;
            self.check_member(node, self.raft.state().level).await?;
            self.raft.add_member(node).await
        };
        self.change_members(request.key, client, add, decision).await
    }

    /// Revokes a metadata node and removes it from the Raft cluster. Retrying is safe.
    async fn remove_member(
        &self,
        request: Once<RemoveMetadataNode>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let node = request.request.node;
        let decision = Decision::MetadataNodeRemoved { by: client.to_string(), member: node };
        self.change_members(request.key, client, self.revoke_and_remove(node), decision).await
    }

    /// Revokes a metadata node's id, and removes the node from the Raft cluster.
    ///
    /// The revocation comes first, so that a crash between the two steps cannot leave a removed
    /// node with its rights. It has no effect while the node is still a member.
    async fn revoke_and_remove(&self, node: NodeId) -> Result<(), Refusal> {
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

    /// Changes the Raft membership, unless an earlier attempt of the request already did.
    ///
    /// `change` performs the change, and `decision` is the event that reports it to operators.
    async fn change_members(
        &self,
        key: RequestKey,
        client: &Caller,
        change: impl Future<Output = Result<(), Refusal>>,
        decision: Decision,
    ) -> Result<(), Refusal> {
        if self.raft.read(move |view| meta::was_executed(view, key)).await? {
            return Ok(());
        }

        change.await?;
        self.leader.record_event(decision).await?;
        // Store the request's key, so that a retry is recognised above.
        self.raft.write_for(client, key.of(RecordRequest)).await
    }
}
