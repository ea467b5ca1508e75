//! Explains the errors of a mount in terms of the command's options.

use super::MountArgs;
use dfs_client::failure::{Failure, plain};
use dfs_client::{ShellCommand, advice};
use dfs_mount::MountError;

impl MountArgs {
    /// Converts a mount error into a failure with a hint for the user.
    pub(super) fn explain(&self, error: MountError) -> Failure {
        const OTHER_DIRECTORY: &str = "choose another directory with --temp-dir";

        match error {
            MountError::Client(error) => error.into(),
            MountError::NoPrefix(ref name) => Failure::not_found(&error)
                .hint(advice!("create it: {:#}", ShellCommand::dfs("mkdir").path(name))),
            MountError::MountPoint(cause) => {
                Failure::local_file("mount on", &self.directory, &cause)
            }
            MountError::AlreadyMounted => Failure::already_exists(error).hint(advice!(
                "unmount it first: {:#}",
                ShellCommand::dfs("umount").local_path(&self.directory)
            )),
            MountError::TemporaryDirectory(cause) => {
                Failure::local_file("write to", &self.temp_dir, &cause).hint(OTHER_DIRECTORY)
            }
            MountError::HidesTemporaryDirectory => Failure::usage(error).hint(OTHER_DIRECTORY),
            MountError::RescueDirectory(cause) => {
                Failure::local_file("save refused files in", &self.rescue_directory(), &cause)
                    .hint("choose another directory with --rescue-dir")
            }
            MountError::Kernel(cause) => {
                Failure::refused(format_args!("cannot mount: {}", plain(&cause))).hint(
                    "mounting needs /dev/fuse, and either root or fusermount3 (package fuse3)",
                )
            }
            MountError::Failed(_) => Failure::other(error)
                .hint("mount the directory again; the log lists the files whose changes were lost"),
            MountError::NotStored { .. } | MountError::QueueStopped { .. } => {
                Failure::unavailable(error)
            }
        }
    }
}
