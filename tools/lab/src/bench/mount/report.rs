//! The results of `bench mount`, as text and as JSON.

use super::Workload;
use crate::table::{LayOut, Table};
use dfs_client::failure::Failure;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;

/// The results of `bench mount`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct MountBenchReport {
    /// Number of files in the source tree.
    pub(super) files: u32,
    /// How the first run of each reading workload avoided the mount's caches; null if it did not.
    pub(super) cold_method: Option<ColdMethod>,
    /// The results for each workload.
    pub(super) work: Vec<WorkloadReport>,
    /// Directories with test files that could not be deleted.
    pub(super) leftovers: Vec<String>,
}

/// A way to read files that the mount has not cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum ColdMethod {
    /// The `--remount` command ran first.
    Remount,
    /// A second mount read new files.
    SecondMount,
}

/// The durations of a workload's runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub first: Duration,
    /// Only reading workloads run a second time.
    pub warm: Option<Duration>,
}

/// The result of one workload.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct WorkloadReport {
    /// The workload's name, as for `--only`.
    work: &'static str,
    /// Whether the workload ran and produced the correct result.
    outcome: WorkloadOutcome,
    /// Why the workload failed or was skipped; otherwise null.
    reason: Option<String>,
    /// The duration of the first run; null if the workload failed or was skipped.
    seconds: Option<f64>,
    /// The duration of a successful reading workload's second run; otherwise null.
    warm_seconds: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum WorkloadOutcome {
    /// The result was correct.
    Ok,
    /// A program is not installed.
    Skipped,
    /// An error occurred, or the result was wrong.
    Failed,
}

impl WorkloadReport {
    pub fn new(workload: Workload, outcome: Result<Timing, Failure>) -> WorkloadReport {
        match outcome {
            Ok(timing) => WorkloadReport {
                work: workload.name(),
                outcome: WorkloadOutcome::Ok,
                reason: None,
                seconds: Some(timing.first.as_secs_f64()),
                warm_seconds: timing.warm.map(|warm| warm.as_secs_f64()),
            },
            Err(failure) => Self::untimed(workload, WorkloadOutcome::Failed, failure.message),
        }
    }

    /// Reports a workload whose `program` is missing.
    pub fn skipped(workload: Workload, program: &str) -> WorkloadReport {
        Self::untimed(workload, WorkloadOutcome::Skipped, format!("{program} is not installed"))
    }

    fn untimed(workload: Workload, outcome: WorkloadOutcome, reason: String) -> WorkloadReport {
        let work = workload.name();
        WorkloadReport { work, outcome, reason: Some(reason), seconds: None, warm_seconds: None }
    }
}

impl MountBenchReport {
    /// Formats the results as text.
    pub fn text(&self, lay_out: LayOut) -> String {
        let first_read = if self.cold_method.is_some() { ">COLD READ" } else { ">FIRST READ" };
        let mut table = Table::new(lay_out, ["WORK", ">WRITE", first_read, ">WARM READ"]);
        let mut remarks = vec![format!("The source tree had {} files.", self.files)];
        let cell = |seconds: f64| format!("{seconds:.3} s");

        for result in &self.work {
            let work = result.work;
            match (result.seconds.map(cell), result.warm_seconds.map(cell)) {
                (Some(first), Some(warm)) => table.row([&work, &"-", &first, &warm]),
                (Some(write), None) => table.row([&work, &write, &"-", &"-"]),
                (None, _) => table.row([&work, &"-", &"-", &"-"]),
            }

            let reason = result.reason.as_deref().unwrap_or_default();
            match result.outcome {
                WorkloadOutcome::Ok => {}
                WorkloadOutcome::Skipped => remarks.push(format!("{work} skipped: {reason}")),
                WorkloadOutcome::Failed => remarks.push(format!("{work} FAILED: {reason}")),
            }
        }

        let has_reads = self.work.iter().any(|result| result.warm_seconds.is_some());
        if has_reads && self.cold_method.is_none() {
            remarks.push("First reads were not cold: the same mount had written the files.".into());
            remarks.push("For cold reads, use --remount or --second-mount.".into());
        }
        format!("{table}\n{}\n", remarks.join("\n"))
    }

    /// Decides the command's outcome.
    ///
    /// # Errors
    /// A workload failed, or test files remain. A skipped workload is no error.
    pub fn verdict(&self) -> Result<(), Failure> {
        let failures = self.work.iter().filter(|result| result.outcome == WorkloadOutcome::Failed);
        let names: Vec<_> = failures.map(|result| result.work).collect();
        if !names.is_empty() {
            let message = format!("failed workloads: {}", names.join(", "));
            return Err(Failure::other(message));
        }

        if !self.leftovers.is_empty() {
            let message = format!("test files are left in {}", self.leftovers.join(" and "));
            return Err(Failure::other(message).hint("delete them by hand"));
        }
        Ok(())
    }
}
