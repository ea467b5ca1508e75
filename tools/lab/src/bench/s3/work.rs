//! The requests that `bench s3` measures.

use super::S3Benchmark;
use super::report::{S3BenchReport, S3WorkReport};
use crate::bench::usage::{Usage, increase, sum};
use crate::bench::work::{SMALL_BYTES, random_content, repeat};
use crate::launcher::LocalS3;
use crate::s3_connection::{Connection, Response};
use bytes::Bytes;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::s3::Request;
use dfs_client::{Client, World, advice};
use dfs_core::limit::PART_BYTES_MIN;
use dfs_core::wire::metadata::BucketName;
use dfs_machine::Notes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of keys in a full page of an S3 listing.
const PAGE_KEYS: u64 = 1000;
/// Number of parallel requests while the objects for a measurement are created.
const PREPARING_PARALLEL: u16 = 32;
/// Approximate pause before a request to a busy gateway is retried, as an SDK would do.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A request fails if the gateway has served no request for this long.
const STALL_MAX: Duration = Duration::from_secs(60);
/// The unit of the CPU times in `/proc/PID/stat`. Linux has this value on all common architectures.
const TICK_MS: u64 = 10;

/// Runs the benchmark on one gateway and one bucket.
pub struct S3Bench<'a> {
    world: &'a World,
    client: &'a Client,
    s3: LocalS3,
    /// The gateway's process id.
    pid: i32,
    bucket: &'a BucketName,
    plan: &'a S3Benchmark,
    notes: Notes,
    /// Random bytes. Each object contains a prefix of them.
    content: Bytes,
    /// Connections that the next requests can reuse.
    idle: RefCell<Vec<Connection>>,
    /// Number of retries in the current measurement.
    retries: Cell<u64>,
    last_success: Cell<Instant>,
}

impl<'a> S3Bench<'a> {
    /// Prepares the benchmark. Fails if the gateway is not running.
    pub fn new(
        world: &'a World,
        client: &'a Client,
        s3: LocalS3,
        bucket: &'a BucketName,
        plan: &'a S3Benchmark,
        notes: Notes,
    ) -> Result<S3Bench<'a>, Failure> {
        let pid = s3.gateway.pid.ok_or_else(|| {
            Failure::unavailable("no gateway is running")
                .hint(advice!("start it with {}", "cluster up -d"))
        })?;

        let content = random_content(world, plan.size.0.max(PART_BYTES_MIN) as usize);
        let idle = RefCell::default();
        let retries = Cell::new(0);
        let last_success = Cell::new(Instant::now());
        Ok(S3Bench {
            world,
            client,
            s3,
            pid,
            bucket,
            plan,
            notes,
            content,
            idle,
            retries,
            last_success,
        })
    }

    /// Measures each kind of request in turn.
    pub async fn run(&self) -> Result<S3BenchReport, Failure> {
        let S3Benchmark { size, duration, parallel, keys, transfers, .. } = *self.plan;
        let size = size.0;
        let small_bytes = SMALL_BYTES as u64;
        let no_time_limit = Duration::MAX;

        // Upload the source of the multipart copies. This also opens the gateway's connections
        // before the first measurement.
        self.put("part", PART_BYTES_MIN).await?;

        // `measure` takes a name, the concurrency, the maximum number of runs and the time limit.
        // Each run returns the number of object bytes that it transferred.
        let mut work = vec![
            self.measure("large PUT", 1, 1, no_time_limit, async |_| self.put("large", size).await)
                .await?,
            self.measure("large GET", 1, u64::MAX, duration, async |_| {
                self.get("large", size).await
            })
            .await?,
        ];

        let put = async |number| self.put(&format!("small/{number}"), small_bytes).await;
        let small_puts = self.measure("small PUT", parallel, u64::MAX, duration, put).await?;
        let count = small_puts.operations;
        let get = async |number| self.get(&format!("small/{}", number % count), small_bytes).await;
        work.extend([
            small_puts,
            self.measure("small GET", parallel, u64::MAX, duration, get).await?,
        ]);

        self.notes.tell(format_args!("creating {keys} keys"));
        repeat(PREPARING_PARALLEL, keys, no_time_limit, async |number| {
            self.put(&listed_object_key(number), 0).await
        })
        .await?;
        work.push(
            self.measure("list page", 1, u64::MAX, duration, async |_| self.list().await).await?,
        );

        // Measure only the final request of a multipart upload.
        let (complete, parts) = self.copy_parts().await?;
        let complete = async |_| self.send(complete.clone(), parts.clone()).await.map(|_| 0);
        work.push(self.measure("complete", 1, 1, no_time_limit, complete).await?);

        // Run `transfers` requests at once, half PUTs and half GETs.
        let transfer = async |number| match number % 2 {
            0 => self.put(&format!("many/{number}"), PART_BYTES_MIN).await,
            _ => self.get("part", PART_BYTES_MIN).await,
        };
        work.push(
            self.measure("many at once", transfers, transfers.into(), no_time_limit, transfer)
                .await?,
        );

        Ok(S3BenchReport { work, gateway_memory_peak_bytes: self.gateway_memory_peak() })
    }

    /// Repeats an operation at most `times` times or for `duration`, and reports speed and CPU
    /// cost.
    async fn measure(
        &self,
        work: &'static str,
        parallel: u16,
        times: u64,
        duration: Duration,
        operation: impl AsyncFn(u64) -> Result<u64, Failure>,
    ) -> Result<S3WorkReport, Failure> {
        self.notes.tell(format_args!("measuring: {work}"));

        // Start with new connections: the gateway may have closed the idle ones.
        self.idle.borrow_mut().clear();
        self.retries.set(0);

        let nodes = self.client.admin().nodes().await?;
        let usage_before = Usage::now(self.client, &nodes).await;
        let gateway_before = self.gateway_cpu_ms();
        let measurement = repeat(parallel, times, duration, operation).await?;

        let gateway_cpu_ms = increase(gateway_before, self.gateway_cpu_ms());
        let cpu = Usage::now(self.client, &nodes).await.since(&usage_before).cpu_ms;
        let nodes_cpu_ms = sum(cpu.metadata, cpu.storage);
        Ok(S3WorkReport::new(work, &measurement, self.retries.get(), gateway_cpu_ms, nodes_cpu_ms))
    }

    fn request(&self, method: &'static str, key: &str) -> Request {
        Request::new(method, &format!("{}/{key}", self.bucket))
    }

    /// Runs a request on a pooled connection, and retries it while the gateway is unavailable.
    ///
    /// Gives up once no request at all has succeeded for [`STALL_MAX`].
    async fn retry<T>(
        &self,
        request: impl AsyncFn(&mut Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let idle = self.idle.borrow_mut().pop();
        let mut connection = idle.unwrap_or_else(|| {
            Connection::new(self.world, self.s3.endpoint(), self.s3.credentials.clone())
        });

        loop {
            match request(&mut connection).await {
                Ok(result) => {
                    self.last_success.set(Instant::now());
                    self.idle.borrow_mut().push(connection);
                    return Ok(result);
                }
                Err(failure)
                    if failure.kind == FailureKind::Unavailable
                        && self.last_success.get().elapsed() < STALL_MAX =>
                {
                    self.retries.set(self.retries.get() + 1);
                    sleep(self.world.entropy.jitter(RETRY_PAUSE)).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn send(&self, request: Request, body: Bytes) -> Result<Response, Failure> {
        self.retry(async |connection| connection.send(request.clone(), body.clone()).await).await
    }

    /// Uploads `size` bytes of test data as the object `key`, and returns `size`.
    async fn put(&self, key: &str, size: u64) -> Result<u64, Failure> {
        self.send(self.request("PUT", key), self.content.slice(..size as usize)).await.map(|_| size)
    }

    /// Reads an object, and checks its bytes.
    async fn get(&self, key: &str, size: u64) -> Result<u64, Failure> {
        self.retry(async |connection| {
            // The bytes that are still expected, or `None` after a mismatch.
            let mut rest = Some(&self.content[..size as usize]);
            connection
                .fetch(self.request("GET", key), |piece| {
                    rest = rest.and_then(|bytes| bytes.strip_prefix(piece))
                })
                .await?;

            match rest {
                Some([]) => Ok(size),
                _ => Err(Failure::integrity(format_args!(
                    "the gateway returned different data for {key}"
                ))),
            }
        })
        .await
    }

    /// Lists a page that begins at a random key. Returns 0, the number of object bytes transferred.
    async fn list(&self) -> Result<u64, Failure> {
        let page_keys = self.plan.keys.min(PAGE_KEYS);
        let mut request = Request::new("GET", self.bucket.as_str())
            .query("list-type", 2)
            .query("prefix", "keys/");
        // Start early enough that a full page of keys follows.
        let first_key = self.world.entropy.number() % (self.plan.keys - page_keys + 1);
        if first_key > 0 {
            request = request.query("start-after", listed_object_key(first_key - 1));
        }

        match self
            .send(request, Bytes::new())
            .await?
            .element("KeyCount")
            .and_then(|count| count.parse::<u64>().ok())
        {
            Some(count) if page_keys == count => Ok(0),
            _ => Err(Failure::other(format_args!(
                "a page of the listing does not have {page_keys} keys"
            ))),
        }
    }

    /// Starts a multipart upload, and creates its parts as copies of one object.
    ///
    /// Returns the request that completes the upload, and that request's body.
    async fn copy_parts(&self) -> Result<(Request, Bytes), Failure> {
        self.notes.tell(format_args!("copying {} parts", self.plan.parts));
        // Extracts the text of an XML element from a response.
        let element = |response: Response, name: &str| {
            let missing = || Failure::other(format_args!("the gateway's response has no {name}"));
            response.element(name).map(str::to_owned).ok_or_else(missing)
        };

        let id = element(
            self.send(self.request("POST", "joined").query("uploads", ""), Bytes::new()).await?,
            "UploadId",
        )?;

        // Collect each part's XML in order. A server-side copy reports 0 transferred bytes.
        let parts = RefCell::new(BTreeMap::new());
        let copy = async |index: u64| {
            let number = index + 1;
            let source = format!("{}/part", self.bucket);
            let request =
                self.request("PUT", "joined").query("uploadId", &id).query("partNumber", number);
            let tag = element(
                self.send(request.header("x-amz-copy-source", source), Bytes::new()).await?,
                "ETag",
            )?;
            parts.borrow_mut().insert(
                number,
                format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"),
            );
            Ok(0)
        };
        repeat(PREPARING_PARALLEL, self.plan.parts.into(), Duration::MAX, copy).await?;

        let parts: String = parts.into_inner().into_values().collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        Ok((self.request("POST", "joined").query("uploadId", &id), body.into()))
    }

    /// Returns the gateway's user and system CPU time.
    ///
    /// These are the fields 14 and 15 of proc_pid_stat(5).
    fn gateway_cpu_ms(&self) -> Option<u64> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).ok()?;
        // Field 2, the command name, may contain spaces. Start after it, and skip the fields 3
        // to 13.
        let ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
        ticks.map(|ticks| Some(ticks.parse::<u64>().ok()? * TICK_MS)).sum()
    }

    /// Returns the gateway's peak resident memory in bytes.
    fn gateway_memory_peak(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let kibibytes = status.lines().find_map(|line| line.strip_circumfix("VmHWM:", "kB"))?;
        Some(kibibytes.trim().parse::<u64>().ok()? * 1024)
    }
}

/// Returns a key for the listing benchmark. The keys sort in the order of their numbers.
fn listed_object_key(number: u64) -> String {
    format!("keys/{number:012}")
}
