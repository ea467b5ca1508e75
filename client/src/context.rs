//! What all operations of a client share: its connections, and what it knows about the nodes.

use crate::error::ClientError;
use crate::flow::TransferWindow;
use crate::hedging::HedgePolicy;
use crate::leader::LeaderClient;
use crate::peer_health::PeerHealth;
use crate::settings::ClientSettings;
use dfs_core::id::RequestId;
use dfs_core::time::ClusterTime;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::peers::Peers;
use dfs_transport::world::World;

/// The state that all operations of a client share.
#[derive(Debug)]
pub(crate) struct ClientContext {
    pub(crate) world: World,
    pub(crate) settings: ClientSettings,
    pub(crate) peers: Peers,
    pub(crate) leader: LeaderClient,
    pub(crate) peer_health: PeerHealth,
    pub(crate) hedging: HedgePolicy,
    pub(crate) sending: TransferWindow,
    pub(crate) receiving: TransferWindow,
    pub(crate) endpoint: Endpoint,
}

impl ClientContext {
    pub(crate) fn new(
        world: &World,
        endpoint: Endpoint,
        seeds: Vec<HostAddress>,
        settings: ClientSettings,
    ) -> ClientContext {
        ClientContext {
            leader: LeaderClient::new(world.scope.clone(), endpoint.clone(), seeds, settings.clone()),
            peers: endpoint.peers(),
            peer_health: PeerHealth::new(),
            hedging: HedgePolicy::default(),
            sending: TransferWindow::default(),
            receiving: TransferWindow::default(),
            world: world.clone(),
            settings,
            endpoint,
        }
    }

    /// Returns a new request id and the current cluster time. From both, the cluster recognises a repeated request.
    pub(crate) async fn new_request(&self) -> Result<(RequestId, ClusterTime), ClientError> {
        let first_tried = self.leader.time().await?;
        Ok((RequestId(self.world.entropy.wide_number()), first_tried))
    }
}
