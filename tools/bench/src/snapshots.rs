//! `dfs-bench snapshots`: measures the snapshots of a directory with many files.
//!
//! The small writes, reads and listings at the start are a baseline without snapshots.

use crate::failed;
use crate::report::{Recorder, Report, Unit};
use crate::scale::phase::PhaseRunner;
use crate::synthetic::{self, MIRRORED_DIRECTORY, SyntheticCluster};
use crate::testbed::workspace::Workspace;
use crate::testbed::{DiskCheck, Testbed};
use bytes::Bytes;
use clap::{Args, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_client::{Client, FileName, Replace, RollbackRequest, Snapshots, UploadRequest};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{SNAPSHOTS_DIRECTORY, SnapshotAction};
use dfs_lab::bench::repeat;
use dfs_machine::Program;
use dfs_transport::world::World;
use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The directory whose snapshots are taken. It has all generated files.
const ROOT: &str = MIRRORED_DIRECTORY;
/// The number of snapshots that exist while files are written.
const SNAPSHOTS: u64 = 100;
/// The number of files that are replaced before a comparison.
const CHANGES: u64 = 1000;
/// The snapshot that is read, compared and restored.
const LAST: &str = "last";
/// The number of small operations in flight.
const PARALLEL: u16 = 32;
/// The pause between two checks whether the deleted snapshots are gone.
const DELETION_POLL: Duration = Duration::from_millis(20);

/// What to measure.
#[derive(Args, Debug)]
#[command(after_help = "A million files need 4 GB of free space.")]
pub struct SnapshotBenchmark {
    /// Number of files in the directory
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    #[arg(value_parser = value_parser!(u64).range(100..=1_000_000))]
    files: u64,
    /// Directory for the cluster: new, empty, or left by an earlier run
    #[arg(long = "dir", value_name = "DIR", default_value = "dfs-bench-scale")]
    directory: PathBuf,
    /// Duration of each rate measurement
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = parse_span)]
    duration: Duration,
    /// Time limit for the measurements
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = parse_span)]
    timeout: Duration,
}

impl SnapshotBenchmark {
    /// Starts a cluster and measures it. Sends each result to the program's notes as it arrives.
    ///
    /// # Errors
    /// The directory cannot be used, or the cluster does not start. Later failures are in the
    /// report.
    pub async fn run(&self, world: &World, program: Program) -> Result<Report, Failure> {
        let size = SyntheticCluster { files: self.files, hosts: 4, disks_per_host: 1 };
        Workspace::open(&self.directory)?.check_space(&[size], 0)?;
        let testbed = Testbed::prepare(world, &self.directory, size, program).await?;
        testbed.start_metadata().await?;

        let recorder = Recorder::new(size, program.notes);
        let run = SnapshotRun {
            client: &testbed.client,
            snapshots: testbed.client.snapshots(Some(FileName::new(ROOT).map_err(failed)?)),
            recorder: &recorder,
            duration: self.duration,
            content: synthetic::content(0).into(),
        };
        let work = async {
            let runner = PhaseRunner::new(world, &testbed, &recorder, self.duration);
            runner.start(DiskCheck::Skip).await?;
            run.measure().await
        };

        let outcome = timeout(self.timeout, Box::pin(work)).await;
        if let Err(failure) = outcome.unwrap_or_else(|_| Err(failed("timed out"))) {
            recorder.fail("snapshots", &failure);
        }
        Ok(Report::new(vec![recorder.finish()]))
    }
}

/// The measurements on a running cluster.
struct SnapshotRun<'t> {
    client: &'t Client,
    snapshots: Snapshots,
    recorder: &'t Recorder,
    duration: Duration,
    /// The content of each small file.
    content: Bytes,
}

impl SnapshotRun<'_> {
    async fn measure(&self) -> Result<(), Failure> {
        let files = self.rate("small write", async |file| self.put("baseline", file).await).await?;
        self.rate("small read", async |file| self.get("baseline", file % files).await).await?;
        self.rate("list", async |_| self.list("baseline").await).await?;

        let take = async |number: u64| {
            self.snapshots.create(&number.to_string()).await?;
            Ok(0)
        };
        self.latency("take snapshot", SNAPSHOTS, take).await?;

        let live = format!("{ROOT}/below");
        self.rate("write beside snapshots", async |file| self.put("beside", file).await).await?;
        let files =
            self.rate("write below snapshots", async |file| self.put(&live, file).await).await?;

        // Add files until there are enough to replace.
        let add = async |file| self.put(&live, files + file).await;
        repeat(PARALLEL, CHANGES.saturating_sub(files), Duration::MAX, add).await?;
        let files = files.max(CHANGES);
        self.snapshots.create(LAST).await?;

        let past = format!("{ROOT}/{SNAPSHOTS_DIRECTORY}/{LAST}/below");
        self.rate("read in snapshot", async |file| self.get(&past, file % files).await).await?;
        self.rate("list in snapshot", async |_| self.list(&past).await).await?;

        repeat(PARALLEL, CHANGES, Duration::MAX, async |file| self.put(&live, file).await).await?;
        self.compare_and_restore().await?;
        self.free(files + CHANGES).await
    }

    /// Measures the operations on the [`CHANGES`] files that differ from the last snapshot.
    async fn compare_and_restore(&self) -> Result<(), Failure> {
        let compare = async |_| Ok(self.snapshots.diff(LAST, None).await.map(|_| 0)?);
        self.latency("diff of 1,000 files", 10, compare).await?;

        let request = RollbackRequest { snapshot: LAST.to_owned(), part: None, to: None };
        let restore = async |_| {
            self.snapshots.roll_back(&request, &|| ()).await?.check()?;
            Ok(0)
        };
        self.latency("restore 1,000 files", 1, restore).await
    }

    /// Measures the deletion of all snapshots while small files are written elsewhere.
    ///
    /// `changed_names` is the number of files that were created or replaced after a snapshot.
    async fn free(&self, changed_names: u64) -> Result<(), Failure> {
        // No file changed between the numbered snapshots, so only the newest has metadata to free.
        for number in 0..SNAPSHOTS - 1 {
            self.snapshots.change(&number.to_string(), SnapshotAction::Delete).await?;
        }

        let start = Instant::now();
        let is_freed = Cell::new(false);
        let free = async {
            self.delete_snapshots().await?;
            is_freed.set(true);
            self.record_rate("free changed names", changed_names, start.elapsed());
            Ok::<(), Failure>(())
        };
        let write = async {
            let mut files = 0;
            while !is_freed.get() {
                let put = async |file| self.put("meanwhile", files + file).await;
                let batch = repeat(PARALLEL, u64::MAX, 10 * DELETION_POLL, put).await?;
                files += batch.latencies.len();
            }
            self.record_rate("write while freeing", files, start.elapsed());
            Ok(())
        };
        tokio::try_join!(biased; free, write).map(drop)
    }

    /// Deletes the snapshots, oldest first, and waits until their metadata is freed.
    async fn delete_snapshots(&self) -> Result<(), Failure> {
        for info in self.snapshots.list().await? {
            self.snapshots.change(&info.name, SnapshotAction::Delete).await?;
        }

        // A directory stays in `snapshot_roots` until its last snapshot is freed.
        while !self.client.tree().snapshot_roots().await?.is_empty() {
            sleep(DELETION_POLL).await;
        }
        Ok(())
    }

    /// Repeats an operation in parallel, and records its rate. Returns how often it ran.
    async fn rate(
        &self,
        name: &str,
        operation: impl AsyncFn(u64) -> Result<u64, Failure>,
    ) -> Result<u64, Failure> {
        let measurement = repeat(PARALLEL, u64::MAX, self.duration, operation).await?;
        let count = measurement.latencies.len();
        self.record_rate(name, count, measurement.elapsed);
        Ok(count)
    }

    /// Runs an operation `times` times in a row, and records its median duration.
    async fn latency(
        &self,
        name: &str,
        times: u64,
        operation: impl AsyncFn(u64) -> Result<u64, Failure>,
    ) -> Result<(), Failure> {
        let latencies = repeat(1, times, Duration::MAX, operation).await?.latencies;
        self.recorder.time(name, Duration::from_micros(latencies.value_at_quantile(0.5)));
        Ok(())
    }

    fn record_rate(&self, name: &str, count: u64, elapsed: Duration) {
        self.recorder.record(name, count as f64 / elapsed.as_secs_f64(), Unit::PerSecond);
    }

    /// Creates or replaces a small file, and returns its size.
    async fn put(&self, directory: &str, file: u64) -> Result<u64, Failure> {
        let name = FileName::new(format!("{directory}/small-{file}")).map_err(failed)?;
        let request =
            UploadRequest { replace: Replace::Any, ..UploadRequest::new(name, WallTime(0)) };
        Ok(self.client.upload(self.content.clone(), request).await?.size)
    }

    /// Downloads a small file, and returns its size.
    async fn get(&self, directory: &str, file: u64) -> Result<u64, Failure> {
        Ok(self.client.get(&format!("{directory}/small-{file}")).await?.len() as u64)
    }

    /// Lists the first page of a directory.
    async fn list(&self, directory: &str) -> Result<u64, Failure> {
        self.client.tree().list(format!("{directory}/")).next().await?;
        Ok(0)
    }
}
