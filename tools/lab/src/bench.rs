//! Measures the speed and the resource usage of a running cluster.
//!
//! The benchmark repeats each kind of operation for some seconds, with several operations in
//! parallel. It runs one warm-up round and then several measured rounds. All test files go into a
//! new directory of the cluster, and are deleted at the end, even after an interruption.

pub mod compare;
mod floor;
pub mod json;
pub mod mount;
mod report;
pub mod s3;
mod usage;
mod work;

pub use report::Report;
pub use work::{Measurement, repeat};

use dfs_client::failure::Failure;
use dfs_client::{Client, World, advice};
use dfs_core::types::unit::ByteCount;
use dfs_machine::Notes;
use dfs_machine::interrupt::Interrupt;
use floor::{Parts, PartsBench};
use report::TaskResult;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use strum::{EnumString, IntoStaticStr, VariantArray};
use usage::Usage;
use work::{Bench, Plan};

/// A group of related operations that the user can choose to measure.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
pub enum Kind {
    /// Uploads of large files.
    Upload,
    /// Downloads of large files.
    Download,
    /// Writes and reads of 4 KiB.
    Small,
    /// Creating, looking up, listing and deleting empty files.
    Metadata,
}

impl Kind {
    /// All kinds, in the order in which they are measured by default.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();
}

/// What to measure.
#[derive(Clone, Debug)]
pub struct Benchmark {
    /// The kinds of work to measure. An empty list means all kinds.
    pub kinds: Vec<Kind>,
    /// Number of measured rounds, not counting the warm-up round.
    pub rounds: u16,
    /// Duration of each measurement in a round.
    pub duration: Duration,
    /// Size of large files.
    pub size: ByteCount,
    /// Maximum total size of the large files, not counting replicas.
    pub total: ByteCount,
    /// Number of empty files that are created first.
    pub files: u64,
    /// Number of operations in parallel. If absent, each kind of work uses its default.
    pub parallel: Option<u16>,
    /// A directory on the disk that `--floor` measures.
    ///
    /// If present, the benchmark also measures each part of an operation in isolation, such as
    /// hashing or an fsync.
    pub floor: Option<PathBuf>,
}

impl Benchmark {
    /// Connects with `connect`, measures that cluster, and deletes the test files.
    pub async fn run(
        &self,
        world: &World,
        connect: impl FnOnce() -> Result<Client, Failure>,
        notes: Notes,
    ) -> Result<Report, Failure> {
        // The extra round is the warm-up.
        let plan = Plan::new(self.size, self.total, self.rounds + 1, self.duration, self.parallel)?;
        let kinds = unique(&self.kinds);
        let mut interrupt = Interrupt::listen()?;

        let client = connect()?;
        let bench = Bench::new(world, client.clone(), plan);
        // With `--floor`, also measure the parts of an operation, such as hashing, in isolation.
        let floor = self.floor.as_deref();
        let parts =
            floor.map(|directory| PartsBench::new(world, directory, self.duration)).transpose()?;

        let measure = async {
            if self.files > 0 {
                notes.tell(format_args!("creating {} files", self.files));
                bench.fill(self.files).await?;
            }
            measure(&bench, &kinds, self.rounds, parts, notes).await
        };
        let outcome = tokio::select! {
            outcome = measure => outcome,
            () = interrupt.received() => Err(Failure::interrupted()),
        };

        // Clean up even after an interruption. A second interruption abandons the cleanup.
        let cleanup_outcome = tokio::select! {
            cleanup_outcome = bench.clean_up() => cleanup_outcome,
            () = interrupt.received() => Err(Failure::interrupted()),
        };
        if cleanup_outcome.is_err() {
            notes.tell(advice!(
                "files remain under {}: delete them with {}",
                bench.prefix().to_string(),
                "delete -r"
            ));
        }
        client.close().await;

        let report = outcome?;
        cleanup_outcome?;
        Ok(report)
    }
}

/// Returns the requested kinds of work without duplicates, or all kinds if none is requested.
fn unique(requested: &[Kind]) -> Vec<Kind> {
    let mut seen = BTreeSet::new();
    let requested = if requested.is_empty() { &Kind::ALL } else { requested };
    requested.iter().copied().filter(|kind| seen.insert(*kind)).collect()
}

/// Runs the warm-up round and `rounds` measured rounds, and collects their results.
async fn measure(
    bench: &Bench,
    kinds: &[Kind],
    rounds: u16,
    parts_bench: Option<PartsBench>,
    notes: Notes,
) -> Result<Report, Failure> {
    let nodes = bench.client().admin().nodes().await?;
    let mut report = Report::default();
    let replication = bench.client().admin().settings().await?.replication;
    let mut parts = Parts::new(replication.into());

    for round in 0..=rounds {
        match round {
            0 => notes.tell("warming up"),
            _ => notes.tell(format_args!("round {round} of {rounds}")),
        }
        bench.begin_round(round);

        // With `--floor`, also measure hashing, fsync and so on in isolation. Round 0 is the
        // warm-up, so its results are discarded.
        if let Some(parts_bench) = &parts_bench {
            parts_bench.measure(&mut parts).await?;
            if round == 0 {
                parts.clear();
            }
        }

        let tasks = kinds.iter().flat_map(|kind| work::tasks(*kind));
        for (index, task) in tasks.enumerate() {
            bench.prepare(*task).await?;
            let before = Usage::now(bench.client(), &nodes).await;
            let measurement = bench.measure(*task).await?;
            let after = Usage::now(bench.client(), &nodes).await;

            report.memory_peaks = after.memory_peaks();
            let result = TaskResult::new(*task, measurement, after.since(&before));
            // Discard the warm-up. Round 1 creates each task's result, and later rounds add to it.
            match round {
                0 => {}
                1 => report.results.push(result),
                _ => report.results[index].add(result),
            }
        }
    }

    if let Some(bytes) = bench.client().largest_datagram() {
        let uses_large_packets =
            bench.client().traffic().iter().any(|thread| thread.large_packet_bytes > 0);
        let packets = if uses_large_packets { ", as pieces of large packets" } else { "" };
        notes.tell(format_args!("chunks travelled in datagrams of up to {bytes} bytes{packets}"));
    }

    if let Some(parts_bench) = parts_bench {
        parts_bench.close().await;
        report.parts = Some(parts);
    }
    Ok(report)
}

#[cfg(test)]
mod tests;
