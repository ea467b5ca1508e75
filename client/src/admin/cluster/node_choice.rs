//! Finds the nodes that an operator names: `storage-3`, a disk such as `h4:/mnt/disk1`, a host or a zone.

use super::Admin;
use crate::files::error::ClientError;
use dfs_core::id::NodeName;
use dfs_core::location::Location;
use dfs_core::wire::metadata::StorageNodeInfo;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// A node, by its name or by its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeChoice {
    /// Its role and number.
    Name(NodeName),
    /// The name of a machine, and the directory of a storage node on it.
    Disk(String, PathBuf),
}

/// The error for a text that names no node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("name a node, such as storage-2 or metadata-1, or a disk, such as h4:/mnt/disk1")]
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

impl Admin<'_> {
    /// Returns the name of a chosen node. Only a disk is looked up.
    ///
    /// # Errors
    /// No storage node has that disk.
    pub async fn resolve(self, choice: &NodeChoice) -> Result<NodeName, NodeLookupError> {
        let (host, directory) = match choice {
            NodeChoice::Name(name) => return Ok(*name),
            NodeChoice::Disk(host, directory) => (host, directory),
        };
        let mut nodes = self.nodes().await?.storage.into_iter();
        let found = nodes.find(|node| {
            node.disk.as_ref().is_some_and(|it| it.host == *host && Path::new(&it.disk.directory) == directory)
        });
        found
            .map(|node| NodeName::storage(node.address.node))
            .ok_or_else(|| NodeLookupError::NoSuchDisk { host: host.clone(), directory: directory.clone() })
    }

    /// Returns the storage nodes on a host, in a zone, or both.
    ///
    /// # Errors
    /// There is none.
    pub async fn storage_nodes_at(
        self,
        host: Option<&str>,
        zone: Option<&str>,
    ) -> Result<Vec<StorageNodeInfo>, NodeLookupError> {
        let fits = |wanted: Option<&str>, name: &String| wanted.is_none_or(|wanted| wanted == name);
        let mut nodes = self.nodes().await?.storage;
        nodes.retain(|info| fits(host, &info.location.host) && fits(zone, &info.location.zone));
        if nodes.is_empty() {
            return Err(if host.is_some() { NodeLookupError::EmptyHost } else { NodeLookupError::EmptyZone });
        }
        Ok(nodes)
    }

    /// Returns what the leader knows about a storage node. Fails if there is none with this name.
    pub async fn storage_node(self, node: NodeName) -> Result<StorageNodeInfo, NodeLookupError> {
        self.nodes()
            .await?
            .storage
            .into_iter()
            .find(|info| info.address.node == node.id)
            .ok_or(NodeLookupError::NoSuchNode(node))
    }
}
