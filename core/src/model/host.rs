//! The description of a host's nodes and disks, as its service reports it. See
//! docs/internals/machines.md.

use crate::limit::{DESCRIBED_NODES_MAX, DISK_TEXT_BYTES_MAX};
use crate::placement::location::Location;
use crate::types::id::NodeId;
use crate::types::id::NodeName;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

/// The nodes of a machine, as its service last reported them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostDescription {
    /// At most [`DESCRIBED_NODES_MAX`] nodes.
    pub nodes: Vec<HostedNode>,
    /// True if the service has announced a shutdown, and has not started since.
    pub is_stopping: bool,
    /// True if the machine's directory contains the cluster's root key.
    pub has_recovery_key: bool,
}

/// A node of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedNode {
    /// The node's role and number.
    pub name: NodeName,
    /// The node's address: TCP for a gateway, and UDP otherwise.
    pub address: SocketAddr,
    /// The address of the metrics endpoint; absent if it is reachable only locally.
    pub metrics: Option<SocketAddr>,
    /// The disk of a storage or metadata node; absent in a local cluster.
    pub disk: Option<DiskDescription>,
}

/// The disk of a storage or metadata node.
///
/// Each string has at most [`DISK_TEXT_BYTES_MAX`] bytes, and no control characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskDescription {
    /// The absolute path of the data directory.
    pub directory: String,
    /// The underlying devices and their serial numbers, as of the node's last start.
    ///
    /// Empty if they are unknown.
    pub device: String,
    /// Present if the service has found that the disk does not work.
    pub fault: Option<DiskFault>,
}

/// How a disk has failed. Variants can only be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskFault {
    /// The disk returns this error.
    Fails(String),
    /// The disk does not respond.
    Hangs,
    /// The data directory lacks its node's label, for example because it is not mounted.
    Missing,
}

impl fmt::Display for DiskFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskFault::Fails(cause) => cause,
            DiskFault::Hangs => "it does not respond",
            DiskFault::Missing => "it is not mounted, or its data is gone",
        })
    }
}

impl DiskDescription {
    /// Returns true if `text` is short enough and has no control characters.
    #[must_use]
    pub fn is_text(text: &str) -> bool {
        text.len() <= DISK_TEXT_BYTES_MAX && !text.chars().any(char::is_control)
    }
}

impl HostDescription {
    /// Returns true if the description is within its limits.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_valid_disk = |disk: &DiskDescription| {
            let fault = disk.fault.as_ref().map_or_default(DiskFault::to_string);
            [&disk.directory, &disk.device, &fault]
                .into_iter()
                .all(|text| DiskDescription::is_text(text))
        };

        self.nodes.len() <= DESCRIBED_NODES_MAX
            && self.nodes.iter().filter_map(|node| node.disk.as_ref()).all(is_valid_disk)
    }
}

/// Stores the description of a host. The leader has checked that the host has these nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeHost {
    /// The name of the host.
    pub name: String,
    /// The host's new description.
    pub description: HostDescription,
}

/// Stores the zone and the rack of a host, for its metadata nodes and gateways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateHost {
    /// The name of the host.
    pub name: String,
    /// The host's new location; absent if it names neither a zone nor a rack.
    pub location: Option<Location>,
}

/// A node, as described by the service on its machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedNode {
    /// The name of the machine.
    pub host: String,
    /// True if its service has announced a shutdown.
    pub is_stopping: bool,
    /// True if its machine's directory contains the cluster's root key.
    pub has_recovery_key: bool,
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
        for (host, HostDescription { nodes, is_stopping, has_recovery_key }) in hosts {
            for node in nodes {
                nodes_by_name.insert(
                    node.name,
                    DescribedNode { host: host.clone(), is_stopping, has_recovery_key, node },
                );
            }
        }
        DescribedNodes(nodes_by_name)
    }

    /// Returns true if the service has found that a metadata node's disk does not work.
    #[must_use]
    pub fn has_failed_disk(&self, member: NodeId) -> bool {
        let described = self.0.get(&NodeName::metadata(member));
        described.and_then(|described| described.node.disk.as_ref()?.fault.as_ref()).is_some()
    }

    /// Returns a machine that keeps the cluster's root key in its directory.
    #[must_use]
    pub fn host_with_recovery_key(&self) -> Option<String> {
        self.0.values().find(|node| node.has_recovery_key).map(|node| node.host.clone())
    }

    /// Returns the disk of a storage node.
    #[must_use]
    pub fn disk(&self, node: NodeId) -> Option<HostDisk> {
        let described = self.0.get(&NodeName::storage(node))?;
        Some(HostDisk { host: described.host.clone(), disk: described.node.disk.clone()? })
    }
}

/// A disk with its machine. It is shown as `h4:/mnt/disk1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
#[display("{}:{}", self.host, self.disk.directory)]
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

/// The number of characters to which a duplicate host name is cut before a number is appended.
const NAME_STEM_MAX: usize = 40;

/// Returns the name that the host `id` gets if the requested `name` is taken.
#[must_use]
pub fn numbered_host_name(name: &str, id: NodeId) -> String {
    let stem: String = name.chars().take(NAME_STEM_MAX).collect();
    format!("{stem}-{id}")
}
