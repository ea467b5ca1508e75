//! Serves requests about references to blobs.

use super::NamespaceServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{
    Abandon, GroupPage, Health, LocateOpenBlob, NodeMode, Once, ReferenceFate,
};
use dfs_metadata::{AbandonReference, Caller, NodeRecord};
use tokio::time::Instant;

impl NamespaceServer {
    /// Returns the locations and read tokens for the chunks of an unfinished upload.
    pub(super) async fn locate_open(
        &self,
        request: LocateOpenBlob,
        client: &Caller,
    ) -> Result<GroupPage, Refusal> {
        let groups = self.read(client, move |access| access.locate_open_blob(&request)).await?;
        self.with_tokens(groups, client)
    }

    /// Gives up on lost data: abandons one reference to it, such as a file or an old version.
    ///
    /// The command's `present` field lists the nodes whose replicas may still be readable. It
    /// leaves out only the nodes that are known to be dead and are not in maintenance.
    pub(super) async fn abandon(
        &self,
        once: Once<Abandon>,
        client: &Caller,
        deadline: Instant,
    ) -> Result<ReferenceFate, Refusal> {
        self.raft.read_index().await?;
        let nodes: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let status = self.node_status(&nodes, deadline).await?;

        let time = self.raft.cluster_time();
        let is_in_maintenance =
            |node: &NodeRecord| matches!(node.mode.at(time), NodeMode::Maintenance { .. });
        let present_nodes = nodes
            .iter()
            .zip(status)
            .filter(|(node, status)| status.health != Health::Dead || is_in_maintenance(node));

        let command = AbandonReference {
            request: once.request,
            present: present_nodes.map(|(node, _)| node.node).collect(),
        };
        Ok(self.raft.write_for(client, once.key.of(command)).await?.fate)
    }
}
