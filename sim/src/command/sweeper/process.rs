//! Runs one seed in its own process, which executes this program again.

use crate::check::verdict::Failure;
use crate::command::Variant;
use crate::command::report::{FailureSummary, RunSpec, RunSummary};
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::process::Command;

/// The settings for processes that run one seed each.
#[derive(Clone, Debug)]
pub struct ProcessLauncher {
    /// The path of the simulator's executable.
    pub program: PathBuf,
    /// The working directory of the processes, where failed runs write their traces.
    pub directory: PathBuf,
    /// The name of the scenario that the processes run.
    pub scenario: String,
    /// The variant of that scenario.
    pub variant: Variant,
    /// Real time after which a run is stopped as failed.
    pub wall_limit: Duration,
}

impl ProcessLauncher {
    /// Returns the description of the run that a process executes for `seed`.
    pub fn spec(&self, seed: u64) -> RunSpec {
        RunSpec { scenario: self.scenario.clone(), seed, variant: self.variant.clone() }
    }

    /// Runs `seed` in a new process. Returns `None` if Ctrl-C or SIGTERM killed the process.
    pub(super) async fn run(&self, seed: u64) -> io::Result<Option<RunSummary>> {
        let output = self.output(seed, "run", ["--json"]).await?;
        if let Some(libc::SIGINT | libc::SIGTERM) = output.status.signal() {
            return Ok(None);
        }

        let summary = serde_json::from_slice(&output.stdout);
        Ok(Some(summary.unwrap_or_else(|_| self.crash_summary(seed, &output))))
    }

    /// Runs `seed` again and writes its trace, including packets, to a file.
    pub(super) async fn write_trace(&self, seed: u64, trace: &Path) -> io::Result<()> {
        let arguments = [OsStr::new("--packets"), OsStr::new("--trace"), trace.as_os_str()];
        self.output(seed, "replay", arguments).await.map(drop)
    }

    /// Runs a subcommand of the simulator for `seed`, and collects its output.
    async fn output<A: AsRef<OsStr>>(
        &self,
        seed: u64,
        command: &str,
        arguments: impl IntoIterator<Item = A>,
    ) -> io::Result<Output> {
        let mut process = Command::new(&self.program);
        process.args([command, "--scenario", &self.scenario, "--seed", &seed.to_string()]);
        process.args(["--wall-limit", &format!("{}s", self.wall_limit.as_secs_f64())]);
        process.args(self.variant.arguments());

        process
            .args(arguments)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
    }

    /// Creates the summary for a process that exited without printing a result.
    fn crash_summary(&self, seed: u64, output: &Output) -> RunSummary {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let last_line = stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        let failure = Failure::crash(
            "run-ends-with-a-result",
            format_args!("{}; {last_line}", output.status),
        );

        let spec = self.spec(seed);
        let failure = FailureSummary::new(&failure, &spec, crate::command::build::version());
        RunSummary { failure: Some(failure), ..RunSummary::empty(spec) }
    }
}
