//! `dfs-cli umount`: unmounts a cluster when everything is stored.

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

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for programs to leave the mount.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the process of the mount to end.
const END_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UmountArgs {
    /// Directory on which the cluster is mounted
    directory: PathBuf,
}

impl UmountArgs {
    pub fn run(self) -> Result<(), Failure> {
        let shown = self.directory.display();
        let missing = || Failure::new(FailureKind::NotFound, format_args!("no cluster is mounted on {shown}"));
        let mount = MountPoint::find(&self.directory).ok_or_else(missing)?;
        let failed = |cause: std::io::Error| match cause.kind() {
            ErrorKind::ResourceBusy => Failure::new(FailureKind::Refused, format_args!("programs still use {shown}"))
                .hint(format_args!("end them, or leave the directory; `fuser -vm {shown}` lists them")),
            _ => Failure::local_file("unmount", &self.directory, &cause),
        };
        runtime::run_interruptible(async |_| {
            let mut said = String::new();
            let process = loop {
                let waiting = match mount.status() {
                    Ok(Some(status)) => match waiting_for(&status) {
                        Some(waiting) => waiting,
                        None => break Process::with_pid(status.process),
                    },
                    Ok(None) if said.is_empty() => {
                        note("the mount's process had died; changes that it had not stored are lost");
                        return mount.unmount(true).map_err(failed);
                    }
                    Ok(None) => {
                        mount.unmount(true).map_err(failed)?;
                        return Err(Failure::new(
                            FailureKind::Other,
                            "the mount's process died, and changes may be lost",
                        )
                        .hint("see the mount's log"));
                    }
                    Err(error) if MountPoint::is_failing(&error) => {
                        "the mount failed; waiting until it exits".to_owned()
                    }
                    // Root cannot look into the mount of another user, but can unmount it.
                    Err(_) => break None,
                };
                if waiting != said {
                    note(&waiting);
                    said = waiting;
                }
                sleep(10 * POLL_INTERVAL).await;
            };
            // A program that has just closed its file may need a moment to end.
            let (mut unmounted, end) = (mount.unmount(false), Instant::now() + BUSY_TIMEOUT);
            while unmounted.is_err() && Instant::now() < end {
                sleep(10 * POLL_INTERVAL).await;
                unmounted = mount.unmount(false);
            }
            unmounted.map_err(failed)?;
            let ended = async {
                while process.as_ref().is_some_and(Process::is_running) {
                    sleep(POLL_INTERVAL).await;
                }
            };
            if timeout(END_TIMEOUT, ended).await.is_err() {
                note("unmounted; its process still runs, for example for a bind mount");
            }
            Ok(())
        })
    }
}

/// Says which files are not stored yet, if any.
pub fn waiting_for(status: &MountStatus) -> Option<String> {
    let first = &status.first_unstored;
    match status.unstored_files {
        0 => None,
        1 => Some(format!("waiting until {first} is stored")),
        files => Some(format!("waiting until {first} and {} more are stored", files - 1)),
    }
}
