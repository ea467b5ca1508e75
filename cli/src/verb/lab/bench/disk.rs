//! `bench disk`: measures one storage node with many small chunks.

use crate::command::{build, runtime};
use crate::view::output::{NOTES, show};
use crate::view::table::lay_out;
use clap::{Args, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_lab::bench::scale::disk::DiskBenchmark;
use dfs_machine::Program;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli bench disk --files 100000
  dfs-cli bench disk --dir /mnt/disk1/bench --json

The benchmark starts its own cluster on this machine and never contacts another one.
A million files need 8 GB of free space. Reads may come from the page cache.
The generated metadata stays in DIR for later runs. Delete DIR when you are done.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DiskBenchArgs {
    /// Number of files, each with one small chunk
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    #[arg(value_parser = value_parser!(u64).range(100..=1_000_000_000))]
    files: u64,
    /// Directory for the cluster: new, empty, or left by an earlier run
    #[arg(long, value_name = "DIR", default_value = "dfs-bench-scale")]
    dir: PathBuf,
    /// Duration of each rate measurement
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = parse_span)]
    duration: Duration,
    /// Time limit for the measurements
    #[arg(long, value_name = "TIME", default_value = "60min", value_parser = parse_span)]
    timeout: Duration,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
}

impl DiskBenchArgs {
    pub fn run(self) -> Result<(), Failure> {
        let DiskBenchArgs { files, dir, duration, timeout, json } = self;
        let program = Program { build: build::current(), notes: NOTES };
        let benchmark = DiskBenchmark { directory: dir, files, duration, timeout };

        let report =
            runtime::run_interruptible(async |world| benchmark.run(&world, program).await)?;
        let output_outcome = show(json, || &report, || report.text(lay_out));
        report.verdict().and(output_outcome)
    }
}
