//! Serves the requests about the references of bytes.

use super::NamespaceServer;
use dfs_core::meta::{AbandonReference, Caller, NodeRecord};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{GiveUp, GroupPage, Health, LocateOpenBlob, NodeMode, Once, ReferenceFate};
use tokio::time::Instant;

impl NamespaceServer {
    pub(super) async fn locate_open(&self, request: LocateOpenBlob, client: &Caller) -> Result<GroupPage, Refusal> {
        self.with_tokens(self.read(client, move |access| access.locate_open_blob(&request)).await?, client)
    }

    /// Gives up a reference. The command lists the nodes that are not dead or are in maintenance: their replicas may still be read.
    ///
    /// A new leader also lists the nodes that have not reported to it yet.
    pub(super) async fn give_up(
        &self,
        once: Once<GiveUp>,
        client: &Caller,
        deadline: Instant,
    ) -> Result<ReferenceFate, Refusal> {
        self.raft.read_index().await?;
        let nodes: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let (status, time) = (self.node_status(&nodes, deadline).await?, self.raft.cluster_time());
        let is_expected = |node: &NodeRecord| matches!(node.mode.at(time), NodeMode::Maintenance { .. });
        let present =
            nodes.iter().zip(status).filter(|(node, status)| status.health != Health::Dead || is_expected(node));
        let command = AbandonReference { request: once.request, present: present.map(|(node, _)| node.node).collect() };
        Ok(self.record(client, once.key.of(command)).await?.fate)
    }
}
