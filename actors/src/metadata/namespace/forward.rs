//! Forwards requests for clients that cannot reach the leader.

use super::{ACKNOWLEDGING_METHODS, NamespaceServer};
use dfs_core::limit::METADATA_ATTEMPT_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{ForwardRequest, ServeForwarded};
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::Exchange;
use dfs_transport::peers::{ConnectionClass, Destination};
use std::time::Duration;

/// No request that renews or ends read leases is larger than this.
const ACKNOWLEDGEMENT_BYTES_MAX: usize = 64;

/// Returns true if `inbound` asks to forward a request that renews or ends read leases.
pub(super) fn encloses_acknowledgement(inbound: &InboundRequest) -> bool {
    inbound.message.len() <= ACKNOWLEDGEMENT_BYTES_MAX
        && inbound
            .decode::<ForwardRequest>()
            .is_ok_and(|request| ACKNOWLEDGING_METHODS.contains(&request.method))
}

impl NamespaceServer<'_> {
    /// Relays a client's request to the leader, and the reply back to the client.
    ///
    /// A request is never forwarded twice.
    pub(super) async fn forward(&self, inbound: InboundRequest) {
        // Ignore a failed send. A disconnected client retries if it still needs the reply.
        let _ = match self.open_at_leader(&inbound).await {
            Ok(leader) => inbound.exchange.reply_from(leader).await,
            Err(refusal) => inbound.exchange.refuse(refusal).await,
        };
    }

    /// Sends the request to the leader on the client's behalf, and returns the open exchange.
    async fn open_at_leader(&self, inbound: &InboundRequest) -> Result<Exchange, Refusal> {
        let request: ForwardRequest = inbound.decode()?;
        let leader = self.leader.raft.leadership().leader;
        let NodeAddress { node, address } = match leader {
            Some(leader) if !self.leader.raft.is_leader() => leader,
            // Either there is no leader, or it is this node, which the client can reach directly.
            _ => return Err(Refusal::NotLeader { leader }),
        };

        let destination = Destination::metadata(node, address);
        let client = inbound.peer.name.clone();
        let role = inbound.peer.role;
        let forwarded = ServeForwarded {
            client,
            role,
            key: inbound.key,
            is_session: inbound.peer.is_session,
            build: inbound.build,
            request,
        };
        let silence_max = Duration::from_millis(METADATA_ATTEMPT_MS);

        // Use the bulk connection, so that client requests cannot delay Raft messages. But the
        // requests that wait for an acknowledgement could use up that connection's streams.
        let class = if encloses_acknowledgement(inbound) {
            ConnectionClass::Control
        } else {
            ConnectionClass::Bulk
        };
        let result = self
            .node
            .endpoint
            .peers()
            .open_patiently(&destination, class, &forwarded, silence_max, inbound.deadline)
            .await;
        let mut exchange = result.map_err(|_| Refusal::Unavailable)?;
        exchange.finish().await.map_err(|_| Refusal::Unavailable)?;
        Ok(exchange)
    }
}
