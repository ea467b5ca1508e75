//! The mounts of a volume on a node.
//!
//! A volume is mounted once on its *staging* directory, and bind-mounted from there onto each pod's
//! *target* directory. All these mounts have the same source name in the kernel's mount table, so
//! the driver needs no other record of the targets. A mount is *dead* if its FUSE process has
//! exited.
//!
//! These functions block while a mount process is suspended or still starting.

use crate::grpc::{Code, Status, required};
use crate::message::VolumeCapability;
use crate::volume_id::digest;
use dfs_client::failure::Failure;
use dfs_client::mount_point::{MountPoint, Unmount};
use rustix::mount::MountPropagationFlags;
use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The name prefix of the scratch directories on which bind mounts are prepared.
const SCRATCH_PREFIX: &str = "dfs-csi-bind-";
/// The access modes of CSI that allow no writer.
const READER_ONLY: [i32; 2] = [2, 3];
/// The access mode that Kubernetes calls `ReadWriteOncePod`.
const SINGLE_NODE_SINGLE_WRITER: i32 = 6;
/// The mount options that are passed on to `dfs-cli mount`.
const FORWARDED_OPTIONS: [&str; 10] = [
    "noexec",
    "32bit",
    "write_back",
    "sync",
    "dirsync",
    "no_leases",
    "inode_cache",
    "buffer_size",
    "timeout",
    "bwlimit",
];
/// The errors of a bind mount whose `subPath` was removed or replaced.
const SUB_PATH_GONE: [io::ErrorKind; 2] = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory];
/// The mount options that make no difference.
const IGNORED_OPTIONS: [&str; 7] =
    ["defaults", "rw", "noatime", "nodiratime", "relatime", "nodev", "nosuid"];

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
    /// Parses a volume capability. Fails if the driver does not support it.
    pub(crate) fn of(capability: Option<&VolumeCapability>) -> Result<MountOptions, Status> {
        let invalid = |message: &str| Code::INVALID_ARGUMENT.because(message);
        let (mount, mode) = match capability {
            Some(VolumeCapability { block: Some(()), .. }) => {
                return Err(invalid("block volumes are not supported; use volumeMode: Filesystem"));
            }
            Some(VolumeCapability { mount: Some(mount), access_mode: Some(mode), .. }) => {
                (mount, mode.value)
            }
            _ => return Err(invalid("the volume capability is missing")),
        };

        let group = match mount.volume_mount_group.as_str() {
            "" => None,
            text => Some(text.parse().map_err(|_| invalid("the volume's group is not a number"))?),
        };
        let is_read_only = READER_ONLY.contains(&mode);
        let is_exclusive = mode == SINGLE_NODE_SINGLE_WRITER;
        let mut options = MountOptions { is_read_only, is_exclusive, group, arguments: Vec::new() };

        for option in mount.mount_flags.iter().flat_map(|flags| flags.split(',')) {
            // `value` keeps its `=`, so `inode_cache=5` becomes `--inode-cache=5`.
            let (name, value) = option.split_at(option.find('=').unwrap_or(option.len()));
            if name == "ro" {
                options.is_read_only = true;
            } else if FORWARDED_OPTIONS.contains(&name) {
                options.arguments.push(format!("--{}{value}", name.replace('_', "-")));
            } else if !IGNORED_OPTIONS.contains(&name) {
                return Err(invalid(&format!(
                    "unknown mount option {name}; the options are ro, {}",
                    FORWARDED_OPTIONS.join(", ")
                )));
            }
        }

        // Refuse a contradiction here, so that it already fails the creation of the volume.
        let has = |argument: &str| options.arguments.iter().any(|other| other == argument);
        if has("--write-back") && (has("--sync") || has("--dirsync") || has("--no-leases")) {
            return Err(invalid("write_back cannot be used with sync, dirsync or no_leases"));
        }

        Ok(options)
    }
}

/// A dead mount on top of which a live one was bound.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CoveredMount {
    path: PathBuf,
    device: String,
}

/// The dead mounts of a volume that already have a live mount bound on top.
pub(crate) type CoveredMounts = BTreeSet<CoveredMount>;

/// A volume with its staging directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Staging {
    pub(crate) path: PathBuf,
    /// The source name of all the volume's mounts. It is unique per volume and staging directory.
    pub(crate) source: String,
}

impl Staging {
    pub(crate) fn new(volume_id: &str, path: &str) -> Result<Staging, Status> {
        let source =
            format!("{}{}", source_prefix(required("volume id", volume_id)?), digest(path));

        // Resolve links, so that the path matches the mount table. Resolve only the parent, because
        // a mount on the directory itself may hang.
        let path = absolute("staging path", path)?;
        let resolve_parent = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        Ok(Staging { path: resolve_parent().unwrap_or(path), source })
    }

    /// Returns the mount on `path`, if any. Fails if it belongs to another volume.
    pub(crate) fn mount_on(&self, path: &Path) -> Result<Option<MountPoint>, Status> {
        match MountPoint::find(path) {
            Some(other) if other.source() != self.source => Err(Code::ALREADY_EXISTS
                .because(format_args!("another volume is mounted on {}", path.display()))),
            mount => Ok(mount),
        }
    }

    /// Returns true if the staging directory has a mount whose process runs.
    pub(crate) fn is_live(&self) -> Result<bool, Status> {
        Ok(self.mount_on(&self.path)?.is_some_and(|mount| !is_dead(&mount)))
    }

    /// Returns the volume's entries in the mount table, including its `subPath` mounts.
    pub(crate) fn mounts(&self, table: &[MountPoint]) -> Vec<MountPoint> {
        // Skip the scratch directories, on which the driver prepares its bind mounts.
        let is_scratch = |path: &Path| {
            path.file_name()
                .is_some_and(|name| name.as_bytes().starts_with(SCRATCH_PREFIX.as_bytes()))
        };
        let volume_mounts = || {
            table.iter().filter(|mount| mount.source() == self.source && !is_scratch(mount.path()))
        };

        // Skip nested mounts, which appear when a new mount is bound on top of a dead `subPath`
        // mount. Pods control those paths, so the driver must never use them.
        let is_nested = |path: &Path| {
            volume_mounts().any(|outer| path != outer.path() && path.starts_with(outer.path()))
        };
        volume_mounts().filter(|mount| !is_nested(mount.path())).cloned().collect()
    }

    /// Binds the live mount on top of each mount of the volume whose FUSE process has exited.
    ///
    /// Containers with `HostToContainer` propagation then see the live mount. If the dead mount
    /// were removed first, they would keep using it.
    pub(crate) fn cover_dead_mounts(
        &self,
        covered_mounts: &mut CoveredMounts,
    ) -> Result<(), Status> {
        let mounts = self.mounts(&MountPoint::all());
        // `covered_mounts` remembers the dead mounts that earlier calls handled. Forget the paths
        // that were unmounted since.
        covered_mounts.retain(|entry| mounts.iter().any(|mount| mount.path() == entry.path));

        // Try every mount even if one fails, and return the first error.
        let mut outcome = Ok(());
        for mount in mounts.into_iter().filter(is_dead) {
            let cover_result = self.cover(&mount, covered_mounts);
            outcome = outcome.and(cover_result);
        }
        outcome
    }

    /// Binds the live volume on top of ("covers") a mount whose FUSE process has exited.
    ///
    /// `covered_mounts` ensures that each mount is covered only once. If a covered mount is visible
    /// again, the kubelet has begun to unmount its path, and a new cover would undo that.
    fn cover(&self, mount: &MountPoint, covered_mounts: &mut CoveredMounts) -> Result<(), Status> {
        let key = CoveredMount { path: mount.path().to_owned(), device: mount.device().to_owned() };
        // A Kubernetes `subPath` mount shows a file or directory below the volume's root.
        let is_sub_path = mount.root().parent().is_some();

        if !covered_mounts.contains(&key) {
            match self.try_bind(mount.root(), mount.path(), mount.is_read_only()) {
                Ok(()) => {
                    covered_mounts.insert(key);
                    return Ok(());
                }
                // The `subPath` is gone. The kubelet recreates it when it restarts the container,
                // but only if the dead mount is detached.
                Err(cause) if is_sub_path && SUB_PATH_GONE.contains(&cause.kind()) => {}
                Err(cause) => return Err(cannot_bind(mount.path(), &cause)),
            }
        }

        // Detach all dead mounts of a `subPath` here. The kubelet removes only one per attempt, and
        // backs off in between.
        if is_sub_path {
            detach_while(mount.path(), is_dead)?;
            covered_mounts.retain(|entry| entry.path != mount.path());
        }
        Ok(())
    }

    /// Binds the whole volume on `target`.
    pub(crate) fn bind(&self, target: &Path, is_read_only: bool) -> Result<(), Status> {
        self.try_bind(Path::new("/"), target, is_read_only)
            .map_err(|cause| cannot_bind(target, &cause))
    }

    /// Binds the directory `root` of the volume on `target`.
    ///
    /// The mount is first prepared on a scratch directory, for two reasons. A read-only mount is
    /// then read-only in all mount namespaces from the start. And the mount is not a peer of the
    /// other targets, so later mounts on top of it do not propagate to them (mount_namespaces(7),
    /// "Shared subtrees").
    fn try_bind(&self, root: &Path, target: &Path, is_read_only: bool) -> io::Result<()> {
        let scratch = scratch_of(target);
        let bind_result = self.bind_through(&scratch, root, target, is_read_only);
        let clear_result = clear(&scratch);

        bind_result.and(clear_result)
    }

    /// Bind-mounts the volume's path `root` on `target`, via a private mount on `scratch`.
    fn bind_through(
        &self,
        scratch: &Path,
        root: &Path,
        target: &Path,
        is_read_only: bool,
    ) -> io::Result<()> {
        clear(scratch)?;
        let source_path = self.path.join(root.strip_prefix("/").unwrap_or(root));

        // A file needs a file as its mount point. Check the type only for a `subPath`: reading the
        // root's attributes needs the cluster.
        let is_sub_path = root.parent().is_some();
        let metadata = if is_sub_path { Some(source_path.symlink_metadata()?) } else { None };
        match metadata {
            // Treat a link as missing: it could lead out of the volume.
            Some(metadata) if metadata.is_symlink() => return Err(io::ErrorKind::NotFound.into()),
            Some(metadata) if !metadata.is_dir() => std::fs::File::create_new(scratch).map(drop)?,
            _ => std::fs::DirBuilder::new().mode(0o700).create(scratch)?,
        }

        rustix::mount::mount_bind(source_path, scratch)?;
        rustix::mount::mount_change(scratch, MountPropagationFlags::PRIVATE)?;

        // Check that the bind mount shows `root` of the live volume. Otherwise a pod could get the
        // empty staging directory on the node's disk, or whatever a symbolic link leads to.
        let shows_root = |mount: &MountPoint| {
            mount.source() == self.source && mount.root() == root && !is_dead(mount)
        };
        let Some(mount) = MountPoint::find(scratch).filter(shows_root) else {
            return Err(io::Error::other("the volume is not mounted"));
        };

        if is_read_only {
            mount.make_bind_read_only()?;
        }
        Ok(rustix::mount::mount_bind(scratch, target)?)
    }
}

fn cannot_bind(target: &Path, cause: &io::Error) -> Status {
    Failure::local_file("mount the volume on", target, cause).into()
}

/// Returns true if `mount` belongs to this volume.
pub(crate) fn shows_volume(mount: &MountPoint, volume_id: &str) -> bool {
    mount.source().starts_with(&source_prefix(volume_id))
}

/// Returns the prefix of the source name under which the mount table lists a volume's mounts.
fn source_prefix(volume_id: &str) -> String {
    format!("csi-{}-", digest(volume_id))
}

/// Returns true if the mount's FUSE process has exited.
pub(crate) fn is_dead(mount: &MountPoint) -> bool {
    // `Ok(None)` means that no process serves the mount.
    matches!(mount.status(), Ok(None))
}

/// Parses a required `field` of a request as an absolute path.
pub(crate) fn absolute(field: &str, path: &str) -> Result<PathBuf, Status> {
    let path = PathBuf::from(required(field, path)?);
    if path.is_absolute() {
        Ok(path)
    } else {
        Err(Code::INVALID_ARGUMENT.because(format_args!("the {field} is not absolute")))
    }
}

/// Detaches all volume mounts from a directory, even dead or busy ones.
pub(crate) fn detach(path: &Path) -> Result<(), Status> {
    detach_while(path, |_| true)
}

/// Detaches the topmost mount on `path` for as long as it meets `condition`.
fn detach_while(path: &Path, condition: impl Fn(&MountPoint) -> bool) -> Result<(), Status> {
    while let Some(mount) = MountPoint::find(path).filter(&condition) {
        mount.unmount(Unmount::Lazy).map_err(Failure::cannot("unmount", path))?;
    }
    Ok(())
}

/// Detaches all mounts from a target, and removes it. Files in it are never deleted.
pub(crate) fn remove_target(target: &Path) -> Result<(), Status> {
    detach(target)?;

    let outcome =
        clear(&scratch_of(target)).and_then(|()| ignore_absence(std::fs::remove_dir(target)));
    Ok(outcome.map_err(Failure::cannot("remove", target))?)
}

/// Returns the scratch path on which the bind mount for `target` is prepared.
fn scratch_of(target: &Path) -> PathBuf {
    std::env::temp_dir().join(format!("{SCRATCH_PREFIX}{}", digest(target.as_os_str().as_bytes())))
}

/// Removes a scratch directory with whatever is mounted on it.
fn clear(scratch: &Path) -> io::Result<()> {
    use rustix::mount::UnmountFlags;
    // Mounts can be stacked, so unmount until none is left.
    while rustix::mount::unmount(scratch, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}

    // If a `subPath` names a file, the scratch path is a file too.
    ignore_absence(std::fs::remove_dir(scratch).or_else(|_| std::fs::remove_file(scratch)))
}

/// Treats the removal of a missing file as a success.
pub(crate) fn ignore_absence(removal: io::Result<()>) -> io::Result<()> {
    match removal {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}
