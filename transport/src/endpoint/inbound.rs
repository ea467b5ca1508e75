//! Requests that peers send to this node, and the interface that handles them.

use crate::exchange::Exchange;
use crate::identity::PeerIdentity;
use crate::peers::{ConnectionClass, Peers};
use bytes::Bytes;
use dfs_core::format::build::Build;
use dfs_core::model::Signer;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{ClusterIdentity, Incarnation, KeyId, MountId};
use dfs_core::types::position::LeaderTime;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{HolderHeader, WriteIntent};
use dfs_core::wire::{self, Request, Service};
use std::net::SocketAddr;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

/// Handles the requests that peers send to this node.
pub trait Dispatch: Send + Sync + 'static {
    /// Handles one request, on the thread that received it. Longer work belongs in a task.
    ///
    /// If the request's exchange is dropped without a response, the request fails at the peer.
    fn dispatch(&self, inbound: InboundRequest);
}

/// A request that a peer sent to this node.
#[derive(Debug)]
pub struct InboundRequest {
    /// The role and name of the sender, from its certificate.
    pub peer: PeerIdentity,
    /// The id of the key in the sender's certificate.
    pub key: KeyId,
    /// When the sender's certificate became valid.
    ///
    /// Absent for a forwarded request, and if the cluster's intermediate authority signed the
    /// certificate, because that date is not trusted.
    pub signed_after: Option<WallTime>,
    /// When the sender's certificate expires. Absent for a forwarded request.
    pub expires: Option<WallTime>,
    /// The node that forwarded the request, and vouches for `peer` and `key`.
    ///
    /// The [`Dispatch`] sets it when it unwraps the request.
    pub forwarder: Option<Box<PeerPublicKey>>,
    /// The S3 client (an access key, or anonymous) on whose behalf a gateway sent the request.
    ///
    /// The [`Dispatch`] sets it when it unwraps the request.
    pub signer: Option<Signer>,
    /// When the gateway last saw the S3 client that requested this change.
    ///
    /// The [`Dispatch`] sets it when it unwraps the request.
    pub seen: Option<LeaderTime>,
    /// The user of the signer's access key, once the server has looked it up.
    pub key_user: Option<String>,
    /// Present if a holder of read leases has sent the request.
    ///
    /// The [`Dispatch`] sets it when it unwraps the request.
    pub envelope: Option<Box<HolderEnvelope>>,
    /// The UDP address of the sender.
    pub address: SocketAddr,
    /// The cluster that the sender belongs to. Absent if the sender did not know it when it
    /// connected.
    pub cluster: Option<ClusterIdentity>,
    /// The sender's incarnation, if it is a storage node that had registered when it connected.
    pub incarnation: Option<Incarnation>,
    /// What the connection is used for: small messages or bulk data.
    pub class: ConnectionClass,
    /// The sender's software version.
    ///
    /// The reply must not contain enum variants from a format level that the sender does not
    /// support.
    pub build: Build,
    /// The service that the request is for.
    pub service: Service,
    /// The number of the requested method within the service.
    pub method: u8,
    /// The version of the request's message format.
    pub version: u8,
    /// When the sender stops waiting for a response.
    pub deadline: Instant,
    /// The content of the request, still encoded.
    pub message: Bytes,
    /// The stream for the response and for further data.
    pub exchange: Exchange,
    /// The outgoing connections of the thread that received the request.
    pub peers: Peers,
    /// Reserves memory for the message, within the limit for all messages of the endpoint.
    pub(super) permit: OwnedSemaphorePermit,
}

/// The fields that a mount sends along with an enclosed request.
#[derive(Clone, Debug)]
pub struct HolderEnvelope {
    /// The mount.
    pub mount: MountId,
    /// The mount's epoch. Absent between two epochs.
    pub holder: Option<HolderHeader>,
    /// The cached items that the request changes.
    pub intent: Option<WriteIntent>,
}

/// A peer with the key that it has presented.
#[derive(Clone, Debug)]
pub struct PeerPublicKey {
    /// The role and name in the certificate.
    pub peer: PeerIdentity,
    /// The id of the key in the certificate.
    pub key: KeyId,
    /// See [`InboundRequest::signed_after`].
    pub signed_after: Option<WallTime>,
}

impl InboundRequest {
    /// Returns the sender with its key.
    #[must_use]
    pub fn peer_key(&self) -> PeerPublicKey {
        PeerPublicKey { peer: self.peer.clone(), key: self.key, signed_after: self.signed_after }
    }

    /// Decodes the content of the request as type `R`.
    ///
    /// # Errors
    /// [`Refusal::UnknownMethod`] if the service, method or version is not that of `R`;
    /// [`Refusal::Malformed`] if the content is not a valid `R`.
    pub fn decode<R: Request>(&self) -> Result<R, Refusal> {
        if (self.service, self.method, self.version) != (R::SERVICE, R::METHOD, R::VERSION) {
            return Err(Refusal::UnknownMethod);
        }

        wire::decode(&self.message).map_err(|_| Refusal::Malformed)
    }

    /// Frees the memory of the request's message and returns the stream for the response.
    #[must_use]
    pub fn into_exchange(self) -> Exchange {
        drop(self.permit);
        self.exchange
    }
}
