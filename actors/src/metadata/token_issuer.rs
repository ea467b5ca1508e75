//! Issues tokens for storage nodes, on the metadata leader.

use dfs_core::limit::READ_TOKEN_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::{Permission, StoreKey, Token};
use dfs_core::placement::location::Domains;
use dfs_core::types::id::NodeId;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::GroupPlacement;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::{Allocation, StorageNodes};
use std::sync::Arc;
use std::time::Duration;

/// Issues tokens for all registered storage nodes.
#[derive(Clone)]
pub struct TokenIssuer {
    nodes: Arc<StorageNodes>,
    now: ClusterTime,
    expires: ClusterTime,
}

impl TokenIssuer {
    /// Creates an issuer for the storage nodes that this metadata node knows.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the cluster is not initialised.
    pub fn new(raft: &RaftHandle) -> Result<TokenIssuer, Refusal> {
        let settings = raft.state().settings.ok_or(Refusal::Unavailable)?;
        let now = raft.cluster_time();
        Ok(TokenIssuer {
            nodes: raft.storage_nodes(),
            now,
            expires: now.plus(settings.token_lifetime()),
        })
    }

    /// Returns an issuer whose tokens expire at `expires`.
    pub fn until(self, expires: ClusterTime) -> TokenIssuer {
        TokenIssuer { expires, ..self }
    }

    /// Issues a token for a storage node. Returns `None` if the node never registered.
    pub fn issue(&self, node: NodeId, permission: &Permission<'_>) -> Option<Token> {
        self.nodes.key(node).map(|key| key.issue(permission, self.expires))
    }

    /// Returns the key of a storage node, or `None` if the node never registered.
    pub fn key(&self, node: NodeId) -> Option<StoreKey> {
        self.nodes.key(node)
    }

    /// Signs the choice of storage nodes, so that any leader can verify it when the client commits.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the cluster is not initialised.
    pub fn permit(&self, placement: &GroupPlacement, client: &str) -> Result<Token, Refusal> {
        let key = self.nodes.leader_key().ok_or(Refusal::Unavailable)?;
        Ok(key.issue(&placement.permission(client), self.expires))
    }

    /// Turns an allocation into a placement, with node addresses and write tokens for `client`.
    pub fn placement(&self, allocation: Allocation, client: &str) -> GroupPlacement {
        let Allocation { blob, group, epoch, chunk_size, write_quorum, nodes } = allocation;
        let nodes = self.addresses(nodes);
        let domains: Vec<_> =
            nodes.iter().map(|address| self.nodes.domains(address.node)).collect();
        // Clients only compare failure domains, so replace the ids with small numbers.
        let domains = Domains::renumbered(&domains);

        // The tokens are derived from the placement, so build it without them first.
        let placement = GroupPlacement {
            blob,
            group,
            epoch,
            chunk_size,
            write_quorum,
            nodes,
            domains,
            tokens: Vec::new(),
        };
        let tokens = self.issue_all(&placement.nodes, &placement.permission(client));
        GroupPlacement { tokens, ..placement }
    }

    /// Returns an issuer for read tokens.
    ///
    /// The tokens expire after [`READ_TOKEN_MS`], because storage nodes do not learn when a grant
    /// is withdrawn.
    pub fn for_reads(&self) -> TokenIssuer {
        self.clone().until(self.now.plus(Duration::from_millis(READ_TOKEN_MS)))
    }

    /// Returns the addresses of `nodes`, and a short-lived token with `permission` for each.
    pub fn readable(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        permission: &Permission<'_>,
    ) -> (Vec<NodeAddress>, Vec<Token>) {
        let nodes = self.addresses(nodes);
        let tokens = self.for_reads().issue_all(&nodes, permission);
        (nodes, tokens)
    }

    /// Returns the addresses of `nodes`, skipping any node that never registered.
    pub fn addresses(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeAddress> {
        let records = nodes.into_iter().filter_map(|node| self.nodes.get(node));
        records.map(|record| NodeAddress { node: record.node, address: record.address }).collect()
    }

    fn issue_all(&self, nodes: &[NodeAddress], permission: &Permission<'_>) -> Vec<Token> {
        nodes.iter().filter_map(|address| self.issue(address.node, permission)).collect()
    }
}
