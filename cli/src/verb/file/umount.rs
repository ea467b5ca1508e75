//! `dfs-cli umount`: waits until a mount has flushed all changes to the cluster, then unmounts it.

use crate::command::runtime;
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::mount_point::{MountPoint, MountStatus, Unmount};
use dfs_client::{ShellCommand, advice};
use dfs_machine::local::Process;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const EXAMPLES: &str = "\
Examples:
  dfs-cli umount /mnt/dfs

Waits until all changes are stored. Also removes a mount whose process has died.

If the mount could not store changes that it had accepted, the command unmounts it, reports where \
the affected files were saved, and exits with an error.";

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
        let not_mounted =
            || Failure::not_found(format_args!("no cluster is mounted on {directory}"));
        let mount = MountPoint::find(&self.directory).ok_or_else(not_mounted)?;

        runtime::run_interruptible(async |_| {
            let Some(status) = self.unmount_when_stored(&mount).await? else { return Ok(()) };

            let process = Process::with_pid(status.process);
            let exit = async {
                while process.as_ref().is_some_and(Process::is_running) {
                    sleep(EXIT_POLL_INTERVAL).await;
                }
            };
            if timeout(EXIT_TIMEOUT, exit).await.is_err() {
                note("unmounted; its process is still running, for example for a bind mount");
            }

            let Some(losses) = status.describe_losses() else { return Ok(()) };
            Err(Failure::other(format_args!("unmounted, but {losses}"))
                .hint("the mount's log says why, and lists all directories with saved files"))
        })
    }

    /// Unmounts once all changes are stored. Returns the mount's last status, if it has one.
    ///
    /// A program that has just closed its file may keep the mount busy until it exits, and may
    /// queue more changes. So this retries for [`BUSY_TIMEOUT`], and checks before each attempt.
    async fn unmount_when_stored(
        &self,
        mount: &MountPoint,
    ) -> Result<Option<MountStatus>, Failure> {
        let mut last_message = None;
        let mut busy_since = None;

        loop {
            let status = mount.status();
            let message = match &status {
                Ok(Some(status)) => status
                    .describe_pending()
                    .map(|pending| format!("waiting until {pending} stored")),
                Ok(None) => {
                    let was_alive = last_message.is_some() || busy_since.is_some();
                    return self.remove_dead_mount(mount, was_alive).map(|()| None);
                }
                Err(error) if MountPoint::is_failing(error) => {
                    Some("the mount failed; waiting until it exits".to_owned())
                }
                // Root cannot read the status of another user's mount, but can still unmount it.
                Err(_) => None,
            };

            if let Some(message) = message {
                if last_message.as_ref() != Some(&message) {
                    note(&message);
                }
                last_message = Some(message);
            } else {
                let Err(cause) = mount.unmount(Unmount::IfUnused) else {
                    return Ok(status.ok().flatten());
                };
                if busy_since.get_or_insert_with(Instant::now).elapsed() >= BUSY_TIMEOUT {
                    return Err(self.explain(&cause));
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Detaches a mount whose process has died, even while programs use it.
    ///
    /// Fails afterwards if the process `was_alive` when this command began.
    fn remove_dead_mount(&self, mount: &MountPoint, was_alive: bool) -> Result<(), Failure> {
        mount.unmount(Unmount::Lazy).map_err(|cause| self.explain(&cause))?;

        if was_alive {
            let message = "the mount's process died, and changes may be lost";
            return Err(Failure::other(message).hint("see the mount's log"));
        }
        note("the mount's process had died; changes that it had not stored are lost");
        Ok(())
    }

    /// Converts an error from unmounting into a failure with a hint for the user.
    fn explain(&self, cause: &std::io::Error) -> Failure {
        if cause.kind() != ErrorKind::ResourceBusy {
            return Failure::local_file("unmount", &self.directory, cause);
        }

        let directory = self.directory.display();
        Failure::refused(format_args!("{directory} is still in use")).hint(advice!(
            "stop the programs using it, or leave the directory; {} lists them",
            ShellCommand::new("fuser -vm").local_path(&self.directory)
        ))
    }
}
