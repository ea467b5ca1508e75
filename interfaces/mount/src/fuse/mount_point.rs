//! Prepares and tunes the directory of this process's mount.
//!
//! [`dfs_client::mount_point`] shows mounts as other processes see them.

use crate::error::MountError;
use crate::limit::REQUEST_BYTES_MAX;
use dfs_client::mount_point::{MountPoint, Unmount};
use dfs_core::wire::metadata::ActorInfo;
use std::fs;
use std::path::{Path, PathBuf};

/// The extended attribute that counts the panics that the mount has survived.
pub(crate) const TASKS_ATTRIBUTE: &str = "system.dfs.tasks";

/// Formats the counts of request panics and task restarts, for [`TASKS_ATTRIBUTE`].
pub(crate) fn describe_tasks(request_panics: u64, tasks: &[ActorInfo]) -> String {
    let requests = format!("request_panics {request_panics}\n");
    let restarted_tasks = tasks.iter().filter(|task| task.restarts > 0);
    let restarts =
        restarted_tasks.map(|task| format!("restarts {} {}\n", task.name, task.restarts));

    std::iter::once(requests).chain(restarts).collect()
}

/// Checks that a cluster can be mounted on a directory, and returns its real path.
///
/// Removes any mount there whose process has died.
pub(crate) fn prepare(path: &Path) -> Result<PathBuf, MountError> {
    while let Some(mount) = MountPoint::find(path) {
        let is_dead = matches!(mount.status(), Ok(None));
        is_dead.ok_or(MountError::AlreadyMounted)?;
        mount.unmount(Unmount::Lazy).map_err(MountError::MountPoint)?;
    }

    fs::read_dir(path).and_then(|_| path.canonicalize()).map_err(MountError::MountPoint)
}

/// Lets the kernel send larger reads than 128 KiB. Only root may do that.
pub(crate) fn raise_read_ahead(mount: &MountPoint) {
    let setting = format!("/sys/class/bdi/{}/read_ahead_kb", mount.device());
    let _ = fs::write(setting, (REQUEST_BYTES_MAX / 1024).to_string());
}
