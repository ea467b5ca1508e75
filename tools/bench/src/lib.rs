//! Benchmarks for the developers of the file system. Nothing that is shipped depends on this crate.
//!
//! Each benchmark of a cluster starts its own on this machine, with generated metadata for any
//! number of files ([`synthetic`]). The program contains `dfs-cli`, so its nodes are always of the
//! same build.
//!
//! Deliberately absent: the benchmarks for users, which are in `dfs-lab`.

mod disk;
mod mirror;
mod notifications;
mod repair_planner;
mod report;
mod scale;
mod snapshots;
pub mod synthetic;
mod testbed;

use clap::{Parser, Subcommand};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file;
use dfs_core::format::build::Build;
use dfs_machine::interrupt::Interrupt;
use dfs_machine::{Notes, Program};
use dfs_transport::world::World;
use report::Report;
use std::fmt::Display;
use std::path::PathBuf;
use std::process::ExitCode;
use testbed::storage_host;

/// The program acts as `dfs-cli` if it is started under this name.
pub const CLI_NAME: &str = "dfs-cli";

/// Benchmarks for developers. They start their own clusters, and never contact another one.
#[derive(Debug, Parser)]
#[command(after_help = "The generated metadata stays in DIR. Delete DIR when you are done.")]
struct CommandLine {
    #[command(subcommand)]
    verb: Verb,
    /// Print the results of a cluster as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Measure routine work in a cluster with many files
    Scale(scale::ScaleBenchmark),
    /// Measure one storage node with many small chunks
    Disk(disk::DiskBenchmark),
    /// Measure mirror rounds between two clusters
    Mirror(mirror::MirrorBenchmark),
    /// Measure snapshots of a directory with many files
    Snapshots(snapshots::SnapshotBenchmark),
    /// Measure the delivery of events to a target
    Notifications(notifications::NotificationBenchmark),
    /// Measure how long repair planning can pause the leader
    RepairPlanner,
    /// Run the storage nodes of one host; the benchmarks do this
    #[command(hide = true)]
    StorageHost { directory: PathBuf, host: u64 },
}

/// Runs `dfs-bench` with the command line of this process. Returns the exit code.
pub fn main() -> ExitCode {
    // Cache the umask before any thread starts, because reading it changes it for a moment.
    local_file::umask();

    let Err(failure) = CommandLine::parse().run() else { return ExitCode::SUCCESS };
    eprintln!("error: {failure}");
    if let Some(hint) = &failure.hint {
        eprintln!(" hint: {hint}");
    }
    ExitCode::FAILURE
}

impl CommandLine {
    fn run(self) -> Result<(), Failure> {
        let notes = Notes(|text| eprintln!("{text}"));
        let program = Program { build: Build::default(), notes };

        let report = match self.verb {
            Verb::Scale(benchmark) => measure(async |world| benchmark.run(world, program).await),
            Verb::Disk(benchmark) => measure(async |world| benchmark.run(world, program).await),
            Verb::Mirror(benchmark) => measure(async |world| benchmark.run(world, program).await),
            Verb::Snapshots(benchmark) => {
                measure(async |world| benchmark.run(world, program).await)
            }
            Verb::Notifications(benchmark) => {
                measure(async |world| benchmark.run(world, program).await)
            }
            Verb::RepairPlanner => {
                repair_planner::run();
                return Ok(());
            }
            Verb::StorageHost { directory, host } => {
                // As in a real node, because huge pages cost much memory.
                let _ = rustix::thread::disable_transparent_huge_pages(true);
                return block_on(storage_host::run(&directory, host, program.build));
            }
        }?;

        if self.json {
            println!("{}", serde_json::to_string_pretty(&report).map_err(failed)?);
        } else {
            print!("{}", report.text());
        }
        report.verdict()
    }
}

/// Runs a benchmark until it completes, one of its tasks fails, or a signal such as Ctrl-C arrives.
fn measure(
    benchmark: impl AsyncFnOnce(&World) -> Result<Report, Failure>,
) -> Result<Report, Failure> {
    block_on(async {
        let world = World::production("dfs-bench");
        let mut interrupt = Interrupt::listen()?;

        let outcome = tokio::select! {
            biased;
            outcome = world.scope.enter(Box::pin(benchmark(&world))) => outcome,
            failure = world.scope.failed() => Err(failed(failure)),
            () = interrupt.received() => Err(Failure::interrupted()),
        };
        world.scope.kill();
        outcome
    })
}

/// Runs a future in a new runtime. Does not wait for unfinished blocking jobs.
fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let outcome = runtime.block_on(Box::pin(work));
    runtime.shutdown_background();
    outcome
}

/// Converts an error for which there is no advice.
fn failed(error: impl Display) -> Failure {
    Failure::new(FailureKind::Other, error)
}
