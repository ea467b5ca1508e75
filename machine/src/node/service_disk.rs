//! The data directory of a node that the service runs: checks its label, and keeps a copy of
//! `machine.toml` in it.

use crate::directory::{FILE, MachineDirectory};
use crate::label::{DiskLabel, mount_advice};
use crate::system::Lock;
use crate::{label, mount_point};
use dfs_client::failure::Failure;
use dfs_core::types::id::Role;
use dfs_nodes::Node;
use dfs_nodes::settings::NodeSettings;
use dfs_transport::world::Scope;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;

/// A file that a running node has in its data directory. It exits if the file is lost.
const LOCK_FILE: &str = "LOCK";
/// How often a node checks whether the cluster has accepted it.
const READY_POLL: Duration = Duration::from_millis(100);
/// How often a node checks whether `machine.toml` has changed.
const COPY_INTERVAL: Duration = Duration::from_secs(5);

/// The data directory of a node, and the machine that has it.
#[derive(Clone)]
pub struct ServiceDisk {
    machine: MachineDirectory,
    /// The path of the data directory.
    pub path: PathBuf,
    /// The label that the directory must have.
    pub label: DiskLabel,
    /// The node's home directory, if it belongs to a local cluster.
    pub home: Option<PathBuf>,
}

impl ServiceDisk {
    /// Describes the data directory that a node's `settings` name.
    pub fn new(machine: MachineDirectory, settings: &NodeSettings) -> Result<ServiceDisk, Failure> {
        let file = machine.read()?;
        let label = DiskLabel { node: settings.name(), cluster: file.cluster };
        let home = file
            .nodes
            .iter()
            .find(|node| node.name == label.node)
            .and_then(|node| machine.home_of(node));
        Ok(ServiceDisk { machine, path: settings.data.clone(), label, home })
    }

    /// Takes the lock file that a node holds while it runs.
    ///
    /// Fails if the lock is held, either by a command that is removing the node or by the node's
    /// previous process.
    pub async fn lock(&self) -> Result<Lock, Failure> {
        let lock = self.machine.node_lock(self.label.node).try_acquire().await?;
        lock.ok_or_else(|| {
            Failure::other("the node is being removed, or its previous process has not exited")
        })
    }

    /// Fails if the data directory's label file names a different node, or its release is too old.
    ///
    /// A missing label is accepted, because the cluster also checks the UUID of the node's data.
    pub fn check_label(&self) -> Result<(), Failure> {
        self.machine.check_data(&self.path)?;

        let Some(other) = self.read_label().filter(|label| *label != self.label) else {
            return Ok(());
        };
        let message = format!("this is the disk of {}", other.display_name_relative_to(self.label));
        Err(Failure::local(message).hint(mount_advice()))
    }

    /// Reads the label on the disk. Returns `None` if it is missing or unreadable.
    fn read_label(&self) -> Option<DiskLabel> {
        DiskLabel::read(&*self.machine.system, &self.path).ok().flatten()
    }

    /// Returns true if the node may start without data.
    pub fn is_new(&self) -> bool {
        self.label.is_new_in(&*self.machine.system, &self.path)
    }

    /// Keeps the label and the disk's copy of `machine.toml` up to date. Never returns.
    ///
    /// Changes nothing until the cluster has accepted the node.
    pub async fn maintain(&self, node: &Node, scope: &Scope) {
        while !node.is_ready() {
            sleep(READY_POLL).await;
        }

        // Rename the label file from `NEW` to `NODE`, so that the node can no longer start without
        // data.
        let disk = self.clone();
        let settle_label = move || {
            if disk.is_new() { label::settle(&*disk.machine.system, &disk.path) } else { Ok(()) }
        };
        if let Ok(Err(error)) = scope.blocking(settle_label).await {
            tracing::warn!(%error, "cannot rename the file NEW in the data directory");
        }

        // Record the mount point and the devices now, because they may vanish when the disk fails.
        let disk = self.clone();
        let record = move || {
            mount_point::record(&disk.machine, disk.label.node, &disk.path)?;
            crate::device::record(&disk.machine, disk.label.node, &disk.path)
        };
        let has_own_disk = self.label.node.role == Role::Storage && self.home.is_none();
        if has_own_disk && let Ok(Err(failure)) = scope.blocking(record).await {
            tracing::warn!("{failure}");
        }

        loop {
            let disk = self.clone();
            let update = move || disk.restore_label().and_then(|()| disk.copy_machine_file());
            if let Ok(Err(failure)) = scope.blocking(update).await {
                tracing::warn!("{}", failure.message);
            }
            sleep(COPY_INTERVAL).await;
        }
    }

    /// Writes the label again if it was deleted, but not into an empty mount point.
    fn restore_label(&self) -> Result<(), Failure> {
        let system = &*self.machine.system;
        if label::exists(system, &self.path) || !system.has(&self.path.join(LOCK_FILE)) {
            return Ok(());
        }

        tracing::warn!("the file NODE in the data directory was deleted; writing it again");
        self.label.write_settled(system, &self.path)
    }

    /// Copies `machine.toml` into the data directory if it has changed.
    ///
    /// With the copy and the recovery key, a machine that has lost its system disk can use its data
    /// again.
    fn copy_machine_file(&self) -> Result<(), Failure> {
        let system = &*self.machine.system;
        let Ok(text) = system.read(&self.machine.path(FILE)) else { return Ok(()) };
        let copy = self.path.join(FILE);
        if system.read(&copy).is_ok_and(|old| old == text) {
            return Ok(());
        }

        // Copy only if `machine.toml` parses, to protect the last good copy. Also require this
        // node's label file, which shows that its disk is really mounted.
        let may_copy = self.machine.read().is_ok() && self.read_label() == Some(self.label);
        if may_copy { system.replace(&copy, &text, 0o644) } else { Ok(()) }
    }
}
