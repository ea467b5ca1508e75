//! The operating system of a simulated machine.
//!
//! The power can fail before or after each change to a file.

use super::drive::{Drive, SmallFiles};
use dfs_client::failure::Failure;
use dfs_core::types::id::NodeName;
use dfs_core::types::unit::ByteCount;
use dfs_engine::disk::unreadable;
use dfs_machine::file::MachineNode;
use dfs_machine::label::DiskLabel;
use dfs_machine::privileges::{Owner, Privileges};
use dfs_machine::probe::DiskCondition;
use dfs_machine::space::DiskSpace;
use dfs_machine::system::{FileSystem, Lock, LockKind, NodeProcess, System};
use dfs_transport::identity::{Identity, IdentityError};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, mpsc, watch};

/// The permits of a file lock. A shared holder takes one, and an exclusive holder takes all.
const LOCK_PERMITS: u32 = 64;

/// An in-memory [`System`] with simulated disks, file locks and processes.
#[derive(Debug)]
pub struct SimSystem {
    pub state: Mutex<SystemState>,
    pub has_power: watch::Sender<bool>,
    /// The nodes that the service wants to start.
    starts: mpsc::UnboundedSender<(NodeName, Arc<ProcessControl>)>,
}

#[derive(Debug, Default)]
pub struct SystemState {
    /// The files on the system disk.
    pub files: SmallFiles,
    /// All disks that the machine has ever had.
    pub drives: Vec<Drive>,
    /// The number of crash points to pass before the power fails.
    ///
    /// There is one crash point before and one after each change to a file.
    pub cut_after: Option<u64>,
    locks: BTreeMap<PathBuf, Arc<Semaphore>>,
}

/// The signals that the service sends to a node's process, and the process's exit reason.
#[derive(Debug, Default)]
pub struct ProcessControl {
    pub terminated: Notify,
    pub killed: Notify,
    pub exit: Mutex<Option<String>>,
}

struct SimProcess(Arc<ProcessControl>);

impl SystemState {
    /// Returns the disk that is mounted at this path or above it.
    pub fn drive(&mut self, path: &Path) -> Option<&mut Drive> {
        self.drives.iter_mut().find(|drive| drive.is_mounted && path.starts_with(&drive.point))
    }
}

impl SimSystem {
    pub fn new(starts: mpsc::UnboundedSender<(NodeName, Arc<ProcessControl>)>) -> SimSystem {
        SimSystem { state: Mutex::default(), has_power: watch::Sender::new(true), starts }
    }

    fn check_power(&self) -> io::Result<()> {
        if *self.has_power.borrow() {
            Ok(())
        } else {
            Err(io::Error::other("the power has failed"))
        }
    }

    /// Runs `work` on the files of the disk that contains `path`. `None` becomes `NotFound`.
    fn with_files<T>(
        &self,
        path: &Path,
        work: impl FnOnce(&mut SmallFiles) -> Option<T>,
    ) -> io::Result<T> {
        self.check_power()?;

        let mut state = self.state.lock();
        let output = match state.drive(path) {
            Some(drive) if drive.is_broken => return Err(unreadable()),
            Some(drive) => work(&mut drive.files),
            None => work(&mut state.files),
        };

        output.ok_or_else(|| ErrorKind::NotFound.into())
    }

    /// Applies a change to the files. The scheduled power cut may strike just before or after it.
    fn step(
        &self,
        path: &Path,
        change: impl FnOnce(&mut SmallFiles) -> Option<()>,
    ) -> io::Result<()> {
        self.pass_crash_point()?;
        self.with_files(path, change)?;
        self.pass_crash_point()
    }

    /// Counts down to the scheduled power cut. Fails if the power is off afterwards.
    fn pass_crash_point(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        match state.cut_after {
            Some(0) => {
                state.cut_after = None;
                self.has_power.send_replace(false);
            }
            Some(points_left) => state.cut_after = Some(points_left - 1),
            None => {}
        }

        self.check_power()
    }
}

impl System for SimSystem {
    /// Reads a file. `/proc/self/mounts` is generated from the simulated disks.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path != Path::new("/proc/self/mounts") {
            return self.with_files(path, |files| files.get(path).cloned());
        }

        let state = self.state.lock();
        let mounted_drives = state.drives.iter().filter(|drive| drive.is_mounted);
        Ok(mounted_drives
            .map(|drive| format!("disk {}\n", drive.point.display()))
            .collect::<String>()
            .into())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        self.with_files(directory, |files| {
            let names = files.keys().filter_map(|path| path.strip_prefix(directory).ok());
            Some(names.map(|name| name.as_os_str().to_owned()).collect())
        })
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let is_mount_point = self.state.lock().drives.iter().any(|drive| drive.point == path);
        self.with_files(path, |files| Some(is_mount_point || files.contains_key(path)))
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }

    fn replace(&self, path: &Path, bytes: &[u8], _: u32) -> Result<(), Failure> {
        let write = |files: &mut SmallFiles| {
            files.insert(path.to_owned(), bytes.to_vec());
            Some(())
        };
        self.step(path, write).map_err(|cause| Failure::local_file("write", path, &cause))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step(from, |files| {
            let bytes = files.remove(from)?;
            files.insert(to.to_owned(), bytes);
            Some(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        // Forget the file's lock. As with flock(2), a new file with this name gets a new lock.
        self.state.lock().locks.remove(path);
        self.step(path, |files| files.remove(path).map(drop))
    }

    /// Takes a file lock, or returns `None` if it is held in a conflicting mode.
    ///
    /// The lock is a semaphore: a shared holder takes one permit, and an exclusive holder takes
    /// all.
    fn try_lock(&self, path: &Path, kind: LockKind) -> io::Result<Option<Lock>> {
        self.check_power()?;

        let new_lock = || Arc::new(Semaphore::new(LOCK_PERMITS as usize));
        let lock = self.state.lock().locks.entry(path.to_owned()).or_insert_with(new_lock).clone();

        let permits = if kind == LockKind::Shared { 1 } else { LOCK_PERMITS };
        Ok(lock.try_acquire_many_owned(permits).ok().map(|guard| Box::new(guard) as Lock))
    }

    fn identity(
        &self,
        authority: &Path,
        certificate: &Path,
        key: &Path,
    ) -> Result<Identity, IdentityError> {
        let text =
            |path| String::from_utf8(self.read(path).unwrap_or_default()).unwrap_or_default();
        Identity::from_pem(&text(authority), &text(certificate), &text(key))
    }

    fn file_system(&self, directory: &Path) -> io::Result<FileSystem> {
        let state = self.state.lock();
        let index = state
            .drives
            .iter()
            .position(|drive| drive.is_mounted && directory.starts_with(&drive.point));
        // Device 0 is the system disk.
        let device = index.map_or(0, |index| index as u64 + 1);

        let size = ByteCount(crate::world::disk::CAPACITY_BYTES_DEFAULT);
        Ok(FileSystem {
            device,
            space: DiskSpace { size, free: size },
            disks: [format!("disk{device}").into()].into(),
            class: Default::default(),
        })
    }

    fn check_rights(&self, _: &Path, _: Privileges) -> Result<(), Failure> {
        Ok(())
    }

    /// Stands in for changing a directory's owner. Owners are not simulated, but the power may
    /// fail.
    fn give(&self, directory: &Path, _: Owner) -> io::Result<()> {
        self.step(directory, |_| Some(()))
    }

    /// Reports a disk's condition at once. The disk counts as working if its label is readable.
    fn probe(
        &self,
        directory: PathBuf,
        _: DiskLabel,
        _: Duration,
    ) -> BoxFuture<'static, DiskCondition> {
        let probe = DiskLabel::read(self, &directory)
            .and_then(|label| Ok((label, self.file_system(&directory)?)));
        let condition = match probe {
            Ok((Some(_), FileSystem { device, space, .. })) => {
                DiskCondition::Works { sync_time: Duration::ZERO, space, device }
            }
            Ok((None, _)) => DiskCondition::Unlabelled,
            Err(cause) => DiskCondition::Fails(cause.to_string()),
        };

        Box::pin(std::future::ready(condition))
    }

    fn start_mirror(&self, _: &Path, _: dfs_client::InodeId) -> io::Result<Box<dyn NodeProcess>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Asks the simulated host to start a node, and returns the handle of its process.
    fn start(&self, _: &Path, node: &MachineNode) -> io::Result<Box<dyn NodeProcess>> {
        let control = Arc::new(ProcessControl::default());
        self.starts.send((node.name, control.clone())).map_err(io::Error::other)?;
        Ok(Box::new(SimProcess(control)))
    }
}

impl NodeProcess for SimProcess {
    fn exit(&mut self) -> Option<String> {
        self.0.exit.lock().clone()
    }

    fn take_heartbeat(&mut self) -> bool {
        true
    }

    fn terminate(&mut self) {
        self.0.terminated.notify_one();
    }

    fn kill(&mut self) {
        self.0.killed.notify_one();
    }
}
