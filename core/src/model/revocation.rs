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
    /// All certificates of issuers that were made before this history began. A recovery may have lost the ids of their keys.
    IssuersBefore(History),
    /// The access key with this id and salt. It is deleted, and the entry deletes it again after a recovery.
    AccessKey(AccessKeyId, u64),
    /// Rights that were taken out of a grant. The entry takes them out again after a recovery.
    Rights {
        /// The directory with the grant.
        directory: InodeId,
        /// Who had the rights.
        principal: Principal,
        /// The rights.
        rights: Rights,
        /// When they were withdrawn. Later grants stay.
        time: ClusterTime,
    },
}

impl Revoked {
    /// Returns the lowest format level whose builds can decode the entry.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        match self {
            Revoked::User(_) | Revoked::Key(_) | Revoked::Member(_) | Revoked::IssuersBefore(_) => FormatLevel::FIRST,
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
            Revoked::IssuersBefore(history) => write!(f, "signing keys from before recovery {}", history.number()),
            Revoked::AccessKey(id, _) => write!(f, "access key {id}"),
            Revoked::Rights { directory, principal, rights, .. } => {
                write!(f, "rights {rights} of {principal} on #{directory}")
            }
        }
    }
}
