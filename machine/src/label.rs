//! The label of a data directory: a file that names its node and its cluster.
//!
//! In a freshly prepared directory, the file is called `NEW`. A node needs it to start without
//! data, so an empty mount point is never mistaken for a new disk. The node renames the file to
//! `NODE` once the cluster has accepted the disk.

use super::file::text;
use crate::system::System;
use dfs_client::failure::Failure;
use dfs_client::{Advice, advice};
use dfs_core::types::id::{ClusterId, NodeName};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::{self};
use std::path::Path;

/// The name of the label in a directory that the cluster has not accepted yet.
pub const NEW: &str = "NEW";
/// The name of the label after the cluster has accepted the directory.
const SETTLED: &str = "NODE";
const SEPARATOR: &str = " of the cluster ";

/// What to do about a directory that has the label of another node.
pub fn mount_advice() -> Advice {
    advice!(
        "mount each disk at the directory that {} shows for its node; do not wipe or replace any \
         of them",
        "disks list"
    )
}

/// Identifies the node that owns a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskLabel {
    /// The node that owns the directory.
    #[serde(with = "text")]
    pub node: NodeName,
    /// The cluster to which the node belongs.
    #[serde(with = "text")]
    pub cluster: ClusterId,
}

impl DiskLabel {
    /// Reads the label file that says which node owns a data directory.
    ///
    /// The file is named `NEW` until the cluster accepts the disk, and `NODE` (the constant
    /// `SETTLED`) afterwards. A damaged file counts as absent.
    pub fn read(system: &dyn System, directory: &Path) -> io::Result<Option<DiskLabel>> {
        // Read `NEW` first, so that a concurrent rename to `NODE` cannot make both reads miss the
        // label.
        let new = read_file(system, &directory.join(NEW))?;
        Ok(read_file(system, &directory.join(SETTLED))?.or(new))
    }

    /// Returns true if the directory's `NEW` file holds this label, so the node may start without
    /// data.
    pub fn is_new_in(self, system: &dyn System, directory: &Path) -> bool {
        read_file(system, &directory.join(NEW)).is_ok_and(|label| label == Some(self))
    }

    /// Writes this label to the directory's `NEW` file, which allows the node to start without
    /// data.
    pub fn write_new(self, system: &dyn System, directory: &Path) -> Result<(), Failure> {
        self.write(system, &directory.join(NEW))
    }

    /// Writes this label under its final file name, `SETTLED`, which marks the directory as in use.
    ///
    /// A metadata recovery calls this after it has filled the directory with data.
    pub fn write_settled(self, system: &dyn System, directory: &Path) -> Result<(), Failure> {
        self.write(system, &directory.join(SETTLED))
    }

    fn write(self, system: &dyn System, file: &Path) -> Result<(), Failure> {
        system.replace(file, format!("{self}\n").as_bytes(), 0o644)
    }

    /// Names the node for a message. Includes its cluster only if `expected` has a different one.
    pub fn display_name_relative_to(self, expected: DiskLabel) -> String {
        if self.cluster == expected.cluster { self.node.to_string() } else { self.to_string() }
    }
}

impl fmt::Display for DiskLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{SEPARATOR}{}", self.node, self.cluster)
    }
}

/// Reads a label file. Returns `None` if it is missing or damaged.
fn read_file(system: &dyn System, path: &Path) -> io::Result<Option<DiskLabel>> {
    let parse = |bytes: Vec<u8>| {
        let (node, cluster) = str::from_utf8(&bytes).ok()?.trim().split_once(SEPARATOR)?;
        Some(DiskLabel { node: node.parse().ok()?, cluster: cluster.parse().ok()? })
    };
    Ok(system.find(path)?.and_then(parse))
}

/// Returns true if the directory has a label file, under its initial or its final name.
pub fn exists(system: &dyn System, directory: &Path) -> bool {
    [NEW, SETTLED].iter().any(|name| system.has(&directory.join(name)))
}

/// Returns true if a cluster has accepted the node of this directory.
///
/// The label file gets its final name, `SETTLED`, at that point.
pub fn is_settled(system: &dyn System, directory: &Path) -> io::Result<bool> {
    system.exists(&directory.join(SETTLED))
}

/// Gives a data directory's label file its final name, once the cluster has accepted the disk.
///
/// From then on, the node refuses to start if its data is missing.
pub fn settle(system: &dyn System, directory: &Path) -> io::Result<()> {
    system.rename(&directory.join(NEW), &directory.join(SETTLED))
}
