//! The operations that the benchmark measures, and the loop that repeats them in parallel.

use super::Kind;
use bytes::Bytes;
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientError, DownloadRequest, Removal, TransferMemory, UploadRequest};
use dfs_core::types::name::FileName;
use dfs_core::types::time::WallTime;
use dfs_core::types::unit::ByteCount;
use dfs_transport::world::World;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hdrhistogram::Histogram;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const SMALL_BYTES: usize = 4096;
/// Maximum size of a large test file in bytes. The file is held in memory.
pub(super) const SIZE_MAX: u64 = 1 << 30;
/// Default number of large files that are transferred in parallel.
const LARGE_PARALLEL: u16 = 2;
/// Default number of parallel operations on small and empty files.
const SMALL_PARALLEL: u16 = 32;
/// Default number of files that [`Bench::fill`] creates in parallel.
const FILL_PARALLEL: u16 = 128;
/// Number of files in each directory that [`Bench::fill`] creates.
const FILLED_PER_DIRECTORY: u64 = 1000;
/// Number of significant decimal digits of recorded latencies.
const DIGITS: u8 = 3;
/// Longer latencies are recorded as this value, which is one hour.
const LATENCY_US_MAX: u64 = 3600 * 1_000_000;

/// One measured kind of operation: a row in the table of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Upload large files.
    Upload,
    /// Download a large file again and again.
    Download,
    /// Open a large file and wait for its first bytes, one file at a time.
    FirstByte,
    /// Upload small files of 4 KiB each.
    SmallWrite,
    /// Download small files of 4 KiB each.
    SmallRead,
    /// Create empty files.
    Create,
    /// Request the metadata of files.
    Stat,
    /// List the first page of file names.
    List,
    /// Delete the empty files that [`Create`](Task::Create) has created.
    Delete,
}

/// Returns the operations to measure for a kind of work.
///
/// The order matters: later operations use the files of earlier ones.
pub fn tasks(kind: Kind) -> &'static [Task] {
    match kind {
        Kind::Upload => &[Task::Upload],
        Kind::Download => &[Task::Download, Task::FirstByte],
        Kind::Small => &[Task::SmallWrite, Task::SmallRead],
        Kind::Metadata => &[Task::Create, Task::Stat, Task::List, Task::Delete],
    }
}

impl Task {
    /// Returns true if the operation transfers a large file.
    pub fn is_large(self) -> bool {
        matches!(self, Task::Upload | Task::Download)
    }

    pub fn name(self) -> &'static str {
        match self {
            Task::Upload => "upload",
            Task::Download => "download",
            Task::FirstByte => "first byte",
            Task::SmallWrite => "small write",
            Task::SmallRead => "small read",
            Task::Create => "create",
            Task::Stat => "stat",
            Task::List => "list",
            Task::Delete => "delete",
        }
    }
}

/// The parameters of a benchmark: file size, number of files, duration and parallel operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Size of a large file in bytes.
    size: usize,
    /// Maximum number of large files to upload in each round.
    files_max: u64,
    duration: Duration,
    parallel: Option<u16>,
}

impl Plan {
    /// Validates the options of the benchmark.
    ///
    /// `size` is the size of one large file. `total` limits the size of all large files over all
    /// `rounds`.
    pub fn new(
        size: ByteCount,
        total: ByteCount,
        rounds: u16,
        duration: Duration,
        parallel: Option<u16>,
    ) -> Result<Plan, Failure> {
        let usage_error = |message: String, hint: &str| Err(Failure::usage(message).hint(hint));
        if !(1..=SIZE_MAX).contains(&size.0) {
            return usage_error(
                format!("--size {size} is not valid"),
                "choose a size from 1B to 1GiB",
            );
        }
        if total < size {
            return usage_error(
                format!("--total {total} is less than one file of {size}"),
                "raise --total or lower --size",
            );
        }

        let files_max = (total.0 / size.0 / u64::from(rounds)).max(1);
        Ok(Plan {
            size: usize::try_from(size.0).unwrap_or(usize::MAX),
            files_max,
            duration,
            parallel,
        })
    }
}

/// The measurements of one kind of operation.
#[derive(Clone, Debug)]
pub struct Measurement {
    /// Number of transferred bytes, not counting replicas.
    pub bytes: u64,
    /// Time from the start of the first operation to the end of the last one.
    pub elapsed: Duration,
    /// Distribution of the durations of all operations, in microseconds.
    pub latencies: Histogram<u64>,
}

/// Runs a benchmark on one cluster.
pub struct Bench {
    client: Client,
    plan: Plan,
    prefix: String,
    /// The content of each large file.
    large: Bytes,
    /// The content of each small file.
    small: Bytes,
    /// The memory limit that all downloads share.
    memory: TransferMemory,
    round: Cell<u16>,
    /// Number of small files created in this round.
    small_files: Cell<u64>,
    /// Number of empty files created in this round.
    empty_files: Cell<u64>,
}

impl Bench {
    pub fn new(world: &World, client: Client, plan: Plan) -> Bench {
        let content = random_content(world, plan.size.max(SMALL_BYTES));
        Bench {
            client,
            plan,
            prefix: format!("bench-{:016x}/", world.entropy.number()),
            large: content.slice(..plan.size),
            small: content.slice(..SMALL_BYTES),
            memory: TransferMemory::default(),
            round: Cell::new(0),
            small_files: Cell::new(0),
            empty_files: Cell::new(0),
        }
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the directory of all test files, with a trailing slash.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the name of a test file of the current round.
    fn name(&self, kind: &str, number: u64) -> Result<FileName, Failure> {
        file_name(format!("{}{}/{kind}-{number}", self.prefix, self.round.get()))
    }

    /// Returns the name of the file that all rounds download.
    fn download_name(&self) -> Result<FileName, Failure> {
        file_name(format!("{}read", self.prefix))
    }

    /// Begins a round. Its operations use new files.
    pub fn begin_round(&self, round: u16) {
        self.round.set(round);
        self.small_files.set(0);
        self.empty_files.set(0);
    }

    /// Uploads a file, and returns its size.
    async fn put(&self, name: FileName, content: Bytes) -> Result<u64, ClientError> {
        let bytes = content.len() as u64;
        self.client.upload(content, UploadRequest::new(name, WallTime(0))).await?;
        Ok(bytes)
    }

    /// Downloads and discards a file, and returns its size.
    async fn get(&self, name: FileName) -> Result<u64, ClientError> {
        let request =
            DownloadRequest { memory: Some(self.memory.clone()), ..DownloadRequest::default() };
        let mut reader = self.client.open(name, &request).await?;
        while reader.next().await?.is_some() {}
        Ok(reader.file().size)
    }

    /// Creates `files` empty files, a thousand in each directory.
    pub async fn fill(&self, files: u64) -> Result<(), Failure> {
        let put = async |number| {
            let name =
                self.name(&format!("filled-{:06}/file", number / FILLED_PER_DIRECTORY), number)?;
            Ok(self.put(name, Bytes::new()).await?)
        };
        repeat(self.plan.parallel.unwrap_or(FILL_PARALLEL), files, Duration::MAX, put)
            .await
            .map(drop)
    }

    /// Creates the files that an operation needs. This time is not measured.
    pub async fn prepare(&self, task: Task) -> Result<(), Failure> {
        // All rounds download the same file, so upload it only in the first one.
        if task == Task::Download && self.round.get() == 0 {
            self.put(self.download_name()?, self.large.clone()).await?;
        }
        Ok(())
    }

    /// Repeats one kind of operation for the planned duration.
    ///
    /// `repeat` takes the concurrency and the maximum number of runs. Each run returns the number
    /// of file bytes that it transferred, which is 0 for metadata operations.
    pub async fn measure(&self, task: Task) -> Result<Measurement, Failure> {
        // Reads cycle through the files that this round's earlier tasks created.
        let small_files = self.small_files.get().max(1);
        let empty_files = self.empty_files.get().max(1);
        let large_parallel = self.plan.parallel.unwrap_or(LARGE_PARALLEL);
        let small_parallel = self.plan.parallel.unwrap_or(SMALL_PARALLEL);

        match task {
            Task::Upload => {
                let put = async |number| {
                    Ok(self.put(self.name("large", number)?, self.large.clone()).await?)
                };
                self.repeat(large_parallel, self.plan.files_max, put).await
            }
            Task::Download => {
                self.repeat(large_parallel, u64::MAX, async |_| {
                    Ok(self.get(self.download_name()?).await?)
                })
                .await
            }
            Task::FirstByte => {
                let request = DownloadRequest { starts_early: true, ..DownloadRequest::default() };
                let read_first_bytes = async |_| {
                    self.client.open(self.download_name()?, &request).await?.next().await?;
                    Ok(0)
                };
                self.repeat(1, u64::MAX, read_first_bytes).await
            }
            Task::SmallWrite => {
                let put = async |number| {
                    Ok(self.put(self.name("small", number)?, self.small.clone()).await?)
                };
                let measurement = self.repeat(small_parallel, u64::MAX, put).await?;
                self.small_files.set(measurement.latencies.len());
                Ok(measurement)
            }
            Task::SmallRead => {
                let get = async |number: u64| {
                    Ok(self.get(self.name("small", number % small_files)?).await?)
                };
                self.repeat(small_parallel, u64::MAX, get).await
            }
            Task::Create => {
                let create =
                    async |number| Ok(self.put(self.name("empty", number)?, Bytes::new()).await?);
                let measurement = self.repeat(small_parallel, u64::MAX, create).await?;
                self.empty_files.set(measurement.latencies.len());
                Ok(measurement)
            }
            Task::Stat => {
                let stat = async |number: u64| {
                    self.client.tree().stat(self.name("empty", number % empty_files)?).await?;
                    Ok(0)
                };
                self.repeat(small_parallel, u64::MAX, stat).await
            }
            Task::List => {
                // Only the first page of names is requested.
                let list = async |_| {
                    self.client
                        .tree()
                        .list(format!("{}{}/", self.prefix, self.round.get()))
                        .next()
                        .await?;
                    Ok(0)
                };
                self.repeat(small_parallel, u64::MAX, list).await
            }
            Task::Delete => {
                let delete = async |number| {
                    self.client.tree().delete(self.name("empty", number)?, None).await?;
                    Ok(0)
                };
                self.repeat(small_parallel, self.empty_files.get(), delete).await
            }
        }
    }

    /// Repeats an operation for the planned duration, but at most `times` times.
    async fn repeat(
        &self,
        parallel: u16,
        times: u64,
        operation: impl AsyncFn(u64) -> Result<u64, Failure>,
    ) -> Result<Measurement, Failure> {
        repeat(parallel, times, self.plan.duration, operation).await
    }

    /// Deletes all files of the benchmark. Does not cancel interrupted uploads.
    pub async fn clean_up(&self) -> Result<(), Failure> {
        delete_all(&self.client, self.prefix.clone()).await
    }
}

/// Returns at least `length` random bytes, which cannot be compressed.
pub(super) fn random_content(world: &World, length: usize) -> Bytes {
    let mut content = Vec::with_capacity(length + 32);
    // The generator's state must not be zero.
    let mut state = world.entropy.number() | 1;
    while content.len() < length {
        // xorshift64* (Vigna 2016)
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        content.extend_from_slice(&state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
    }
    content.into()
}

/// Deletes all files whose names begin with `prefix`.
pub(super) async fn delete_all(client: &Client, prefix: String) -> Result<(), Failure> {
    // `stopped` is an error that ended the deletion early, and `failed` counts undeleted files.
    match client.tree().delete_all(prefix, |_, _| {}).await {
        Removal { stopped: Some(error), .. } => Err(error.into()),
        Removal { failed: 0, .. } => Ok(()),
        Removal { failed, .. } => {
            Err(Failure::other(format_args!("{failed} files could not be deleted")))
        }
    }
}

fn file_name(name: String) -> Result<FileName, Failure> {
    FileName::new(name).map_err(Failure::other)
}

/// Repeats an operation until `duration` has passed or it has run `times` times.
///
/// Up to `parallel` operations run at once. Each gets its sequence number, and returns the number
/// of bytes that it transferred. The first failure ends the measurement.
pub async fn repeat(
    parallel: u16,
    times: u64,
    duration: Duration,
    operation: impl AsyncFn(u64) -> Result<u64, Failure>,
) -> Result<Measurement, Failure> {
    let latencies =
        Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS).map_err(Failure::other)?;
    let mut measurement = Measurement { bytes: 0, elapsed: Duration::ZERO, latencies };

    let start = Instant::now();
    let mut next = 0;
    let mut in_flight = FuturesUnordered::new();

    loop {
        // The first operation starts even if the time is already over.
        while in_flight.len() < usize::from(parallel)
            && next < times
            && (start.elapsed() < duration || next == 0)
        {
            let operation = &operation;
            let number = next;
            in_flight.push(async move {
                let operation_start = Instant::now();
                operation(number).await.map(|bytes| (bytes, operation_start.elapsed()))
            });
            next += 1;
        }

        let Some(result) = in_flight.next().await else { break };
        let (bytes, latency) = result?;
        measurement.bytes += bytes;
        measurement
            .latencies
            .saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    measurement.elapsed = start.elapsed();
    Ok(measurement)
}
