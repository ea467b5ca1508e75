//! The operating system of a simulated machine. Each change of a file is a step, before or after which the power can fail.

use super::drive::{Drive, SmallFiles};
use dfs_client::failure::Failure;
use dfs_core::id::NodeName;
use dfs_core::unit::ByteCount;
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

/// The number of shared holders that a lock can have. An exclusive holder takes all of these permits.
const LOCK_PLACES: u32 = 64;

#[derive(Debug)]
pub struct SimSystem {
    pub state: Mutex<SystemState>,
    pub has_power: watch::Sender<bool>,
    /// The nodes that the service wants to start.
    starts: mpsc::UnboundedSender<(NodeName, Arc<ProcessControl>)>,
}

#[derive(Debug, Default)]
pub struct SystemState {
    /// The files on the disk of the system.
    pub files: SmallFiles,
    /// All disks that the machine has ever had.
    pub drives: Vec<Drive>,
    /// The number of crash points to pass before the power fails. There is one before and one after each change of a file.
    pub cut_after: Option<u64>,
    locks: BTreeMap<PathBuf, Arc<Semaphore>>,
}

/// What the service and the process of a node share.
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
        if *self.has_power.borrow() { Ok(()) } else { Err(io::Error::other("the power has failed")) }
    }

    /// Runs `work` on the files of the disk that has `path`.
    fn with_files<T>(&self, path: &Path, work: impl FnOnce(&mut SmallFiles) -> Option<T>) -> io::Result<T> {
        self.check_power()?;
        let mut state = self.state.lock();
        let done = match state.drive(path) {
            Some(drive) if drive.is_broken => return Err(unreadable()),
            Some(drive) => work(&mut drive.files),
            None => work(&mut state.files),
        };
        done.ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn step(&self, path: &Path, change: impl FnOnce(&mut SmallFiles) -> Option<()>) -> io::Result<()> {
        let half = || {
            let cut_after = &mut self.state.lock().cut_after;
            if cut_after.take_if(|left| *left == 0).is_some() {
                self.has_power.send_replace(false);
            }
            *cut_after = cut_after.map(|left| left - 1);
            self.check_power()
        };
        half().and_then(|()| self.with_files(path, change)).and_then(|()| half())
    }
}

impl System for SimSystem {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path != Path::new("/proc/self/mounts") {
            return self.with_files(path, |files| files.get(path).cloned());
        }
        let state = self.state.lock();
        let mounted = state.drives.iter().filter(|drive| drive.is_mounted);
        Ok(mounted.map(|drive| format!("disk {}\n", drive.point.display())).collect::<String>().into())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        self.with_files(directory, |files| {
            let names = files.keys().filter_map(|path| path.strip_prefix(directory).ok());
            Some(names.map(|name| name.as_os_str().to_owned()).collect())
        })
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let is_point = self.state.lock().drives.iter().any(|drive| drive.point == path);
        self.with_files(path, |files| Some(is_point || files.contains_key(path)))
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
        self.step(from, |files| files.remove(from).map(|bytes| drop(files.insert(to.to_owned(), bytes))))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        // As with flock(2), a new file with this name has a lock of its own.
        self.state.lock().locks.remove(path);
        self.step(path, |files| files.remove(path).map(drop))
    }

    fn try_lock(&self, path: &Path, kind: LockKind) -> io::Result<Option<Lock>> {
        self.check_power()?;
        let new = || Arc::new(Semaphore::new(LOCK_PLACES as usize));
        let lock = self.state.lock().locks.entry(path.to_owned()).or_insert_with(new).clone();
        let held = lock.try_acquire_many_owned(if kind == LockKind::Shared { 1 } else { LOCK_PLACES });
        Ok(held.ok().map(|held| Box::new(held) as Lock))
    }

    fn identity(&self, authority: &Path, certificate: &Path, key: &Path) -> Result<Identity, IdentityError> {
        let text = |path| String::from_utf8(self.read(path).unwrap_or_default()).unwrap_or_default();
        Identity::from_pem(&text(authority), &text(certificate), &text(key))
    }

    fn file_system(&self, directory: &Path) -> io::Result<FileSystem> {
        let state = self.state.lock();
        let place = state.drives.iter().position(|drive| drive.is_mounted && directory.starts_with(&drive.point));
        let (device, size) =
            (place.map_or(0, |place| place as u64 + 1), ByteCount(crate::world::disk::CAPACITY_BYTES_DEFAULT));
        Ok(FileSystem { device, space: DiskSpace { size, free: size }, disks: [format!("disk{device}").into()].into() })
    }

    fn check_rights(&self, _: &Path, _: Privileges) -> Result<(), Failure> {
        Ok(())
    }

    fn give(&self, directory: &Path, _: Owner) -> io::Result<()> {
        self.step(directory, |_| Some(()))
    }

    fn probe(&self, directory: PathBuf, _: DiskLabel, _: Duration) -> BoxFuture<'static, DiskCondition> {
        let found = DiskLabel::read(self, &directory).and_then(|label| Ok((label, self.file_system(&directory)?)));
        Box::pin(std::future::ready(match found {
            Ok((Some(_), FileSystem { device, space, .. })) => {
                DiskCondition::Works { sync_time: Duration::ZERO, space, device }
            }
            Ok((None, _)) => DiskCondition::Unlabelled,
            Err(cause) => DiskCondition::Fails(cause.to_string()),
        }))
    }

    fn start_mirror(&self, _: &Path, _: dfs_client::InodeId) -> io::Result<Box<dyn NodeProcess>> {
        Err(io::ErrorKind::Unsupported.into())
    }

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

    fn terminate(&mut self) {
        self.0.terminated.notify_one();
    }

    fn kill(&mut self) {
        self.0.killed.notify_one();
    }
}
