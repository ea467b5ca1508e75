//! The nodes of a local cluster. Each has a directory of its own, its *home*, and runs only when it
//! is asked to.
//!
//! ```text
//! node.toml    its settings, in place of those in machine.toml
//! data/        its data, which may be deleted while it is down
//! log, pid     its output and its process
//! start        asks the service to start it once
//! fault        the fault that it injects at the next SIGUSR1
//! ```

pub mod log_file;
mod process;

pub use process::Process;

use dfs_client::PROGRAM;
use dfs_client::failure::Failure;
use dfs_client::local_file;
use dfs_core::types::id::Role;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The name of the settings file in a node's home.
pub const SETTINGS: &str = "node.toml";
/// The name of the data directory.
pub const DATA: &str = "data";
/// The name of the log.
pub const LOG: &str = "log";
/// The name of the file that identifies the process.
pub const PID: &str = "pid";
/// The file that asks the service to start the node. The service removes it after the attempt.
pub const START: &str = "start";
/// The file that names the fault to inject.
pub const FAULT: &str = "fault";
/// The only environment variable that changes a local node's settings.
///
/// It limits the packet size, so that loopback behaves like an ordinary network.
pub(crate) const VARIABLE: &str = "DFS_MAX_UDP_PAYLOAD_BYTES";

/// The role, port and home directory of a new node in a local cluster.
#[derive(Clone, Debug)]
pub struct LocalPlace {
    /// The node's role: metadata, storage or gateway.
    pub role: Role,
    /// The port on which the node listens.
    pub port: u16,
    /// An existing directory for the node's settings, data and log, relative to the machine's
    /// directory.
    pub home: PathBuf,
}

/// The contents of the file that asks the service to start a node of a local cluster.
#[derive(Serialize, Deserialize)]
struct StartRequest {
    program: OsString,
    environment: Vec<(OsString, OsString)>,
}

/// Asks the service to start the node in `home`, with `program` and this process's environment.
pub fn request_start(home: &Path, program: &Path) -> Result<(), Failure> {
    let request =
        StartRequest { program: program.into(), environment: std::env::vars_os().collect() };
    let text = serde_json::to_vec(&request).map_err(Failure::other)?;
    local_file::replace(&home.join(START), &text, 0o600)
}

/// Starts a node with the program and environment given in the [`START`] file in `home`.
///
/// Then deletes that file. An error is also written to the node's log.
pub(crate) fn start(home: &Path, arguments: &[OsString], stdin: Stdio) -> io::Result<Child> {
    let start = || {
        let StartRequest { program, environment } =
            serde_json::from_slice(&std::fs::read(home.join(START))?)?;
        spawn(Command::new(program).args(arguments).env_clear().envs(environment), home, stdin)
    };

    let outcome = start().inspect_err(|cause| {
        let _ = log_file::open(&home.join(LOG))
            .and_then(|mut log| writeln!(log, "error: cannot start it: {cause}"));
    });

    let _ = std::fs::remove_file(home.join(START));
    outcome
}

/// Runs `command` in the directory `home`, and creates the files [`LOG`] and [`PID`] there.
///
/// The child gets its own process group, so Ctrl-C on the terminal does not reach it.
pub fn spawn(command: &mut Command, home: &Path, stdin: Stdio) -> io::Result<Child> {
    let log = log_file::open(&home.join(LOG))?;
    command.arg0(PROGRAM).process_group(0).current_dir(home).stdin(stdin);
    let mut child = command.stdout(log.try_clone()?).stderr(log).spawn()?;

    // Write the pid file, unless the child has already exited.
    if let Some(process) = Process::with_pid(child.id())
        && let Err(failure) = process.write(&home.join(PID))
    {
        // Kill the child: without a pid file, no command could stop it.
        child.kill().and_then(|()| child.wait())?;
        return Err(io::Error::other(failure));
    }
    Ok(child)
}
