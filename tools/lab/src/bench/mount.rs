//! `bench mount`: times everyday programs, such as tar, git and grep, in any directory.
//!
//! The benchmark uses only system calls and installed programs, so it can compare file systems. It
//! works in a new subdirectory, checks each result, and deletes the subdirectory at the end.

mod file_set;
pub mod report;
mod runner;
mod workload;
mod workspace;

pub use workload::Workload;

use dfs_client::World;
use dfs_client::failure::Failure;
use dfs_machine::Notes;
use dfs_machine::interrupt::Interrupt;
use report::{ColdMethod, MountBenchReport, WorkloadReport};
use runner::{Runner, is_installed};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use workspace::{Roots, Workspace};

/// What to measure, and where.
#[derive(Clone, Debug)]
pub struct MountBenchmark {
    /// An existing directory of the file system to measure.
    pub directory: PathBuf,
    /// The same directory in a second mount. If present, the reading workloads use it.
    pub second_mount: Option<PathBuf>,
    /// A shell command that empties the reading mount's caches, usually by mounting it again.
    pub remount: Option<String>,
    /// Number of files in the source tree, at least 20. All other sizes are proportional to it.
    pub files: u32,
    /// The workloads to run. An empty list means all.
    pub workloads: Vec<Workload>,
    /// Idle time before a reading workload is repeated.
    pub pause: Duration,
}

impl MountBenchmark {
    /// Runs the workloads and deletes their files. A failed workload is a part of the report.
    ///
    /// # Errors
    /// A directory cannot be used, or a signal such as Ctrl-C arrived.
    pub async fn run(&self, world: &World, notes: Notes) -> Result<MountBenchReport, Failure> {
        let mut interrupt = Interrupt::listen()?;
        let (stop_sender, stop_receiver) = watch::channel(false);
        let runner = Runner::new(world, stop_receiver);
        let roots = Roots::new(self, world.entropy.number())?;

        let work = async {
            roots.create(&runner).await?;
            let outcome = self.measure(&runner, &roots, notes).await;

            notes.tell("deleting the test files");
            let leftovers = roots.delete(&runner, notes).await;
            runner.check_interrupt()?;
            outcome.map(|report| MountBenchReport { leftovers, ..report })
        };

        // The first signal asks the work to stop, so that nothing writes during the cleanup. The
        // second one abandons it, because the file system may hang.
        let second_signal = async {
            interrupt.received().await;
            stop_sender.send_replace(true);
            notes.tell("stopping; press Ctrl-C again to exit without cleaning up");
            interrupt.received().await;
        };

        tokio::select! {
            outcome = work => outcome,
            () = second_signal => Err(Failure::interrupted().hint(format_args!(
                "test files may be left in {} and {}",
                roots.writer.display(),
                roots.local.display()
            ))),
        }
    }

    /// Runs the chosen workloads in their fixed order.
    async fn measure(
        &self,
        runner: &Runner,
        roots: &Roots,
        notes: Notes,
    ) -> Result<MountBenchReport, Failure> {
        let cold_method = self.cold_method(runner, roots, notes).await?;
        let mut workspace = Workspace::new(self, runner, roots, cold_method);

        let mut workloads = Workload::ALL.to_vec();
        workloads.retain(|workload| self.workloads.is_empty() || self.workloads.contains(workload));

        let mut work = Vec::new();
        for (index, &workload) in workloads.iter().enumerate() {
            notes.tell(format_args!("{} of {}: {}", index + 1, workloads.len(), workload.name()));
            if let Some(program) = workload.program().filter(|program| !is_installed(program)) {
                work.push(WorkloadReport::skipped(workload, program));
                continue;
            }

            let outcome = workload.measure(&mut workspace).await;
            runner.check_interrupt()?;
            if outcome.is_err() {
                // Do not let half-written files fail the following workloads too.
                workspace.start_new_directory();
            }
            work.push(WorkloadReport::new(workload, outcome));
        }

        Ok(MountBenchReport { files: self.files, cold_method, work, leftovers: Vec::new() })
    }

    /// Checks the second mount, and decides how to get cold reads. `None` if there is no way.
    async fn cold_method(
        &self,
        runner: &Runner,
        roots: &Roots,
        notes: Notes,
    ) -> Result<Option<ColdMethod>, Failure> {
        let writer_device = runner.wait_for(&roots.writer).await?;
        let reader_device = runner.wait_for(&roots.reader).await.map_err(|failure| {
            Failure::usage(failure)
                .hint("--second-mount must name the same directory in another mount")
        })?;

        if self.remount.is_some() {
            return Ok(Some(ColdMethod::Remount));
        }
        if reader_device != writer_device {
            return Ok(Some(ColdMethod::SecondMount));
        }
        if self.second_mount.is_some() {
            notes.tell("warning: both mounts have the same device number, and share their caches");
        }
        Ok(None)
    }
}
