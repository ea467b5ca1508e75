//! `bench --floor`: estimates the minimum CPU time of each operation on this machine.
//!
//! The floor of an operation is the cost of its unavoidable parts, each measured in isolation:
//! every replica crosses the network once, is checksummed and is written, and the metadata leader
//! gets one request. Log entries and fsyncs are left out, because any number of operations can
//! share one.

use super::json::{FloorReport, PartReport, WorkFloorReport};
use super::report::{GIB, TaskResult, median};
use super::work::{Measurement, Task, repeat};
use crate::table::{LayOut, Table};
use bytes::Bytes;
use dfs_client::failure::Failure;
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::types::checksum::{ChunkSums, crc32c};
use dfs_core::types::id::{NodeId, Role};
use dfs_core::types::task::TaskName;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::{Request, Service};
use dfs_nodes::{DirectoryDisk, Disk, DiskBuffer, DiskFile};
use dfs_transport::authority::Authority;
use dfs_transport::endpoint::{Dispatch, Endpoint, EndpointSettings, InboundRequest};
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination};
use dfs_transport::world::{Scope, World};
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use strum::{IntoStaticStr, VariantArray};
use tokio::time::Instant;

/// Maximum duration of each measurement.
const DURATION_MAX: Duration = Duration::from_millis(500);
/// Size of the data that each repetition processes.
const PIECE_BYTES: usize = 4 << 20;
/// Size of the packets that the encryption benchmark seals one at a time.
const PACKET_BYTES: usize = 6000;
/// The test file is overwritten after this many pieces.
const FILE_PIECES: u64 = 64;
/// Number of parallel requests; the same as in the benchmark of small files.
const CALLS: u16 = 32;
/// Validity of the certificates that are made for the measurement.
const VALIDITY: Duration = Duration::from_secs(24 * 3600);

/// A part of an operation that is measured in isolation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum Part {
    /// Send data over QUIC between two endpoints in this process, with a node's settings.
    #[strum(to_string = "QUIC, one hop")]
    Hop,
    #[strum(to_string = "SHA-256")]
    Sha256,
    /// Encrypt data, as a part of `Hop`.
    #[strum(to_string = "AES-128-GCM")]
    AesGcm,
    #[strum(to_string = "CRC32C")]
    Crc32c,
    /// Write chunks to a file, with an fsync after each.
    #[strum(to_string = "write and fsync 4 MiB")]
    Write,
    /// Write 4 KiB to a file, with an fsync.
    #[strum(to_string = "write and fsync 4 KiB")]
    Flush,
    /// Send a request without data and wait for the reply, many times at once.
    #[strum(to_string = "request, 32 at once")]
    Call,
}

impl Part {
    const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    fn name(self) -> &'static str {
        self.into()
    }

    /// Returns true if costs are per GiB, not per operation.
    fn is_data(self) -> bool {
        !matches!(self, Part::Flush | Part::Call)
    }
}

/// The time that a part takes: per GiB if it processes data, otherwise per operation.
struct PartCost {
    seconds: f64,
    cpu_seconds: f64,
}

/// The measured costs of the parts of an operation.
pub struct Parts {
    /// Number of replicas of each chunk.
    replication: usize,
    /// The cost of each part in each round.
    costs: BTreeMap<Part, Vec<PartCost>>,
}

impl Parts {
    pub fn new(replication: usize) -> Parts {
        Parts { replication, costs: BTreeMap::new() }
    }

    /// Forgets the results so far.
    pub fn clear(&mut self) {
        self.costs.clear();
    }

    /// Returns the median cost of a part over all rounds.
    fn cost(&self, part: Part) -> PartCost {
        let costs = self.costs.get(&part).map_or_default(Vec::as_slice);
        let seconds: Vec<f64> = costs.iter().map(|cost| cost.seconds).collect();
        let cpu_seconds: Vec<f64> = costs.iter().map(|cost| cost.cpu_seconds).collect();
        PartCost { seconds: median(&seconds), cpu_seconds: median(&cpu_seconds) }
    }

    /// Returns the minimum CPU seconds that `task` needs per GiB or per operation.
    ///
    /// This is the sum of its unavoidable parts, such as network hops and checksums, each weighted
    /// by how often it occurs.
    fn floor(&self, task: Task) -> f64 {
        let replicas = self.replication as f64;
        let part_counts: &[(Part, f64)] = match task {
            // The client and the first storage node both compute the SHA-256.
            Task::Upload => &[
                (Part::Hop, replicas),
                (Part::Sha256, 2.0),
                (Part::Crc32c, replicas),
                (Part::Write, replicas),
            ],
            Task::Download => &[(Part::Hop, 1.0), (Part::Sha256, 1.0), (Part::Crc32c, 1.0)],
            // One request to the metadata leader, and one for each replica that is written or read.
            Task::SmallWrite => &[(Part::Call, replicas + 1.0)],
            Task::FirstByte | Task::SmallRead => &[(Part::Call, 2.0)],
            Task::Create | Task::Stat | Task::List | Task::Delete => &[(Part::Call, 1.0)],
        };

        part_counts.iter().map(|(part, count)| self.cost(*part).cpu_seconds * count).sum()
    }

    /// Formats two tables: the cost of each part, and each task's minimum and measured CPU time.
    pub fn text(&self, lay_out: LayOut, results: &[TaskResult]) -> String {
        // A part is one step of an operation, such as hashing, measured in isolation.
        let mut parts = Table::new(lay_out, ["PART ALONE", ">SPEED", ">CPU"]);
        for part in Part::ALL {
            let PartCost { seconds, cpu_seconds } = self.cost(part);
            let (speed, cpu) = if part.is_data() {
                (
                    format!("{}/s", ByteCount((GIB / seconds.max(1e-9)) as u64)),
                    format!("{cpu_seconds:.2} s/GiB"),
                )
            } else {
                (format!("{:.3} ms", seconds * 1000.0), format!("{:.3} ms", cpu_seconds * 1000.0))
            };
            parts.row([&part.name(), &speed, &cpu]);
        }

        // A task's floor is its minimum CPU time: the sum of its unavoidable parts.
        let mut floors =
            Table::new(lay_out, ["FLOOR", "PER", ">CPU AT LEAST", ">CPU MEASURED", ">RATIO"]);
        for result in results {
            let unit = result.unit();
            let floor = self.floor(result.task);
            let format_cpu = |cpu: f64| match unit {
                "GiB" => format!("{cpu:.2} s"),
                _ => format!("{:.3} ms", cpu * 1000.0),
            };
            let measured_cpu = result.cpu_seconds();
            let ratio =
                measured_cpu.map(|measured_cpu| format!("{:.1}", measured_cpu / floor.max(1e-12)));
            let or_unknown = |value: Option<String>| value.unwrap_or_else(|| "?".to_owned());

            floors.row([
                &result.task.name(),
                &unit,
                &format_cpu(floor),
                &or_unknown(measured_cpu.map(format_cpu)),
                &or_unknown(ratio),
            ]);
        }

        format!("{parts}\n{floors}")
    }

    /// Returns the report of `--floor --json`.
    ///
    /// It has the cost of each part of an operation, such as hashing, and each task's `floor`: the
    /// CPU time of its unavoidable parts.
    pub fn json(&self, results: &[TaskResult]) -> FloorReport {
        let part = |part: Part| {
            let PartCost { seconds, cpu_seconds } = self.cost(part);
            let unit = if part.is_data() { "GiB" } else { "operation" };
            PartReport { part: part.name(), per: unit, seconds, cpu_seconds }
        };

        let floor = |result: &TaskResult| {
            let floor = self.floor(result.task);
            let measured_cpu = result.cpu_seconds();
            WorkFloorReport {
                work: result.task.name(),
                per: result.unit(),
                cpu_seconds: floor,
                measured_cpu_seconds: measured_cpu,
                ratio: measured_cpu.map(|measured_cpu| measured_cpu / floor.max(1e-12)),
            }
        };

        FloorReport { parts: Part::ALL.map(part).into(), work: results.iter().map(floor).collect() }
    }
}

/// Asks the other endpoint to receive `bytes` bytes of payload.
#[derive(Debug, Serialize, Deserialize)]
struct Push {
    bytes: u64,
}

impl Request for Push {
    const SERVICE: Service = Service::Node;
    const METHOD: u8 = 255;
    type Reply = ();
}

/// Measures the parts of an operation in this process.
pub struct PartsBench {
    scope: Scope,
    client: Endpoint,
    server: Endpoint,
    /// The address of `server`.
    destination: Destination,
    /// The test file for disk writes.
    file: Arc<dyn DiskFile>,
    content: Bytes,
    duration: Duration,
}

impl PartsBench {
    /// Creates two QUIC endpoints, and a test file in `directory`.
    ///
    /// Each part of an operation, such as hashing, will be measured for at most `duration`.
    pub fn new(world: &World, directory: &Path, duration: Duration) -> Result<PartsBench, Failure> {
        let authority = Authority::create(world).map_err(failed)?;
        let endpoint = |role, name| -> Result<Endpoint, Failure> {
            let issued =
                authority.issue(role, name, VALIDITY, world.wall_clock.now()).map_err(failed)?;
            let identity = Identity::from_pem(
                authority.certificate_pem(),
                &issued.certificate_pem,
                &issued.key_pem,
            )
            .map_err(failed)?;
            let settings = EndpointSettings {
                listen: (Ipv4Addr::LOCALHOST, 0).into(),
                ..EndpointSettings::default()
            };
            Endpoint::bind(world, identity, settings).map_err(failed)
        };

        let client = endpoint(Role::Client, "bench")?;
        let server = endpoint(Role::Storage, "1")?;
        world.scope.spawn_transient(
            TaskName::Listener,
            server.serve(Arc::new(Receiver(world.scope.clone()))),
        );
        let address = server.local_address().map_err(failed)?;
        let destination = Destination { address, role: Role::Storage, node: Some(NodeId(1)) };

        // Unlink the test file at once, so that it disappears when this process exits.
        let name = format!(".dfs-bench-{:016x}", world.entropy.number());
        let open = || {
            let disk = DirectoryDisk::open(directory)?;
            let file = disk.open_or_create(&name)?;
            disk.remove(&name)?;
            Ok(file)
        };
        let file = open().map_err(|cause: std::io::Error| {
            failed(format_args!("{}: {cause}", directory.display()))
        })?;

        let content = Bytes::from(vec![0x5a; PIECE_BYTES]);
        let scope = world.scope.clone();
        let duration = duration.min(DURATION_MAX);
        Ok(PartsBench { scope, client, server, destination, file, content, duration })
    }

    /// Measures each part of an operation, such as hashing, and adds its cost to `parts`.
    pub async fn measure(&self, parts: &mut Parts) -> Result<(), Failure> {
        let sums = ChunkSums::of(&self.content);
        for part in Part::ALL {
            let cpu_before = cpu_seconds();
            // `repeat` takes the concurrency, the maximum number of runs and the time limit.
            let measurement = match part {
                Part::Hop => {
                    repeat(2, u64::MAX, self.duration, async |_| {
                        self.push(self.content.clone()).await
                    })
                    .await
                }
                Part::Call => {
                    repeat(CALLS, u64::MAX, self.duration, async |_| self.push(Bytes::new()).await)
                        .await
                }
                Part::Sha256 => self.compute(|bytes| sums.are_blocks_at(0, bytes)).await,
                Part::Crc32c => self.compute(crc32c).await,
                Part::AesGcm => self.encrypt().await,
                Part::Write => {
                    repeat(1, u64::MAX, self.duration, async |number| {
                        self.write(number, PIECE_BYTES).await
                    })
                    .await
                }
                Part::Flush => {
                    repeat(1, u64::MAX, self.duration, async |number| {
                        self.write(number, 4096).await
                    })
                    .await
                }
            }?;

            let cpu = cpu_seconds() - cpu_before;
            // Costs are per GiB for parts that process data, and otherwise per operation.
            let units = if part.is_data() {
                measurement.bytes as f64 / GIB
            } else {
                measurement.latencies.len() as f64
            };
            let cost = PartCost {
                seconds: measurement.elapsed.as_secs_f64() / units,
                cpu_seconds: cpu / units,
            };
            parts.costs.entry(part).or_default().push(cost);
        }
        Ok(())
    }

    pub async fn close(self) {
        self.client.close().await;
        self.server.close().await;
    }

    /// Sends `content` to the server endpoint and waits for the reply. Returns its size.
    async fn push(&self, content: Bytes) -> Result<u64, Failure> {
        let bytes = content.len() as u64;
        let deadline = Instant::now() + Duration::from_secs(30);
        let push = async {
            let class = if bytes > 0 { ConnectionClass::Bulk } else { ConnectionClass::Control };
            let mut exchange = self
                .client
                .peers()
                .open(&self.destination, class, &Push { bytes }, deadline)
                .await?;
            exchange.send_payload(content).await?;
            exchange.finish().await?;
            exchange.receive_message::<()>().await
        };

        push.await.map_err(|error| failed(format_args!("the QUIC measurement failed: {error}")))?;
        Ok(bytes)
    }

    /// Measures how fast `compute` processes the test data, one run at a time.
    async fn compute<T>(&self, compute: impl Fn(&[u8]) -> T) -> Result<Measurement, Failure> {
        let operation = async |_| {
            std::hint::black_box(compute(&self.content));
            Ok(PIECE_BYTES as u64)
        };

        let concurrency = 1;
        let runs_max = u64::MAX;
        repeat(concurrency, runs_max, self.duration, operation).await
    }

    /// Measures how fast AES-128-GCM encrypts the test data.
    async fn encrypt(&self) -> Result<Measurement, Failure> {
        // A fixed key and nonce are safe here, because the ciphertext is discarded.
        let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &[7; 16]).map_err(failed)?);
        let operation = async |_| {
            let mut packets = self.content.to_vec();
            for packet in packets.chunks_mut(PACKET_BYTES) {
                let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
                let tag =
                    key.seal_in_place_separate_tag(nonce, Aad::empty(), packet).map_err(failed)?;
                std::hint::black_box(&tag);
            }
            Ok(PIECE_BYTES as u64)
        };

        let concurrency = 1;
        let runs_max = u64::MAX;
        repeat(concurrency, runs_max, self.duration, operation).await
    }

    /// Writes `length` bytes to slot `number` of the test file, and syncs the file.
    async fn write(&self, number: u64, length: usize) -> Result<u64, Failure> {
        let file = self.file.clone();
        let content = self.content.slice(..length);
        let write = move || {
            // The file has `FILE_PIECES` slots of `length` bytes, which are reused in a circle.
            let offsets = (number % FILE_PIECES * length as u64..).step_by(DISK_PIECE_BYTES);
            for (offset, piece) in offsets.zip(content.chunks(DISK_PIECE_BYTES)) {
                let mut buffer = DiskBuffer::new(piece.len());
                buffer.copy_from_slice(piece);
                file.write_at(offset, &[IoSlice::new(&buffer)])?;
            }
            file.sync_data()
        };

        self.scope.blocking(write).await.map_err(failed)?.map_err(failed)?;
        Ok(length as u64)
    }
}

/// Receives the data of [`Push`] requests and discards it.
struct Receiver(Scope);

impl Dispatch for Receiver {
    /// Reads and discards a request's payload in a detached task, and then replies.
    fn dispatch(&self, inbound: InboundRequest) {
        let Ok(Push { bytes }) = inbound.decode() else { return };
        let mut exchange = inbound.into_exchange();

        drop(self.0.spawn_request(async move {
            exchange.expect_payload(bytes);
            while exchange.receive_payload(PIECE_BYTES).await?.is_some() {}
            exchange.reply(&()).await
        }));
    }
}

/// Returns the CPU time that this process has used, in seconds.
fn cpu_seconds() -> f64 {
    dfs_nodes::process_usage().map_or(0.0, |usage| usage.cpu_ms as f64 / 1000.0)
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::other(error)
}
