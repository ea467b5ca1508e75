//! The interface to the operating system: small files, locks, directories and child processes.
//!
//! It covers what the commands and the service need beyond the
//! [`World`](dfs_transport::world::World). [`Linux`] is the real implementation, and the simulator
//! has its own.
//!
//! This interface contains no policy. Nodes access their data through their own `Disk` instead.

mod linux;

pub use linux::Linux;

use crate::file::MachineNode;
use crate::label::DiskLabel;
use crate::privileges::{Owner, Privileges};
use crate::probe::DiskCondition;
use crate::route::Route;
use crate::space::DiskSpace;
use dfs_client::InodeId;
use dfs_client::failure::Failure;
use dfs_core::placement::class::DiskClass;
use dfs_transport::identity::{Identity, IdentityError};
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A guard for a file lock, which is released when it is dropped or its process exits.
pub type Lock = Box<dyn Debug + Send + Sync>;

/// Whether several processes may hold a lock at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// Conflicts with every other lock.
    Exclusive,
    /// Conflicts only with an exclusive lock.
    Shared,
}

/// The file system that contains a directory.
#[derive(Clone, Debug)]
pub struct FileSystem {
    /// The file system's device number.
    pub device: u64,
    /// The file system's size and free space.
    pub space: DiskSpace,
    /// The physical disks that back it. A file system without a block device counts as one disk.
    pub disks: BTreeSet<PathBuf>,
    /// The class of these disks, as a storage node detects it.
    pub class: DiskClass,
}

/// The operating system of a machine. All methods block the thread. Each change is atomic, and
/// durable when it returns.
pub trait System: Debug + Send + Sync + 'static {
    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Returns the names in a directory.
    fn list(&self, directory: &Path) -> io::Result<Vec<OsString>>;

    /// Returns true if a file or directory exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Returns an absolute path without links. Its last component need not exist.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf>;

    /// Resolves a path like [`System::resolve`], and finds the accounts that can redirect it.
    ///
    /// The default suits a system with one account.
    fn trace(&self, path: &Path) -> io::Result<Route> {
        Ok(Route { path: self.resolve(path)?, weak_entries: Vec::new() })
    }

    /// Creates or replaces a file with these permissions.
    fn replace(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<(), Failure>;

    /// Renames a file or directory within its directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Locks a file, and creates it if needed. Returns `None` if another process holds a
    /// conflicting lock.
    fn try_lock(&self, path: &Path, kind: LockKind) -> io::Result<Option<Lock>>;

    /// Loads an identity from the CA certificate, its own certificate and its private key.
    fn identity(
        &self,
        authority: &Path,
        certificate: &Path,
        key: &Path,
    ) -> Result<Identity, IdentityError>;

    /// Describes the file system of a directory that exists.
    fn file_system(&self, directory: &Path) -> io::Result<FileSystem>;

    /// Checks that the caller may make the service user the owner of `directory`, and that this
    /// user can reach it.
    fn check_rights(&self, directory: &Path, privileges: Privileges) -> Result<(), Failure>;

    /// Creates a directory if needed, and lets only `owner` enter it.
    fn give(&self, directory: &Path, owner: Owner) -> io::Result<()>;

    /// Tests the disk that holds `directory`, which should have `label`, for at most `time`.
    ///
    /// Never blocks the thread, even if the disk hangs.
    fn probe(
        &self,
        directory: PathBuf,
        label: DiskLabel,
        time: Duration,
    ) -> BoxFuture<'static, DiskCondition>;

    /// Starts a node's process, which dies when the calling process exits.
    ///
    /// `machine` is the machine's directory.
    fn start(&self, machine: &Path, node: &MachineNode) -> io::Result<Box<dyn NodeProcess>>;

    /// Starts the process that mirrors the directory `root`. It dies when the calling process
    /// exits.
    fn start_mirror(&self, machine: &Path, root: InodeId) -> io::Result<Box<dyn NodeProcess>>;
}

/// The process of a node.
pub trait NodeProcess: Send {
    /// Returns the exit status as text, or `None` while the process runs.
    fn exit(&mut self) -> Option<String>;

    /// Returns true if the process has sent a heartbeat since the last call. Only gateways do.
    fn take_heartbeat(&mut self) -> bool;

    /// Asks the process to stop.
    fn terminate(&mut self);

    /// Kills the process. A process that hangs on a disk does not exit until the disk responds.
    fn kill(&mut self);
}

impl dyn System {
    /// Reads a whole file. Returns `None` if it does not exist.
    pub(crate) fn find(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match self.read(path) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    /// Returns true if a file or directory exists, and false if it does not or the check fails.
    pub(crate) fn has(&self, path: &Path) -> bool {
        self.exists(path).unwrap_or(false)
    }

    /// Describes the file system of a directory, or of its parent if it does not exist.
    pub(crate) fn file_system_for(&self, directory: &Path) -> io::Result<FileSystem> {
        self.file_system(if self.has(directory) {
            directory
        } else {
            dfs_client::local_file::directory_of(directory)
        })
    }
}
