//! A data disk of a simulated machine.

use crate::check::verdict::Failure;
use crate::cluster::inspect::{WholeRecords, whole_records};
use crate::world::Machine;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Small files by their paths.
pub type SmallFiles = BTreeMap<PathBuf, Vec<u8>>;

/// A disk. It keeps its data when it is broken, so that it can be mended.
#[derive(Debug)]
pub struct Drive {
    /// The data of its node, and the process of that node.
    pub machine: Arc<Mutex<Machine>>,
    /// The current or last mount point.
    pub point: PathBuf,
    pub is_mounted: bool,
    /// True while each access fails.
    pub is_broken: bool,
    /// The label, and the copy of `machine.toml`.
    pub files: SmallFiles,
    /// Present once a command has said that the disk is no longer needed.
    pub release: Option<Release>,
}

/// Records that a command has declared a disk safe to wipe.
#[derive(Debug)]
pub struct Release {
    /// The command that said so.
    pub by: String,
    /// The chunks that the disk had.
    pub records: WholeRecords,
}

impl Drive {
    /// Returns the intact, durable chunks on the disk.
    pub fn records(&self) -> Result<WholeRecords, Failure> {
        whole_records(&self.machine.lock().disk().durable())
    }
}
