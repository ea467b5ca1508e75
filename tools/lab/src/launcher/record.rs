//! The record of a local cluster: `cluster.toml`, with the ports of the nodes and the id of the
//! cluster.

use super::Shape;
use dfs_client::failure::Failure;
use dfs_client::{PROGRAM, advice, local_file};
use dfs_core::types::id::{ClusterId, NodeName, Role};
use dfs_transport::small_file;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

/// The format version of `cluster.toml`. Files with another version are refused.
const FORMAT: u32 = 4;

/// The validated contents of `cluster.toml`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterRecord {
    pub shape: Shape,
    /// Port of each node: TCP for a gateway, else UDP.
    pub ports: BTreeMap<NodeName, u16>,
    /// TCP port of the web console, which the first gateway serves.
    pub console: u16,
    /// The cluster's id. Absent until the cluster has been ready once.
    ///
    /// A cluster with an id is never initialised again.
    pub cluster: Option<ClusterId>,
}

/// The contents of `cluster.toml`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordFile {
    format: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hosts: Option<u16>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    encrypted: bool,
    console: u16,
    ports: BTreeMap<String, u16>,
}

impl ClusterRecord {
    /// Reads `cluster.toml`. Returns `None` if the file does not exist.
    pub fn read(path: &Path) -> Result<Option<ClusterRecord>, Failure> {
        let text = match small_file::read_text(path) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(Failure::cannot("read", path))?,
        };

        // Check the format first, because another format may have other fields.
        let format = toml::from_str(&text)
            .ok()
            .and_then(|table: toml::Table| table.get("format")?.as_integer());
        if let Some(format) = format
            && format != i64::from(FORMAT)
        {
            let message = format!("{} has the unknown format {format}", path.display());
            return Err(Failure::local(message)
                .hint(advice!("use the version of {PROGRAM} that created it")));
        }

        ClusterRecord::parse(&text).map(Some).ok_or_else(|| {
            Failure::local(format_args!("{} is damaged", path.display()))
                .hint("create a new cluster in another directory")
        })
    }

    /// Parses `cluster.toml`. Returns `None` if the text is malformed or inconsistent.
    fn parse(text: &str) -> Option<ClusterRecord> {
        let file: RecordFile = toml::from_str(text).ok()?;

        let mut ports: BTreeMap<NodeName, u16> = BTreeMap::new();
        for (name, port) in file.ports {
            if port == 0 {
                return None;
            }
            ports.insert(name.parse().ok()?, port);
        }

        let count =
            |role| u16::try_from(ports.keys().filter(|name| name.role == role).count()).ok();
        let shape = Shape::new(count(Role::Metadata)?, count(Role::Storage)?).ok()?;
        let shape = shape
            .with_encryption(file.encrypted)
            .with_gateways(count(Role::Gateway)?)
            .ok()?
            .with_hosts(file.hosts.unwrap_or(1))
            .ok()?;
        let cluster = file.cluster.map(|cluster| cluster.parse()).transpose().ok()?;

        // The nodes of each role must be numbered from 1 without gaps.
        if !shape.names().eq(ports.keys().copied()) {
            return None;
        }
        Some(ClusterRecord { shape, ports, console: file.console, cluster })
    }

    /// Replaces `cluster.toml` atomically: after an interruption, the old file is still there.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        let cluster = self.cluster.map(|cluster| cluster.to_string());
        let ports = self.ports.iter().map(|(name, port)| (name.to_string(), *port)).collect();
        let hosts = if self.shape.hosts() > 1 { Some(self.shape.hosts()) } else { None };
        let encrypted = self.shape.is_encrypted();

        let text = toml::to_string(&RecordFile {
            format: FORMAT,
            cluster,
            hosts,
            encrypted,
            console: self.console,
            ports,
        });
        let text = text.map_err(Failure::other)?;
        let heading =
            advice!("# A local cluster of {PROGRAM}. Written by {}; do not edit.", "cluster up");
        local_file::replace(path, format!("{heading}\n{text}").as_bytes(), 0o644)
    }

    /// Returns the address of a node of this cluster.
    pub fn address(&self, name: NodeName) -> SocketAddr {
        (Shape::host_address(self.shape.host_of(name)), self.ports[&name]).into()
    }

    pub fn metadata_addresses(&self) -> Vec<String> {
        self.shape
            .names()
            .filter(|name| name.role == Role::Metadata)
            .map(|name| self.address(name).to_string())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::failure::FailureKind;

    /// Returns a `cluster.toml` with 1 metadata node, 2 storage nodes and 2 gateways.
    fn record() -> ClusterRecord {
        let shape = Shape::new(1, 2).unwrap().with_gateways(2).unwrap();
        ClusterRecord {
            shape,
            ports: shape.names().zip(20_001..).collect(),
            console: 20_000,
            cluster: None,
        }
    }

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.toml");
        assert!(matches!(ClusterRecord::read(&path), Ok(None)));

        for cluster in [None, Some(ClusterId(7))] {
            let record = ClusterRecord { cluster, ..record() };
            record.write(&path).unwrap();
            assert_eq!(ClusterRecord::read(&path).unwrap(), Some(record));
        }
    }

    /// A `cluster.toml` with an unknown format or with invalid contents is refused.
    #[test]
    fn a_foreign_record_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cluster.toml");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let failure = ClusterRecord::read(&path).unwrap_err();
            assert_eq!(failure.kind, FailureKind::LocalFile);
            failure.message
        };

        assert!(read("format = 9\nnodes = 7").contains("unknown format 9"));

        // The last two cases have a gap in the node numbers, and a port 0.
        record().write(&path).unwrap();
        let good = std::fs::read_to_string(&path).unwrap();
        for bad in
            ["", "not toml", &good.replace("storage-2", "storage-3"), &good.replace("20001", "0")]
        {
            assert!(read(bad).contains("is damaged"), "{bad}");
        }
    }
}
