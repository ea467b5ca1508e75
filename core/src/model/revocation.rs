//! The entries of the revocation list.

use crate::id::{History, KeyId, NodeId, NodeName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// An entry of the revocation list: certificates that the cluster refuses. No entry is ever removed.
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
}

impl fmt::Display for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Revoked::User(name) => write!(f, "user {name}"),
            Revoked::Key(key) => write!(f, "key {key}"),
            Revoked::Member(node) => write!(f, "node {}", NodeName::metadata(*node)),
            Revoked::IssuersBefore(history) => write!(f, "signing keys from before recovery {}", history.number()),
        }
    }
}
