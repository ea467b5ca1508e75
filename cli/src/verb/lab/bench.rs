//! `bench`: measures the speed and the resource usage of a running cluster.

mod mount;

use super::cluster::DirectoryArgs;
use crate::command::connect::ClusterArgs;
use crate::command::runtime;
use crate::view::output::{NOTES, show};
use crate::view::table::lay_out;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgAction, Args, Subcommand, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_core::limit::PARTS_MAX;
use dfs_core::types::unit::ByteCount;
use dfs_lab::bench::compare::{Comparison, Runs};
use dfs_lab::bench::s3::S3Benchmark;
use dfs_lab::bench::{Benchmark, Kind};
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli bench
  dfs-cli bench upload --size 256MiB --parallel 4 --duration 30s
  dfs-cli bench small metadata --files 1000000
  dfs-cli bench --floor                     # also measure each part of an operation separately
  dfs-cli bench s3                          # through the gateway of a local cluster
  dfs-cli bench mount /mnt/dfs              # tar, git, grep and more, in any directory
  dfs-cli bench --json > before.json
  dfs-cli bench --compare before.json after.json

Space used by deleted files is freed only after delete_grace_ms. On small disks, use lower values \
for --total and --duration.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
pub struct BenchArgs {
    #[command(subcommand)]
    verb: Option<BenchVerb>,
    /// What to measure: large uploads or downloads, small files (4 KiB), or metadata operations
    /// [default: all]
    #[arg(value_parser = kinds())]
    kinds: Vec<Kind>,
    /// Number of rounds, after one warm-up round
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Duration of each measurement in a round
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_span)]
    duration: Duration,
    /// Size of large files, at most 1GiB
    #[arg(long, value_name = "SIZE", default_value = "64MiB")]
    size: ByteCount,
    /// Maximum total size of the large files to upload, not counting replicas. Each round uploads
    /// at least one
    #[arg(long, value_name = "SIZE", default_value = "2GiB")]
    total: ByteCount,
    /// Create this many empty files first, to measure a heavily populated cluster. Takes minutes
    /// per million
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    files: u64,
    /// Number of operations in parallel [default: 2 for large files, 32 otherwise]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: Option<u16>,
    /// Also measure encryption, checksums, QUIC and the disk of DIR on their own [default: .]
    #[arg(long, value_name = "DIR", num_args = 0..=1, require_equals = true, default_missing_value = ".")]
    floor: Option<PathBuf>,
    /// Compare two files of `--json` results, instead of measuring
    #[arg(long, value_names = ["FIRST", "SECOND"], num_args = 2, action = ArgAction::Set)]
    #[arg(conflicts_with_all = ["kinds", "rounds", "duration", "size", "total", "files", "parallel", "floor", "cluster"])]
    compare: Option<Vec<PathBuf>>,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Subcommand)]
enum BenchVerb {
    /// Measure the S3 gateway of a local cluster
    S3(S3BenchArgs),
    /// Time everyday programs in a directory on any file system
    Mount(mount::MountBenchArgs),
}

const S3_EXAMPLES: &str = "\
Examples:
  dfs-cli bench s3
  dfs-cli bench s3 --size 1GiB --keys 1000000

Measures a PUT and GETs of a large object, PUTs and GETs of 4 KiB, listing a page of 1,000 keys, \
completing a multipart upload, and many concurrent transfers. The parts are copies, which take no \
space. The other objects need about 7 GiB with the defaults and three replicas. That space is \
freed after delete_grace_ms, or by `dfs-cli purge`.";

#[derive(Args, Debug)]
#[command(after_help = S3_EXAMPLES)]
struct S3BenchArgs {
    /// Size of the large object, at most 1GiB
    #[arg(long, value_name = "SIZE", default_value = "256MiB")]
    size: ByteCount,
    /// Duration of each measurement that repeats a request
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = parse_span)]
    duration: Duration,
    /// Number of small requests in parallel
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Number of keys from which pages are listed. Creating them takes minutes per million
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// Number of parts of the multipart upload
    #[arg(long, value_name = "N", default_value_t = PARTS_MAX)]
    #[arg(value_parser = value_parser!(u16).range(1..=i64::from(PARTS_MAX)))]
    parts: u16,
    /// Number of concurrent 5 MiB transfers, half of which are PUTs
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = value_parser!(u16).range(1..=900))]
    transfers: u16,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    directory: DirectoryArgs,
}

/// Returns the parser for the names of benchmarks.
fn kinds() -> impl TypedValueParser<Value = Kind> {
    PossibleValuesParser::new(Kind::ALL.map(<&str>::from)).try_map(|name| name.parse::<Kind>())
}

impl BenchArgs {
    pub fn run(self) -> Result<(), Failure> {
        let BenchArgs {
            verb,
            kinds,
            rounds,
            duration,
            size,
            total,
            files,
            parallel,
            floor,
            compare,
            json,
            cluster,
        } = self;

        match verb {
            Some(BenchVerb::S3(arguments)) => return arguments.run(),
            Some(BenchVerb::Mount(arguments)) => return arguments.run(),
            None => {}
        }

        if let Some([first, second]) = compare.as_deref() {
            let comparison = Comparison::new(&Runs::read(first)?, &Runs::read(second)?)?;
            return show(json, || comparison.json(), || comparison.text(lay_out));
        }

        let benchmark = Benchmark { kinds, rounds, duration, size, total, files, parallel, floor };
        let report = runtime::run(async |world| {
            benchmark.run(&world, || cluster.client(&world), NOTES).await
        })?;
        show(json, || report.json(), || report.text(lay_out))
    }
}

impl S3BenchArgs {
    fn run(self) -> Result<(), Failure> {
        let S3BenchArgs { size, duration, parallel, keys, parts, transfers, json, directory } =
            self;
        let benchmark = S3Benchmark { size, duration, parallel, keys, parts, transfers };
        benchmark.check()?;

        let report =
            runtime::run(async |world| benchmark.run(&world, &directory.launcher(&world)?).await)?;
        show(json, || &report, || report.text(lay_out))
    }
}
