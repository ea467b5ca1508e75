//! The records of credential origins, and of the revocation lists that the cluster waits for.

use crate::table::Key;
use dfs_core::model::encryption::SealedForRoot;
use dfs_core::model::{CredentialId, GroupMembership, Maker, Principal, Rights};
use dfs_core::types::id::{InodeId, KeyId, NodeId};
use dfs_core::types::time::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Where a credential comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginRecord {
    /// The credential's creator.
    pub maker: Maker,
    /// The creation time, by the leader's clock. Only the recovery key can backdate it, to the time
    /// of its signature.
    pub made: WallTime,
    /// The creation time in cluster time, which every recovery advances.
    pub time: ClusterTime,
    /// The host on which a user's key was created, as long as that host is in the cluster.
    pub host: Option<String>,
}

/// The latest recovery of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRecord {
    /// When the recovery took place.
    pub at: WallTime,
    /// The administrator key that is accepted before the storage nodes return their revocation
    /// lists.
    pub admin: Option<KeyId>,
    /// The storage nodes that have not returned their revocation lists.
    pub awaited: BTreeSet<NodeId>,
}

/// The secret of the access keys, in the form in which backups contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSecretRecord {
    /// Identifies the secret.
    pub fingerprint: u64,
    /// The secret, which only the recovery key decrypts.
    pub sealed: SealedForRoot,
}

/// Lost metadata node keys whose signatures on the revocation list are still accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedSigners {
    /// The lost keys, which are all revoked.
    pub keys: BTreeSet<KeyId>,
    /// The length of the revocation list after these keys were added.
    pub listed: u64,
    /// The storage nodes that have not yet saved the newly signed list. The record is deleted when
    /// this set is empty.
    pub awaited: BTreeSet<NodeId>,
}

impl Key for CredentialId {
    fn write(&self, key: &mut Vec<u8>) {
        match self {
            CredentialId::Key(id) => (0_u64, *id).write(key),
            CredentialId::Issuer(id) => (1_u64, *id).write(key),
            CredentialId::Invitation(id) => (2_u64, *id).write(key),
            CredentialId::AccessKey(id) => (3_u64, id.as_str().to_owned()).write(key),
            CredentialId::Grant(directory, principal, rights) => {
                (4_u64, *directory, (principal.clone(), u64::from(rights.to_byte()))).write(key);
            }
            CredentialId::Membership(membership) => (5_u64, membership.clone()).write(key),
            CredentialId::Provider(issuer) => (6_u64, issuer.clone()).write(key),
            CredentialId::Binding(user) => (7_u64, user.clone()).write(key),
            CredentialId::Password(user) => (8_u64, user.clone()).write(key),
        }
    }

    fn read(key: &mut &[u8]) -> Option<CredentialId> {
        match u64::read(key)? {
            0 => KeyId::read(key).map(CredentialId::Key),
            1 => KeyId::read(key).map(CredentialId::Issuer),
            2 => KeyId::read(key).map(CredentialId::Invitation),
            3 => String::read(key)?.try_into().ok().map(CredentialId::AccessKey),
            4 => {
                let (directory, principal, rights) = <(InodeId, Principal, u64)>::read(key)?;
                Some(CredentialId::Grant(
                    directory,
                    principal,
                    Rights::from_byte(rights.try_into().ok()?),
                ))
            }
            5 => GroupMembership::read(key).map(CredentialId::Membership),
            6 => String::read(key).map(CredentialId::Provider),
            7 => String::read(key).map(CredentialId::Binding),
            8 => String::read(key).map(CredentialId::Password),
            _ => None,
        }
    }
}
