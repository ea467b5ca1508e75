//! The requests with which machines and users join, and renew their certificates. None of them has the private key of its sender.

use crate::encoding;
use crate::format::FormatLevel;
use crate::id::{ClusterId, KeyId, Role};
use crate::model::{InvitedRole, KeyHolder, NodeAddress, PublicKey};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// A certificate and then that of its issuer, each in DER.
pub type CertificateChain = Vec<Vec<u8>>;

/// Makes an invitation, and returns its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invite {
    /// The key of the invitation, which the sender has drawn.
    pub key: PublicKey,
    /// What it is for.
    pub role: InvitedRole,
    /// How often it can be used.
    pub uses: u32,
    /// For how long, at most [`INVITATION_VALIDITY_MAX_MS`](crate::limit::INVITATION_VALIDITY_MAX_MS).
    pub validity: Duration,
}

/// Lists the invitations that have not expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListInvitations {}

/// A public key with the proof that the sender has the private one. Otherwise it could claim the key of another, and have it revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvenKey {
    /// The key.
    pub key: PublicKey,
    /// Its signature of [`ProvenKey::message`].
    pub signature: Vec<u8>,
}

impl ProvenKey {
    /// Returns what is signed for a request that is sent with the key `sender`.
    #[must_use]
    pub fn message(sender: KeyId) -> Vec<u8> {
        encoding::encode(&("dfs join", sender))
    }
}

/// Asks for the certificates of a user, or of a host and its new nodes. The sender is an invitation, or a host that adds disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The key of the user or host.
    pub holder: ProvenKey,
    /// The name that a new host asks for.
    pub name: String,
    /// The roles and keys of the new nodes.
    pub nodes: Vec<(Role, ProvenKey)>,
    /// The time by the clock of the sender.
    pub time: WallTime,
}

/// The reply to [`Join`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The metadata nodes.
    pub members: Vec<NodeAddress>,
    /// The name and the certificate for each key, in the order of the request.
    pub certificates: Vec<(KeyHolder, CertificateChain)>,
}

/// Makes the leader try to connect to some ports. The sender can watch whether packets arrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbePorts {
    /// The role of the node that is or will be at each address.
    pub targets: Vec<(Role, SocketAddr)>,
}

/// The reply to [`ProbePorts`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbedPorts {
    /// For each target, true if a node with its role has responded.
    pub responded: Vec<bool>,
    /// The time by the clock of the leader.
    pub time: WallTime,
    /// The format level of the cluster, which the build of a new node must support.
    pub level: FormatLevel,
}

/// Asks for a new certificate for the key of the sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewCertificate {
    /// The present certificate. Only its key counts, unless the root key has signed it.
    pub chain: CertificateChain,
}

/// Lists the issuers that are not revoked. The cluster signs with the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListIssuers {}

/// Lists a page of the keys that the cluster has certified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListHolders {
    /// The last key of the previous page.
    pub after: Option<KeyId>,
}

/// The regular report of the service of a machine. The reply has those of its storage nodes that are silent or refuse chunks, so that
/// the service tests their disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportHost {
    /// Its nodes. The leader stores this if it has changed.
    pub description: crate::model::HostDescription,
    /// Its gateways that are running.
    pub gateways: Vec<crate::id::NodeId>,
}
