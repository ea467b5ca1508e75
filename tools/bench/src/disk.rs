//! `dfs-bench disk`: measures one ordinary storage node whose many small chunks are really stored.

use crate::failed;
use crate::report::{Recorder, Report, Unit};
use crate::synthetic::{self, SyntheticCluster, SyntheticStore};
use crate::testbed::workspace::Workspace;
use crate::testbed::{ClusterProcess, MEMBERS, Testbed};
use clap::{Args, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_core::model::ScanKind;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_lab::bench::repeat;
use dfs_machine::Program;
use dfs_nodes::DirectoryDisk;
use dfs_transport::world::World;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const NODE: NodeName = NodeName { role: Role::Storage, id: NodeId(1) };
const PROCESS: ClusterProcess = ClusterProcess::StorageHost(1);
/// The disk space of one chunk: a page, and its index entry.
const BYTES_PER_CHUNK: u64 = 4300;
/// The number of reads in flight.
const PARALLEL: u16 = 32;

/// What to measure.
#[derive(Args, Debug)]
#[command(after_help = "A million files need 8 GB. Reads may come from the page cache.")]
pub struct DiskBenchmark {
    /// Number of files, each with one small chunk
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    #[arg(value_parser = value_parser!(u64).range(100..=1_000_000_000))]
    files: u64,
    /// Directory for the cluster: new, empty, or left by an earlier run
    #[arg(long = "dir", value_name = "DIR", default_value = "dfs-bench-scale")]
    directory: PathBuf,
    /// Duration of each rate measurement
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = parse_span)]
    duration: Duration,
    /// Time limit for the measurements
    #[arg(long, value_name = "TIME", default_value = "60min", value_parser = parse_span)]
    timeout: Duration,
}

impl DiskBenchmark {
    /// Fills the node and measures it. Sends each result to the program's notes as it arrives.
    ///
    /// # Errors
    /// The directory cannot be used, or the cluster does not start. Later failures are in the
    /// report.
    pub async fn run(&self, world: &World, program: Program) -> Result<Report, Failure> {
        let size = SyntheticCluster { files: self.files, hosts: 1, disks_per_host: 1 };
        Workspace::open(&self.directory)?.check_space(&[size], self.files * BYTES_PER_CHUNK)?;
        let testbed = Testbed::prepare(world, &self.directory, size, program).await?;

        program.notes.tell(format_args!("writing {} chunks", self.files));
        let disk = DirectoryDisk::open(&testbed.data(NODE)).map_err(failed)?;
        let store = SyntheticStore::new(size, NODE.id);
        store.create(&disk, Some(testbed.id)).map_err(failed)?;
        let fill = move || store.write_segments(&disk).map_err(failed);
        world.scope.blocking(fill).await.map_err(failed)??;
        testbed.start_metadata().await?;

        let recorder = Recorder::new(size, program.notes);
        let run =
            DiskRun { world, testbed: &testbed, recorder: &recorder, duration: self.duration };
        let outcome = timeout(self.timeout, Box::pin(run.measure())).await;
        if let Err(failure) = outcome.unwrap_or_else(|_| Err(failed("timed out"))) {
            recorder.fail("disk", &failure);
        }
        Ok(Report::new(vec![recorder.finish()]))
    }
}

/// The measurements on a prepared cluster.
struct DiskRun<'t> {
    world: &'t World,
    testbed: &'t Testbed,
    recorder: &'t Recorder,
    duration: Duration,
}

impl DiskRun<'_> {
    async fn measure(&self) -> Result<(), Failure> {
        // The node builds its index first. That also makes it take an inventory at once.
        self.start("start without an index").await?;
        self.time_scan("inventory and disk check", ScanKind::Inventory).await?;
        self.record_usage("first start");

        self.testbed.kill(PROCESS);
        self.start("start after SIGKILL").await?;
        self.time_scan("disk check", ScanKind::DiskCheck).await?;

        let cpu_before = self.testbed.cpu_time(PROCESS);
        sleep(self.duration).await;
        let cpu_time = self.testbed.cpu_time(PROCESS).saturating_sub(cpu_before);
        self.recorder.record("idle: CPU", cpu_time.div_duration_f64(self.duration), Unit::Cores);

        self.random_reads().await?;
        self.record_usage("after the reads");
        self.clean_restart().await
    }

    /// Starts the node, and records the time until it has registered.
    async fn start(&self, name: &str) -> Result<(), Failure> {
        let start = Instant::now();
        self.testbed.start_node(NODE)?;
        self.until_positive("dfs_ready").await?;
        self.recorder.time(name, start.elapsed());
        Ok(())
    }

    /// Records the time until a scan has finished its first pass, and what it costs the metadata.
    async fn time_scan(&self, name: &str, kind: ScanKind) -> Result<(), Failure> {
        let metadata_cpu_time = || -> Duration {
            let processes = MEMBERS.into_iter().map(ClusterProcess::Metadata);
            processes.map(|process| self.testbed.cpu_time(process)).sum()
        };

        let start = Instant::now();
        let cpu_before = metadata_cpu_time();
        self.until_positive(&finish_time_series(kind)).await?;

        let cpu_time = metadata_cpu_time().saturating_sub(cpu_before);
        self.recorder.time(name, start.elapsed());
        self.recorder.time(&format!("{name}: metadata CPU"), cpu_time);
        Ok(())
    }

    async fn random_reads(&self) -> Result<(), Failure> {
        let read = async |_| -> Result<u64, Failure> {
            let file = self.world.entropy.number() % self.testbed.size.files;
            let content = self.testbed.client.get(&synthetic::file_name(file)).await?;
            if content != synthetic::content(file) {
                return Err(failed("read the wrong data"));
            }
            Ok(content.len() as u64)
        };

        let reads = repeat(PARALLEL, u64::MAX, self.duration, read).await?;
        let rate = reads.latencies.len() as f64 / reads.elapsed.as_secs_f64();
        self.recorder.record("random reads", rate, Unit::PerSecond);
        Ok(())
    }

    /// Stops and starts the node, and requires that it needs no disk check.
    async fn clean_restart(&self) -> Result<(), Failure> {
        self.until_checked().await?;
        self.testbed.stop(PROCESS).await?;
        self.start("start after a clean stop").await?;
        self.until_checked().await?;

        match self.testbed.metric(NODE, &finish_time_series(ScanKind::DiskCheck)).await {
            Ok(_) => Err(failed("the node checked its disk after a clean stop")),
            Err(_) => Ok(()),
        }
    }

    fn record_usage(&self, name: &str) {
        let memory = self.testbed.peak_memory(PROCESS) as f64;
        let open_files = self.testbed.open_files(PROCESS) as f64;
        self.recorder.record(&format!("{name}: peak memory"), memory, Unit::Bytes);
        self.recorder.record(&format!("{name}: open files"), open_files, Unit::Count);
    }

    async fn until_checked(&self) -> Result<(), Failure> {
        let is_checked = async || {
            let Ok(nodes) = self.testbed.client.admin().nodes().await else { return false };
            nodes.storage.iter().all(|node| node.load.is_some_and(|load| !load.is_unchecked))
        };
        self.testbed.wait_until(is_checked).await
    }

    async fn until_positive(&self, series: &str) -> Result<(), Failure> {
        let is_positive =
            async || self.testbed.metric(NODE, series).await.is_ok_and(|value| value > 0.0);
        self.testbed.wait_until(is_positive).await
    }
}

/// Returns the metric that a node has once a scan has finished a pass.
fn finish_time_series(kind: ScanKind) -> String {
    format!("dfs_scan_finished_timestamp_seconds{{scan=\"{}\"}}", kind.as_str())
}
