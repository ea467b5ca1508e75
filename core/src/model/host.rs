//! What the service of a machine says about its nodes and their disks. See ADR 0058.

use crate::id::NodeName;
use crate::limit::{DESCRIBED_NODES_MAX, DISK_TEXT_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;

/// The nodes of a machine, as its service has last described them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostDescription {
    /// At most [`DESCRIBED_NODES_MAX`] nodes.
    pub nodes: Vec<HostedNode>,
    /// True if the service has announced a shutdown, and has not started since.
    pub is_stopping: bool,
}

/// A node of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedNode {
    /// Its role and number.
    pub name: NodeName,
    /// Where others reach it: TCP for a gateway, else UDP.
    pub address: SocketAddr,
    /// Where Prometheus reaches it; absent if only its own machine can.
    pub metrics: Option<SocketAddr>,
    /// The disk of a storage node; absent in a local cluster.
    pub disk: Option<DiskDescription>,
}

/// The disk of a storage node. Each text has at most [`DISK_TEXT_BYTES_MAX`] bytes, and no control characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskDescription {
    /// The absolute path of the data directory.
    pub directory: String,
    /// The devices below it with their serial numbers, as of the node's last start; empty if they are unknown.
    pub device: String,
    /// Present if the service has found that the disk does not work.
    pub fault: Option<DiskFault>,
}

/// How a disk has failed. Variants can only be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskFault {
    /// It returns this error.
    Fails(String),
    /// It does not respond.
    Hangs,
    /// The directory does not have the label of its node.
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
    /// Returns true if a text fits into a description.
    #[must_use]
    pub fn is_text(text: &str) -> bool {
        text.len() <= DISK_TEXT_BYTES_MAX && !text.chars().any(char::is_control)
    }
}

impl HostDescription {
    /// Returns true if the description is within its limits.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let fits = |disk: &DiskDescription| {
            let fault = disk.fault.as_ref().map(DiskFault::to_string).unwrap_or_default();
            [&disk.directory, &disk.device, &fault].into_iter().all(|text| DiskDescription::is_text(text))
        };
        self.nodes.len() <= DESCRIBED_NODES_MAX && self.nodes.iter().filter_map(|node| node.disk.as_ref()).all(fits)
    }
}

/// Stores the description of a host. The leader has checked that the host has these nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeHost {
    /// The name of the host.
    pub name: String,
    /// Its new description.
    pub description: HostDescription,
}
