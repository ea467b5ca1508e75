//! `bench --floor`: what this machine can do with the parts of an operation alone, and what CPU time each operation
//! needs at least.
//!
//! The floor of an operation is the work that cannot be avoided: every copy crosses the network once, is checked and is
//! written, and the metadata leader gets one request. Log entries and fsyncs are left out, because any number of operations
//! can share one.

use super::json::{FloorReport, PartReport, WorkFloorReport};
use super::report::{GIB, TaskResult, median_and_spread};
use super::work::{Task, Took, repeat};
use crate::table::{LayOut, Table};
use bytes::Bytes;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::checksum::{ChunkSums, crc32c};
use dfs_core::id::{NodeId, Role};
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::task::TaskName;
use dfs_core::unit::ByteCount;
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
use tokio::time::Instant;

/// Maximum duration of each measurement.
const DURATION_MAX: Duration = Duration::from_millis(500);
/// Size of the data that each repetition processes.
const PIECE_BYTES: usize = 4 << 20;
/// Encryption works on one packet at a time.
const PACKET_BYTES: usize = 6000;
/// The test file is overwritten after this many pieces.
const FILE_PIECES: u64 = 64;
/// Number of requests at once, as for small files.
const CALLS: u16 = 32;
/// Validity of the certificates that are made for the measurement.
const VALIDITY: Duration = Duration::from_secs(24 * 3600);

/// A part of an operation that is measured alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Send data to another endpoint over QUIC, with the settings of all nodes. Both endpoints are in this process.
    Hop,
    Sha256,
    /// Encrypt data, as a part of `Hop`.
    AesGcm,
    Crc32c,
    /// Write chunks to a file, with an fsync after each.
    Write,
    /// Write 4 KiB to a file, with an fsync.
    Flush,
    /// Send a request without data and wait for the reply, many times at once.
    Call,
}

impl Part {
    const ALL: [Part; 7] = [Part::Hop, Part::Sha256, Part::AesGcm, Part::Crc32c, Part::Write, Part::Flush, Part::Call];

    fn name(self) -> &'static str {
        match self {
            Part::Hop => "QUIC, one hop",
            Part::Sha256 => "SHA-256",
            Part::AesGcm => "AES-128-GCM",
            Part::Crc32c => "CRC32C",
            Part::Write => "write and fsync 4 MiB",
            Part::Flush => "write and fsync 4 KiB",
            Part::Call => "request, 32 at once",
        }
    }

    /// Returns true if costs are per GiB, not per operation.
    fn is_data(self) -> bool {
        !matches!(self, Part::Flush | Part::Call)
    }
}

/// The parts of an operation, measured alone.
pub struct Parts {
    /// Number of copies of each chunk.
    replication: usize,
    /// Seconds and CPU seconds per GiB or per operation, in each round.
    costs: BTreeMap<Part, Vec<(f64, f64)>>,
}

impl Parts {
    pub fn new(replication: usize) -> Parts {
        Parts { replication, costs: BTreeMap::new() }
    }

    /// Forgets the results so far.
    pub fn clear(&mut self) {
        self.costs.clear();
    }

    /// Returns the medians of the seconds and the CPU seconds per GiB or per operation.
    fn cost(&self, part: Part) -> (f64, f64) {
        let costs = self.costs.get(&part).map(Vec::as_slice).unwrap_or_default();
        let median = |of: fn(&(f64, f64)) -> f64| median_and_spread(&costs.iter().map(of).collect::<Vec<_>>()).0;
        (median(|cost| cost.0), median(|cost| cost.1))
    }

    /// Returns the CPU seconds that a GiB or an operation needs at least.
    fn floor(&self, task: Task) -> f64 {
        let copies = self.replication as f64;
        let needed: &[(Part, f64)] = match task {
            // The client and the first storage node both compute the SHA-256.
            Task::Upload => &[(Part::Hop, copies), (Part::Sha256, 2.0), (Part::Crc32c, copies), (Part::Write, copies)],
            Task::Download => &[(Part::Hop, 1.0), (Part::Sha256, 1.0), (Part::Crc32c, 1.0)],
            Task::SmallWrite => &[(Part::Call, copies + 1.0)],
            Task::FirstByte | Task::SmallRead => &[(Part::Call, 2.0)],
            Task::Create | Task::Stat | Task::List | Task::Delete | Task::Snapshot(_) => &[(Part::Call, 1.0)],
        };
        needed.iter().map(|(part, times)| self.cost(*part).1 * times).sum()
    }

    pub fn text(&self, lay_out: LayOut, results: &[TaskResult]) -> String {
        let mut parts = Table::new(lay_out, ["PART ALONE", ">SPEED", ">CPU"]);
        for part in Part::ALL {
            let (seconds, cpu) = self.cost(part);
            let (speed, cpu) = match part.is_data() {
                true => (format!("{}/s", ByteCount((GIB / seconds.max(1e-9)) as u64)), format!("{cpu:.2} s/GiB")),
                false => (format!("{:.3} ms", seconds * 1000.0), format!("{:.3} ms", cpu * 1000.0)),
            };
            parts.row([&part.name(), &speed, &cpu]);
        }
        let mut floors = Table::new(lay_out, ["FLOOR", "PER", ">CPU AT LEAST", ">CPU MEASURED", ">RATIO"]);
        for result in results {
            let (unit, floor) = (result.units().0, self.floor(result.task));
            let shown = |cpu: f64| match unit {
                "GiB" => format!("{cpu:.2} s"),
                _ => format!("{:.3} ms", cpu * 1000.0),
            };
            let measured = result.cpu_seconds();
            let ratio = measured.map(|measured| format!("{:.1}", measured / floor.max(1e-12)));
            let or_unknown = |value: Option<String>| value.unwrap_or_else(|| "?".to_owned());
            floors.row([
                &result.task.name(),
                &unit,
                &shown(floor),
                &or_unknown(measured.map(shown)),
                &or_unknown(ratio),
            ]);
        }
        format!("{parts}\n{floors}")
    }

    pub fn json(&self, results: &[TaskResult]) -> FloorReport {
        let part = |part: Part| {
            let ((seconds, cpu_seconds), unit) = (self.cost(part), if part.is_data() { "GiB" } else { "operation" });
            PartReport { part: part.name(), per: unit, seconds, cpu_seconds }
        };
        let floor = |result: &TaskResult| {
            let (floor, measured) = (self.floor(result.task), result.cpu_seconds());
            WorkFloorReport {
                work: result.task.name(),
                per: result.units().0,
                cpu_seconds: floor,
                measured_cpu_seconds: measured,
                ratio: measured.map(|measured| measured / floor.max(1e-12)),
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
    to: Destination,
    file: Arc<dyn DiskFile>,
    content: Bytes,
    duration: Duration,
}

impl PartsBench {
    /// Prepares the measurement, which takes at most `duration` for each part. The test file is in `directory`. It has no
    /// name, so it ends with this process.
    pub fn new(world: &World, directory: &Path, duration: Duration) -> Result<PartsBench, Failure> {
        let authority = Authority::create(world).map_err(failed)?;
        let endpoint = |role, name| -> Result<Endpoint, Failure> {
            let issued = authority.issue(role, name, VALIDITY, world.wall_clock.now()).map_err(failed)?;
            let identity = Identity::from_pem(authority.certificate_pem(), &issued.certificate_pem, &issued.key_pem)
                .map_err(failed)?;
            let settings = EndpointSettings { listen: (Ipv4Addr::LOCALHOST, 0).into(), ..EndpointSettings::default() };
            Endpoint::bind(world, identity, settings).map_err(failed)
        };
        let (client, server) = (endpoint(Role::Client, "bench")?, endpoint(Role::Storage, "1")?);
        world.scope.spawn_transient(TaskName::Listener, server.serve(Arc::new(Receiver(world.scope.clone()))));
        let address = server.local_address().map_err(failed)?;
        let to = Destination { address, role: Role::Storage, node: Some(NodeId(1)) };
        let name = format!(".dfs-bench-{:016x}", world.entropy.number());
        let open = || {
            let disk = DirectoryDisk::open(directory)?;
            let file = disk.open(&name, true)?;
            disk.remove(&name)?;
            Ok(file)
        };
        let file = open().map_err(|cause: std::io::Error| failed(format_args!("{}: {cause}", directory.display())))?;
        let content = Bytes::from(vec![0x5a; PIECE_BYTES]);
        let (scope, duration) = (world.scope.clone(), duration.min(DURATION_MAX));
        Ok(PartsBench { scope, client, server, to, file, content, duration })
    }

    /// Measures all parts once and adds the results to `parts`.
    pub async fn measure(&self, parts: &mut Parts) -> Result<(), Failure> {
        let sums = ChunkSums::of(&self.content);
        for part in Part::ALL {
            let before = cpu_seconds();
            let took = match part {
                Part::Hop => repeat(2, u64::MAX, self.duration, async |_| self.push(self.content.clone()).await).await,
                Part::Call => repeat(CALLS, u64::MAX, self.duration, async |_| self.push(Bytes::new()).await).await,
                Part::Sha256 => self.compute(|bytes| sums.are_blocks_at(0, bytes)).await,
                Part::Crc32c => self.compute(crc32c).await,
                Part::AesGcm => self.encrypt().await,
                Part::Write => {
                    repeat(1, u64::MAX, self.duration, async |number| self.write(number, PIECE_BYTES).await).await
                }
                Part::Flush => repeat(1, u64::MAX, self.duration, async |number| self.write(number, 4096).await).await,
            }?;
            let cpu = cpu_seconds() - before;
            let units = if part.is_data() { took.bytes as f64 / GIB } else { took.latencies.len() as f64 };
            parts.costs.entry(part).or_default().push((took.elapsed.as_secs_f64() / units, cpu / units));
        }
        Ok(())
    }

    pub async fn close(self) {
        self.client.close().await;
        self.server.close().await;
    }

    async fn push(&self, content: Bytes) -> Result<u64, Failure> {
        let bytes = content.len() as u64;
        let deadline = Instant::now() + Duration::from_secs(30);
        let push = async {
            let class = if bytes > 0 { ConnectionClass::Bulk } else { ConnectionClass::Control };
            let mut exchange = self.client.peers().open(&self.to, class, &Push { bytes }, deadline).await?;
            exchange.send_payload(content).await?;
            exchange.finish().await?;
            exchange.receive_message::<()>().await
        };
        push.await.map_err(|error| failed(format_args!("the measurement of QUIC failed: {error}")))?;
        Ok(bytes)
    }

    async fn compute<T>(&self, compute: impl Fn(&[u8]) -> T) -> Result<Took, Failure> {
        let once = async |_| {
            std::hint::black_box(compute(&self.content));
            Ok(PIECE_BYTES as u64)
        };
        repeat(1, u64::MAX, self.duration, once).await
    }

    async fn encrypt(&self) -> Result<Took, Failure> {
        let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &[7; 16]).map_err(failed)?);
        let once = async |_| {
            let mut packets = self.content.to_vec();
            for packet in packets.chunks_mut(PACKET_BYTES) {
                let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
                let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), packet).map_err(failed)?;
                std::hint::black_box(&tag);
            }
            Ok(PIECE_BYTES as u64)
        };
        repeat(1, u64::MAX, self.duration, once).await
    }

    async fn write(&self, number: u64, length: usize) -> Result<u64, Failure> {
        let (file, content) = (self.file.clone(), self.content.slice(..length));
        let write = move || {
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
    Failure::new(FailureKind::Other, error)
}
