//! The records of the cluster itself: its settings, storage nodes, callers and requests.

use dfs_core::format::FormatLevel;
use dfs_core::format::build::Build;
use dfs_core::model::{NodeMode, Signer};
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::location::Location;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::backup::Ancestry;
use dfs_core::types::id::{
    BlobNumber, BootId, ClusterIdentity, Incarnation, KeyId, NodeId, NodeName, Role, StoreId,
};
use dfs_core::types::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;

/// The identity and the settings of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The random id of the cluster, and the history of its metadata.
    pub cluster: ClusterIdentity,
    /// Blob numbers that an earlier metadata history may have used, oldest first.
    ///
    /// These are the numbers that recoveries skipped, and the numbers that were reserved for small
    /// files at the time. A number that has a blob record belongs to the current history.
    pub skipped: Vec<Range<BlobNumber>>,
    /// How much of each earlier history was restored, or abandoned by an operator.
    pub ancestry: Ancestry,
    /// The cluster time at which the latest metadata recovery began this history.
    pub recovered_at: Option<ClusterTime>,
    /// The settings of the cluster.
    pub settings: ClusterSettings,
    /// The cluster's format level.
    pub level: FormatLevel,
}

/// The metadata nodes and gateways in maintenance, each with the time when its maintenance ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExcusedMembers(pub BTreeMap<NodeName, ClusterTime>);

/// The record of a storage node that has registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The id of the storage node.
    pub node: NodeId,
    /// The node's latest incarnation.
    pub incarnation: Incarnation,
    /// The id of the node's current data directory.
    pub store: StoreId,
    /// The random id of the node's latest process start.
    pub boot: BootId,
    /// The address at which others reach the node.
    pub address: SocketAddr,
    /// How often the node registered with a different data directory. Replicas from an older
    /// generation do not count.
    pub generation: u32,
    /// How many times the node was allowed to delete surplus replicas. After each time, the results
    /// of earlier orders to copy chunks to this node are ignored.
    pub drops: u32,
    /// The node may delete unknown chunks with a blob number below this one.
    ///
    /// It is zero until an operator discards them while the node reports its backups. A recovery
    /// or another data directory resets it.
    pub discarded_before: BlobNumber,
    /// The mode that an operator set. A removed node keeps its record, so that its generation never
    /// repeats.
    pub mode: NodeMode,
    /// The node's failure domains.
    pub location: Location,
    /// The class of the node's disk, as its latest incarnation reported it.
    pub class: DiskClass,
    /// The build that the node's latest incarnation runs.
    pub build: Build,
}

impl NodeRecord {
    /// Returns true if an operator has discarded what the last recovery left on this node.
    #[must_use]
    pub fn has_discarded(&self) -> bool {
        self.discarded_before > BlobNumber(0)
    }
}

/// The result of a request, which is kept for retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// When the request was executed, in cluster time.
    pub at: ClusterTime,
    /// The caller's name. Only this caller can retrieve the result.
    pub user: String,
    /// The encoded result of the request. See [`RequestRecord::outcome`].
    #[serde(with = "dfs_core::format::encoding::bytes")]
    pub result: Vec<u8>,
    /// The format level at which `result` was encoded.
    pub level: FormatLevel,
}

/// The party on whose behalf the leader writes a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Caller {
    /// The cluster itself: the leader, or a storage node that reports to it.
    Cluster,
    /// The client with this name in its certificate.
    Client(String),
    /// The administrator with this name in its certificate.
    Admin(String),
    /// A gateway that acts for an access key's user or for an anonymous client.
    Signed {
        /// The name of the gateway, for tokens.
        gateway: String,
        /// The signer whose rights apply to the request.
        signer: Signer,
    },
    /// A client or an administrator, with the certificate key that sent the request.
    Certified {
        /// The name in the certificate.
        name: String,
        /// True if the caller passes every check of rights.
        is_admin: bool,
        /// The key in the certificate.
        key: KeyId,
    },
    /// A user who has signed in to the console.
    Console {
        /// The user.
        name: String,
        /// True if the session's certificate is an administrator's.
        is_admin: bool,
        /// The key in that certificate.
        key: KeyId,
    },
}

impl Caller {
    /// Returns the caller for a certificate's role and name.
    ///
    /// A node's name gets its role as a prefix, so that it cannot collide with a user's name.
    #[must_use]
    pub fn of(role: Role, name: &str) -> Caller {
        match role {
            Role::Client => Caller::Client(name.to_owned()),
            Role::Admin => Caller::Admin(name.to_owned()),
            Role::Metadata => Caller::Admin(format!("{role}/{name}")),
            Role::Storage | Role::Gateway | Role::Host | Role::Joiner => {
                Caller::Client(format!("{role}/{name}"))
            }
        }
    }

    /// Attaches the certificate's key to a client or administrator. Other callers are unchanged.
    #[must_use]
    pub fn with_key(self, key: KeyId) -> Caller {
        match self {
            Caller::Client(name) => Caller::Certified { name, is_admin: false, key },
            Caller::Admin(name) => Caller::Certified { name, is_admin: true, key },
            Caller::Cluster
            | Caller::Signed { .. }
            | Caller::Certified { .. }
            | Caller::Console { .. } => self,
        }
    }

    /// Removes the MAC of a session token, once the leader has checked it.
    #[must_use]
    pub fn without_proof(mut self) -> Caller {
        if let Caller::Signed { signer: Signer::Temporary(token), .. } = &mut self {
            token.hide_mac();
        }
        self
    }

    /// Returns true if the caller passes every check of rights.
    #[must_use]
    pub fn is_privileged(&self) -> bool {
        matches!(
            self,
            Caller::Cluster
                | Caller::Admin(_)
                | Caller::Certified { is_admin: true, .. }
                | Caller::Console { is_admin: true, .. }
        )
    }

    /// Returns the name of the caller, for tokens and events.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Caller::Cluster => "the cluster",
            Caller::Client(name)
            | Caller::Admin(name)
            | Caller::Signed { gateway: name, .. }
            | Caller::Certified { name, .. }
            | Caller::Console { name, .. } => name,
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Caller::Signed { signer, .. } => signer.fmt(f),
            _ => f.write_str(self.name()),
        }
    }
}

/// A period in which the leader did not run, although cluster time advanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseRecord {
    /// The cluster time of the last entry before the pause.
    pub began: ClusterTime,
    /// The cluster time of the first entry after it.
    pub ended: ClusterTime,
}
