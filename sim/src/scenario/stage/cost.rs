//! Steps that measure the [list of jobs](dfs_core::types::job), and that watch paced scans.

mod command;

use super::{Stage, eventually, require};
use crate::check::verdict::AnyError;
use crate::world::meter::{self, Work};
use command::CommandRunner;
use dfs_client::{FileName, Verification};
use dfs_core::model::{ScanKind, ScanStatus};
use dfs_core::types::id::Role;
use dfs_core::types::job::Cost;
use dfs_core::types::task::TaskName;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

/// How long the tasks are measured in each situation.
const PERIOD: Duration = Duration::from_secs(20);
/// The number of files that are uploaded at once.
const UPLOADS_AT_ONCE: usize = 16;
/// A small part of the size of a file's metadata, in bytes.
const BYTES_PER_FILE_MIN: u64 = 20;
/// The number of interruptions within which the audit must finish a pass.
const INTERRUPTIONS_MAX: usize = 12;

/// The measured work of all jobs at one size, by a description of the job and its situation.
#[derive(Default)]
pub struct CostSheet(BTreeMap<String, Measurement>);

struct Measurement {
    work: Work,
    /// True if the work must grow with the size. That proves that the test notices growth.
    must_grow: bool,
}

impl CostSheet {
    /// Runs `event`, and measures the requests and all routine tasks for a fixed period.
    pub async fn measure_tasks(&mut self, situation: &str, event: impl Future<Output = ()>) {
        let period = async {
            tokio::join!(event, sleep(PERIOD));
        };
        let work_by_task = meter::measure(period).await;

        let routine_costs = Cost::ALL.into_iter().filter(|cost| *cost != Cost::Size);
        let tasks = routine_costs.flat_map(Cost::tasks).copied().map(Some);
        for task in tasks.chain([None]) {
            let name = task.map_or("requests", TaskName::as_str);
            let work = work_by_task.get(&task).copied().unwrap_or_default();
            self.0.insert(format!("{name} {situation}"), Measurement { work, must_grow: false });
        }
    }
}

/// Returns true if the work grew by more than timing explains, as it does if it visits each file.
fn follows_size(small: Work, large: Work, added_files: u64) -> bool {
    let with_noise = |count: u64| count + count / 8;
    large.rows_read > with_noise(small.rows_read) + added_files / 2
        || large.bytes_written > with_noise(small.bytes_written) + added_files * BYTES_PER_FILE_MIN
}

/// Uploads small files that only make the cluster larger. The oracle does not track them.
pub async fn add_background_files(stage: &Stage<'_>, numbers: Range<u64>) {
    let upload = async |number: u64| {
        stage.observer().put(&format!("background/{number}"), &b"content"[..]).await?;
        Ok::<_, AnyError>(())
    };

    let uploads = stream::iter(numbers.map(upload)).buffer_unordered(UPLOADS_AT_ONCE);
    stage.step("add background files", uploads.try_collect::<()>()).await;
}

/// Reads all replicas of a file, so that the damaged ones are repaired.
pub async fn verify_replicas(stage: &Stage<'_>, name: &str) {
    let verify = async {
        Ok(stage.observer().verify_name(&FileName::new(name)?, &Verification::default()).await?)
    };
    stage.step(format_args!("verify {name}"), verify).await;
}

/// Measures each listed command, on new files whose names begin with `prefix`.
pub async fn measure_commands(stage: &Stage<'_>, sheet: &mut CostSheet, prefix: &str) {
    for cost in Cost::ALL {
        for name in cost.commands().iter().filter(|name| command::is_measured(name)) {
            let work = stage
                .step(format_args!("measure {name}"), measure_command(stage, name, prefix))
                .await;
            let must_grow = cost == Cost::Size;
            sheet.0.insert(format!("the command {name}"), Measurement { work, must_grow });
        }
    }
}

/// Returns the work of a command's requests and log entries.
async fn measure_command(stage: &Stage<'_>, name: &str, prefix: &str) -> Result<Work, AnyError> {
    let runner = CommandRunner::prepare(stage.observer(), name, prefix).await?;
    let mut outcome = Ok(());
    let work_by_task = meter::measure(async { outcome = runner.run().await }).await;
    outcome?;

    let mut total = Work::default();
    for task in [None, Some(TaskName::RaftLog), Some(TaskName::RaftApply)] {
        let work = work_by_task.get(&task).copied().unwrap_or_default();
        total.rows_read += work.rows_read;
        total.bytes_written += work.bytes_written;
    }
    Ok(total)
}

/// Requires that the added files made only those jobs costlier that are listed that way.
pub async fn compare_costs(
    stage: &Stage<'_>,
    small: &CostSheet,
    large: &CostSheet,
    added_files: u64,
) {
    let mut surprises = Vec::new();
    for (job, Measurement { work, must_grow }) in &large.0 {
        let small_work = small.0[job].work;
        let line = format!("{job}: {small_work:?}, then {work:?}");
        stage.user.shared.trace.record("cost", format_args!("{line}"));

        if follows_size(small_work, *work, added_files) != *must_grow {
            surprises.push(line);
        }
    }

    let check = async { require(surprises.is_empty(), || surprises.join("; ")) };
    stage.step("each job costs what its entry says", check).await;
}

/// Repeats `interrupt`, and requires that the audit makes a new pass of `chunks` meanwhile.
pub async fn expect_audit_despite(stage: &Stage<'_>, chunks: u64, interrupt: impl AsyncFn()) {
    let first_status = audit_status(stage).await;
    let earlier_starts = [
        first_status.running.map(|pass| pass.started_at),
        first_status.finished.map(|pass| pass.started_at),
    ];

    let mut new_pass = None;
    for _ in 0..INTERRUPTIONS_MAX {
        interrupt().await;
        let last_pass = audit_status(stage).await.finished;
        new_pass = last_pass.filter(|pass| {
            pass.items == chunks && !earlier_starts.contains(&Some(pass.started_at))
        });
        if new_pass.is_some() {
            break;
        }
    }

    let check = async { require(new_pass.is_some(), || "it has not".to_owned()) };
    stage.step("the audit has finished a pass", check).await;
}

async fn audit_status(stage: &Stage<'_>) -> ScanStatus {
    let admin = stage.observer().admin();
    let ask_leader = async || {
        let address = admin.status().await.ok()?.leader.address;
        let description = admin.describe_node(address, Role::Metadata).await.ok()?;
        description.scans.iter().find(|scan| scan.kind == ScanKind::Audit).copied()
    };
    stage.step("the leader shows its audit", eventually(ask_leader)).await
}
