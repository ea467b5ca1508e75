//! The records of the cluster itself: its settings, storage nodes, callers and requests.

use crate::build::Build;
use crate::checksum::Digest;
use crate::format::{Added, FormatLevel};
use crate::id::NodeName;
use crate::id::{BlobNumber, BootId, ChunkId, ClusterIdentity, Epoch, Incarnation, KeyId, NodeId, Role, StoreId};
use crate::location::Location;
use crate::model::{CopyReason, NodeMode, Signer};
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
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
    /// The numbers that may belong to blobs of an earlier history of the metadata, unless they have a record:
    /// those that recoveries have skipped, and those that were then reserved for small files. Oldest first.
    pub skipped: Vec<Range<BlobNumber>>,
    /// The cluster time that recoveries of the metadata have skipped, oldest first.
    pub skipped_time: Vec<Range<ClusterTime>>,
    /// The settings of the cluster.
    pub settings: ClusterSettings,
    /// The formats that the cluster uses.
    pub level: FormatLevel,
}

/// The end of the maintenance of each metadata node and gateway that has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExcusedMembers(pub BTreeMap<NodeName, ClusterTime>);

/// The record of a storage node that has registered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The id of the storage node.
    pub node: NodeId,
    /// The number of the node's latest process start.
    pub incarnation: Incarnation,
    /// The id of the node's current data directory.
    pub store: StoreId,
    /// The random id of the node's latest process start.
    pub boot: BootId,
    /// The address at which others reach the node.
    pub address: SocketAddr,
    /// How often the node has registered with another data directory. Copies of an older generation do not count.
    pub generation: u32,
    /// How often the node was permitted to delete surplus copies. Receipts of copies to this node that were ordered before
    /// no longer count.
    pub drops: u32,
    /// What an operator has decided about the node. A removed node keeps its record, so that its generation never repeats.
    pub mode: NodeMode,
    /// Where the node is.
    pub location: Location,
    /// The program of the node's latest process start.
    pub build: Build,
}

/// The result of a request, which is kept for retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRecord {
    /// When the request was executed, in cluster time.
    pub at: ClusterTime,
    /// The name of its caller. Nobody else gets the result.
    pub user: String,
    /// The encoded result of the request. See [`RequestRecord::outcome`].
    #[serde(with = "crate::encoding::bytes")]
    pub result: Vec<u8>,
    /// The level whose fields the result has.
    pub level: Added<2, FormatLevel>,
}

/// A recorded change of a chunk's copies, caused by a repair order or by the discovery of damage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRecord {
    /// When the change was recorded, in cluster time.
    pub at: ClusterTime,
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The storage node that read its copy of the chunk and reported the result.
    pub source: NodeId,
    /// How the copies of the chunk have changed.
    pub change: CopyChange,
}

/// A change of the recorded copies of a chunk. Once released, variants can only be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyChange {
    /// Repair has made a new copy.
    Made {
        /// The storage node that has the new copy.
        target: NodeId,
        /// The node whose lost copy was replaced by the new one, if any.
        replaced: Option<NodeId>,
        /// Why the copy was made.
        reason: CopyReason,
        /// The checksum of the new copy, which was read back from disk.
        read_back: Digest,
    },
    /// The node no longer has its copy of the chunk. The copy does not count any more.
    Missing,
    /// The data of the node's copy is damaged. The copy does not count any more.
    Damaged,
}

/// On whose behalf the leader writes a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Caller {
    /// The cluster itself: the leader, or a storage node that reports to it.
    Cluster,
    /// The client with this name in its certificate.
    Client(String),
    /// The administrator with this name in its certificate.
    Admin(String),
    /// A gateway, for the user of an access key or for nobody.
    Signed {
        /// The name of the gateway, for tokens.
        gateway: String,
        /// Whose rights the request has.
        signer: Signer,
    },
    /// Like [`Caller::Client`] or [`Caller::Admin`], with the key that has sent the request.
    Certified {
        /// The name in the certificate.
        name: String,
        /// True if the caller passes every check of rights.
        is_admin: bool,
        /// The key in the certificate.
        key: KeyId,
    },
}

impl Caller {
    /// Returns the lowest format level whose builds can decode the caller.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        match self {
            Caller::Cluster | Caller::Client(_) | Caller::Admin(_) | Caller::Signed { .. } => FormatLevel::FIRST,
            Caller::Certified { .. } => FormatLevel::SECOND,
        }
    }

    /// Returns the caller with this role and name in its certificate. A node gets a name that no user can have.
    #[must_use]
    pub fn of(role: Role, name: &str) -> Caller {
        match role {
            Role::Client => Caller::Client(name.to_owned()),
            Role::Admin => Caller::Admin(name.to_owned()),
            Role::Metadata => Caller::Admin(format!("{role}/{name}")),
            Role::Storage | Role::Gateway | Role::Host | Role::Joiner => Caller::Client(format!("{role}/{name}")),
        }
    }

    /// Adds the key to a caller that has sent a request with its own certificate.
    #[must_use]
    pub fn with_key(self, key: KeyId) -> Caller {
        match self {
            Caller::Client(name) => Caller::Certified { name, is_admin: false, key },
            Caller::Admin(name) => Caller::Certified { name, is_admin: true, key },
            Caller::Cluster | Caller::Signed { .. } | Caller::Certified { .. } => self,
        }
    }

    /// Returns true if the caller passes every check of rights.
    #[must_use]
    pub fn is_privileged(&self) -> bool {
        matches!(self, Caller::Cluster | Caller::Admin(_) | Caller::Certified { is_admin: true, .. })
    }

    /// Returns the name of the caller, for tokens and events.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Caller::Cluster => "the cluster",
            Caller::Client(name)
            | Caller::Admin(name)
            | Caller::Signed { gateway: name, .. }
            | Caller::Certified { name, .. } => name,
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
