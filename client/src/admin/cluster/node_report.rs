//! Asks nodes about themselves. That also works while the cluster has no leader.

use super::{Admin, ClusterNodes};
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::{Leadership, NodeDescription};
use dfs_transport::peers::UnreachableReason;
use futures_util::StreamExt;
use futures_util::future::join_all;
use std::net::SocketAddr;

/// Maximum number of nodes that are asked for their reports at the same time.
const REQUESTS_MAX: usize = 16;

/// What one node reports about itself, or why it did not respond.
#[derive(Clone, Debug)]
pub struct NodeReport {
    /// The node.
    pub name: NodeName,
    /// The address that the request was sent to.
    pub address: SocketAddr,
    /// The node's reply, or the error message.
    pub description: Result<NodeDescription, String>,
}

impl NodeReport {
    /// Returns true if the node refused the request because its disk is full.
    pub(crate) fn is_disk_full(&self) -> bool {
        let reason = UnreachableReason::DiskFull.to_string();
        self.description.as_ref().is_err_and(|error| error.ends_with(&reason))
    }
}

/// What the metadata nodes report while the cluster has no leader.
pub struct Leaderless {
    /// The last leader and the members, according to the first metadata node that responded.
    pub leadership: Leadership,
    /// The report of each member.
    pub members: Vec<NodeReport>,
}

impl Leaderless {
    /// Returns the self-descriptions of the members that responded.
    pub fn descriptions(&self) -> Vec<&NodeDescription> {
        self.members.iter().filter_map(|member| member.description.as_ref().ok()).collect()
    }
}

impl Admin<'_> {
    /// Requests the report of one node, without retries.
    pub async fn node_report(self, name: NodeName, address: SocketAddr) -> NodeReport {
        let description =
            self.describe_node(address, name.role).await.map_err(|error| error.to_string());
        NodeReport { name, address, description }
    }

    /// Requests the reports of all nodes, and returns the metadata nodes' reports first.
    pub async fn node_reports(self, nodes: &ClusterNodes) -> Vec<NodeReport> {
        let metadata = nodes
            .metadata
            .iter()
            .map(|node| (NodeName::metadata(node.address.node), node.address.address));
        let storage = nodes
            .storage
            .iter()
            .map(|node| (NodeName::storage(node.address.node), node.address.address));

        let requests =
            metadata.chain(storage).map(|(name, address)| self.node_report(name, address));
        futures_util::stream::iter(requests).buffered(REQUESTS_MAX).collect().await
    }

    /// Collects each metadata node's own report, to diagnose a cluster without a leader.
    ///
    /// Returns `None` if no node supplies the member list.
    pub async fn leaderless(self) -> Option<Leaderless> {
        let leadership = self.who_leads().await.ok()?;
        let requests: Vec<_> = leadership
            .members
            .iter()
            .map(|member| self.node_report(NodeName::metadata(member.node), member.address))
            .collect();

        Some(Leaderless { members: join_all(requests).await, leadership })
    }
}
