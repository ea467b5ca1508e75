//! `--remount`: changes `ro` and `noexec` on a running mount. All other options stay as they are.

use super::MountArgs;
use crate::command::runtime;
use crate::view::output::note;
use dfs_client::failure::Failure;
use dfs_client::mount_point::MountPoint;
use std::time::Duration;
use tokio::time::sleep;

/// Interval between status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl MountArgs {
    /// Changes the options of `mount`. Like a local disk, it stores all changes if it becomes `ro`.
    pub(super) fn remount(&self, mount: &MountPoint) -> Result<(), Failure> {
        if self.sync && !mount.is_synchronous() {
            return Err(Failure::usage("a remount cannot turn on sync")
                .hint("unmount the directory and mount it again"));
        }

        // The kernel refuses `ro` while a file is open for writing, so no change can follow.
        mount
            .remount(self.read_only, self.noexec)
            .map_err(Failure::cannot("remount", &self.directory))?;
        if !self.read_only {
            return Ok(());
        }
        runtime::run_interruptible(async |_| wait_until_stored(mount).await)
    }
}

/// Waits until a mount has no pending changes. Fails if it has dropped some since it began.
async fn wait_until_stored(mount: &MountPoint) -> Result<(), Failure> {
    let failure = |problem: &str| {
        Failure::other(format_args!("the mount is read-only, but {problem}"))
            .hint("see the mount's log")
    };
    let mut last_pending = None;

    loop {
        let status = match mount.status() {
            Ok(Some(status)) => status,
            Err(error) if !MountPoint::is_failing(&error) => {
                note("warning: this is another user's mount, and it may still store changes");
                return Ok(());
            }
            _ => return Err(failure("its process failed, and changes may be lost")),
        };

        let Some(pending) = status.describe_pending() else {
            return status.describe_losses().map_or(Ok(()), |losses| Err(failure(&losses)));
        };
        if last_pending.as_ref() != Some(&pending) {
            note(format_args!("waiting until {pending} stored"));
        }
        last_pending = Some(pending);
        sleep(POLL_INTERVAL).await;
    }
}
