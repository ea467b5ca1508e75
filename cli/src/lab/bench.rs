//! `bench`: measures the speed and the resource usage of a running cluster.
//!
//! Each kind of operation is repeated for some seconds, with several operations at once. This is done in several rounds,
//! after a first one that does not count. All test files are in a new directory of the cluster. They are deleted at the
//! end, also after an interruption.

pub mod compare;
mod floor;
pub mod json;
mod report;
pub mod s3;
mod usage;
mod work;

use crate::command::connect::ClusterArgs;
use crate::command::interrupt::Interrupt;
use crate::command::runtime;
use crate::view::output::{note, show};
use clap::{ArgAction, Args, Subcommand, ValueEnum};
use compare::{Comparison, Runs};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_core::unit::ByteCount;
use floor::{Parts, PartsBench};
use report::{Report, TaskResult};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use usage::Usage;
use work::{Bench, Plan};

const EXAMPLES: &str = "\
Examples:
  dfs-cli bench
  dfs-cli bench upload --size 256MiB --parallel 4 --duration 30s
  dfs-cli bench small metadata --files 1000000
  dfs-cli bench --floor                     # also compare with the parts of an operation alone
  dfs-cli bench s3                          # through the gateway of a local cluster
  dfs-cli bench --json > before.json
  dfs-cli bench --compare before.json after.json

The space of deleted files is freed only after delete_grace_ms. On small disks, use lower values for --total and --duration.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
pub struct BenchArgs {
    #[command(subcommand)]
    verb: Option<BenchVerb>,
    /// What to measure: large uploads or downloads, small files (4 KiB), or metadata operations [default: all]
    #[arg(value_enum)]
    kinds: Vec<Kind>,
    /// Number of rounds, after one that does not count
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Duration of each measurement in a round
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_span)]
    duration: Duration,
    /// Size of large files, at most 1GiB
    #[arg(long, value_name = "SIZE", default_value = "64MiB")]
    size: ByteCount,
    /// Maximum total size of the large files to upload, not counting replicas. Each round uploads at least one
    #[arg(long, value_name = "SIZE", default_value = "2GiB")]
    total: ByteCount,
    /// Create this many empty files first, to measure a cluster that stores many. Takes minutes per million
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    files: u64,
    /// Number of operations in parallel [default: 2 for large files, 32 otherwise]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: Option<u16>,
    /// Also measure encryption, checksums, QUIC and the disk of DIR on their own [default: .]
    #[arg(long, value_name = "DIR", num_args = 0..=1, require_equals = true, default_missing_value = ".")]
    floor: Option<PathBuf>,
    /// Compare the results in two files, which `--json` has written, instead of measuring
    #[arg(long, value_names = ["FIRST", "SECOND"], num_args = 2, action = ArgAction::Set)]
    #[arg(conflicts_with_all = ["kinds", "rounds", "duration", "size", "total", "files", "parallel", "floor", "cluster"])]
    compare: Option<Vec<PathBuf>>,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Subcommand)]
enum BenchVerb {
    /// Measure the S3 gateway of a local cluster
    S3(s3::S3BenchArgs),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    Upload,
    Download,
    Small,
    Metadata,
}

impl BenchArgs {
    pub fn run(self) -> Result<(), Failure> {
        if let Some(BenchVerb::S3(arguments)) = self.verb {
            return arguments.run();
        }
        if let Some([first, second]) = self.compare.as_deref() {
            let comparison = Comparison::new(&Runs::read(first)?, &Runs::read(second)?)?;
            return show(self.json, || comparison.json(), || comparison.text());
        }
        let plan = Plan::new(self.size, self.total, self.rounds + 1, self.duration, self.parallel)?;
        let kinds = unique(&self.kinds);
        runtime::run(async |world| {
            let mut interrupt = Interrupt::listen()?;
            let client = self.cluster.client(&world)?;
            let bench = Bench::new(&world, client.clone(), plan);
            let floor = self.floor.as_deref();
            let parts = floor.map(|directory| PartsBench::new(&world, directory, self.duration)).transpose()?;
            let measure = async {
                if self.files > 0 {
                    note(format_args!("creating {} files", self.files));
                    bench.fill(self.files).await?;
                }
                measure(&bench, &kinds, self.rounds, parts).await
            };
            let measured = tokio::select! {
                measured = measure => measured,
                () = interrupt.received() => Err(Failure::interrupted()),
            };
            let cleaned = tokio::select! {
                cleaned = bench.clean_up() => cleaned,
                () = interrupt.received() => Err(Failure::interrupted()),
            };
            if cleaned.is_err() {
                note(format_args!("files below {} are left: delete them with `dfs-cli delete -r`", bench.prefix()));
            }
            client.close().await;
            let report = measured?;
            cleaned?;
            show(self.json, || report.json(), || report.text())
        })
    }
}

/// Returns the requested kinds of work without duplicates, or all kinds if none is requested.
fn unique(requested: &[Kind]) -> Vec<Kind> {
    let mut seen = BTreeSet::new();
    let requested = if requested.is_empty() { Kind::value_variants() } else { requested };
    requested.iter().copied().filter(|kind| seen.insert(*kind)).collect()
}

async fn measure(
    bench: &Bench,
    kinds: &[Kind],
    rounds: u16,
    parts_bench: Option<PartsBench>,
) -> Result<Report, Failure> {
    let nodes = bench.client().admin().nodes().await?;
    let mut report = Report::default();
    let replication = bench.client().admin().settings().await?.replication;
    let mut parts = Parts::new(replication.into());
    for round in 0..=rounds {
        match round {
            0 => note("warming up"),
            _ => note(format_args!("round {round} of {rounds}")),
        }
        bench.begin_round(round);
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
            let took = bench.measure(*task).await?;
            let after = Usage::now(bench.client(), &nodes).await;
            report.memory_peaks = after.memory_peaks();
            let result = TaskResult::new(*task, took, after.since(&before));
            match round {
                0 => {}
                1 => report.results.push(result),
                _ => report.results[index].add(result),
            }
        }
    }
    if let Some(bytes) = bench.client().largest_datagram() {
        note(format_args!("chunks travelled in datagrams of up to {bytes} bytes"));
    }
    if let Some(parts_bench) = parts_bench {
        parts_bench.close().await;
        report.parts = Some(parts);
    }
    Ok(report)
}

#[cfg(test)]
mod tests;
