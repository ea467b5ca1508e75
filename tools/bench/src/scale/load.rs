//! The clients' load: small writes into random directories, and `stat` of random files.

use crate::failed;
use crate::synthetic;
use crate::testbed::{ClusterProcess, MEMBERS, Testbed};
use bytes::Bytes;
use dfs_client::UploadRequest;
use dfs_client::failure::Failure;
use dfs_core::types::name::FileName;
use dfs_lab::bench::repeat;
use dfs_transport::world::World;
use std::time::Duration;
use tokio::time::Instant;

/// The number of operations in flight.
const PARALLEL: u16 = 32;
/// Writes and `stat` take turns of this length, so that both meet the same background work.
const TURN: Duration = Duration::from_millis(500);

/// Sends requests to a cluster.
pub struct ClientLoad<'t> {
    pub world: &'t World,
    pub testbed: &'t Testbed,
}

/// The totals of one kind of operation.
#[derive(Clone, Copy, Default)]
pub struct OperationTotals {
    count: u64,
    elapsed: Duration,
    /// The CPU time of all metadata nodes.
    cpu_time: Duration,
    /// The duration of the slowest operation.
    pub latency_max: Duration,
}

impl OperationTotals {
    pub fn per_second(self) -> f64 {
        self.count as f64 / self.elapsed.as_secs_f64()
    }

    pub fn cpu_time_each(self) -> Duration {
        self.cpu_time.div_f64(self.count.max(1) as f64)
    }
}

/// The result of [`ClientLoad::run`].
#[derive(Clone, Copy, Default)]
pub struct LoadTotals {
    writes: OperationTotals,
    stats: OperationTotals,
}

impl LoadTotals {
    pub fn by_name(self) -> [(&'static str, OperationTotals); 2] {
        [("small writes", self.writes), ("stat", self.stats)]
    }
}

impl ClientLoad<'_> {
    /// Runs both operations for `duration` or until `is_over`, but each for at least one turn.
    pub async fn run(
        &self,
        duration: Duration,
        is_over: impl Fn() -> bool,
    ) -> Result<LoadTotals, Failure> {
        let content = Bytes::from(synthetic::content(0));
        let start = Instant::now();
        let mut totals = LoadTotals::default();

        loop {
            self.take_turn(&mut totals.writes, async |_| self.write(content.clone()).await).await?;
            self.take_turn(&mut totals.stats, async |_| self.stat().await).await?;
            if start.elapsed() >= duration || is_over() {
                return Ok(totals);
            }
        }
    }

    /// Creates empty files, which change only the metadata.
    pub async fn create_empty_files(&self, count: u64) -> Result<(), Failure> {
        let create = async |_| self.write(Bytes::new()).await;
        repeat(PARALLEL, count, Duration::MAX, create).await.map(drop)
    }

    async fn take_turn(
        &self,
        totals: &mut OperationTotals,
        operation: impl AsyncFn(u64) -> Result<u64, Failure>,
    ) -> Result<(), Failure> {
        let cpu_before = self.metadata_cpu_time();
        let turn = repeat(PARALLEL, u64::MAX, TURN, operation).await?;

        totals.count += turn.latencies.len();
        totals.elapsed += turn.elapsed;
        totals.cpu_time += self.metadata_cpu_time().saturating_sub(cpu_before);
        totals.latency_max = totals.latency_max.max(Duration::from_micros(turn.latencies.max()));
        Ok(())
    }

    fn metadata_cpu_time(&self) -> Duration {
        MEMBERS.into_iter().map(|node| self.testbed.cpu_time(ClusterProcess::Metadata(node))).sum()
    }

    fn random_file(&self) -> u64 {
        self.world.entropy.number() % self.testbed.size.files
    }

    /// Uploads a new file, and returns its size.
    async fn write(&self, content: Bytes) -> Result<u64, Failure> {
        let directory = synthetic::directory_name(self.random_file());
        let name = format!("{directory}/new-{:016x}", self.world.entropy.number());
        let name = FileName::new(name).map_err(failed)?;

        let request = UploadRequest::new(name, self.world.wall_clock.now());
        Ok(self.testbed.client.upload(content, request).await?.size)
    }

    /// Looks up a generated file, and returns its size.
    async fn stat(&self) -> Result<u64, Failure> {
        let name = FileName::new(synthetic::file_name(self.random_file())).map_err(failed)?;
        Ok(self.testbed.client.tree().stat(name).await?.size)
    }
}
