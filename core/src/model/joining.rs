//! Invitations, the holders of keys, and the issuer that signs their certificates. See
//! docs/internals/identity.md.

use crate::limit::{HOST_NODES_MAX, INVITATIONS_MAX};
use crate::types::checksum::Digest;
use crate::types::id::{KeyId, NodeId, NodeName, Role};
use crate::types::time::WallTime;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// An Ed25519 public key (RFC 8032, section 5.1.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    /// The DER bytes before the key in a `SubjectPublicKeyInfo` (RFC 8410, section 4).
    const PREFIX: [u8; 12] =
        [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

    /// Reads a `SubjectPublicKeyInfo` in DER. Returns `None` for other kinds of keys.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Option<PublicKey> {
        der.strip_prefix(&PublicKey::PREFIX)?.try_into().ok().map(PublicKey)
    }

    /// Returns the `SubjectPublicKeyInfo` in DER.
    #[must_use]
    pub fn to_der(self) -> Vec<u8> {
        [&PublicKey::PREFIX[..], &self.0].concat()
    }

    /// Returns the key's id, which is a prefix of the digest of its DER encoding.
    #[must_use]
    pub fn id(self) -> KeyId {
        let digest = Digest::of(&self.to_der());
        KeyId(std::array::from_fn(|byte| digest.0[byte]))
    }
}

/// An Ed25519 private key (RFC 8032, section 5.1.5).
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey(pub [u8; 32]);

impl PrivateKey {
    /// A placeholder for a key that must not be revealed.
    pub const HIDDEN: PrivateKey = PrivateKey([0; 32]);
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(hidden)")
    }
}

/// The role in which the holder of an invitation may join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum InvitedRole {
    /// A host with storage nodes.
    #[display("storage")]
    Storage,
    /// A host with a metadata node, and with storage nodes if it has disks for them.
    #[display("metadata")]
    Metadata,
    /// A host with an S3 gateway.
    #[display("gateway")]
    Gateway,
    /// A client of the user with this name.
    #[display("user {_0}")]
    User(String),
    /// An administrator with this name.
    #[display("admin {_0}")]
    Admin(String),
}

/// An invitation, without its private key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationInfo {
    /// The id of the invitation's key, which also identifies the invitation.
    pub key: KeyId,
    /// The role that the invitation offers.
    pub role: InvitedRole,
    /// How many times the invitation can be used.
    pub uses: u32,
    /// How many times the invitation has been used.
    pub used: u32,
    /// When the invitation expires, by the leader's clock.
    pub expires: WallTime,
    /// The administrator who created the invitation.
    pub by: String,
    /// The key that the administrator used to create the invitation.
    pub by_key: KeyId,
    /// True if an administrator revoked the invitation.
    pub is_revoked: bool,
}

impl InvitationInfo {
    /// Returns true if a user has made this invitation in the console, for one machine of their own.
    #[must_use]
    pub fn is_personal(&self) -> bool {
        self.uses == 1
            && self.by_key == KeyId::of_sign_in(&self.by)
            && self.role == InvitedRole::User(self.by.clone())
    }
}

/// Revokes an invitation. Users and hosts that already joined with it are not affected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeInvitation {
    /// The id of the invitation.
    pub key: KeyId,
}

/// The user, node or host for which the cluster certified a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHolder {
    /// The role in the certificates.
    pub role: Role,
    /// The name in the certificates: a user name, or the number of a node or host.
    pub name: String,
    /// The name of the host that has the key, unless it belongs to a user.
    pub host: Option<String>,
}

impl KeyHolder {
    /// Returns the name of the node or gateway that holds the key; `None` for a user or host.
    #[must_use]
    pub fn node(&self) -> Option<NodeName> {
        // Only the roles of nodes and gateways form a valid node name, so parsing fails for others.
        format!("{}-{}", self.role, self.name).parse().ok()
    }
}

impl From<NodeName> for KeyHolder {
    /// Returns the holder for a node that has no host yet.
    fn from(node: NodeName) -> KeyHolder {
        KeyHolder { role: node.role, name: node.id.to_string(), host: None }
    }
}

impl fmt::Display for KeyHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.node(), &self.host) {
            (Some(node), _) => node.fmt(f),
            (None, Some(host)) => write!(f, "host {host}"),
            (None, None) => write!(f, "{} {}", self.role, self.name),
        }
    }
}

/// Removes a host whose nodes were removed, and revokes all its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveHost {
    /// The name of the host.
    pub name: String,
}

/// Sets the intermediate authority that signs the cluster's certificates.
///
/// Earlier issuers stay valid until they are revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetIssuer {
    /// The issuer's certificate in DER, signed by the root key.
    pub certificate: Vec<u8>,
    /// The id of the issuer's key.
    pub id: KeyId,
    /// The issuer's private key. Backups do not contain it.
    pub key: PrivateKey,
}

/// Revokes all issuers older than a given one, including issuers lost in recoveries.
///
/// Returns the revoked keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeIssuers {
    /// The first issuer that stays valid.
    pub before: KeyId,
}

/// An intermediate authority of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerInfo {
    /// The id of the issuer's key.
    pub id: KeyId,
    /// A removed metadata node that knows the issuer's private key, if any.
    pub known_to: Option<NodeId>,
}

/// Why a request about invitations, hosts or certificates is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinRefusal {
    /// The cluster has no invitation with this key.
    #[error("the cluster does not know this invitation")]
    UnknownInvitation,
    /// The invitation has expired.
    #[error("the invitation has expired")]
    Expired,
    /// The invitation has no uses left.
    #[error("the invitation is used up")]
    UsedUp,
    /// The invitation was revoked.
    #[error("the invitation was revoked")]
    Revoked,
    /// The role of the invitation or host does not allow the requested nodes.
    #[error("the invitation is for a different role")]
    OtherRole,
    /// The cluster already has [`INVITATIONS_MAX`] invitations.
    #[error("there are already {INVITATIONS_MAX} unexpired invitations")]
    TooManyInvitations,
    /// The host has reached its lifetime limit of [`HOST_NODES_MAX`] nodes.
    #[error("a host cannot have more than {HOST_NODES_MAX} nodes")]
    TooManyNodes,
    /// A key in the request belongs to somebody else.
    #[error("this key is in use by another node or user")]
    KeyInUse,
    /// The sender's clock differs from the leader's by this much.
    #[error(
        "this machine's clock and the cluster's differ by {} minutes",
        .0.as_secs() / 60
    )]
    ClockDiffers(Duration),
    /// An external authority issues the cluster's certificates.
    #[error("this cluster does not sign certificates: they come from an external authority")]
    NoIssuer,
    /// The metadata was recovered from a backup, which lacks the key of the issuer.
    #[error("the cluster lost its signing key in a recovery")]
    IssuerLost,
    /// The issuer is revoked, or was not signed by this cluster's root key.
    #[error("this is not the recovery key for this cluster")]
    ForeignIssuer,
    /// The current issuer cannot be revoked.
    #[error("the cluster signs with this key")]
    IssuerInUse,
    /// The cluster never certified this key, or its record was lost in a metadata recovery.
    #[error("the cluster does not know this key")]
    UnknownKey,
    /// No host with this name has joined.
    #[error("the cluster does not know this host")]
    UnknownHost,
    /// This node must be removed before its host.
    #[error("{0} on this host is still in the cluster")]
    HostHasNode(NodeName),
    /// The host's record was lost in a recovery, and another host has taken its name.
    #[error("another host has this name")]
    NameInUse,
}
