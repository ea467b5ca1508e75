//! The entries of the revocation list.

use super::{AccessKeyId, Principal, Rights};
use crate::format::FormatLevel;
use crate::id::{History, InodeId, KeyId, NodeId, NodeName};
use crate::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::fmt;

/// An entry of the revocation list: credentials that the cluster refuses. No entry is ever removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Revoked {
    /// All certificates of clients and admins with this name.
    User(String),
    /// All certificates with this key.
    Key(KeyId),
    /// All certificates of this metadata node, while it is not a member of the cluster.
    Member(NodeId),
    /// All certificates from issuers that were created before the given metadata recovery.
    ///
    /// These issuers cannot be revoked by key id, because a recovery may have lost the ids.
    IssuersBefore(History),
    /// The deleted access key with this id and salt.
    ///
    /// If a recovery brings the key back, this entry deletes it again.
    AccessKey(AccessKeyId, u64),
    /// Rights that were withdrawn from a grant.
    ///
    /// If a recovery brings the rights back, this entry withdraws them again.
    Rights {
        /// The directory with the grant.
        directory: InodeId,
        /// The user or group that had the rights.
        principal: Principal,
        /// The rights.
        rights: Rights,
        /// When the rights were withdrawn. Grants made after this time are not affected.
        time: ClusterTime,
    },
}

impl Revoked {
    /// Returns the format level that introduced this kind of entry. Older builds cannot decode it.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        match self {
            Revoked::User(_) | Revoked::Key(_) | Revoked::Member(_) | Revoked::IssuersBefore(_) => {
                FormatLevel::FIRST
            }
            Revoked::AccessKey(..) | Revoked::Rights { .. } => FormatLevel::SECOND,
        }
    }
}

impl fmt::Display for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Revoked::User(name) => write!(f, "user {name}"),
            Revoked::Key(key) => write!(f, "key {key}"),
            Revoked::Member(node) => write!(f, "node {}", NodeName::metadata(*node)),
            Revoked::IssuersBefore(history) => {
                write!(f, "signing keys from before recovery {}", history.number())
            }
            Revoked::AccessKey(id, _) => write!(f, "access key {id}"),
            Revoked::Rights { directory, principal, rights, .. } => {
                write!(f, "rights {rights} of {principal} on #{directory}")
            }
        }
    }
}
