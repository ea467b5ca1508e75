//! Finds the nodes that an operator names: `storage-3`, a disk such as `h4:/mnt/disk1`, a host or a
//! zone.

use super::{Admin, ClusterNodes};
use crate::files::error::ClientError;
use dfs_core::health::{Locator, MachineChoice};
use dfs_core::placement::location::Location;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::StorageNodeInfo;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// A node, identified by its name or by its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeChoice {
    /// The node's role and number.
    Name(NodeName),
    /// The name of a machine, and the directory of a storage node on it.
    Disk(String, PathBuf),
}

/// The error for a text that names no node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("specify a node, such as storage-2 or metadata-1, or a disk, such as h4:/mnt/disk1")]
pub struct InvalidNodeChoice;

/// Why no node was found.
#[derive(Debug, thiserror::Error)]
pub enum NodeLookupError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// No node has this name.
    #[error("there is no node {0}")]
    NoSuchNode(NodeName),
    /// No storage node has this disk.
    #[error("there is no disk {host}:{}", directory.display())]
    NoSuchDisk {
        /// The machine's name.
        host: String,
        /// The disk's directory on that machine.
        directory: PathBuf,
    },
    /// The host has no storage node.
    #[error("there is no storage node on this host")]
    EmptyHost,
    /// The zone has no storage node.
    #[error("there is no storage node in this zone")]
    EmptyZone,
}

impl FromStr for NodeChoice {
    type Err = InvalidNodeChoice;

    fn from_str(text: &str) -> Result<NodeChoice, InvalidNodeChoice> {
        match text.split_once(":/") {
            Some((host, path)) if !host.is_empty() && Location::is_name(host) => {
                Ok(NodeChoice::Disk(host.to_owned(), Path::new("/").join(path)))
            }
            _ => text.parse().map(NodeChoice::Name).map_err(|_| InvalidNodeChoice),
        }
    }
}

impl ClusterNodes {
    /// Returns the storage nodes on a host, in a zone, or both.
    ///
    /// # Errors
    /// No storage node matches.
    pub fn storage_at(
        &self,
        machines: MachineChoice<'_>,
    ) -> Result<Vec<StorageNodeInfo>, NodeLookupError> {
        let mut nodes = self.storage.clone();
        nodes.retain(|info| machines.includes(&info.location));

        if nodes.is_empty() {
            return Err(if machines.host.is_some() {
                NodeLookupError::EmptyHost
            } else {
                NodeLookupError::EmptyZone
            });
        }
        Ok(nodes)
    }

    /// Returns the gateways that are known to be on `machines`.
    #[must_use]
    pub fn gateways_on(&self, machines: MachineChoice<'_>) -> Vec<NodeName> {
        let locator = Locator::of(&self.storage);
        let gateways = self.gateways.iter().filter(|gateway| {
            let location = locator.gateway(gateway).location;
            machines.includes(&Location { host: gateway.host.clone(), ..location })
        });
        gateways.map(|gateway| NodeName { role: Role::Gateway, id: gateway.address.node }).collect()
    }
}

impl Admin<'_> {
    /// Returns the name of the chosen node. Asks the cluster only if the choice is a disk.
    ///
    /// # Errors
    /// No storage node has that disk.
    pub async fn resolve(self, choice: &NodeChoice) -> Result<NodeName, NodeLookupError> {
        let (host, directory) = match choice {
            NodeChoice::Name(name) => return Ok(*name),
            NodeChoice::Disk(host, directory) => (host, directory),
        };

        for node in self.nodes().await?.storage {
            if let Some(report) = node.disk.as_ref()
                && report.host == *host
                && Path::new(&report.disk.directory) == directory
            {
                return Ok(NodeName::storage(node.address.node));
            }
        }

        Err(NodeLookupError::NoSuchDisk { host: host.clone(), directory: directory.clone() })
    }

    /// Returns the leader's view of a storage node, or fails if no node has this name.
    pub async fn storage_node(self, node: NodeName) -> Result<StorageNodeInfo, NodeLookupError> {
        let nodes = self.nodes().await?.storage;
        nodes
            .into_iter()
            .find(|info| info.address.node == node.id)
            .ok_or(NodeLookupError::NoSuchNode(node))
    }
}
