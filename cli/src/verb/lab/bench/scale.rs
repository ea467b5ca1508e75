//! `bench scale`: measures routine work in made-up clusters with many files.

use crate::command::{build, runtime};
use crate::view::output::{NOTES, show};
use crate::view::table::lay_out;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_core::synthetic::SyntheticCluster;
use dfs_lab::bench::scale::{Phase, ScaleBenchmark, storage_host};
use dfs_machine::Program;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli bench scale --files 300000
  dfs-cli bench scale --files 300000,3000000 --dir /var/tmp/scale
  dfs-cli bench scale --files 3000000 --only commands,election --json

The benchmark starts its own cluster on this machine and never contacts another one.
Every million files take 3 GB of disk space, and 600 MB of memory while they are generated.
The generated metadata stays in DIR for later runs. Delete DIR when you are done.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ScaleBenchArgs {
    /// Number of files. Several sizes, separated by commas, are compared with the first
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "300000")]
    #[arg(value_parser = value_parser!(u64).range(100..=1_000_000_000))]
    files: Vec<u64>,
    /// Directory for the cluster: new, empty, or left by an earlier run
    #[arg(long, value_name = "DIR", default_value = "dfs-bench-scale")]
    dir: PathBuf,
    /// Run only these phases, separated by commas [default: all but disk-check]
    #[arg(long, value_name = "PHASE", value_delimiter = ',', value_parser = phases())]
    only: Vec<Phase>,
    /// Number of storage hosts
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = value_parser!(u64).range(4..=32))]
    hosts: u64,
    /// Number of disks in each host
    #[arg(long, value_name = "N", default_value_t = 12, value_parser = value_parser!(u64).range(1..=32))]
    disks: u64,
    /// Duration of each rate measurement
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = parse_span)]
    duration: Duration,
    /// Time limit for each phase
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = parse_span)]
    timeout: Duration,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    /// Run the storage nodes of this host; the benchmark does this
    #[arg(long, value_name = "N", hide = true)]
    storage_host: Option<u64>,
}

/// Returns the parser for the names of phases.
fn phases() -> impl TypedValueParser<Value = Phase> {
    PossibleValuesParser::new(Phase::ALL.map(Phase::name)).try_map(|name| {
        Phase::ALL.into_iter().find(|phase| phase.name() == name).ok_or("no such phase")
    })
}

impl ScaleBenchArgs {
    pub fn run(self) -> Result<(), Failure> {
        let program = Program { build: build::current(), notes: NOTES };
        if let Some(host) = self.storage_host {
            runtime::avoid_huge_pages();
            return runtime::block_on(storage_host::run(&self.dir, host, program.build));
        }

        let ScaleBenchArgs { files, dir, only, hosts, disks, duration, timeout, json, .. } = self;
        let size = |files| SyntheticCluster { files, hosts, disks_per_host: disks };
        let sizes = files.into_iter().map(size).collect();
        let benchmark = ScaleBenchmark { directory: dir, sizes, phases: only, duration, timeout };

        let report =
            runtime::run_interruptible(async |world| benchmark.run(&world, program).await)?;
        let output_outcome = show(json, || &report, || report.text(lay_out));
        report.verdict().and(output_outcome)
    }
}
