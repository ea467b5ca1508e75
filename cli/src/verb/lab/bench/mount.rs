//! `bench mount`: times everyday programs in a directory of any file system.

use crate::command::runtime;
use crate::view::output::{NOTES, show};
use crate::view::table::lay_out;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_lab::bench::mount::{MountBenchmark, Workload};
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli bench mount /mnt/dfs
  dfs-cli bench mount /mnt/nfs --only untar,grep --files 10000
  dfs-cli bench mount /mnt/dfs --second-mount /mnt/dfs2
  dfs-cli bench mount /mnt/dfs --remount 'umount /mnt/dfs && mount /mnt/dfs'

No cluster is needed. The benchmark uses a new subdirectory of DIR and deletes it afterwards.
Reads are cold only with --remount or --second-mount.
Write times include a final fsync, which drains the queue of `mount --write-back`.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct MountBenchArgs {
    /// A writable directory on the file system to measure
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Number of files in the source tree. The other workloads scale with it
    #[arg(long, value_name = "N", default_value_t = 1000)]
    #[arg(value_parser = value_parser!(u32).range(20..=1_000_000))]
    files: u32,
    /// Run only these workloads, separated by commas
    #[arg(long, value_name = "WORK", value_delimiter = ',', value_parser = workloads())]
    only: Vec<Workload>,
    /// Read through this path, which is the same directory in another mount
    #[arg(long, value_name = "DIR2")]
    second_mount: Option<PathBuf>,
    /// Shell command that unmounts and mounts DIR (or DIR2, if given) before each cold read
    #[arg(long, value_name = "COMMAND")]
    remount: Option<String>,
    /// Idle time before each warm read. The default outlasts caches that expire after a second
    #[arg(long, value_name = "TIME", default_value = "1500ms", value_parser = parse_span)]
    pause: Duration,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
}

/// Returns the parser for the names of workloads.
fn workloads() -> impl TypedValueParser<Value = Workload> {
    PossibleValuesParser::new(Workload::ALL.map(Workload::name)).try_map(|name| {
        Workload::ALL.into_iter().find(|workload| workload.name() == name).ok_or("no such workload")
    })
}

impl MountBenchArgs {
    pub fn run(self) -> Result<(), Failure> {
        let MountBenchArgs { directory, files, only, second_mount, remount, pause, json } = self;
        let benchmark =
            MountBenchmark { directory, second_mount, remount, files, workloads: only, pause };

        let report = runtime::run(async |world| benchmark.run(&world, NOTES).await)?;
        let output_outcome = show(json, || &report, || report.text(lay_out));
        report.verdict().and(output_outcome)
    }
}
