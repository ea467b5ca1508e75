//! `bench mirror`: measures the rounds of a mirror with many files.

use crate::command::{build, runtime};
use crate::view::output::{NOTES, show};
use crate::view::table::lay_out;
use clap::{Args, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_lab::bench::scale::mirror::MirrorBenchmark;
use dfs_machine::Program;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli bench mirror --files 100000
  dfs-cli bench mirror --dir /var/tmp/scale --json

The benchmark starts two clusters of its own on this machine and never contacts another one.
A million files need 7 GB of free space.
The generated metadata stays in DIR for later runs. Delete DIR when you are done.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct MirrorBenchArgs {
    /// Number of files at each site; a tenth of them are moved
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    #[arg(value_parser = value_parser!(u64).range(100..=1_000_000))]
    files: u64,
    /// Directory for the clusters: new, empty, or left by an earlier run
    #[arg(long, value_name = "DIR", default_value = "dfs-bench-scale")]
    dir: PathBuf,
    /// Time limit for the measurements
    #[arg(long, value_name = "TIME", default_value = "10min", value_parser = parse_span)]
    timeout: Duration,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
}

impl MirrorBenchArgs {
    pub fn run(self) -> Result<(), Failure> {
        let MirrorBenchArgs { files, dir, timeout, json } = self;
        let program = Program { build: build::current(), notes: NOTES };
        let benchmark = MirrorBenchmark { directory: dir, files, timeout };

        let report =
            runtime::run_interruptible(async |world| benchmark.run(&world, program).await)?;
        let output_outcome = show(json, || &report, || report.text(lay_out));
        report.verdict().and(output_outcome)
    }
}
