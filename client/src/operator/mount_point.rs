//! Mounts as other processes see them: finds them, asks for their status, and unmounts them.

use super::local_file::unescape_mount_path;
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::types::id::ClusterId;
use dfs_core::types::name::NameBytes;
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// The root's extended attribute that contains the [`MountStatus`].
pub const STATUS_ATTRIBUTE: &str = "system.dfs.status";

/// The error that a failed mount returns instead of its status.
///
/// A status would mislead, because its count of unstored files omits the lost ones.
pub const FAILED_STATUS: Errno = Errno::NOTRECOVERABLE;

/// The extended attribute that contains the [`MountSource`]. Every user can read it.
pub const SOURCE_ATTRIBUTE: &str = "system.dfs.source";

/// The directory of a cluster that a mount shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountSource {
    /// The cluster.
    pub cluster: ClusterId,
    /// The directory's path with a trailing slash; empty for the root.
    pub prefix: NameBytes,
}

impl MountSource {
    /// Returns the value of [`SOURCE_ATTRIBUTE`].
    pub fn encode(&self) -> Vec<u8> {
        [format!("{} ", self.cluster).as_bytes(), &self.prefix].concat()
    }

    fn decode(bytes: &[u8]) -> Option<MountSource> {
        let separator = bytes.iter().position(|byte| *byte == b' ')?;
        let cluster = str::from_utf8(&bytes[..separator]).ok()?.parse().ok()?;
        Some(MountSource { cluster, prefix: bytes[separator + 1..].into() })
    }
}

/// What a running mount reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountStatus {
    /// The mount's process id.
    pub process: u32,
    /// The number of files with changes that are not stored yet.
    pub unstored_files: usize,
    /// The path of one unstored file, relative to the mount point; empty if there is none.
    pub first_unstored: String,
    /// The number of deferred changes that the cluster has not confirmed yet.
    pub queued_changes: usize,
    /// The number of changes that stopped write-back queues have dropped since the mount began.
    pub dropped_changes: u64,
    /// The directory with the saved files of the latest stopped queue; empty if there is none.
    pub rescued_to: String,
}

impl MountStatus {
    /// Names what is not stored yet, as a subject with its verb, such as `notes.txt is`.
    #[must_use]
    pub fn describe_pending(&self) -> Option<String> {
        let first = &self.first_unstored;
        match (self.unstored_files, self.queued_changes) {
            (0, 0) => None,
            (0, 1) => Some("1 queued change is".to_owned()),
            (0, changes) => Some(format!("{changes} queued changes are")),
            (1, _) => Some(format!("{first} is")),
            (files, _) => Some(format!("{first} and {} more are", files - 1)),
        }
    }

    /// Says how many changes stopped queues have dropped, if any, and where their files are.
    #[must_use]
    pub fn describe_losses(&self) -> Option<String> {
        let changes = match self.dropped_changes {
            0 => return None,
            1 => "1 queued change was".to_owned(),
            changes => format!("{changes} queued changes were"),
        };
        Some(match self.rescued_to.as_str() {
            "" => format!("{changes} not stored, and no files were saved"),
            directory => format!("{changes} not stored; the latest files are saved in {directory}"),
        })
    }

    /// Returns the value of [`STATUS_ATTRIBUTE`]. It mentions queues only if they matter.
    pub fn encode(&self) -> Vec<u8> {
        let MountStatus { queued_changes, dropped_changes, rescued_to, .. } = self;
        let files = format!("{} {} {}", self.process, self.unstored_files, self.first_unstored);

        if *queued_changes == 0 && *dropped_changes == 0 {
            return files.into_bytes();
        }
        format!("{files}\0{queued_changes} {dropped_changes} {rescued_to}").into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<MountStatus> {
        let text = str::from_utf8(bytes).ok()?;
        let (files, queues) = text.split_once('\0').unwrap_or((text, "0 0 "));
        let mut files = files.splitn(3, ' ');
        let mut queues = queues.splitn(3, ' ');

        Some(MountStatus {
            process: files.next()?.parse().ok()?,
            unstored_files: files.next()?.parse().ok()?,
            first_unstored: files.next()?.to_owned(),
            queued_changes: queues.next()?.parse().ok()?,
            dropped_changes: queues.next()?.parse().ok()?,
            rescued_to: queues.next()?.to_owned(),
        })
    }
}

/// What happens to a mount that programs still use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmount {
    /// The mount is detached anyway.
    Lazy,
    /// The unmount fails.
    IfUnused,
}

/// A directory on which a cluster is mounted.
#[derive(Clone, Debug)]
pub struct MountPoint {
    path: PathBuf,
    /// The major and minor number, such as `0:52`.
    device: String,
    /// The directory of the file system that is mounted here. It is `/` except for a bind mount.
    root: PathBuf,
    /// The options of this mount, separated by commas.
    options: String,
    source: String,
    is_synchronous: bool,
}

impl MountPoint {
    /// Returns the mount on this directory, if a cluster is mounted there.
    #[must_use]
    pub fn find(path: &Path) -> Option<MountPoint> {
        let path = std::path::absolute(path).ok()?;

        // First resolve only the parent, because a dead or hung mount does not respond.
        let within_parent = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        within_parent()
            .and_then(MountPoint::at)
            .or_else(|| MountPoint::at(path.canonicalize().ok()?))
    }

    /// Returns the mount with exactly this canonical path.
    fn at(path: PathBuf) -> Option<MountPoint> {
        MountPoint::all().into_iter().rfind(|mount| mount.path == path)
    }

    /// Returns all mounted clusters, except those hidden by a later mount on the same path.
    ///
    /// Source: proc_pid_mountinfo(5).
    #[must_use]
    pub fn all() -> Vec<MountPoint> {
        let mut mounts: Vec<MountPoint> = Vec::new();
        for line in
            fs::read("/proc/self/mountinfo").unwrap_or_default().split(|byte| *byte == b'\n')
        {
            let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
            let [_, _, device, root, path, options, ref rest @ ..] = fields[..] else { continue };
            let path = unescape_mount_path(path);
            let device = String::from_utf8_lossy(device).into_owned();

            // A mount of any type hides the earlier ones on its path.
            mounts.retain(|earlier| earlier.path != path);

            // The optional fields end with `-`. The file system type and the source follow.
            if let Some([_, _, source, shared_options]) =
                rest.windows(4).find(|fields| fields[..2] == [&b"-"[..], b"fuse.dfs"])
            {
                let options = String::from_utf8_lossy(options).into();
                let source = unescape_mount_path(source).to_string_lossy().into();
                let is_synchronous =
                    shared_options.split(|byte| *byte == b',').any(|option| option == b"sync");
                mounts.push(MountPoint {
                    path,
                    device,
                    root: unescape_mount_path(root),
                    options,
                    source,
                    is_synchronous,
                });
            }
        }

        mounts
    }

    /// Returns the real path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory of the file system that is mounted here. It is `/` except for a bind
    /// mount.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the file system's major and minor number, such as `0:52`.
    ///
    /// A bind mount has the numbers of the original mount.
    #[must_use]
    pub fn device(&self) -> &str {
        &self.device
    }

    /// Returns the device name that `mount` and `df` show.
    ///
    /// A bind mount has the source of the original mount.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Returns true if the mount has the option `ro`.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.options.split(',').any(|option| option == "ro")
    }

    /// Returns true if the mount has the option `noexec`.
    #[must_use]
    pub fn refuses_programs(&self) -> bool {
        self.options.split(',').any(|option| option == "noexec")
    }

    /// Returns true if the file system has the option `sync`.
    #[must_use]
    pub fn is_synchronous(&self) -> bool {
        self.is_synchronous
    }

    /// Returns the cluster and the directory that a path in the mount corresponds to.
    ///
    /// `relative_path` need not exist. Returns `None` if the mount's process has died, or if this
    /// user cannot access the mount.
    #[must_use]
    pub fn source_at(&self, relative_path: &Path) -> Option<MountSource> {
        let mut value = vec![0; 2 * NAME_BYTES_MAX];
        let length = rustix::fs::getxattr(&self.path, SOURCE_ATTRIBUTE, &mut value[..]).ok()?;
        let mut source = MountSource::decode(&value[..length])?;

        // Append the subdirectory that a bind mount shows (`root`, without its leading slash), and
        // then the path inside the mount.
        for component in self.root.iter().skip(1).chain(relative_path) {
            source.prefix = NameBytes::concat(&[&source.prefix, component.as_bytes(), b"/"]);
        }
        Some(source)
    }

    /// Asks the mount for its status. Returns `None` if its process has died.
    ///
    /// # Errors
    /// The mount belongs to another user, or it [is failing](MountPoint::is_failing).
    pub fn status(&self) -> io::Result<Option<MountStatus>> {
        let mut value = [0; 16 * 1024];
        match rustix::fs::getxattr(&self.path, STATUS_ATTRIBUTE, &mut value) {
            Err(Errno::NOTCONN | Errno::CONNABORTED) => Ok(None),
            Err(error) => Err(error.into()),
            Ok(length) => MountStatus::decode(&value[..length])
                .map(Some)
                .ok_or(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Returns true if a [`MountPoint::status`] error means that the mount failed and will exit.
    #[must_use]
    pub fn is_failing(error: &io::Error) -> bool {
        Errno::from_io_error(error) == Some(FAILED_STATUS)
    }

    /// Returns true if the path still leads to this file system.
    ///
    /// Linux unmounts by path, and another mount may have replaced or covered this one.
    pub fn is_current(&self) -> bool {
        MountPoint::at(self.path.clone()).is_some_and(|mount| mount.device == self.device)
    }

    /// Unmounts the directory. If `mode` is `Lazy`, detaches it even while programs use it.
    ///
    /// # Errors
    /// Programs use the mount, it belongs to another user, or its path no longer leads to it.
    pub fn unmount(&self, mode: Unmount) -> io::Result<()> {
        if !self.is_current() {
            return Err(io::Error::other(
                "the mount was removed, replaced or covered in the meantime",
            ));
        }

        match rustix::mount::unmount(
            &self.path,
            if mode == Unmount::Lazy { UnmountFlags::DETACH } else { UnmountFlags::empty() },
        ) {
            Err(Errno::PERM) => {}
            outcome => return Ok(outcome?),
        }

        // An unprivileged user must unmount through the set-user-ID helper.
        let output = Command::new("fusermount3")
            .arg(if mode == Unmount::Lazy { "-uz" } else { "-u" })
            .arg(&self.path)
            .output();
        let output = output.map_err(|_| Errno::PERM)?;

        output
            .status
            .success()
            .ok_or_else(|| io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
    }

    /// Changes the options `ro` and `noexec`. Only root may do that.
    ///
    /// # Errors
    /// Programs have files open for writing.
    pub fn remount(&self, is_read_only: bool, refuses_programs: bool) -> io::Result<()> {
        let mut flags = flags(refuses_programs);
        flags.set(MountFlags::RDONLY, is_read_only);
        flags.set(MountFlags::SYNCHRONOUS, self.is_synchronous);
        Ok(rustix::mount::mount_remount(&self.path, flags, "")?)
    }

    /// Makes this bind mount read-only, and leaves the other mounts of its file system alone.
    ///
    /// # Errors
    /// Only root may do that.
    pub fn make_bind_read_only(&self) -> io::Result<()> {
        Ok(rustix::mount::mount_remount(
            &self.path,
            MountFlags::BIND | MountFlags::RDONLY | flags(self.refuses_programs()),
            "",
        )?)
    }
}

fn flags(refuses_programs: bool) -> MountFlags {
    let mut flags = MountFlags::NOATIME | MountFlags::NODEV | MountFlags::NOSUID;
    flags.set(MountFlags::NOEXEC, refuses_programs);
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_mentions_queues_only_if_they_matter() {
        let status = MountStatus::decode(b"7 1 a b").unwrap();
        assert_eq!(status.encode(), b"7 1 a b");

        let status = MountStatus {
            queued_changes: 2,
            dropped_changes: 3,
            rescued_to: "/c d".to_owned(),
            ..status
        };
        assert_eq!(MountStatus::decode(&status.encode()), Some(status));
    }
}
