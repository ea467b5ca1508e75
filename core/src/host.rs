//! Hosts and disks as operators see them.
//!
//! Each machine's service describes its nodes and disks. [`HostAbsences`] tracks which offline
//! hosts are expected back.

mod absence;

pub use absence::{DiskPresence, HostAbsences};

use crate::id::{NodeId, NodeName};
use crate::model::{DiskDescription, HostDescription, HostedNode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A node, as described by the service on its machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedNode {
    /// The name of the machine.
    pub host: String,
    /// True if its service has announced a shutdown.
    pub is_stopping: bool,
    /// The node.
    pub node: HostedNode,
}

/// The nodes that the machines' services have described.
///
/// Excludes nodes that run without a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescribedNodes(pub BTreeMap<NodeName, DescribedNode>);

impl DescribedNodes {
    /// Indexes the nodes of `hosts`, which are pairs of a host name and its description.
    pub fn new(hosts: impl IntoIterator<Item = (String, HostDescription)>) -> DescribedNodes {
        let mut nodes_by_name = BTreeMap::new();
        for (host, HostDescription { nodes, is_stopping }) in hosts {
            for node in nodes {
                nodes_by_name
                    .insert(node.name, DescribedNode { host: host.clone(), is_stopping, node });
            }
        }
        DescribedNodes(nodes_by_name)
    }

    /// Returns the disk of a storage node.
    #[must_use]
    pub fn disk(&self, node: NodeId) -> Option<HostDisk> {
        let described = self.0.get(&NodeName::storage(node))?;
        Some(HostDisk { host: described.host.clone(), disk: described.node.disk.clone()? })
    }
}

/// A disk with its machine. It is shown as `h4:/mnt/disk1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostDisk {
    /// The name of the machine.
    pub host: String,
    /// The disk.
    pub disk: DiskDescription,
}

impl HostDisk {
    /// Names a storage node for operators: by its disk if known, otherwise by node name.
    #[must_use]
    pub fn label(disk: Option<&HostDisk>, node: NodeId) -> String {
        disk.map_or_else(|| NodeName::storage(node).to_string(), HostDisk::to_string)
    }
}

impl fmt::Display for HostDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.disk.directory)
    }
}
