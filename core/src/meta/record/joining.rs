//! The records of hosts, and of the issuer.

use crate::id::{History, KeyId, NodeName};
use crate::model::IssuerInfo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A machine that has joined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// The key of the host itself. Absent if a recovery has lost the host, and so far only its nodes have returned.
    pub key: Option<KeyId>,
    /// Its nodes and their keys, also the removed ones.
    pub nodes: BTreeMap<NodeName, KeyId>,
}

/// The intermediate authorities of the cluster, without private keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerRecord {
    /// The certificate of the one with which the cluster signs, in DER.
    pub certificate: Vec<u8>,
    /// The history in which that one was made.
    pub history: History,
    /// That one is last. The others may be revoked.
    pub issuers: Vec<IssuerInfo>,
}
