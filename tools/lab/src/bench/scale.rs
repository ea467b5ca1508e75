//! Measures how the cost of routine work grows with the number of files.
//!
//! For each size, the benchmark starts its own cluster on generated metadata ([`testbed`]), and
//! runs its phases one after the other. All nodes run the production code, but the storage nodes
//! compute their old chunks instead of storing them ([`storage_host`]).
//!
//! The cluster has its own certificate authority and only loopback addresses, so it cannot meet
//! another cluster.

pub mod disk;
mod load;
pub mod mirror;
mod phase;
mod probe;
pub mod report;
pub mod storage_host;
pub mod testbed;
mod workspace;

pub use phase::Phase;

use dfs_client::failure::{Failure, FailureKind};
use dfs_core::synthetic::SyntheticCluster;
use dfs_machine::Program;
use dfs_transport::world::World;
use phase::PhaseRunner;
use probe::Peaks;
use report::{Recorder, ScaleBenchReport, Unit};
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;
use testbed::Testbed;
use tokio::time::timeout;
use workspace::Workspace;

/// What to measure.
#[derive(Clone, Debug)]
pub struct ScaleBenchmark {
    /// The directory for the generated metadata and the running cluster.
    pub directory: PathBuf,
    /// The clusters to measure, one after the other.
    pub sizes: Vec<SyntheticCluster>,
    /// The phases to run. An empty list means all except [`Phase::DiskCheck`].
    pub phases: Vec<Phase>,
    /// The duration of each measurement of a rate.
    pub duration: Duration,
    /// The time after which a phase fails.
    pub timeout: Duration,
}

impl ScaleBenchmark {
    /// Measures each size, and sends each result to the program's notes as it arrives.
    ///
    /// # Errors
    /// The directory is in use, has other files, or lacks space. Later failures are in the report.
    pub async fn run(&self, world: &World, program: Program) -> Result<ScaleBenchReport, Failure> {
        Workspace::open(&self.directory)?.check_space(&self.sizes, 0)?;

        let mut sizes = Vec::new();
        for &size in &self.sizes {
            let recorder = Recorder::new(size, program.notes);
            if let Err(failure) = self.measure(world, program, size, &recorder).await {
                recorder.fail("start", &failure);
            }
            sizes.push(recorder.finish());
        }
        Ok(ScaleBenchReport::new(sizes))
    }

    /// Runs the phases on one cluster. Fails only if the cluster does not start.
    async fn measure(
        &self,
        world: &World,
        program: Program,
        size: SyntheticCluster,
        recorder: &Recorder,
    ) -> Result<(), Failure> {
        let testbed = Testbed::prepare(world, &self.directory, size, program).await?;
        let state_bytes = testbed.state_bytes()? as f64;
        recorder.record("state", state_bytes, Unit::Bytes);

        testbed.start_metadata().await?;
        let runner = PhaseRunner::new(world, &testbed, recorder, self.duration);

        let run_phases = async {
            self.attempt(&runner, "start", runner.start(self.includes(Phase::DiskCheck))).await;
            for phase in Phase::ALL.into_iter().filter(|phase| self.includes(*phase)) {
                self.attempt(&runner, phase.name(), runner.run(phase)).await;
            }
        };
        let mut peaks = Peaks::default();
        tokio::select! {
            () = Box::pin(run_phases) => {}
            never = peaks.watch(&testbed) => match never {},
        }

        let disk_bytes = peaks.disk_bytes as f64;
        recorder.record("metadata node: peak disk", disk_bytes, Unit::Bytes);
        recorder.record("metadata node: peak disk / state", disk_bytes / state_bytes, Unit::Ratio);
        recorder.record("metadata node: peak open files", peaks.open_files as f64, Unit::Count);
        recorder.record("metadata node: peak memory", peaks.memory_bytes as f64, Unit::Bytes);
        Ok(())
    }

    fn includes(&self, phase: Phase) -> bool {
        if self.phases.is_empty() {
            phase != Phase::DiskCheck
        } else {
            self.phases.contains(&phase)
        }
    }

    /// Runs `work` until the timeout, and records its failure.
    async fn attempt(
        &self,
        runner: &PhaseRunner<'_>,
        name: &str,
        work: impl Future<Output = Result<(), Failure>>,
    ) {
        let failure = match timeout(self.timeout, work).await {
            Ok(Ok(())) => return,
            Ok(Err(failure)) => failure,
            Err(_) => failed(format!("timed out; {}", runner.describe_health().await)),
        };
        runner.recorder.fail(name, &failure);
    }
}

/// Converts an error for which there is no advice.
fn failed(error: impl Display) -> Failure {
    Failure::new(FailureKind::Other, error)
}
