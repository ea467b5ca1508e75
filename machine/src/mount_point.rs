//! Distinguishes a mounted disk from its empty mount point.
//!
//! A directory is refused if a disk should be mounted at or above it, but is not. A mount is
//! expected where fstab lists one, or where a node found its disk before. Any other directory on
//! the system disk only gets a warning.

use crate::directory::MachineDirectory;
use crate::system::System;
use dfs_client::failure::Failure;
use dfs_client::local_file;
use dfs_core::types::id::NodeName;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// The extension of the file that records a node's mount point, in the machine's directory.
pub const EXTENSION: &str = "mount";
const MOUNTED: &str = "/proc/self/mounts";
const FSTAB: &str = "/etc/fstab";

/// Returns true if `device` is the system disk: it holds `/` or the machine's directory.
pub fn is_system_disk(system: &dyn System, device: u64, machine: Option<&Path>) -> bool {
    let mut paths = [Some(Path::new("/")), machine].into_iter().flatten();
    paths.any(|path| system.file_system(path).is_ok_and(|file_system| file_system.device == device))
}

/// Returns the warning for a directory on the system disk.
pub fn warning(path: &Path) -> String {
    format!(
        "{} is on the system disk, so chunks can fill that disk and will be lost if it fails",
        path.display()
    )
}

/// Checks that the disk for a new storage node's directory is mounted.
///
/// The directory need not exist. Returns a warning if it is on the system disk.
///
/// # Errors
/// A disk should be mounted at or above the directory, but is not.
pub fn check(machine: &MachineDirectory, path: &Path) -> Result<Option<String>, Failure> {
    let system = &*machine.system;
    let root = machine.root();

    // A mount is expected wherever a node has recorded one before, and wherever fstab lists one.
    let files = system.list(root).unwrap_or_default().into_iter().map(|name| machine.path(name));
    let recorded_points =
        files.filter(|file| file.extension().is_some_and(|extension| extension == EXTENSION));
    let recorded_points = recorded_points
        .filter_map(|file| Some(OsString::from_vec(system.read(&file).ok()?).into()));

    // Resolve symbolic links in fstab's mount points, to compare them with `path`. Leave out the
    // points that are already mounted, because resolving one on a dead file server would hang.
    let mounted_points = read_table(system, MOUNTED);
    let fstab_points =
        read_table(system, FSTAB).into_iter().filter(|point| !mounted_points.contains(point));
    let expected_points =
        recorded_points.chain(fstab_points.map(|point| system.resolve(&point).unwrap_or(point)));

    let Some(missing_point) = missing_mount(path, expected_points, &mounted_points) else {
        let is_on_system_disk = system
            .file_system_for(path)
            .is_ok_and(|file_system| is_system_disk(system, file_system.device, Some(root)));
        return Ok(is_on_system_disk.then(|| warning(path)));
    };

    let message = format!(
        "nothing is mounted at {}, so chunks would go to the wrong disk",
        missing_point.display()
    );
    Err(Failure::refused(message).hint("mount the disk there; for a trial, add --same-disk"))
}

/// Records the mount point of the disk that holds the node's `data` directory.
pub fn record(machine: &MachineDirectory, node: NodeName, data: &Path) -> Result<(), Failure> {
    let system = &*machine.system;
    let Some(point) = deepest(data, read_table(system, MOUNTED)) else { return Ok(()) };

    let file = machine.path(format!("{node}.{EXTENSION}"));
    let bytes = point.as_os_str().as_bytes();
    if system.read(&file).is_ok_and(|old| old == bytes) {
        Ok(())
    } else {
        system.replace(&file, bytes, 0o644)
    }
}

/// Returns the mount point above or at `path` whose disk is missing, if any.
///
/// Only the deepest expected mount point counts. It is satisfied by a mount there, or between it
/// and `path`.
fn missing_mount(
    path: &Path,
    expected_points: impl IntoIterator<Item = PathBuf>,
    mounted_points: &[PathBuf],
) -> Option<PathBuf> {
    let actual_point = deepest(path, mounted_points.to_vec()).unwrap_or_else(|| "/".into());
    deepest(path, expected_points).filter(|point| !actual_point.starts_with(point))
}

/// Returns the deepest of the mount `points` that contain `path`.
fn deepest(path: &Path, points: impl IntoIterator<Item = PathBuf>) -> Option<PathBuf> {
    // All candidates are ancestors of `path`, so the greatest in sort order is the deepest.
    points.into_iter().filter(|point| point.is_absolute() && path.starts_with(point)).max()
}

/// Reads the mount points of an fstab(5) table. An unreadable table counts as empty.
fn read_table(system: &dyn System, path: &str) -> Vec<PathBuf> {
    mount_points(&system.read(Path::new(path)).unwrap_or_default())
}

/// Returns the second field of each line of a table in the format of fstab(5).
fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let point = |line: &[u8]| {
        let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
        let device = fields.next()?;
        if device.starts_with(b"#") {
            return None;
        }
        fields.next().map(local_file::unescape_mount_path)
    };

    table.split(|byte| *byte == b'\n').filter_map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory's disk counts as missing if fstab lists a mount for it that is not mounted.
    #[test]
    fn a_disk_is_missing_if_it_should_be_mounted_below_the_file_system_that_has_the_directory() {
        // fstab lists `/`, `/var`, `/mnt/disk 1` and `/var/d`. Only the first two are mounted.
        let fstab = b"# /dev/old /srv ext4\nUUID=1 / ext4\n/dev/a\t/var  xfs\n/dev/b /mnt/disk\\0401/ xfs nofail\n/dev/c none swap\n/dev/d /var/d xfs\n";
        let mounted = mount_points(b"/dev/root / ext4 rw 0 0\n/dev/a /var xfs rw 0 0\n");
        let missing_mount =
            |path: &str| missing_mount(Path::new(path), mount_points(fstab), &mounted);

        assert_eq!(missing_mount("/mnt/disk 1"), Some("/mnt/disk 1".into()));
        assert_eq!(missing_mount("/mnt/disk 1/dfs"), Some("/mnt/disk 1".into()));
        assert_eq!(missing_mount("/var/d/dfs"), Some("/var/d".into()));
        assert_eq!(["/mnt/disk 10", "/srv/dfs", "/var/dfs"].map(missing_mount), [None, None, None]);
    }
}
