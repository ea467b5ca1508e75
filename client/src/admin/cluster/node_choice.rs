//! How an operator names a node: `storage-3`, or its disk as `h4:/mnt/disk1`.

use super::Admin;
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::id::NodeName;
use dfs_core::location::Location;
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

impl Admin {
    /// Returns the name of a chosen node. Only a disk is looked up.
    ///
    /// # Errors
    /// No storage node has that disk.
    pub async fn resolve(&self, choice: &NodeChoice) -> Result<NodeName, Failure> {
        let (host, directory) = match choice {
            NodeChoice::Name(name) => return Ok(*name),
            NodeChoice::Disk(host, directory) => (host, directory),
        };
        let mut nodes = self.nodes().await?.storage.into_iter();
        let found = nodes.find(|node| {
            node.disk.as_ref().is_some_and(|it| it.host == *host && Path::new(&it.disk.directory) == directory)
        });
        found.map(|node| NodeName::storage(node.address.node)).ok_or_else(|| {
            Failure::new(FailureKind::NotFound, format_args!("there is no disk {host}:{}", directory.display()))
                .hint("`dfs-cli nodes` lists all disks; name a removed node by its number, as in storage-3")
        })
    }
}
