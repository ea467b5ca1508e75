//! Serves requests about the trash, unfinished uploads and other references to blobs.

use super::FileServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::time::Timestamp;
use dfs_core::wire::metadata::{
    Abandon, DeletedPage, GroupPage, Health, ListDeleted, LocateOpenBlob, NodeMode, Once,
    ReferenceFate,
};
use dfs_metadata::{self as meta, AbandonReference, Caller, NodeRecord};
use tokio::time::Instant;

impl FileServer<'_> {
    /// Returns a page of the trash.
    pub(crate) async fn list_deleted(
        &self,
        request: ListDeleted,
        client: &Caller,
    ) -> Result<DeletedPage, Refusal> {
        let now = Timestamp { cluster: self.raft.cluster_time(), wall: self.leader.now() };
        self.leader.read(client, move |access| meta::list_deleted(access, now, &request)).await
    }

    /// Returns the locations and read tokens for the chunks of an unfinished upload.
    pub(crate) async fn locate_open(
        &self,
        request: LocateOpenBlob,
        client: &Caller,
    ) -> Result<GroupPage, Refusal> {
        let groups = self
            .leader
            .read(client, move |access| meta::locate_open_blob(access, &request))
            .await?;
        self.with_tokens(groups, client)
    }

    /// Gives up on lost data: abandons one reference to it, such as a file or an old version.
    ///
    /// The command's `present` field lists the nodes whose replicas may still be readable. It
    /// leaves out only the nodes that are known to be dead and are not in maintenance.
    pub(crate) async fn abandon(
        &self,
        once: Once<Abandon>,
        client: &Caller,
        deadline: Instant,
    ) -> Result<ReferenceFate, Refusal> {
        self.raft.read_index().await?;
        let nodes: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let status = self.survey.node_status(&nodes, deadline).await?;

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
