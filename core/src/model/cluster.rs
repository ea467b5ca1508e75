//! The addresses, modes and health of nodes, and the commands that change modes and settings.

use crate::settings::SettingChange;
use crate::types::id::{NodeId, NodeName};
use crate::types::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use strum::Display;

/// The administrative state of a storage node, which is independent of its health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Display)]
#[strum(serialize_all = "lowercase")]
pub enum NodeMode {
    /// The node is used as usual.
    #[default]
    Active,
    /// The node may be offline.
    ///
    /// Its replicas are not replaced while their chunks still have a write quorum on other nodes.
    Maintenance {
        /// When the node is active again, in cluster time.
        until: ClusterTime,
    },
    /// The node gets no new chunks, and its replicas move to other nodes.
    Draining,
    /// The node has left the cluster.
    ///
    /// Its replicas no longer count, and its data directory is refused.
    Removed,
}

impl NodeMode {
    /// Returns the effective mode at `now`: an expired maintenance counts as active.
    #[must_use]
    pub fn at(self, now: ClusterTime) -> NodeMode {
        match self {
            NodeMode::Maintenance { until } if now.has_reached(until) => NodeMode::Active,
            mode => mode,
        }
    }

    /// Returns true if the node is neither draining nor removed, so it can get new chunks.
    #[must_use]
    pub fn stays(self) -> bool {
        matches!(self, NodeMode::Active | NodeMode::Maintenance { .. })
    }
}

/// Changes the mode of a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNodeMode {
    /// The id of the storage node.
    pub node: NodeId,
    /// The new mode.
    pub mode: NodeMode,
}

/// Records that metadata nodes and gateways may be offline for maintenance.
///
/// The record is used to refuse further maintenance that would leave the metadata nodes without a
/// majority, and to mute the alarm for an offline gateway. It does not affect Raft. The reply lists
/// all metadata nodes that are now in maintenance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExcuseMembers {
    /// The metadata nodes and gateways.
    pub nodes: Vec<NodeName>,
    /// The end of their maintenance. A time that has passed cancels it.
    pub until: ClusterTime,
}

/// Changes cluster settings atomically, and returns the resulting settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSettings {
    /// The new values. There must be at least one, and each setting can appear only once.
    pub changes: Vec<SettingChange>,
}

/// The health of a storage node, judged by its heartbeats.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
)]
#[strum(serialize_all = "lowercase")]
pub enum Health {
    /// The leader was elected too recently to judge the node.
    #[default]
    Unknown,
    /// The node sends heartbeats regularly.
    Alive,
    /// The node has sent no heartbeat for `suspect_after_ms`, or is shutting down.
    ///
    /// It gets no new work.
    Suspect,
    /// The node has sent no heartbeat for `dead_after_ms`. Its replicas no longer count.
    Dead,
}

/// The id and the network address of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeAddress {
    /// The id of the node among the nodes of its role.
    pub node: NodeId,
    /// The UDP address at which others reach the node.
    pub address: SocketAddr,
}
