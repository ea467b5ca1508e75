//! The list of all credentials: everything that gives access to the cluster. See
//! docs/internals/identity.md.

use super::Grant;
use crate::model::{
    AccessKeyInfo, CredentialId, ExternalIdentity, GroupMembership, InvitationInfo, KeyHolder,
    Maker, Principal,
};
use crate::types::id::{KeyId, NodeId, Role};
use crate::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use strum::IntoStaticStr;

/// A key, invitation, grant, membership, provider or binding that gives access to the cluster.
///
/// Temporary keys have no row, and end with their access key or binding.
///
/// Code that lists, revokes or recovers credentials must match this enum without a wildcard, so
/// that it cannot miss a new kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// The key of a user or administrator.
    UserKey(KeyId, KeyHolder),
    /// The key of a metadata node, storage node or gateway.
    NodeKey(KeyId, KeyHolder),
    /// The key of a host.
    HostKey(KeyId, KeyHolder),
    /// A key with which the cluster signs, or has signed, certificates.
    Issuer {
        /// The id of the signing key.
        key: KeyId,
        /// True if this is the cluster's current signing key.
        is_present: bool,
    },
    /// An invitation that has not expired.
    Invitation(InvitationInfo),
    /// An access key for S3.
    AccessKey(AccessKeyInfo),
    /// A set of rights on a directory, granted to a user or group in one step.
    Grant(Grant),
    /// A user's membership of a group.
    Membership(GroupMembership),
    /// The identity provider with this issuer.
    Provider(String),
    /// The binding of this user to a person at a provider.
    Binding(String, ExternalIdentity),
    /// The password of this user. Sessions of the console end with their password or binding.
    Password(String),
}

impl Credential {
    /// Returns the kind of key credential that matches the holder's role.
    #[must_use]
    pub fn of_key(key: KeyId, holder: KeyHolder) -> Credential {
        match holder.role {
            Role::Client | Role::Admin | Role::Joiner => Credential::UserKey(key, holder),
            Role::Metadata | Role::Storage | Role::Gateway => Credential::NodeKey(key, holder),
            Role::Host => Credential::HostKey(key, holder),
        }
    }

    /// Returns the id of the credential.
    #[must_use]
    pub fn id(&self) -> CredentialId {
        match self {
            Credential::UserKey(key, _)
            | Credential::NodeKey(key, _)
            | Credential::HostKey(key, _) => CredentialId::Key(*key),
            Credential::Issuer { key, .. } => CredentialId::Issuer(*key),
            Credential::Invitation(info) => CredentialId::Invitation(info.key),
            Credential::AccessKey(info) => CredentialId::AccessKey(info.id.clone()),
            Credential::Grant(grant) => {
                CredentialId::Grant(grant.directory, grant.principal.clone(), grant.rights)
            }
            Credential::Membership(membership) => CredentialId::Membership(membership.clone()),
            Credential::Provider(issuer) => CredentialId::Provider(issuer.clone()),
            Credential::Binding(user, _) => CredentialId::Binding(user.clone()),
            Credential::Password(user) => CredentialId::Password(user.clone()),
        }
    }

    /// Returns the user who must be enabled for the credential to work.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Credential::UserKey(_, holder) => Some(&holder.name),
            Credential::Invitation(info) => Some(&info.by),
            Credential::AccessKey(info) => Some(&info.user),
            Credential::Grant(Grant { principal: Principal::User(user), .. })
            | Credential::Binding(user, _)
            | Credential::Password(user)
            | Credential::Membership(GroupMembership { user, .. }) => Some(user),
            Credential::NodeKey(..)
            | Credential::Provider(_)
            | Credential::HostKey(..)
            | Credential::Issuer { .. }
            | Credential::Grant(Grant { principal: Principal::Group(_), .. }) => None,
        }
    }

    /// Returns the key and its holder, if this credential is the key of a user, node or host.
    #[must_use]
    pub fn held_key(&self) -> Option<(KeyId, &KeyHolder)> {
        match self {
            Credential::UserKey(key, holder)
            | Credential::NodeKey(key, holder)
            | Credential::HostKey(key, holder) => Some((*key, holder)),
            Credential::Issuer { .. }
            | Credential::Invitation(_)
            | Credential::AccessKey(_)
            | Credential::Grant(_)
            | Credential::Membership(_)
            | Credential::Provider(_)
            | Credential::Password(_)
            | Credential::Binding(..) => None,
        }
    }

    /// Returns the key that is recorded as the maker of whatever this credential makes.
    #[must_use]
    pub fn acting_key(&self) -> Option<KeyId> {
        match self {
            Credential::Password(user) | Credential::Binding(user, _) => {
                Some(KeyId::of_sign_in(user))
            }
            _ => Some(self.held_key()?.0),
        }
    }
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credential::UserKey(key, holder)
            | Credential::NodeKey(key, holder)
            | Credential::HostKey(key, holder) => {
                write!(f, "key {key} of {holder}")
            }
            Credential::Issuer { key, .. } => write!(f, "signing key {key}"),
            Credential::Invitation(info) => write!(f, "invitation {} for {}", info.key, info.role),
            Credential::AccessKey(info) => write!(f, "access key {} of {}", info.id, info.user),
            Credential::Grant(Grant { name, principal, rights, .. }) => {
                write!(f, "grant of {rights} on {} to {principal}", name.or_root())
            }
            Credential::Membership(membership) => membership.fmt(f),
            Credential::Provider(issuer) => write!(f, "provider {issuer}"),
            Credential::Password(user) => write!(f, "password of {user}"),
            Credential::Binding(user, identity) => write!(f, "binding of {user} to {identity}"),
        }
    }
}

/// Whether the cluster accepts a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum CredentialState {
    /// The cluster accepts the credential.
    Valid,
    /// The recovered metadata has no record of the key, so it is refused until an administrator
    /// admits it.
    Waiting,
    /// The key of a metadata node that its host no longer lists. It is accepted until it is revoked.
    Replaced,
    /// The credential was revoked, either directly or together with its creator or its user.
    Revoked,
    /// The invitation has no uses left.
    #[strum(to_string = "used")]
    UsedUp,
    /// The credential is refused while its user is disabled or paused.
    Disabled,
}

impl CredentialState {
    /// Returns true if the credential is permanently invalid.
    #[must_use]
    pub fn has_ended(self) -> bool {
        match self {
            CredentialState::Valid
            | CredentialState::Waiting
            | CredentialState::Replaced
            | CredentialState::Disabled => false,
            CredentialState::Revoked | CredentialState::UsedUp => true,
        }
    }

    /// Returns the state in one word, such as `valid`.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
    }
}

/// A credential with its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialInfo {
    /// The credential.
    pub credential: Credential,
    /// Whether the cluster accepts the credential.
    pub state: CredentialState,
    /// Who created the credential. For a grant, this is whoever last added rights to it.
    pub maker: Maker,
    /// When the credential was created or first used, if known.
    pub made: Option<WallTime>,
    /// The host on which the credential was created, if known.
    pub host: Option<String>,
    /// When a key's certificate, an access key or an invitation expires, if known.
    pub expiry: Option<KeyExpiry>,
}

/// When the newest known certificate of a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyExpiry {
    /// The end of the certificate's validity.
    pub time: WallTime,
    /// True if the key may have a later certificate, because no expiry is recorded for it.
    pub is_estimate: bool,
    /// True if `time` has passed, by the leader's clock.
    pub has_passed: bool,
}

/// Users' keys that expire soon or have expired, with the details of the most urgent one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiringKeys {
    /// Number of keys.
    pub count: u64,
    /// The most urgent key.
    pub key: KeyId,
    /// Its user.
    pub holder: KeyHolder,
    /// True if that user belongs to a mirror.
    pub is_mirror: bool,
    /// When that key expires.
    pub expiry: KeyExpiry,
}

/// Lists a page of the credentials. An empty page is the last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListCredentials {
    /// The last credential of the previous page.
    pub after: Option<CredentialId>,
}

/// Asks what still blocks clients after a recovery: missing revocation lists and unknown keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowAdmission {}

/// The reply to [`ShowAdmission`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmissionWaits {
    /// The storage nodes that have not sent back their revocation lists. Clients have to wait until
    /// they do.
    pub lists: Vec<NodeId>,
    /// Number of keys that an administrator has yet to admit.
    pub keys: u32,
}
