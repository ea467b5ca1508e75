//! `dfs-cli umount`: waits until a mount has flushed all changes to the cluster, then unmounts it.

use crate::command::runtime;
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_machine::local::Process;
use dfs_mount::{MountPoint, MountStatus};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const EXAMPLES: &str = "\
Examples:
  dfs-cli umount /mnt/dfs

Waits until all changes are stored. Also removes a mount whose process has died.";

/// Interval between checks whether the mount's process has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between status requests, and between attempts to unmount.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for programs to stop using the mount.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the mount's process to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UmountArgs {
    /// Directory on which the cluster is mounted
    directory: PathBuf,
}

impl UmountArgs {
    /// Waits for pending writes, unmounts, and waits for the mount's process to exit.
    pub fn run(self) -> Result<(), Failure> {
        let directory = self.directory.display();
        let not_mounted = || {
            Failure::new(
                FailureKind::NotFound,
                format_args!("no cluster is mounted on {directory}"),
            )
        };
        let mount = MountPoint::find(&self.directory).ok_or_else(not_mounted)?;
        let unmount_failure = |cause: std::io::Error| match cause.kind() {
            ErrorKind::ResourceBusy => {
                Failure::new(FailureKind::Refused, format_args!("programs still use {directory}"))
                    .hint(format_args!(
                        "end them, or leave the directory; `fuser -vm {directory}` lists them"
                    ))
            }
            _ => Failure::local_file("unmount", &self.directory, &cause),
        };

        runtime::run_interruptible(async |_| {
            // Wait until the mount has flushed all changes to the cluster, and find its process.
            let mut last_message = String::new();
            // If the process has died, unmount lazily: detach the mount even while programs use it.
            let is_lazy = true;
            let process = loop {
                let message = match mount.status() {
                    Ok(Some(status)) => match pending_writes_message(&status) {
                        Some(message) => message,
                        None => break Process::with_pid(status.process),
                    },
                    // The process was already dead at the first request, so only remove the mount
                    // point.
                    Ok(None) if last_message.is_empty() => {
                        note(
                            "the mount's process had died; changes that it had not stored are lost",
                        );
                        return mount.unmount(is_lazy).map_err(unmount_failure);
                    }
                    // The process died while this command was waiting for it.
                    Ok(None) => {
                        mount.unmount(is_lazy).map_err(unmount_failure)?;
                        return Err(Failure::new(
                            FailureKind::Other,
                            "the mount's process died, and changes may be lost",
                        )
                        .hint("see the mount's log"));
                    }
                    Err(error) if MountPoint::is_failing(&error) => {
                        "the mount failed; waiting until it exits".to_owned()
                    }
                    // Root cannot read the status of another user's mount, but can still unmount
                    // it.
                    Err(_) => break None,
                };

                if message != last_message {
                    note(&message);
                    last_message = message;
                }
                sleep(RETRY_INTERVAL).await;
            };

            unmount_with_retries(&mount).await.map_err(unmount_failure)?;

            let exit = async {
                while process.as_ref().is_some_and(Process::is_running) {
                    sleep(EXIT_POLL_INTERVAL).await;
                }
            };
            if timeout(EXIT_TIMEOUT, exit).await.is_err() {
                note("unmounted; its process still runs, for example for a bind mount");
            }
            Ok(())
        })
    }
}

/// Unmounts, and retries for up to [`BUSY_TIMEOUT`].
///
/// A program that has just closed its file may keep the mount busy until it exits.
async fn unmount_with_retries(mount: &MountPoint) -> std::io::Result<()> {
    let is_lazy = false;
    let mut result = mount.unmount(is_lazy);
    let deadline = Instant::now() + BUSY_TIMEOUT;

    while result.is_err() && Instant::now() < deadline {
        sleep(RETRY_INTERVAL).await;
        result = mount.unmount(is_lazy);
    }
    result
}

/// Returns a message about the files that the mount has yet to flush, if there are any.
pub fn pending_writes_message(status: &MountStatus) -> Option<String> {
    let first = &status.first_unstored;
    match status.unstored_files {
        0 => None,
        1 => Some(format!("waiting until {first} is stored")),
        files => Some(format!("waiting until {first} and {} more are stored", files - 1)),
    }
}
