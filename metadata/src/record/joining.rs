//! The records of hosts, and of the certificate authority that signs their keys.

use dfs_core::model::IssuerInfo;
use dfs_core::types::id::{History, KeyId, NodeName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A machine that has joined the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// The host's own key. Absent if a recovery lost the host's record and only its nodes have
    /// reconnected so far.
    pub key: Option<KeyId>,
    /// The host's nodes and their keys, including removed nodes.
    pub nodes: BTreeMap<NodeName, KeyId>,
}

/// The cluster's intermediate certificate authorities, without their private keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerRecord {
    /// The current issuer's certificate, in DER.
    pub certificate: Vec<u8>,
    /// The metadata history in which the current issuer was created.
    pub history: History,
    /// All issuers, with the current one last. Earlier ones may be revoked.
    pub issuers: Vec<IssuerInfo>,
}
