//! `--detach`: runs the mount in a child process, which leaves the terminal and writes to a log.

use super::{MountArgs, fstab};
use crate::view::output;
use dfs_client::PROGRAM;
use dfs_client::failure::{Failure, plain};
use dfs_client::naming::base_directory::BaseDirectory;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

/// Runs the same command in a child process, and waits until it is ready or has failed.
pub(super) fn start_in_background() -> Result<(), Failure> {
    // Returns the child's exit code, 0 once it is ready, or `None` if a signal killed it.
    let start = || -> io::Result<Option<i32>> {
        let arguments = fstab::arguments().map_err(io::Error::other)?;
        let mut command = Command::new(std::env::current_exe()?);
        // `arguments[2..]` is everything after `dfs-cli mount`.
        command.arg0(PROGRAM).args(["mount", "--detached"]).args(&arguments[2..]);

        // The child writes to standard output when it is ready. If the pipe closes first, the child
        // has exited.
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        let is_ready =
            child.stdout.take().is_some_and(|mut output| output.read_exact(&mut [0]).is_ok());
        Ok(if is_ready { Some(0) } else { child.wait()?.code() })
    };

    let code = start().map_err(|cause| {
        Failure::other(format_args!("cannot start a process: {}", plain(&cause)))
    })?;

    match code.and_then(crate::command::exit::kind_of) {
        _ if code == Some(0) => Ok(()),
        // The child has already printed its error.
        Some(kind) => Err(Failure::new(kind, "")),
        None => Err(Failure::other("the mount process was killed")),
    }
}

/// Detaches from the terminal, redirects standard error to `log`, and lets the parent exit.
pub(super) fn leave_terminal(log: File) {
    let _ = rustix::process::setsid();
    let _ = std::env::set_current_dir("/");
    let _ = rustix::stdio::dup2_stderr(log);

    // The parent waits for this output in `start_in_background`.
    let _ = output::print("mounted\n");
}

impl MountArgs {
    /// Opens the log file of a background mount for appending, and creates its directory.
    pub(super) fn open_log(&self) -> Result<File, Failure> {
        // Fall back to /var/log, because a mount at boot has no home directory.
        let default_path = || {
            BaseDirectory::State
                .path()
                .map_or("/var/log/dfs-mount.log".into(), |state| state.join("mount.log"))
        };
        let path = self.log.clone().unwrap_or_else(default_path);

        let write_failure = |cause: io::Error| {
            Failure::local_file("write", &path, &cause).hint("choose another file with --log")
        };
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).map_err(write_failure)?;
        }
        File::options().append(true).create(true).mode(0o600).open(&path).map_err(write_failure)
    }
}
