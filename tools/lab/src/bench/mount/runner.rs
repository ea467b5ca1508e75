//! Runs programs and blocking file operations for `bench mount`, and stops them after a signal.

use dfs_client::World;
use dfs_client::failure::Failure;
use dfs_client::local_file::blocking;
use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;
use std::{env, io};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How long a path may take to appear in a second mount, or after a remount.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the steps of a benchmark. An interrupted step returns only after its work has stopped.
#[derive(Clone)]
pub struct Runner {
    world: World,
    /// Becomes true when the user interrupts the benchmark.
    stop: watch::Receiver<bool>,
}

impl Runner {
    pub fn new(world: &World, stop: watch::Receiver<bool>) -> Runner {
        Runner { world: world.clone(), stop }
    }

    /// Fails if the user has interrupted the benchmark.
    pub fn check_interrupt(&self) -> Result<(), Failure> {
        if *self.stop.borrow() { Err(Failure::interrupted()) } else { Ok(()) }
    }

    async fn interrupted(&self) {
        let mut stop = self.stop.clone();
        let _ = stop.wait_for(|is_stopped| *is_stopped).await;
    }

    /// Sleeps for `duration`, or until an interruption.
    pub async fn pause(&self, duration: Duration) -> Result<(), Failure> {
        tokio::select! {
            () = sleep(duration) => Ok(()),
            () = self.interrupted() => Err(Failure::interrupted()),
        }
    }

    /// Runs `operation` on another thread, even after an interruption.
    ///
    /// `action` is a verb for the error message, such as `read`.
    pub async fn on_path<T: Send + 'static>(
        &self,
        action: &str,
        path: &Path,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let owned_path = path.to_owned();
        let outcome = blocking(&self.world, move || operation(&owned_path)).await?;
        outcome.map_err(|cause| Failure::local_file(action, path, &cause))
    }

    /// Runs `step` for each number on another thread, until an error or an interruption.
    pub async fn for_each(
        &self,
        numbers: impl IntoIterator<Item = u32> + Send + 'static,
        mut step: impl FnMut(u32) -> Result<(), Failure> + Send + 'static,
    ) -> Result<(), Failure> {
        let runner = self.clone();
        let steps = move || {
            numbers.into_iter().try_for_each(|number| {
                runner.check_interrupt()?;
                step(number)
            })
        };
        blocking(&self.world, steps).await?
    }

    /// Waits until `path` exists, and returns the device number of its file system.
    pub async fn wait_for(&self, path: &Path) -> Result<u64, Failure> {
        let deadline = Instant::now() + VISIBILITY_TIMEOUT;
        loop {
            match self.on_path("find", path, Path::metadata).await {
                Err(_) if Instant::now() < deadline => self.pause(POLL_INTERVAL).await?,
                outcome => return outcome.map(|metadata| metadata.dev()),
            }
        }
    }

    /// Runs a program, and returns its standard output. Fails unless its exit code is 0.
    pub async fn run(&self, command: &mut Command) -> Result<String, Failure> {
        self.check_interrupt()?;
        let program = Path::new(command.as_std().get_program()).to_owned();
        let cannot_run = |cause: io::Error| Failure::local_file("run", &program, &cause);

        // Start a process group, so that an interruption also kills the program's children.
        command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().map_err(cannot_run)?;
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));

        let mut exit = pin!(child.wait_with_output());
        let output = tokio::select! {
            output = &mut exit => output.map_err(cannot_run)?,
            () = self.interrupted() => {
                if let Some(group) = group {
                    let _ = kill_process_group(group, Signal::KILL);
                }
                let _ = exit.await;
                return Err(Failure::interrupted());
            }
        };

        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            let reason = errors.lines().next().unwrap_or("no message");
            let message = format!("{} ({}): {reason}", program.display(), output.status);
            return Err(Failure::other(message));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs the user's remount command with the user's environment and terminal, as sudo needs.
    ///
    /// The command is never killed, which could leave the file system unmounted.
    pub async fn remount(&self, script: &str) -> Result<(), Failure> {
        self.check_interrupt()?;

        // Keep standard output free for the results.
        let script = format!("exec >&2; {script}");
        let status = Command::new("/bin/sh").args(["-c", &script]).status().await;
        let status = status.map_err(Failure::cannot("run", Path::new("sh")))?;
        if !status.success() {
            let message = format!("the --remount command failed ({status})");
            return Err(Failure::other(message));
        }
        Ok(())
    }
}

/// Returns true if `program` is an executable file on the `PATH`.
pub fn is_installed(program: &str) -> bool {
    let search_path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&search_path)
        .map(|directory| directory.join(program))
        .any(|path| path.is_file() && access(&path, Access::EXEC_OK).is_ok())
}

/// Returns a command that runs in `directory`. Spaces separate the words of `line`.
///
/// The command ignores the user's settings. Those would change the results, and a variable such as
/// `GIT_INDEX_FILE` would direct it to the user's own files.
pub fn command(directory: &Path, line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).current_dir(directory).stdin(Stdio::null());

    let search_paths =
        env::vars_os().filter(|(name, _)| name == "PATH" || name == "LD_LIBRARY_PATH");
    command.env_clear().envs(search_paths).env("LC_ALL", "C").env("GIT_CONFIG_NOSYSTEM", "1");
    command
}

/// Returns a git command for the repository in `directory`.
///
/// It never searches the parent directories for a repository, and starts no background work.
pub fn git(directory: &Path, arguments: &str) -> Command {
    const OPTIONS: &str = "--git-dir=.git -c gc.auto=0 -c maintenance.auto=false \
                           -c user.name=bench -c user.email=bench@example.org";
    command(directory, &format!("git {OPTIONS} {arguments}"))
}
