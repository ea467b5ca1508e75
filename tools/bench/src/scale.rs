//! `dfs-bench scale`: measures how the cost of routine work grows with the number of files.
//!
//! For each size, the benchmark starts its own cluster on generated metadata ([`Testbed`]), and
//! runs its phases one after the other. All nodes run the production code, but the storage nodes
//! compute their old chunks instead of storing them.

mod load;
pub mod phase;

use crate::failed;
use crate::report::{Recorder, Report, Unit};
use crate::synthetic::SyntheticCluster;
use crate::testbed::workspace::Workspace;
use crate::testbed::{DiskCheck, Peaks, Testbed};
use clap::{Args, ValueEnum, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_machine::Program;
use dfs_transport::world::World;
use phase::{Phase, PhaseRunner};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// What to measure.
#[derive(Args, Debug)]
#[command(after_help = "A million files need 3 GB of free space, and 600 MB of memory.")]
pub struct ScaleBenchmark {
    /// Number of files. Several sizes, separated by commas, are compared with the first
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "300000")]
    #[arg(value_parser = value_parser!(u64).range(100..=1_000_000_000))]
    files: Vec<u64>,
    /// Directory for the cluster: new, empty, or left by an earlier run
    #[arg(long = "dir", value_name = "DIR", default_value = "dfs-bench-scale")]
    directory: PathBuf,
    /// Run only these phases, separated by commas [default: all but disk-check]
    #[arg(long = "only", value_name = "PHASE", value_delimiter = ',')]
    phases: Vec<Phase>,
    /// Number of storage hosts
    #[arg(long, value_name = "N", default_value_t = 8)]
    #[arg(value_parser = value_parser!(u64).range(4..=32))]
    hosts: u64,
    /// Number of disks in each host
    #[arg(long, value_name = "N", default_value_t = 12)]
    #[arg(value_parser = value_parser!(u64).range(1..=32))]
    disks: u64,
    /// Duration of each rate measurement
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = parse_span)]
    duration: Duration,
    /// Time limit for each phase
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = parse_span)]
    timeout: Duration,
}

impl ScaleBenchmark {
    /// Measures each size, and sends each result to the program's notes as it arrives.
    ///
    /// # Errors
    /// The directory is in use, has other files, or lacks space. Later failures are in the report.
    pub async fn run(&self, world: &World, program: Program) -> Result<Report, Failure> {
        let cluster =
            |&files| SyntheticCluster { files, hosts: self.hosts, disks_per_host: self.disks };
        let clusters: Vec<SyntheticCluster> = self.files.iter().map(cluster).collect();
        Workspace::open(&self.directory)?.check_space(&clusters, 0)?;

        let mut sizes = Vec::new();
        for size in clusters {
            let recorder = Recorder::new(size, program.notes);
            if let Err(failure) = self.measure(world, program, size, &recorder).await {
                recorder.fail("start", &failure);
            }
            sizes.push(recorder.finish());
        }
        Ok(Report::new(sizes))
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

        let disk_check =
            if self.includes(Phase::DiskCheck) { DiskCheck::Run } else { DiskCheck::Skip };
        let run_phases = async {
            self.attempt(&runner, "start", runner.start(disk_check)).await;
            for &phase in Phase::value_variants().iter().filter(|phase| self.includes(**phase)) {
                self.attempt(&runner, &phase.name(), runner.run(phase)).await;
            }
        };
        let mut peaks = Peaks::default();
        tokio::select! {
            () = Box::pin(run_phases) => {}
            never = peaks.watch(&testbed) => never,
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
