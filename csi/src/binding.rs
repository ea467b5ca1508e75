//! The mounts of a volume on a node: one on its *staging* directory, and a bind mount of that on the *target* directory of each pod.
//!
//! All have the same source in the kernel's table of mounts. So that table is the only record of the targets.
//!
//! These functions block while a mount process is stopped or starts.

use crate::grpc::{Code, Status, required};
use crate::message::VolumeCapability;
use crate::volume_id::digest;
use dfs_client::failure::Failure;
use dfs_mount::MountPoint;
use rustix::mount::MountPropagationFlags;
use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The names of the directories on which bind mounts are prepared begin with this.
const SCRATCH_PREFIX: &str = "dfs-csi-bind-";
/// The access modes of CSI that allow no writer.
const READER_ONLY: [i32; 2] = [2, 3];
/// The access mode that Kubernetes calls `ReadWriteOncePod`.
const SINGLE_NODE_SINGLE_WRITER: i32 = 6;
/// The mount options that `dfs-cli mount` has too.
const PASSED: [&str; 5] = ["noexec", "local_excl", "inode_cache", "timeout", "bwlimit"];
/// The errors of a bind mount whose `subPath` was removed or replaced.
const GONE: [io::ErrorKind; 2] = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory];
/// The mount options that make no difference.
const IGNORED: [&str; 7] = ["defaults", "rw", "noatime", "nodiratime", "relatime", "nodev", "nosuid"];

/// How a volume is to be mounted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MountOptions {
    pub(crate) is_read_only: bool,
    /// True if the volume may have only one target.
    pub(crate) is_exclusive: bool,
    /// The `fsGroup` of the pod.
    pub(crate) group: Option<u32>,
    /// Further arguments of `dfs-cli mount`.
    pub(crate) arguments: Vec<String>,
}

impl MountOptions {
    /// Fails unless the driver can provide a volume in this way.
    pub(crate) fn of(capability: Option<&VolumeCapability>) -> Result<MountOptions, Status> {
        let invalid = |message: &str| Code::INVALID_ARGUMENT.because(message);
        let (mount, mode) = match capability {
            Some(VolumeCapability { block: Some(()), .. }) => {
                return Err(invalid("block volumes are not supported; use volumeMode: Filesystem"));
            }
            Some(VolumeCapability { mount: Some(mount), access_mode: Some(mode), .. }) => (mount, mode.value),
            _ => return Err(invalid("the capability of the volume is missing")),
        };
        let group = Some(&mount.volume_mount_group).filter(|group| !group.is_empty());
        let group = group
            .map(|group| group.parse().map_err(|_| invalid("the group of the volume is no number")))
            .transpose()?;
        let (is_read_only, is_exclusive) = (READER_ONLY.contains(&mode), mode == SINGLE_NODE_SINGLE_WRITER);
        let mut options = MountOptions { is_read_only, is_exclusive, group, arguments: Vec::new() };
        for option in mount.mount_flags.iter().flat_map(|flags| flags.split(',')) {
            let (name, value) = option.split_at(option.find('=').unwrap_or(option.len()));
            if name == "ro" {
                options.is_read_only = true;
            } else if PASSED.contains(&name) {
                options.arguments.push(format!("--{}{value}", name.replace('_', "-")));
            } else if !IGNORED.contains(&name) {
                return Err(invalid(&format!(
                    "unknown mount option {name}; the options are ro, {}",
                    PASSED.join(", ")
                )));
            }
        }
        Ok(options)
    }
}

/// The dead mounts of a volume that are below another mount, by their paths and devices.
pub(crate) type CoveredMounts = BTreeSet<(PathBuf, String)>;

/// A volume with its staging directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Staging {
    pub(crate) path: PathBuf,
    /// The source of all its mounts. It differs for each volume and staging directory.
    pub(crate) source: String,
}

impl Staging {
    pub(crate) fn new(volume_id: &str, path: &str) -> Result<Staging, Status> {
        let source = format!("{}{}", source_prefix(required("id of the volume", volume_id)?), digest(path));
        // Resolve links, as the table of mounts does, but only in the parent: a mount on the directory itself may hang.
        let path = absolute("staging path", path)?;
        let real = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        Ok(Staging { path: real().unwrap_or(path), source })
    }

    /// Returns the mount on `path`, if any. Fails if it is that of another volume.
    pub(crate) fn mount_on(&self, path: &Path) -> Result<Option<MountPoint>, Status> {
        match MountPoint::find(path) {
            Some(other) if other.source() != self.source => {
                Err(Code::ALREADY_EXISTS.because(format_args!("another volume is mounted on {}", path.display())))
            }
            found => Ok(found),
        }
    }

    /// Returns true if the staging directory has a mount whose process runs.
    pub(crate) fn is_live(&self) -> Result<bool, Status> {
        Ok(self.mount_on(&self.path)?.is_some_and(|mount| !is_dead(&mount)))
    }

    /// Returns the mounts of the volume in a table of mounts. Those of a `subPath` show only a part of it.
    pub(crate) fn mounts(&self, table: &[MountPoint]) -> Vec<MountPoint> {
        let is_scratch =
            |path: &Path| path.file_name().is_some_and(|name| name.as_bytes().starts_with(SCRATCH_PREFIX.as_bytes()));
        let own = || table.iter().filter(|mount| mount.source() == self.source && !is_scratch(mount.path()));
        // Leave out mounts inside another one, which covering a `subPath` creates. Pods control such a path, so it must never be used.
        let is_inside = |path: &Path| own().any(|outer| path != outer.path() && path.starts_with(outer.path()));
        own().filter(|mount| !is_inside(mount.path())).cloned().collect()
    }

    /// Binds the live mount on top of each dead one. Containers with the propagation `HostToContainer` then use it. They would keep the dead
    /// mount if that were removed first.
    ///
    /// A dead mount is covered only once. If it shows again, the kubelet is unmounting its path. For a `subPath`, the kubelet removes only one
    /// mount with each try and backs off, so the other dead ones are detached here.
    pub(crate) fn cover_dead_mounts(&self, covered: &mut CoveredMounts) -> Result<(), Status> {
        let mounts = self.mounts(&MountPoint::all());
        covered.retain(|(path, _)| mounts.iter().any(|mount| mount.path() == path));
        let cover = |mount: MountPoint| {
            let key = (mount.path().to_owned(), mount.device().to_owned());
            let is_sub_path = mount.root().parent().is_some();
            if !covered.contains(&key) {
                match self.try_bind(mount.root(), mount.path(), mount.is_read_only()) {
                    Ok(()) => {
                        covered.insert(key);
                        return Ok(());
                    }
                    // The kubelet makes a `subPath` again when it restarts the container, but not over a dead mount.
                    Err(cause) if is_sub_path && GONE.contains(&cause.kind()) => {}
                    Err(cause) => return Err(cannot_bind(mount.path(), &cause)),
                }
            }
            if is_sub_path {
                detach_while(mount.path(), is_dead)?;
                covered.retain(|(path, _)| path != mount.path());
            }
            Ok(())
        };
        // One target that fails does not stop the others.
        Vec::from_iter(mounts.into_iter().filter(is_dead).map(cover)).into_iter().collect()
    }

    /// Binds the whole volume on `target`.
    pub(crate) fn bind(&self, target: &Path, is_read_only: bool) -> Result<(), Status> {
        self.try_bind(Path::new("/"), target, is_read_only).map_err(|cause| cannot_bind(target, &cause))
    }

    /// Binds the directory `root` of the volume on `target`.
    ///
    /// The mount is prepared on a scratch directory. So it is read-only in all mount namespaces from the start. And it is no peer of the other
    /// targets, which would each get whatever is later bound on top of it (mount_namespaces(7), "Shared subtrees").
    fn try_bind(&self, root: &Path, target: &Path, is_read_only: bool) -> io::Result<()> {
        let scratch = scratch_of(target);
        let bind = || -> io::Result<()> {
            clear(&scratch)?;
            let from = self.path.join(root.strip_prefix("/").unwrap_or(root));
            // A file needs a file as its mount point. Check the type only for a `subPath`: reading the root's attributes needs the cluster.
            match root.parent().map(|_| from.symlink_metadata()).transpose()? {
                Some(part) if part.is_symlink() => return Err(io::ErrorKind::NotFound.into()),
                Some(part) if !part.is_dir() => std::fs::File::create_new(&scratch).map(drop)?,
                _ => std::fs::DirBuilder::new().mode(0o700).create(&scratch)?,
            }
            rustix::mount::mount_bind(from, &scratch)?;
            rustix::mount::mount_change(&scratch, MountPropagationFlags::PRIVATE)?;
            // Check that the bind mount shows `root` of the live volume. Otherwise a pod could get the empty staging directory on the
            // node's disk, or whatever a symbolic link leads to.
            let is_right =
                |mount: &MountPoint| mount.source() == self.source && mount.root() == root && !is_dead(mount);
            let mount = MountPoint::find(&scratch)
                .filter(is_right)
                .ok_or_else(|| io::Error::other("the volume is not mounted"))?;
            if is_read_only {
                mount.make_bind_read_only()?;
            }
            Ok(rustix::mount::mount_bind(&scratch, target)?)
        };
        bind().and(clear(&scratch))
    }
}

fn cannot_bind(target: &Path, cause: &io::Error) -> Status {
    Failure::local_file("mount the volume on", target, cause).into()
}

/// Returns true if a mount is one of this volume.
pub(crate) fn shows_volume(mount: &MountPoint, volume_id: &str) -> bool {
    mount.source().starts_with(&source_prefix(volume_id))
}

fn source_prefix(volume_id: &str) -> String {
    format!("csi-{}-", digest(volume_id))
}

pub(crate) fn is_dead(mount: &MountPoint) -> bool {
    matches!(mount.status(), Ok(None))
}

pub(crate) fn absolute(field: &str, path: &str) -> Result<PathBuf, Status> {
    let path = PathBuf::from(required(field, path)?);
    if path.is_absolute() {
        Ok(path)
    } else {
        Err(Code::INVALID_ARGUMENT.because(format_args!("the {field} is not absolute")))
    }
}

/// Detaches all mounts of volumes from a directory, also dead ones and those in use.
pub(crate) fn detach(path: &Path) -> Result<(), Status> {
    detach_while(path, |_| true)
}

fn detach_while(path: &Path, condition: impl Fn(&MountPoint) -> bool) -> Result<(), Status> {
    while let Some(mount) = MountPoint::find(path).filter(&condition) {
        mount.unmount(true).map_err(|cause| Failure::local_file("unmount", path, &cause))?;
    }
    Ok(())
}

/// Detaches all mounts from a target, and removes it. Files in it are never deleted.
pub(crate) fn remove_target(target: &Path) -> Result<(), Status> {
    detach(target)?;
    let removed = clear(&scratch_of(target)).and_then(|()| ignore_absence(std::fs::remove_dir(target)));
    Ok(removed.map_err(|cause| Failure::local_file("remove", target, &cause))?)
}

fn scratch_of(target: &Path) -> PathBuf {
    std::env::temp_dir().join(format!("{SCRATCH_PREFIX}{}", digest(target.as_os_str().as_bytes())))
}

/// Removes a scratch directory with whatever is mounted on it.
fn clear(scratch: &Path) -> io::Result<()> {
    use rustix::mount::UnmountFlags;
    while rustix::mount::unmount(scratch, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}
    // The scratch of a `subPath` that names a file is a file.
    ignore_absence(std::fs::remove_dir(scratch).or_else(|_| std::fs::remove_file(scratch)))
}

pub(crate) fn ignore_absence(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
