//! A data disk of a simulated machine.

use crate::check::verdict::Failure;
use crate::cluster::inspect::{IntactRecords, read_intact_records};
use crate::world::Machine;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The contents of small files, by path.
pub type SmallFiles = BTreeMap<PathBuf, Vec<u8>>;

/// A simulated data disk. It keeps its data while it is broken, so that it can be fixed.
#[derive(Debug)]
pub struct Drive {
    /// Holds the data and runs the process of the disk's storage node.
    pub machine: Arc<Mutex<Machine>>,
    /// The current or last mount point.
    pub point: PathBuf,
    pub is_mounted: bool,
    /// True while every access to the disk fails.
    pub is_broken: bool,
    /// The disk's label and its copy of `machine.toml`.
    pub files: SmallFiles,
    /// Set once a command has declared the disk safe to wipe.
    pub release: Option<Release>,
}

/// Records that a command has declared a disk safe to wipe.
#[derive(Debug)]
pub struct Release {
    /// The command that released the disk.
    pub by: String,
    /// The chunks that were on the disk when it was released.
    pub records: IntactRecords,
}

impl Drive {
    /// Returns the intact, durable chunks on the disk.
    pub fn records(&self) -> Result<IntactRecords, Failure> {
        read_intact_records(&self.machine.lock().disk().durable())
    }
}
