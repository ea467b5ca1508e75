//! The origins of credentials, and the commands that admit keys after a recovery.
//!
//! See docs/internals/identity.md.

use super::{AccessKeyId, KeyHolder, Principal, Rights, WithdrawalKind};
use crate::types::id::{InodeId, KeyId, NodeId};
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// Identifies a credential. Listings are sorted by this id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CredentialId {
    /// The key of a user, node or host.
    Key(KeyId),
    /// An intermediate certificate authority of the cluster.
    Issuer(KeyId),
    /// An invitation.
    Invitation(KeyId),
    /// An access key.
    AccessKey(AccessKeyId),
    /// Rights of a user or group on a directory. The cluster records who last added to each broad
    /// right.
    Grant(InodeId, Principal, Rights),
    /// A user's membership of a group.
    Membership(GroupMembership),
    /// The identity provider with this issuer.
    Provider(String),
    /// This user's binding to a provider.
    Binding(String),
    /// This user's password for the console.
    Password(String),
}

/// A user's membership of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[display("membership of {} in the group {}", self.user, self.group)]
pub struct GroupMembership {
    /// The user's name.
    pub user: String,
    /// The group's name.
    pub group: String,
}

/// The creator of a credential.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Maker {
    /// The creator was not recorded: the cluster first saw the credential when it was used.
    #[default]
    Unknown,
    /// The recovery key certified the credential.
    RecoveryKey,
    /// A key's holder created the credential: directly, by invitation, or with an access key.
    Key {
        /// The id of that key.
        key: KeyId,
        /// The name of the key's user, or the role and name of its node or host.
        name: String,
    },
    /// An issuer certified the key, but the cluster has no record of that.
    ///
    /// Either the cluster did not request the certificate, or a recovery lost the record. The id
    /// names the oldest issuer that was valid when the key was first used. The key is valid only as
    /// long as that issuer is.
    Issuer(KeyId),
}

impl Maker {
    /// Returns the key that created the credential, if the cluster knows it.
    #[must_use]
    pub fn key(&self) -> Option<KeyId> {
        match self {
            Maker::Key { key, .. } | Maker::Issuer(key) => Some(*key),
            Maker::Unknown | Maker::RecoveryKey => None,
        }
    }
}

/// Makes the cluster accept a key that it does not know.
///
/// Returns false if it accepts the key already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitKey {
    /// The key.
    pub key: KeyId,
    /// The holder named in the key's certificate. Optional if the key awaits admission.
    pub holder: Option<KeyHolder>,
}

/// Stops waiting for the revocation lists of these storage nodes after a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipRevocationLists {
    /// The nodes.
    pub nodes: Vec<NodeId>,
}

/// Accepts the recovered rights or locks, although the recovery may have lost withdrawals.
///
/// Returns false if the cluster was not waiting for that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmRecovery {
    /// What the administrator has checked.
    pub kind: WithdrawalKind,
}

/// Records the host on which the sender's key was generated.
///
/// Only the first record counts, so someone who steals the key cannot change it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetKeyHost {
    /// The name of the host.
    pub host: String,
}

/// The administrator who has immediate access to a recovered cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryAdmin {
    /// The key.
    pub key: KeyId,
    /// The name in the key's certificate.
    pub name: String,
    /// The host on which the recovery generated the key; absent if the key existed before.
    pub host: Option<String>,
}
