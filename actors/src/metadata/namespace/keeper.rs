//! Serves the requests about the keepers of bytes.

use super::{NamespaceArguments, respond};
use dfs_core::meta::{Caller, GiveUpKeeper, NodeRecord};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    FindKeepers, GiveUp, GroupPage, Health, KeeperFate, ListKeepers, ListKeptBlobs, LocateOpenBlob, NodeMode, Once,
    SetKeeperCopies,
};
use dfs_transport::endpoint::InboundRequest;
use tokio::time::Instant;

impl NamespaceArguments {
    /// Serves a request about keepers, and passes others on.
    pub(super) async fn serve_keepers(&self, inbound: InboundRequest, client: &Caller) {
        match inbound.method {
            ListKeepers::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_keepers(&request))).await;
            }
            ListKeptBlobs::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.list_kept_blobs(&request))).await;
            }
            FindKeepers::METHOD => {
                respond(inbound, |request, _| self.read(client, move |access| access.find_keepers(&request))).await;
            }
            LocateOpenBlob::METHOD => respond(inbound, |request, _| self.locate_open(request, client)).await,
            Once::<SetKeeperCopies>::METHOD => {
                let set = async |request: Once<SetKeeperCopies>, _| Ok(self.record(client, request).await?.after);
                respond(inbound, set).await;
            }
            Once::<GiveUp>::METHOD => {
                respond(inbound, |request, deadline| self.give_up(request, client, deadline)).await;
            }
            _ => Box::pin(self.serve_objects(inbound, client)).await,
        }
    }

    async fn locate_open(&self, request: LocateOpenBlob, client: &Caller) -> Result<GroupPage, Refusal> {
        self.with_tokens(self.read(client, move |access| access.locate_open_blob(&request)).await?, client)
    }

    /// Adds the nodes whose copies may still be read. A new leader counts all that it has not heard from.
    async fn give_up(&self, once: Once<GiveUp>, client: &Caller, deadline: Instant) -> Result<KeeperFate, Refusal> {
        self.raft.read_index().await?;
        let nodes: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let (status, time) = (self.node_status(&nodes, deadline).await?, self.raft.cluster_time());
        let is_expected = |node: &NodeRecord| matches!(node.mode.at(time), NodeMode::Maintenance { .. });
        let present =
            nodes.iter().zip(status).filter(|(node, status)| status.health != Health::Dead || is_expected(node));
        let command = GiveUpKeeper { request: once.request, present: present.map(|(node, _)| node.node).collect() };
        Ok(self.record(client, once.key.of(command)).await?.fate)
    }
}
