//! Mounts as other processes see them: finds them, asks for their status, and unmounts them.

use crate::error::MountError;
use crate::limit::REQUEST_BYTES_MAX;
use rustix::io::Errno;
use rustix::mount::UnmountFlags;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// The extended attribute of the root that has the [`MountStatus`].
pub(crate) const STATUS_ATTRIBUTE: &str = "system.dfs.status";

/// What a running mount reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountStatus {
    /// The id of its process.
    pub process: u32,
    /// The number of files with changes that are not stored yet.
    pub unstored_files: usize,
    /// The path of one of them below the mount point; empty if there is none.
    pub first_unstored: String,
}

impl MountStatus {
    pub(crate) fn encode(&self) -> Vec<u8> {
        format!("{} {} {}", self.process, self.unstored_files, self.first_unstored).into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<MountStatus> {
        let mut words = std::str::from_utf8(bytes).ok()?.splitn(3, ' ');
        let (process, unstored_files) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(MountStatus { process, unstored_files, first_unstored: words.next()?.to_owned() })
    }
}

/// A directory on which a cluster is mounted.
#[derive(Clone, Debug)]
pub struct MountPoint {
    path: PathBuf,
    /// The major and minor number, such as `0:52`.
    device: String,
}

impl MountPoint {
    /// Returns the mount on this directory, if it is one of a cluster.
    #[must_use]
    pub fn find(path: &Path) -> Option<MountPoint> {
        let path = std::path::absolute(path).ok()?;
        // The directory itself may not respond.
        let within_parent = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        within_parent().and_then(MountPoint::at).or_else(|| MountPoint::at(path.canonicalize().ok()?))
    }

    /// Reads the table of mounts: proc_pid_mountinfo(5).
    fn at(path: PathBuf) -> Option<MountPoint> {
        let escaped = ['\\', ' ', '\t', '\n'].iter().fold(path.to_string_lossy().into_owned(), |text, special| {
            text.replace(*special, &format!("\\{:03o}", u32::from(*special)))
        });
        let table = String::from_utf8_lossy(&fs::read("/proc/self/mountinfo").ok()?).into_owned();
        let line = table.lines().rfind(|line| line.split(' ').nth(4) == Some(&escaped))?;
        let device = line.split(' ').nth(2)?.to_owned();
        line.contains(" - fuse.dfs ").then_some(MountPoint { path, device })
    }

    /// Asks the mount for its status. Returns `None` if its process has died.
    ///
    /// # Errors
    /// The mount belongs to another user.
    pub fn status(&self) -> io::Result<Option<MountStatus>> {
        let mut value = [0; 4096];
        match rustix::fs::getxattr(&self.path, STATUS_ATTRIBUTE, &mut value) {
            Err(Errno::NOTCONN | Errno::CONNABORTED) => Ok(None),
            length => MountStatus::decode(&value[..length?]).map(Some).ok_or(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Unmounts the directory. With `is_lazy`, also if programs still use it.
    ///
    /// # Errors
    /// Programs use the mount, or it belongs to another user.
    pub fn unmount(&self, is_lazy: bool) -> io::Result<()> {
        match rustix::mount::unmount(&self.path, if is_lazy { UnmountFlags::DETACH } else { UnmountFlags::empty() }) {
            Err(Errno::PERM) => {}
            unmounted => return Ok(unmounted?),
        }
        let output = Command::new("fusermount3").arg(if is_lazy { "-uz" } else { "-u" }).arg(&self.path).output();
        let output = output.map_err(|_| Errno::PERM)?;
        if output.status.success() {
            Ok(())
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
        }
    }

    /// Lets the kernel send larger reads than 128 KiB. Only root may do that.
    pub(crate) fn raise_read_ahead(&self) {
        let _ =
            fs::write(format!("/sys/class/bdi/{}/read_ahead_kb", self.device), (REQUEST_BYTES_MAX / 1024).to_string());
    }
}

/// Checks that a cluster can be mounted on a directory, and returns its real path. Removes a mount whose process has died.
pub(crate) fn prepare(path: &Path) -> Result<PathBuf, MountError> {
    while let Some(mounted) = MountPoint::find(path) {
        if !matches!(mounted.status(), Ok(None)) {
            return Err(MountError::AlreadyMounted);
        }
        mounted.unmount(true).map_err(MountError::MountPoint)?;
    }
    fs::read_dir(path).and_then(|_| path.canonicalize()).map_err(MountError::MountPoint)
}
