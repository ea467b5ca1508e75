//! Forwards requests of clients that cannot reach the leader.

use super::NamespaceServer;
use dfs_core::id::Role;
use dfs_core::limit::METADATA_ATTEMPT_MS;
use dfs_core::refusal::Refusal;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{ForwardRequest, ServeForwarded};
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::Exchange;
use dfs_transport::peers::{ConnectionClass, Destination};
use std::time::Duration;

impl NamespaceServer {
    /// Sends a client's request to the leader, and the reply to the client. The leader serves the request itself, so it
    /// is never forwarded twice.
    pub(super) async fn forward(&self, inbound: InboundRequest) {
        // If the client has disconnected, it repeats the request when it still needs the reply.
        let _ = match self.open_at_leader(&inbound).await {
            Ok(leader) => inbound.exchange.reply_from(leader).await,
            Err(refusal) => inbound.exchange.refuse(refusal).await,
        };
    }

    /// Sends the request to the leader in the name of the client.
    async fn open_at_leader(&self, inbound: &InboundRequest) -> Result<Exchange, Refusal> {
        let request: ForwardRequest = inbound.decode()?;
        let leader = self.raft.leadership().leader;
        // If this node has become the leader, the client can reach the leader itself.
        let Some(NodeAddress { node, address }) = leader.filter(|_| !self.raft.is_leader()) else {
            return Err(Refusal::NotLeader { leader });
        };
        let to = Destination { address, role: Role::Metadata, node: Some(node) };
        let (client, role) = (inbound.peer.name.clone(), inbound.peer.role);
        let forwarded = ServeForwarded { client, role, key: inbound.key, build: inbound.build, request };
        let silence = Duration::from_millis(METADATA_ATTEMPT_MS);
        // The Raft protocol uses the other connection, so clients cannot delay it.
        let class = ConnectionClass::Bulk;
        let opened = self.endpoint.peers().open_patiently(&to, class, &forwarded, silence, inbound.deadline).await;
        let mut exchange = opened.map_err(|_| Refusal::Unavailable)?;
        exchange.finish().await.map_err(|_| Refusal::Unavailable)?;
        Ok(exchange)
    }
}
